//! Decides whether wharfie's outcomes are the same as Docker Compose's.

use std::collections::BTreeSet;

use super::case::{Files, Step};
use super::exceptions::Scene;
use super::observe::Outcome;
use crate::probe::Difference;

/// The differences after one command.
pub(super) struct Fault {
    /// The position of the command among the case's steps.
    pub(super) step: usize,
    differences: Vec<Difference>,
    /// What the two programs printed to standard error.
    messages: [String; 2],
}

/// Returns the unintended differences, each at the first command after which it shows. It goes on
/// after a fault, so that one that every container has does not hide the others.
pub(super) fn faults(case: &[Step], theirs: &[Outcome], ours: &[Outcome]) -> Vec<Fault> {
    let commands = (case.iter().enumerate()).filter_map(|(position, step)| match step {
        Step::Run(invocation) => Some((position, invocation)),
        Step::Edit { .. } | Step::Tag(_) => None,
    });
    let (mut history, mut faults, mut reported) = (Vec::new(), Vec::new(), BTreeSet::new());
    let (mut earlier, mut our_earlier) = (None, None);
    for ((step, invocation), (theirs, ours)) in commands.zip(theirs.iter().zip(ours)) {
        history.push((Files::after(&case[..step]), invocation));
        let scene = Scene {
            history: &history,
            invocation,
            earlier: earlier.replace(theirs),
            our_earlier: our_earlier.replace(ours),
            theirs,
            ours,
        };
        let mut differences = theirs.facts.differences(&ours.facts);
        differences.retain(|difference| !scene.accepts(difference));
        if !differences.is_empty() && scene.has_diverged(&differences) {
            break;
        }
        let mut differences = without_consequences(differences);
        let is_last = differences.iter().any(changes_later_commands);
        differences.retain(|it| reported.insert(it.name.clone()));
        if !differences.is_empty() {
            let messages = [theirs, ours].map(|it| it.ran.stderr.clone());
            faults.push(Fault {
                step,
                differences,
                messages,
            });
        }
        if is_last {
            break;
        }
    }
    faults
}

fn changes_later_commands(difference: &Difference) -> bool {
    ["exit code", ": state", ": created"]
        .iter()
        .any(|it| difference.name.ends_with(it))
}

/// Drops the details of containers that are not even in the same state.
fn without_consequences(mut differences: Vec<Difference>) -> Vec<Difference> {
    let names = differences
        .iter()
        .filter_map(|it| it.name.strip_suffix("state"));
    let prefixes: Vec<String> = names
        .filter(|it| it.ends_with(": "))
        .map(str::to_owned)
        .collect();
    differences.retain(|it| {
        let mut details = prefixes
            .iter()
            .filter_map(|prefix| it.name.strip_prefix(prefix));
        details.all(|detail| detail == "state")
    });
    differences
}

impl Fault {
    /// Returns whether this is probably the same fault as `other`.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let name = &other.differences[0].name;
        self.differences.iter().any(|it| it.name == *name)
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for difference in &self.differences {
            writeln!(f, "  {difference}")?;
        }
        let [theirs, ours] = &self.messages;
        write!(
            f,
            "--- Docker Compose said\n{theirs}--- wharfie said\n{ours}"
        )
    }
}
