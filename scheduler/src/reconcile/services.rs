//! Creates missing containers and removes surplus ones for each service. A job gets a few
//! containers at a time, and reruns with each version. Scheduled jobs are handled by
//! [`schedule`](super::schedule).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::ContainerId;
use wharfie_model::node::{Availability, Node};
use wharfie_model::service::{Service, ServiceMode, UpdateOrder};
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState, WaitsFor};

use super::gate::{self, Gate};
use super::{rollout, slot};
use crate::state::{Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let unfilled: Vec<Arc<Service>> = state
        .unsettled_services()
        .filter(|service| service.removal.is_none() && !service.is_standalone())
        .filter(|service| !service.is_scheduled())
        .filter(|service| !is_filled(state, service))
        .cloned()
        .collect();
    for service in unfilled {
        if service.is_job() {
            drop_earlier_versions(draft, &service);
        }
        fill(draft, &service);
        trim(draft, &service);
    }
}

/// Fast check of the usual case: exactly one container in each slot.
fn is_filled(state: &State, service: &Service) -> bool {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return false;
    };
    let mut next = 1;
    for task in state.service_tasks(&service.id) {
        if task.slot != next || task.desired == DesiredState::Remove {
            return false;
        }
        next += 1;
    }
    next == replicas + 1
}

/// Creates the missing containers. A slot that a user has stopped or removed stays empty.
fn fill(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let taken = taken(state, service);
    let mut layout = slot::layout(state, service);
    layout.retain(|slot, _| !taken.contains(slot) && !service.stopped_slots.contains(slot));
    let limit = max_new_containers(state, service);
    let orphaned = orphaned(state, service);
    for (slot, node) in layout.into_iter().take(limit) {
        let lost_version = orphaned.get(&slot).copied();
        let made = slot::make(
            draft,
            service,
            slot,
            DesiredState::Running,
            None,
            node.as_ref(),
        );
        let version = version_for(draft.state(), service, lost_version);
        // Without a previous version to return to, the new one still waits for its migrations. The
        // new version of a job has no update that would have waited for its dependencies.
        let is_early = version == service.version
            && lost_version != Some(version)
            && (service.is_job()
                || service.rollout.is_paused()
                || gate::of_new_version(draft.state(), service) != Gate::Open);
        let replaces_lost = lost_version.is_some() && !is_early;
        if replaces_lost || version != made.version {
            draft.set_task(Task {
                version,
                // It replaces a container that was running.
                waits_for: if replaces_lost {
                    WaitsFor::UnfailedDependencies
                } else {
                    made.waits_for
                },
                ..made
            });
        }
    }
}

/// Returns the version for a new container in an empty slot. `lost` is the version of the last
/// container that was lost there with its node. That may have been long ago, and is irrelevant once
/// a later update has succeeded.
fn version_for(state: &State, service: &Service, lost: Option<u64>) -> u64 {
    let rollout = &service.rollout;
    let keeps_previous = if service.open_canary().is_some() {
        // The number of canaries stays the same.
        lost != Some(service.version)
    } else if rollout.is_partial_success() {
        lost == rollout.previous
    } else if rollout.has_ended() {
        rollout.is_paused()
    } else {
        // The new version may not start yet.
        lost.is_some_and(|lost| lost != service.version)
            && gate::of_new_version(state, service) != Gate::Open
    };
    (rollout.previous.filter(|_| keeps_previous)).unwrap_or(service.version)
}

/// Returns the slots that have a container. A container's last task shows whether it is being
/// removed.
fn taken(state: &State, service: &Service) -> BTreeSet<u32> {
    let mut last: BTreeMap<&ContainerId, &Task> = BTreeMap::new();
    for task in state.service_tasks(&service.id) {
        last.insert(&task.container, task);
    }
    last.into_values()
        .filter(|task| task.desired < DesiredState::Remove)
        .map(|task| task.slot)
        .collect()
}

/// Returns the slots that lost a container with its node, with the version of the last such
/// container.
fn orphaned(state: &State, service: &Service) -> BTreeMap<u32, u64> {
    state
        .service_tasks(&service.id)
        .filter(|task| task.status.state == TaskState::Orphaned)
        .map(|task| (task.slot, task.version))
        .collect()
}

/// Returns the number of containers that can be created now.
fn max_new_containers(state: &State, service: &Service) -> usize {
    let ServiceMode::ReplicatedJob { concurrent, .. } = service.spec.mode else {
        return usize::MAX;
    };
    if concurrent == 0 {
        return usize::MAX;
    }
    let tasks = state.slots(&service.id).values();
    let live = tasks
        .filter(|task| !task.status.state.is_terminal())
        .count();
    usize::try_from(concurrent).map_or(usize::MAX, |limit| limit.saturating_sub(live))
}

/// Removes the containers of earlier versions of a job.
fn drop_earlier_versions(draft: &mut Draft<'_>, service: &Service) {
    let earlier: Vec<Arc<Task>> = draft
        .state()
        .service_tasks(&service.id)
        .filter(|task| task.version != service.version)
        .cloned()
        .collect();
    for task in earlier {
        let request = slot::keeping_log(draft.state(), &task, &service.stop);
        draft.desire(&task, DesiredState::Remove, Some(&request));
    }
}

/// Removes containers in slots that the service should not have.
fn trim(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let layout = slot::layout(state, service);
    let surplus: Vec<Arc<Task>> = state
        .service_tasks(&service.id)
        .filter(|task| !layout.contains_key(&task.slot))
        .cloned()
        .collect();
    let waits = !surplus.is_empty() && awaits_remaining_replica(state, service);
    for task in surplus {
        let latest = draft.state().container(&task.container);
        let waits = waits || awaits_global_update(draft.state(), service, &task);
        if !(waits && latest.is_some_and(|run| slot::takes_requests(draft.state(), run))) {
            slot::dismiss(draft, service, &task, DesiredState::Remove);
        }
    }
}

/// Returns whether an unfinished update moves a global service away from this container's node. As in
/// any update that starts the new containers first, the old ones serve until it has succeeded.
fn awaits_global_update(state: &State, service: &Service, task: &Task) -> bool {
    let is_left = |node: &Arc<Node>| {
        let mut wanted = slot::layout(state, service).into_values().flatten();
        node.availability != Availability::Drain && wanted.all(|id| id != node.id)
    };
    service.spec.mode == ServiceMode::Global
        && task.version != service.version
        && !service.rollout.is_finished()
        && rollout::update_order(service) == UpdateOrder::StartFirst
        && service.spec.shared_resource().is_none()
        && !slot::active(state, service).is_empty()
        && (task.node.as_ref().and_then(|id| state.nodes.get(id))).is_some_and(is_left)
}

/// Returns whether none of the replicas that remain after a scale-down serves, but one is about to.
/// An update does not wait, since its containers may need what the surplus ones hold.
fn awaits_remaining_replica(state: &State, service: &Service) -> bool {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return false;
    };
    let remaining = || (state.service_tasks(&service.id)).filter(|task| task.slot <= replicas);
    let is_starting = |task: &Arc<Task>| {
        let health = task.status.health.as_ref();
        task.desired == DesiredState::Running
            && (task.status.state == TaskState::New || gate::is_live_on_ready_node(state, task))
            && health.is_none_or(|it| it.status == HealthStatus::Starting && !it.is_paused)
    };
    service.rollout.has_ended()
        && !remaining().any(|task| slot::takes_requests(state, task))
        && remaining().any(is_starting)
}
