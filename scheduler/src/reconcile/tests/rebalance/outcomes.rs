//! The one result that the operation of a rebalancing stores.

use wharfie_model::operation::{OperationId, Outcome};

use super::{crowded, pass_time, start};
use crate::control_plane::command::{Command, Volumes};
use crate::reconcile::rebalance;
use crate::reconcile::tests::fleet::{Fleet, Leader};

const FILE: &str = "web v1 x2";

fn begun() -> Fleet {
    let mut fleet = crowded("n1\nn2", FILE);
    fleet.leader = Leader::Changes;
    start(&mut fleet);
    fleet
}

fn down(fleet: &mut Fleet) {
    let command = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    fleet.command(command).unwrap();
}

/// Returns the outcome of each rebalancing, and the state of its only move.
fn results(fleet: &Fleet) -> Vec<String> {
    let ids = fleet.state.operations.iter().map(|row| row.id);
    let describe = |id: OperationId| {
        let progress = rebalance::progress(&fleet.state, id)?;
        let outcome = match progress.outcome {
            Some(Outcome::Failed(failure)) => failure.message,
            other => format!("{other:?}"),
        };
        Some(format!("{outcome}: {:?}", progress.moves[0].state))
    };
    ids.filter_map(describe).collect()
}

#[test]
fn a_later_deployment_supersedes_a_rebalancing_and_a_failed_move_fails_it() {
    let check = |act: fn(&mut Fleet), expected: &str| {
        let mut fleet = begun();
        act(&mut fleet);
        pass_time(&mut fleet, 60);
        assert_eq!(results(&fleet), [expected]);
    };
    check(|_| {}, "Some(Succeeded): Done");
    check(|fleet| fleet.up(FILE), "Some(Succeeded): Done");
    check(|fleet| fleet.up("web v2 x2"), "Some(Superseded): Canceled");
    check(down, "Some(Superseded): Canceled");
    check(
        |fleet| fleet.fails_on("web", "n2"),
        "1 of 1 move did not complete: Failed",
    );
    check(
        |fleet| fleet.down("n2"),
        "1 of 1 move did not complete: Canceled",
    );
}

#[test]
fn a_repeated_command_waits_for_the_same_moves_and_the_result_outlasts_the_service() {
    let mut fleet = begun();
    fleet.decide();
    start(&mut fleet);
    assert_eq!(results(&fleet), ["None: Starting"; 2]);
    pass_time(&mut fleet, 60);
    // Nothing is left to move.
    start(&mut fleet);
    down(&mut fleet);
    pass_time(&mut fleet, 60);
    assert!(fleet.state.services.is_empty());
    assert_eq!(results(&fleet), ["Some(Succeeded): Done"; 2]);
}
