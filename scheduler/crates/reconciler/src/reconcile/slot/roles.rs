//! Finds the owner and the successor of a slot. A container is represented by its latest run.

use std::sync::Arc;

use wharfie_model::id::ContainerId;
use wharfie_model::service::Service;
use wharfie_model::slot::{Cause, Hold, Slot};
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::layout::is_one_shot;
use super::runs::{is_live, was_prepared};
use crate::state::State;

/// Returns a container's latest run, unless it is being removed.
fn present<'a>(state: &'a State, container: &ContainerId) -> Option<&'a Arc<Task>> {
    let latest = state.container(container);
    latest.filter(|run| run.desired != DesiredState::Remove)
}

/// Returns the container that has the slot's name, addresses and anonymous volumes.
pub fn owner<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    owner_of(state, state.slot(&service.id, slot)?)
}

pub(crate) fn owner_of<'a>(state: &'a State, slot: &Slot) -> Option<&'a Arc<Task>> {
    present(state, slot.owner.as_ref()?)
}

/// Returns the container that is to replace the owner.
pub fn successor<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    successor_of(state, state.slot(&service.id, slot)?).map(|(task, _)| task)
}

pub(crate) fn successor_of<'a>(state: &'a State, slot: &Slot) -> Option<(&'a Arc<Task>, Cause)> {
    let successor = slot.successor.as_ref()?;
    Some((present(state, &successor.container)?, successor.cause))
}

/// Returns the newest container of a slot: its successor, or otherwise its owner.
pub fn last<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    successor(state, service, slot).or_else(|| owner(state, service, slot))
}

/// Returns the [`last`] container in each slot of a service.
pub fn last_tasks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let slots = state.slots_of(&service.id);
    slots.filter_map(|slot| last(state, service, slot.number))
}

/// Returns whether this is a run of its slot's owner.
pub fn is_owner(state: &State, task: &Task) -> bool {
    let slot = state.slot(&task.service, task.slot);
    let owner = slot.and_then(|slot| owner_of(state, slot));
    owner.is_some_and(|owner| owner.container == task.container)
}

/// Returns whether this is a run of its slot's successor.
pub(crate) fn is_successor(state: &State, task: &Task) -> bool {
    let slot = state.slot(&task.service, task.slot);
    let successor = slot.and_then(|slot| successor_of(state, slot));
    successor.is_some_and(|(successor, _)| successor.container == task.container)
}

/// Returns the drain or the copy that keeps the owner of this task's slot from running.
pub fn maintenance_hold<'a>(state: &'a State, task: &Task) -> Option<&'a Hold> {
    let hold = state.slot(&task.service, task.slot)?.holds.first();
    hold.filter(|hold| matches!(hold, Hold::Drain | Hold::Copy(_)))
}

/// Returns whether another run may follow this one: it is the latest run of the successor, or of an owner that is
/// not making way for it.
pub fn may_run_again(state: &State, task: &Task) -> bool {
    let is_barred = state
        .service_of(task)
        .is_none_or(|service| service.bars(task));
    let Some(slot) = state.slot(&task.service, task.slot).filter(|_| !is_barred) else {
        return false;
    };
    let owner = owner_of(state, slot).filter(|_| !slot.holds.contains(&Hold::Successor));
    let successor = successor_of(state, slot).map(|(successor, _)| successor);
    owner
        .into_iter()
        .chain(successor)
        .any(|run| run.id == task.id)
}

/// Returns the container that a service-wide command applies to: the owner, unless that is a
/// [superseded migration](is_superseded_migration), or its version is barred.
pub fn for_command<'a>(state: &'a State, service: &Service, slot: u32) -> Option<&'a Arc<Task>> {
    let owner = owner(state, service, slot);
    let owner = owner
        .filter(|owner| !is_superseded_migration(state, service, owner) && !service.bars(owner));
    owner.or_else(|| successor(state, service, slot))
}

/// Returns whether this is the completed run of another version of a migration. Its container is
/// kept only so that a rollback finds it completed: the data may have changed since.
pub fn is_superseded_migration(state: &State, service: &Service, task: &Task) -> bool {
    task.version != service.version
        && task.status.state == TaskState::Complete
        && is_one_shot(state, service)
}

/// Returns the container with this name. If two containers of a slot share it, it refers to the owner.
pub fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let newest = state.tasks.values().rev().find(|task| task.name == name)?;
    let service = state.service_of(newest)?;
    let owner = if service.rollout.has_ended() {
        owner(state, service, newest.slot)
    } else {
        for_command(state, service, newest.slot)
    };
    owner.filter(|task| task.name == name).or(Some(newest))
}

/// Returns the container that has inherited this host name, unless the one whose short ID it is still runs. Programs
/// look themselves up by their host name.
pub fn with_inherited_hostname<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let live = || state.tasks.values().filter(|task| is_live(task));
    let heir = live().rfind(|task| {
        task.inherited_hostname.as_deref() == Some(name) && task.desired == DesiredState::Running
    })?;
    let is_taken = live().any(|task| task.container.short() == name);
    state.container(&heir.container).filter(|_| !is_taken)
}

/// Returns the container whose namespaces or volumes another one shares, by its name, its id, or an
/// id prefix of at least 12 digits.
pub fn joined<'a>(state: &'a State, text: &str) -> Option<&'a Arc<Task>> {
    let by_id = || {
        let mut tasks = state.tasks.values().rev();
        tasks.find(|task| text.len() >= 12 && task.container.as_str().starts_with(text))
    };
    named(state, text).or_else(by_id)
}

/// Returns whether this is a successor that no node has created, for example because its image is
/// missing. It has the same name as the owner, but none of its volumes.
pub fn is_unprepared_successor(state: &State, task: &Task) -> bool {
    let slot = state.slot(&task.service, task.slot);
    let owner = slot.and_then(|slot| owner_of(state, slot));
    !was_prepared(state, task)
        && owner
            .is_some_and(|owner| owner.container != task.container && was_prepared(state, owner))
}
