//! Handles containers whose node was removed, is down, or is drained.
//!
//! | node | containers |
//! |---|---|
//! | removed | removed from the state |
//! | down | replaced on other nodes, even if they were stopping for a successor; the node removes the old containers when it returns |
//! | down, exclusive container | unchanged until the node is fenced: see [`fencing`] |
//! | down, service being removed | removed from the state; the node removes them when it returns |
//! | down, bound to the node | unchanged: only that node has their data, or they are [tied](ties) to it |
//! | down, no other node is eligible | unchanged until one is |
//! | drained, bound to the node | stopped as the [`disruption`] budget allows, and restarted when the node is active again |
//!
//! Other containers of a drained node move as the update configuration says: see
//! [`rollout`](super::rollout).

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node, NodeStatus};
use wharfie_model::service::Service;
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::allocate::lease;
use super::{data, disruption, fencing, place, restart, slot, ties};
use crate::state::{Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    data::shared::release_nodes(draft);
    data::shared::skip_down_nodes(draft);
    slot::release_holds(draft, |state, hold, owner| {
        *hold == Hold::Drain && !owner.is_some_and(|owner| waits_for_node(state, owner))
    });
    let unavailable: Vec<NodeId> = draft.state().unavailable_nodes().cloned().collect();
    for id in unavailable {
        let tasks: Vec<Arc<Task>> = draft.state().node_tasks(&id).cloned().collect();
        match draft.state().nodes.get(&id).cloned() {
            // The node was removed, and its containers with it.
            None => {
                forget_containers(draft, &id);
            }
            Some(node) if node.status == NodeStatus::Down => {
                for task in tasks {
                    replace_lost(draft, &node, &task);
                }
            }
            Some(node) if node.availability == Availability::Drain => hold_bound(draft, tasks),
            // The node is shutting down, and stops its remaining containers itself.
            Some(_) => {}
        }
    }
    data::loss::forget_removed_nodes(draft);
    data::loss::forget_unneeded(draft);
    data::host_paths::confirm_pending(draft);
    data::abandoned::forget_adopted(draft);
}

/// Abandons a container on a node that is down, so that it is replaced.
fn replace_lost(draft: &mut Draft<'_>, node: &Node, task: &Task) {
    let Some(service) = draft.state().service_of(task).cloned() else {
        return;
    };
    if fencing::awaits_fence(draft.state(), task) {
        return;
    }
    // The removal of a service does not wait for a node that may never return.
    if service.removal.is_some() {
        lease::record_container(draft, task);
        slot::forget(draft, &task.container);
        return;
    }
    if task.status.state.is_terminal() || is_bound(draft.state(), &service, task) {
        return;
    }
    if is_irreplaceable(draft.state(), node, &service, task) {
        return;
    }
    if task.desired > DesiredState::Running && !holds_up_its_slot(draft.state(), &service, task) {
        return;
    }
    abandon(draft, node, task);
}

/// Gives up a container on a node that is down. The node removes it when it returns.
pub fn abandon(draft: &mut Draft<'_>, node: &Node, task: &Task) {
    let why = match node.status_reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    let reason = format!("node {} is down{why}", node.name());
    slot::abandon(draft, task, reason);
}

/// Returns whether no other node is eligible for a running container. It may well be serving, since
/// containers outlive their daemon, so giving it up would only destroy it when the node returns.
fn is_irreplaceable(state: &State, node: &Node, service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && task.desired == DesiredState::Running
        && task.version == service.version
        && service.rollout.is_finished()
        && !service.is_job()
        && node.availability != Availability::Drain
        && !(state.nodes.values()).any(|other| place::suits(&service.spec, other))
}

/// Returns whether a successor, or a restart, is waiting for this stopping container to exit.
fn holds_up_its_slot(state: &State, service: &Service, task: &Task) -> bool {
    let is_successor =
        |other: &Arc<Task>| other.slot == task.slot && other.container != task.container;
    !state.is_stopped(&service.id, task.slot)
        && (task.stopped_as_unhealthy.is_some()
            || state.service_tasks(&service.id).any(is_successor))
}

/// Forgets the containers of a node that is removed, and replaces those that were meant to run.
pub fn forget_containers(draft: &mut Draft<'_>, node: &NodeId) {
    let state = draft.state();
    let tasks = state
        .node_tasks(node)
        .filter(|task| slot::is_latest_run(state, task));
    for task in tasks.cloned().collect::<Vec<_>>() {
        if !restart::is_final(draft.state(), &task) {
            slot::replace_lost(draft, &task);
        }
    }
    let tasks = draft.state().node_tasks(node);
    let containers: BTreeSet<_> = tasks.map(|task| task.container.clone()).collect();
    for container in containers {
        slot::forget(draft, &container);
    }
}

/// Holds the containers that cannot leave a drained node, as far as the budget allows.
fn hold_bound(draft: &mut Draft<'_>, mut tasks: Vec<Arc<Task>>) {
    tasks.retain(|task| !task.status.state.is_terminal() && waits_for_node(draft.state(), task));
    for task in disruption::admitted(draft, tasks) {
        slot::hold(draft, &task, Hold::Drain);
    }
}

/// Returns whether a container is on a drained node, and runs again when that is active.
fn waits_for_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    let Some((node, service)) = node.zip(state.service_of(task)) else {
        return false;
    };
    node.availability == Availability::Drain
        && service.removal.is_none()
        && !state.is_stopped(&service.id, task.slot)
        && (!service.is_on_each_node() || data::keeps_anonymous_volumes(service, task))
        && !service.is_standalone()
        // A job's former runs are left as they ended.
        && slot::is_wanted(state, service, task.slot)
        && is_bound(state, service, task)
}

/// Returns whether only this node can run the container.
pub(super) fn is_bound(state: &State, service: &Service, task: &Task) -> bool {
    has_local_state(state, service, task) || ties::holding(state, service, task).is_some()
}

/// Returns whether the node has the container's data, or the container belongs to the node. Unlike a tie, a new
/// definition cannot change that.
pub(super) fn has_local_state(state: &State, service: &Service, task: &Task) -> bool {
    service.is_standalone()
        || service.is_on_each_node()
        || !data::held_by(state, task).is_empty()
        || data::hosts_stateful_container(state, task)
}
