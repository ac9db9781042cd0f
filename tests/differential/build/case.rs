//! A sequence of builds, called rounds, as a flat list of parts. Any part can be removed, which is
//! how a case shrinks. An edit between two builds is a part that exists only in some rounds.

use std::fmt::{self, Write as _};
use std::ops::Range;

pub(super) const ROUNDS: usize = 4;
pub(super) const BASE: &str = "base:1";

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) client: Client,
    /// Whether the case has only what the BuildKit in dockerd 20.10 supports.
    pub(super) suits_dockerd: bool,
    pub(super) parts: Vec<Part>,
}

/// How the build and its context reach wharfie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    /// `wharfie image build`, which reads the context in place.
    Wharfie,
    /// `docker build`, over BuildKit's protocol.
    BuildKit,
    /// `docker build` with `DOCKER_BUILDKIT=0`, which sends an archive.
    Classic,
}

#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) kind: Kind,
    pub(super) text: String,
    pub(super) rounds: Range<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A shell command that changes the context before the first of its rounds.
    Context,
    /// An option of the build command.
    Option,
    /// A line of the Dockerfile that creates no layer.
    Setting,
    /// A line of the Dockerfile that creates a layer or starts a stage.
    Step,
    /// A flag of the preceding step.
    Flag,
    /// A shell command of the preceding `RUN`. It is allowed to fail.
    Command,
}

impl Case {
    /// Returns the first round, and those that differ from the one before.
    pub(super) fn rounds(&self) -> Vec<usize> {
        let is_edited = |round: usize| {
            (self.parts.iter()).any(|part| part.rounds.start == round || part.rounds.end == round)
        };
        (0..ROUNDS)
            .filter(|it| *it == 0 || is_edited(*it))
            .collect()
    }

    /// Returns the script that turns the previous round's context into this round's.
    pub(super) fn context_script(&self, round: usize) -> String {
        let parts = self.parts.iter();
        let due = parts.filter(|it| it.kind == Kind::Context && it.rounds.start == round);
        due.map(|part| format!("{}\n", part.text)).collect()
    }

    pub(super) fn options(&self, round: usize) -> Vec<&str> {
        let options = self.parts_of(round).filter(|it| it.kind == Kind::Option);
        options.map(|part| part.text.as_str()).collect()
    }

    /// Renders the Dockerfile. If the last step is a `RUN`, it records the files as it sees them.
    pub(super) fn dockerfile(&self, round: usize) -> String {
        let mut lines: Vec<String> = Vec::new();
        let mut step = None;
        for Part { kind, text, .. } in self.parts_of(round) {
            match (kind, step.map(|index: usize| &mut lines[index])) {
                (Kind::Setting, _) => lines.push(text.clone()),
                (Kind::Step, _) => {
                    step = Some(lines.len());
                    lines.push(text.clone());
                }
                (Kind::Flag, Some(line)) if accepts(line, text) => {
                    *line = line.replacen(' ', &format!(" {text} "), 1);
                }
                (Kind::Command, Some(line)) if line.starts_with("RUN") => {
                    write!(line, "; \\\n    {text}").unwrap();
                }
                (Kind::Context | Kind::Option | Kind::Flag | Kind::Command, _) => {}
            }
        }
        for (index, line) in lines.iter_mut().enumerate() {
            match (line.starts_with("RUN"), Some(index) == step) {
                (true, true) => line.push_str("; files describe >/tmp/seen"),
                (true, false) => line.push_str("; true"),
                (false, _) => {}
            }
        }
        lines.join("\n") + "\n"
    }

    fn parts_of(&self, round: usize) -> impl Iterator<Item = &Part> {
        (self.parts.iter()).filter(move |part| part.rounds.contains(&round))
    }
}

fn accepts(step: &str, flag: &str) -> bool {
    let name = flag.split('=').next().unwrap_or(flag);
    (step.starts_with("COPY") || step.starts_with("ADD")) && !step.contains(name)
}

/// Prints the first round in full, and what changes in the others.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "client: {:?}", self.client)?;
        for round in self.rounds() {
            writeln!(f, "--- round {round} {}", self.options(round).join(" "))?;
            for line in self.context_script(round).lines() {
                writeln!(f, "context$ {line}")?;
            }
            if round == 0 {
                f.write_str(&self.dockerfile(round))?;
                continue;
            }
            for (index, part) in self.parts.iter().enumerate() {
                let sign = match [round - 1, round].map(|it| part.rounds.contains(&it)) {
                    _ if part.kind == Kind::Context => continue,
                    [false, true] => '+',
                    [true, false] => '-',
                    _ => continue,
                };
                let mut steps = self.parts[..index]
                    .iter()
                    .filter(|it| it.kind == Kind::Step);
                let count = steps.clone().count();
                let step = steps.next_back().map_or("", |it| &it.text);
                writeln!(f, "{sign} {}    (step {count}, {step})", part.text)?;
            }
        }
        Ok(())
    }
}
