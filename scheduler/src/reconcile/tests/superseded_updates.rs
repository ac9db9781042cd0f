//! A deployment that interrupts an update costs a replica neither its data nor the addresses that
//! clients know.

use std::net::IpAddr;
use std::time::Duration;

use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{Task, TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, DeployOptions, Start};
use crate::control_plane::tests::world::rollback_of;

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

fn is_spare(fleet: &Fleet, address: IpAddr) -> bool {
    let web = fleet.state.service_named("shop", "web").unwrap();
    (web.spare_attachments(1)).any(|spare| spare.address == address)
}

/// Ends a container, and returns its address. The node reports only what it knows afterward, as it
/// does in a new session.
fn end(fleet: &mut Fleet, image: &str) -> IpAddr {
    let task = fleet.task(image);
    let status = TaskStatus::new(TaskState::Shutdown, fleet.now, "stopped");
    let report = Report {
        tasks: vec![(task.id.clone(), status)],
        removed_containers: vec![task.container.clone()],
        ..Report::default()
    };
    fleet.report("n1", &report);
    // The removal counts only once the managers have asked for it.
    fleet.decide();
    fleet.report("n1", &report);
    fleet.settle();
    task.attachments[0].address
}

#[test]
fn the_last_version_takes_the_address_of_a_container_that_was_stopping() {
    let mut fleet = interrupted("named front");
    let known = end(&mut fleet, "v1");
    assert_eq!(fleet.task("v3").attachments[0].address, known);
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
    assert_eq!(fleet.task("v3").attachments[0].address, known);
}

#[test]
fn the_address_of_an_only_replica_outlives_a_successor_that_is_only_created() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 named front");
    let known = fleet.task("v1").attachments[0].address;
    fleet.deploy(
        "web v2 named front",
        DeployOptions {
            start: Start::Later,
            ..DeployOptions::default()
        },
    );
    fleet.stop_time = Duration::from_secs(3600);
    fleet.settle();
    end(&mut fleet, "v1");
    fleet.up("web v3 named front");
    assert_eq!(fleet.task("v3").attachments[0].address, known);
}

/// Lets a container's node report that it runs with the volumes of its image.
fn report_volumes(fleet: &mut Fleet, task: &Task) {
    let status = TaskStatus {
        anonymous_volumes: true,
        started_at: Some(fleet.now),
        ..TaskStatus::new(TaskState::Running, fleet.now, "up")
    };
    let report = Report {
        tasks: vec![(task.id.clone(), status)],
        ..Report::default()
    };
    fleet.report(task.node.as_ref().unwrap().as_str(), &report);
}

#[test]
fn a_successor_follows_anonymous_volumes_that_are_reported_after_its_placement() {
    for start in [Start::Now, Start::Later] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.deploy("web v1", DeployOptions::default());
        fleet.deploy(
            "web v2 one-by-one",
            DeployOptions {
                start,
                ..DeployOptions::default()
            },
        );
        let old = fleet.task("v1");
        if start == Start::Now {
            assert_ne!(fleet.task("v2").node, old.node);
        }
        report_volumes(&mut fleet, &old);
        fleet.run(60);
        fleet.up("web v2 one-by-one");
        assert_eq!(fleet.serving("web"), "1:v2");
        assert_eq!(fleet.task("v2").node, old.node);
    }
}

#[test]
fn a_successor_takes_over_volumes_that_its_predecessor_reports_late() {
    for settings in ["", "one-by-one"] {
        let mut fleet = Fleet::new("n1\nn2");
        for image in ["v1", "v2", "v3"] {
            fleet.deploy(&format!("web {image} {settings}"), DeployOptions::default());
        }
        let writer = fleet.task("v1");
        report_volumes(&mut fleet, &writer);
        fleet.run(60);
        assert_eq!(fleet.serving("web"), "1:v3");
        let heir = fleet.task("v3");
        assert_eq!(
            (heir.replaces.as_ref(), &heir.node),
            (Some(&writer.container), &writer.node)
        );
    }
}

#[test]
fn anonymous_volumes_are_kept_while_their_container_waits_for_a_lost_volume() {
    for is_stopped in [false, true] {
        let mut fleet = Fleet::new("n1");
        fleet.up("web v1 volume data");
        let writer = fleet.task("v1");
        report_volumes(&mut fleet, &writer);
        let volume = fleet.state.volumes["shop_data"].spec.clone();
        for volumes in [vec![volume], vec![]].map(Some) {
            fleet.report(
                "n1",
                &Report {
                    volumes,
                    ..Report::default()
                },
            );
        }
        if is_stopped {
            let (stack, services) = ("shop".into(), Vec::new());
            fleet
                .command(Command::StopServices {
                    stack,
                    services,
                    grace_seconds: None,
                })
                .unwrap();
            fleet.settle();
        }
        for file in ["web v2 volume data", "web v3 volume data", "web v4"] {
            fleet.up(file);
        }
        assert_eq!(fleet.task("v4").replaces.as_ref(), Some(&writer.container));
    }
}

/// Runs v1 of `web`, and then replaces it as `create` does.
fn created(file: &str) -> Fleet {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x2 restart always");
    fleet.run(60);
    let start = Start::Later;
    fleet.deploy(
        file,
        DeployOptions {
            start,
            ..DeployOptions::default()
        },
    );
    fleet.settle();
    fleet.run(3600);
    fleet
}

#[test]
fn a_created_version_does_not_start_without_its_migration_if_the_next_one_fails() {
    let mut fleet = created("migrate m2\nweb v2 x2 restart always needs migrate:completed");
    fleet.fates.insert("m3".into(), Fate::Crashes);
    fleet.up("migrate m3\nweb v3 x2 restart always needs migrate:completed");
    fleet.run(900);
    assert_eq!(fleet.serving("web"), "");
}

#[test]
fn the_deadline_of_a_created_container_counts_from_its_start() {
    let mut fleet = created("web v2 x2 restart always or-else rollback");
    let (stack, services) = ("shop".into(), Vec::new());
    fleet
        .command(Command::StartServices { stack, services })
        .unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Completed);
    assert_eq!(fleet.serving("web"), "1:v2 2:v2");
}

#[test]
fn a_rollback_keeps_the_version_in_between_until_its_own_serves() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x2");
    fleet.run(60);
    fleet.stop_time = Duration::from_secs(20);
    fleet.up("web v2 x2");
    fleet.run(10);
    fleet.up("web v3 x2 on node.labels.zone==none");
    fleet.run(30);
    let serving = fleet.task("v2");
    fleet.command(rollback_of(&["web"], None)).unwrap();
    assert_eq!(fleet.task("v2").desired, serving.desired);
    fleet.settle();
    (0..10).for_each(|_| fleet.run(30));
    assert_eq!(fleet.serving("web"), "1:v1 2:v1");
}
