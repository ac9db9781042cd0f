//! A container that outlives a deployment, or replaces one that did, keeps its networks and finds
//! its data.

use std::time::Duration;

use wharfie_model::copies::CopyKind;
use wharfie_model::id::NodeId;
use wharfie_model::node::Availability;
use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{
    Command, CopyStep, DeployOptions, Force, Recreate, RunningContainers, Volumes,
};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::volume_copies;

#[test]
fn a_lost_container_of_the_previous_version_returns_to_its_own_network() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fates.insert("v2".into(), Fate::Missing);
    fleet.up("web v1 network front");
    let front = fleet.task("v1").attachments[0].network.clone();
    fleet.up("web v2 network back");
    fleet.run(60);
    fleet.down("n1");
    fleet.run(60);
    fleet.back("n1");
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1");
    assert_eq!(fleet.task("v1").attachments[0].network, front);
}

#[test]
fn a_container_of_the_previous_version_waits_for_the_last_writer_of_its_volume() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v2".into(), Fate::Missing);
    fleet.up("db v1 x2 volume data");
    fleet.up("db v2 x2");
    fleet.run(60);
    fleet.stop_time = Duration::from_secs(10);
    for replicas in [1, 2] {
        let (stack, services, by) = ("shop".into(), vec!["db".into()], String::new());
        fleet
            .command(Command::ScaleServices {
                stack,
                services,
                replicas,
                by,
            })
            .unwrap();
        fleet.settle();
    }
    assert_eq!(fleet.most_alive["db"], 2);
}

#[test]
fn a_container_that_is_not_recreated_still_uses_its_own_volume() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db v1 volume data-{{.Task.Slot}}");
    let options = DeployOptions {
        recreate: Recreate::Never,
        ..DeployOptions::default()
    };
    fleet.deploy("db v2", options);
    assert_eq!(volume_copies::users(&fleet.state, "shop_data-1").len(), 1);
}

#[test]
fn readers_move_to_the_first_writer_of_their_directory() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2 reads /shop/files");
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2");
    fleet.up("web v1 x2 reads /shop/files\napp v1 writes /shop/files");
    fleet.run(60);
    assert_eq!(fleet.shown(), "n1: app.1 web.1 web.2 | n2:");
}

#[test]
fn a_running_job_is_not_repeated_when_its_volume_disappears() {
    let mut fleet = Fleet::new("n1");
    fleet.up("migrate m1 volume data\nweb v1 needs migrate:completed");
    let volume = fleet.state.volumes["shop_data"].spec.clone();
    let failed = TaskStatus::new(TaskState::Failed, fleet.now, "exit code 255");
    let exit = (fleet.task("m1").id.clone(), failed);
    for (volumes, tasks) in [(vec![volume], vec![]), (vec![], vec![exit])] {
        let volumes = Some(volumes);
        fleet.report(
            "n1",
            &Report {
                volumes,
                tasks,
                ..Report::default()
            },
        );
    }
    assert_eq!(fleet.task("m1").status.state, TaskState::Failed);
}

#[test]
fn start_replaces_a_stopped_container_whose_node_was_removed() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2");
    let stack = || "shop".to_owned();
    for command in [
        Command::StopServices {
            stack: stack(),
            services: Vec::new(),
            grace_seconds: None,
        },
        Command::RemoveNode {
            node: "n2".into(),
            force: Force::Yes,
        },
        Command::StartServices {
            stack: stack(),
            services: Vec::new(),
        },
    ] {
        fleet.command(command).unwrap();
        fleet.run(60);
    }
    assert_eq!(fleet.serving("web"), "1:v1 2:v1");
}

#[test]
fn a_scheduled_run_without_a_node_gets_the_corrected_definition() {
    let mut fleet = Fleet::new("n1 cpus=2");
    fleet.up("report v1 every 60 cpus 8");
    fleet.run(90);
    fleet.up("report v2 every 60");
    assert_eq!(fleet.task("v2").status.state, TaskState::Complete);
}

#[test]
fn a_fixed_name_is_never_given_to_several_containers() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("bad".into(), Fate::Crashes);
    fleet.up("web v1 named front");
    let options = DeployOptions {
        recreate: Recreate::Never,
        ..DeployOptions::default()
    };
    let stack = stack("shop", "web v2 x3");
    assert!(fleet.command(Command::Deploy { stack, options }).is_err());

    fleet.up("web bad x3 monitor 6 or-else rollback");
    fleet.run(600);
    assert_eq!(fleet.serving("web"), "1:v1");

    fleet.up("web v2 x3");
    fleet.run(60);
    assert!(fleet.command(rollback_of(&["web"], None)).is_err());
}

#[test]
fn the_source_of_a_move_can_be_adopted_if_the_destination_is_lost() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data");
    let name = || "shop_data".to_owned();
    let copy = |step| Command::CopyVolume {
        volume: name(),
        copy: "c1".into(),
        step,
    };
    let to = Some(NodeId::new("n2"));
    fleet.command(copy(CopyStep::Begin { to })).unwrap();
    fleet.node("n2", |node| node.availability = Availability::Pause);
    for command in [
        copy(CopyStep::Finish),
        Command::RemoveNode {
            node: "n2".into(),
            force: Force::Yes,
        },
        Command::AdoptData {
            name: name(),
            node: NodeId::new("n1"),
        },
    ] {
        fleet.settle();
        fleet.command(command).unwrap();
    }
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: db.1");
    assert!(
        !fleet.state.volumes["shop_data"]
            .copies
            .any(|kind| kind == CopyKind::Obsolete)
    );
}

#[test]
fn a_removed_canary_returns_with_the_next_deployment_and_is_promoted() {
    let mut fleet = Fleet::new("n1");
    let file = "web v2 x3 canary 1 promoted-after 300";
    fleet.up("web v1 x3");
    fleet.up(file);
    fleet.run(30);
    let remove = Command::RemoveContainer {
        container: fleet.task("v2").container.clone(),
        running: RunningContainers::Kill,
        volumes: Volumes::Keep,
    };
    fleet.command(remove).unwrap();
    fleet.run(30);
    assert_eq!(fleet.serving("web"), "2:v1 3:v1");
    fleet.up(file);
    fleet.run(30);
    assert_eq!(fleet.serving("web"), "1:v2 2:v1 3:v1");
    fleet.run(400);
    assert_eq!(fleet.serving("web"), "1:v2 2:v2 3:v2");
}
