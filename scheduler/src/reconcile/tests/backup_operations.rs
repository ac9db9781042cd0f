//! Backups into the repository store one result, take turns, and give way to every other operation.

use wharfie_model::backup::{BackupStep, BackupTrigger, Snapshot};
use wharfie_model::cluster::Secret;
use wharfie_model::fencing::NodeLossPolicy;
use wharfie_model::operation::{Failure, Goal, OperationId, Outcome, Stage};
use wharfie_model::task_report::Report;

use super::backups::{file, hourly, up, with_repository};
use super::fleet::{Fleet, Leader};
use super::operations::{complete, move_to, restore, stage, start, work_until};
use crate::backups::{self, failover};
use crate::control_plane::CommandError;
use crate::control_plane::command::{Command, Volumes};
use crate::operations::{self, Event, Step, backup};

const VOLUME: &str = "shop_data";

/// Returns a fleet whose volume is on `n1`, and is due for its first snapshot.
fn deployed() -> Fleet {
    let mut fleet = with_repository("n1\nn2");
    fleet.leader = Leader::Changes;
    let stack = file("shop", "v1", Some(NodeLossPolicy::Restore), hourly);
    up(&mut fleet, stack, &[]).unwrap();
    let report = Report {
        volumes: Some(vec![fleet.state.volumes[VOLUME].spec.clone()]),
        ..Report::default()
    };
    fleet.report("n1", &report);
    assert!(is_due(&fleet));
    fleet
}

fn is_due(fleet: &Fleet) -> bool {
    !backups::due_snapshots(&fleet.state, fleet.now).is_empty()
}

fn begin(fleet: &mut Fleet, trigger: BackupTrigger) -> Result<OperationId, CommandError> {
    let planned = backup::plan(&fleet.state, &[VOLUME.into()], trigger)?;
    start(fleet, Goal::Backup(planned))
}

/// Returns the step of a new leader.
fn step(fleet: &Fleet, id: OperationId) -> Step {
    operations::next(&fleet.state, fleet.state.operation(id).unwrap(), false)
}

fn report(fleet: &mut Fleet, id: OperationId, event: Event) {
    let command = Command::AdvanceOperation { id, event };
    fleet.command(command).unwrap();
}

fn taken(fleet: &Fleet) -> Event {
    Event::BackedUp(Snapshot {
        id: "1a2b3c4d".into(),
        at: fleet.now,
        ..Snapshot::default()
    })
}

fn failed() -> Event {
    Event::Failed(Failure {
        message: "no space".into(),
        hint: None,
    })
}

/// Returns the volume's latest snapshot, and the error of its last backup.
fn status(fleet: &Fleet) -> (Option<String>, Option<String>) {
    let mut status = fleet.state.volumes[VOLUME].backup_status();
    let error = status.errors.remove(&BackupStep::Snapshot);
    (status.latest.map(|mark| mark.id), error)
}

#[test]
fn backups_take_turns_and_each_stores_one_result() {
    let mut fleet = deployed();
    let [first, second, third] = [
        BackupTrigger::Schedule,
        BackupTrigger::User,
        BackupTrigger::User,
    ]
    .map(|trigger| begin(&mut fleet, trigger).unwrap());
    fleet.run(60);
    assert_eq!(
        [first, second, third].map(|id| step(&fleet, id)),
        [Step::Snapshot, Step::Wait, Step::Wait]
    );
    assert!(!is_due(&fleet));
    assert_eq!(fleet.serving("db"), "1:v1");

    report(&mut fleet, first, failed());
    assert!(matches!(
        stage(&fleet, first),
        Stage::Ended(Outcome::Failed(_))
    ));
    assert_eq!(status(&fleet), (None, Some("no space".into())));
    assert_eq!(
        [second, third].map(|id| step(&fleet, id)),
        [Step::Snapshot, Step::Wait]
    );

    for event in [taken(&fleet), failed()] {
        report(&mut fleet, second, event);
        assert_eq!(stage(&fleet, second), Stage::Ended(Outcome::Succeeded));
        assert_eq!(status(&fleet), (Some("1a2b3c4d".into()), None));
    }
    let row = fleet.state.operation(second).unwrap();
    assert_eq!(row.snapshot.as_ref().unwrap().id, "1a2b3c4d");
}

#[test]
fn a_backup_runs_until_a_move_or_a_restore_holds_the_containers() {
    for goal in [move_to("n1", "n2"), restore("n1", "n1")] {
        let mut fleet = deployed();
        let earlier = begin(&mut fleet, BackupTrigger::User).unwrap();
        let other = start(&mut fleet, goal).unwrap();
        let later = begin(&mut fleet, BackupTrigger::Schedule).unwrap();
        assert_eq!(step(&fleet, earlier), Step::Snapshot);

        work_until(&mut fleet, other, |stage| *stage == Stage::Stopping);
        let refusal = begin(&mut fleet, BackupTrigger::User).unwrap_err();
        assert_eq!(
            refusal.to_string(),
            "volume shop_data is being moved or restored"
        );
        let last = begin(&mut fleet, BackupTrigger::Schedule).unwrap();
        assert!(matches!(step(&fleet, last), Step::Report(Event::Failed(_))));
        for (id, event) in [
            (earlier, taken(&fleet)),
            (later, failed()),
            (last, failed()),
        ] {
            report(&mut fleet, id, event);
            assert_eq!(stage(&fleet, id), Stage::Ended(Outcome::Superseded));
        }
        assert_eq!(complete(&mut fleet, other), Outcome::Succeeded);
        assert_eq!(status(&fleet), (None, None));
    }
}

#[test]
fn a_failover_does_not_wait_for_a_backup() {
    let mut fleet = deployed();
    let id = begin(&mut fleet, BackupTrigger::Schedule).unwrap();
    fleet.down("n1");
    let node = "n1".to_owned();
    fleet.command(Command::FenceNode { node }).unwrap();
    fleet.settle();
    assert!(matches!(step(&fleet, id), Step::Report(Event::Failed(_))));
    assert_eq!(failover::due(&fleet.state).len(), 1);
    let refusal = begin(&mut fleet, BackupTrigger::User).unwrap_err();
    assert_eq!(refusal.to_string(), "node n1 is not responding");

    let failover = start(&mut fleet, restore("n1", "n2")).unwrap();
    assert_eq!(complete(&mut fleet, failover), Outcome::Succeeded);
    assert_eq!(stage(&fleet, id), Stage::Ended(Outcome::Superseded));
}

#[test]
fn an_interrupted_command_cancels_only_its_own_kind_of_operation() {
    let volumes = || vec![VOLUME.to_owned()];
    for (command, canceled) in [
        (
            Command::CancelBackups { volumes: volumes() },
            [false, true, false],
        ),
        (
            Command::CancelBackups {
                volumes: Vec::new(),
            },
            [false, true, false],
        ),
        (
            Command::CancelBackups {
                volumes: vec!["other".into()],
            },
            [false; 3],
        ),
        (
            Command::CancelOperations { volumes: volumes() },
            [false, false, true],
        ),
    ] {
        let mut fleet = deployed();
        let ids = [
            begin(&mut fleet, BackupTrigger::Schedule),
            begin(&mut fleet, BackupTrigger::User),
            start(&mut fleet, move_to("n1", "n2")),
        ];
        fleet.command(command).unwrap();
        let is_canceled = |id| stage(&fleet, id) == Stage::Ended(Outcome::Canceled);
        assert_eq!(ids.map(Result::unwrap).map(is_canceled), canceled);
        assert_eq!(status(&fleet), (None, None));
    }
}

#[test]
fn a_backup_ends_with_its_volume_or_the_address_of_its_repository() {
    let mut moved = deployed().state.repository.as_deref().cloned().unwrap();
    moved.access.location = Secret::new("elsewhere");
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Delete,
        grace_seconds: None,
    };
    let repository = Some(Box::new(moved));
    for command in [Command::SetRepository { repository }, down] {
        let mut fleet = deployed();
        let id = begin(&mut fleet, BackupTrigger::Schedule).unwrap();
        fleet.command(command).unwrap();
        assert_eq!(complete(&mut fleet, id), Outcome::Superseded);
    }
}

#[test]
fn scheduled_backups_do_not_displace_the_result_of_another_operation() {
    let mut fleet = deployed();
    let restored = start(&mut fleet, restore("n1", "n1")).unwrap();
    complete(&mut fleet, restored);
    for _ in 0..100 {
        let id = begin(&mut fleet, BackupTrigger::Schedule).unwrap();
        report(&mut fleet, id, failed());
    }
    assert_eq!(stage(&fleet, restored), Stage::Ended(Outcome::Succeeded));
    assert!(fleet.state.operations.len() < 100);
}
