//! Removes the containers of services that a user has removed, dependents before their dependencies.
//!
//! ```text
//! down:   web stops ─► api stops ─► db stops
//! ```
//!
//! A service is stopped when no dependent that is to be stopped as well is still running. Dependents that
//! keep running are not waited for. Indirect dependents count, since a migration in between has exited.
//! The holds of a [`slot`] stop containers in the same order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::dependency::{self, DependencyGraph};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::slot;
use crate::state::{Draft, State, is_on_node};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let services = draft.state().unsettled_services();
    let removed = services.filter_map(|service| Some((service.clone(), service.removal.clone()?)));
    let mut dependents = Dependents::default();
    for (service, request) in removed.collect::<Vec<_>>() {
        let waits = dependents.are_stopping(draft.state(), &service);
        let tasks: Vec<Arc<Task>> = draft.state().service_tasks(&service.id).cloned().collect();
        for task in tasks {
            if !is_on_node(&task) {
                slot::withdraw(draft, &task);
            } else if !(waits && is_in_use(draft.state(), &task)) {
                slot::remove(draft, &task, &request);
            }
        }
    }
}

/// Returns whether the container is running. A deployment may still keep it, and cannot undo its removal.
fn is_in_use(state: &State, task: &Task) -> bool {
    let mut runs = state.container_tasks(&task.container);
    runs.any(|run| is_running(run))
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
        self.any_running(state, service, |other, task| {
            other.removal.is_some() || state.is_stopped(&other.id, task.slot)
        })
    }

    /// Returns whether a direct or indirect dependent of the service has yet to stop for a drain or a copy.
    pub(super) fn are_suspending(&mut self, state: &State, service: &Service) -> bool {
        self.any_running(state, service, |other, task| {
            other.spec.name != service.spec.name && slot::maintenance_hold(state, task).is_some()
        })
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
