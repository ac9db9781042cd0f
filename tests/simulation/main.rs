//! Simulates a cluster from one seed: real control planes and node loops on simulated hosts, disks,
//! clocks and networks, with all kinds of faults.
//!
//! ```text
//! cargo xtask soak --only simulation                    # more seeds
//! cargo xtask soak --only simulation --seed 42 --once   # one seed
//! ```
//!
//! The managers, and the node loops with all their decisions, are production code. Each node loop
//! runs in a runtime whose clock the simulation controls (`node.rs`). Disks, the network, node
//! sessions and the kernel (`machine.rs`) are simulated. `project.rs` and `commands.rs` generate
//! what users do, and `faults.rs` what goes wrong.
//!
//! | File | Checks |
//! |---|---|
//! | `invariants.rs` | The replicated state, and that confirmed commands take effect once. |
//! | `data.rs` | Containers find their data, and a slot has one writer. |
//! | `data_rollbacks.rs` | Neither version of a rollback runs on the other's data. |
//! | `addresses.rs` | An address that a client holds keeps leading to its service. |
//! | `update_availability.rs`, `balancers.rs` | Updates stop only containers that nobody needs. |
//! | `world/leases.rs` | A writer with a lease never runs twice, with long faults and drifting clocks. |
//! | `world/traffic.rs` | Canaries are judged by their own errors, and replicas follow the load. |
//! | `convergence.rs` | After the last fault, the cluster runs a valid stack. |
//!
//! Tests that break a rule on purpose (`sabotage.rs`) show that these checks can fail.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod addresses;
mod balancers;
mod commands;
mod convergence;
mod copies;
mod data;
mod data_rollbacks;
mod faults;
mod invariants;
mod machine;
mod manager;
mod node;
mod node_loss;
mod project;
#[path = "../support/random.rs"]
mod random;
mod sabotage;
#[allow(dead_code, reason = "a simulation has no parts to shrink")]
#[path = "../support/soak.rs"]
mod soak;
mod update_availability;
mod world;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use wharfie_model::id::ServiceId;
use wharfie_model::time::Timestamp;

use invariants::InvariantChecker;
use sabotage::Sabotage;
use world::{SECOND, Summary, World};

const SLICE: Range<u64> = 0..12;
/// The number of seeds within which a sabotage must be detected.
const SABOTAGED_SEEDS: u64 = 200;

/// Runs a seed. The error follows the trace of the last events.
fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Summary, String> {
    let mut world = World::new(seed, sabotage);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let error = match result {
        Ok(Ok(summary)) => return Ok(summary),
        Ok(Err(error)) => error,
        Err(_) => "a panic".to_owned(),
    };
    let (second, trace) = (world.now / SECOND, Vec::from(world.trace).join("\n"));
    Err(format!("{trace}\nseed {seed}, second {second}: {error}"))
}

#[test]
fn all_invariants_hold_under_faults() {
    let mut total = Summary::default();
    let failed = soak::failures("simulation", SLICE, |seed| {
        run(seed, None).map(|summary| total.add(summary))
    });
    soak::report(&format!("simulation: {total:?}"));
    assert!(failed.is_empty(), "seeds {failed:?} failed");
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

/// Breaks a rule on purpose: a seed must fail with this error. A sabotage may have other
/// consequences as well, which do not count. To save time, the search starts at a seed that is known
/// to detect it.
#[track_caller]
fn check_detected(sabotage: Sabotage, first_seed: u64, expected: &str) {
    let detects = |seed: &u64| {
        let error = run(*seed, Some(sabotage)).err();
        error.is_some_and(|error| error.rsplit("\nseed ").next().unwrap().contains(expected))
    };
    let seed = (first_seed..first_seed + SABOTAGED_SEEDS).find(detects);
    eprintln!("{sabotage:?}: seed {}", seed.expect("a seed detects it"));
}

#[test]
fn detects_a_disk_that_confirms_writes_too_early() {
    check_detected(Sabotage::ConfirmWritesEarly, 17, "second ");
}

#[test]
fn detects_a_command_that_is_executed_twice() {
    check_detected(Sabotage::NewIdForEachAttempt, 53, "was executed twice");
}

#[test]
fn detects_a_node_that_accepts_stale_assignments() {
    check_detected(Sabotage::AcceptOldAssignments, 2, "went back from");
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
    check_detected(Sabotage::AssumeBalancers, 4, "still lead to it");
}

#[test]
fn detects_a_container_that_leaves_its_data_behind() {
    check_detected(Sabotage::HideAnonymousVolumes, 10, "left its data behind");
}

#[test]
fn detects_a_container_that_starts_without_its_lost_data() {
    check_detected(Sabotage::RecreateLostVolumes, 1, "its data is lost");
}

#[test]
fn detects_a_container_that_starts_on_stale_data() {
    check_detected(Sabotage::CopyIncompletely, 10, "stale data");
}

#[test]
fn detects_a_rollback_that_keeps_the_newer_data() {
    check_detected(Sabotage::KeepDataInRollback, 0, "stale data");
}

#[test]
fn detects_data_that_is_deleted_unasked() {
    check_detected(Sabotage::AlwaysDeleteVolumes, 30, "no user has asked");
}

#[test]
fn detects_two_writers() {
    check_detected(Sabotage::AlwaysStartFirst, 0, "two writers");
}

#[test]
fn detects_a_held_address_that_leads_nowhere() {
    check_detected(Sabotage::DropSpareAddresses, 1, "leads nowhere");
}

#[test]
fn detects_a_held_address_that_leads_to_another_service() {
    check_detected(Sabotage::MixUpBackends, 0, " instead");
}
