use super::*;
use scheduler::state::testing::draw;

/// Checks the exit code after each shorthand state; `-` means still waiting, and `?` unknown.
#[track_caller]
fn check(condition: Condition, shorthands: &[&str], expected: &str) {
    let states: Vec<State> = shorthands.iter().map(|shorthand| draw(shorthand)).collect();
    let mut watcher = ExitWatcher::new(&states[0], &ContainerId::new("c"), condition);
    let codes: Vec<_> = states
        .iter()
        .map(|state| match watcher.exit(state) {
            Some(Ok(code)) => code.to_string(),
            Some(Err(_)) => "?".to_owned(),
            None => "-".to_owned(),
        })
        .collect();
    assert_eq!(codes.join(" "), expected);
}

#[test]
fn not_running_is_met_by_a_container_that_has_not_started() {
    check(Condition::NotRunning, &["c ready"], "0");
    check(Condition::NotRunning, &["c failed exit=3"], "3");
    check(
        Condition::NotRunning,
        &["c running", "c failed exit=3"],
        "- 3",
    );
}

#[test]
fn next_exit_ignores_earlier_runs() {
    check(
        Condition::NextExit,
        &[
            "c failed exit=3",
            "c failed exit=3\nc running",
            "c failed exit=3\nc complete exit=0",
        ],
        "- - 0",
    );
}

#[test]
fn removed_has_the_exit_code_of_the_last_run() {
    check(
        Condition::Removed,
        &["c ready", "c running", "c failed exit=7", ""],
        "- - - 7",
    );
}

#[test]
fn a_restart_reports_the_run_that_it_stops() {
    for condition in [Condition::NotRunning, Condition::NextExit] {
        let states = [
            "c running",
            "c running\nc pending",
            "c shutdown exit=7\nc running",
        ];
        check(condition, &states, "- - 7");
    }
}

#[test]
fn an_exit_that_nobody_has_seen_is_not_a_success() {
    for condition in [Condition::NotRunning, Condition::NextExit] {
        check(condition, &["c running", "c orphaned"], "- ?");
        check(condition, &["c running", ""], "- ?");
    }
    check(
        Condition::Removed,
        &["c running", "c orphaned", ""],
        "- - ?",
    );
}
