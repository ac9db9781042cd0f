//! Which states of a service are alerts, and which are not.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::id::NodeId;
use wharfie_model::node_health::{HostProblems, TaskObstacle};
use wharfie_model::task::{StopRequest, TaskState, TaskStatus};
use wharfie_model::task_report::{HealthReport, Report};

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, DeployOptions, RunningContainers, Volumes};
use crate::control_plane::tests::world::stack;
use crate::reconcile::slot;
use crate::{alerts, reachability, why};

/// Returns the titles of the alerts, apart from those for updates and for nodes that are down.
pub(super) fn titles(fleet: &Fleet) -> String {
    let mut firing = alerts::firing(&fleet.state, fleet.now, |_| None);
    firing.retain(|it| !it.key.starts_with("update/") && !it.key.starts_with("node/"));
    Vec::from_iter(firing.into_iter().map(|alert| alert.title)).join("; ")
}

fn deployed(nodes: &str, file: &str) -> Fleet {
    let mut fleet = Fleet::new(nodes);
    fleet.up(file);
    fleet.run(10);
    assert_eq!(titles(&fleet), "");
    fleet
}

/// Ends the run in the first slot of `web`.
fn end(fleet: &mut Fleet, state: TaskState) {
    let web = fleet.state.service_named("shop", "web").unwrap();
    let task = slot::last(&fleet.state, web, 1).unwrap().clone();
    let status = TaskStatus {
        started_at: task.status.started_at,
        finished_at: Some(fleet.now),
        ..TaskStatus::new(state, fleet.now, "it ended")
    };
    let report = Report {
        tasks: vec![(task.id.clone(), status)],
        ..Report::default()
    };
    fleet.report(task.node.as_ref().unwrap().as_str(), &report);
    fleet.settle();
}

fn report(fleet: &mut Fleet, node: &str, problems: HostProblems) {
    let report = Report {
        health: Some(HealthReport {
            problems,
            sent_at: fleet.now,
            is_shutting_down: false,
        }),
        ..Report::default()
    };
    fleet.report(node, &report);
}

fn stop_web() -> Command {
    Command::StopServices {
        stack: "shop".into(),
        services: vec!["web".into()],
        grace_seconds: None,
    }
}

#[test]
fn a_replica_that_has_ended_is_missing_unless_it_has_done_its_work() {
    let check = |file: &str, state: TaskState, expected: &str| {
        let mut fleet = deployed("n1", file);
        end(&mut fleet, state);
        assert_eq!(titles(&fleet), expected, "{file}, {state:?}");
    };
    let (down, degraded) = (
        "Service shop_web is down",
        "Service shop_web has 2 of 3 replicas",
    );
    check("web v1", TaskState::Failed, down);
    check("web v1 global", TaskState::Failed, down);
    check("web v1 x3", TaskState::Failed, degraded);
    // The host has shut down.
    check("web v1", TaskState::Shutdown, down);
    check("web v1", TaskState::Complete, "");
    check("web v1 port 80", TaskState::Complete, down);
    check("web v1 x3", TaskState::Complete, degraded);
    check(
        "web v1 port 80\napp v1 needs web:completed",
        TaskState::Complete,
        "",
    );
    deployed("n1", "once v1 job 2/1\nnightly v1 every 3\nspare v1 x0");
}

#[test]
fn a_replica_that_cannot_start_is_missing_at_once_and_a_slow_one_after_its_deadline() {
    let check = |file: &str, fate: Fate, seconds: u64, expected: &str| {
        let mut fleet = Fleet::new("n1");
        fleet.fates.insert("bad".into(), fate);
        fleet.up(file);
        fleet.wait(seconds);
        assert_eq!(titles(&fleet), expected, "{file}, {fate:?}, {seconds}");
    };
    let down = "Service shop_web is down";
    check("web bad", Fate::Missing, 0, down);
    check("web bad checked", Fate::Unhealthy, 0, down);
    check("web v1 on node.labels.zone==a", Fate::Missing, 0, down);
    check(
        "web v1 x2 most 1",
        Fate::Missing,
        0,
        "Service shop_web has 1 of 2 replicas",
    );
    check(
        "init bad\nweb v1 needs init:completed",
        Fate::Crashes,
        0,
        down,
    );
    for fate in [Fate::Pulls, Fate::Hangs] {
        check("web bad checked", fate, 590, "");
        check("web bad checked", fate, 610, down);
    }
}

#[test]
fn a_replica_is_missing_while_it_is_replaced_after_the_loss_of_its_node() {
    let mut fleet = deployed("n1\nn2", "web v1 x2");
    fleet.fates.insert("v1".into(), Fate::Pulls);
    fleet.down("n2");
    fleet.settle();
    assert_eq!(titles(&fleet), "Service shop_web has 1 of 2 replicas");
    fleet.fates.clear();
    fleet.settle();
    assert_eq!(titles(&fleet), "");

    let mut fleet = deployed("n1\nn2", "web v1 volume data\nagent v2 global");
    let node = fleet.task("v1").node.clone().unwrap();
    fleet.down(node.as_str());
    fleet.settle();
    assert_eq!(titles(&fleet), "Service shop_web is down");
}

#[test]
fn a_killed_replica_is_missing_until_its_service_is_started_or_stopped() {
    let (running, volumes) = (RunningContainers::Kill, Volumes::Keep);
    let stop = |container, request| Command::StopContainer { container, request };
    for how in ["kill", "rm -f", "stop"] {
        let mut fleet = deployed("n1", "web v1 x2 restart always");
        let container = fleet.task("v1").container.clone();
        let (command, wanted) = match how {
            "kill" => (stop(container, StopRequest::kill()), 2),
            "stop" => (stop(container, StopRequest::default()), 1),
            _ => (
                Command::RemoveContainer {
                    container,
                    running,
                    volumes,
                },
                2,
            ),
        };
        fleet.command(command).unwrap();
        fleet.settle();
        assert_eq!(why::of(&fleet.state, "shop", "web").unwrap().wanted, wanted);
        let expected = ["", "Service shop_web has 1 of 2 replicas"][wanted as usize - 1];
        assert_eq!(titles(&fleet), expected, "{how}");

        let mut stopped = fleet.clone();
        stopped.command(stop_web()).unwrap();
        assert_eq!(titles(&stopped), "");
        fleet.up("web v1 x2 restart always");
        assert_eq!(titles(&fleet), "");
    }
}

#[test]
fn no_step_of_a_deliberate_change_is_an_alert() {
    fn watch(fleet: &mut Fleet, change: &str) {
        for _ in 0..60 {
            assert_eq!(titles(fleet), "", "{change}: {}", fleet.details());
            while fleet.turn() {
                assert_eq!(titles(fleet), "", "{change}: {}", fleet.details());
            }
            fleet.now = fleet.now.plus(Duration::from_secs(1));
        }
    }
    for settings in [
        "x3",
        "x3 one-by-one",
        "x2 most 1 one-by-one",
        "x3 canary 1 promoted-after 5",
        "global host-port 80",
        "named web restart always",
        "x2 start-first restart always\nproxy v1 x2 inside web restart always",
    ] {
        let mut fleet = deployed("n1\nn2", &format!("web v1 {settings}"));
        fleet.stop_time = Duration::from_secs(3);
        fleet.deploy(&format!("web v2 {settings}"), DeployOptions::default());
        watch(&mut fleet, settings);
        fleet.command(stop_web()).unwrap();
        if !settings.contains("inside") {
            watch(&mut fleet, settings);
        }
    }
    let mut fleet = deployed("n1\nn2", "web v1 x3");
    fleet.drain("n2");
    watch(&mut fleet, "drain");
    fleet.deploy("web v1 x5", DeployOptions::default());
    watch(&mut fleet, "scale");
}

#[test]
fn a_crash_loop_is_one_alert_from_the_third_exit_until_a_run_lasts() {
    for seconds in [0, 2, 40, 200] {
        let mut fleet = deployed("n1", "web v1 restart always");
        for exits in 1..=8 {
            end(&mut fleet, TaskState::Failed);
            let mut running_for = 0;
            while running_for <= seconds {
                let title = titles(&fleet);
                let is_loop = title == "Service shop_web is in a crash loop";
                assert_eq!(is_loop, exits >= 3, "{seconds} s, exit {exits}: {title}");
                fleet.wait(1);
                running_for += u64::from(!fleet.serving("web").is_empty());
            }
        }
        fleet.wait(2 * seconds + 25);
        assert_eq!(titles(&fleet), "", "{seconds} s");
    }
}

#[test]
fn a_scheduled_job_is_an_alert_from_a_failed_run_until_one_completes() {
    for fate in [Fate::Missing, Fate::Crashes] {
        let mut fleet = deployed("n1", "nightly v1 every 30");
        fleet.fates.insert("v1".into(), fate);
        fleet.run(100);
        let failed = "Service shop_nightly has failed in its last run";
        assert_eq!(titles(&fleet), failed, "{}", fleet.details());
        fleet.fates.clear();
        fleet.run(100);
        assert_eq!(titles(&fleet), "", "{}", fleet.details());
    }
}

#[test]
fn the_loss_of_the_last_replica_is_a_later_occurrence() {
    let occurrence = |file| {
        let mut fleet = deployed("n1", file);
        end(&mut fleet, TaskState::Failed);
        alerts::firing(&fleet.state, fleet.now, |_| None)[0].occurred_at
    };
    assert!(occurrence("web v1") > occurrence("web v1 x2"));
}

#[test]
fn a_closed_port_of_a_firewall_counts_once_a_domain_needs_it() {
    let mut fleet = deployed("n1\nn2", "web v1");
    let problems = HostProblems {
        blocked_ports: [(443, "443 is closed".to_owned())].into(),
        ..HostProblems::default()
    };
    report(&mut fleet, "n2", problems);
    assert_eq!(titles(&fleet), "");
    for (tls, expected) in [("off", &[][..]), ("internal", &["n2: 443 is closed"])] {
        let mut stack = stack("shop", "web v1");
        let route = serde_json::json!({"host": "a.test", "path": "/", "port": 80, "tls": tls});
        stack.services.get_mut("web").unwrap().routes =
            vec![serde_json::from_value(route).unwrap()];
        let own = (&NodeId::new("n1"), &BTreeMap::new());
        let before = reachability::firewall_warnings(&fleet.state, &stack, own);
        let options = DeployOptions::default();
        fleet.command(Command::Deploy { stack, options }).unwrap();
        fleet.run(10);
        for warnings in [
            before,
            why::of(&fleet.state, "shop", "web").unwrap().warnings,
        ] {
            let causes = warnings.iter().filter_map(|it| it.split("through ").nth(1));
            assert_eq!(Vec::from_iter(causes), expected);
        }
        assert_eq!(titles(&fleet).is_empty(), expected.is_empty());
    }
}

#[test]
fn a_global_service_with_clients_is_down_if_it_suits_no_node() {
    for (port, expected) in [("port 80", "Service shop_web is down"), ("", "")] {
        let file = format!("web v1 global {port} on node.labels.zone==a");
        let mut fleet = deployed("n1 zone=a\nn2", &file);
        fleet.node("n1", |node| node.labels.clear());
        fleet.run(30);
        assert_eq!(titles(&fleet), expected);
    }
}

#[test]
fn what_a_node_finds_on_its_host_is_an_alert_while_it_responds() {
    let check = |node: &str, change: &dyn Fn(&Fleet, &mut HostProblems), expected: &str| {
        let mut fleet = deployed("n1\nn2", "web v1 port 80 on node.hostname==n1");
        let mut problems = HostProblems::default();
        change(&fleet, &mut problems);
        report(&mut fleet, node, problems);
        assert_eq!(titles(&fleet), expected);
        fleet.down("n2");
        assert!(node != "n2" || titles(&fleet).is_empty());
    };
    let unreachable = "Services are not reachable through node n2";
    check(
        "n2",
        &|_, it| it.forwarding.push("é".repeat(5000)),
        unreachable,
    );
    check("n2", &|_, it| it.ingress.push("stuck".into()), unreachable);
    let plugin = |_: &Fleet, it: &mut HostProblems| {
        it.failed_plugins.insert("s3".into(), "it exited".into());
    };
    check("n2", &plugin, "Plugin s3 has failed");
    let servers = |_: &Fleet, problems: &mut HostProblems| {
        problems.second_servers.insert("b".into(), "a".into());
    };
    check(
        "n2",
        &servers,
        "Two servers write to one database on node n2",
    );
    let closed = |fleet: &Fleet, it: &mut HostProblems| {
        let task = fleet.task("v1").id.clone();
        it.unreachable_tasks
            .insert(task, TaskObstacle::ClosedPort(80));
    };
    check("n1", &closed, "Service shop_web does not answer");
    // A node speaks only for its own containers.
    check("n2", &closed, "");
}

#[test]
fn a_plan_promises_no_wait_if_a_node_has_no_queue() {
    let mut fleet = deployed("n1\nn2", "db v1 volume data");
    let planned = |fleet: &Fleet| {
        let (file, options) = (stack("shop", "db v2 volume data"), DeployOptions::default());
        let mut plan = crate::plan::deployment(&fleet.state, file, options, fleet.now).unwrap();
        let db = plan.services.remove(0);
        (db.replacement.unwrap().clients_wait, db.warnings.concat())
    };
    assert_eq!(planned(&fleet), (true, String::new()));
    let problems = HostProblems {
        queue_error: Some("no module".into()),
        ..HostProblems::default()
    };
    report(&mut fleet, "n2", problems);
    let (clients_wait, warning) = planned(&fleet);
    assert!(!clients_wait && warning.starts_with("n2 refuses new"));
}
