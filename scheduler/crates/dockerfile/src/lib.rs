//! Parses Dockerfiles and plans the steps of a build.
//!
//! ```text
//! text ──reader──► statements ──parser──► instructions ──plan──► graph of steps, image config
//!                                                        ▲
//!                                    build arguments, configs of the base images
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`reader`] | line continuations, comments, heredocs |
//! | [`parser`], [`instruction`] | flags and arguments of each instruction |
//! | [`expand`] | variables and quotes |
//! | [`plan`] | the stages that a target needs, as a graph of steps |
//! | [`budget`] | the limit on what a file expands to |
//! | [`image`] | the config of the image |
//! | [`ignore`] | `.dockerignore`, and the wildcards of `COPY` |
//! | [`subrequest`] | requests that are handled without a build |
//! | [`problem`] | errors, and findings under the names of BuildKit's checks |
//!
//! Nothing is run, read or fetched here. Source: Dockerfile reference; where it is silent or wrong,
//! BuildKit's behavior.
//!
//! # Example
//!
//! This example parses a multi-stage Dockerfile and lists the base image of each stage.
//!
//! ```
//! use wharfie_dockerfile::Dockerfile;
//!
//! let source = "\
//! FROM rust:1 AS build
//! RUN cargo build --release
//! FROM debian:12
//! COPY --from=build /target/release/app /app
//! ";
//! let file = Dockerfile::parse("Dockerfile", source);
//! assert!(!file.has_errors());
//!
//! let bases: Vec<&str> = file.stages.iter().map(|s| s.from.image.text.as_str()).collect();
//! assert_eq!(bases, ["rust:1", "debian:12"]);
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod budget;
mod expand;
pub mod ignore;
pub mod image;
pub mod instruction;
mod joined;
mod parser;
pub mod plan;
pub mod problem;
mod reader;
mod render;
pub mod subrequest;

use std::collections::BTreeSet;
use std::path::PathBuf;

use instruction::{Instruction, Kind, Word};
use problem::{Check, Problem};

pub use render::{diagnostics, excerpt};

/// A parsed Dockerfile.
#[derive(Clone, Debug)]
pub struct Dockerfile {
    /// The file's path, for messages.
    pub path: PathBuf,
    pub text: String,
    pub(crate) escape: char,
    /// The `ARG`s before the first `FROM`.
    pub(crate) global: Vec<Instruction>,
    pub stages: Vec<Stage>,
    /// Whether a `FROM` is invalid, which leaves instructions in the wrong stage.
    pub(crate) lacks_stage: bool,
    /// The value of `# check=`, if there is one.
    check: Option<String>,
    pub problems: Vec<Problem>,
}

/// A build stage: the instructions from one `FROM` to the next.
#[derive(Clone, Debug)]
pub struct Stage {
    pub from: instruction::From,
    pub instruction: Instruction,
    /// The instructions after `FROM`.
    pub instructions: Vec<Instruction>,
}

impl Dockerfile {
    /// Parses a file. All errors are collected in its problems.
    pub fn parse(path: impl Into<PathBuf>, text: &str) -> Self {
        let mut reading = reader::read(text);
        let mut problems = std::mem::take(&mut reading.problems);
        let mut file = Self {
            path: path.into(),
            text: text.to_owned(),
            escape: reading.escape,
            global: Vec::new(),
            stages: Vec::new(),
            lacks_stage: false,
            check: (reading.directives.get("check")).map(|value| value.as_str().to_owned()),
            problems: Vec::new(),
        };
        if reading.statements.is_empty() {
            problems.push(Problem::error(0..0, "the Dockerfile cannot be empty"));
        }
        for statement in &reading.statements {
            let instruction = parser::instruction(statement, reading.escape, &mut problems);
            if let Some(instruction) = instruction {
                file.add(instruction, &mut problems);
            } else {
                let meant = problems
                    .last()
                    .and_then(|problem| problem.suggestion.as_deref());
                file.lacks_stage |= meant == Some("FROM")
                    || statement.keyword.as_str().eq_ignore_ascii_case("FROM");
            }
        }
        let has_errors = problems.iter().any(|problem| problem.check.is_none());
        if file.stages.is_empty() && !has_errors {
            problems.push(Problem::error(0..0, "no build stage in current context"));
        }
        check_casing(&file, &mut problems);
        file.problems = problems;
        file
    }

    fn add(&mut self, instruction: Instruction, problems: &mut Vec<Problem>) {
        match (&instruction.kind, self.stages.last_mut()) {
            (Kind::From(from), _) => self.stages.push(Stage {
                from: from.clone(),
                instruction,
                instructions: Vec::new(),
            }),
            (_, Some(stage)) => stage.instructions.push(instruction),
            (Kind::Arg(_), None) => self.global.push(instruction),
            (_, None) if self.lacks_stage => {}
            (_, None) => {
                let range = instruction.keyword.range.clone();
                problems.push(Problem::error(range, "no build stage in current context"));
            }
        }
    }

    /// Returns the ids of all mounts of one type, `secret` or `ssh`, across all stages.
    pub fn mount_ids(&self, kind: &str) -> BTreeSet<String> {
        let instructions = self.stages.iter().flat_map(|stage| &stage.instructions);
        let mounts = instructions.flat_map(|instruction| match &instruction.kind {
            Kind::Run(run) => run.mounts.as_slice(),
            _ => &[],
        });
        let of_kind = mounts.filter(|mount| mount.value(&["type"]) == Some(kind));
        of_kind
            .map(|mount| {
                let target = || mount.value(&["target", "dst", "destination"]);
                let id = mount
                    .value(&["id"])
                    .or_else(|| target()?.rsplit('/').next());
                id.unwrap_or("default").to_owned()
            })
            .collect()
    }

    /// Returns whether an error prevents the file from being built.
    pub fn has_errors(&self) -> bool {
        self.problems.iter().any(|problem| problem.check.is_none())
    }

    /// Returns the 1-based line numbers of a range in the text.
    pub fn lines(&self, range: &std::ops::Range<usize>) -> (usize, usize) {
        let line = |at: usize| {
            self.text
                .get(..at)
                .map_or(0, |text| text.matches('\n').count())
                + 1
        };
        (line(range.start), line(range.end.max(range.start)))
    }

    /// Applies `# check=skip=A,B;error=true`. Returns the findings that are not skipped, and
    /// whether they are errors.
    pub fn select_findings(&self, findings: Vec<Problem>) -> (Vec<Problem>, bool) {
        let mut skipped = vec![Check::InvalidDefinitionDescription.name()];
        let mut are_errors = false;
        for option in self.check.iter().flat_map(|check| check.split(';')) {
            match option.split_once('=') {
                Some(("skip", names)) => skipped.extend(names.split(',').map(str::trim)),
                Some(("error", value)) => are_errors = value.trim().eq_ignore_ascii_case("true"),
                _ => {}
            }
        }
        let counts = |problem: &Problem| {
            let is_skipped = |check: Check| {
                let mut skipped = skipped.iter();
                skipped.any(|name| *name == "all" || name.eq_ignore_ascii_case(check.name()))
            };
            !problem.check.is_some_and(is_skipped)
        };
        (findings.into_iter().filter(counts).collect(), are_errors)
    }
}

/// Checks that all instructions use the same case, either upper or lower.
fn check_casing(file: &Dockerfile, problems: &mut Vec<Problem>) {
    let stages = file
        .stages
        .iter()
        .flat_map(|stage| std::iter::once(&stage.instruction).chain(&stage.instructions));
    let keywords: Vec<&Word> = stages.map(|instruction| &instruction.keyword).collect();
    let is_lower = |word: &&&Word| word.text == word.text.to_ascii_lowercase();
    let is_upper = |word: &&&Word| word.text == word.text.to_ascii_uppercase();
    let count = |is_such: &dyn Fn(&&&Word) -> bool| keywords.iter().filter(is_such).count();
    let is_mostly_lower = count(&is_lower) > count(&is_upper);
    let casing = if is_mostly_lower {
        "lowercase"
    } else {
        "uppercase"
    };
    for word in keywords {
        let expected = if is_mostly_lower {
            word.text.to_ascii_lowercase()
        } else {
            word.text.to_ascii_uppercase()
        };
        if word.text != expected {
            let title = format!(
                "Command '{}' should match the case of the command majority ({casing})",
                word.text
            );
            let check = Check::ConsistentInstructionCasing;
            problems.push(Problem::finding(check, word.range.clone(), title));
        }
    }
}

#[cfg(test)]
mod tests;
