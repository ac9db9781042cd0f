//! Derives the status of a task: a pure function of the assignment and the observed state.

use std::collections::BTreeSet;

use wharfie_model::assignment::AssignedTask;
use wharfie_model::container::Sibling;
use wharfie_model::id::ContainerId;
use wharfie_model::join::Namespace;
use wharfie_model::reason::ReasonCode;
use wharfie_model::run::Exit;
use wharfie_model::task::{DesiredState, Fault, TaskState, TaskStatus};
use wharfie_model::time::Timestamp;
use wharfie_model::unclean_stop::StopProblem;

use crate::host::{ContainerPhase, Hooks, HostContainer, Observed, Op, StopStage};
use crate::plan::{stop_grace, stop_timeout, waits_for};

/// The in-flight operation on a task's container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Nothing,
    Preparing,
    Starting,
    /// The `post_start` hooks are running.
    PostStart,
    /// The container's open connections are being drained.
    Draining,
    /// The `pre_stop` hooks are running.
    PreStop,
}

impl Activity {
    pub fn of(op: &Op) -> Self {
        match op {
            Op::Prepare(_) => Self::Preparing,
            Op::Start(_) => Self::Starting,
            Op::PostStart(_) => Self::PostStart,
            Op::Drain { .. } => Self::Draining,
            Op::PreStop { .. } => Self::PreStop,
            _ => Self::Nothing,
        }
    }
}

/// Returns a task's status, or `None` if the last reported status still holds.
pub fn status(
    task: &AssignedTask,
    observed: &Observed,
    activity: Activity,
    now: Timestamp,
) -> Option<TaskStatus> {
    let current = observed.containers.get(&task.container);
    let own = current.filter(|current| current.task.as_ref() == Some(&task.id));
    match activity {
        Activity::Preparing => {
            return Some(TaskStatus::new(
                TaskState::Preparing,
                now,
                format!("preparing {}", task.spec.image),
            ));
        }
        // The program may write before the next report, and `Ready` may never have been sent.
        Activity::Starting => {
            return Some(TaskStatus {
                image_id: own.and_then(|own| own.image_id.as_deref().map(Into::into)),
                anonymous_volumes: own.is_some_and(|own| own.anonymous_volumes),
                anonymous_mounts: own.and_then(|own| own.anonymous_mounts.clone()),
                ..TaskStatus::new(TaskState::Starting, now, "starting")
            });
        }
        Activity::Nothing | Activity::PostStart | Activity::Draining | Activity::PreStop => {}
    }
    if task.is_held && current.is_none() && task.desired <= DesiredState::Running {
        return Some(TaskStatus::new(
            TaskState::Pending,
            now,
            "its node no longer has it",
        ));
    }
    let Some(own) = own else {
        let holds_resources = current.is_some_and(|current| {
            current.phase.is_alive() || matches!(current.phase, ContainerPhase::Ended(_))
        });
        let is_over = task.desired >= DesiredState::Shutdown && !holds_resources;
        return is_over
            .then(|| TaskStatus::new(TaskState::Shutdown, now, "stopped before it was started"));
    };
    let mut status = of_phase(task, own, observed, now)?;
    status.image_id = own.image_id.as_deref().map(Into::into);
    status.anonymous_volumes = own.anonymous_volumes;
    status.anonymous_mounts.clone_from(&own.anonymous_mounts);
    status.borrowed_volumes.clone_from(&own.borrowed_volumes);
    status.ports.clone_from(&own.ports);
    status.listened_on = own.draining.as_ref().and_then(|it| it.listened_on.clone());
    let missing_interface = missing_interface(task, own);
    status.warnings = (own.warnings.iter().cloned())
        .chain(missing_interface)
        .collect();
    status.stale_namespace = status.stale_namespace
        || status.state == TaskState::Running
            && (has_stale_namespace(task, own, observed) || has_stale_volumes(task, own, observed));
    if let Some((_, at)) = own.exiting.as_ref().filter(|(run, _)| *run == task.id) {
        status.finished_at = status.finished_at.map(|reported| reported.min(*at));
        if status.state == TaskState::Running && task.desired == DesiredState::Running {
            set_reason(&mut status, "exiting", Some(ReasonCode::Exiting));
        }
    }
    let draining = (own.draining.as_ref())
        .filter(|_| task.is_draining() && status.state == TaskState::Running);
    if draining.is_some_and(|it| it.is_idle) {
        // This stays until the container has stopped, so that an update does not wait for it again.
        set_reason(
            &mut status,
            "draining idle connections",
            Some(ReasonCode::DrainingIdle),
        );
    } else if activity == Activity::PreStop {
        set_reason(&mut status, "running pre_stop hooks", None);
    } else if draining.is_some_and(|it| !it.is_over) {
        set_reason(
            &mut status,
            "draining connections",
            Some(ReasonCode::Draining),
        );
    }
    Some(status)
}

fn set_reason(status: &mut TaskStatus, text: &str, code: Option<ReasonCode>) {
    text.clone_into(&mut status.reason);
    status.reason_code = code;
}

/// Returns a message about a running container that lacks an interface on one of its networks, with
/// the reason if known.
fn missing_interface(task: &AssignedTask, own: &HostContainer) -> Option<String> {
    let networks = own.networks.as_ref().filter(|_| own.phase.is_alive())?;
    let mut interfaces = task.interfaces.iter();
    let is_missing = interfaces.any(|interface| !networks.contains(&interface.network));
    let reason = own.connect_error.as_ref().filter(|_| is_missing)?;
    Some(format!(
        "it is not connected to all of its networks: {reason}"
    ))
}

/// Returns whether the container whose namespace this container joined now has a new namespace,
/// because it was restarted or replaced.
fn has_stale_namespace(task: &AssignedTask, own: &HostContainer, observed: &Observed) -> bool {
    task.joins.iter().any(|(join, owner)| {
        let Some(kind) = join.namespace() else {
            return false;
        };
        let owner = observed.containers.get(owner);
        let owner = owner.filter(|owner| matches!(owner.phase, ContainerPhase::Running { .. }));
        let there = owner.and_then(|owner| owner.namespaces.get(&kind));
        let here = own.namespaces.get(&kind);
        here.is_some() && there.is_some() && here != there
    })
}

/// Returns the containers whose mounts a task inherits through a service's `volumes_from`,
/// including transitively.
pub(super) fn volume_sources(task: &AssignedTask, observed: &Observed) -> BTreeSet<ContainerId> {
    let owners = volume_owners(task).filter_map(|owner| observed.containers.get(owner));
    let indirect = owners.flat_map(|owner| &owner.volume_sources);
    volume_owners(task).chain(indirect).cloned().collect()
}

fn volume_owners(task: &AssignedTask) -> impl Iterator<Item = &ContainerId> {
    let sources = task.spec.volumes_from.iter();
    let services = sources.filter(|from| matches!(from.container, Sibling::Service(_)));
    services.filter_map(|from| task.joins.get(&from.key()))
}

/// Returns whether a container whose mounts this container inherited was replaced, and its
/// successor has started.
fn has_stale_volumes(task: &AssignedTask, own: &HostContainer, observed: &Observed) -> bool {
    if !matches!(own.phase, ContainerPhase::Running { .. }) {
        return false;
    }
    // After a node restart, a container may be adopted before the intermediate container, and so
    // know only that one.
    let knows_indirect = own.volume_sources.len() > volume_owners(task).count();
    volume_owners(task).any(|id| {
        let has_started = |owner: &&HostContainer| {
            matches!(
                owner.phase,
                ContainerPhase::Running { .. }
                    | ContainerPhase::Ended(_)
                    | ContainerPhase::Released(_)
            )
        };
        (observed.containers.get(id).filter(has_started)).is_some_and(|owner| {
            !own.volume_sources.contains(id)
                || knows_indirect && !owner.volume_sources.is_subset(&own.volume_sources)
        })
    })
}

/// Returns whether the container was killed along with the PID namespace that it joined. When the
/// first process in a namespace exits, the kernel kills all others in it.
fn ended_with_pid_namespace(task: &AssignedTask, exit: &Exit) -> bool {
    let killed = 128 + libc::SIGKILL;
    task.joins.contains_key(&Namespace::Pid.into()) && exit.code == killed && !exit.oom_killed
}

fn of_phase(
    task: &AssignedTask,
    own: &HostContainer,
    observed: &Observed,
    now: Timestamp,
) -> Option<TaskStatus> {
    let must_not_run = task.desired >= DesiredState::Shutdown;
    match &own.phase {
        ContainerPhase::Unprepared => must_not_run
            .then(|| TaskStatus::new(TaskState::Shutdown, now, "stopped before it was started")),
        ContainerPhase::Prepared if must_not_run => Some(TaskStatus::new(
            TaskState::Shutdown,
            now,
            "stopped before it was started",
        )),
        ContainerPhase::Prepared => {
            let reason = waits_for(task, observed).unwrap_or_else(|| "prepared".to_owned());
            Some(TaskStatus::new(TaskState::Ready, now, reason))
        }
        ContainerPhase::Running { .. } if matches!(own.hooks, Hooks::AfterStart) => {
            let (reason, reason_code) = if task.spec.post_start.is_empty() {
                (
                    "waiting for its ports to accept connections",
                    Some(ReasonCode::AwaitingPorts),
                )
            } else {
                ("running post_start hooks", None)
            };
            Some(TaskStatus {
                reason_code,
                ..TaskStatus::new(TaskState::Starting, now, reason)
            })
        }
        ContainerPhase::Running { .. } if let Hooks::Failed(reason) = &own.hooks => {
            Some(TaskStatus::new(TaskState::Starting, now, reason.clone()))
        }
        ContainerPhase::Running { pid, started_at } => Some(TaskStatus {
            pid: Some(*pid),
            started_at: Some(*started_at),
            health: own.health.clone().map(Box::new),
            ..TaskStatus::new(
                TaskState::Running,
                now,
                if own.stop.is_some() { "stopping" } else { "" },
            )
        }),
        // The last reported status holds until the container is adopted.
        ContainerPhase::Unadopted { .. } => None,
        // Its ports and addresses have not been released yet, so a new task must not start.
        ContainerPhase::Ended(_) => None,
        ContainerPhase::Released(_) | ContainerPhase::Rejected { .. } => ended(task, own),
    }
}

/// Returns the status of a task whose container has exited or could not be prepared, and has
/// released its resources. Returns `None` in all other phases.
pub fn ended(task: &AssignedTask, own: &HostContainer) -> Option<TaskStatus> {
    match &own.phase {
        ContainerPhase::Released(exit) => Some(of_exit(task, own, exit)),
        ContainerPhase::Rejected {
            reason,
            reason_code,
            at,
        } => Some(TaskStatus {
            reason_code: *reason_code,
            ..TaskStatus::new(TaskState::Rejected, *at, reason.clone())
        }),
        ContainerPhase::Unprepared
        | ContainerPhase::Prepared
        | ContainerPhase::Unadopted { .. }
        | ContainerPhase::Running { .. }
        | ContainerPhase::Ended(_) => None,
    }
}

fn of_exit(task: &AssignedTask, own: &HostContainer, exit: &Exit) -> TaskStatus {
    let was_stopped = own.stop.is_some() || task.desired >= DesiredState::Shutdown;
    let (state, reason) = match (&exit.error, exit.code) {
        (Some(error), _) => (TaskState::Failed, error.clone()),
        (None, code) if was_stopped => (TaskState::Shutdown, format!("stopped, exit code {code}")),
        (None, 0) => (TaskState::Complete, "completed".to_owned()),
        (None, code) if exit.oom_killed => (
            TaskState::Failed,
            format!("out of memory, exit code {code}"),
        ),
        (None, code) => (TaskState::Failed, format!("exit code {code}")),
    };
    let fault = match (&exit.error, exit.started_at) {
        _ if state != TaskState::Failed => None,
        _ if exit.error_code == Some(ReasonCode::LeaseExpired) => Some(Fault::Unknown),
        // Docker's exit codes for a container that could not be started.
        (_, None) if matches!(exit.code, 125..=127) => Some(Fault::Start),
        (_, None) => Some(Fault::Unknown),
        (Some(_), Some(_)) => Some(Fault::Hook),
        (None, Some(_)) => Some(Fault::Program),
    };
    TaskStatus {
        reason_code: exit.error_code,
        exit_code: Some(exit.code),
        fault,
        stale_namespace: state == TaskState::Failed && ended_with_pid_namespace(task, exit),
        oom_killed: exit.oom_killed,
        started_at: exit.started_at,
        finished_at: Some(exit.finished_at),
        ..TaskStatus::new(state, exit.finished_at, reason)
    }
}

/// Returns the problem if a container has exited because its grace period was over. A grace period of zero asks for a
/// kill.
pub(super) fn kill(task: &AssignedTask, own: &HostContainer, exit: &Exit) -> Option<StopProblem> {
    let is_killed = own.stop.as_ref()?.by == StopStage::Kill && exit.code == 128 + libc::SIGKILL;
    let grace_period = stop_timeout(task.stop.as_ref(), stop_grace(task))?;
    (is_killed && !grace_period.is_zero()).then_some(StopProblem::Killed { grace_period })
}

/// Compares two statuses, ignoring their timestamps.
pub fn same(a: &TaskStatus, b: &TaskStatus) -> bool {
    TaskStatus {
        at: b.at,
        ..a.clone()
    } == *b
}

#[cfg(test)]
mod tests;
