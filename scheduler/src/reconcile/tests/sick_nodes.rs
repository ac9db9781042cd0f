//! Placement avoids nodes with problems, and remembers where containers have failed.

use std::time::Duration;

use wharfie_model::node_health::{DiskPressure, DiskProblem, Handover, HostProblems};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task_report::{HealthReport, Report};

use super::fleet::{FULL, Fate, Fleet, Leader};
use crate::reconcile::node_conditions::NodeConditions;
use crate::status::ServicePhase;
use crate::why;

fn report(fleet: &mut Fleet, node: &str, problems: HostProblems, seconds_ahead: u64) {
    let sent_at = fleet.now.plus(Duration::from_secs(seconds_ahead));
    let report = Report {
        health: Some(HealthReport {
            problems,
            sent_at,
            is_shutting_down: false,
        }),
        ..Report::default()
    };
    fleet.report(node, &report);
}

fn full_disk() -> HostProblems {
    let disk = DiskPressure {
        path: "/var/lib/wharfie".to_owned(),
        cause: DiskProblem::BytesBelow(2 << 30),
    };
    HostProblems {
        disk: Some(disk),
        ..HostProblems::default()
    }
}

fn low_memory() -> HostProblems {
    HostProblems {
        memory_below: Some(200 << 20),
        ..HostProblems::default()
    }
}

/// Returns what `why` says about each node that is not simply eligible.
fn explained(fleet: &Fleet) -> Vec<String> {
    let why = why::of(&fleet.state, "shop", "web").unwrap();
    let explain = |node: why::NodeEligibility| {
        let avoided = node.avoided.map(|avoided| avoided.reason);
        let reason = node.ineligible_reason.or(avoided)?;
        Some(format!("{}: {reason}", node.node))
    };
    why.nodes.into_iter().filter_map(explain).collect()
}

#[test]
fn nodes_with_disk_pressure_memory_pressure_or_clock_skew_get_no_new_containers() {
    let mut fleet = Fleet::new("n1\nn2\nn3\nn4");
    report(&mut fleet, "n1", full_disk(), 0);
    report(&mut fleet, "n2", low_memory(), 0);
    report(&mut fleet, "n3", HostProblems::default(), 600);
    fleet.up("web v1 x2");
    assert_eq!(fleet.shown(), "n1: | n2: | n3: | n4: web.1 web.2");
    assert_eq!(
        explained(&fleet),
        [
            "n1: less than 2 GiB of disk space is free in /var/lib/wharfie",
            "n2: less than 200 MiB of memory is available",
            "n3: the clock is 600 seconds ahead of the rest of the cluster",
        ]
    );
    report(&mut fleet, "n1", HostProblems::default(), 0);
    fleet.up("web v1 x3");
    assert_eq!(fleet.shown(), "n1: web.3 | n2: | n3: | n4: web.1 web.2");
}

#[test]
fn an_unhealthy_node_is_the_last_resort_and_a_full_disk_the_very_last() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    report(&mut fleet, "n1", full_disk(), 0);
    report(&mut fleet, "n2", low_memory(), 0);
    fleet.up("web v1 x3 most 1");
    assert_eq!(fleet.shown(), "n1: web.3 | n2: web.2 | n3: web.1");
}

#[test]
fn a_leader_with_a_wrong_clock_is_the_one_with_clock_skew() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    report(&mut fleet, "n2", HostProblems::default(), 3600);
    report(&mut fleet, "n3", HostProblems::default(), 3602);
    let conditions = NodeConditions::new(&fleet.state);
    let nodes = fleet.state.nodes.values();
    let counts: Vec<usize> = nodes.map(|node| conditions.of(node).len()).collect();
    assert_eq!(counts, [1, 0, 0]);
}

#[test]
fn updates_succeed_although_nodes_have_full_disks_that_they_have_not_reported() {
    for (leader, service) in [
        (Leader::Stays, ""),
        (Leader::Changes, "one-by-one"),
        (Leader::Stays, "start-first or-else rollback"),
    ] {
        let mut fleet = Fleet::new("n1\nn2\nn3\nn4");
        fleet.leader = leader;
        fleet.up(&format!("web v1 x4 {service}"));
        fleet.rejecting.extend([("n2", FULL), ("n3", FULL)]);
        for version in ["v2", "v3"] {
            fleet.up(&format!("web {version} x4 {service}"));
            fleet.run(60);
            assert_eq!(fleet.rollout("web").phase, RolloutPhase::Completed);
            assert_eq!(fleet.serving("web").matches(version).count(), 4);
        }
    }
}

#[test]
fn an_update_with_a_host_port_stays_on_its_node_if_the_only_free_one_is_unhealthy() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 host-port 80");
    report(&mut fleet, "n2", full_disk(), 0);
    fleet.up("web v2 host-port 80");
    fleet.run(60);
    assert_eq!(fleet.shown(), "n1: web.1 | n2:");
    assert_eq!(fleet.serving("web"), "1:v2");
}

#[test]
fn a_failure_is_remembered_for_five_minutes() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.rejecting.insert("n1", FULL);
    fleet.up("web v1");
    fleet.rejecting.clear();
    assert_eq!(
        explained(&fleet),
        [format!("n1: shop-web-1 failed here: {FULL}")]
    );
    fleet.up("web v1 x2");
    assert_eq!(fleet.shown(), "n1: | n2: web.1 web.2");
    fleet.wait(300);
    fleet.up("web v1 x3");
    assert_eq!(fleet.shown(), "n1: web.3 | n2: web.1 web.2");
}

#[test]
fn a_container_that_runs_on_other_nodes_leaves_one_that_rejects_it_for_any_reason() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1");
    fleet.rejecting.insert("n2", "cannot reach the registry");
    fleet.up("web v1 x2");
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2:");
}

#[test]
fn a_missing_image_is_not_tried_on_other_nodes() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.fates.insert("v1".into(), Fate::Missing);
    fleet.up("web v1");
    assert_eq!(fleet.shown(), "n1: web.1! | n2: | n3:");
}

#[test]
fn the_replacement_of_a_lost_container_finds_the_node_with_room_immediately() {
    let mut fleet = Fleet::new("n1\nn2\nn3\nn4");
    fleet.up("web v1");
    fleet.rejecting.extend([("n2", FULL), ("n3", FULL)]);
    fleet.down("n1");
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: web.1! | n2: | n3: | n4: web.1");
}

#[test]
fn the_replacement_of_a_lost_container_is_retried_until_its_image_is_back() {
    for policy in ["", "restart always"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("web v1 {policy}"));
        fleet.rejecting.insert("n2", "no node has v1");
        fleet.down("n1");
        fleet.run(300);
        assert_eq!(fleet.serving("web"), "", "{policy}");
        fleet.rejecting.clear();
        fleet.back("n1");
        fleet.run(120);
        assert_eq!(fleet.serving("web"), "1:v1", "{policy}");
    }
}

#[test]
fn a_deployment_while_the_only_image_is_lost_does_not_keep_containers_down() {
    for (before, during, expected) in [
        // The update fails, since no node can create its container.
        ("web v1", "web v2", "1:v1"),
        ("web v1 restart always", "web v2 restart always", "1:v1"),
        ("web v1", "web v1 x2", "1:v1 2:v1"),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(before);
        fleet.rejecting.insert("n2", "no node has the image");
        fleet.down("n1");
        fleet.run(10);
        fleet.up(during);
        fleet.run(60);
        fleet.rejecting.clear();
        fleet.back("n1");
        let now = fleet.now;
        fleet.node("n1", |node| node.status_since = now);
        fleet.run(120);
        assert_eq!(fleet.serving("web"), expected, "{during}");
    }
}

#[test]
fn a_pull_that_fails_just_after_the_image_has_returned_is_retried() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.rejecting.insert("n2", "no node has v1");
    fleet.down("n1");
    fleet.deploy("web v1", Default::default());
    fleet.run(1);
    let task = fleet.state.tasks.values().next().unwrap().clone();
    assert!(task.created_at < task.status.at);
    fleet.rejecting.clear();
    fleet.back("n1");
    fleet.node("n1", |node| node.status_since = task.status.at);
    fleet.run(120);
    assert_eq!(fleet.serving("web"), "1:v1");
}

#[test]
fn a_single_replica_leaves_a_node_on_which_its_image_does_not_fit() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.rejecting.insert("n1", FULL);
    fleet.up("web v1");
    assert_eq!(fleet.shown(), "n1: | n2: web.1");
}

#[test]
fn a_container_without_another_node_starts_when_there_is_room_again() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.rejecting.insert("n2", FULL);
    fleet.up("web v1 global restart always");
    assert_eq!(fleet.serving("web"), "1:v1");
    fleet.rejecting.clear();
    fleet.wait(60);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1");
}

#[test]
fn an_update_that_no_node_has_room_for_keeps_the_old_container_alone() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 restart always volume data");
    fleet.rejecting.insert("n1", FULL);
    fleet.watch();
    fleet.up("web v2 restart always volume data");
    fleet.rejecting.clear();
    fleet.wait(60);
    assert_eq!(fleet.serving("web"), "1:v1");
    assert_eq!(fleet.most_alive["web"], 1);
}

#[test]
fn containers_on_an_unresponsive_node_do_not_count_as_running() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2");
    fleet.node("n2", |node| node.health.is_unresponsive = true);
    fleet.settle();
    let why = why::of(&fleet.state, "shop", "web").unwrap();
    assert_eq!((why.running, why.phase), (1, ServicePhase::Waiting));
    assert_eq!(why.waiting[0].reason, "node n2 is not responding");
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2");
}

#[test]
fn a_node_that_shuts_down_hands_over_what_can_move_and_keeps_the_rest() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data\nlog v1 global\npin v1 on node.hostname==n1\nweb v1 x2");
    let health = HealthReport {
        problems: HostProblems::default(),
        sent_at: fleet.now,
        is_shutting_down: true,
    };
    let shutdown = Report {
        health: Some(health),
        ..Report::default()
    };
    let handover = |fleet: &Fleet| fleet.state.nodes.values().next().unwrap().health.handover;
    fleet.watch();
    fleet.report("n1", &shutdown);
    assert_eq!(handover(&fleet), Some(Handover::InProgress));
    fleet.settle();
    fleet.run(10);
    assert_eq!(handover(&fleet), Some(Handover::Complete));
    assert_eq!(
        fleet.shown(),
        "n1: db.1 log.1 pin.1 | n2: log.2 web.1 web.2"
    );
    assert_eq!((fleet.fewest["web"], fleet.fewest["db"]), (2, 1));
    report(&mut fleet, "n1", HostProblems::default(), 0);
    assert_eq!(handover(&fleet), None);
}

#[test]
fn why_says_how_much_is_missing_on_each_node() {
    let mut fleet = Fleet::new("n1 cpus=2\nn2 cpus=3");
    fleet.up("web v1 cpus 4");
    let each = [
        "n1: needs 4 CPUs, 2 CPUs free",
        "n2: needs 4 CPUs, 3 CPUs free",
    ];
    assert_eq!(explained(&fleet), each);
    assert!(
        fleet
            .shown()
            .contains("2 with insufficient CPU (needs 4 CPUs, 3 CPUs free)")
    );
}
