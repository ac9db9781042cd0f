//! Moves, restores, drains and rollbacks of data, with other commands and failures at each of their stages.

use wharfie_model::backup::{LocalSnapshot, SnapshotMark};
use wharfie_model::id::NodeId;
use wharfie_model::node::Availability;
use wharfie_model::operation::{Failure, Goal, OperationId, Outcome, Stage, VolumeRestore};
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;

use super::fleet::{Fleet, Leader};
use crate::backups::before_update;
use crate::control_plane::command::{Command, CopyStep, DeployOptions, Force, NodeUpdate, Volumes};
use crate::control_plane::tests::world::stack;
use crate::control_plane::{CommandError, history};
use crate::operations::{self, Event, Step};
use crate::reconcile::slot;

const VOLUME: &str = "shop_data";
const ACTIVE: [Stage; 3] = [Stage::Preparing, Stage::Stopping, Stage::Transferring];

pub(super) fn start(fleet: &mut Fleet, goal: Goal) -> Result<OperationId, CommandError> {
    fleet.command(Command::StartOperation { goal })?;
    Ok(operations::active(&fleet.state).last().unwrap().id)
}

pub(super) fn stage(fleet: &Fleet, id: OperationId) -> Stage {
    fleet.state.operation(id).unwrap().stage.clone()
}

/// Takes the steps of a worker whose transfers succeed, up to a stage.
pub(super) fn work_until(fleet: &mut Fleet, id: OperationId, is_there: impl Fn(&Stage) -> bool) {
    for _ in 0..20 {
        if is_there(&stage(fleet, id)) {
            return;
        }
        fleet.settle();
        let event = match operations::next(&fleet.state, fleet.state.operation(id).unwrap(), true) {
            Step::Prepare
            | Step::Stage
            | Step::Wait
            | Step::Settle
            | Step::Snapshot
            | Step::Done => continue,
            Step::Stop => Event::Prepared([].into()),
            Step::Report(event) => event,
            Step::Transfer => Event::Transferred,
            Step::Resume => Event::Resumed,
        };
        fleet
            .command(Command::AdvanceOperation { id, event })
            .unwrap();
    }
    panic!("stuck in {:?}: {}", stage(fleet, id), fleet.details());
}

pub(super) fn complete(fleet: &mut Fleet, id: OperationId) -> Outcome {
    work_until(fleet, id, |stage| matches!(stage, Stage::Ended(_)));
    fleet.settle();
    fleet.run(30);
    match stage(fleet, id) {
        Stage::Ended(outcome) => outcome,
        other => unreachable!("{other:?}"),
    }
}

pub(super) fn move_to(from: &str, to: &str) -> Goal {
    Goal::Move {
        sources: [(VOLUME.to_owned(), NodeId::new(from))].into(),
        to: NodeId::new(to),
        overwrite: false,
    }
}

pub(super) fn restore(from: &str, to: &str) -> Goal {
    let restore = VolumeRestore {
        snapshot: SnapshotMark {
            id: "1a2b3c4d".into(),
            at: Timestamp::EPOCH,
        },
        source: VOLUME.into(),
        node: NodeId::new(to),
        former_node: Some(NodeId::new(from)),
        overwrites: from == to,
    };
    Goal::Restore {
        repository: "id".into(),
        volumes: [(VOLUME.to_owned(), restore)].into(),
    }
}

/// Deploys a database with snapshots and a server, and takes the snapshot if this is an update.
fn deploy(fleet: &mut Fleet, shorthand: &str) -> Result<(), CommandError> {
    let mut stack = stack("shop", shorthand);
    (stack.volumes.values_mut()).for_each(|spec| spec.snapshot_before_update = true);
    let snapshot = fleet.state.volumes.get(VOLUME).map(|volume| LocalSnapshot {
        node: volume.node().unwrap().clone(),
        at: fleet.now,
    });
    let options = DeployOptions {
        snapshots: snapshot
            .map(|local| (VOLUME.to_owned(), local))
            .into_iter()
            .collect(),
        ..DeployOptions::default()
    };
    fleet.command(Command::Deploy { stack, options })
}

fn version(number: u8) -> String {
    format!("db v{number} volume data\nweb v{number} needs db:started")
}

/// Returns a fleet that has run version 1 on `n1`, and was then given this file.
fn updated_to(file: &str) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.leader = Leader::Changes;
    for file in [&version(1), file] {
        deploy(&mut fleet, file).unwrap();
        fleet.settle();
        fleet.run(30);
        let volumes = Some(vec![fleet.state.volumes[VOLUME].spec.clone()]);
        fleet.report(
            "n1",
            &Report {
                volumes,
                ..Report::default()
            },
        );
    }
    assert_eq!(home(&fleet), "n1");
    fleet
}

fn updated() -> Fleet {
    updated_to(&version(2))
}

fn rollback(fleet: &Fleet) -> Goal {
    let target = before_update::rollback_target(&fleet.state, "shop", None).unwrap();
    Goal::Rollback {
        stack: "shop".into(),
        deployment: target.deployment,
        snapshots: target.undone.snapshots.clone(),
        by: "admin".into(),
    }
}

fn goals(fleet: &Fleet) -> [Goal; 3] {
    [move_to("n1", "n2"), restore("n1", "n1"), rollback(fleet)]
}

fn begun(goal: &Goal, until: &Stage) -> (Fleet, OperationId) {
    let mut fleet = updated();
    let id = start(&mut fleet, goal.clone()).unwrap();
    work_until(&mut fleet, id, |stage| stage == until);
    (fleet, id)
}

fn home(fleet: &Fleet) -> &str {
    fleet.state.volumes[VOLUME].node().unwrap().as_str()
}

fn serving(fleet: &Fleet) -> String {
    format!("{}, {}", fleet.serving("db"), fleet.serving("web"))
}

fn start_all() -> Command {
    let (stack, services) = ("shop".into(), Vec::new());
    Command::StartServices { stack, services }
}

fn stop_all() -> Command {
    Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    }
}

#[test]
fn containers_run_until_the_data_is_prepared_and_stay_held_however_long_it_takes() {
    let expected = [
        (", 1:v2", "1:v2, 1:v2", "n2"),
        (", 1:v2", "1:v2, 1:v2", "n1"),
        (", ", "1:v1, 1:v1", "n1"),
    ];
    for (goal, (held, after, node)) in goals(&updated()).iter().zip(expected) {
        let (mut fleet, id) = begun(goal, &Stage::Preparing);
        fleet.run(3600);
        assert_eq!(serving(&fleet), "1:v2, 1:v2", "{goal}");
        work_until(&mut fleet, id, |stage| *stage == Stage::Transferring);
        fleet.command(start_all()).unwrap();
        fleet.settle();
        fleet.run(3600);
        assert_eq!(serving(&fleet), held, "{goal}");
        // A new leader has nothing to transfer yet.
        let row = fleet.state.operation(id).unwrap();
        assert_eq!(operations::next(&fleet.state, row, false), Step::Prepare);
        assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
        assert_eq!(
            (serving(&fleet).as_str(), home(&fleet)),
            (after, node),
            "{goal}"
        );
    }
}

#[test]
fn a_successor_that_is_only_prepared_does_not_stall_a_rollback() {
    let mut fleet = updated();
    deploy(&mut fleet, "db v2 volume data\nweb v3 needs db:started").unwrap();
    fleet.decide();
    let goal = rollback(&fleet);
    let id = start(&mut fleet, goal).unwrap();
    let event = Event::Prepared([].into());
    fleet
        .command(Command::AdvanceOperation { id, event })
        .unwrap();
    work_until(&mut fleet, id, |stage| *stage == Stage::Transferring);
    assert_eq!(fleet.task("v3").status.state, TaskState::Ready);
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    assert_eq!(serving(&fleet), "1:v2, 1:v2");
}

#[test]
fn an_owner_that_took_over_during_a_copy_starts_with_the_address_of_its_slot() {
    let file = |rest: &str| format!("db {rest} named db volume data");
    let mut fleet = Fleet::new("n1");
    fleet.up(&file("v1"));
    let address = fleet.task("v1").attachments[0].address;
    let copy = |step| Command::CopyVolume {
        volume: VOLUME.into(),
        copy: "backup".into(),
        step,
    };
    deploy(&mut fleet, &file("v2")).unwrap();
    for _ in 0..10 {
        if fleet.task("v1").desired == DesiredState::Running {
            fleet.turn();
        }
    }
    fleet.command(copy(CopyStep::Begin { to: None })).unwrap();
    fleet.decide();
    // Only a node's report of the removal keeps the address for the slot.
    let old = fleet.task("v1");
    assert_eq!(old.desired, DesiredState::Remove);
    let report = Report {
        removed_containers: vec![old.container.clone()],
        ..Report::default()
    };
    fleet.report("n1", &report);
    // This successor never gets a node.
    fleet.up(&file("v3 on node.labels.zone==a"));
    fleet.command(copy(CopyStep::Abort)).unwrap();
    fleet.run(3600);
    fleet.command(start_all()).unwrap();
    fleet.settle();
    assert_eq!(fleet.serving("db"), "1:v2", "{}", fleet.details());
    let owner = slot::named(&fleet.state, "db").unwrap();
    assert_eq!(owner.attachments[0].address, address);
}

#[test]
fn an_operation_is_canceled_unless_it_is_replacing_data() {
    for goal in goals(&updated()) {
        for at in ACTIVE {
            let (mut fleet, id) = begun(&goal, &at);
            let volumes = vec![VOLUME.to_owned()];
            let result = fleet.command(Command::CancelOperations { volumes });
            if at == Stage::Transferring && !matches!(goal, Goal::Move { .. }) {
                assert!(matches!(
                    result,
                    Err(CommandError::OperationInProgress { .. })
                ));
                assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
                continue;
            }
            // The worker's report may have been under way.
            let event = Event::Transferred;
            fleet
                .command(Command::AdvanceOperation { id, event })
                .unwrap();
            assert_eq!(complete(&mut fleet, id), Outcome::Canceled, "{goal} {at:?}");
            assert_eq!(
                (serving(&fleet).as_str(), home(&fleet)),
                ("1:v2, 1:v2", "n1")
            );
        }
    }
}

#[test]
fn a_later_move_supersedes_an_earlier_one_and_the_same_move_joins_it() {
    for at in ACTIVE {
        let (mut fleet, first) = begun(&move_to("n1", "n2"), &at);
        assert_eq!(start(&mut fleet, move_to("n1", "n2")), Ok(first));
        let second = start(&mut fleet, move_to("n1", "n3")).unwrap();
        assert_eq!(complete(&mut fleet, first), Outcome::Superseded);
        assert_eq!(complete(&mut fleet, second), Outcome::Succeeded);
        assert_eq!(
            (serving(&fleet).as_str(), home(&fleet)),
            ("1:v2, 1:v2", "n3")
        );
    }
}

#[test]
fn a_command_on_the_stack_supersedes_a_rollback_unless_that_is_replacing_data() {
    let down = || Command::RemoveStack {
        stack: "shop".into(),
        services: vec!["web".into()],
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    for (name, expected) in [("up", "1:v3, 1:v3"), ("stop", ", "), ("down", "1:v2")] {
        for at in ACTIVE {
            let (mut fleet, id) = begun(&rollback(&updated()), &at);
            let result = match name {
                "up" => deploy(&mut fleet, &version(3)),
                "stop" => fleet.command(stop_all()),
                _ => fleet.command(down()),
            };
            let outcome = complete(&mut fleet, id);
            if at == Stage::Transferring {
                assert!(
                    matches!(result, Err(CommandError::OperationInProgress { .. })),
                    "{name}"
                );
                assert_eq!(
                    (outcome, serving(&fleet).as_str()),
                    (Outcome::Succeeded, "1:v1, 1:v1")
                );
                continue;
            }
            let found = if name == "down" {
                fleet.serving("db")
            } else {
                serving(&fleet)
            };
            assert_eq!(
                (outcome, found.as_str()),
                (Outcome::Superseded, expected),
                "{name} {at:?}"
            );
        }
    }
}

fn fail(fleet: &mut Fleet, id: OperationId) {
    let event = Event::Failed(Failure {
        message: "no space left".into(),
        hint: None,
    });
    fleet
        .command(Command::AdvanceOperation { id, event })
        .unwrap();
}

#[test]
fn a_rollback_that_fails_before_its_transfer_leaves_the_stack_running() {
    for at in [Stage::Preparing, Stage::Stopping] {
        let (mut fleet, id) = begun(&rollback(&updated()), &at);
        fail(&mut fleet, id);
        assert!(matches!(complete(&mut fleet, id), Outcome::Failed(_)));
        assert_eq!(serving(&fleet), "1:v2, 1:v2");
    }
}

#[test]
fn nothing_runs_on_partly_restored_data_until_the_rollback_is_repeated_or_given_up() {
    let (mut fleet, id) = begun(&rollback(&updated()), &Stage::Transferring);
    fail(&mut fleet, id);
    let refused = deploy(&mut fleet, &version(3)).unwrap_err();
    assert!(
        refused
            .hint()
            .unwrap()
            .contains("rollback --with-data --to 1")
    );
    start(&mut fleet, move_to("n1", "n2")).unwrap_err();
    deploy(&mut fleet, &version(2)).unwrap();
    fleet.command(start_all()).unwrap();
    fleet.settle();
    fleet.run(3600);
    assert_eq!(serving(&fleet), ", ");
    let alert = |fleet: &Fleet| {
        let firing = crate::alerts::firing(&fleet.state, fleet.state.at, |_| None);
        firing
            .into_iter()
            .find(|alert| alert.key == "rollback/shop")
    };
    let why = crate::why::of(&fleet.state, "shop", "db").unwrap();
    for text in [alert(&fleet).unwrap().detail, why.reason] {
        assert!(text.contains("rollback --with-data --to 1"), "{text}");
    }

    let mut abandoned = fleet.clone();
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    abandoned.command(down).unwrap();
    assert_eq!(complete(&mut abandoned, id), Outcome::Superseded);
    assert!(abandoned.state.tasks.is_empty());

    let again = rollback(&fleet);
    assert_eq!(start(&mut fleet, again), Ok(id));
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    assert_eq!(alert(&fleet), None);
    assert_eq!(serving(&fleet), "1:v1, 1:v1");
}

#[test]
fn a_rollback_interrupts_no_migration_and_starts_nothing_that_a_user_has_stopped() {
    let stop = |name: &str| Command::StopServices {
        stack: "shop".into(),
        services: vec![name.into()],
        grace_seconds: None,
    };
    let mut fleet = updated_to("db v1 volume data\nmigrate m2\nweb v2 needs migrate:completed");
    assert_eq!(fleet.task("m2").status.state, TaskState::Running);
    let goal = rollback(&fleet);
    let error = start(&mut fleet, goal.clone()).unwrap_err().to_string();
    assert!(
        error.contains("shop-migrate-1 is a job or a migration"),
        "{error}"
    );
    for name in ["web", "migrate"] {
        fleet.command(stop(name)).unwrap();
        fleet.settle();
    }
    let id = start(&mut fleet, goal).unwrap();
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    assert_eq!(serving(&fleet), "1:v1, ");
}

#[test]
fn a_move_fails_with_its_destination() {
    for at in ACTIVE {
        for is_removed in [false, true] {
            let (mut fleet, id) = begun(&move_to("n1", "n2"), &at);
            fleet.down("n2");
            if is_removed {
                let (node, force) = ("n2".into(), Force::Yes);
                fleet.command(Command::RemoveNode { node, force }).unwrap();
            }
            assert!(
                matches!(complete(&mut fleet, id), Outcome::Failed(_)),
                "{at:?}"
            );
            assert_eq!((fleet.serving("db").as_str(), home(&fleet)), ("1:v2", "n1"));
        }
    }
}

fn set_availability(fleet: &mut Fleet, node: &str, availability: Availability) {
    let update = NodeUpdate {
        availability: Some(availability),
        ..NodeUpdate::default()
    };
    let node = node.to_owned();
    fleet.command(Command::UpdateNode { node, update }).unwrap();
}

#[test]
fn a_move_fails_if_its_destination_is_drained_or_paused() {
    for at in ACTIVE {
        for availability in [Availability::Drain, Availability::Pause] {
            let (mut fleet, id) = begun(&move_to("n1", "n2"), &at);
            set_availability(&mut fleet, "n2", availability);
            // The worker has not noticed yet.
            let event = Event::Transferred;
            fleet
                .command(Command::AdvanceOperation { id, event })
                .unwrap();
            assert!(
                matches!(complete(&mut fleet, id), Outcome::Failed(_)),
                "{at:?}"
            );
            assert_eq!((fleet.serving("db").as_str(), home(&fleet)), ("1:v2", "n1"));
        }
    }
}

#[test]
fn what_would_refuse_the_stop_refuses_the_start() {
    let mut fleet = updated();
    fleet.drain("n2");
    let error = start(&mut fleet, move_to("n1", "n2"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("does not accept new containers"), "{error}");
    let error = start(&mut fleet, move_to("n3", "n1"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("in the meantime"), "{error}");
    assert!(fleet.state.operations.is_empty());
}

/// The cluster's state may be backed up, or its manager may crash, after any command.
#[test]
fn one_command_records_a_restore_with_its_snapshot_and_its_history() {
    let (mut fleet, id) = begun(&restore("n1", "n1"), &Stage::Transferring);
    let event = Event::Transferred;
    fleet
        .command(Command::AdvanceOperation { id, event })
        .unwrap();
    let status = fleet.state.volumes[VOLUME].backup_status();
    assert!(status.restored_at.is_some());
    assert_eq!(status.restored_from.as_deref(), Some("1a2b3c4d"));
    let last = history::deployments(&fleet.state, "shop").last().unwrap();
    let expected = "to its state at 1970-01-01T00:00:00Z";
    assert!(
        last.restores.concat().ends_with(expected),
        "{:?}",
        last.restores
    );
}

#[test]
fn only_the_latest_operations_are_kept_and_no_number_is_used_twice() {
    let mut fleet = updated();
    for number in 1..=100 {
        assert_eq!(
            start(&mut fleet, move_to("n1", "n2")),
            Ok(OperationId(number))
        );
        let volumes = vec![VOLUME.to_owned()];
        fleet
            .command(Command::CancelOperations { volumes })
            .unwrap();
    }
    assert_eq!(fleet.state.operations.len(), 65);
}

/// Begins the drain of `n1` and its first move.
fn draining() -> (Fleet, OperationId, OperationId) {
    let mut fleet = updated();
    let (node, name) = (NodeId::new("n1"), "n1".to_owned());
    let id = start(&mut fleet, Goal::Drain { node, name }).unwrap();
    assert_eq!(availability(&fleet), Availability::Pause);
    for _ in 0..2 {
        let event = Event::Unblocked;
        fleet
            .command(Command::AdvanceOperation { id, event })
            .unwrap();
    }
    let [begun] = &fleet.state.operation(id).unwrap().drain.moves[..] else {
        panic!("a repeated event has begun another move");
    };
    let first = begun.operation;
    (fleet, id, first)
}

fn availability(fleet: &Fleet) -> Availability {
    fleet.state.nodes[&NodeId::new("n1")].availability
}

#[test]
fn a_drain_waits_for_its_move_and_for_the_containers() {
    let (mut fleet, id, first) = draining();
    let step =
        |fleet: &Fleet| operations::next(&fleet.state, fleet.state.operation(id).unwrap(), false);
    work_until(&mut fleet, first, |stage| *stage == Stage::Transferring);
    assert_eq!(step(&fleet), Step::Wait);
    let event = Event::Transferred;
    fleet
        .command(Command::AdvanceOperation { id: first, event })
        .unwrap();
    assert_eq!(step(&fleet), Step::Settle);
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    assert_eq!(availability(&fleet), Availability::Drain);
    assert_ne!(home(&fleet), "n1");
    assert_eq!(serving(&fleet), "1:v2, 1:v2");
}

#[test]
fn a_drain_that_does_not_succeed_ends_its_pause() {
    type Interruption = fn(&mut Fleet, OperationId);
    let interruptions: [(Interruption, &str); 4] = [
        (|fleet, first| fail(fleet, first), "Failed"),
        (
            |fleet, _| {
                fleet
                    .command(Command::CancelDrain {
                        node: NodeId::new("n1"),
                    })
                    .unwrap()
            },
            "Canceled",
        ),
        (
            |fleet, _| set_availability(fleet, "n1", Availability::Active),
            "Superseded",
        ),
        (
            |fleet, first| {
                for node in ["n2", "n3"] {
                    fleet.fails_on("db", node);
                }
                complete(fleet, first);
            },
            "has moved, but container shop-db-1 has not started again",
        ),
    ];
    for (interrupt, expected) in interruptions {
        let (mut fleet, id, first) = draining();
        interrupt(&mut fleet, first);
        let outcome = format!("{:?}", complete(&mut fleet, id));
        assert!(outcome.contains(expected), "{outcome}");
        assert_eq!(availability(&fleet), Availability::Active, "{expected}");
    }
}

#[test]
fn a_later_pause_supersedes_a_drain_and_lasts() {
    let (mut fleet, id, first) = draining();
    set_availability(&mut fleet, "n1", Availability::Pause);
    assert_eq!(complete(&mut fleet, first), Outcome::Succeeded);
    assert_eq!(complete(&mut fleet, id), Outcome::Superseded);
    assert_eq!(availability(&fleet), Availability::Pause);
}
