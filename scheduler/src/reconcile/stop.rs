//! Stops containers that a user has stopped or removed, dependents before their dependencies.
//!
//! ```text
//! down:   web stops ─► api stops ─► db stops
//! ```
//!
//! A service is stopped when no dependent that is to be stopped as well is still running. Dependents that
//! keep running are not waited for. Indirect dependents count, since a migration in between has exited.
//! Drains and copies of volumes [suspend](suspend_in_order) containers in the same order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::dependency::{self, DependencyGraph};
use wharfie_model::id::TaskId;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::slot;
use crate::state::{Draft, State, is_on_node};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let ending: Vec<Arc<Service>> = state
        .unsettled_services()
        .filter(|service| service.removal.is_some() || !service.stopped_slots.is_empty())
        .cloned()
        .collect();
    if ending.is_empty() {
        return;
    }
    let mut dependents = Dependents::default();
    for service in ending {
        let waits = dependents.are_stopping(draft.state(), &service);
        let tasks: Vec<Arc<Task>> = draft.state().service_tasks(&service.id).cloned().collect();
        for task in tasks {
            if must_end(&service, &task) && !(waits && is_in_use(draft.state(), &task)) {
                end(draft, &service, &task);
            }
        }
    }
}

/// [Suspends](slot::suspend) each of these live tasks once its dependents among them have stopped.
pub(super) fn suspend_in_order(draft: &mut Draft<'_>, tasks: &[Arc<Task>], reason: &str) {
    let ids: BTreeSet<&TaskId> = tasks.iter().map(|task| &task.id).collect();
    let mut dependents = Dependents::default();
    for task in tasks {
        let state = draft.state();
        let waits = task.desired == DesiredState::Running
            && state.service_of(task).is_some_and(|service| {
                dependents.any_running(state, service, |other, it| {
                    other.spec.name != service.spec.name && ids.contains(&it.id)
                })
            });
        if !waits {
            slot::suspend(draft, task, reason.to_owned());
        }
    }
}

fn end(draft: &mut Draft<'_>, service: &Service, task: &Task) {
    if !is_on_node(task) {
        return slot::withdraw(draft, task);
    }
    match &service.removal {
        Some(request) => draft.desire(task, DesiredState::Remove, Some(request)),
        None => draft.desire(task, DesiredState::Shutdown, Some(&service.stop)),
    }
}

/// Returns whether a task must be stopped. A container that was created but not started is not
/// affected by a stop, unless it is part of a scheduled run: nothing would start it later, and the
/// run would never end.
fn must_end(service: &Service, task: &Task) -> bool {
    if service.removal.is_some() {
        return true;
    }
    let is_due = task.desired == DesiredState::Running
        || task.desired == DesiredState::Ready && service.is_scheduled();
    service.stopped_slots.contains(&task.slot) && is_due && !task.status.state.is_terminal()
}

/// Returns whether the task is being stopped, or will be.
fn is_ending(service: &Service, task: &Task) -> bool {
    service.removal.is_some() || service.stopped_slots.contains(&task.slot)
}

/// Returns whether this is a running task, or an earlier run of a running container. A deployment
/// may still keep the container, and cannot undo the removal of one of its runs.
fn is_in_use(state: &State, task: &Task) -> bool {
    let mut runs = state.container_tasks(&task.container);
    is_running(task) || task.status.state.is_terminal() && runs.any(|run| is_running(run))
}

fn is_running(task: &Task) -> bool {
    slot::is_live(task)
        && (task.desired != DesiredState::Ready || task.status.state > TaskState::Ready)
}

/// The dependents of each service, by stack and name.
#[derive(Default)]
pub(super) struct Dependents {
    stacks: BTreeMap<String, BTreeMap<String, Vec<Arc<Service>>>>,
}

impl Dependents {
    /// Returns whether a direct or indirect dependent of the service has yet to stop.
    pub(super) fn are_stopping(&mut self, state: &State, service: &Service) -> bool {
        self.any_running(state, service, is_ending)
    }

    /// Returns whether a direct or indirect dependent of the service has a running task that matches.
    fn any_running(
        &mut self,
        state: &State,
        service: &Service,
        matches: impl Fn(&Service, &Task) -> bool,
    ) -> bool {
        let Some(stack) = &service.stack else {
            return false;
        };
        let by_name =
            (self.stacks.entry(stack.clone())).or_insert_with(|| Self::read(state, stack));
        let (mut unvisited, mut seen) = (vec![&service.spec.name], BTreeSet::new());
        while let Some(name) = unvisited.pop() {
            for dependent in by_name.get(name).into_iter().flatten() {
                let mut tasks = state.service_tasks(&dependent.id);
                if tasks.any(|task| matches(dependent, task) && is_running(task)) {
                    return true;
                }
                if seen.insert(&dependent.spec.name) {
                    unvisited.push(&dependent.spec.name);
                }
            }
        }
        false
    }

    /// Reads a stack's dependents. Returns an empty map if partial deployments have created a
    /// cycle, in which case all services stop concurrently.
    fn read(state: &State, stack: &str) -> BTreeMap<String, Vec<Arc<Service>>> {
        let mut dependents: BTreeMap<String, Vec<Arc<Service>>> = BTreeMap::new();
        let services = state.services.values();
        for service in services.filter(|service| service.stack.as_deref() == Some(stack)) {
            for dependency in dependency::stopped_after(&service.spec) {
                if service.is_standalone() || dependency != service.spec.name {
                    dependents
                        .entry(dependency.to_owned())
                        .or_default()
                        .push(service.clone());
                }
            }
        }
        // Several Docker Compose containers may share a name, so the graph is built from the
        // reversed edges.
        let edges = dependents.iter().map(|(name, services)| {
            let names = services.iter().map(|service| service.spec.name.as_str());
            (name.as_str(), names.filter(move |other| other != name))
        });
        if DependencyGraph::of_edges(edges).start_order().is_err() {
            dependents.clear();
        }
        dependents
    }
}
