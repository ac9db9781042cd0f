//! Decides whether wharfie's outcomes are the same as Docker Compose's.

use std::collections::BTreeSet;

use super::case::{Files, Step};
use super::exceptions::Scene;
use super::observe::Outcome;
use super::order;
use crate::probe::Difference;

/// The differences after one command.
pub(super) struct Fault {
    /// The position of the command among the case's steps.
    pub(super) step: usize,
    differences: Vec<Difference>,
    /// What the two programs printed to standard error.
    messages: [String; 2],
}

pub(super) struct Verdict {
    /// The unintended differences, each at the first command after which it shows.
    pub(super) faults: Vec<Fault>,
    /// The number of commands that ran before the two sides were in different states.
    pub(super) compared: usize,
}

/// Returns whether the `faults` of a first run were Docker's own: run `again`, Docker has changed
/// every fact in question, and now agrees with what wharfie did in the first run.
pub(super) fn is_oracle_unstable(
    case: &[Step],
    faults: &[Fault],
    again: &[Outcome],
    ours: &[Outcome],
) -> bool {
    let second = compare(case, again, ours);
    let is_withdrawn = |fault: &Fault| {
        let earlier = case[..fault.step].iter();
        let command = earlier.filter(|it| matches!(it, Step::Run(_))).count();
        let has_changed =
            |it: &Difference| again[command].facts.0.get(&it.name) != it.theirs.as_ref();
        // An intended difference may have ended the comparison before this command.
        command < second.compared && fault.differences.iter().all(has_changed)
    };
    second.faults.is_empty() && faults.iter().all(is_withdrawn)
}

/// Compares the outcomes of each command. It goes on after a fault, so that one that every
/// container has does not hide the others.
pub(super) fn compare(case: &[Step], theirs: &[Outcome], ours: &[Outcome]) -> Verdict {
    let commands = (case.iter().enumerate()).filter_map(|(position, step)| match step {
        Step::Run(invocation) => Some((position, invocation)),
        Step::Edit { .. } | Step::Tag(_) => None,
    });
    let (mut history, mut faults, mut reported) = (Vec::new(), Vec::new(), BTreeSet::new());
    let (mut earlier, mut our_earlier) = (None, None);
    let mut compared = 0;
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
        compared += 1;
        let mut differences = without_consequences(differences);
        let command = invocation.command();
        differences.extend(order::differences(
            command,
            &theirs.timeline,
            &ours.timeline,
        ));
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
    Verdict { faults, compared }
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::case::Invocation;
    use super::*;
    use crate::probe::Facts;
    use crate::support::Ran;

    /// Returns the outcome of a command after which these objects exist, separated by commas.
    fn outcome(objects: &str) -> Outcome {
        let mut facts = Facts::default();
        for name in objects.split_terminator(',') {
            facts.set(name, "exists");
        }
        Outcome {
            ran: Ran {
                command: String::new(),
                code: 0,
                stdout: String::new(),
                stderr: String::new(),
            },
            facts,
            definitions: BTreeMap::new(),
            volumes: BTreeMap::new(),
            timeline: order::Timeline::default(),
        }
    }

    #[test]
    fn forgives_only_what_docker_itself_withdraws() {
        let run = |word: &str| {
            Step::Run(Invocation {
                words: vec![word.to_owned()],
                ..Invocation::default()
            })
        };
        let case = [Step::Tag(1), run("down"), run("create")];
        let ours = ["", "volume a"].map(outcome);
        let found = compare(&case, &["", "volume b"].map(outcome), &ours).faults;
        assert_eq!(found.len(), 1);
        for (again, expected, why) in [
            (["", "volume a"], true, "Docker now agrees"),
            (["", "volume b"], false, "Docker is stable"),
            (["", "volume c"], false, "Docker has a third result"),
            (["", "volume a,volume b"], false, "a difference remains"),
            (["volume c", "volume a"], false, "another command differs"),
            (
                ["network n", "volume c"],
                false,
                "the comparison ends early",
            ),
        ] {
            let is_forgiven = is_oracle_unstable(&case, &found, &again.map(outcome), &ours);
            assert_eq!(is_forgiven, expected, "{why}");
        }
    }
}
