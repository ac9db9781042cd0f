//! Facts about a container's runs.

use wharfie_model::node::NodeStatus;
use wharfie_model::reason::ReasonCode;
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState, WaitsFor};

use crate::reconcile::slot;
use crate::state::State;

/// Returns whether a node is running the container, or may start it at any moment.
pub fn is_live(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.status.state.is_terminal()
}

/// Returns whether a container that is not being removed needs a new run in order to start: a run
/// that is stopping cannot be resumed.
pub fn has_ended_or_is_stopping(task: &Task) -> bool {
    match task.desired {
        DesiredState::Ready | DesiredState::Running => task.status.state.is_terminal(),
        DesiredState::Shutdown => true,
        DesiredState::Remove => false,
    }
}

/// Returns whether this is its container's latest run. An earlier run says nothing about its
/// container.
pub fn is_latest_run(state: &State, task: &Task) -> bool {
    (state.container(&task.container)).is_some_and(|run| run.id == task.id)
}

/// Returns whether the container is running, and neither unhealthy, starting up nor exiting.
pub fn is_serving(task: &Task) -> bool {
    let health = task.status.health.as_ref();
    task.status.state == TaskState::Running
        && !task.status.is_due_to(ReasonCode::Exiting)
        && health.is_none_or(|health| health.status == HealthStatus::Healthy)
}

/// Returns whether the container [is serving](is_serving), is not being stopped, and is not known to
/// be paused or cut off.
pub fn takes_requests(state: &State, task: &Task) -> bool {
    task.desired == DesiredState::Running
        && is_serving(task)
        && (task.status.health.as_ref()).is_none_or(|health| !health.is_paused)
        && is_live_on_ready_node(state, task)
}

/// Returns whether this is a new container that is still waiting for its dependencies, or has no
/// node. It exists only in the state.
pub fn is_held_back(task: &Task) -> bool {
    task.status.state < TaskState::Assigned
        && task.waits_for == WaitsFor::Dependencies
        && task.created_at == task.container_created_at
}

/// Returns whether the container holds its addresses. As in Docker, a standalone container holds
/// none before it starts or after it exits: other containers may take them, and its networks may be
/// removed.
pub fn holds_addresses(state: &State, task: &Task) -> bool {
    let is_idle = task.status.state.is_terminal() || task.desired == DesiredState::Ready;
    let is_standalone = || {
        state
            .service_of(task)
            .is_some_and(|service| service.is_standalone())
    };
    !(is_idle && is_standalone())
}

/// Returns whether the container has been running, in this run or an earlier one.
pub fn has_run(task: &Task) -> bool {
    task.status.state == TaskState::Running || task.status.started_at.is_some() || task.restarts > 0
}

/// Like [`has_run`], but also for a run that a user has added and that has not started yet.
pub(crate) fn has_container_run(state: &State, task: &Task) -> bool {
    (state.container_tasks(&task.container)).any(|run| has_run(run))
}

/// Returns whether a node has created the container, in this run or an earlier one.
pub(crate) fn was_prepared(state: &State, task: &Task) -> bool {
    let mut runs = state.container_tasks(&task.container);
    runs.any(|run| run.status.was_prepared())
}

/// Returns whether no node accepts the run.
pub fn is_refused(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.status.is_unschedulable()
}

/// Returns whether a node has a new container that it has not reported yet. The container may be running, and may
/// have anonymous volumes.
pub(crate) fn is_unreported(state: &State, task: &Task) -> bool {
    is_live(task) && task.status.state < TaskState::Ready && !has_container_run(state, task)
}

pub(crate) fn is_live_on_ready_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.nodes.get(id));
    slot::is_live(task) && node.is_some_and(|node| node.status == NodeStatus::Ready)
}
