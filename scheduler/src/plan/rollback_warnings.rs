//! Warnings about the services that a rollback runs again, or changes without starting them.

use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};

use crate::reconcile::slot;
use crate::state::State;

/// Returns the warning about a service, given the states before and right after the rollback.
pub(super) fn of(before: &State, after: &State, service: &Service) -> Option<String> {
    if service.removal.is_some() {
        return None;
    }
    let old = before.service(&service.id);
    let old = old.filter(|old| old.removal.is_none());
    let is_changed = old.is_none_or(|old| old.version != service.version);
    let is_active = !slot::active(after, service).is_empty();
    let is_stopped = if service.is_scheduled() {
        service.job.as_ref().is_some_and(|job| job.is_stopped)
    } else {
        !is_active && !service.stopped_slots.is_empty()
    };
    if is_stopped {
        let name = &service.spec.name;
        return is_changed.then(|| {
            format!(
                "it is not running, and the rollback does not start it; `wharfie start {name}` does, if it has a container"
            )
        });
    }
    let has_completed = |task: &Arc<Task>| task.status.state == TaskState::Complete;
    let mut last_tasks = slot::last_tasks(before, old?).peekable();
    let had_completed = last_tasks.peek().is_some() && last_tasks.all(has_completed);
    let tasks = || after.service_tasks(&service.id);
    let is_kept = slot::is_one_shot(after, service)
        && tasks().any(|task| task.version == service.version && has_completed(task));
    let runs = is_changed && !is_kept || tasks().any(|task| !before.tasks.contains_key(&task.id));
    (had_completed && runs && is_active && !service.is_scheduled())
        .then(|| "it has completed, and the rollback runs it again".to_owned())
}
