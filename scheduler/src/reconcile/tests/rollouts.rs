//! Tests updates: step by step, failing, superseded by other events, and across leader changes.

use std::sync::Arc;

use wharfie_model::deployment::DeploymentOutcome;
use wharfie_model::node::Availability;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{Task, TaskState, TaskStatus};
use wharfie_model::time::Timestamp;

use super::fleet::{Fate, Fleet, Leader};
use crate::alerts;
use crate::control_plane::command::{Command, DeployOptions, Recreate};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::control_plane::{CommandError, history};
use crate::state::Change;

/// Deploys `web v1`, updates it to `web v2`, advances time, and checks the serving containers and
/// the state of the update. Repeats this with a new leader for each decision, which must give the
/// same result.
#[track_caller]
fn check(service: &str, fates: &[(&str, Fate)], seconds: u64, expected: &str) {
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = updated(service, fates, leader);
        fleet.run(seconds);
        assert_eq!(shown(&fleet), expected, "{leader:?}");
    }
}

fn updated(service: &str, fates: &[(&str, Fate)], leader: Leader) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.leader = leader;
    fleet.up(&format!("web v1 {service}"));
    fleet.run(60);
    for (image, fate) in fates {
        fleet.fates.insert((*image).into(), *fate);
    }
    fleet.watch();
    fleet.up(&format!("web v2 {service}"));
    fleet
}

/// `1:v2 2:v1 | paused: container 1: …`
fn shown(fleet: &Fleet) -> String {
    let rollout = fleet.rollout("web");
    let phase = serde_json::to_value(rollout.phase).unwrap();
    let phase = phase.as_str().unwrap();
    let text = format!("{} | {phase}: {}", fleet.serving("web"), rollout.reason);
    text.trim_end_matches(": ").to_owned()
}

#[test]
fn replaces_a_quarter_at_a_time_without_update_config() {
    check("x3", &[], 0, "1:v1 1:v2 2:v1 3:v1 | updating");
    check("x3", &[], 1, "1:v2 2:v1 2:v2 3:v1 | updating");
    check("x3", &[], 3, "1:v2 2:v2 3:v2 | completed");
    check(
        "x8 volume data",
        &[],
        1,
        "1:v2 2:v2 3:v2 4:v2 5:v1 6:v1 7:v1 8:v1 | updating",
    );
}

#[test]
fn without_update_config_the_old_container_serves_until_the_new_one_does() {
    let cases = [
        ("", 1, 2),
        ("port 80", 1, 2),
        // Two programs never write to one volume.
        ("volume data", 0, 1),
        ("inside db", 0, 1),
        ("host-port 80", 0, 1),
        ("named web", 0, 1),
        // The new container would get another port.
        ("port 8080-8082", 0, 1),
        // No node has room for another one.
        ("cpus 3", 0, 1),
        ("cpus 2", 1, 2),
    ];
    for (service, fewest, most) in cases {
        let mut fleet = Fleet::new("n1 cpus=4");
        fleet.up(&format!("db v1\nweb v1 {service}"));
        fleet.run(60);
        fleet.watch();
        fleet.up(&format!("db v1\nweb v2 {service}"));
        fleet.run(60);
        assert_eq!(shown(&fleet), "1:v2 | completed", "{service}");
        let seen = (fleet.fewest["web"], fleet.most_alive["web"]);
        assert_eq!(seen, (fewest, most), "{service}");
    }
}

/// A migration runs before its dependents are replaced.
#[test]
fn a_new_version_starts_after_its_dependencies() {
    let mut fleet = Fleet::new("n1");
    let stack =
        |version| format!("migrate {version} job 1/1\nweb {version} needs migrate:completed");
    fleet.up(&stack("v1"));
    fleet.run(60);
    fleet.fates.insert("v2".into(), Fate::Hangs);
    fleet.up(&stack("v2"));
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1");
}

#[test]
fn monitors_each_container_before_the_next() {
    let web = "x3 one-by-one monitor 10";
    check(web, &[], 0, "1:v2 2:v1 3:v1 | updating");
    check(web, &[], 9, "1:v2 2:v1 3:v1 | updating");
    check(web, &[], 10, "1:v2 2:v2 3:v1 | updating");
    check(web, &[], 20, "1:v2 2:v2 3:v2 | updating");
    check(web, &[], 30, "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn waits_for_the_delay_after_each_step() {
    let web = "x5 two-by-two monitor 5 delay 10";
    check(web, &[], 14, "1:v2 2:v2 3:v1 4:v1 5:v1 | updating");
    check(web, &[], 15, "1:v2 2:v2 3:v2 4:v2 5:v1 | updating");
    check(web, &[], 30, "1:v2 2:v2 3:v2 4:v2 5:v2 | updating");
    check(web, &[], 35, "1:v2 2:v2 3:v2 4:v2 5:v2 | completed");
}

#[test]
fn respects_the_limits_on_serving_and_running_containers() {
    let cases = [
        ("", 3, 4),
        ("start-first", 4, 5),
        // Each node can use these ports once, so that a fifth container has none.
        ("start-first port 8000-8003", 3, 4),
        ("start-first port 8000-8004", 4, 5),
    ];
    for (order, fewest, most) in cases {
        let mut fleet = updated(&format!("x4 one-by-one {order}"), &[], Leader::Stays);
        fleet.run(60);
        assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 4:v2 | completed");
        assert_eq!(
            (fleet.fewest["web"], fleet.most_alive["web"]),
            (fewest, most),
            "{order}"
        );
    }
}

#[test]
fn a_successor_is_assigned_the_port_that_its_slot_had_from_a_range() {
    let key = "8080-8082:80/tcp";
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 port 8080-8082");
    fleet.run(60);
    fleet.change(|state| {
        let bind = |task: &Arc<Task>| {
            let mut status = task.status.clone();
            status.ports.insert(key.to_owned(), 8082);
            Change::Observe(task.id.clone(), Box::new(status))
        };
        state.tasks.values().map(bind).collect()
    });
    // This version never starts, and so never reports a port.
    fleet.fates.insert("v2".into(), Fate::Missing);
    for version in ["v2", "v3"] {
        fleet.up(&format!("web {version} port 8080-8082"));
        fleet.run(60);
    }
    assert_eq!(fleet.serving("web"), "1:v3");
    let last = fleet.state.tasks.values().next_back().unwrap();
    assert_eq!(last.former_ports.get(key), Some(&8082));
}

#[test]
fn an_update_leaves_a_container_with_its_own_host_port_on_its_node() {
    for port in ["port 8080-8082", "host-port 80"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.drain("n2");
        fleet.up(&format!("db v1 x2\nweb v1 {port}"));
        fleet.node("n2", |node| node.availability = Availability::Active);
        fleet.fates.insert("v3".into(), Fate::Crashes);
        for version in ["v2", "v3", "v4"] {
            fleet.up(&format!("db v1 x2\nweb {version} {port}"));
            fleet.run(60);
        }
        assert_eq!(fleet.serving("web"), "1:v4");
        assert!(fleet.shown().ends_with("| n2:"), "{}", fleet.shown());
    }
}

#[test]
fn a_successor_takes_over_a_host_port() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 host-port 80");
    fleet.run(60);
    fleet.up("web v2 host-port 80");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 | completed");
}

#[test]
fn a_lower_parallelism_applies_to_containers_that_are_already_prepared() {
    let mut fleet = updated("x4 monitor 5", &[("v2", Fate::Pulls)], Leader::Changes);
    fleet.run(10);
    fleet.up("web v2 x4 one-by-one monitor 5");
    fleet.fates.clear();
    fleet.run(4);
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 4:v1 | updating");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 4:v2 | completed");
    assert_eq!(fleet.fewest["web"], 3);
}

#[test]
fn a_change_to_start_first_applies_to_containers_that_are_already_prepared() {
    let mut fleet = updated("x2 monitor 5", &[("v2", Fate::Pulls)], Leader::Changes);
    fleet.run(10);
    fleet.up("web v2 x2 start-first monitor 5");
    fleet.fates.clear();
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 | completed");
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn a_failure_pauses_the_update() {
    let fates = [("v2", Fate::Crashes)];
    let web = "x3 one-by-one";
    check(web, &fates, 60, "2:v1 3:v1 | paused: container 1: Failed");
    check(
        "x3 one-by-one start-first",
        &fates,
        60,
        "1:v1 2:v1 3:v1 | paused: container 1: Failed",
    );
    check(
        "x3 one-by-one",
        &[("v2", Fate::Missing)],
        60,
        "1:v1 2:v1 3:v1 | paused: container 1: Rejected",
    );
    check(
        "x3 one-by-one start-first checked",
        &[("v2", Fate::Unhealthy)],
        60,
        "1:v1 2:v1 3:v1 | paused: container 1: it is unhealthy",
    );
}

#[test]
fn a_crash_loop_counts_as_a_failure() {
    check(
        "x3 one-by-one restart always",
        &[("v2", Fate::Crashes)],
        10,
        "2:v1 3:v1 | paused: container 1: Failed",
    );
}

#[test]
fn tolerates_failures_up_to_the_ratio() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    let web = "x3 one-by-one start-first tolerates 0.4 restart always";
    fleet.up(&format!("web v1 {web}"));
    fleet.fails_on("web", "n2");
    fleet.up(&format!("web v2 {web} on node.hostname!=n9"));
    fleet.run(3600);
    assert_ne!(fleet.rollout("web").phase, RolloutPhase::Updating);
}

#[test]
fn continue_completes_the_update_and_reports_the_failures() {
    let web = "x2 one-by-one start-first monitor 5 or-else continue";
    let mut fleet = updated(web, &[], Leader::Stays);
    let first = fleet.state.tasks.values().find(|task| task.version == 2);
    let id = first.unwrap().id.clone();
    let status = Box::new(TaskStatus::new(TaskState::Failed, fleet.now, "Failed"));
    fleet.change(|_| vec![Change::Observe(id, status)]);
    fleet.settle();
    fleet.run(60);
    assert_eq!(
        shown(&fleet),
        "1:v1 2:v2 | completed: 1 of 2 containers failed: container 1: Failed"
    );
}

#[test]
fn an_update_fails_if_all_its_containers_fail_despite_any_tolerance() {
    for tolerance in ["or-else continue", "tolerates 1"] {
        check(
            &format!("x3 one-by-one {tolerance}"),
            &[("v2", Fate::Crashes)],
            60,
            " | paused: 3 of 3 containers failed: container 1: Failed",
        );
    }
}

#[test]
fn deploying_again_retries_an_update_that_has_failed_everywhere() {
    let web = "x2 one-by-one start-first or-else continue";
    let mut fleet = updated(web, &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(60);
    fleet.fates.clear();
    fleet.up(&format!("web v2 {web}"));
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 | completed");
}

#[test]
fn a_version_that_has_failed_everywhere_is_not_a_rollback_target() {
    let web = "x2 one-by-one or-else continue";
    let mut fleet = updated(web, &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(60);
    fleet.up(&format!("web v3 {web}"));
    fleet.run(60);
    let rollback = rollback_of(&[], None);
    fleet.command(rollback).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1");
}

#[test]
fn a_rollback_touches_only_what_was_changed() {
    let web = "x4 two-by-two or-else rollback";
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.leader = leader;
        fleet.up(&format!("web v1 {web}"));
        fleet.run(60);
        let untouched: Vec<String> = containers(&fleet, &[3, 4]);
        fleet.fates.insert("v2".into(), Fate::Crashes);
        fleet.up(&format!("web v2 {web}"));
        fleet.run(60);
        assert_eq!(
            shown(&fleet),
            "1:v1 2:v1 3:v1 4:v1 | rollback_completed: container 1: Failed"
        );
        assert_eq!(containers(&fleet, &[3, 4]), untouched);
        assert_eq!(fleet.state.tasks.len(), 4, "nothing is left behind");
    }
}

fn containers(fleet: &Fleet, slots: &[u32]) -> Vec<String> {
    let tasks = fleet.state.tasks.values();
    tasks
        .filter(|task| slots.contains(&task.slot))
        .map(|task| task.container.to_string())
        .collect()
}

#[test]
fn a_start_first_rollback_keeps_old_containers_that_serve() {
    let web = "x2 one-by-one start-first or-else rollback";
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up(&format!("web v1 {web}"));
    fleet.run(60);
    let before = containers(&fleet, &[1, 2]);
    fleet.fates.insert("v2".into(), Fate::Crashes);
    fleet.watch();
    fleet.up(&format!("web v2 {web}"));
    fleet.run(60);
    assert_eq!(
        shown(&fleet),
        "1:v1 2:v1 | rollback_completed: container 1: Failed"
    );
    assert_eq!(containers(&fleet, &[1, 2]), before);
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn a_failed_rollback_is_paused() {
    check(
        "x2 one-by-one or-else rollback",
        &[("v2", Fate::Crashes), ("v1", Fate::Missing)],
        120,
        "2:v1 | rollback_paused: container 1: Rejected (during the rollback caused by: container 1: Failed)",
    );
}

#[test]
fn never_rolls_back_to_an_incomplete_version() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v1".into(), Fate::Missing);
    fleet.fates.insert("v2".into(), Fate::Missing);
    fleet.up("web v1 x2 one-by-one or-else rollback");
    fleet.up("web v2 x2 one-by-one or-else rollback");
    fleet.run(60);
    assert_eq!(
        shown(&fleet),
        " | paused: container 1: Rejected; there is no completed version to roll back to"
    );
}

#[test]
fn rolls_back_to_the_last_completed_version() {
    let web = "x2 one-by-one start-first";
    let mut fleet = updated(web, &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(60);
    fleet.fates.insert("v3".into(), Fate::Missing);
    fleet.up(&format!("web v3 {web} or-else rollback"));
    fleet.run(60);
    assert_eq!(
        shown(&fleet),
        "1:v1 2:v1 | rollback_completed: container 1: Rejected"
    );
    // A later version never reuses a number.
    fleet.up(&format!("web v4 {web}"));
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v4 2:v4 | completed");
}

#[test]
fn deploying_again_resumes_a_paused_update() {
    let mut fleet = updated("x3 one-by-one", &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(60);
    fleet.fates.clear();
    fleet.up("web v2 x3 one-by-one");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn earlier_failures_do_not_count_after_the_clock_was_set_back() {
    let mut fleet = updated("x3 one-by-one", &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(60);
    fleet.fates.clear();
    fleet.now = Timestamp::from_nanos(500_000_000_000);
    fleet.up("web v2 x3 one-by-one");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

/// For example, a container's host lost power while the service was rolling back to that
/// container's version.
#[test]
fn the_exit_of_an_earlier_run_does_not_count() {
    let web = "x3 one-by-one restart always";
    let mut fleet = updated(web, &[("v2", Fate::Hangs)], Leader::Stays);
    fleet.up(&format!("web v1 {web}"));
    fleet.change(|state| {
        let is_second = |task: &&Arc<Task>| task.slot == 2 && !task.status.state.is_terminal();
        let task = state.tasks.values().find(is_second).unwrap();
        let status = TaskStatus::new(TaskState::Failed, task.status.at, "exit code 255");
        vec![Change::Observe(task.id.clone(), Box::new(status))]
    });
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v1 2:v1 3:v1 | completed");
}

#[test]
fn a_resumed_update_pauses_at_the_next_failure() {
    let web = "x3 one-by-one restart always";
    let mut fleet = updated(web, &[("v2", Fate::Crashes)], Leader::Stays);
    fleet.run(30);
    fleet.up(&format!("web v2 {web}"));
    fleet.run(120);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
    assert_eq!(fleet.serving("web"), "2:v1 3:v1");
}

#[test]
fn a_new_deployment_replaces_an_update_in_progress() {
    let mut fleet = updated("x3 one-by-one start-first", &[], Leader::Changes);
    assert_eq!(shown(&fleet), "1:v1 1:v2 2:v1 3:v1 | updating");
    fleet.watch();
    fleet.up("web v3 x3 one-by-one start-first");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v3 2:v3 3:v3 | completed");
    assert_eq!((fleet.fewest["web"], fleet.most_alive["web"]), (3, 4));
    assert_eq!(fleet.state.tasks.len(), 3);
}

#[test]
fn a_health_check_without_a_result_fails_the_update() {
    let fates = [("v2", Fate::Hangs)];
    let web = "x2 one-by-one start-first checked";
    check(web, &fates, 599, "1:v1 2:v1 | updating");
    check(
        web,
        &fates,
        600,
        "1:v1 2:v1 | paused: container 1 is not up after 10 minutes: its health is unknown",
    );
    check(
        "x2 one-by-one start-first checked or-else rollback",
        &fates,
        660,
        "1:v1 2:v1 | rollback_completed: container 1 is not up after 10 minutes: its health is unknown",
    );
}

#[test]
fn a_container_without_a_node_fails_the_update() {
    let mut fleet = Fleet::new("n1 cpus=2");
    let web = "x2 one-by-one start-first cpus 1";
    fleet.up(&format!("web v1 {web}"));
    fleet.up(&format!("web v2 {web}"));
    assert_eq!(shown(&fleet), "1:v1 2:v1 | updating");
    fleet.run(600);
    assert_eq!(
        shown(&fleet),
        "1:v1 2:v1 | paused: container 1 is not up after 10 minutes: \
         0/1 nodes available: 1 with insufficient CPU (needs 1 CPU, 0 CPUs free)"
    );
}

#[test]
fn unavailable_nodes_do_not_cause_a_rollback() {
    let mut fleet = Fleet::new("n1 cpus=1\nn2 cpus=1");
    let web = "x1 one-by-one start-first or-else rollback cpus 1";
    fleet.up(&format!("web v1 {web}"));
    fleet.run(60);
    fleet.drain("n2");
    fleet.up(&format!("web v2 {web}"));
    fleet.run(700);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
    fleet.node("n2", |node| node.availability = Availability::Active);
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 | completed");
}

#[test]
fn waiting_for_a_dependency_is_not_a_failure() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 one-by-one needs db:healthy\ndb v1 checked");
    fleet.fates.insert("v2".into(), Fate::Hangs);
    fleet.up("web v3 one-by-one needs db:healthy\ndb v2 checked");
    fleet.run(300);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Updating);
}

#[test]
fn a_drain_during_an_update_is_not_a_failure() {
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = updated("x3 one-by-one or-else rollback", &[], leader);
        fleet.drain("n1");
        fleet.settle();
        fleet.run(120);
        assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
    }
}

#[test]
fn a_lost_node_during_an_update_is_not_a_failure() {
    let mut fleet = updated("x3 one-by-one or-else rollback", &[], Leader::Changes);
    fleet.down("n1");
    fleet.settle();
    fleet.run(120);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
    fleet.back("n1");
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn a_rollback_keeps_the_scale() {
    let web = "one-by-one start-first or-else rollback";
    let mut fleet = updated(&format!("x3 {web}"), &[], Leader::Stays);
    fleet.scale("web", 2);
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 | completed");
    fleet.fates.insert("v3".into(), Fate::Hangs);
    fleet.up(&format!("web v3 x2 {web} checked"));
    fleet.scale("web", 4);
    fleet.run(1200);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::RolledBack);
    assert_eq!(fleet.serving("web"), "1:v2 2:v2 3:v2 4:v2");
}

#[test]
fn a_paused_update_still_replaces_lost_containers() {
    let web = "x3 one-by-one restart always";
    let mut fleet = updated(web, &[("v2", Fate::Missing)], Leader::Stays);
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
    // The container of a lost node is replaced in its old version.
    fleet.down("n2");
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
    fleet.drain("n3");
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
}

#[test]
fn the_container_that_a_failed_update_has_kept_leaves_a_drained_node() {
    let mut fleet = updated("restart always", &[("v2", Fate::Missing)], Leader::Stays);
    fleet.run(60);
    let node_of_serving = |fleet: &Fleet| {
        let mut tasks = fleet.state.tasks.values();
        let serving = tasks.find(|task| crate::reconcile::slot::is_serving(task));
        serving.unwrap().node.clone().unwrap()
    };
    let drained = node_of_serving(&fleet);
    fleet.drain(drained.as_str());
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1");
    assert_ne!(node_of_serving(&fleet), drained);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
}

#[test]
fn scaling_does_not_resume_a_paused_update() {
    let web = "x2 one-by-one start-first";
    let mut fleet = updated(web, &[("v2", Fate::Missing)], Leader::Stays);
    fleet.run(10);
    let stack = stack("shop", &format!("web v2 {web}"));
    let options = DeployOptions {
        recreate: Recreate::Never,
        scale: [("web".to_owned(), 3)].into(),
        ..DeployOptions::default()
    };
    fleet.command(Command::Deploy { stack, options }).unwrap();
    fleet.settle();
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
}

fn has_update_alert(fleet: &Fleet) -> bool {
    let firing = alerts::firing(&fleet.state, fleet.now, |_| None);
    firing.iter().any(|alert| alert.key == "update/shop")
}

#[test]
fn a_failed_update_raises_its_alert_whatever_its_containers_say() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 or-else rollback");
    fleet.run(60);
    fleet.rejecting.insert("n1", "canceled by the user");
    fleet.up("web v2 or-else rollback");
    fleet.run(60);
    let rolled_back = "1:v1 | rollback_completed: container 1: canceled by the user";
    assert_eq!(shown(&fleet), rolled_back);
    assert!(has_update_alert(&fleet));
}

#[test]
fn an_update_that_the_user_pauses_or_aborts_raises_no_alert() {
    let mut fleet = updated("x3 one-by-one", &[], Leader::Stays);
    let pause = Command::PauseRollout {
        stack: "shop".into(),
        services: Vec::new(),
    };
    let abort = Command::AbortRollout {
        stack: "shop".into(),
        services: Vec::new(),
        by: "ann".into(),
    };
    for command in [pause, abort] {
        fleet.command(command).unwrap();
        fleet.settle();
        fleet.run(60);
        assert!(!has_update_alert(&fleet), "{}", shown(&fleet));
    }
}

#[test]
fn the_user_rolls_back_and_forward() {
    let mut fleet = updated("x2 one-by-one", &[], Leader::Stays);
    fleet.run(60);
    let back = || rollback_of(&["web"], None);
    fleet.command(back()).unwrap();
    fleet.settle();
    fleet.run(60);
    let rolled_back = "rollback_completed: requested by the user";
    assert_eq!(shown(&fleet), format!("1:v1 2:v1 | {rolled_back}"));
    fleet.command(back()).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), format!("1:v2 2:v2 | {rolled_back}"));
    // Deploying the current version accepts the rollback.
    fleet.up("web v2 x2 one-by-one");
    assert_eq!(shown(&fleet), "1:v2 2:v2 | completed");
}

#[test]
fn refuses_to_roll_back_the_first_version() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1");
    let refused = fleet.command(rollback_of(&["web"], None));
    let service = "web".to_owned();
    assert_eq!(refused, Err(CommandError::NothingToRollBackTo { service }));
}

#[test]
fn tolerates_a_crash_at_the_start_without_update_config() {
    let mut fleet = updated(
        "restart always volume data",
        &[("v2", Fate::Crashes)],
        Leader::Stays,
    );
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Updating);
    fleet.fates.clear();
    fleet.run(1);
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 | completed");
    // Repeated failures pause the update.
    fleet.fates.insert("v3".into(), Fate::Crashes);
    fleet.up("web v3 restart always volume data");
    for _ in 0..8 {
        fleet.run(60);
    }
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Paused);
}

#[test]
fn updates_a_global_service_node_by_node() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up("web v1 global one-by-one");
    fleet.run(60);
    fleet.up("web v2 global one-by-one");
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 | updating");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn an_undrained_node_does_not_keep_a_surplus_container() {
    let service = "web v1 x3 one-by-one start-first restart always";
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up(service);
    fleet.run(60);
    fleet.drain("n1");
    fleet.settle();
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.run(600);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
}

#[test]
fn a_paused_rollout_continues_when_the_user_resumes_it() {
    let mut fleet = updated("x3 one-by-one monitor 10", &[], Leader::Changes);
    let (stack, services) = ("shop".to_owned(), Vec::new());
    let pause = || Command::PauseRollout {
        stack: stack.clone(),
        services: services.clone(),
    };
    let resume = || Command::ResumeRollout {
        stack: stack.clone(),
        services: services.clone(),
    };
    assert!(fleet.command(resume()).is_err());
    fleet.command(pause()).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 | paused: by the user");
    assert!(fleet.command(pause()).is_err());
    fleet.command(resume()).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn canaries_wait_for_their_promotion() {
    let web = "x4 two-by-two canary 1";
    check(web, &[], 3600, "1:v2 2:v1 3:v1 4:v1 | canary");
    let mut fleet = updated(web, &[], Leader::Stays);
    fleet.run(60);
    // The same definition again changes nothing.
    fleet.up(&format!("web v2 {web}"));
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 4:v1 | canary");
    let promote = || Command::PromoteRollout {
        stack: "shop".into(),
        services: Vec::new(),
    };
    fleet.command(promote()).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 4:v2 | completed");
    assert!(fleet.command(promote()).is_err());
}

#[test]
fn canaries_are_promoted_after_their_delay() {
    let web = "x4 start-first monitor 5 canary 2 promoted-after 60";
    check(web, &[], 64, "1:v2 2:v2 3:v1 4:v1 | canary");
    check(web, &[], 80, "1:v2 2:v2 3:v2 4:v2 | completed");
}

#[test]
fn a_failed_canary_ends_the_update() {
    let web = "x4 start-first one-by-one or-else rollback canary 1";
    check(
        web,
        &[("v2", Fate::Crashes)],
        60,
        "1:v1 2:v1 3:v1 4:v1 | rollback_completed: container 1: Failed",
    );
}

#[test]
fn a_failed_canary_is_never_tolerated() {
    for tolerance in ["or-else continue", "tolerates 0.5"] {
        check(
            &format!("x4 start-first one-by-one {tolerance} canary 1"),
            &[("v2", Fate::Crashes)],
            60,
            "1:v1 2:v1 3:v1 4:v1 | paused: container 1: Failed",
        );
    }
}

#[test]
fn an_update_is_aborted() {
    let mut fleet = updated("x4 start-first canary 1", &[], Leader::Changes);
    fleet.run(60);
    let abort = || Command::AbortRollout {
        stack: "shop".into(),
        services: Vec::new(),
        by: "ann".into(),
    };
    fleet.command(abort()).unwrap();
    fleet.settle();
    fleet.run(60);
    assert_eq!(
        shown(&fleet),
        "1:v1 2:v1 3:v1 4:v1 | rollback_completed: requested by the user"
    );
    assert!(fleet.command(abort()).is_err());
}

#[test]
fn the_number_of_canaries_follows_the_current_file() {
    let mut fleet = updated("x3 start-first canary 1", &[], Leader::Stays);
    fleet.run(60);
    fleet.up("web v2 x6 start-first canary 1");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 4:v1 5:v1 6:v1 | canary");
    fleet.up("web v2 x6 start-first canary 2");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v1 4:v1 5:v1 6:v1 | canary");
    fleet.up("web v2 x6 start-first");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 4:v2 5:v2 6:v2 | completed");
}

#[test]
fn a_new_version_with_more_containers_begins_with_its_canaries() {
    let mut fleet = updated("x3 start-first", &[], Leader::Stays);
    fleet.run(60);
    fleet.up("web v3 x6 start-first canary 1");
    fleet.run(60);
    let new = shown(&fleet).matches("v3").count();
    assert_eq!(new, 1, "{}", shown(&fleet));
}

#[test]
fn scaling_never_leaves_only_canaries() {
    let mut fleet = updated("x3 start-first canary 1", &[], Leader::Stays);
    fleet.run(60);
    let scale = |replicas: u32| {
        let shorthand = format!("web v2 x{replicas} start-first canary 1");
        Command::Deploy {
            stack: stack("shop", &shorthand),
            options: DeployOptions::default(),
        }
    };
    assert!(matches!(
        fleet.command(scale(1)),
        Err(CommandError::OnlyCanaries { replicas: 1, .. })
    ));
    fleet.command(scale(2)).unwrap();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v1 | canary");
}

#[test]
fn a_node_is_drained_while_canaries_run() {
    let mut fleet = updated("x4 start-first canary 1", &[], Leader::Stays);
    fleet.run(60);
    fleet.drain("n2");
    fleet.settle();
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v1 3:v1 4:v1 | canary");
}

#[test]
fn a_constraint_that_no_node_meets_is_rolled_back() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2 or-else rollback on node.hostname==n1");
    fleet.run(60);
    fleet.watch();
    fleet.up("web v1 x2 or-else rollback on node.hostname==none");
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v1 2:v1 | updating");
    fleet.run(600);
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::RolledBack);
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn a_changed_constraint_moves_only_the_containers_that_violate_it() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2");
    fleet.run(60);
    let before = fleet.state.tasks_created;
    for node in ["none", "n1"] {
        fleet.up(&format!("web v1 x2 on node.hostname!={node}"));
        fleet.run(60);
    }
    assert_eq!(shown(&fleet), "1:v1 2:v1 | completed");
    assert_eq!(fleet.state.tasks_created, before + 1);
}

/// The former tasks of `web`: `1:v1 Shutdown, 1:v2 Failed`.
fn former_tasks(fleet: &Fleet) -> String {
    let service = fleet.state.services.values().next().unwrap();
    let tasks = fleet.state.former_tasks(&service.id).map(|(task, spec)| {
        let (image, state) = (&spec.container.image, task.status.state);
        format!("{}:{image} {state:?}", task.slot)
    });
    tasks.collect::<Vec<_>>().join(", ")
}

#[test]
fn the_history_keeps_the_task_that_caused_a_rollback() {
    for leader in [Leader::Stays, Leader::Changes] {
        let service = "x2 one-by-one start-first or-else rollback";
        let mut fleet = updated(service, &[("v2", Fate::Crashes)], leader);
        fleet.run(60);
        assert_eq!(former_tasks(&fleet), "1:v2 Failed");
    }
}

#[test]
fn the_history_keeps_four_tasks_per_slot_and_is_removed_with_the_slot() {
    let mut fleet = Fleet::new("n1");
    for version in 1..=7 {
        fleet.up(&format!("web v{version} x2 one-by-one"));
        fleet.run(60);
    }
    fleet.scale("web", 1);
    fleet.run(60);
    let expected = "1:v3 Shutdown, 1:v4 Shutdown, 1:v5 Shutdown, 1:v6 Shutdown";
    assert_eq!(former_tasks(&fleet), expected);
    fleet.scale("web", 0);
    fleet.run(60);
    assert!(fleet.state.task_histories.is_empty());
}

#[test]
fn a_failed_wave_holds_back_the_next_ones() {
    for (policy, reason) in [
        ("", "was paused"),
        ("or-else rollback", "was rolled back"),
        ("start-first or-else continue", "was paused"),
    ] {
        let text = |db: &str, web: &str| {
            format!("db {db} {policy}\napi v1 needs db:started\nweb {web} needs api:started")
        };
        let mut fleet = Fleet::new("n1");
        fleet.up(&text("v1", "v1"));
        fleet.run(60);
        fleet.fates.insert("bad".into(), Fate::Crashes);
        fleet.up(&text("bad", "v2"));
        fleet.run(3600);
        let expected = format!("1:v1 | paused: the update of dependency db {reason}");
        assert_eq!(shown(&fleet), expected);
        fleet.up(&text("v2", "v2"));
        fleet.run(60);
        assert_eq!(shown(&fleet), "1:v2 | completed");
    }
}

#[test]
fn a_wave_starts_when_the_one_before_has_been_monitored() {
    let text = |version| format!("db {version} monitor 20\nweb {version} needs db:started");
    let mut fleet = Fleet::new("n1");
    fleet.up(&text("v1"));
    fleet.run(60);
    fleet.up(&text("v2"));
    fleet.run(19);
    assert_eq!(shown(&fleet), "1:v1 | updating");
    fleet.run(5);
    assert_eq!(shown(&fleet), "1:v2 | completed");
}

#[test]
fn a_version_that_exits_with_code_0_does_not_replace_a_server() {
    let paused =
        "paused: container 1: it exited with code 0 too soon to replace a running container";
    let fates = [("v2", Fate::Completes)];
    check("x2", &fates, 60, &format!("1:v1 2:v1 | {paused}"));
    check("x2 volume data", &fates, 60, &format!("2:v1 | {paused}"));
}

#[test]
fn a_rollback_does_not_repeat_the_migration_before_the_failed_one() {
    let text = |migration, web| format!("migrate {migration}\nweb {web} needs migrate:completed");
    for names in [&["migrate", "web"][..], &[]] {
        let mut fleet = Fleet::new("n1");
        fleet.fates.insert("good".into(), Fate::Completes);
        fleet.fates.insert("bad".into(), Fate::Crashes);
        fleet.up(&text("good", "v1"));
        fleet.run(60);
        fleet.up(&text("bad", "v2"));
        fleet.run(60);
        let last = history::deployments(&fleet.state, "shop").last().unwrap();
        let outcome = &last.outcome;
        assert!(
            matches!(outcome, DeploymentOutcome::Failed(_)),
            "{outcome:?}"
        );
        let created = fleet.state.tasks_created;
        let rollback = rollback_of(names, None);
        fleet.command(rollback).unwrap();
        fleet.run(60);
        assert_eq!(fleet.state.tasks_created, created, "{names:?}");
        assert_eq!(fleet.state.tasks.len(), 2, "{}", fleet.shown());
        assert_eq!(fleet.serving("web"), "1:v1");
        assert!(fleet.rollout("migrate").is_finished() && fleet.rollout("web").is_finished());
    }
}

#[test]
fn no_new_version_starts_after_a_failed_migration() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("good".into(), Fate::Completes);
    fleet.fates.insert("bad".into(), Fate::Crashes);
    fleet.up("migrate good\nweb v1 needs migrate:completed");
    fleet.run(60);
    fleet.up("migrate bad\nweb v2 needs migrate:completed\nnew v2 needs migrate:completed");
    fleet.run(60);
    assert_eq!(fleet.serving("new"), "");
    let web = fleet.state.service_named("shop", "web").unwrap();
    assert_eq!(
        fleet.state.service_tasks(&web.id).count(),
        1,
        "only the old one can be started"
    );
    assert_eq!(
        shown(&fleet),
        "1:v1 | paused: the update of dependency migrate was paused"
    );
}

#[test]
fn a_container_is_not_monitored_while_its_node_is_down() {
    let mut fleet = updated("volume data monitor 6", &[], Leader::Stays);
    fleet.down("n1");
    fleet.run(60);
    assert_eq!(shown(&fleet), " | updating");
    fleet.back("n1");
    fleet.run(5);
    assert_eq!(shown(&fleet), "1:v2 | updating");
    fleet.down("n1");
    fleet.run(600);
    assert_eq!(
        shown(&fleet),
        " | paused: container 1: its node n1 is not responding"
    );
    fleet.back("n1");
    fleet.run(6);
    assert_eq!(shown(&fleet), "1:v2 | completed");
}

#[test]
fn a_node_that_fails_after_its_container_was_monitored_does_not_hold_up_the_update() {
    let mut fleet = updated("global one-by-one monitor 6", &[], Leader::Stays);
    fleet.run(8);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v1 | updating");
    fleet.node("n1", |node| node.health.is_unresponsive = true);
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v2 2:v2 3:v2 | completed");
}

#[test]
fn a_container_on_an_unresponsive_node_does_not_replace_the_old_one() {
    let mut fleet = updated("start-first monitor 6", &[], Leader::Stays);
    for name in ["n1", "n2", "n3"] {
        fleet.node(name, |node| node.health.is_unresponsive = true);
    }
    fleet.run(60);
    assert_eq!(shown(&fleet), "1:v1 1:v2 | updating");
}
