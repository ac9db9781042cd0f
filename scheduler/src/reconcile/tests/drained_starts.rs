//! Drains and updates a container that its node has not reported yet. It may be running.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};

use super::fleet::{Fate, Fleet};
use crate::reconcile::slot;
use crate::state::Change;

/// Returns the owner and its successor. Their nodes report nothing.
fn drained(file: &str) -> (Fleet, Arc<Task>, Arc<Task>) {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fates.insert("v1".into(), Fate::Pulls);
    fleet.up(file);
    let owner = fleet.task("v1");
    fleet.drain(owner.node.as_ref().unwrap().as_str());
    fleet.settle();
    let service = fleet.state.service_of(&owner).unwrap();
    let successor = slot::successor(&fleet.state, service, 1).unwrap().clone();
    (fleet, owner, successor)
}

fn observe(fleet: &mut Fleet, task: &Task, state: TaskState, anonymous_volumes: bool) {
    let status = TaskStatus {
        anonymous_volumes,
        ..TaskStatus::new(state, fleet.now, "reported")
    };
    fleet.change(|_| vec![Change::Observe(task.id.clone(), Box::new(status))]);
    fleet.settle();
}

fn is_to_run(fleet: &Fleet, task: &Task) -> bool {
    let latest = fleet.state.container(&task.container);
    latest.is_some_and(|run| run.desired == DesiredState::Running)
}

#[test]
fn a_successor_with_anonymous_volumes_does_not_run_beside_the_owner() {
    for has_volumes in [true, false] {
        let (mut fleet, owner, successor) = drained("db v1");
        observe(&mut fleet, &successor, TaskState::Ready, has_volumes);
        assert!(is_to_run(&fleet, &successor));
        assert_eq!(is_to_run(&fleet, &owner), !has_volumes);
    }
}

#[test]
fn the_same_holds_for_an_update_on_the_same_node() {
    let mut fleet = Fleet::new("n1");
    for image in ["v1", "v2"] {
        fleet.fates.insert(image.into(), Fate::Pulls);
    }
    fleet.up("db v1");
    let owner = fleet.task("v1");
    fleet.up("db v2");
    let successor = fleet.task("v2");
    observe(&mut fleet, &successor, TaskState::Ready, true);
    assert!(is_to_run(&fleet, &successor) && !is_to_run(&fleet, &owner));
}

#[test]
fn a_job_that_finishes_does_not_run_again_on_another_node() {
    let (mut fleet, owner, successor) = drained("report v1 job 1/1");
    observe(&mut fleet, &owner, TaskState::Complete, false);
    fleet.fates.clear();
    fleet.run(60);
    assert_eq!(fleet.state.container(&successor.container), None);
    assert!(slot::is_owner(&fleet.state, &owner));
}

#[test]
fn a_job_that_has_not_finished_runs_on_another_node() {
    let (mut fleet, owner, successor) = drained("report v1 job 1/1");
    observe(&mut fleet, &successor, TaskState::Ready, false);
    assert_ne!(successor.node, owner.node);
    assert_eq!(
        fleet.state.tasks[&successor.id].status.state,
        TaskState::Complete
    );
}

/// Returns a job or a migration that runs on a drained node and is slow to stop, and its prepared successor.
fn stopping_for_successor(file: &str) -> (Fleet, Arc<Task>, Arc<Task>) {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fates.insert("v1".into(), Fate::Works);
    fleet.stop_time = Duration::from_secs(10);
    fleet.up(file);
    let owner = fleet.task("v1");
    fleet.watch();
    fleet.drain(owner.node.as_ref().unwrap().as_str());
    fleet.settle();
    let service = fleet.state.service_of(&owner).unwrap();
    let successor = slot::successor(&fleet.state, service, 1).unwrap().clone();
    (fleet, owner, successor)
}

const WORK: [&str; 4] = [
    "work v1 job 1/1",
    "work v1 job 1/1 start-first",
    "work v1\nweb w1 needs work:completed",
    "work v1 start-first\nweb w1 needs work:completed",
];

#[test]
fn unfinished_work_never_runs_beside_its_successor() {
    for file in WORK {
        let (mut fleet, owner, successor) = stopping_for_successor(file);
        fleet.run(60);
        assert!(is_to_run(&fleet, &successor), "{file}");
        assert!(!is_to_run(&fleet, &owner), "{file}");
        assert_eq!(fleet.most_alive["work"], 1, "{file}");
    }
}

#[test]
fn work_that_completes_just_before_its_stop_is_not_repeated() {
    for file in WORK {
        let (mut fleet, owner, successor) = stopping_for_successor(file);
        observe(&mut fleet, &owner, TaskState::Complete, false);
        fleet.run(60);
        assert_eq!(fleet.state.container(&successor.container), None, "{file}");
        assert_eq!(fleet.task("v1").status.state, TaskState::Complete, "{file}");
    }
}

#[test]
fn the_next_version_of_a_job_waits_until_the_last_one_has_stopped() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v1".into(), Fate::Works);
    fleet.stop_time = Duration::from_secs(10);
    fleet.up("work v1 job 1/1");
    fleet.up("work v2 job 1/1");
    fleet.run(60);
    assert_eq!(fleet.task("v2").status.state, TaskState::Complete);
    assert_eq!(fleet.most_alive["work"], 1);
}
