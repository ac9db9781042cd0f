//! Restarts exited containers according to their restart policy.
//!
//! The backoff doubles with each consecutive restart, from the policy's delay up to a minute. A run
//! that lasts ten seconds, or the policy's `window`, resets it. (Docker: `restartmanager`.)
//!
//! An unhealthy service container counts as failed if its [`UnhealthyPolicy`] says so. If failed containers are
//! restarted, it is stopped first. Standalone containers are left alone, as in Docker.
//!
//! The policy does not apply to a container that no node could create, since its image may be
//! unreachable only while a node is down. Such a container is retried with backoff and without a
//! limit: immediately if it replaces a running container, otherwise once any node returns or joins.
//!
//! A container that shares a namespace loses it when the owner restarts (its network then has only
//! a loopback interface). It is restarted too, regardless of its policy, to join the new namespace.

use std::sync::Arc;

use wharfie_model::node::NodeStatus;
use wharfie_model::reason::ReasonCode;
use wharfie_model::restart::decide;
use wharfie_model::service::{RestartCondition, Service, UnhealthyPolicy};
use wharfie_model::task::{
    DesiredState, Fault, Health, HealthStatus, StopRequest, Task, TaskState, TaskStatus, WaitsFor,
};
use wharfie_model::task_report::RestartCount;
use wharfie_model::time::Timestamp;

use super::slot::{self, RerunCause};
use super::{gate, place};
use crate::state::{Draft, State};

/// Consecutive failures after which another node is tried, if there is one.
pub(super) const FAILURES_BEFORE_MOVE: u32 = 5;

pub(super) fn pass(draft: &mut Draft<'_>) {
    restart_unhealthy(draft);
    restart_stale_namespaces(draft);
}

/// Adds the next run of a container that has exited, if its policy asks for one.
pub(super) fn by_policy(draft: &mut Draft<'_>, task: &Task) {
    let Some(cause) = next_run(draft.state(), task) else {
        return;
    };
    if !(should_try_another_node(cause) && move_away(draft, task, cause)) {
        let reason = format!("restarting after it ended: {}", task.status.reason);
        slot::rerun(draft, task, DesiredState::Running, cause, reason);
    }
}

/// Stops unhealthy containers that their policy would restart after a failure.
fn restart_unhealthy(draft: &mut Draft<'_>) {
    let state = draft.state();
    let unhealthy: Vec<(Arc<Task>, String)> = state
        .unsettled_services()
        .flat_map(|service| state.service_tasks(&service.id))
        .filter_map(|task| Some((task.clone(), unhealthy_to_restart(state, task, draft.now)?)))
        .collect();
    for (task, reason) in unhealthy {
        slot::stop_as_unhealthy(draft, &task, reason);
    }
}

/// Restarts containers in a namespace that its owner has left, so that they join the new one.
fn restart_stale_namespaces(draft: &mut Draft<'_>) {
    let state = draft.state();
    let stale: Vec<Arc<Task>> = state
        .unsettled_services()
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(|task| must_join_again(&task.status))
        .filter(|task| has_stale_namespace(state, task))
        .cloned()
        .collect();
    for task in stale {
        let cause = RerunCause::Policy {
            failures: 0,
            start_after: Timestamp::EPOCH,
        };
        let reason =
            "restarting, because the container whose namespace or volumes it shares was restarted";
        slot::interrupt(draft, &task, &StopRequest::default(), cause, reason);
    }
}

/// Returns whether this run ends, or has ended, through no fault of its own. The next run joins the
/// owner's new namespace.
fn must_join_again(status: &TaskStatus) -> bool {
    status.stale_namespace || has_missed_namespace(status)
}

/// Returns whether the start failed only because the owner was between two runs. The node starts
/// the next run when the owner is back.
fn has_missed_namespace(status: &TaskStatus) -> bool {
    status.fault == Some(Fault::Start) && status.is_due_to(ReasonCode::NamespaceLost)
}

fn has_stale_namespace(state: &State, task: &Task) -> bool {
    let must_run = match task.status.state {
        TaskState::Running => task.desired == DesiredState::Running,
        // The kernel kills the processes of a pid namespace together with its first process.
        TaskState::Failed => task.desired != DesiredState::Remove,
        _ => false,
    };
    let Some(service) = state.service_of(task).filter(|_| must_run) else {
        return false;
    };
    // A standalone container is left alone, unless it has a restart policy.
    let has_policy =
        !service.is_standalone() || service.spec.restart.condition != RestartCondition::Never;
    // A job finishes with the volumes that it started with. So does a container that an update is
    // about to replace, which may be the only one that is serving.
    let is_due = task.version != service.version && gate::is_updating(service);
    if (service.is_job() || is_due) && !service.spec.container.shares_namespace() {
        return false;
    }
    has_policy && slot::may_run_again(state, task) && is_wanted(state, service, task)
}

/// Returns the previous run of a container that its policy has restarted.
pub fn run_before<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Task>> {
    let runs = state.container_tasks(&task.container);
    let before = runs.filter(|run| run.id < task.id && task.restarts > 0);
    before.max_by(|a, b| a.id.cmp(&b.id))
}

/// Returns a container's previous run, if its own exit or its health check caused the restart.
pub fn failed_run_before<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Task>> {
    run_before(state, task).filter(|run| {
        let was_stopped = run.status.is_due_to(ReasonCode::LeaseExpired)
            || run.status.state == TaskState::Shutdown && run.stopped_as_unhealthy.is_none();
        !was_stopped && !must_join_again(&run.status)
    })
}

/// The next attempt to run a container that keeps exiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestart {
    /// How the previous run ended.
    pub cause: String,
    pub at: Timestamp,
}

/// Returns the next attempt, if the container has its node and is waiting for the backoff to
/// expire.
pub fn pending_restart(state: &State, task: &Task) -> Option<PendingRestart> {
    let is_placed = (TaskState::Assigned..=TaskState::Ready).contains(&task.status.state);
    let is_waiting = is_placed
        && task.desired == DesiredState::Running
        && task.restarts > 0
        && task.start_after > task.status.at;
    is_waiting.then(|| PendingRestart {
        cause: match run_before(state, task) {
            Some(run) => run.status.reason.clone(),
            // The previous run was another container, see `move_away`.
            None => "it failed on another node".to_owned(),
        },
        at: task.start_after,
    })
}

/// Returns the error from a container's last failed start, even while the next attempt is pending.
pub fn start_error<'a>(state: &'a State, task: &'a Task) -> Option<&'a str> {
    failed_start(state, task).map(|status| status.reason.as_str())
}

/// Returns the status that has the [`start_error`].
pub fn failed_start<'a>(state: &'a State, task: &'a Task) -> Option<&'a TaskStatus> {
    let cannot_start = |status: &TaskStatus| {
        status.state == TaskState::Rejected
            || matches!(status.fault, Some(Fault::Start | Fault::Hook))
    };
    let last = match task.status.state {
        TaskState::Running => return None,
        state if state.is_terminal() => &task.status,
        _ => &failed_run_before(state, task)?.status,
    };
    cannot_start(last).then_some(last)
}

/// Returns `unhealthy (probe 3/3: connection refused)` for a container that became unhealthy and
/// has not recovered since, even if it was restarted.
pub fn unhealthy_reason(state: &State, task: &Task) -> Option<String> {
    let health = task.status.health.as_deref();
    match health.map(|health| health.status) {
        Some(HealthStatus::Healthy) => None,
        Some(HealthStatus::Unhealthy) => health.map(describe_health),
        Some(HealthStatus::Starting) | None => {
            let stopped = |run: &Task| run.stopped_as_unhealthy.as_deref().map(str::to_owned);
            stopped(task).or_else(|| stopped(run_before(state, task)?))
        }
    }
}

fn describe_health(health: &Health) -> String {
    match health.failures() {
        Some(failures) => format!("unhealthy ({failures})"),
        None => "unhealthy".to_owned(),
    }
}

/// Returns the reason to restart a running container as unhealthy, if its policy allows it.
fn unhealthy_to_restart(state: &State, task: &Task, now: Timestamp) -> Option<String> {
    let health = task.status.health.as_ref()?;
    if task.status.state != TaskState::Running
        || task.desired != DesiredState::Running
        || health.status != HealthStatus::Unhealthy
    {
        return None;
    }
    let service = state.service_of(task)?;
    let has_failed = match service.spec.restart.on_unhealthy {
        UnhealthyPolicy::Keep => false,
        UnhealthyPolicy::RestartIfOnceHealthy => health.was_healthy,
        UnhealthyPolicy::Restart => true,
    };
    if !has_failed
        || service.is_standalone()
        || !slot::may_run_again(state, task)
        || !is_wanted(state, service, task)
    {
        return None;
    }
    let failed = TaskStatus {
        state: TaskState::Failed,
        finished_at: Some(now),
        ..task.status.clone()
    };
    let tally = RestartCount {
        restarts: task.restarts,
        failures: task.failures,
    };
    decide(&service.spec.restart, &failed, tally)?;
    Some(describe_health(health))
}

/// Turns the reported exit of a container that was stopped as unhealthy into a failure.
pub fn fail_if_unhealthy(task: &Task, mut status: TaskStatus) -> TaskStatus {
    if let Some(reason) = &task.stopped_as_unhealthy
        && matches!(status.state, TaskState::Shutdown | TaskState::Complete)
    {
        status.state = TaskState::Failed;
        status.reason = match status.exit_code {
            Some(code) => format!("{reason}, exit code {code}"),
            None => reason.to_string(),
        };
    }
    status
}

/// Returns whether it is time to try another node.
fn should_try_another_node(cause: RerunCause) -> bool {
    matches!(cause, RerunCause::Policy { failures, .. } if failures > 0 && failures % FAILURES_BEFORE_MOVE == 0)
}

/// Creates a new container on another node, if one is eligible. The files of the old container are removed
/// with it.
fn move_away(draft: &mut Draft<'_>, task: &Task, cause: RerunCause) -> bool {
    let Some(service) = draft.state().service_of(task).cloned() else {
        return false;
    };
    if !place::is_movable(draft.state(), &service, task) {
        return false;
    }
    let mut next = slot::new_container(draft, &service, task.slot, None, None);
    if let RerunCause::Policy {
        failures,
        start_after,
    } = cause
    {
        next.failures = failures;
        next.start_after = start_after;
    }
    next.version = task.version;
    next.waits_for = WaitsFor::UnfailedDependencies;
    next.restarts = task.restarts + 1;
    let reason = format!(
        "rescheduled on another node after {FAILURES_BEFORE_MOVE} consecutive failures: {}",
        task.status.reason
    );
    next.status = TaskStatus::new(TaskState::New, draft.now, reason);
    slot::recreate(draft, task, next);
    true
}

/// Returns the next run of an ended task, if its policy or service requires one.
fn next_run(state: &State, task: &Task) -> Option<RerunCause> {
    if !task.status.state.is_terminal() || task.desired == DesiredState::Remove {
        return None;
    }
    let service = state.service_of(task)?;
    if !is_wanted(state, service, task) || !slot::may_run_again(state, task) {
        return None;
    }
    // An update is about to replace a container that a user had stopped.
    let was_stopped = task.status.state == TaskState::Shutdown && task.stop.is_some();
    if was_stopped && task.version != service.version && !service.rollout.has_ended() {
        return None;
    }
    // The client that started the container was told why it cannot run. As in Docker, there is no
    // retry.
    if service.is_standalone() && task.status.fault == Some(Fault::Start) && task.restarts == 0 {
        return None;
    }
    let tally = RestartCount {
        restarts: task.restarts,
        failures: task.failures,
    };
    let mut status = task.status.clone();
    // Another attempt may succeed if the container replaces one that was running, or once its host has recovered.
    let may_succeed = || {
        task.waits_for == WaitsFor::UnfailedDependencies
            || task.status.is_host_failure()
                && !service.is_standalone()
                && slot::is_owner(state, task)
    };
    let mut policy = service.spec.restart.clone();
    let retries_creation = retries_creation(state, service, task);
    if status.state == TaskState::Rejected && (retries_creation || may_succeed()) {
        status.state = TaskState::Failed;
    }
    if retries_creation || was_interrupted(state, &status) && !slot::must_not_repeat(state, task) {
        policy.condition = RestartCondition::Always;
        policy.max_attempts = 0;
    }
    let next = decide(&policy, &status, tally)?;
    Some(RerunCause::Policy {
        failures: next.failures,
        start_after: next.start_after,
    })
}

/// Returns whether a run has ended with its host or its lease. A cluster would have replaced the container if the host had
/// stayed down, so it runs again whatever its policy. A single host follows the policy, as in Docker.
fn was_interrupted(state: &State, status: &TaskStatus) -> bool {
    let has_ended_with_host =
        status.fault == Some(Fault::Unknown) || status.is_due_to(ReasonCode::HostShutdown);
    status.is_due_to(ReasonCode::LeaseExpired) || has_ended_with_host && state.cluster.is_some()
}

/// Returns whether no node could create this container, which its slot needs, and another attempt
/// may succeed. A job fails instead, because others are waiting for its result. A migration whose
/// deployment has failed does not run unexpectedly later.
fn retries_creation(state: &State, service: &Service, task: &Task) -> bool {
    // A pull that began before the node's return may fail after it.
    let has_node_returned = || {
        (state.nodes.values())
            .any(|node| node.status == NodeStatus::Ready && node.status_since > task.created_at)
    };
    // A backup has no images, so they may be loaded after the restore.
    let is_restored = state
        .restored_at
        .is_some_and(|at| service.rollout.started_at < at);
    task.status.state == TaskState::Rejected
        && !service.is_standalone()
        && !service.is_job()
        && !slot::was_prepared(state, task)
        && !slot::is_unprepared_successor(state, task)
        && (task.waits_for == WaitsFor::UnfailedDependencies
            || (is_restored || has_node_returned()) && !slot::is_one_shot(state, service))
}

fn is_wanted(state: &State, service: &Service, task: &Task) -> bool {
    service.removal.is_none()
        // An old version runs until its slot is updated, but an old job is over.
        && (task.version == service.version || !service.is_job())
        && !state.is_stopped(&service.id, task.slot)
        && slot::is_wanted(state, service, task.slot)
}

/// Returns whether the task has ended and only a user can start it again.
pub fn is_final(state: &State, task: &Task) -> bool {
    task.status.state.is_terminal() && next_run(state, task).is_none()
}
