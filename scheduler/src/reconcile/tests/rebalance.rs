//! Which containers a rebalancing moves, and how a move ends.

mod automatic;
mod outcomes;
mod properties;

use std::time::Duration;

use wharfie_model::node::Availability;
use wharfie_model::operation::Goal;
use wharfie_model::task::{DesiredState, TaskState, TaskStatus};

use super::fleet::{Fate, Fleet, Leader};
use crate::control_plane::command::{Command, Dependents, DeployOptions};
use crate::control_plane::{CommandError, preview_rebalance};
use crate::reconcile::rebalance::{self, MoveState, RebalancePlan};
use crate::state::Change;

/// Deploys a stack on the first node, and then makes the others available.
fn crowded(nodes: &str, file: &str) -> Fleet {
    let mut fleet = Fleet::new(nodes);
    let later: Vec<_> = fleet.state.nodes.keys().skip(1).cloned().collect();
    for node in &later {
        set(&mut fleet, node.as_str(), Availability::Pause);
    }
    fleet.up(file);
    pass_time(&mut fleet, 10);
    for node in &later {
        set(&mut fleet, node.as_str(), Availability::Active);
    }
    fleet.settle();
    fleet.watch();
    fleet
}

fn set(fleet: &mut Fleet, node: &str, availability: Availability) {
    fleet.node(node, |node| node.availability = availability);
}

/// Like [`Fleet::run`], but containers also stop on time.
fn pass_time(fleet: &mut Fleet, seconds: u64) {
    let end = fleet.now.plus(Duration::from_secs(seconds));
    fleet.settle();
    while fleet.now < end {
        fleet.advance(end);
        fleet.settle();
    }
}

fn plan(fleet: &Fleet) -> RebalancePlan {
    preview_rebalance(&fleet.state, &[]).unwrap()
}

fn start(fleet: &mut Fleet) {
    let goal = Goal::Rebalance {
        targets: Vec::new(),
    };
    fleet.command(Command::StartOperation { goal }).unwrap();
}

fn finish(fleet: &mut Fleet) {
    start(fleet);
    pass_time(fleet, 3000);
}

/// `web-3 n2 Done; web-2 n2 Failed: …`
fn outcomes(fleet: &Fleet) -> String {
    let lines = rebalance::moves(&fleet.state).into_iter().map(|it| {
        let line = format!("{} {} {:?}: {}", it.container, it.to, it.state, it.reason);
        line.trim_end_matches(": ").replace("shop-", "")
    });
    Vec::from_iter(lines).join("; ")
}

#[track_caller]
fn check(nodes: &str, file: &str, moves: usize, expected: &str) {
    let mut fleet = crowded(nodes, file);
    let (before, serving) = (fleet.state.tasks_created, fleet.fewest.clone());
    assert_eq!(plan(&fleet).moves.len(), moves, "{:?}", plan(&fleet));
    finish(&mut fleet);
    assert_eq!(fleet.shown(), expected, "{}", outcomes(&fleet));
    assert_eq!(fleet.state.tasks_created - before, moves as u64);
    assert_eq!(fleet.fewest, serving);
    assert_eq!(plan(&fleet).moves, []);
}

/// Checks that the first replica of `web` stays, for a reason that contains this text.
#[track_caller]
fn check_stays(fleet: &Fleet, reason: &str) {
    let plan = plan(fleet);
    let stay = plan.stays.iter().find(|it| it.container.ends_with("web-1"));
    assert!(
        stay.is_some_and(|it| it.reason.contains(reason)),
        "{reason}: {plan:?}"
    );
    assert!(
        plan.moves.iter().all(|it| !it.container.contains("web")),
        "{plan:?}"
    );
}

#[test]
fn moves_the_fewest_replicas() {
    check("n1", "web v1 x3", 0, "n1: web.1 web.2 web.3");
    check("n1\nn2", "web v1", 0, "n1: web.1 | n2:");
    check("n1\nn2", "web v1 x3", 1, "n1: web.1 web.2 | n2: web.3");
    check(
        "n1\nn2\nn3",
        "web v1 x4 start-first",
        2,
        "n1: web.1 web.2 | n2: web.4 | n3: web.3",
    );
    check(
        "n1\nn2",
        "web v1 x2 most 2 port 80",
        1,
        "n1: web.1 | n2: web.2",
    );
}

#[test]
fn the_target_node_learns_that_the_container_replaces_another() {
    let mut fleet = crowded("n1\nn2", "web v1 x2");
    finish(&mut fleet);
    let tasks = fleet.state.tasks.values();
    assert_eq!(tasks.filter(|it| it.replaces.is_some()).count(), 1);
}

#[test]
fn single_replicas_move_only_to_even_out_the_nodes() {
    check("n1\nn2", "api v1\nweb v1", 1, "n1: web.1 | n2: api.1");
    check(
        "n1\nn2",
        "api v1\nweb v1 x2",
        1,
        "n1: api.1 web.1 | n2: web.2",
    );
    check(
        "n1\nn2",
        "db v1 volume data\nweb v1",
        1,
        "n1: db.1 | n2: web.1",
    );
}

#[test]
fn respects_preferences_constraints_and_reservations() {
    check(
        "n1 zone=a\nn2 zone=a\nn3 zone=b",
        "web v1 x4 spread node.labels.zone",
        3,
        "n1: web.1 | n2: web.2 | n3: web.3 web.4",
    );
    check(
        "n1\nn2\nn3",
        "web v1 x3 on node.hostname!=n2",
        1,
        "n1: web.1 web.2 | n2: | n3: web.3",
    );
    check(
        "n1 cpus=4\nn2 cpus=1",
        "web v1 x4 cpus 1",
        1,
        "n1: web.1 web.2 web.3 | n2: web.4",
    );
}

#[test]
fn says_why_a_container_stays() {
    for (file, reason) in [
        (
            "web v1 x2 volume data",
            "the data of volume `shop_data` is there",
        ),
        (
            "web v1 x2 writes /srv/web start-first",
            "bind mount `/srv/web`",
        ),
        ("web v1 x2 one-by-one", "has the order `stop-first`"),
        (
            "web v1 x2 port 8000-8003 start-first",
            "a port only on that node",
        ),
        ("web v1 x2\nvpn v1 x2 inside web", "with shop-vpn-1"),
        (
            "vpn v1 x2\nweb v1 x2 inside vpn start-first",
            "with shop-vpn-1",
        ),
        (
            "web v1 x2 on node.hostname==n1",
            "node n2 cannot take it: does not match",
        ),
        ("web v1 x2 cpus 2", "node n2 cannot take it: needs 2 CPUs"),
    ] {
        check_stays(&crowded("n1 cpus=4\nn2 cpus=1", file), reason);
    }
}

#[test]
fn a_container_with_anonymous_volumes_stays() {
    let mut fleet = crowded("n1\nn2", "web v1 x2");
    fleet.change(|state| {
        let reports = state.tasks.values().map(|task| {
            let status = TaskStatus {
                anonymous_volumes: true,
                ..task.status.clone()
            };
            Change::Observe(task.id.clone(), Box::new(status))
        });
        reports.collect()
    });
    check_stays(&fleet, "anonymous volumes");
}

#[test]
fn an_unhealthy_or_paused_node_gets_nothing() {
    let mut fleet = crowded("n1\nn2", "web v1 x2");
    fleet.node("n2", |node| node.health.host.memory_below = Some(1 << 20));
    check_stays(&fleet, "node n2 cannot take it");
    fleet.node("n2", |node| node.health.host.memory_below = None);
    set(&mut fleet, "n2", Availability::Pause);
    check_stays(&fleet, "node n2 cannot take it: paused");
}

#[test]
fn an_unfinished_update_keeps_all_replicas() {
    let mut fleet = crowded("n1\nn2", "web v1 x4");
    fleet.fates.insert("v2".into(), Fate::Pulls);
    set(&mut fleet, "n2", Availability::Pause);
    fleet.up("web v2 x4");
    set(&mut fleet, "n2", Availability::Active);
    check_stays(&fleet, "unfinished deployment or update");
}

#[test]
fn an_unavailable_replica_keeps_the_others() {
    let mut fleet = crowded("n1\nn2", "web v1 x4 max-unavailable 1");
    crash(&mut fleet, 4);
    fleet.settle();
    check_stays(&fleet, "shop-web-4 is not serving");
}

#[test]
fn only_the_named_services_move() {
    let fleet = crowded("n1\nn2", "api v1 x2\nweb v1 x2");
    let moved = |target: &str| {
        let plan = preview_rebalance(&fleet.state, &[target.to_owned()])?;
        Ok::<_, CommandError>(Vec::from_iter(
            plan.moves.into_iter().map(|it| it.container),
        ))
    };
    assert_eq!(moved("shop/web").unwrap(), ["shop-web-2"]);
    assert_eq!(moved("shop").unwrap(), ["shop-api-2", "shop-web-2"]);
    assert!(moved("shop/wev").is_err() && moved("blog").is_err() && moved("/").is_err());
}

#[test]
fn replicas_move_one_at_a_time_with_the_delay_of_their_updates() {
    let mut fleet = crowded("n1\nn2", "web v1 x4 start-first monitor 5 delay 60");
    start(&mut fleet);
    pass_time(&mut fleet, 30);
    assert_eq!(outcomes(&fleet), "web-4 n2 Done; web-3 n2 Planned");
    // A second command follows the same moves.
    assert_eq!(plan(&fleet).moves.len(), 1);
    finish(&mut fleet);
    assert_eq!(outcomes(&fleet), "web-4 n2 Done; web-3 n2 Done");
    assert_eq!((fleet.fewest["web"], fleet.most_alive["web"]), (4, 5));
}

#[test]
fn the_old_container_keeps_serving_if_the_new_one_fails() {
    let rejects: fn(&mut Fleet) = |fleet| fleet.rejecting.extend([("n2", "no such image")]);
    let crashes: fn(&mut Fleet) = |fleet| fleet.fails_on("web", "n2");
    let hangs: fn(&mut Fleet) = |fleet| fleet.fates.extend([("v1".to_owned(), Fate::Hangs)]);
    for (fault, reason) in [
        (rejects, "no such image"),
        (crashes, "Failed"),
        (hangs, "the new container did not begin to serve in time"),
    ] {
        let mut fleet = crowded("n1\nn2", "web v1 x4 restart always");
        fleet.leader = Leader::Changes;
        let before = fleet.state.tasks.clone();
        fault(&mut fleet);
        finish(&mut fleet);
        assert_eq!(
            outcomes(&fleet),
            format!("web-4 n2 Failed: {reason}; web-3 n2 Canceled: web-4 has failed there")
        );
        assert!(fleet.state.tasks == before, "{}", fleet.details());
        assert_eq!(fleet.state.tasks_created, 5);
    }
}

#[test]
fn a_new_container_that_exits_with_code_0_does_not_take_over() {
    let mut fleet = crowded("n1\nn2", "web v1 x2 start-first monitor 5");
    start(&mut fleet);
    fleet.settle();
    let new = fleet.state.tasks.values().next_back().unwrap().id.clone();
    let status = Box::new(TaskStatus::new(
        TaskState::Complete,
        fleet.now,
        "exit code 0",
    ));
    fleet.change(|_| vec![Change::Observe(new, status)]);
    pass_time(&mut fleet, 60);
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2:");
}

#[test]
fn a_user_can_retry_a_node_that_has_failed() {
    let mut fleet = crowded("n1\nn2", "web v1 x2");
    fleet.rejecting.insert("n2", "no such image");
    start(&mut fleet);
    fleet.settle();
    let failed = |fleet: &Fleet| {
        fleet
            .state
            .service_named("shop", "web")
            .unwrap()
            .failed_targets()
            .count()
    };
    assert_eq!(failed(&fleet), 1);
    fleet.rejecting.clear();
    finish(&mut fleet);
    assert_eq!(
        (&*fleet.shown(), failed(&fleet)),
        ("n1: web.1 | n2: web.2", 0)
    );
}

/// Makes the oldest running container of a slot fail.
fn crash(fleet: &mut Fleet, slot: u32) {
    let task = (fleet.state.tasks.values())
        .find(|it| it.slot == slot && it.status.state == TaskState::Running);
    let Some(id) = task.map(|it| it.id.clone()) else {
        return;
    };
    let status = Box::new(TaskStatus::new(TaskState::Failed, fleet.now, "crashed"));
    fleet.change(|_| vec![Change::Observe(id, status)]);
}

#[test]
fn a_service_recovers_from_an_interruption_at_any_step_of_a_move() {
    const FILE: &str = "web v1 x4 restart always";
    fn stop_and_start(fleet: &mut Fleet) {
        let (stack, services) = ("shop".to_owned(), Vec::new());
        let stop = Command::StopServices {
            stack: stack.clone(),
            services: services.clone(),
            grace_seconds: None,
        };
        fleet.command(stop).unwrap();
        fleet.turn();
        fleet
            .command(Command::StartServices { stack, services })
            .unwrap();
    }
    fn restart(fleet: &mut Fleet) {
        let restart = Command::RestartServices {
            stack: "shop".into(),
            services: Vec::new(),
            grace_seconds: None,
            dependents: Dependents::Restart,
        };
        fleet.command(restart).unwrap();
    }
    type Interruption = fn(&mut Fleet);
    let all = "1:v1 2:v1 3:v1 4:v1";
    let cases: [(Interruption, &str); 9] = [
        (|fleet| fleet.down("n1"), all),
        (|fleet| fleet.down("n2"), all),
        (|fleet| fleet.drain("n1"), all),
        (|fleet| fleet.drain("n2"), all),
        (|fleet| crash(fleet, 4), all),
        (stop_and_start, all),
        (restart, all),
        (|fleet| fleet.scale("web", 3), "1:v1 2:v1 3:v1"),
        (
            |fleet| fleet.deploy(&FILE.replace("v1", "v2"), DeployOptions::default()),
            "1:v2 2:v2 3:v2 4:v2",
        ),
    ];
    for (number, (interrupt, serving)) in cases.into_iter().enumerate() {
        for turns in 0..10 {
            let mut fleet = crowded("n1\nn2", FILE);
            start(&mut fleet);
            for _ in 0..turns {
                if !fleet.turn() {
                    fleet.now = fleet.now.plus(Duration::from_secs(1));
                }
            }
            interrupt(&mut fleet);
            pass_time(&mut fleet, 120);
            let context = format!(
                "case {number}, turn {turns}: {}{}",
                outcomes(&fleet),
                fleet.details()
            );
            assert_eq!(fleet.serving("web"), serving, "{context}");
            let wanted =
                (fleet.state.tasks.values()).filter(|it| it.desired <= DesiredState::Running);
            assert_eq!(wanted.count(), serving.split(' ').count(), "{context}");
            assert!(
                fleet.state.services.values().all(|it| !it.is_rebalancing()),
                "{context}"
            );
        }
    }
}

#[test]
fn a_planned_move_is_canceled_if_its_target_no_longer_accepts_it() {
    let mut fleet = crowded("n1\nn2", "web v1 x2");
    start(&mut fleet);
    set(&mut fleet, "n2", Availability::Pause);
    fleet.settle();
    assert_eq!(
        outcomes(&fleet),
        "web-2 n2 Canceled: node n2 cannot take it: paused"
    );
    assert_eq!(rebalance::moves(&fleet.state)[0].state, MoveState::Canceled);
}
