use wharfie_model::join::Namespace;
use wharfie_model::run::Exit;
use wharfie_model::task::{DesiredState, Fault};
use wharfie_model::time::Timestamp;

use super::{Activity, ended, status};
use crate::host::{ContainerPhase, HostContainer, Observed, StopStage, Stopping};
use crate::plan::shorthand;

/// Checks the status of task 1 of `web`, written as `State: reason`.
#[track_caller]
fn check(desired: DesiredState, host_container: Option<HostContainer>, expected: &str) {
    let task = shorthand::task("web:1", desired);
    let mut observed = Observed::default();
    observed
        .containers
        .extend(host_container.map(|host_container| (task.container.clone(), host_container)));
    let text = status(&task, &observed, Activity::Nothing, Timestamp::EPOCH)
        .map_or("nothing".to_owned(), |status| {
            format!("{:?}: {}", status.state, status.reason)
        });
    assert_eq!(text, expected);
}

fn host_container(task: &str, phase: ContainerPhase) -> Option<HostContainer> {
    Some(HostContainer::new(
        Some(wharfie_model::id::TaskId::new(task)),
        phase,
    ))
}

fn exit(code: i32) -> Exit {
    Exit {
        code,
        oom_killed: false,
        started_at: None,
        finished_at: Timestamp::EPOCH,
        error: None,
        error_code: None,
    }
}

/// Checks the fault of a task with this exit.
#[track_caller]
fn check_fault(exit: Exit, expected: Option<Fault>) {
    let task = shorthand::task("web:1", DesiredState::Running);
    let own = host_container("web:1", ContainerPhase::Released(exit)).unwrap();
    assert_eq!(ended(&task, &own).unwrap().fault, expected);
}

#[test]
fn a_failure_names_the_part_that_failed() {
    let started_at = Some(Timestamp::EPOCH);
    let error = Some("no such table".to_owned());
    let ran = |code| Exit {
        started_at,
        ..exit(code)
    };
    check_fault(ran(0), None);
    check_fault(ran(3), Some(Fault::Program));
    let by_hook = Exit {
        error: error.clone(),
        ..ran(143)
    };
    check_fault(by_hook, Some(Fault::Hook));
    let unstarted = |code| Exit {
        error: error.clone(),
        ..exit(code)
    };
    check_fault(unstarted(127), Some(Fault::Start));
    check_fault(unstarted(125), Some(Fault::Start));
    // The host went down, or the shim was killed.
    check_fault(unstarted(255), Some(Fault::Unknown));
}

/// Checks staleness when `app` joined the network namespace `here` of `vpn`, which now has the
/// namespace `there`.
#[track_caller]
fn check_stale_namespace(here: u64, there: Option<(ContainerPhase, u64)>, expected: bool) {
    let started_at = Timestamp::EPOCH;
    let running = ContainerPhase::Running { pid: 1, started_at };
    let container = |task: &str, phase, network| HostContainer {
        namespaces: [(Namespace::Network, network)].into(),
        ..host_container(task, phase).unwrap()
    };
    let mut task = shorthand::task("app:1", DesiredState::Running);
    let vpn = wharfie_model::id::ContainerId::new("vpn");
    task.joins.insert(Namespace::Network.into(), vpn.clone());
    let mut observed = Observed::default();
    let app = container("app:1", running, here);
    observed.containers.insert(task.container.clone(), app);
    let there = there.map(|(phase, network)| (vpn, container("vpn:1", phase, network)));
    observed.containers.extend(there);
    let status = status(&task, &observed, Activity::Nothing, started_at).unwrap();
    assert_eq!(status.stale_namespace, expected);
}

#[test]
fn a_joined_namespace_is_stale_when_its_owner_has_another_one() {
    let started_at = Timestamp::EPOCH;
    let running = || ContainerPhase::Running { pid: 2, started_at };
    check_stale_namespace(7, Some((running(), 7)), false);
    check_stale_namespace(7, Some((running(), 8)), true);
    // The owner has no namespace yet.
    check_stale_namespace(7, Some((ContainerPhase::Released(exit(1)), 7)), false);
    check_stale_namespace(
        7,
        Some((ContainerPhase::Unadopted { started_at }, 8)),
        false,
    );
    check_stale_namespace(7, None, false);
}

#[test]
fn the_state_of_an_ended_task_follows_from_its_exit() {
    let running = DesiredState::Running;
    check(
        running,
        host_container("web:1", ContainerPhase::Released(exit(0))),
        "Complete: completed",
    );
    check(
        running,
        host_container("web:1", ContainerPhase::Released(exit(3))),
        "Failed: exit code 3",
    );
    check(
        DesiredState::Shutdown,
        host_container("web:1", ContainerPhase::Released(exit(143))),
        "Shutdown: stopped, exit code 143",
    );
    let mut stopped = host_container("web:1", ContainerPhase::Released(exit(0)));
    stopped.as_mut().unwrap().stop = Some(Stopping {
        since: Timestamp::EPOCH,
        signal: None,
        by: StopStage::Signal,
    });
    check(running, stopped, "Shutdown: stopped, exit code 0");
    let oom = Exit {
        oom_killed: true,
        ..exit(137)
    };
    check(
        running,
        host_container("web:1", ContainerPhase::Released(oom)),
        "Failed: out of memory, exit code 137",
    );
}

#[test]
fn exit_is_reported_once_the_container_has_released_its_resources() {
    check(
        DesiredState::Running,
        host_container("web:1", ContainerPhase::Ended(exit(0))),
        "nothing",
    );
    check(
        DesiredState::Shutdown,
        host_container("web:0", ContainerPhase::Ended(exit(0))),
        "nothing",
    );
}

#[test]
fn a_task_that_never_ran_can_end() {
    check(
        DesiredState::Shutdown,
        None,
        "Shutdown: stopped before it was started",
    );
    check(
        DesiredState::Remove,
        host_container("web:1", ContainerPhase::Prepared),
        "Shutdown: stopped before it was started",
    );
    check(
        DesiredState::Shutdown,
        host_container("web:0", ContainerPhase::Released(exit(0))),
        "Shutdown: stopped before it was started",
    );
}

#[test]
fn an_unknown_status_is_not_reported() {
    check(DesiredState::Running, None, "nothing");
    check(
        DesiredState::Running,
        host_container("web:0", ContainerPhase::Released(exit(0))),
        "nothing",
    );
    check(
        DesiredState::Running,
        host_container(
            "web:1",
            ContainerPhase::Unadopted {
                started_at: Timestamp::EPOCH,
            },
        ),
        "nothing",
    );
}
