//! Containers stop while their volume is copied, and follow it to its new node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::copies::CopyKind;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::Availability;
use wharfie_model::slot::{Hold, Slot};
use wharfie_model::task::{Task, TaskState};
use wharfie_model::task_report::Report;

use super::fleet::{Fate, Fleet};
use crate::control_plane::CommandError;
use crate::control_plane::command::{Command, CopyStep, DeployOptions, Force, Start};
use crate::control_plane::tests::world::stack;
use crate::reconcile::slot;
use crate::reconcile::volume_copies::{
    COPY_LEASE, consistency_groups, cut_off_borrower, delays_copy, left_behind, users,
};
use crate::state::Change;

const VOLUME: &str = "shop_data";

/// Two nodes with a database on one of them; returns the names of the one with the data and the other one.
fn fleet() -> (Fleet, NodeId, NodeId) {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data\nweb v1");
    let home = fleet.state.volumes[VOLUME].node().cloned().unwrap();
    let other = match home.as_str() {
        "n1" => NodeId::new("n2"),
        _ => NodeId::new("n1"),
    };
    (fleet, home, other)
}

fn step(fleet: &mut Fleet, step: CopyStep) -> Result<(), CommandError> {
    let command = Command::CopyVolume {
        volume: VOLUME.into(),
        copy: "c1".into(),
        step,
    };
    fleet.command(command)?;
    fleet.settle();
    Ok(())
}

/// Returns the node of the database's container, if it is running.
fn node_of_db(fleet: &Fleet) -> Option<NodeId> {
    let users = users(&fleet.state, VOLUME);
    let running = users.iter().find(|task| slot::is_serving(task))?;
    running.node.clone()
}

fn obsolete(fleet: &Fleet) -> Vec<&NodeId> {
    let copies = &fleet.state.volumes[VOLUME].copies;
    copies.nodes(|kind| kind == CopyKind::Obsolete).collect()
}

fn volume_deleted(fleet: &mut Fleet, node: &NodeId) {
    let report = Report {
        removed_volumes: vec![VOLUME.into()],
        ..Report::default()
    };
    fleet.report(node.as_str(), &report);
    fleet.settle();
}

#[test]
fn containers_stop_for_a_backup_and_start_afterwards() {
    let (mut fleet, home, _) = fleet();
    let container = users(&fleet.state, VOLUME)[0].container.clone();
    step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
    assert_eq!(node_of_db(&fleet), None);
    assert_eq!(fleet.serving("web"), "1:v1", "others run on");
    assert!(
        fleet
            .shown()
            .contains("waiting until volume shop_data has been copied"),
        "{}",
        fleet.shown()
    );
    step(&mut fleet, CopyStep::Abort).unwrap();
    assert_eq!(node_of_db(&fleet), Some(home));
    assert_eq!(fleet.state.container(&container).unwrap().slot, 1);
    assert!(obsolete(&fleet).is_empty());
}

#[test]
fn containers_follow_a_moved_volume_and_the_old_copy_is_deleted() {
    let (mut fleet, home, other) = fleet();
    let to = Some(other.clone());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    assert_eq!(fleet.state.volumes[VOLUME].node(), Some(&home));
    step(&mut fleet, CopyStep::Finish).unwrap();
    assert_eq!(node_of_db(&fleet), Some(other.clone()));
    let volume = &fleet.state.volumes[VOLUME];
    assert_eq!(volume.node(), Some(&other));
    assert_eq!(obsolete(&fleet), [&home]);
    volume_deleted(&mut fleet, &home);
    let volume = &fleet.state.volumes[VOLUME];
    assert_eq!(volume.copies.managed().count(), 1);
}

#[test]
fn the_old_copy_stays_while_the_containers_are_unplaced() {
    let (mut fleet, home, other) = fleet();
    let to = Some(other.clone());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    fleet.drain(other.as_str());
    step(&mut fleet, CopyStep::Finish).unwrap();
    assert_eq!(node_of_db(&fleet), None);
    let volume = &fleet.state.volumes[VOLUME];
    assert_eq!(volume.copies.on(&home), Some(CopyKind::Predecessor));
    assert!(obsolete(&fleet).is_empty());
    fleet.node(other.as_str(), |node| {
        node.availability = Availability::Active;
    });
    fleet.settle();
    assert_eq!(node_of_db(&fleet), Some(other));
    assert_eq!(obsolete(&fleet), [&home]);
}

#[test]
fn a_move_fails_and_keeps_the_data_if_its_destination_is_removed() {
    let (mut fleet, home, other) = fleet();
    let to = Some(other.clone());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    let (node, force) = (other.to_string(), Force::Yes);
    fleet.command(Command::RemoveNode { node, force }).unwrap();
    step(&mut fleet, CopyStep::Finish).unwrap_err();
    fleet.settle();
    assert_eq!(node_of_db(&fleet), Some(home.clone()));
    let copies = Vec::from_iter(fleet.state.volumes[VOLUME].copies.managed());
    assert_eq!(copies, [&home]);
}

#[test]
fn a_volume_that_is_removed_during_or_after_a_move_is_deleted_on_both_nodes() {
    for is_finished in [false, true] {
        let (mut fleet, home, other) = fleet();
        let to = Some(other.clone());
        step(&mut fleet, CopyStep::Begin { to }).unwrap();
        if is_finished {
            // Its containers wait, so the old copy stays.
            fleet.drain(other.as_str());
            step(&mut fleet, CopyStep::Finish).unwrap();
        }
        let mut volume = fleet.state.volumes[VOLUME].clone();
        Arc::make_mut(&mut volume).removing = true;
        fleet.change(|_| vec![Change::SetVolume(volume)]);
        fleet.settle();
        let unused = if is_finished { home } else { other };
        assert_eq!(obsolete(&fleet), [&unused]);
    }
}

#[test]
fn a_copy_that_is_not_renewed_fails_and_is_deleted() {
    let (mut fleet, home, other) = fleet();
    let to = Some(other.clone());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    let most = COPY_LEASE.as_secs() - 1;
    fleet.run(most);
    step(&mut fleet, CopyStep::Renew).unwrap();
    fleet.run(most);
    assert_eq!(node_of_db(&fleet), None, "it was renewed");
    fleet.run(2);
    assert_eq!(node_of_db(&fleet), Some(home.clone()));
    let volume = &fleet.state.volumes[VOLUME];
    assert_eq!(volume.node(), Some(&home));
    assert_eq!(obsolete(&fleet), [&other]);
    let late = step(&mut fleet, CopyStep::Finish);
    assert!(matches!(late, Err(CommandError::CopyExpired { .. })));
    let again = step(&mut fleet, CopyStep::Begin { to: Some(other) });
    assert!(matches!(again, Err(CommandError::VolumeNotCopied { .. })));
}

#[test]
fn a_global_service_waits_until_its_node_has_deleted_an_unfinished_copy() {
    let (mut fleet, _, other) = fleet();
    let to = Some(other.clone());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    step(&mut fleet, CopyStep::Abort).unwrap();
    fleet.up("db v1 volume data\nweb v1\nlog v1 global volume data");
    assert_eq!(
        fleet.serving("log").split(' ').count(),
        1,
        "{}",
        fleet.shown()
    );
    volume_deleted(&mut fleet, &other);
    assert_eq!(fleet.serving("log"), "1:v1 2:v1");
    assert!(fleet.state.volumes[VOLUME].copies.is_own_on(&other));
}

#[test]
fn names_the_volume_that_would_stay_behind() {
    let (mut fleet, _, other) = fleet();
    let moving = [VOLUME.to_owned()];
    assert_eq!(left_behind(&fleet.state, &moving, &other), None);
    fleet.up("db v1 volume data volume log\nweb v1");
    let left = left_behind(&fleet.state, &moving, &other).unwrap();
    assert_eq!(left.1.name(), "shop_log");
    let both = [VOLUME.to_owned(), "shop_log".to_owned()];
    assert_eq!(left_behind(&fleet.state, &both, &other), None);
}

#[test]
fn a_volume_without_its_data_is_removed_again() {
    let mut fleet = Fleet::new("n1");
    let node = NodeId::new("n1");
    let to = Some(node.clone());
    let backup = step(&mut fleet, CopyStep::Begin { to: None });
    assert!(matches!(backup, Err(CommandError::UnknownVolume { .. })));
    step(&mut fleet, CopyStep::Begin { to: to.clone() }).unwrap();
    step(&mut fleet, CopyStep::Renew).unwrap();
    step(&mut fleet, CopyStep::Abort).unwrap();
    volume_deleted(&mut fleet, &node);
    assert!(fleet.state.volumes.is_empty());
    step(&mut fleet, CopyStep::Begin { to }).unwrap();
    step(&mut fleet, CopyStep::Finish).unwrap();
    assert_eq!(fleet.state.volumes[VOLUME].node(), Some(&node));
    // The next copy fails, and the volume stays.
    step(&mut fleet, CopyStep::Begin { to: Some(node) }).unwrap();
    step(&mut fleet, CopyStep::Abort).unwrap();
    assert!(!fleet.state.volumes[VOLUME].removing);
}

/// Creates a standalone container from a line of a stack. The result is not settled.
fn create(fleet: &mut Fleet, line: &str) -> ContainerId {
    let spec = stack("shop", line).services.into_values().next().unwrap();
    let name = spec.name.clone();
    let create = Command::CreateContainer {
        name: Some(name.clone()),
        stack: None,
        spec,
        node: None,
        anonymous_volumes: [].into(),
    };
    fleet.command(create).unwrap();
    slot::named(&fleet.state, &name).unwrap().container.clone()
}

fn start(fleet: &mut Fleet, container: &ContainerId) {
    let container = container.clone();
    let start = Command::StartContainer { container };
    fleet.command(start).unwrap();
}

/// Returns the states of a container's runs.
fn runs(fleet: &Fleet, container: &ContainerId) -> Vec<TaskState> {
    let runs = fleet.state.container_tasks(container);
    runs.map(|run| run.status.state).collect()
}

fn is_delayed(fleet: &Fleet) -> bool {
    let users = users(&fleet.state, VOLUME);
    users.iter().any(|task| delays_copy(&fleet.state, task))
}

#[test]
fn a_copy_restarts_a_standalone_container_only_if_it_cannot_be_a_job() {
    for (policy, count) in [("", 1), ("restart on-failure", 1), ("restart always", 2)] {
        let (mut fleet, home, _) = fleet();
        let container = create(&mut fleet, &format!("once j1 volume data {policy}"));
        start(&mut fleet, &container);
        fleet.settle();
        step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
        assert!(!is_delayed(&fleet), "{policy}");
        step(&mut fleet, CopyStep::Abort).unwrap();
        assert_eq!(runs(&fleet, &container).len(), count, "{policy}");
        let restore = step(&mut fleet, CopyStep::Begin { to: Some(home) });
        assert_eq!(restore.is_err(), count == 1, "{policy}");
    }
}

#[test]
fn a_backup_waits_for_a_job_that_is_starting() {
    let (mut fleet, _, _) = fleet();
    fleet.fates.insert("j1".into(), Fate::Pulls);
    let container = create(&mut fleet, "once j1 volume data");
    start(&mut fleet, &container);
    fleet.settle();
    step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
    assert!(is_delayed(&fleet));
    fleet.fates.insert("j1".into(), Fate::Completes);
    fleet.settle();
    assert!(!is_delayed(&fleet));
    step(&mut fleet, CopyStep::Abort).unwrap();
    assert_eq!(runs(&fleet, &container), [TaskState::Complete]);
}

#[test]
fn a_copy_does_not_stop_a_container_whose_namespace_a_migration_uses() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db v1 volume data
        proxy p1 inside db
        migrate m1 inside proxy
        web v1 needs migrate:completed");
    let refused = step(&mut fleet, CopyStep::Begin { to: None });
    assert!(matches!(refused, Err(CommandError::VolumeNotCopied { .. })));
    fleet.fates.insert("m1".into(), Fate::Completes);
    fleet.settle();
    step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
    step(&mut fleet, CopyStep::Abort).unwrap();
    let migration = slot::named(&fleet.state, "shop-migrate-1").unwrap();
    assert_eq!(runs(&fleet, &migration.container), [TaskState::Complete]);
}

#[test]
fn a_borrower_stops_for_a_restore_after_its_source_is_gone() {
    let mut fleet = Fleet::new("n1");
    let (home, other) = (NodeId::new("n1"), NodeId::new("n2"));
    fleet.up("db v1 volume data\nweb v2 borrows db");
    let web = Task::clone(slot::named(&fleet.state, "shop-web-1").unwrap());
    let mut status = web.status;
    status.borrowed_volumes = Some(Arc::new(BTreeSet::from([VOLUME.to_owned()])));
    fleet.change(|_| vec![Change::Observe(web.id, Box::new(status))]);
    assert_eq!(cut_off_borrower(&fleet.state, VOLUME, &other), None);
    let db = fleet.state.service_named("shop", "db").unwrap();
    let db = fleet.state.slots(&db.id)[&1].container.clone();
    fleet.change(|state| {
        let mut row = Slot::new(state.service_named("shop", "db").unwrap().id.clone(), 1);
        row.holds.insert(Hold::Stopped);
        vec![Change::SetSlot(Arc::new(row)), Change::ForgetContainer(db)]
    });
    fleet.settle();
    assert_eq!(fleet.serving("db"), "");
    assert!(cut_off_borrower(&fleet.state, VOLUME, &other).is_some());
    // The second copy finds a run that has only inherited the report.
    for _ in 0..2 {
        let to = Some(home.clone());
        step(&mut fleet, CopyStep::Begin { to }).unwrap();
        assert_eq!(fleet.serving("web"), "");
        step(&mut fleet, CopyStep::Finish).unwrap();
        assert_eq!(fleet.serving("web"), "1:v2");
    }
}

#[test]
fn a_running_borrower_cannot_move_with_a_source_that_has_exited() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("once".into(), Fate::Completes);
    fleet.up("db once volume data\nweb v1 borrows db");
    let cut_off = cut_off_borrower(&fleet.state, VOLUME, &NodeId::new("n2"));
    assert_eq!(cut_off.unwrap().name, "shop-web-1");
}

#[test]
fn a_created_container_stays_created_and_starts_only_after_a_copy() {
    let (mut fleet, home, _) = fleet();
    let container = create(&mut fleet, "later j1 volume data");
    fleet.settle();
    step(&mut fleet, CopyStep::Begin { to: Some(home) }).unwrap();
    assert!(!is_delayed(&fleet));
    step(&mut fleet, CopyStep::Finish).unwrap();
    assert_eq!(runs(&fleet, &container), [TaskState::Ready]);
    step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
    start(&mut fleet, &container);
    fleet.settle();
    assert_eq!(runs(&fleet, &container), [TaskState::Ready]);
    step(&mut fleet, CopyStep::Abort).unwrap();
    assert_eq!(runs(&fleet, &container), [TaskState::Running]);
}

#[test]
fn a_created_migration_stays_created_beside_its_completed_predecessor() {
    let text = |image: &str| format!("migrate {image} volume data\nweb v1 needs migrate:completed");
    for moves in [false, true] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.fates.insert("m1".into(), Fate::Completes);
        fleet.fates.insert("m2".into(), Fate::Completes);
        fleet.up(&text("m1"));
        let create = Command::Deploy {
            stack: stack("shop", &text("m2")),
            options: DeployOptions {
                start: Start::Later,
                ..DeployOptions::default()
            },
        };
        fleet.command(create).unwrap();
        fleet.settle();
        let created = Arc::clone(slot::named(&fleet.state, "shop-migrate-1").unwrap());
        let nodes = ["n1", "n2"].map(NodeId::new);
        let to = (nodes.into_iter()).find(|node| moves && created.node.as_ref() != Some(node));
        step(&mut fleet, CopyStep::Begin { to }).unwrap();
        assert!(!is_delayed(&fleet));
        step(&mut fleet, CopyStep::Finish).unwrap();
        assert_eq!(runs(&fleet, &created.container), [TaskState::Ready]);
        fleet.up(&text("m2"));
        assert_eq!(runs(&fleet, &created.container), [TaskState::Complete]);
    }
}

/// Found by the simulation.
#[test]
fn a_move_fails_if_anonymous_volumes_are_reported_during_the_copy() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data");
    let copy = |step| Command::CopyVolume {
        volume: VOLUME.into(),
        copy: "c1".into(),
        step,
    };
    let db = Task::clone(slot::named(&fleet.state, "shop-db-1").unwrap());
    let to = Some(NodeId::new("n2"));
    fleet.command(copy(CopyStep::Begin { to })).unwrap();
    fleet.decide();
    let mut status = Box::new(db.status);
    status.anonymous_volumes = true;
    fleet.change(|_| vec![Change::Observe(db.id, status)]);
    fleet.settle();
    let error = fleet.command(copy(CopyStep::Finish)).unwrap_err();
    assert!(error.to_string().contains("anonymous volumes"), "{error}");
}

#[test]
fn backups_and_drains_stop_and_start_containers_in_order() {
    for is_drain in [false, true] {
        let mut fleet = Fleet::new("n1");
        fleet.up("db d1 volume data\nweb w1 volume data needs db:started");
        fleet.stop_time = Duration::from_secs(5);
        let serving = |fleet: &Fleet| ["db", "web"].map(|name| !fleet.serving(name).is_empty());
        if is_drain {
            fleet.drain("n1");
            fleet.settle();
        } else {
            step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
        }
        fleet.wait(6);
        assert_eq!(fleet.task("w1").status.state, TaskState::Shutdown);
        assert_eq!(fleet.task("d1").status.state, TaskState::Running);
        fleet.wait(6);
        assert_eq!(fleet.task("d1").status.state, TaskState::Shutdown);

        fleet.fates.insert("d1".into(), Fate::Pulls);
        fleet.node("n1", |node| node.availability = Availability::Active);
        step(&mut fleet, CopyStep::Abort).unwrap();
        assert_eq!(serving(&fleet), [false, false]);
        fleet.fates.clear();
        fleet.settle();
        assert_eq!(serving(&fleet), [true, true]);
    }
}

#[test]
fn a_stopped_dependency_does_not_keep_a_container_down_after_a_backup() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db d1\nweb w1 volume data needs db:started");
    let (stack, services) = ("shop".into(), vec!["db".into()]);
    fleet
        .command(Command::StopServices {
            stack,
            services,
            grace_seconds: None,
        })
        .unwrap();
    step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
    step(&mut fleet, CopyStep::Abort).unwrap();
    assert_eq!(fleet.serving("web"), "1:w1");
}

#[test]
fn a_dependency_on_a_drained_node_does_not_keep_a_container_down_after_a_backup() {
    for data in ["volume rows", ""] {
        let mut fleet = Fleet::new("n1\nn2");
        let web = "web w1 volume data needs db:started on node.hostname==n2";
        fleet.up(&format!("db d1 {data} on node.hostname==n1\n{web}"));
        fleet.drain("n1");
        fleet.run(120);
        step(&mut fleet, CopyStep::Begin { to: None }).unwrap();
        step(&mut fleet, CopyStep::Abort).unwrap();
        assert_eq!(fleet.serving("web"), "1:w1", "{data}");
    }
}

#[test]
fn volumes_are_grouped_through_the_containers_that_write_to_them() {
    let mut fleet = Fleet::new("n1");
    let file = "one v1 volume a volume d\ntwo v1 volume b volume d\nreader v1 volume a volume c";
    let (mut stack, options) = (stack("shop", file), DeployOptions::default());
    let reader = stack.services.get_mut("reader").unwrap();
    Arc::make_mut(&mut reader.container).mounts[0].read_only = true;
    fleet.command(Command::Deploy { stack, options }).unwrap();
    fleet.settle();
    let names = Vec::from_iter(fleet.state.volumes.keys().cloned());
    let groups = consistency_groups(&fleet.state, &names);
    assert_eq!(groups, [vec!["shop_c"], vec!["shop_a", "shop_b", "shop_d"]]);
}

#[test]
fn the_volumes_of_a_copy_are_renewed_and_ended_together() {
    for (last, has_moved) in [
        (CopyStep::Finish, true),
        (CopyStep::Abort, false),
        (CopyStep::Renew, false),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up("db v1 volume data volume wal");
        for volume in [VOLUME, "shop_wal"] {
            let step = CopyStep::Begin {
                to: Some(NodeId::new("n2")),
            };
            let (volume, copy) = (volume.into(), "c1".into());
            fleet
                .command(Command::CopyVolume { volume, copy, step })
                .unwrap();
        }
        for next in [CopyStep::Renew, CopyStep::Renew, last] {
            fleet.wait(COPY_LEASE.as_secs() - 1);
            step(&mut fleet, next).unwrap();
        }
        fleet.run(600);
        let node = Some(NodeId::new(if has_moved { "n2" } else { "n1" }));
        assert_eq!(node_of_db(&fleet), node);
        assert!(
            fleet
                .state
                .volumes
                .values()
                .all(|volume| volume.node() == node.as_ref())
        );
    }
}
