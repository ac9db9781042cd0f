//! Creates missing containers and removes surplus ones for each service. A job gets a few
//! containers at a time, and reruns with each version. Scheduled jobs are handled by
//! [`schedule`](super::schedule).

use std::sync::Arc;

use wharfie_model::node::{Availability, Node};
use wharfie_model::service::{Service, ServiceMode, UpdateOrder};
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState, WaitsFor};

use super::{rollout, slot};
use crate::reconcile::slot::runs;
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

/// Fast check of the usual case: the slots are the wanted ones, and each has its owner.
fn is_filled(state: &State, service: &Service) -> bool {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return false;
    };
    let mut numbers = 1..=replicas;
    let mut slots = state.slots_of(&service.id);
    slots.all(|row| numbers.next() == Some(row.number) && slot::owner_of(state, row).is_some())
        && numbers.is_empty()
}

/// Creates the missing containers. A slot that a user has stopped or removed stays empty.
fn fill(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let mut layout = slot::layout(state, service);
    layout.retain(|number, _| {
        slot::last(state, service, *number).is_none() && !state.is_stopped(&service.id, *number)
    });
    let rollout = &service.rollout;
    // The number of canaries stays the same.
    let keeps_previous = rollout.is_paused() || service.open_canary().is_some();
    let version = rollout.previous.filter(|_| keeps_previous);
    for (number, node) in layout.into_iter().take(max_new_containers(state, service)) {
        let mut new = slot::new_container(draft, service, number, None, node.as_ref());
        new.version = version.unwrap_or(service.version);
        let is_added = draft.state().slot(&service.id, number).is_none();
        if is_added && is_simply_running(draft.state(), service) {
            new.waits_for = WaitsFor::UnfailedDependencies;
        }
        slot::fill(draft, new);
    }
}

/// Returns whether the service's version has been deployed, so that another replica needs nothing that its first
/// containers had to wait for. A `per_replica` step is needed by each.
fn is_simply_running(state: &State, service: &Service) -> bool {
    let stack = service.stack.as_deref().unwrap_or_default();
    let dependencies = service.spec.depends_on.keys();
    let mut dependencies = dependencies.filter_map(|name| state.service_named(stack, name));
    service.rollout.is_finished()
        && service.rollout.deployed_version == Some(service.version)
        && !dependencies.any(|dependency| dependency.spec.per_replica)
        && !slot::runs_once(state, service)
}

/// Returns the number of containers that can be created now.
fn max_new_containers(state: &State, service: &Service) -> usize {
    let ServiceMode::ReplicatedJob { concurrent, .. } = service.spec.mode else {
        return usize::MAX;
    };
    if concurrent == 0 {
        return usize::MAX;
    }
    let live = slot::last_tasks(state, service)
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
        slot::remove_keeping_log(draft, &task, &service.stop);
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
            slot::dismiss(draft, service, &task);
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
            && (task.status.state == TaskState::New || runs::is_live_on_ready_node(state, task))
            && health.is_none_or(|it| it.status == HealthStatus::Starting && !it.is_paused)
    };
    service.rollout.has_ended()
        && !remaining().any(|task| slot::takes_requests(state, task))
        && remaining().any(is_starting)
}
