//! Dockerfile instructions, with their arguments as written: variables are not expanded yet.

use std::ops::Range;
use std::time::Duration;

use super::reader::Heredoc;

/// A string with its position in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    pub text: String,
    pub range: Range<usize>,
}

#[derive(Clone, Debug)]
pub struct Instruction {
    /// The whole instruction, heredocs included.
    pub range: Range<usize>,
    /// The keyword as written: `run`, `RUN`.
    pub keyword: Word,
    /// The arguments with their flags, for titles.
    pub arguments: String,
    /// The comment directly above the instruction.
    pub comment: String,
    pub kind: Kind,
}

impl Instruction {
    /// Returns the description of a name from the comment above the instruction:
    /// `# NAME its description`.
    pub(crate) fn description_of(&self, name: &str) -> String {
        let mut lines = self.comment.lines().filter(|_| !name.is_empty());
        let description = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        description.unwrap_or_default().trim().to_owned()
    }
}

#[derive(Clone, Debug)]
pub enum Kind {
    From(From),
    /// One instruction may declare several arguments. An argument without a value takes it from the
    /// build arguments.
    Arg(Vec<(Word, Option<Word>)>),
    Env(Vec<(Word, Word)>),
    Label(Vec<(Word, Word)>),
    Run(Run),
    Copy(Copy),
    Workdir(Word),
    User(Word),
    Expose(Vec<Word>),
    Volume(Vec<Word>),
    Cmd(CommandLine),
    Entrypoint(CommandLine),
    Shell(Vec<String>),
    StopSignal(Word),
    /// `None` disables the base image's health check.
    Healthcheck(Option<Healthcheck>),
    /// The instruction, verbatim.
    OnBuild(Word),
    Maintainer(String),
}

#[derive(Clone, Debug)]
pub struct From {
    pub image: Word,
    pub platform: Option<Word>,
    /// The stage name, in lowercase.
    pub name: Option<Word>,
}

/// A program with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandLine {
    /// The shell form, verbatim.
    Shell(String),
    /// The JSON form.
    Exec(Vec<String>),
}

#[derive(Clone, Debug)]
pub struct Run {
    pub command: CommandLine,
    pub heredocs: Vec<Heredoc>,
    pub mounts: Vec<MountFlag>,
    pub network: Option<Word>,
    pub security: Option<Word>,
}

impl Run {
    /// Returns the heredoc that makes up the entire command: `RUN <<EOF`.
    pub(super) fn script(&self) -> Option<&Heredoc> {
        match (&self.command, self.heredocs.as_slice()) {
            (CommandLine::Shell(text), [only]) if text.trim() == only.marker => Some(only),
            _ => None,
        }
    }
}

/// `--mount=type=cache,target=/x`: keys and values as they are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountFlag {
    pub range: Range<usize>,
    pub fields: Vec<(String, Option<String>)>,
}

impl MountFlag {
    /// Returns the value of a key, under any of its names.
    pub(super) fn value(&self, names: &[&str]) -> Option<&str> {
        let mut fields = self.fields.iter();
        let (_, value) = fields.find(|(name, _)| names.contains(&name.as_str()))?;
        value.as_deref()
    }
}

/// `COPY` and `ADD`.
#[derive(Clone, Debug, Default)]
pub struct Copy {
    /// `ADD`: URLs are fetched, and archives unpacked.
    pub is_add: bool,
    pub sources: Vec<Word>,
    pub destination: Option<Word>,
    /// Files whose content is inlined in the Dockerfile.
    pub heredocs: Vec<Heredoc>,
    pub from: Option<Word>,
    pub owner: Option<Word>,
    pub mode: Option<Word>,
    pub checksum: Option<Word>,
    pub excludes: Vec<Word>,
    pub link: bool,
    pub parents: bool,
    pub keep_git_dir: bool,
    /// `None`: local archives are unpacked, and URLs are not.
    pub unpack: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Healthcheck {
    pub command: CommandLine,
    pub interval: Duration,
    pub timeout: Duration,
    pub start_period: Duration,
    pub start_interval: Duration,
    pub retries: u32,
}
