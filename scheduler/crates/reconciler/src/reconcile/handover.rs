//! Tells a node whose host is shutting down when its containers have moved.
//!
//! ```text
//! the node reports its shutdown ─► containers that can run elsewhere move, as for a drain ─► complete
//! ```
//!
//! The [`rollout`](super::rollout) pass moves them. Unlike a drain, a shutdown leaves all other containers to the node, which
//! stops them in the order of their dependencies and starts them again after the boot.

use std::sync::Arc;

use wharfie_model::node::Node;
use wharfie_model::node_health::Handover;
use wharfie_model::task::{DesiredState, Task};

use super::place::Displaced;
use super::slot;
use crate::state::{Change, Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let complete: Vec<Node> = state
        .unavailable_nodes()
        .filter_map(|id| state.nodes.get(id))
        .filter(|node| node.health.handover == Some(Handover::InProgress))
        .filter(|node| {
            !state
                .node_tasks(&node.id)
                .any(|task| is_moving(state, task))
        })
        .map(|node| (**node).clone())
        .collect();
    for mut node in complete {
        node.health.handover = Some(Handover::Complete);
        draft.push(Change::SetNode(Arc::new(node)));
    }
}

/// Returns whether the container has yet to be replaced, or to drain its connections.
fn is_moving(state: &State, task: &Task) -> bool {
    let Some(service) = state.service_of(task).filter(|_| slot::is_live(task)) else {
        return false;
    };
    let has_successor = slot::last(state, service, task.slot)
        .is_some_and(|last| last.node != task.node && slot::is_live(last));
    task.desired > DesiredState::Running
        || has_successor
        || Displaced::of(state, service)
            .ineligible_reason(task)
            .is_some()
}
