//! Records the [`Parameter`]s that instructions refer to while their stages are planned.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::parameter::{Parameter, ParameterKind};
use super::stage::{Current, Stages};
use super::step::MountKind;
use crate::expand::{Quotes, Variables};
use crate::instruction::{Instruction, Kind, Word};

impl<'a> Stages<'a> {
    /// Records a stage's argument.
    pub(super) fn note_arg(&mut self, current: &Current<'_>, name: &str, value: Option<&String>) {
        self.parameters.push(Parameter {
            kind: ParameterKind::Arg,
            name: name.to_owned(),
            value: value.cloned().unwrap_or_default(),
            description: current.instruction.description_of(name),
            required: false,
            range: current.instruction.range.clone(),
        });
    }

    /// Records a mount that needs input from the user.
    pub(super) fn note_mount(&mut self, current: &Current<'_>, mount: &MountKind) {
        let (kind, id, required) = match mount {
            MountKind::Secret { id, required, .. } => (ParameterKind::Secret, id, *required),
            MountKind::Ssh { id, required, .. } => (ParameterKind::Ssh, id, *required),
            MountKind::Bind { .. } | MountKind::Cache { .. } | MountKind::Tmpfs { .. } => return,
        };
        self.parameters.push(Parameter {
            kind,
            name: id.clone(),
            value: String::new(),
            description: String::new(),
            required,
            range: current.instruction.range.clone(),
        });
    }

    /// Returns the variables that a word uses.
    pub(super) fn variables_of(&self, word: &Word) -> BTreeSet<String> {
        let used = RefCell::new(BTreeSet::new());
        let lookup = |name: &str| {
            used.borrow_mut().insert(name.to_owned());
            Some(String::new())
        };
        // An error in the word is reported where it is expanded.
        let _ = Variables::new(self.file.escape, &lookup, &self.budget)
            .expand(&word.text, Quotes::Removed);
        used.into_inner()
    }

    /// Records the global arguments (before the first `FROM`) that a word uses, and the arguments
    /// that their defaults use.
    pub(super) fn note_globals(&mut self, word: &Word) {
        let mut pending = self.globals_of(word);
        pending.reverse();
        while let Some((instruction, (name, default))) = pending.pop() {
            let is_known =
                |known: &Parameter| known.range == instruction.range && known.name == name.text;
            if self.parameters.iter().any(is_known) {
                continue;
            }
            self.parameters.push(Parameter {
                kind: ParameterKind::Arg,
                name: name.text.clone(),
                value: (self.global.get(&name.text).cloned().flatten()).unwrap_or_default(),
                description: instruction.description_of(&name.text),
                required: false,
                range: instruction.range.clone(),
            });
            if let Some(default) = default {
                pending.extend(self.globals_of(default).into_iter().rev());
            }
        }
    }

    /// Returns the global arguments that a word uses, each with its instruction and its default.
    fn globals_of(&self, word: &Word) -> Vec<(&'a Instruction, &'a (Word, Option<Word>))> {
        let used = self.variables_of(word);
        let mut globals = Vec::new();
        for instruction in &self.file.global {
            if let Kind::Arg(args) = &instruction.kind {
                let args = args.iter().filter(|(name, _)| used.contains(&name.text));
                globals.extend(args.map(|arg| (instruction, arg)));
            }
        }
        globals
    }
}
