//! Simulates a cluster from one seed: real control planes and node loops on simulated hosts, disks,
//! clocks and networks, with all kinds of faults.
//!
//! ```text
//! WHARFIE_SEEDS=100000 cargo test -p agent --test simulation    # more seeds
//! WHARFIE_SEED=42      cargo test -p agent --test simulation    # one seed, with its trace
//! WHARFIE_FIRST_SEED=500 WHARFIE_SEEDS=500 …                    # other seeds
//! ```
//!
//! The managers, and the node loops with all their decisions, are production code. Each node loop
//! runs in a runtime whose clock the simulation controls (`node.rs`). Disks, the network, node
//! sessions and the kernel (`machine.rs`) are simulated. `invariants.rs`, `update_availability.rs`,
//! `balancers.rs` and `convergence.rs` check the results; tests that break a rule on purpose show
//! that these checks can fail.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod balancers;
mod commands;
mod convergence;
mod faults;
mod invariants;
mod machine;
mod manager;
mod node;
mod node_loss;
#[path = "../support/random.rs"]
mod random;
mod update_availability;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use wharfie_model::id::ServiceId;
use wharfie_model::time::Timestamp;

use invariants::{InvariantChecker, Sabotage};
use world::{Summary, World};

const DEFAULT_SEEDS: u64 = 500;
/// The default run starts no new seed after this time, unless `WHARFIE_SIMULATION_SECONDS`
/// overrides it.
const DEFAULT_TIME_LIMIT: u64 = 60;

/// Runs a seed. The error includes the trace of the last events.
fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Summary, String> {
    let mut world = World::new(seed, sabotage);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let error = match result {
        Ok(Ok(summary)) => return Ok(summary),
        Ok(Err(error)) => error,
        Err(_) => "a panic".to_owned(),
    };
    let trace: Vec<String> = world.trace.into_iter().collect();
    let (second, trace) = (world.now / 1_000_000, trace.join("\n"));
    Err(format!("seed {seed}, second {second}: {error}\n{trace}"))
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// Runs seeds on all cores until one fails or time runs out. Returns the sum of their summaries.
/// With a sabotage, only the error with the given text counts: a node that leaves twice, for
/// example, has other consequences as well.
fn run_all(
    seeds: std::ops::Range<u64>,
    time_limit: Duration,
    sabotage: Option<(Sabotage, &str)>,
) -> Result<Summary, String> {
    let start = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let total = Mutex::new(Ok(Summary::default()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let is_over = seed >= seeds.end || start.elapsed() > time_limit;
            if is_over || total.lock().unwrap().is_err() {
                return;
            }
            let result = run(seed, sabotage.map(|(sabotage, _)| sabotage));
            let mut total = total.lock().unwrap();
            match (result, &mut *total) {
                (Ok(summary), Ok(sum)) => sum.add(summary),
                (Err(error), Ok(_)) => {
                    if sabotage.is_none_or(|(_, expected)| error.contains(expected)) {
                        *total = Err(error);
                    }
                }
                (_, Err(_)) => {}
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(work);
        }
    });
    total.into_inner().unwrap()
}

#[test]
fn all_invariants_hold_under_faults() {
    let start = Instant::now();
    if let Some(seed) = number("WHARFIE_SEED") {
        match run(seed, None) {
            Ok(summary) => eprintln!("{summary:#?}"),
            Err(error) => panic!("{error}"),
        }
        return;
    }
    let seeds = number("WHARFIE_SEEDS");
    let seconds = number("WHARFIE_SIMULATION_SECONDS").unwrap_or(DEFAULT_TIME_LIMIT);
    let time_limit = seeds.map_or(Duration::from_secs(seconds), |_| Duration::MAX);
    let first = number("WHARFIE_FIRST_SEED").unwrap_or(0);
    let end = first + seeds.unwrap_or(DEFAULT_SEEDS);
    match run_all(first..end, time_limit, None) {
        Ok(summary) => {
            let count = summary.seeds;
            let rate = count as f64 / start.elapsed().as_secs_f64();
            eprintln!("{count} seeds, {rate:.1} a second: {summary:?}");
        }
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let (one, other) = (run(7, None).unwrap(), run(7, None).unwrap());
    assert_eq!(format!("{one:?}"), format!("{other:?}"));
}

#[test]
fn a_new_leader_accepts_writes_soon_after_the_old_one_died() {
    let mut times: Vec<u64> = (0..20)
        .map(|seed| World::new(seed, None).measure_failover().unwrap())
        .collect();
    times.sort_unstable();
    let (median, max) = (times[times.len() / 2] / 1000, times[times.len() - 1] / 1000);
    eprintln!("writes are accepted again after {median} ms (median), {max} ms (maximum)");
    assert!(max <= 1500, "{max} ms");
}

/// Runs a seed that has found a bug before.
#[track_caller]
fn check_seed(seed: u64) {
    if let Err(error) = run(seed, None) {
        panic!("{error}");
    }
}

#[test]
fn a_manager_does_not_campaign_before_its_snapshot_is_on_disk() {
    check_seed(222);
}

#[test]
fn an_update_whose_parallelism_is_reduced_stops_no_further_containers() {
    check_seed(126);
}

#[test]
fn an_update_that_changes_to_start_first_keeps_containers_until_the_next_ones_serve() {
    check_seed(10);
}

#[test]
fn an_update_ignores_earlier_failures_after_the_clock_was_set_back() {
    check_seed(52);
}

/// Breaks a rule on purpose: one of the seeds must fail with this error.
#[track_caller]
fn check_detected(sabotage: Sabotage, expected: &str) {
    let result = run_all(0..200, Duration::MAX, Some((sabotage, expected)));
    assert!(result.is_err(), "no seed has detected it");
}

#[test]
fn detects_a_disk_that_confirms_writes_too_early() {
    check_detected(Sabotage::ConfirmWritesEarly, "seed ");
}

#[test]
fn detects_a_command_that_is_executed_twice() {
    check_detected(Sabotage::NewIdForEachAttempt, "was executed twice");
}

#[test]
fn detects_a_node_that_accepts_stale_assignments() {
    check_detected(Sabotage::AcceptOldAssignments, "went back from");
}

#[test]
fn detects_a_schedule_that_runs_twice_at_one_time() {
    let mut checker = InvariantChecker::default();
    let mut check = |slot| checker.check_run(&ServiceId::new("job"), Timestamp::EPOCH, slot);
    assert_eq!(check(1), Ok(()));
    assert_eq!(check(1), Ok(()));
    assert!(check(2).is_err());
}

#[test]
fn detects_a_container_that_is_stopped_while_others_connect_to_it() {
    check_detected(Sabotage::AssumeBalancers, "still lead to it");
}
