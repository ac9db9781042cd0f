//! Stalled updates: updates whose new container no node can run.
//!
//! Such an update waits for a node until its deadline. Meanwhile the old container is not the last
//! one in its slot, so nothing would restart it after a crash, a backup or a drain. The update is
//! therefore paused as soon as that container goes down.

use std::sync::Arc;

use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};

use super::{pause, restore_lost_slots};
use crate::reconcile::place;
use crate::reconcile::slot;
use crate::state::{Draft, State};

/// Pauses a stalled update, so that a user's command applies to the old containers. Returns the current row of the service.
pub(crate) fn pause_if_stalled(draft: &mut Draft<'_>, service: &Service) -> Service {
    let stalled = refused(draft.state(), service).into_iter();
    let mut stalled = stalled.filter(|new| predecessor(draft.state(), new).is_some());
    match stalled.next() {
        Some(new) => pause_for(draft, service, &new),
        None => service.clone(),
    }
}

/// Pauses a stalled update if an old container has gone down since it began. Returns true if it has paused it.
pub(super) fn pause_if_down(draft: &mut Draft<'_>, service: &Service) -> bool {
    let state = draft.state();
    let mut stalled = refused(state, service);
    let down = |new: &Task| predecessor(state, new).filter(|old| goes_down(state, service, old));
    stalled.retain(|new| down(new).is_some() || can_restore(state, service, new.slot));
    let Some(first) = stalled.first() else {
        return false;
    };
    // A container that has exited on its own is left to its restart policy.
    let stopped: Vec<Arc<Task>> = (stalled.iter().filter_map(|new| down(new)))
        .filter(|old| slot::has_ended_or_is_stopping(old))
        .filter(|old| !matches!(old.status.state, TaskState::Failed | TaskState::Complete))
        .cloned()
        .collect();
    let paused = pause_for(draft, service, first);
    restore_lost_slots(draft, &paused);
    for old in stopped {
        let reason = "restarting, because no node can run its replacement";
        slot::run_again(draft, &old, WaitsFor::Nothing, reason);
    }
    true
}

fn pause_for(draft: &mut Draft<'_>, service: &Service, new: &Task) -> Service {
    let reason = format!("container {}: {}", new.slot, new.status.reason);
    pause(draft, service, RolloutReason::Failure(reason));
    let paused = draft.state().service(&service.id);
    paused.map_or(service, AsRef::as_ref).clone()
}

/// Returns the update's new containers that all nodes reject.
fn refused(state: &State, service: &Service) -> Vec<Arc<Task>> {
    if service.rollout.phase != RolloutPhase::Updating {
        return Vec::new();
    }
    let is_refused = |new: &&Arc<Task>| {
        new.version == service.version && slot::is_held_back(new) && new.status.is_unschedulable()
    };
    (slot::last_tasks(state, service).filter(is_refused).cloned()).collect()
}

/// Returns the latest run of the container that this one is to replace.
fn predecessor<'a>(state: &'a State, new: &Task) -> Option<&'a Arc<Task>> {
    state.service_tasks(&new.service).rfind(|old| {
        old.slot == new.slot && old.version != new.version && old.desired != DesiredState::Remove
    })
}

/// Returns whether an old container has exited during the update, is stopping, or is on a drained
/// node. A container that a user has stopped does not count, nor does one on a node that is down.
fn goes_down(state: &State, service: &Service, old: &Task) -> bool {
    let node = old.node.as_ref().and_then(|node| state.nodes.get(node));
    let Some(node) = node.filter(|node| node.status == NodeStatus::Ready) else {
        return false;
    };
    let has_ended_before =
        old.status.state.is_terminal() && old.status.at <= service.rollout.started_at;
    (slot::has_ended_or_is_stopping(old) || node.availability == Availability::Drain)
        && !has_ended_before
        && !service.stopped_slots.contains(&old.slot)
}

/// Returns whether the slot has lost its old container with a node, and another node can run the
/// previous version.
fn can_restore(state: &State, service: &Service, slot: u32) -> bool {
    let previous = (service.rollout.previous).and_then(|version| service.versions.get(&version));
    service.rollout.lost_slots.contains(&slot)
        && previous.is_some_and(|spec| state.nodes.values().any(|node| place::suits(spec, node)))
}
