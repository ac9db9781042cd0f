//! Checks that no decision reads the text of a message. The fact belongs in an enum next to it.

use std::fs;

use super::{is_test, name, sources};

/// How the expressions that hold a message end.
const MESSAGES: [&str; 5] = ["reason", "message", "error", "status", "error.to_string()"];

const SEARCHES: [&str; 5] = [
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".strip_suffix(",
];

/// The files that may search a message, and how often.
const ALLOWED: [(&str, usize); 7] = [
    // These classify the output of another program: `up`, restic, dpkg and ssh.
    ("agent/crates/api/src/source_sync/transcript.rs", 1),
    ("agent/crates/backup/src/restic/process.rs", 1),
    ("agent/crates/builder/src/sbom.rs", 1),
    ("cli/crates/client/src/ssh/session.rs", 1),
    // These only avoid displaying the same words twice.
    ("cli/crates/commands/src/commands/why.rs", 2),
    ("cli/crates/workflows/src/progress/status_diff.rs", 1),
    (
        "scheduler/crates/reconciler/src/reconcile/rollout/failed_runs.rs",
        1,
    ),
];

/// Returns whether a line searches a message, or compares a reason with a fixed text.
fn reads_message(line: &str) -> bool {
    let is_searched = |message: &&str| {
        SEARCHES
            .iter()
            .any(|search| line.contains(&format!("{message}{search}")))
    };
    let is_fixed = |operand: &str| {
        let mut word = operand
            .chars()
            .take_while(|letter| letter.is_alphanumeric());
        operand.starts_with('"')
            || operand.starts_with(char::is_uppercase) && word.all(char::is_uppercase)
    };
    let mut operands = ["reason == ", "reason != "]
        .iter()
        .filter_map(|comparison| line.split_once(comparison));
    MESSAGES.iter().any(is_searched) || operands.any(|(_, operand)| is_fixed(operand))
}

#[test]
fn searches_and_fixed_texts_are_recognized() {
    assert!(reads_message("if reason.ends_with(PAUSED) {"));
    assert!(reads_message("task.status.reason != EXITING"));
    assert!(reads_message(r#"reason == "exiting""#));
    assert!(!reads_message("reason == RolloutReason::None"));
    assert!(!reads_message("old.reason == reason"));
}

#[test]
fn no_decision_reads_the_text_of_a_message() {
    let mut found = Vec::new();
    let paths = ["scheduler", "agent", "cli"].into_iter().flat_map(sources);
    for path in paths.filter(|path| !is_test(path)) {
        let (name, text) = (name(&path), fs::read_to_string(&path).unwrap());
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let lines = Vec::from_iter(
            code.lines()
                .map(str::trim)
                .filter(|line| reads_message(line)),
        );
        let allowed = ALLOWED.iter().find(|(file, _)| *file == name);
        if lines.len() > allowed.map_or(0, |(_, count)| *count) {
            found.push(format!("{name}: {lines:?}"));
        }
    }
    assert_eq!(found, Vec::<String>::new());
}
