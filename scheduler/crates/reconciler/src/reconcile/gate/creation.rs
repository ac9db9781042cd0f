//! The order in which containers are created when they wait for no condition, as with `create`.
//!
//! The first container that mounts an empty volume fills it from its image. In Docker Compose,
//! that is the dependency, so an application's files end up in the volume that its proxy serves.

use std::collections::BTreeSet;

use wharfie_model::dependency::dependencies_of;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::is_exempt;
use crate::state::State;

/// Returns the reason for a new container to wait: a direct or indirect dependency with one of its
/// volumes is still being created.
pub(super) fn earlier_user_of_volume(
    state: &State,
    service: &Service,
    task: &Task,
) -> Option<String> {
    let stack = service.stack.as_deref()?;
    let volumes: BTreeSet<&str> = service.spec.container.named_volumes().collect();
    if volumes.is_empty() || !is_new(state, task) {
        return None;
    }
    let mut seen = BTreeSet::from([service.spec.name.as_str()]);
    let mut queue = Vec::from_iter(dependencies_of(&service.spec));
    while let Some(name) = queue.pop() {
        let Some(dependency) = state
            .service_named(stack, name)
            .filter(|_| seen.insert(name))
        else {
            continue;
        };
        let shares = (dependency.spec.container.named_volumes()).any(|it| volumes.contains(it));
        let mut tasks = state.service_tasks(&dependency.id);
        if shares && tasks.any(|task| is_being_created(state, task)) {
            return Some(format!("waiting for dependency {name} to be created"));
        }
        queue.extend(dependencies_of(&dependency.spec));
    }
    None
}

/// A task that waits for conditions of its own does not count, since it may wait forever.
fn is_being_created(state: &State, task: &Task) -> bool {
    task.desired <= DesiredState::Running
        && task.status.state < TaskState::Ready
        && (task.status.state >= TaskState::Assigned || is_exempt(state, task))
        && is_new(state, task)
}

fn is_new(state: &State, task: &Task) -> bool {
    let mut runs = state.container_tasks(&task.container);
    !runs.any(|run| run.id != task.id && run.status.was_prepared())
}
