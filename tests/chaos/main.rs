//! Runs a cluster under faults and user actions, and checks the recorded history.
//!
//! ```text
//!                        ┌─► action ─┐
//! seed ─► schedule ─► run├─► fault ──┼─► testbed ─► observe ─► history ─► check
//!          (pure)        └─► clients ┘   (5 hosts)                        (pure)
//! ```
//!
//! A seed determines the stack and the schedule, but not how the hosts' processes interleave. A
//! failure that depends on a race may need several runs.
//!
//! - **To add an action**, add a variant to [`schedule::Action`], draw it in `schedule.rs`, and
//!   perform it in `action.rs`. The existing checks then apply to it.
//! - **To add a fault**, do the same with [`schedule::FaultKind`] and `fault.rs`.
//! - **To add a check**, record what it needs in [`history::History`], and list it in `check.rs`.
//!
//! | Variable | Meaning |
//! |---|---|
//! | `WHARFIE_CHAOS_ROUNDS` | Only these rounds of the schedule run, as in `3,7`. |
//! | `WHARFIE_CHAOS_PREVIOUS` | The nodes run this older binary until they are upgraded. |
//!
//! See [`support::soak`] for the variables that select seeds.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod action;
mod check;
mod clients;
mod delivery;
mod expired_copy;
mod fault;
mod history;
mod observe;
mod run;
mod schedule;
mod stack;
mod storage;
#[path = "../support.rs"]
mod support;
mod testbed;
mod traffic;
mod world;

use run::Failure;
use schedule::Schedule;
use support::soak;

/// A short schedule with an update, a partition and a power failure.
const SLICE: u64 = 12;
/// Each attempt takes minutes.
const SHRINK_ATTEMPTS: u64 = 4;

#[test]
fn history_is_consistent() {
    soak::run("chaos", SLICE..SLICE + 1, |seed| {
        let mut schedule = Schedule::generate(seed);
        if let Ok(list) = std::env::var("WHARFIE_CHAOS_ROUNDS") {
            let numbers: Vec<usize> = list.split(',').map(|it| it.parse().unwrap()).collect();
            (schedule.rounds).retain(|round| numbers.contains(&round.number));
        }
        eprintln!("{schedule}");
        run::run(&schedule).map_err(|failure| shrink(&schedule, &failure))
    });
}

/// Describes a failure and, in a soak, the fewest rounds that were found to fail the same check.
fn shrink(schedule: &Schedule, failure: &Failure) -> String {
    let mut report = failure.report.clone();
    let attempts = if soak::is_soak() { SHRINK_ATTEMPTS } else { 0 };
    let mut rounds = schedule.rounds[..failure.rounds].to_vec();
    // The last round is where the check failed.
    let last = rounds.pop();
    soak::shrink(rounds, attempts, |earlier| {
        let smaller = Schedule {
            rounds: earlier.iter().chain(&last).cloned().collect(),
            ..schedule.clone()
        };
        let same = run::run(&smaller)
            .err()
            .filter(|it| it.check == failure.check);
        let describe = |it: Failure| {
            report = format!("{}\n\nWith fewer rounds:\n{}", failure.report, it.report);
        };
        same.map(describe).is_some()
    });
    report
}
