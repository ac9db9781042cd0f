//! Passes a slot's anonymous volumes from one container to the next.
//!
//! Only a node knows whether an image declares volumes, and it reports that after it has prepared the
//! container. A successor that was created before the report may therefore [miss](are_missed_by) the
//! volumes. It is then created again, and their container is kept until that has happened.

use std::cmp::Reverse;
use std::sync::Arc;

use wharfie_model::id::ContainerId;
use wharfie_model::service::{AnonymousVolumes, Service};
use wharfie_model::task::{DesiredState, Task, TaskStatus};

use super::keeps_anonymous_volumes;
use crate::reconcile::slot;
use crate::state::{State, is_on_node};

/// Returns whether the next container takes over this one's volumes. `--renew-anon-volumes` applies
/// to one update, not to later replacements within its version.
pub(in crate::reconcile) fn are_passed_on(service: &Service, old: &Task) -> bool {
    service.anonymous_volumes == AnonymousVolumes::TakeOver || old.version == service.version
}

/// Returns the container whose volumes have the slot's data: the one that has served the longest,
/// or otherwise the last one that has run.
pub(in crate::reconcile) fn writer<'a>(
    state: &'a State,
    service: &'a Service,
    slot: u32,
) -> Option<&'a Arc<Task>> {
    writers(state, service, slot).max_by_key(|task| {
        let serves = task.desired == DesiredState::Running && slot::is_serving(task);
        serves.then_some(Reverse(&task.id))
    })
}

/// Returns whether a container that has never run would start without the data of its slot.
pub(in crate::reconcile) fn are_missed_by(state: &State, service: &Service, new: &Task) -> bool {
    if slot::has_container_run(state, new)
        || state.slots(&service.id).len() == state.tasks_of(&service.id).len()
    {
        return false;
    }
    let is_source =
        |old: &Arc<Task>| new.replaces.as_ref() == Some(&old.container) && new.node == old.node;
    let mut writers = writers(state, service, new.slot).peekable();
    writers.peek().is_some() && !writers.any(is_source)
}

/// Returns the container that owns a slot's anonymous volumes. A container that was never prepared
/// has not taken them over.
pub(in crate::reconcile) fn owner(state: &State, task: &Task) -> Option<ContainerId> {
    let mut statuses = state
        .container_tasks(&task.container)
        .map(|run| &run.status);
    let was_prepared = statuses.any(TaskStatus::was_prepared);
    // The state forgets early runs, but keeps a replaced container until its successor is prepared.
    let is_first_run = task.created_at == task.container_created_at;
    let still_owns =
        |old: &ContainerId| !was_prepared && (is_first_run || state.container(old).is_some());
    // A run that waits for a drained node is not on it, but its container and the volumes are.
    let exists = is_on_node(task) || task.status.anonymous_volumes;
    let own = || exists.then(|| task.container.clone());
    task.replaces.clone().filter(still_owns).or_else(own)
}

/// Returns whether only this task tells where the volumes of its slot are. It must not be dropped
/// without a successor.
pub(crate) fn is_last_record(state: &State, service: &Service, task: &Task) -> bool {
    let has_volumes = |it: &Task| it.slot == task.slot && keeps_anonymous_volumes(service, it);
    has_volumes(task)
        && !(state.service_tasks(&service.id))
            .any(|other| other.id != task.id && has_volumes(other))
}

fn writers<'a>(
    state: &'a State,
    service: &'a Service,
    slot: u32,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state.service_tasks(&service.id).filter(move |task| {
        task.slot == slot
            && keeps_anonymous_volumes(service, task)
            && are_passed_on(service, task)
            && slot::is_latest_run(state, task)
            && (state.container_tasks(&task.container)).any(|run| run.status.started_at.is_some())
    })
}
