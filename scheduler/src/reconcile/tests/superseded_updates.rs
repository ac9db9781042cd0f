//! A deployment that interrupts an update does not cost a replica the addresses that clients know.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::task::{Task, TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::fleet::Fleet;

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
    let known = task(&fleet, "v2").attachments[0].address;
    fleet.up("web v1 start-first monitor 6");
    fleet.run(60);
    assert!(is_spare(&fleet, known));
}
