//! Classifies a slot for [`decide`](super::decide).

use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::slot::{Cause, Hold, Slot};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::decide::{Held, OwnerState, SuccessorState};
use super::identity::lacks_data;
use super::layout::is_one_shot;
use super::roles::{is_successor, owner_of, successor_of};
use super::runs::{is_live, is_refused, is_unreported, takes_requests};
use crate::reconcile::place::Displaced;
use crate::reconcile::{restart, rollout};
use crate::state::{State, is_on_node};

pub(super) fn held(slot: &Slot) -> Held {
    match slot.holds.first() {
        None => Held::No,
        Some(Hold::Stopped | Hold::Removed | Hold::Killed) => Held::ByUser,
        Some(Hold::Successor) => Held::ForSuccessor,
        Some(Hold::Drain | Hold::Copy(_)) => Held::ForMaintenance,
    }
}

pub(super) fn owner(state: &State, service: &Service, slot: &Slot) -> OwnerState {
    let Some(owner) = owner_of(state, slot) else {
        return OwnerState::Missing;
    };
    if !owner.status.state.is_terminal() {
        match owner.desired {
            DesiredState::Ready => return OwnerState::Created,
            DesiredState::Running if is_on_node(owner) => return OwnerState::Up,
            DesiredState::Running => return OwnerState::Waiting,
            DesiredState::Shutdown | DesiredState::Remove => return OwnerState::Stopping,
        }
    }
    // The successor must not start beside an earlier owner either.
    let is_stopping =
        |task: &Arc<Task>| task.slot == slot.number && is_live(task) && !is_successor(state, task);
    if !restart::is_final(state, owner) {
        OwnerState::Restartable
    } else if slot.successor.is_some() && state.service_tasks(&service.id).any(is_stopping) {
        OwnerState::Stopping
    } else if owner.status.state == TaskState::Complete && is_one_shot(state, service) {
        OwnerState::Completed
    } else {
        OwnerState::Ended
    }
}

pub(super) fn successor(
    state: &State,
    service: &Service,
    slot: &Slot,
    now: Timestamp,
) -> SuccessorState {
    let Some((new, cause)) = successor_of(state, slot) else {
        // The row may name a container that is gone.
        let is_named = slot.successor.is_some();
        return if is_named {
            SuccessorState::Unwanted
        } else {
            SuccessorState::Missing
        };
    };
    if is_unwanted(state, service, slot, new, cause) {
        return SuccessorState::Unwanted;
    }
    let is_known = owner_of(state, slot).is_none_or(|owner| !is_unreported(state, owner));
    if is_known && rollout::may_take_over(state, service, new, now) {
        return SuccessorState::Proven;
    }
    match (new.status.state, new.desired) {
        (ended, _) if ended.is_terminal() && restart::is_final(state, new) => {
            SuccessorState::Failed
        }
        (ended, _) if ended.is_terminal() => SuccessorState::Restartable,
        // A drained node is left even if no other node has room.
        _ if cause != Cause::Move && is_refused(new) => SuccessorState::Failed,
        (TaskState::Ready, DesiredState::Ready) => SuccessorState::Prepared,
        (_, DesiredState::Ready) => SuccessorState::Preparing,
        (_, DesiredState::Running | DesiredState::Shutdown | DesiredState::Remove) => {
            SuccessorState::Started
        }
    }
}

fn is_unwanted(state: &State, service: &Service, slot: &Slot, new: &Task, cause: Cause) -> bool {
    let (owner, displaced) = (owner_of(state, slot), Displaced::of(state, service));
    let is_stopped = held(slot) == Held::ByUser
        && (cause != Cause::Create
            || new.desired == DesiredState::Running
            || slot.holds.contains(&Hold::Removed));
    let is_outdated = match cause {
        Cause::Update | Cause::Create => {
            new.version != service.version
                && (!serves_alone(state, service, slot)
                    || owner.is_some_and(|owner| cannot_overlap(service, owner, new)))
        }
        // Nothing is left to move, and the successor would repeat the work. Under the hold, a failure only seems final.
        Cause::Move => owner.is_some_and(|owner| {
            displaced.has_finished(owner)
                && (owner.status.state == TaskState::Complete || held(slot) != Held::ForSuccessor)
        }),
    };
    is_stopped
        || is_outdated
        || owner.is_some_and(|owner| lacks_data(state, service, owner, new))
        || displaced.ineligible_reason(new).is_some()
}

/// Returns whether the owner is to run again beside a successor that needs the same resource. Only a completed migration
/// stays the owner while such a successor runs.
fn cannot_overlap(service: &Service, owner: &Task, new: &Task) -> bool {
    let is_exclusive = |task: &Task| {
        let spec = service.versions.get(&task.version);
        spec.is_some_and(|spec| spec.shared_resource().is_some())
    };
    let is_due = owner.desired == DesiredState::Running && !owner.status.state.is_terminal();
    is_due && is_exclusive(owner) && is_exclusive(new)
}

/// Returns whether the slot serves only through its successor.
pub(crate) fn serves_alone(state: &State, service: &Service, slot: &Slot) -> bool {
    successor_of(state, slot).is_some_and(|(new, _)| takes_requests(state, new))
        && owner_of(state, slot).is_none_or(|owner| !takes_requests(state, owner))
        && !is_one_shot(state, service)
}
