//! Decides which container of an owner the others share namespaces and volumes with, while a
//! start-first update runs two of them in one slot, or a new migration has not completed yet.
//!
//! ```text
//! new owner:  started ─► slow to become healthy ─► accepted: the old one stops
//!                        └► sidecars move          └► all other sharers move
//! ```
//!
//! A sharer that moves is restarted, and the old owner has to do without it. So it stays until the
//! new owner is accepted. However, the owner's health check may need a sidecar, and nothing tells
//! such an owner from a broken one. Sidecars therefore move while the check still has time to pass.

use std::sync::Arc;

use wharfie_model::dependency::shared_with;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::service::{DependencyCondition, Service};
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::slot;
use crate::state::{Change, Draft, State};

/// Returns the owner's container for a sharer in this slot. `node` is the node of a global
/// service's container. `sharer` is `None` for a one-off container that does not exist yet.
pub fn container(
    state: &State,
    owner: &Service,
    slot: u32,
    node: Option<&NodeId>,
    sharer: Option<&Task>,
) -> Option<ContainerId> {
    let last = counterpart(state, owner, slot, node)?;
    let completed = sharer.and_then(|sharer| completed_before(state, owner, last, sharer));
    let earlier = if completed.is_some() {
        completed
    } else if owner.rollout.has_ended() {
        // After a failed update, use the container that is still serving.
        slot::owner(state, owner, last.slot)
    } else if sharer.is_some_and(|sharer| joins_early(state, owner, last, sharer)) {
        None
    } else {
        still_running(state, last)
    };
    Some(earlier.unwrap_or(last).container.clone())
}

/// Returns the name of an owner whose new container a new task of this service has to wait for.
/// Otherwise the task would replace a sidecar, or run a job, for an update that may still fail.
pub(super) fn awaited<'a>(state: &State, service: &'a Service, task: &Task) -> Option<&'a str> {
    let stack = service.stack.as_deref()?;
    let node = task.node.as_ref().filter(|_| service.is_on_each_node());
    let is_undecided = |owner: &Arc<Service>| {
        !owner.rollout.has_ended()
            && counterpart(state, owner, task.slot, node).is_some_and(|last| {
                still_running(state, last).is_some()
                    && !owner.rollout.with_sidecars.contains(&last.container)
            })
    };
    let mut names = shared_with(&service.spec).into_iter().map(|(_, name)| name);
    names.find(|name| state.service_named(stack, name).is_some_and(is_undecided))
}

/// Records the new containers that get their sidecars before they are accepted. Returns the time at
/// which the next one does.
pub(super) fn move_sidecars(draft: &mut Draft<'_>, owner: &Service) -> Option<Timestamp> {
    let state = draft.state();
    // This step may have changed the row.
    let owner = state.service(&owner.id)?;
    if owner.rollout.has_ended() {
        return None;
    }
    let (due, later): (Vec<_>, Vec<_>) = slot::last_tasks(state, owner)
        .filter(|new| new.version == owner.version)
        .filter(|new| !owner.rollout.with_sidecars.contains(&new.container))
        .filter_map(|new| Some((new, sidecars_due_at(owner, new)?)))
        .filter(|(new, _)| still_running(state, new).is_some() && has_sharers(state, owner))
        .map(|(new, at)| (new.container.clone(), at))
        .partition(|(_, at)| *at <= draft.now);
    if !due.is_empty() {
        let mut changed = Service::clone(owner);
        let containers = due.into_iter().map(|(container, _)| container);
        changed.rollout.with_sidecars.extend(containers);
        draft.push(Change::SetService(Arc::new(changed)));
    }
    later.into_iter().map(|(_, at)| at).min()
}

/// Returns whether the owner's health check may need this service: it keeps running in one of the
/// owner's namespaces, and does not itself wait for that check.
pub fn is_sidecar(state: &State, service: &Service, owner: &str) -> bool {
    let mut shared = shared_with(&service.spec).into_iter();
    let condition = service.spec.depends_on.get(owner).map(|it| it.condition);
    shared.any(|(kind, name)| kind != "volumes" && name == owner)
        && condition != Some(DependencyCondition::ServiceHealthy)
        && !service.is_standalone()
        && !slot::runs_once(state, service)
}

/// Returns whether scaling an owner gives one of a sharer's containers another [`counterpart`].
/// `sharer` and `owner` are rows of the state `before`.
pub fn changes_pairs(before: &State, after: &State, sharer: &Service, owner: &Service) -> bool {
    let (Some(next_sharer), Some(next_owner)) =
        (after.service(&sharer.id), after.service(&owner.id))
    else {
        return false;
    };
    let (old, new) = (before.slots(&owner.id), slot::layout(after, next_owner));
    let mut staying = (before.slots(&sharer.id).keys())
        .filter(|number| slot::is_wanted(after, next_sharer, **number));
    !sharer.is_on_each_node()
        && !old.is_empty()
        && !new.is_empty()
        && staying.any(|number| old.contains_key(number) != new.contains_key(number))
}

/// Returns the owner's last task in the same slot, or otherwise in the first one. Tasks of a global
/// service prefer the one on their own node. A slot that is being scaled away counts only if there is no other.
fn counterpart<'a>(
    state: &'a State,
    owner: &Service,
    slot: u32,
    node: Option<&NodeId>,
) -> Option<&'a Arc<Task>> {
    let slots = state.slots(&owner.id);
    let by_number = || slots.get(&slot).into_iter().chain(slots.values());
    let task = node
        .and_then(|node| slots.values().find(|task| task.node.as_ref() == Some(node)))
        .or_else(|| by_number().find(|task| slot::is_wanted(state, owner, task.slot)))
        .or_else(|| by_number().next())?;
    slot::last(state, owner, task.slot).or(Some(task))
}

/// Returns the container of another version that keeps running until `last` is accepted.
fn still_running<'a>(state: &'a State, last: &Task) -> Option<&'a Arc<Task>> {
    let old = slot::owner_of(state, state.slot(&last.service, last.slot)?)?;
    // A server that has exited is about to be restarted or replaced, and must not send its sharers back and forth.
    let has_finished =
        old.status.state.is_terminal() && slot::runs_once(state, state.service_of(old)?);
    let runs = old.desired == DesiredState::Running && !has_finished;
    (runs && old.version != last.version).then_some(old)
}

/// Returns the completed migration whose volumes an older sharer keeps until `last` has completed.
fn completed_before<'a>(
    state: &'a State,
    owner: &Service,
    last: &Task,
    sharer: &Task,
) -> Option<&'a Arc<Task>> {
    let has_completed =
        (state.container_tasks(&last.container)).any(|run| run.status.state == TaskState::Complete);
    if has_completed || sharer.container_created_at >= last.container_created_at {
        return None;
    }
    let completed = state.service_tasks(&owner.id).rfind(|old| {
        old.slot == last.slot
            && old.status.state == TaskState::Complete
            && old.desired != DesiredState::Remove
    });
    completed.filter(|_| slot::is_one_shot(state, owner))
}

/// Returns whether a sharer joins the owner's new container even before it is accepted. A sharer
/// that was deployed along with that container must never run in the old one.
fn joins_early(state: &State, owner: &Service, new: &Task, sharer: &Task) -> bool {
    let Some(service) = state.service_of(sharer) else {
        return false;
    };
    let (own, update) = (&service.rollout, &owner.rollout);
    let is_deployed_along = sharer.version == service.version
        && sharer.id.number() > update.tasks_before
        && own.started_at >= update.started_at
        && own.tasks_before >= update.tasks_before
        && !service.is_standalone()
        && !service.is_scheduled();
    let is_needed = update.with_sidecars.contains(&new.container)
        && is_sidecar(state, service, &owner.spec.name);
    new.version == owner.version && (is_deployed_along || is_needed)
}

/// Returns the time at which a new container has used half of its chance to become healthy: of its
/// start period, or otherwise of its retries or its start timeout.
fn sidecars_due_at(owner: &Service, new: &Task) -> Option<Timestamp> {
    let health = new.status.health.as_ref()?;
    if new.status.state != TaskState::Running || health.status != HealthStatus::Starting {
        return None;
    }
    let check = owner.spec.container.healthcheck.as_ref();
    let start_period = check.and_then(|check| check.start_period);
    Some(match start_period.filter(|period| !period.is_zero()) {
        Some(period) => new.status.at.plus(period / 2),
        None if health.failing_streak >= health.retries / 2 => Timestamp::EPOCH,
        None => new.status.at.plus(owner.start_timeout() / 2),
    })
}

fn has_sharers(state: &State, owner: &Service) -> bool {
    let stack = owner.stack.as_deref().unwrap_or_default();
    state.stack_services(stack).any(|other| {
        let mut shared = shared_with(&other.spec).into_iter();
        shared.any(|(_, name)| name == owner.spec.name)
    })
}
