//! Replaces a new container on another node if its own node cannot start it.
//!
//! ```text
//! failed to start ─► is the node at fault? ─► is there a healthy node? ─► new container there
//!                          └─ no ─────────────────┴─► the failure counts: see `rollout` and `restart`
//! ```
//!
//! The container has never run, so nothing is lost and nothing runs twice, regardless of its
//! restart policy. This pass runs before `rollout`, which would otherwise blame the failure on the
//! new version.

use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::time::Timestamp;

use super::place::{self, AvoidedNodes};
use super::slot;
use crate::state::{Draft, State};

/// After failures on this many other nodes, the container itself is more likely at fault.
const MAX_FAILED_NODES: u8 = 4;

pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let failed: Vec<(Arc<Service>, Arc<Task>)> = state
        .unsettled_services()
        .filter(|service| service.removal.is_none())
        .flat_map(|service| {
            slot::last_tasks(state, service)
                .filter(move |task| has_just_failed(state, task))
                .map(move |task| (service.clone(), task.clone()))
        })
        .collect();
    for (service, task) in failed {
        if should_move(draft.state(), &service, &task, draft.now) {
            replace(draft, &service, &task);
        }
    }
}

/// Returns whether a container's first start has failed, and no earlier decision has seen the
/// failure.
fn has_just_failed(state: &State, task: &Task) -> bool {
    task.status.has_failed_to_start()
        && task.desired <= DesiredState::Running
        && task.failed_nodes < MAX_FAILED_NODES
        && !state.is_stopped(&task.service, task.slot)
}

fn should_move(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    let is_first_run = state.container_tasks(&task.container).count() == 1;
    if !is_first_run || !slot::is_wanted(state, service, task.slot) {
        return false;
    }
    let unhealthy = AvoidedNodes::unhealthy(state);
    let runs_elsewhere = |other: &Arc<Task>| {
        other.version == task.version
            && other.status.state == TaskState::Running
            && other.node != task.node
    };
    let is_node_at_fault = task.status.is_host_failure()
        || (task.node.as_ref()).is_some_and(|node| unhealthy.get(node).is_some())
        || state.service_tasks(&service.id).any(runs_elsewhere);
    if !is_node_at_fault {
        return false;
    }
    let avoided = unhealthy.with_failures(state, service, task.version, now);
    place::has_better_node(state, service, task, &avoided)
}

fn replace(draft: &mut Draft<'_>, service: &Service, failed: &Task) {
    let reason = format!("rescheduled after: {}", failed.status.reason);
    let new = Task {
        version: failed.version,
        desired: failed.desired,
        waits_for: failed.waits_for,
        replaces: failed.replaces.clone(),
        failures: failed.failures,
        restarts: failed.restarts,
        start_after: failed.start_after,
        failed_nodes: failed.failed_nodes + 1,
        status: TaskStatus::new(TaskState::New, draft.now, reason),
        ..slot::new_container(draft, service, failed.slot, None, None)
    };
    slot::recreate(draft, failed, new);
}
