//! The state that the instructions of a stage change: files, settings and variables.

use indexmap::IndexMap;

use super::base_image::BaseImage;
use super::history::PlannedHistory;
use super::step::StepId;
use crate::image::ImageDocument;
use crate::instruction::CommandLine;

/// The variables visible to an instruction. Arguments without a value are `None`: using them is not
/// an error.
pub(super) type Environment = IndexMap<String, Option<String>>;

/// What a string takes up in a collection, besides its text.
const ENTRY_BYTES: usize = 64;

/// The base of a stage.
pub(super) struct Base {
    pub(super) state: StageState,
    /// True for an image, false for an earlier stage and `scratch`.
    pub(super) is_own: bool,
}

/// The state of a stage after its instructions so far.
#[derive(Clone, Debug, Default)]
pub(super) struct StageState {
    pub(super) root: Option<StepId>,
    pub(super) image: ImageDocument,
    pub(super) history: Vec<PlannedHistory>,
    pub(super) base: Option<BaseImage>,
    /// The `ENV` and `ARG` variables, for `RUN` and for expansion. The last definition of a name
    /// wins.
    pub(super) env: Environment,
    /// The arguments in declaration order, for the history entry of `RUN`.
    pub(super) args: Vec<String>,
    /// `CMD` was set in this stage, not by its base.
    pub(super) has_own_command: bool,
    /// `WORKDIR` was set in this file.
    pub(super) has_own_workdir: bool,
}

impl StageState {
    /// Sets a variable and moves it to the end: as in BuildKit, the order is part of the cache key.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.env.shift_remove(name);
        self.env.insert(name.to_owned(), Some(value.to_owned()));
    }

    /// Returns roughly how much of this state an instruction copies into its step.
    pub(super) fn copied_bytes(&self) -> usize {
        let config = &self.image.config;
        let settings = [&config.working_dir, &config.user].into_iter();
        variable_bytes(&self.env) + text_bytes(settings.chain(&config.shell))
    }

    /// Returns roughly how much memory this state takes up.
    pub(super) fn total_bytes(&self) -> usize {
        let documents = std::iter::once(&self.image).chain(self.base.iter().map(|it| &it.document));
        let documents = documents.flat_map(serde_json::to_string);
        let history = self.history.iter().map(|entry| &entry.created_by);
        self.copied_bytes() + text_bytes(documents) + text_bytes(history)
    }

    pub(super) fn shell(&self) -> Vec<String> {
        match self.image.config.shell.as_slice() {
            [] => vec!["/bin/sh".to_owned(), "-c".to_owned()],
            shell => shell.to_vec(),
        }
    }

    pub(super) fn shell_line(&self, line: &str) -> (Vec<String>, String) {
        let mut words = self.shell();
        words.push(line.to_owned());
        let shown = words.join(" ");
        (words, shown)
    }

    pub(super) fn command(&self, command: &CommandLine) -> Vec<String> {
        match command {
            CommandLine::Exec(words) => words.clone(),
            CommandLine::Shell(line) => self.shell_line(line).0,
        }
    }
}

/// Returns the variables that an image sets.
pub(super) fn environment(image: &ImageDocument) -> Environment {
    let all = image.config.env().into_iter();
    all.map(|(name, value)| (name, Some(value))).collect()
}

pub(super) fn variable_bytes(env: &Environment) -> usize {
    text_bytes(env.keys().chain(env.values().flatten()))
}

/// Returns roughly how much memory a collection of strings takes up.
pub(super) fn text_bytes(texts: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
    let texts = texts.into_iter();
    texts.map(|text| ENTRY_BYTES + text.as_ref().len()).sum()
}
