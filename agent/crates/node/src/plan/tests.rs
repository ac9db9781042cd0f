use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::assignment::{AssignedTask, AssignedVolume, Assignment};
use wharfie_model::container::{ContainerSpec, Hook, Mount, MountSource};
use wharfie_model::id::{ContainerId, NetworkId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::task::{DRAIN_TIMEOUT, DesiredState, StopRequest};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::VolumeSpec;

use super::{AssignmentSource, Wanted, plan, shorthand};
use crate::host::{
    ContainerPhase, Draining, Hooks, HostContainer, Observed, Op, StopStage, Stopping,
};

/// Sets up a scenario and checks the planned steps. `wanted` is a line of tasks such as
/// `web:2=running` (task 2 of container `web`), and `current` is a line such as `web:1=ended`. Both
/// may name networks (`net`) and volumes (`vol`, `vol=remove`).
#[track_caller]
fn check(wanted: &str, current: &str, expected: &str) {
    check_at(0, wanted, current, expected);
}

#[track_caller]
fn check_at(seconds: u64, wanted: &str, current: &str, expected: &str) {
    check_on(
        AssignmentSource::Manager,
        seconds,
        wanted,
        current,
        expected,
    );
}

#[track_caller]
fn check_on(source: AssignmentSource, seconds: u64, wanted: &str, current: &str, expected: &str) {
    let wanted = Wanted::new(Arc::new(draw_assignment(wanted)), source);
    let plan = plan(&wanted, &draw_observed(current), second(seconds));
    let mut steps: Vec<String> = plan.steps.iter().map(|step| name(&step.op)).collect();
    steps.extend(
        plan.wake_at
            .map(|at| format!("wake at {}", at.as_nanos() / 1_000_000_000)),
    );
    assert_eq!(steps.join(", "), expected);
}

fn second(n: u64) -> Timestamp {
    Timestamp::from_nanos(n * 1_000_000_000)
}

fn name(op: &Op) -> String {
    match op {
        Op::EnsureNetwork(network) => format!("make {}", network.name),
        Op::RemoveNetwork(id) => format!("remove {id}"),
        Op::EnsureVolume(spec) => format!("make {}", spec.name),
        Op::RemoveVolume(name) => format!("remove {name}"),
        Op::Prepare(run) => format!("prepare {}", run.task.id),
        Op::Start(run) => format!("start {}", run.task.id),
        Op::Adopt(run) => format!("adopt {}", run.task.id),
        Op::Reconnect(run) => format!("reconnect {}", run.task.id),
        Op::Signal { container, signal } => {
            format!(
                "signal {container}{}",
                signal
                    .as_deref()
                    .map(|s| format!(" {s}"))
                    .unwrap_or_default()
            )
        }
        Op::PostStart(run) => format!("post-start {}", run.task.id),
        Op::PreStop { run, .. } => format!("pre-stop {}", run.task.id),
        Op::Drain { container, .. } => format!("drain {container}"),
        Op::Kill(container) => format!("kill {container}"),
        Op::Release(container) => format!("release {container}"),
        Op::Remove { container, .. } => format!("remove {container}"),
    }
}

fn draw_assignment(shorthand: &str) -> Assignment {
    let mut assignment = Assignment::default();
    for word in shorthand.split_whitespace() {
        let (left, right) = word.split_once('=').unwrap_or((word, ""));
        match (left, right) {
            ("net", _) => assignment.networks.push(shorthand::network("net")),
            ("vol", "external") => assignment.volumes.push(AssignedVolume {
                spec: VolumeSpec {
                    name: "vol".into(),
                    external: true,
                    ..VolumeSpec::default()
                },
                remove: false,
                must_exist: false,
            }),
            ("vol", state) => assignment.volumes.push(AssignedVolume {
                spec: VolumeSpec {
                    name: if state == "renamed" { "back" } else { "vol" }.into(),
                    set_aside_from: (state == "renamed").then(|| "vol".into()),
                    ..VolumeSpec::default()
                },
                remove: state == "remove",
                must_exist: matches!(state, "created" | "renamed"),
            }),
            (left, state) => assignment.tasks.push(Arc::new(draw_words(left, state))),
        }
    }
    if assignment.networks.is_empty() {
        return assignment;
    }
    for task in &mut assignment.tasks {
        Arc::make_mut(task)
            .interfaces
            .push(shorthand::interface("net"));
    }
    assignment
}

fn draw_words(left: &str, state: &str) -> AssignedTask {
    let (state, start_after) = state.split_once('@').unwrap_or((state, "0"));
    let (state, request) = state
        .split_once('!')
        .map_or((state, None), |(state, request)| (state, Some(request)));
    let desired = match state {
        "ready" => DesiredState::Ready,
        "running" => DesiredState::Running,
        "shutdown" => DesiredState::Shutdown,
        "remove" => DesiredState::Remove,
        other => panic!("no such desired state: {other}"),
    };
    let stop = request.map(|request| {
        let is_signal = request != "drain" && request.parse::<i64>().is_err();
        StopRequest {
            signal: is_signal.then(|| request.to_owned()),
            grace_seconds: request.parse().ok(),
            drain: (request == "drain").then_some(DRAIN_TIMEOUT),
            ..StopRequest::default()
        }
    });
    AssignedTask {
        stop,
        start_after: second(start_after.parse().unwrap()),
        ..shorthand::task(left, desired)
    }
}

fn draw_observed(shorthand: &str) -> Observed {
    let mut observed = Observed::default();
    for word in shorthand.split_whitespace() {
        let (left, state) = word.split_once('=').unwrap_or((word, ""));
        match (left, state) {
            ("net" | "bridge", state) => {
                let made = (state != "unadopted").then(|| Arc::new(shorthand::network(left)));
                observed.networks.insert(NetworkId::new(left), made);
            }
            ("balancers", generation) => {
                observed.balancers_applied = (0, generation.parse().unwrap());
            }
            ("vol", state) => {
                let described = (state != "damaged").then(VolumeSpec::default);
                observed.volumes.insert("vol".into(), described);
            }
            (left, state) => {
                let container = left.split(':').next().unwrap();
                let current = draw_container(left, state);
                observed
                    .containers
                    .insert(ContainerId::new(container), current);
            }
        }
    }
    observed
}

fn draw_container(left: &str, state: &str) -> HostContainer {
    let exit = Exit {
        code: 0,
        oom_killed: false,
        started_at: None,
        finished_at: second(0),
        error: None,
        error_code: None,
    };
    let (state, stop) = state
        .split_once('!')
        .map_or((state, None), |(state, stop)| (state, Some(stop)));
    let phase = match state {
        "unprepared" => ContainerPhase::Unprepared,
        "prepared" => ContainerPhase::Prepared,
        "unadopted" => ContainerPhase::Unadopted {
            started_at: second(0),
        },
        "running" | "unconnected" | "draining" | "drained" => ContainerPhase::Running {
            pid: 7,
            started_at: second(0),
        },
        "ended" => ContainerPhase::Ended(exit),
        "released" => ContainerPhase::Released(exit),
        "rejected" => ContainerPhase::Rejected {
            reason_code: None,
            reason: "no such image".into(),
            at: second(0),
        },
        other => panic!("no such phase: {other}"),
    };
    let mut current = HostContainer::new(Some(TaskId::new(left)), phase);
    current.networks = (state == "unconnected").then(BTreeSet::new);
    // The container was removed from the balancers in assignment 5.
    current.draining = state.starts_with("drain").then(|| Draining {
        listened_on: None,
        since: second(0),
        left_at: (0, 5),
        is_idle: false,
        is_over: state == "drained",
    });
    current.stop = stop.map(|stop| Stopping {
        since: second(0),
        signal: stop.starts_with("SIG").then(|| stop.to_owned()),
        by: match stop {
            "signal_failed" => StopStage::NotSent,
            "killed" => StopStage::Kill,
            _ => StopStage::Signal,
        },
    });
    current
}

#[test]
fn a_container_is_prepared_and_then_started() {
    check("web:1=running", "", "prepare web:1");
    check("web:1=ready", "", "prepare web:1");
    check("web:1=ready", "web:1=prepared", "");
    check("web:1=running", "web:1=prepared", "start web:1");
    check("web:1=running", "web:1=running", "");
    check("web:1=running", "web:1=unprepared", "prepare web:1");
}

#[test]
fn a_start_waits_for_its_network_and_its_time() {
    check("net web:1=running", "", "make net, prepare web:1");
    check("net web:1=running", "web:1=prepared", "make net");
    check(
        "net web:1=running",
        "net=unadopted web:1=prepared",
        "make net",
    );
    check("net web:1=running", "net web:1=prepared", "start web:1");
    check_at(4, "web:1=running@5", "web:1=prepared", "wake at 5");
    check_at(5, "web:1=running@5", "web:1=prepared", "start web:1");
}

#[test]
fn a_running_container_is_connected_to_its_new_networks() {
    let wanted = "net web:1=running";
    check(wanted, "net web:1=unconnected", "reconnect web:1");
    check(wanted, "web:1=unconnected", "make net");
    check("web:1=running", "web:1=unconnected", "");
    // An assignment on disk may be older than the container's networks.
    let disk = AssignmentSource::Disk;
    check_on(disk, 0, wanted, "net web:1=unconnected", "");
}

#[test]
fn a_failed_task_is_not_retried_without_a_new_one() {
    check("web:1=running", "web:1=rejected", "");
    check("web:2=running", "web:1=rejected", "prepare web:2");
    check_at(4, "web:2=running@5", "web:1=rejected", "wake at 5");
    check_at(5, "web:2=running@5", "web:1=rejected", "prepare web:2");
    check("web:1=running", "web:1=released", "");
    check_at(4, "web:2=running@5", "web:1=released", "prepare web:2");
    check("web:2=running", "web:1=released", "prepare web:2");
}

#[test]
fn a_stop_sends_the_signal_and_kills_after_the_grace_period() {
    check("web:1=shutdown", "web:1=running", "signal web");
    check(
        "web:1=shutdown!SIGINT",
        "web:1=running",
        "signal web SIGINT",
    );
    check_at(9, "web:1=shutdown", "web:1=running!asked", "wake at 10");
    check_at(10, "web:1=shutdown", "web:1=running!asked", "kill web");
    check_at(99, "web:1=shutdown", "web:1=running!killed", "");
    let signal_failed = "web:1=running!signal_failed";
    check_at(9, "web:1=shutdown", signal_failed, "signal web, wake at 10");
    check_at(10, "web:1=shutdown", signal_failed, "kill web");
    check_at(999, "web:1=shutdown!-1", signal_failed, "signal web");
    check_at(3, "web:1=shutdown!3", "web:1=running!asked", "kill web");
    check_at(999, "web:1=shutdown!-1", "web:1=running!asked", "");
}

#[test]
fn another_signal_is_sent_once() {
    let asked = "web:1=running!asked";
    check("web:1=shutdown!SIGKILL", asked, "signal web SIGKILL");
    check(
        "web:1=shutdown!SIGKILL",
        "web:1=running!SIGTERM",
        "signal web SIGKILL",
    );
    check_at(
        1,
        "web:1=shutdown!SIGKILL",
        "web:1=running!SIGKILL",
        "wake at 10",
    );
}

#[test]
fn the_old_task_ends_before_the_new_one_is_prepared() {
    check("web:2=running", "web:1=running", "signal web");
    check("web:2=running", "web:1=ended", "release web");
    check("web:2=running", "web:1=released", "prepare web:2");
}

#[test]
fn exited_container_is_released_and_kept_until_its_removal() {
    check("web:1=running", "web:1=ended", "release web");
    check("web:1=shutdown", "web:1=ended", "release web");
    check("web:1=shutdown", "web:1=released", "");
    check("web:1=remove", "web:1=running", "signal web");
    check("web:1=remove", "web:1=ended", "release web");
    check("web:1=remove", "web:1=released", "remove web");
    check("web:1=remove", "web:1=prepared", "remove web");
    check("web:1=remove", "", "");
    check("web:1=shutdown", "", "");
}

#[test]
fn after_a_restart_the_node_adopts_running_containers_and_removes_orphans() {
    check("web:1=running", "web:1=unadopted", "adopt web:1");
    check(
        "net web:1=running",
        "net=unadopted web:1=unadopted",
        "make net",
    );
    check("web:1=shutdown", "web:1=unadopted", "signal web");
    check("web:1=remove", "web:1=unadopted", "signal web");
    check("web:2=running", "web:1=unadopted", "signal web");
    check("", "web:1=unadopted", "signal web");
    check("", "web:1=ended", "release web");
    check("", "web:1=unprepared", "remove web");
}

#[test]
fn container_is_drained_once_no_balancer_routes_to_it_and_then_stopped() {
    let wanted = "net web:1=shutdown!drain";
    check(wanted, "net balancers=4 web:1=draining", "wake at 5");
    check(wanted, "net balancers=5 web:1=draining", "drain web");
    check(wanted, "net balancers=5 web:1=drained", "signal web");
    // A node that does not apply its assignments only delays the others briefly.
    check_at(5, wanted, "net balancers=4 web:1=draining", "drain web");
    // The user wants it to stop immediately.
    check("net web:1=shutdown", "net web:1=draining", "signal web");
    check(
        "net web:1=remove!KILL",
        "net web:1=draining",
        "signal web KILL",
    );
}

#[test]
fn a_network_is_removed_when_no_container_is_connected() {
    check("", "net", "remove net");
    check("", "net web:1=running", "signal web");
    check("", "net web:1=ended", "release web");
    check("", "net web:1=released", "remove net, remove web");
}

#[test]
fn the_default_network_stays_until_the_node_restarts() {
    check("", "bridge", "");
    check("", "bridge=unadopted", "remove bridge");
}

#[test]
fn a_volume_is_removed_only_on_request() {
    check("vol", "", "make vol");
    check("vol", "vol", "");
    check("vol", "vol=damaged", "make vol");
    check("vol=remove", "vol=damaged", "remove vol");
    check("", "vol", "");
    check("vol=remove", "vol", "remove vol");
    check("vol=remove", "", "");
    check("vol=external", "", "");
}

#[test]
fn data_is_taken_back_only_if_it_is_there() {
    check("vol=renamed", "vol", "make back");
    check("vol=renamed", "", "");
}

#[test]
fn a_volume_that_has_disappeared_is_not_created_again() {
    check("vol=created", "", "");
    check("vol=created", "vol=damaged", "make vol");
}

#[test]
fn a_container_creates_only_a_volume_that_the_cluster_expects() {
    for (volume, is_created) in [
        ("vol", true),
        ("", false),
        ("vol=remove", false),
        ("vol=created", false),
    ] {
        let mut assignment = draw_assignment(&format!("web:1=running {volume}"));
        let source = MountSource::Volume {
            name: "vol".into(),
            no_copy: false,
            subpath: None,
        };
        Arc::make_mut(&mut assignment.tasks[0]).spec = Arc::new(ContainerSpec {
            mounts: vec![Mount {
                target: "/data".into(),
                read_only: false,
                source,
            }],
            ..ContainerSpec::default()
        });
        let wanted = Wanted::new(Arc::new(assignment), AssignmentSource::Manager);
        let steps = plan(&wanted, &draw_observed(""), second(0)).steps;
        let creates = steps.iter().any(|step| match &step.op {
            Op::Prepare(run) => !run.volumes.is_empty(),
            op => matches!(op, Op::EnsureVolume(_)),
        });
        assert_eq!(creates, is_created, "{volume}");
    }
}

#[test]
fn deletes_nothing_because_of_an_assignment_from_disk() {
    let check = |wanted: &str, current: &str, expected: &str| {
        check_on(AssignmentSource::Disk, 0, wanted, current, expected);
    };
    check(
        "web:1=running",
        "web:1=released db:7=running net=unadopted",
        "",
    );
    check("web:1=running", "", "prepare web:1");
    check("web:1=shutdown", "web:1=running", "signal web");
    check("web:1=remove", "web:1=released", "");
    check("web:1=running", "web:2=running", "");
    check("web:1=running", "web:2=released", "");
    check("web:2=running", "web:1=running", "signal web");
    check("vol=remove", "vol", "");
}

/// Checks the steps when container `web` runs its task 1, which has lifecycle hooks in the state
/// `hooks`.
#[track_caller]
fn check_hooks(wanted: &str, hooks: Hooks, expected: &str) {
    let hook = Hook {
        command: vec!["true".into()],
        ..Hook::default()
    };
    let mut assignment = draw_assignment(wanted);
    let spec = ContainerSpec {
        post_start: vec![hook.clone()],
        pre_stop: vec![hook],
        ..ContainerSpec::default()
    };
    for task in &mut assignment.tasks {
        Arc::make_mut(task).spec = Arc::new(spec.clone());
    }
    let mut observed = draw_observed("web:1=running");
    for current in observed.containers.values_mut() {
        current.hooks = hooks.clone();
    }
    let wanted = Wanted::new(Arc::new(assignment), AssignmentSource::Manager);
    let plan = plan(&wanted, &observed, second(0));
    let steps: Vec<String> = plan.steps.iter().map(|step| name(&step.op)).collect();
    assert_eq!(steps.join(", "), expected);
}

#[test]
fn hooks_run_after_a_start_and_before_a_stop_but_not_before_a_kill() {
    let failed = || Hooks::Failed("no".into());
    check_hooks("web:1=running", Hooks::AfterStart, "post-start web:1");
    check_hooks("web:1=running", Hooks::Idle, "");
    check_hooks("web:1=running", failed(), "signal web");
    check_hooks("web:1=shutdown", Hooks::AfterStart, "pre-stop web:1");
    check_hooks("web:1=remove", Hooks::Idle, "pre-stop web:1");
    check_hooks("web:2=running", Hooks::Idle, "pre-stop web:2");
    check_hooks("web:1=shutdown", Hooks::BeforeStop, "signal web");
    check_hooks("web:1=shutdown", failed(), "signal web");
    check_hooks("web:1=shutdown!KILL", Hooks::Idle, "signal web KILL");
    check_hooks("web:1=shutdown!0", Hooks::Idle, "signal web");
}
