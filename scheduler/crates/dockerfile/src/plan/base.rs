//! Resolves the files and settings that a stage starts from, and the sources of `--from`: earlier
//! stages, images and named contexts.

use std::ops::Range;

use super::base_image::ImageRequest;
use super::options::NamedContext;
use super::platform::BuildPlatform;
use super::stage::Stages;
use super::state::{Base, Environment, StageState, environment};
use super::step::{Operation, StepId};
use crate::image::DEFAULT_PATH;
use crate::instruction::{Instruction, Word};
use crate::problem::{Check, Problem};
use crate::{parser, reader};

impl Stages<'_> {
    /// Returns the state at the start of a stage.
    pub(super) fn base(&mut self, number: usize) -> Option<Base> {
        let from = &self.file.stages.get(number)?.from;
        let globals = self.globals();
        self.note_globals(&from.image);
        let image = self.expand_with(&from.image, &globals, Check::UndefinedArgInFrom);
        if image.is_empty() {
            let title = format!("base name ({}) should not be blank", from.image.text);
            self.errors
                .push(Problem::error(from.image.range.clone(), title));
            return None;
        }
        let platform = match &from.platform {
            Some(word) => {
                let platform = self.base_platform(word, &globals)?;
                self.check_platform(from, word, &platform);
                platform
            }
            None => self.options.platform.clone(),
        };
        if let Some(earlier) = self.stage_named(&image, number) {
            let state = self.build(earlier)?;
            return Some(Base {
                state,
                is_own: false,
            });
        }
        let state = self.image(&image, platform, &from.image.range)?;
        Some(Base {
            state,
            is_own: image != "scratch",
        })
    }

    /// Returns the value of `FROM --platform`.
    fn base_platform(&mut self, word: &Word, globals: &Environment) -> Option<BuildPlatform> {
        let text = self.expand_with(word, globals, Check::UndefinedArgInFrom);
        let platform = BuildPlatform::parse(&text, &self.options.build_platform);
        if platform.is_none() {
            let title = if text.is_empty() {
                format!("empty platform value from expression {}", word.text)
            } else {
                format!("failed to parse platform {text:?}: it should be like linux/arm64")
            };
            self.errors.push(Problem::error(word.range.clone(), title));
        }
        platform
    }

    /// Returns the last stage with this name that precedes `before`, unless a named context
    /// replaces it.
    fn stage_named(&self, name: &str, before: usize) -> Option<usize> {
        if self.options.contexts.contains_key(name) {
            return None;
        }
        let name = name.to_lowercase();
        let stages = self.file.stages.get(..before)?;
        stages.iter().rposition(|stage| {
            stage
                .from
                .name
                .as_ref()
                .is_some_and(|known| known.text == name)
        })
    }

    /// Returns the state of an image, with the variables that it sets.
    fn image(
        &mut self,
        reference: &str,
        platform: BuildPlatform,
        range: &Range<usize>,
    ) -> Option<StageState> {
        if reference == "scratch" {
            let mut state = StageState::default();
            state.image.config.set_env("PATH", DEFAULT_PATH);
            state.image.config.working_dir = "/".into();
            state.env = environment(&state.image);
            return Some(state);
        }
        let reference = match self.options.contexts.get(reference) {
            Some(NamedContext::Image(image)) => image.clone(),
            Some(NamedContext::Directory) => {
                let context = Operation::Context {
                    name: Some(reference.to_owned()),
                };
                let root = self.source(context, format!("[context {reference}] load"));
                return Some(StageState {
                    root: Some(root),
                    ..StageState::default()
                });
            }
            None => reference.to_owned(),
        };
        let request = ImageRequest {
            reference,
            platform,
        };
        let Some(base) = self.images.get(&request).cloned() else {
            self.missing.insert(request);
            return None;
        };
        if base.document.os != "linux" && !base.document.os.is_empty() {
            let title = format!("{} is an image for {}", request.reference, base.document.os);
            self.errors.push(Problem::error(range.clone(), title));
            return None;
        }
        self.check_image_platform(&request, &base.document, range);
        let operation = Operation::Image {
            id: base.id.clone(),
        };
        let root = self.source(operation, format!("FROM {}", request.reference));
        let mut image = base.document.clone();
        if !image.config.env().contains_key("PATH") {
            image.config.set_env("PATH", DEFAULT_PATH);
        }
        Some(StageState {
            root: (!image.rootfs.diff_ids.is_empty()).then_some(root),
            env: environment(&image),
            image,
            base: Some(base),
            ..StageState::default()
        })
    }

    /// Resolves `--from` in a stage: an earlier stage by name or number, otherwise an image.
    pub(super) fn files_from(&mut self, current: usize, word: &Word) -> Option<StepId> {
        let name = &word.text;
        if name.contains('$') {
            let title = "variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a workaround";
            self.errors.push(Problem::error(word.range.clone(), title));
            return None;
        }
        if let Some(NamedContext::Directory) = self.options.contexts.get(name) {
            let context = Operation::Context {
                name: Some(name.clone()),
            };
            return Some(self.source(context, format!("[context {name}] load")));
        }
        let number = match name.parse::<usize>() {
            Ok(number) => Some(number),
            Err(_) => self
                .stage_named(name, current)
                .or_else(|| self.stage_named(name, self.file.stages.len())),
        };
        match number {
            Some(number) if number == current => {
                let title = format!("circular dependency detected on stage: {name}");
                self.errors.push(Problem::error(word.range.clone(), title));
                None
            }
            Some(number) if number > current => {
                let title = format!(
                    "cannot copy from stage {name:?}, it needs to be defined before the current stage"
                );
                self.errors.push(Problem::error(word.range.clone(), title));
                None
            }
            Some(number) => {
                let state = self.build(number)?;
                // `FROM scratch AS name` is a placeholder for a named context.
                let empty = Operation::Workdir {
                    path: "/".into(),
                    user: String::new(),
                };
                let title = || "[internal] empty stage".to_owned();
                Some(state.root.unwrap_or_else(|| self.source(empty, title())))
            }
            None => {
                self.image(name, self.options.platform.clone(), &word.range)?
                    .root
            }
        }
    }

    /// Returns the base's `ONBUILD` instructions.
    pub(super) fn triggers(
        &mut self,
        state: &StageState,
        range: &Range<usize>,
    ) -> Vec<Instruction> {
        let mut triggers = Vec::new();
        for text in &state.image.config.on_build {
            let reading = reader::read(text);
            let mut problems = reading.problems;
            for statement in &reading.statements {
                triggers.extend(parser::instruction(statement, '\\', &mut problems));
            }
            // Triggers come from another file, so report errors at the `FROM` that pulled them in.
            let errors = problems
                .into_iter()
                .filter(|problem| problem.check.is_none());
            let title = |problem: Problem| format!("ONBUILD {text}: {}", problem.message());
            self.errors
                .extend(errors.map(|problem| Problem::error(range.clone(), title(problem))));
        }
        triggers
    }
}
