//! Keeps a rollback from repeating the work of a version that had exited with code 0, such as a
//! tool that resets a database. Its containers are gone by then, so the update records the fact.
//!
//! ```text
//! version 1 exits with 0 ─► version 2 fails ─► version 1 is created, but not started
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::slots::has_completed;
use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

/// Returns whether all containers of the current version have exited with code 0, for good.
fn has_exited(state: &State, service: &Service) -> bool {
    let mut tasks = slot::last_tasks(state, service).peekable();
    !service.is_scheduled()
        && tasks.peek().is_some()
        && tasks.all(|task| task.version == service.version && has_completed(state, task))
}

/// Returns whether the service has done its work, so that only a user may run it again. A migration
/// is different: other services need it to run for each version.
pub fn is_done(state: &State, service: &Service) -> bool {
    has_exited(state, service) && !slot::is_one_shot(state, service)
}

/// Returns the `exited_version` to record when an update replaces the service's current version.
pub fn version_to_record(state: &State, service: &Service) -> Option<u64> {
    if has_exited(state, service) {
        return Some(service.version);
    }
    let has_run_again = |version: u64| {
        version == service.version
            && slot::last_tasks(state, service)
                .any(|task| task.version == version && slot::has_run(task))
    };
    (service.rollout.exited_version).filter(|version| !has_run_again(*version))
}

/// Returns whether `back` has the definition of the `exited_version` of `before`. A rollback may
/// give that definition a new version number.
pub fn is_restored(before: &Service, back: &Service) -> bool {
    let version = before.rollout.exited_version;
    let spec = version.and_then(|version| before.versions.get(&version));
    !back.is_scheduled() && spec.is_some_and(|spec| spec.container == back.spec.container)
}

/// Stops the slots of a service that has just begun to roll back to its `exited_version`, and gives
/// them containers that are not started. A migration has kept its completed container instead.
pub fn hold(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    if !service.rollout.goes_back()
        || !is_restored(service, service)
        || slot::is_one_shot(state, service)
    {
        return;
    }
    let layout = slot::layout(state, service);
    let slots: BTreeSet<u32> = layout.keys().copied().collect();
    let mut held = service.clone();
    slot::stop(draft, &held.id, slots.iter().copied(), &[]);
    held.rollout.held_slots = slots;
    draft.push(Change::SetService(Arc::new(held.clone())));
    for number in layout.into_keys() {
        let owner = slot::owner(draft.state(), &held, number);
        if owner.is_some_and(|owner| owner.version != held.version) {
            slot::create(draft, &held, number, held.version);
        }
    }
}

/// Returns the latest runs of the containers in the held slots that are not being removed.
fn held_containers<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state.service_tasks(&service.id).filter(move |task| {
        service.rollout.held_slots.contains(&task.slot)
            && task.desired != DesiredState::Remove
            && slot::is_latest_run(state, task)
    })
}

/// Returns whether the held slots have no container of the failed version any more.
pub(super) fn is_replaced(state: &State, service: &Service) -> bool {
    held_containers(state, service).all(|task| task.version == service.version)
}

/// Returns the reason why a held slot cannot get its container.
pub(super) fn rejection(state: &State, service: &Service) -> Option<String> {
    held_containers(state, service)
        .find(|task| task.version == service.version && task.status.state == TaskState::Rejected)
        .map(|task| format!("container {}: {}", task.slot, task.status.reason))
}
