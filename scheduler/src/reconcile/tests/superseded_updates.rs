//! A deployment that interrupts an update costs a replica neither its data nor the addresses that
//! clients know.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::task::{Task, TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::fleet::Fleet;
use crate::control_plane::command::{Command, DeployOptions};
use crate::control_plane::tests::world::stack;

/// Deploys three versions of `web`, the last two at the same time. Containers take long to stop.
fn interrupted(options: &str) -> Fleet {
    let mut fleet = Fleet::new("n1");
    fleet.stop_time = Duration::from_secs(3600);
    fleet.up(&format!("web v1 {options}"));
    fleet.run(60);
    fleet.up(&format!("web v2 {options}"));
    fleet.up(&format!("web v3 {options}"));
    fleet
}

fn task(fleet: &Fleet, image: &str) -> Arc<Task> {
    let mut tasks = fleet.state.tasks.values();
    (tasks.find(|task| fleet.image(task) == image).cloned()).unwrap()
}

fn is_spare(fleet: &Fleet, address: IpAddr) -> bool {
    let web = fleet.state.service_named("shop", "web").unwrap();
    (web.spare_attachments(1)).any(|spare| spare.address == address)
}

/// Ends a container, and returns its address. The node reports only what it knows afterward, as it
/// does in a new session.
fn end(fleet: &mut Fleet, image: &str) -> IpAddr {
    let task = task(fleet, image);
    let status = TaskStatus::new(TaskState::Shutdown, fleet.now, "stopped");
    let report = Report {
        tasks: vec![(task.id.clone(), status)],
        removed_containers: vec![task.container.clone()],
        ..Report::default()
    };
    fleet.report("n1", &report);
    fleet.settle();
    task.attachments[0].address
}

#[test]
fn the_last_version_takes_the_address_of_a_container_that_was_stopping() {
    let mut fleet = interrupted("named front");
    let known = end(&mut fleet, "v1");
    assert_eq!(task(&fleet, "v3").attachments[0].address, known);
}

#[test]
fn the_address_of_a_container_that_has_served_briefly_becomes_spare() {
    let mut fleet = interrupted("start-first monitor 6");
    let known = end(&mut fleet, "v2");
    assert!(is_spare(&fleet, known));
}

#[test]
fn the_address_of_an_aborted_update_becomes_spare() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 start-first monitor 6");
    fleet.run(60);
    fleet.up("web v2 start-first monitor 6");
    fleet.stop_time = Duration::from_secs(3600);
    fleet.up("web v1 start-first monitor 6");
    let known = end(&mut fleet, "v2");
    assert!(is_spare(&fleet, known));
}

#[test]
fn the_address_of_an_exited_container_outlives_a_successor_that_finds_no_node() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1");
    let known = end(&mut fleet, "v1");
    fleet.up("web v2 on node.hostname==none");
    fleet.up("web v3");
    assert_eq!(task(&fleet, "v3").attachments[0].address, known);
}

#[test]
fn a_successor_follows_anonymous_volumes_that_are_reported_after_its_placement() {
    let mut fleet = Fleet::new("n1\nn2");
    for file in ["web v1", "web v2 one-by-one"] {
        let (stack, options) = (stack("shop", file), DeployOptions::default());
        fleet.command(Command::Deploy { stack, options }).unwrap();
        fleet.decide();
    }
    let old = task(&fleet, "v1");
    assert_ne!(task(&fleet, "v2").node, old.node);
    let mut status = TaskStatus::new(TaskState::Running, fleet.now, "up");
    status.anonymous_volumes = true;
    let report = Report {
        tasks: vec![(old.id.clone(), status)],
        ..Report::default()
    };
    fleet.report(old.node.as_ref().unwrap().as_str(), &report);
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v2");
    assert_eq!(task(&fleet, "v2").node, old.node);
}
