//! Writes the rows of slots: gives containers their roles, and adds and removes holds.

use std::sync::Arc;

use wharfie_model::id::ServiceId;
use wharfie_model::service::Service;
use wharfie_model::slot::{Cause, Hold, Slot, Successor};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, WaitsFor};

use super::identity::new_container;
use super::layout::{is_outdated_work, is_wanted, layout};
use super::roles::{is_owner, is_successor, may_run_again, owner, successor};
use super::runs::{has_container_run, has_run, is_live, was_prepared};
use super::tasks::{dismiss, orphan, remove_keeping_log, run_again};
use crate::reconcile::data;
use crate::state::{Change, Draft, State};

/// Changes the row of a slot, which is created if necessary.
pub(super) fn change_row(
    draft: &mut Draft<'_>,
    service: &ServiceId,
    number: u32,
    change: impl FnOnce(&mut Slot),
) {
    let known = draft.state().slot(service, number);
    let mut row = known.map_or_else(
        || Slot::new(service.clone(), number),
        |row| Slot::clone(row),
    );
    change(&mut row);
    if known.is_none_or(|known| **known != row) {
        draft.push(Change::SetSlot(Arc::new(row)));
    }
}

/// Makes a new container the owner of its slot. An earlier owner is stopped and removed.
pub fn fill(draft: &mut Draft<'_>, new: Task) {
    change_row(draft, &new.service, new.slot, |row| {
        row.owner = Some(new.container.clone());
        row.holds.remove(&Hold::Successor);
    });
    draft.set_task(new);
}

/// Makes a new container the successor of its slot, in place of any earlier one. It becomes the owner at once if
/// the slot has nothing to keep.
pub(crate) fn request_successor(draft: &mut Draft<'_>, service: &Service, new: Task, cause: Cause) {
    discard_successor(draft, service, new.slot);
    if !has_something_to_keep(draft.state(), service, new.slot) {
        if let Some(owner) = owner(draft.state(), service, new.slot).cloned() {
            dismiss(draft, service, &owner);
        }
        return fill(draft, new);
    }
    change_row(draft, &new.service, new.slot, |row| {
        let container = new.container.clone();
        row.successor = Some(Successor { container, cause });
    });
    draft.set_task(new);
}

/// Stops a slot, and gives it a new container that is not started.
pub fn create(draft: &mut Draft<'_>, service: &Service, slot: u32, version: u64) {
    let state = draft.state();
    let owner = owner(state, service, slot).cloned();
    let node = service
        .is_on_each_node()
        .then(|| layout(state, service).remove(&slot));
    let new = Task {
        version,
        desired: DesiredState::Ready,
        ..new_container(
            draft,
            service,
            slot,
            owner.as_deref(),
            node.flatten().flatten().as_ref(),
        )
    };
    change_row(draft, &service.id, slot, |row| {
        row.holds = [Hold::Stopped].into()
    });
    request_successor(draft, service, new, Cause::Create);
}

/// Returns whether a slot's owner exists on a node, or has the version that a failed update falls back on.
pub(crate) fn has_something_to_keep(state: &State, service: &Service, slot: u32) -> bool {
    owner(state, service, slot).is_some_and(|owner| {
        let mut runs = state.container_tasks(&owner.container);
        runs.any(|run| is_live(run) || has_run(run) || run.status.state == TaskState::Shutdown)
            || was_prepared(state, owner)
            || owner.status.anonymous_volumes && owner.replaces.is_none()
            || Some(owner.version) == service.rollout.previous
                && owner.waits_for != WaitsFor::Dependencies
    })
}

/// Removes the successor of a slot, if it has one.
pub(crate) fn discard_successor(draft: &mut Draft<'_>, service: &Service, slot: u32) {
    if let Some(task) = successor(draft.state(), service, slot).cloned() {
        if draft.state().is_stopped(&service.id, slot) {
            remove_keeping_log(draft, &task, &service.stop);
        } else {
            dismiss(draft, service, &task);
        }
    }
    if draft.state().slot(&service.id, slot).is_some() {
        change_row(draft, &service.id, slot, |row| row.successor = None);
    }
}

/// Gives a new container the role of this one, which is removed.
pub(crate) fn recreate(draft: &mut Draft<'_>, old: &Task, new: Task) {
    change_row(draft, &old.service, old.slot, |row| {
        let successor = row
            .successor
            .as_mut()
            .map(|successor| &mut successor.container);
        for container in row.owner.as_mut().into_iter().chain(successor) {
            if *container == old.container {
                container.clone_from(&new.container);
            }
        }
    });
    draft.set_task(new);
    remove_keeping_log(draft, old, &StopRequest::default());
}

/// Makes a standalone container the owner of a slot of another service, or of its own service.
pub fn transfer(draft: &mut Draft<'_>, container: &Service, service: &Service, slot: u32) {
    let is_stopped = draft.state().has_stopped_slots(&container.id);
    let runs = draft.state().service_tasks(&container.id);
    let runs = runs.filter(|run| run.service != service.id || run.slot != slot);
    let runs: Vec<Arc<Task>> = runs.cloned().collect();
    // The state's indexes assume that a task's service and slot never change.
    for run in &runs {
        draft.push(Change::RemoveTask(run.id.clone()));
        draft.push(Change::RemoveSlot(run.service.clone(), run.slot));
    }
    for run in runs {
        let moved = Task {
            service: service.id.clone(),
            version: service.version,
            slot,
            ..Task::clone(&run)
        };
        fill(draft, moved);
    }
    stop(draft, &service.id, is_stopped.then_some(slot), &[]);
}

/// Gives up a container on a node that is down, and [replaces](replace_lost) it.
pub(crate) fn abandon(draft: &mut Draft<'_>, task: &Task, reason: String) {
    replace_lost(draft, task);
    orphan(draft, task, reason);
}

/// Gives a slot a new owner of the same version, because this one is lost with its node. A successor takes
/// its place instead if the owner was stopping for it, or if the slot's data is lost too.
pub(crate) fn replace_lost(draft: &mut Draft<'_>, lost: &Task) {
    let state = draft.state();
    let service = state.service_of(lost).filter(|service| {
        let is_fixed = service.is_standalone() || service.is_on_each_node();
        !is_fixed && !service.is_scheduled() && service.removal.is_none()
    });
    let (Some(service), Some(row)) = (service.cloned(), state.slot(&lost.service, lost.slot))
    else {
        return;
    };
    if !is_owner(state, lost)
        || row.holds.contains(&Hold::Successor)
        || row.successor.is_some() && !data::held_by(state, lost).is_empty()
        || state.is_stopped(&service.id, lost.slot)
        || !is_wanted(state, &service, lost.slot)
        || is_outdated_work(state, &service, lost)
    {
        return;
    }
    let is_first_start =
        lost.waits_for == WaitsFor::Dependencies && !has_container_run(state, lost);
    let mut new = new_container(draft, &service, lost.slot, None, None);
    new.version = lost.version;
    if !is_first_start {
        new.waits_for = WaitsFor::UnfailedDependencies;
    }
    fill(draft, new);
}

/// Keeps a container from running, for as long as the hold lasts. An owner then runs again. A successor that has
/// been started is removed instead.
pub(crate) fn hold(draft: &mut Draft<'_>, task: &Task, hold: Hold) {
    let state = draft.state();
    if state.is_stopped(&task.service, task.slot) {
        return;
    }
    if is_owner(state, task) {
        change_row(draft, &task.service, task.slot, |row| {
            row.holds.insert(hold);
        });
    } else if let Some(service) = state.service_of(task).cloned()
        && is_successor(state, task)
        && is_live(task)
        && task.desired == DesiredState::Running
    {
        discard_successor(draft, &service, task.slot);
    }
}

/// Stops slots at a user's request. `details` accompany [`Hold::Stopped`], which replaces all holds for maintenance:
/// nothing runs again when that ends.
pub fn stop(
    draft: &mut Draft<'_>,
    service: &ServiceId,
    slots: impl IntoIterator<Item = u32>,
    details: &[Hold],
) {
    for number in slots {
        change_row(draft, service, number, |row| {
            row.holds.retain(Hold::is_by_user);
            row.holds.insert(Hold::Stopped);
            row.holds.extend(details.iter().cloned());
        });
    }
}

/// Ends a user's stop of these slots. An exited container still needs [another run](super::run_again).
pub fn resume(draft: &mut Draft<'_>, service: &ServiceId, slots: impl IntoIterator<Item = u32>) {
    for number in slots {
        if draft.state().is_stopped(service, number) {
            change_row(draft, service, number, |row| row.holds.clear());
        }
    }
}

/// [Resumes](resume) all slots of a service.
pub fn resume_all(draft: &mut Draft<'_>, service: &ServiceId) {
    let stopped = draft.state().held_slots(service, &Hold::Stopped);
    resume(draft, service, stopped);
}

/// Removes a hold from all slots of a service.
pub fn clear_hold(draft: &mut Draft<'_>, service: &ServiceId, hold: &Hold) {
    for number in draft.state().held_slots(service, hold) {
        change_row(draft, service, number, |row| {
            row.holds.remove(hold);
        });
    }
}

/// Removes the holds that have ended. The test gets each hold with the slot's owner.
pub(crate) fn release_holds(
    draft: &mut Draft<'_>,
    has_ended: impl Fn(&State, &Hold, Option<&Task>) -> bool,
) {
    let (state, mut ended) = (draft.state(), Vec::new());
    for service in state.unsettled_services() {
        for row in state.slots_of(&service.id) {
            let owner = || owner(state, service, row.number).map(Arc::as_ref);
            let holds = row
                .holds
                .iter()
                .filter(|hold| has_ended(state, hold, owner()));
            ended.extend(holds.map(|hold| (row.clone(), hold.clone())));
        }
    }
    for (slot, hold) in ended {
        change_row(draft, &slot.service, slot.number, |row| {
            row.holds.remove(&hold);
        });
    }
}

/// Stops the current run of a container, if there is one, and adds the next. As with a stop, an owner's successor is
/// discarded.
pub fn restart(draft: &mut Draft<'_>, task: &Task, request: &StopRequest, waits_for: WaitsFor) {
    let has_not_started = !task.status.state.is_terminal()
        && (task.desired == DesiredState::Ready || task.status.state < TaskState::Assigned);
    if has_not_started || !may_run_again(draft.state(), task) {
        // It starts now that its slot is not stopped any more, or its successor does.
        return;
    }
    let service = draft.state().service_of(task).cloned();
    if let Some(service) = service.filter(|_| is_owner(draft.state(), task)) {
        discard_successor(draft, &service, task.slot);
    }
    draft.desire(task, DesiredState::Shutdown, Some(request));
    run_again(draft, task, waits_for, "restarted by the user");
}
