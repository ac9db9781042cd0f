//! Tests restart policies and their backoff.

use std::time::Duration;

use wharfie_model::restart::{NextRun, decide, is_backing_off};
use wharfie_model::service::RestartCondition::{self, Always, Never, OnFailure, UnlessStopped};
use wharfie_model::service::RestartPolicy;
use wharfie_model::task::TaskState::{self, Complete, Failed, Rejected, Shutdown};
use wharfie_model::task::{HealthStatus, Task, TaskStatus};
use wharfie_model::task_report::{OfflineRestart, Report, RestartCount};
use wharfie_model::time::Timestamp;

use crate::control_plane::Input;
use crate::control_plane::tests::world::{Fate, World, node};

/// Builds a task that ended after `ran` seconds, with the given counters.
fn ended(state: TaskState, ran: u64, restarts: u32, failures: u32) -> Task {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let task = world.plane.state().tasks.values().next().unwrap();
    let mut task = (**task).clone();
    let start = Timestamp::from_nanos(0);
    let end = start.plus(Duration::from_secs(ran));
    task.status = TaskStatus {
        started_at: Some(start),
        finished_at: Some(end),
        ..TaskStatus::new(state, end, "ended")
    };
    task.restarts = restarts;
    task.failures = failures;
    task
}

#[track_caller]
fn check(condition: RestartCondition, max_attempts: u32, task: &Task, expected: &str) {
    let policy = RestartPolicy {
        condition,
        max_attempts,
        ..RestartPolicy::default()
    };
    let tally = RestartCount {
        restarts: task.restarts,
        failures: task.failures,
    };
    let next = match decide(&policy, &task.status, tally) {
        None => "stays".to_owned(),
        Some(NextRun {
            failures,
            start_after,
        }) => {
            let end = task.status.finished_at.unwrap();
            format!("{failures} in a row, after {:?}", start_after.since(end))
        }
    };
    assert_eq!(next, expected);
}

#[test]
fn the_condition_depends_on_how_the_run_ended() {
    let first = "1 in a row, after 100ms";
    check(Never, 0, &ended(Failed, 0, 0, 0), "stays");
    check(OnFailure, 0, &ended(Complete, 0, 0, 0), "stays");
    check(OnFailure, 0, &ended(Shutdown, 0, 0, 0), "stays");
    check(OnFailure, 0, &ended(Failed, 0, 0, 0), first);
    check(Always, 0, &ended(Complete, 0, 0, 0), first);
    check(UnlessStopped, 0, &ended(Shutdown, 0, 0, 0), first);
}

#[test]
fn the_backoff_doubles_up_to_a_minute_and_resets_after_a_successful_run() {
    check(
        Always,
        0,
        &ended(Failed, 1, 3, 3),
        "4 in a row, after 800ms",
    );
    check(
        Always,
        0,
        &ended(Failed, 1, 9, 9),
        "10 in a row, after 51.2s",
    );
    check(
        Always,
        0,
        &ended(Failed, 1, 40, 40),
        "41 in a row, after 60s",
    );
    check(
        Always,
        0,
        &ended(Failed, 10, 40, 40),
        "1 in a row, after 100ms",
    );
}

#[test]
fn the_window_defines_a_successful_run() {
    let policy = RestartPolicy {
        condition: OnFailure,
        max_attempts: 2,
        window: Duration::from_secs(3),
        ..RestartPolicy::default()
    };
    let tally = RestartCount {
        restarts: 7,
        failures: 2,
    };
    let after = |ran| decide(&policy, &ended(Failed, ran, 0, 0).status, tally);
    assert_eq!(after(2), None, "two attempts in a row were not enough");
    assert_eq!(after(3).map(|next| next.failures), Some(1));
}

/// Makes a service unhealthy, and checks the node's actions.
#[track_caller]
fn check_unhealthy(shorthand: &str, trace: &str, tasks: &str) {
    let mut world = World::new();
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    world.up(shorthand).unwrap();
    world.settle();
    world.take_trace();
    world.fate("web", Fate::Health(HealthStatus::Unhealthy));
    world.round();
    world.round();
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    world.wait(Duration::from_secs(1));
    world.settle();
    assert_eq!(world.take_trace(), trace);
    assert_eq!(world.tasks(), tasks);
}

#[test]
fn restarts_unhealthy_containers_by_their_policy() {
    check_unhealthy(
        "web v1 restart always",
        "stop shop-web-1 | prepare shop-web-1 | start shop-web-1",
        "web.1 running",
    );
    check_unhealthy("web v1", "", "web.1 running");
}

#[test]
fn respects_max_attempts() {
    check(
        OnFailure,
        3,
        &ended(Failed, 0, 2, 2),
        "3 in a row, after 400ms",
    );
    check(OnFailure, 3, &ended(Failed, 0, 3, 3), "stays");
}

#[test]
fn retries_a_rejected_container_only_if_it_ran_before() {
    check(Always, 0, &ended(Rejected, 0, 0, 0), "stays");
    check(
        Always,
        0,
        &ended(Rejected, 0, 1, 1),
        "2 in a row, after 200ms",
    );
}

/// Reports restarts that the node performed without a manager.
fn report_offline_restarts(world: &mut World, tally: RestartCount) {
    let task = world.assignment.tasks[0].clone();
    let status = TaskStatus {
        pid: Some(4711),
        ..world.plane.state().tasks[&task.id].status.clone()
    };
    let report = Report {
        tasks: vec![(task.id.clone(), status)],
        offline_restarts: vec![OfflineRestart {
            task: task.id.clone(),
            tally,
        }],
        ..Report::default()
    };
    world.input(Input::Report {
        node: node(),
        report,
    });
}

#[test]
fn counts_offline_restarts() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    let tally = RestartCount {
        restarts: 5,
        failures: 5,
    };
    report_offline_restarts(&mut world, tally);
    let tasks: Vec<_> = world.plane.state().tasks.values().cloned().collect();
    assert_eq!(tasks.len(), 1);
    let task = tasks[0].clone();
    assert_eq!((task.restarts, task.failures), (5, 5));
    assert_eq!(task.status.pid, Some(4711));
    assert_eq!(world.assignment.tasks[0].restarts, 5);

    let name = task.name.clone();
    world.crash(&name, 1);
    let last = world.plane.state().tasks.values().next_back().unwrap();
    assert_eq!((last.restarts, last.failures), (6, 6));
    // An older tally changes nothing.
    report_offline_restarts(&mut world, RestartCount::default());
    let last = world.plane.state().tasks.values().next_back().unwrap();
    assert_eq!(last.restarts, 6);
}

#[test]
fn ignores_a_backoff_beyond_the_maximum() {
    let policy = RestartPolicy::default();
    let at = |seconds| Timestamp::EPOCH.plus(Duration::from_secs(seconds));
    assert!(is_backing_off(&policy, at(1010), at(1000)));
    assert!(!is_backing_off(&policy, at(1000), at(1000)));
    assert!(!is_backing_off(&policy, at(999), at(1000)));
    assert!(!is_backing_off(&policy, at(4600), at(1000)), "an hour");
    let slow = RestartPolicy {
        delay: Duration::from_secs(7200),
        ..policy
    };
    assert!(
        is_backing_off(&slow, at(4600), at(1000)),
        "within the policy's delay"
    );
}

/// `app` shares the network of `vpn`, which was restarted: the node reports a stale namespace.
#[track_caller]
fn check_stale_namespace(app: &str, expected: &str) {
    let mut world = World::new();
    world
        .up(&format!("vpn v1 restart always\napp v1 inside vpn {app}"))
        .unwrap();
    world.settle();
    world.take_trace();
    let mut tasks = world.assignment.tasks.iter();
    let task = tasks.find(|task| task.service == "app").unwrap().clone();
    let status = TaskStatus {
        stale_namespace: true,
        ..world.plane.state().tasks[&task.id].status.clone()
    };
    world.say(&task, status);
    world.settle();
    assert_eq!(world.take_trace(), expected);
    assert_eq!(world.tasks(), "app.1 running, vpn.1 running");
}

#[test]
fn restarts_containers_with_a_stale_namespace() {
    let again = "stop shop-app-1 | prepare shop-app-1 | start shop-app-1";
    check_stale_namespace("", again);
    check_stale_namespace("restart always", again);
}
