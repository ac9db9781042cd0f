//! Writes the runs of containers. Nothing else in the crate does.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::reason::ReasonCode;
use wharfie_model::service::Service;
use wharfie_model::task::{
    DesiredState, LastFailure, StopRequest, Task, TaskState, TaskStatus, WaitsFor,
};
use wharfie_model::time::Timestamp;

use super::roles::{is_owner, is_successor, may_run_again, owner};
use super::runs::{has_run, is_live};
use crate::reconcile::allocate::{self, reuse};
use crate::reconcile::{data, rollout};
use crate::state::{Change, Draft, State, is_on_node};

impl Draft<'_> {
    /// Raises the desired state of a task. The desired state never moves backward.
    pub(super) fn desire(
        &mut self,
        task: &Task,
        desired: DesiredState,
        stop: Option<&StopRequest>,
    ) {
        if task.desired < desired {
            let change = Change::Desire(task.id.clone(), desired, stop.cloned());
            self.push(change);
        }
    }

    /// Drains and then stops a task whose clients continue with other containers, or with its next
    /// run.
    pub(super) fn retire(
        &mut self,
        task: &Task,
        desired: DesiredState,
        stop: Option<&StopRequest>,
    ) {
        let service = self.state().service_of(task);
        let stop = StopRequest {
            drain: service.map(|service| service.drain_timeout()),
            ..stop.cloned().unwrap_or_default()
        };
        self.desire(task, desired, Some(&stop));
    }

    pub(super) fn set_task(&mut self, task: Task) {
        self.push(Change::SetTask(Arc::new(task)));
    }
}

/// Reason for another run of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RerunCause {
    /// A user requested it.
    User(WaitsFor),
    /// The restart policy, with the consecutive failures so far and the end of the backoff.
    Policy {
        failures: u32,
        start_after: Timestamp,
    },
}

/// Adds another run of the same container, on the same node and with the same addresses. It starts when the
/// previous run has ended. Unless it has crashed, a successor is only prepared: its update decides when it starts.
pub fn rerun(
    draft: &mut Draft<'_>,
    before: &Task,
    desired: DesiredState,
    cause: RerunCause,
    reason: impl Into<String>,
) {
    let has_ended_by_itself =
        matches!(before.status.state, TaskState::Failed | TaskState::Complete);
    let is_crash = has_ended_by_itself && matches!(cause, RerunCause::Policy { .. });
    let state = draft.state();
    let owner = state
        .service_of(before)
        .and_then(|service| owner(state, service, before.slot));
    let awaits_its_turn = is_successor(state, before)
        && owner.is_some_and(|owner| owner.status.state != TaskState::Complete);
    let desired = if awaits_its_turn && !is_crash {
        DesiredState::Ready
    } else {
        desired
    };
    // A restart would imply that the container has run.
    let was_only_prepared = before.status.state == TaskState::Shutdown && !has_run(before);
    let (waits_for, failures, restarts, start_after) = match cause {
        RerunCause::User(waits_for) => (waits_for, 0, 0, Timestamp::EPOCH),
        RerunCause::Policy {
            failures,
            start_after,
        } => (
            WaitsFor::UnfailedDependencies,
            failures,
            before.restarts + u32::from(!was_only_prepared),
            start_after,
        ),
    };
    // The same command may just have given its addresses to the slot's other container.
    let current = state.tasks.get(&before.id);
    let attachments = current
        .map_or(&before.attachments, |run| &run.attachments)
        .clone();
    let task = Task {
        id: draft.task_id(),
        desired,
        attachments,
        stop: None,
        status: (before.status).followed_by(TaskStatus::new(TaskState::New, draft.now, reason)),
        waits_for,
        former_ports: before.ports_to_keep(),
        failures,
        restarts,
        stopped_as_unhealthy: None,
        start_after,
        created_at: draft.now,
        ..before.clone()
    };
    draft.set_task(task.clone());
    // This may be the first start of a successor that was stopped while it was only prepared.
    if desired == DesiredState::Running {
        reuse::before_start(draft, &task);
    }
}

/// Adds the next run of a container at a user's request.
pub fn run_again(draft: &mut Draft<'_>, task: &Task, waits_for: WaitsFor, reason: &str) {
    rerun(
        draft,
        task,
        DesiredState::Running,
        RerunCause::User(waits_for),
        reason,
    );
}

/// Returns the stop request for a container that its service continues without. Its log and its
/// last failure outlive it.
pub(super) fn keeping_log(state: &State, task: &Task, request: &StopRequest) -> StopRequest {
    let failure = state
        .container_tasks(&task.container)
        .rev()
        .find_map(|run| {
            let Some(reason) = rollout::failure(state, run) else {
                // A stopped container no longer shows that it was unhealthy.
                return run.stop.as_ref()?.failure.clone();
            };
            Some(Box::new(LastFailure {
                at: run.status.finished_at.unwrap_or(run.status.at),
                exit_code: run.status.exit_code,
                reason,
            }))
        });
    StopRequest {
        keeps_log: true,
        failure,
        ..request.clone()
    }
}

/// Drains, stops and removes a container that its service no longer needs.
pub fn dismiss(draft: &mut Draft<'_>, service: &Service, task: &Task) {
    let request = StopRequest {
        drain: Some(service.drain_timeout()),
        ..keeping_log(draft.state(), task, &service.dismissal_of(task))
    };
    remove(draft, task, &request);
}

/// Stops and removes a container that its service continues without.
pub fn remove_keeping_log(draft: &mut Draft<'_>, task: &Task, request: &StopRequest) {
    let request = keeping_log(draft.state(), task, request);
    remove(draft, task, &request);
}

/// Stops and removes a container, with all its runs.
pub(crate) fn remove(draft: &mut Draft<'_>, task: &Task, request: &StopRequest) {
    let runs: Vec<Arc<Task>> = draft
        .state()
        .container_tasks(&task.container)
        .cloned()
        .collect();
    for run in runs {
        draft.desire(&run, DesiredState::Remove, Some(request));
    }
}

/// Ends a run that has not reached its node, which therefore will not report its end. The only run of a standalone
/// container is kept as stopped: the container would vanish with it, and no service would create it again. So is
/// the only run of an owner with anonymous volumes.
pub(crate) fn withdraw(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let service = state
        .service_of(task)
        .filter(|service| service.removal.is_none());
    let is_kept = service.is_some_and(|service| {
        service.is_standalone()
            || is_owner(state, task) && data::keeps_anonymous_volumes(service, task)
    }) && task.desired != DesiredState::Remove
        && task.node.is_some()
        && state.container_tasks(&task.container).count() == 1;
    if !is_kept {
        return draft.push(Change::RemoveTask(task.id.clone()));
    }
    let stopped = TaskStatus::new(TaskState::Shutdown, draft.now, "stopped before it started");
    draft.set_task(Task {
        desired: DesiredState::Shutdown,
        status: task.status.followed_by(stopped),
        ..task.clone()
    });
}

/// Stops a run, and adds the next one unless the container is making way for another.
pub fn interrupt(
    draft: &mut Draft<'_>,
    task: &Task,
    request: &StopRequest,
    cause: RerunCause,
    reason: impl Into<String>,
) {
    let runs_again = may_run_again(draft.state(), task);
    if is_live(task) || !is_on_node(task) {
        draft.desire(task, DesiredState::Shutdown, Some(request));
    }
    if runs_again {
        let desired = task.desired.min(DesiredState::Running);
        rerun(draft, task, desired, cause, reason);
    }
}

/// Stops a run that has been started with this signal and grace period, even if it is stopping already.
pub fn stop_now(draft: &mut Draft<'_>, run: &Task, request: &StopRequest) {
    if is_live(run) && run.desired != DesiredState::Ready && run.stop.as_deref() != Some(request) {
        let stop = Some(request.clone());
        draft.push(Change::Desire(run.id.clone(), DesiredState::Shutdown, stop));
    }
}

/// Like [`remove`], but the request also applies to a container that is being removed already.
pub fn remove_now(draft: &mut Draft<'_>, task: &Task, request: &StopRequest) {
    let runs = draft.state().container_tasks(&task.container);
    for run in runs.map(|run| run.id.clone()).collect::<Vec<_>>() {
        draft.push(Change::Desire(
            run,
            DesiredState::Remove,
            Some(request.clone()),
        ));
    }
}

/// Stops a run whose exit then counts as a failure with this reason.
pub(crate) fn stop_as_unhealthy(draft: &mut Draft<'_>, task: &Task, reason: String) {
    draft.set_task(Task {
        desired: DesiredState::Shutdown,
        stopped_as_unhealthy: Some(reason.into()),
        ..task.clone()
    });
}

/// Gives up a container whose node does not respond. The node removes it when it returns.
pub(super) fn orphan(draft: &mut Draft<'_>, task: &Task, reason: String) {
    if !is_on_node(task) {
        draft.push(Change::RemoveTask(task.id.clone()));
    }
    // If a run has not reached the node, its container is given up through the previous run.
    let mut runs = draft.state().container_tasks(&task.container);
    let on_node = runs.rfind(|run| is_on_node(run)).cloned();
    drop(runs);
    let Some(task) = on_node else {
        return;
    };
    remove_keeping_log(draft, &task, &StopRequest::default());
    let status = TaskStatus {
        // The replacement takes the address of the container that has run, not of a successor that was only prepared.
        started_at: task.status.started_at,
        finished_at: Some(draft.now),
        ..TaskStatus::new(TaskState::Orphaned, draft.now, reason)
    };
    observe(draft, &task.id, status);
}

/// Drops a container that no longer exists, or whose node will never report it again.
pub(crate) fn forget(draft: &mut Draft<'_>, container: &ContainerId) {
    draft.push(Change::ForgetContainer(container.clone()));
}

/// Records the status of a run.
pub(crate) fn observe(draft: &mut Draft<'_>, run: &TaskId, status: TaskStatus) {
    draft.push(Change::Observe(run.clone(), Box::new(status)));
}

/// Records why a run has no node yet.
pub(crate) fn wait(
    draft: &mut Draft<'_>,
    task: &Task,
    reason: impl Into<String>,
    code: Option<ReasonCode>,
) {
    let (old, reason) = (&task.status, reason.into());
    let is_pending = old.state == TaskState::Pending;
    if !(is_pending && old.reason == reason && old.reason_code == code) {
        let since = if is_pending { old.at } else { draft.now };
        let mut status = TaskStatus::new(TaskState::Pending, since, reason);
        status.reason_code = code;
        observe(draft, &task.id, status);
    }
}

/// Stores other attributes of a run, such as its node, its addresses or its name. This neither creates, starts nor
/// stops it.
pub fn amend(draft: &mut Draft<'_>, task: Task) {
    debug_assert_eq!(
        draft
            .state()
            .tasks
            .get(&task.id)
            .map(|known| (&known.container, known.desired)),
        Some((&task.container, task.desired))
    );
    draft.set_task(task);
}

/// Replaces all runs of a container with its latest one, in this form. The container keeps its role and its addresses,
/// but is created again on the node that gets the run.
pub fn relocate(draft: &mut Draft<'_>, latest: Task) {
    let runs: Vec<Arc<Task>> = draft
        .state()
        .container_tasks(&latest.container)
        .cloned()
        .collect();
    if let Some((known, earlier)) = runs.split_last() {
        allocate::keep_addresses(draft, known);
        for run in earlier {
            draft.push(Change::RemoveTask(run.id.clone()));
        }
    }
    draft.set_task(Task {
        resources: BTreeMap::new(),
        ..latest
    });
}
