//! Checks that every command ends, that it succeeds in a planned change, and that it never reports
//! success for something that cannot work.

use crate::history::{Command, Expectation, History};

/// The exit code of a Rust program that panicked.
const PANIC: i32 = 101;

pub(super) fn check(history: &History) -> Vec<String> {
    let is_planned = |command: &Command| {
        let mut changes = history.undisturbed_changes();
        changes.any(|change| change.span.contains(command.span))
    };
    let is_wrong = |command: &&Command| match (command.code, command.expectation) {
        (None | Some(PANIC), _) | (Some(0), Expectation::Failure) => true,
        (Some(0), Expectation::Success) | (Some(_), Expectation::Failure) => false,
        (Some(_), Expectation::Success) => is_planned(command),
    };
    let wrong = history.commands.iter().filter(is_wrong);
    wrong
        .map(|command| format!("unexpected {command}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{expect, span};
    use crate::history::Change;

    /// Checks a command at this second. A planned change lasts from second 0 to 10.
    fn check_one(at: u64, code: Option<i32>, expectation: Expectation) -> Vec<String> {
        check(&History {
            changes: vec![Change {
                span: span(0, 10),
                is_planned: true,
                ..Change::default()
            }],
            commands: vec![Command {
                span: span(at, at + 1),
                code,
                expectation,
                ..Command::default()
            }],
            ..History::default()
        })
    }

    #[test]
    fn a_command_may_fail_only_outside_a_planned_change() {
        expect(&check_one(5, Some(0), Expectation::Success), &[]);
        expect(&check_one(5, Some(1), Expectation::Success), &["exit 1"]);
        expect(&check_one(20, Some(1), Expectation::Success), &[]);
    }

    #[test]
    fn a_hang_or_a_false_success_is_never_excused() {
        expect(
            &check_one(20, None, Expectation::Success),
            &["still running"],
        );
        expect(&check_one(20, Some(0), Expectation::Failure), &["exit 0"]);
        expect(&check_one(5, Some(1), Expectation::Failure), &[]);
    }
}
