//! Tells whether a service runs. The line of a plan and the warning of a rollback both ask here, so
//! they cannot disagree.

use std::sync::Arc;

use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::awaits_start;
use crate::state::State;

/// Returns whether one of a service's containers starts, given the states before the command and at
/// the end of the passes. `service` is its row at the end.
///
/// This compares runs, because an existing container may run again. A run that the command asks for
/// counts even if it still waits for a node or a dependency.
pub(super) fn has_new_run(before: &State, after: &State, service: &Service) -> bool {
    let starts = |task: &Arc<Task>| {
        let has_started = matches!(task.status.state, TaskState::Running | TaskState::Complete);
        let is_due = task.desired <= DesiredState::Running && !awaits_start(after, task);
        match before.tasks.get(&task.id) {
            None => has_started || is_due,
            Some(old) if old.status.state >= TaskState::Starting => false,
            Some(old) => has_started || is_due && old.desired != task.desired,
        }
    };
    after.service_tasks(&service.id).any(starts)
}
