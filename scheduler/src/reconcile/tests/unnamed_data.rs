//! Moves of anonymous volumes and of the directories of bind mounts.

use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::id::NodeId;
use wharfie_model::operation::{Goal, OperationId, Outcome, Stage};
use wharfie_model::task::{Task, TaskStatus};
use wharfie_model::task_report::Report;

use super::data::{down, try_up};
use super::fleet::{Fleet, Leader};
use super::operations::{complete, start, work_until};
use crate::control_plane::CommandError;
use crate::control_plane::command::{Command, Force};
use crate::drain;
use crate::operations::{self, Event};
use crate::reconcile::data::{host_paths, loss, movable};
use crate::reconcile::slot;
use crate::state::Change;

const DB: &str = "shop-db-1";

fn node(name: &str) -> NodeId {
    NodeId::new(name)
}

fn generated(digit: char) -> String {
    digit.to_string().repeat(64)
}

/// Deploys services on the first of two nodes, which has files at all their paths.
fn deployed(services: &str) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.leader = Leader::Changes;
    fleet.down("n2");
    let paths = services
        .split_whitespace()
        .filter(|word| word.starts_with('/'));
    let files = Vec::from_iter(paths.map(|path| format!("n1:{path}"))).join(" ");
    try_up(&mut fleet, "shop", "/shop", services, &files).unwrap();
    fleet.back("n2");
    fleet.run(30);
    fleet
}

fn reports(fleet: &mut Fleet, container: &str, digits: &str) {
    let task = Task::clone(slot::named(&fleet.state, container).unwrap());
    let mounts = digits
        .chars()
        .map(|digit| (format!("/{digit}"), generated(digit)));
    let status = TaskStatus {
        anonymous_volumes: true,
        anonymous_mounts: Some(Arc::new(mounts.collect())),
        ..task.status
    };
    fleet.change(|_| vec![Change::Observe(task.id, Box::new(status))]);
}

/// Begins `volume move NAMES n2`.
fn begin(fleet: &mut Fleet, names: &str) -> Result<OperationId, CommandError> {
    let names = Vec::from_iter(names.split(' ').map(str::to_owned));
    let names = movable::resolve(&fleet.state, &names, &node("n2"));
    let goal = Goal::Move {
        sources: names.into_iter().map(|name| (name, node("n1"))).collect(),
        to: node("n2"),
        overwrite: false,
    };
    start(fleet, goal)
}

#[track_caller]
fn relocate(fleet: &mut Fleet, names: &str) {
    let id = begin(fleet, names).unwrap();
    assert_eq!(complete(fleet, id), Outcome::Succeeded);
}

/// Returns the volumes that a node is told to delete.
fn obsolete(fleet: &Fleet, on: &str) -> Vec<String> {
    let rows = fleet.state.volumes.values();
    let rows = rows.filter(|row| row.copies.is_obsolete_on(&node(on)));
    rows.map(|row| row.spec.name.clone()).collect()
}

#[test]
fn anonymous_volumes_move_with_their_container_under_any_of_its_names() {
    for (words, name) in [
        ("", DB),
        ("", &generated('b')),
        ("volume data", "shop_data"),
    ] {
        for is_drained in [false, true] {
            let mut fleet = deployed(&format!("db v1 {words}\nside v1 inside db"));
            reports(&mut fleet, DB, "ab");
            reports(&mut fleet, "shop-side-1", "c");
            let before = slot::named(&fleet.state, DB).unwrap().clone();
            if is_drained {
                fleet.drain("n1");
                fleet.run(30);
            }
            relocate(&mut fleet, name);
            assert_eq!(
                fleet.shown(),
                "n1: | n2: db.1 side.1",
                "{name} {is_drained}"
            );
            let after = slot::named(&fleet.state, DB).unwrap();
            assert_eq!(after.container, before.container);
            assert_eq!(
                after.status.anonymous_mounts,
                before.status.anonymous_mounts
            );
            assert!(loss::on_node(&fleet.state, &node("n1")).is_empty());

            let removed_volumes = obsolete(&fleet, "n1");
            assert_eq!(removed_volumes[..3], ['a', 'b', 'c'].map(generated));
            let report = Report {
                removed_volumes,
                ..Report::default()
            };
            fleet.report("n1", &report);
            fleet.settle();
            assert!(fleet.state.volumes.values().all(|row| !row.is_for_move));
        }
    }
}

#[test]
fn a_move_fails_if_it_would_leave_a_new_anonymous_volume_behind() {
    let mut fleet = deployed("db v1");
    reports(&mut fleet, DB, "a");
    let id = begin(&mut fleet, DB).unwrap();
    work_until(&mut fleet, id, |stage| *stage == Stage::Transferring);
    reports(&mut fleet, DB, "ab");
    let event = Event::Transferred;
    let refused = fleet.command(Command::AdvanceOperation { id, event });
    assert!(refused.unwrap_err().to_string().contains("stay behind"));
}

#[test]
fn a_canceled_move_deletes_only_the_copy_of_an_anonymous_volume() {
    let mut fleet = deployed("db v1 writes /shop/data");
    reports(&mut fleet, DB, "a");
    let id = begin(&mut fleet, "/shop/data").unwrap();
    work_until(&mut fleet, id, |stage| *stage == Stage::Transferring);
    assert_eq!(fleet.serving("db"), "");
    let name = generated('a');
    assert!(fleet.command(Command::RemoveVolume { name }).is_err());
    let volumes = vec![DB.to_owned()];
    fleet
        .command(Command::CancelOperations { volumes })
        .unwrap();
    assert_eq!(complete(&mut fleet, id), Outcome::Canceled);
    assert_eq!(fleet.shown(), "n1: db.1 | n2:");
    assert_eq!(obsolete(&fleet, "n1"), [""; 0]);
    assert_eq!(obsolete(&fleet, "n2"), [generated('a')]);
}

#[test]
fn moved_anonymous_volumes_are_lost_with_their_new_node() {
    let mut fleet = deployed("db v1");
    reports(&mut fleet, DB, "a");
    relocate(&mut fleet, DB);
    let (node, force) = (node("n2"), Force::Yes);
    fleet
        .command(Command::LeaveCluster { node, force })
        .unwrap();
    fleet.run(30);
    assert_eq!(fleet.serving("db"), "");
    let (name, survey) = (DB.to_owned(), None);
    fleet
        .command(Command::DiscardData { name, survey })
        .unwrap();
    fleet.run(30);
    assert_eq!(fleet.shown(), "n1: db.1");
}

#[test]
fn a_directory_moves_with_all_that_mount_it_and_leaves_a_former_copy() {
    let file = "db v1 writes /shop/data\nlog v1 reads /shop/data/log\nz v1";
    let mut fleet = deployed(file);
    relocate(&mut fleet, "/shop/data");
    assert_eq!(fleet.shown(), "n1: z.1 | n2: db.1 log.1");
    assert!(fleet.state.volumes.is_empty());
    // The deploying host still has files there.
    let files = "n1:/shop/data n1:/shop/data/log n2:/shop/data n2:/shop/data/log";
    try_up(
        &mut fleet,
        "shop",
        "/shop",
        &file.replace("db v1", "db v2"),
        files,
    )
    .unwrap();
    assert_eq!(fleet.shown(), "n1: z.1 | n2: db.1 log.1");
    for path in ["/shop/data", "/shop/data/log"] {
        let copies = host_paths::copies(&fleet.state, "shop", path).unwrap();
        let kinds = Vec::from_iter(copies.iter().map(|(_, kind)| kind));
        assert_eq!(kinds, [CopyKind::Former, CopyKind::Primary], "{path}");
    }
    // The node refuses this if it still has the files.
    let back = Goal::Move {
        sources: [("/shop/data".to_owned(), node("n2"))].into(),
        to: node("n1"),
        overwrite: false,
    };
    let id = start(&mut fleet, back).unwrap();
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    assert_eq!(fleet.shown(), "n1: db.1 log.1 z.1 | n2:");
}

#[test]
fn no_deployment_starts_on_the_copy_that_a_move_has_left() {
    let both = "n1:/shop/data n1:/shop/data/sub n2:/shop/data n2:/shop/data/sub";
    let only_old = "n1:/shop/data";
    for (stack, file, is_lost, files) in [
        ("shop", "db v1 writes /shop/data/sub", false, both),
        ("shop", "db v1 reads /shop/data", false, only_old),
        ("other", "db v1 writes /shop/data", true, only_old),
        (
            "other",
            "all v1 reads /shop",
            false,
            "n1:/shop n1:/shop/data",
        ),
    ] {
        let mut fleet = deployed("db v1 writes /shop/data");
        relocate(&mut fleet, "/shop/data");
        down(&mut fleet);
        if is_lost {
            fleet.down("n2");
            let (node, force) = ("n2".to_owned(), Force::Yes);
            fleet.command(Command::RemoveNode { node, force }).unwrap();
        }
        let refused = try_up(&mut fleet, stack, "/shop", file, files).unwrap_err();
        assert!(
            refused.to_string().contains("old copy"),
            "{file}: {refused}"
        );
    }
}

#[test]
fn an_old_copy_does_not_concern_a_service_that_cannot_run_on_its_node() {
    let mut fleet = deployed("db v1 writes /shop/data");
    relocate(&mut fleet, "/shop/data");
    let files = "n1:/shop n1:/shop/data n2:/shop n2:/shop/data";
    let file = "all v1 reads /shop on node.hostname==n2";
    try_up(&mut fleet, "other", "/shop", file, files).unwrap();
}

#[test]
fn a_directory_does_not_move_unless_it_is_plain_data_and_all_can_follow() {
    for (services, path, reason) in [
        ("db v1 writes /var/lib", "/var/lib", "belongs to its host"),
        ("db v1 writes /run/app", "/run/app", "meantime"),
        ("db v1 writes /a/b\nall v1 reads /a", "/a/b", "inside /a"),
        ("db v1 writes /a writes /b", "/a", "`/b`, which would stay"),
        (
            "db v1 writes /a\nlog v1 global writes /a/log",
            "/a",
            "shop-log",
        ),
        (
            "db v1 writes /a\nlog v1 reads /a on node.hostname==n1",
            "/a",
            "constraints",
        ),
    ] {
        let mut fleet = deployed(services);
        let refused = begin(&mut fleet, path).unwrap_err().to_string();
        assert!(refused.contains(reason), "{services}: {refused}");
        assert_eq!(operations::active(&fleet.state).count(), 0);
    }
}

#[test]
fn a_directory_never_replaces_the_data_of_another_stack() {
    let mut fleet = deployed("db v1 writes /srv/data");
    let other = "db v1 writes /srv/data/own on node.hostname==n2";
    try_up(&mut fleet, "other", "/other", other, "n2:/srv/data/own").unwrap();
    let refused = begin(&mut fleet, "/srv/data").unwrap_err().to_string();
    assert!(refused.contains("stack other"), "{refused}");
}

#[test]
fn a_drain_moves_all_kinds_of_data() {
    let file = "app v1 volume data writes /shop/a/b\ndb v1\nweb v1 reads /shop/a";
    for (is_down, expected) in [
        (false, "shop_data /shop/a, shop-db-1"),
        (true, "shop_data /shop/a"),
    ] {
        let mut fleet = deployed(file);
        reports(&mut fleet, DB, "ab");
        if is_down {
            down(&mut fleet);
        }
        let status = drain::of(&fleet.state, &fleet.state.nodes[&node("n1")]);
        let moves = Vec::from_iter(status.moves.iter().map(|planned| planned.volumes.join(" ")));
        assert_eq!((&*moves.join(", "), status.immovable), (expected, vec![]));
        let (node, name) = (node("n1"), "n1".to_owned());
        let id = start(&mut fleet, Goal::Drain { node, name }).unwrap();
        for _ in &moves {
            let event = Event::Unblocked;
            fleet
                .command(Command::AdvanceOperation { id, event })
                .unwrap();
            let begun = &fleet.state.operation(id).unwrap().drain.moves;
            let last = begun.last().unwrap().operation;
            assert_eq!(complete(&mut fleet, last), Outcome::Succeeded);
        }
        assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
        assert!(loss::on_node(&fleet.state, &NodeId::new("n1")).is_empty());
    }
}
