//! Warnings about the services that a rollback runs again or changes without starting them, and about
//! the passwords that it brings back.

use std::sync::Arc;

use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};

use super::runs::has_new_run;
use crate::reconcile::rollout::exited;
use crate::reconcile::slot;
use crate::state::State;

/// Warns about the routes whose users change. A secret belongs to the whole stack, so this includes
/// services that are not rolled back.
pub(super) fn earlier_passwords(
    before: &State,
    commanded: &State,
    service: &Service,
) -> Vec<String> {
    let warning = |route: &HttpRoute| {
        let secret = route.rules.basic_auth.as_ref()?;
        let (old, new) = (before.secrets.get(secret)?, commanded.secrets.get(secret)?);
        let (host, path) = (&route.host, &route.path);
        (old.spec.content != new.spec.content)
            .then(|| format!("{host}{path} accepts the earlier passwords of secret {secret} again"))
    };
    service.spec.routes.iter().filter_map(warning).collect()
}

/// Returns the warning about a service, given the states before the rollback, right after it, and
/// at the end.
pub(super) fn of(
    before: &State,
    commanded: &State,
    after: &State,
    service: &Service,
) -> Option<String> {
    if service.removal.is_some() {
        return None;
    }
    let old = before.service(&service.id);
    let old = old.filter(|old| old.removal.is_none());
    let is_changed = old.is_none_or(|old| old.version != service.version);
    let is_active = !slot::active(commanded, service).is_empty();
    let is_stopped = if service.is_scheduled() {
        service.job.as_ref().is_some_and(|job| job.is_stopped)
    } else {
        !is_active && commanded.has_stopped_slots(&service.id)
    };
    if is_stopped {
        let name = &service.spec.name;
        let was_waiting = old.is_some_and(|old| !slot::active(before, old).is_empty());
        return (is_changed || was_waiting).then(|| {
            format!(
                "it is not running, and the rollback does not start it; `wharfie start {name}` does, if it has a container"
            )
        });
    }
    let last = after.service(&service.id)?;
    if service.is_scheduled() || !has_new_run(before, after, last) {
        return None;
    }
    let runs_once = slot::runs_once(after, last);
    if old.is_some_and(|old| had_completed(before, old, service, runs_once)) {
        return Some("it has completed, and the rollback runs it again".to_owned());
    }
    runs_once.then(|| "the rollback runs it".to_owned())
}

/// Returns whether a service had done its work, even if a later version has failed since.
fn had_completed(before: &State, old: &Service, back: &Service, runs_once: bool) -> bool {
    let has_completed = |task: &Arc<Task>| task.status.state == TaskState::Complete;
    let mut last_tasks = slot::last_tasks(before, old).peekable();
    last_tasks.peek().is_some() && last_tasks.all(has_completed)
        || runs_once && before.service_tasks(&old.id).any(has_completed)
        || exited::is_restored(old, back)
}
