//! A service keeps its data and its clients when its replica count, its mode or its schedule changes.

use std::time::Duration;

use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, DeployOptions, Volumes};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::plan::{self, warnings_of};
use crate::state::Change;

fn deployment(file: &str) -> Command {
    let (stack, options) = (stack("shop", file), DeployOptions::default());
    Command::Deploy { stack, options }
}

#[test]
fn a_scale_down_waits_for_a_remaining_replica_that_is_starting() {
    let mut fleet = Fleet::new("n1");
    let smaller = "web v1 restart always";
    fleet.up("web v1 x2 restart always");
    assert!(warnings_of(&fleet.state, "shop", deployment(smaller)).is_empty());
    fleet.fates.insert("v1".into(), Fate::Pulls);
    let failed = TaskStatus::new(TaskState::Failed, fleet.now, "exit code 1");
    let tasks = vec![(fleet.task("v1").id.clone(), failed)];
    fleet.report(
        "n1",
        &Report {
            tasks,
            ..Report::default()
        },
    );
    fleet.settle();
    let warnings = warnings_of(&fleet.state, "shop", deployment(smaller));
    assert!(warnings[0].contains("all of its serving containers"));
    fleet.up(smaller);
    assert_eq!(fleet.serving("web"), "2:v1");
    fleet.fates.clear();
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1");
}

#[test]
fn a_global_service_does_not_silently_give_up_the_data_on_its_nodes() {
    for mount in ["volume data", "writes /shop/data"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("db v1 global {mount}"));
        let replicated = || deployment(&format!("db v1 x2 {mount}"));
        let error = fleet.command(replicated()).unwrap_err().to_string();
        assert!(error.contains("cannot stop being global"), "{error}");
        let down = Command::RemoveStack {
            stack: "shop".into(),
            services: vec!["db".into()],
            volumes: Volumes::Keep,
            grace_seconds: None,
        };
        fleet.command(down).unwrap();
        fleet.settle();
        if mount.starts_with("volume") {
            let warnings = warnings_of(&fleet.state, "shop", replicated());
            assert!(warnings[0].contains("other nodes is left behind"));
        }
        fleet.command(replicated()).unwrap();
    }
}

#[test]
fn a_change_of_kind_does_not_drop_anonymous_volumes() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db v1 x2");
    let task = fleet.task("v1");
    let status = TaskStatus {
        anonymous_volumes: true,
        ..task.status.clone()
    };
    fleet.change(|_| vec![Change::Observe(task.id.clone(), Box::new(status))]);
    for kind in ["every 60", "job 1/1", "global"] {
        let error = fleet
            .command(deployment(&format!("db v1 {kind}")))
            .unwrap_err();
        assert!(error.to_string().contains("shop-db-1"), "{error}");
    }
    fleet.command(deployment("db v1 x0")).unwrap();
}

#[test]
fn the_first_scheduled_run_waits_for_the_last_writer() {
    let mut fleet = Fleet::new("n1");
    fleet.stop_time = Duration::from_secs(90);
    fleet.up("db v1 volume data");
    fleet.up("db v2 volume data every 60");
    fleet.run(70);
    assert_eq!(fleet.task("v2").status.state, TaskState::Pending);
    fleet.run(30);
    assert_eq!(fleet.task("v2").status.state, TaskState::Complete);
}

#[test]
fn a_plan_counts_the_replicas_that_a_global_service_replaces() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 x2 volume data");
    let global = stack("shop", "db v1 global volume data");
    let plan = plan::deployment(&fleet.state, global, DeployOptions::default(), fleet.now).unwrap();
    assert_eq!(plan.services[0].containers_replaced, 1);
}

#[test]
fn a_rollback_does_not_give_up_the_data_of_a_global_service() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data");
    fleet.up("db v2 global volume data");
    fleet.run(60);
    for services in [&[][..], &["db"]] {
        let error = fleet.command(rollback_of(services, None)).unwrap_err();
        assert!(error.to_string().contains("cannot stop being global"));
    }
}

#[test]
fn a_failed_change_to_global_can_be_rolled_back() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fates.insert("bad".into(), Fate::Crashes);
    fleet.up("db v1 volume data");
    fleet.up("db bad global volume data monitor 6");
    fleet.run(60);
    fleet.command(rollback_of(&[], None)).unwrap();
    fleet.run(60);
    assert_eq!(fleet.shown(), "n1: db.1 | n2:");
}

#[test]
fn a_plan_announces_the_downtime_of_a_port_that_changes_hands() {
    let mut fleet = Fleet::new("n1");
    fleet.up("a v1 port 80\nb v1 port 81");
    let swapped = stack("shop", "a v1 port 81\nb v1 port 80");
    let plan =
        plan::deployment(&fleet.state, swapped, DeployOptions::default(), fleet.now).unwrap();
    assert!(plan.services[0].replacement.as_ref().unwrap().interrupts);
    assert!(plan.services[0].warnings[0].starts_with("port 80/tcp moves to b"));
}
