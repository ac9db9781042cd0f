//! Looks up containers and networks by ID, unique ID prefix, or name.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::assignment::{filled_container, spec_of};
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_model::container::ContainerSpec;
use wharfie_model::id::ContainerId;
use wharfie_model::network::Network;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{Task, TaskState};

use crate::error::EngineError;

/// A container, its last run, and its service.
#[derive(Clone, Debug)]
pub struct ContainerRef {
    pub id: ContainerId,
    pub task: Arc<Task>,
    pub service: Arc<Service>,
    /// The definition as seen by the container's node, with templates such as `{{.Task.Slot}}`
    /// expanded.
    pub definition: Arc<ContainerSpec>,
}

impl ContainerRef {
    fn new(state: &State, task: &Arc<Task>) -> Option<Self> {
        Some(Self {
            id: task.container.clone(),
            task: task.clone(),
            service: state.service_of(task)?.clone(),
            definition: filled_container(state, spec_of(state, task)?, task),
        })
    }

    /// Returns the service definition that the container was created from. The service may have a
    /// newer one.
    pub fn spec(&self) -> &Arc<ServiceSpec> {
        self.service
            .versions
            .get(&self.task.version)
            .unwrap_or(&self.service.spec)
    }

    /// Returns the last run that has exited, if any.
    pub(crate) fn last_ended_run<'a>(&self, state: &'a State) -> Option<&'a Arc<Task>> {
        state
            .container_tasks(&self.id)
            .rev()
            .find(|task| task.status.finished_at.is_some())
    }

    /// Returns the run that is running, even if the next one already waits for its end, or otherwise the latest one.
    pub(crate) fn current_run<'a>(&'a self, state: &'a State) -> &'a Arc<Task> {
        let mut runs = state.container_tasks(&self.id).rev();
        let running = runs.find(|run| run.status.state == TaskState::Running);
        running.unwrap_or(&self.task)
    }
}

/// Returns all containers, newest first.
pub fn containers(state: &State) -> Vec<ContainerRef> {
    let mut containers = Vec::new();
    // Task ids are sorted by creation time, so in reverse order the last run of a container comes first.
    let mut known = BTreeSet::new();
    for task in state.tasks.values().rev() {
        if known.insert(&task.container) {
            containers.extend(ContainerRef::new(state, task));
        }
    }
    containers.sort_by_key(|container| Reverse(container.task.container_created_at));
    containers
}

/// Finds a container by id, by name (with or without `/`), by a host name that it has inherited, or by a unique prefix
/// of its id.
///
/// # Errors
///
/// [`EngineError::NoSuchContainer`], or [`EngineError::Ambiguous`].
pub fn container(state: &State, text: &str) -> Result<ContainerRef, EngineError> {
    let name = text.strip_prefix('/').unwrap_or(text);
    if let Some(container) = state
        .container(&ContainerId::new(text))
        .or_else(|| slot::named(state, name))
        .or_else(|| slot::with_inherited_hostname(state, text))
        .and_then(|task| ContainerRef::new(state, task))
    {
        return Ok(container);
    }
    let ids: BTreeSet<_> = state
        .tasks
        .values()
        .map(|task| &task.container)
        .filter(|id| !text.is_empty() && id.as_str().starts_with(text))
        .collect();
    if ids.len() > 1 {
        return Err(EngineError::Ambiguous(text.to_owned()));
    }
    ids.first()
        .and_then(|id| state.container(id))
        .and_then(|task| ContainerRef::new(state, task))
        .ok_or_else(|| EngineError::NoSuchContainer(text.to_owned()))
}

/// Finds a network by id, by name, or by a unique prefix of its id.
///
/// # Errors
///
/// [`EngineError::NoSuchNetwork`], or [`EngineError::Ambiguous`].
pub fn network<'a>(state: &'a State, text: &str) -> Result<&'a Arc<Network>, EngineError> {
    let by_id = state
        .networks
        .values()
        .find(|network| network.id.as_str() == text);
    if let Some(network) = by_id.or_else(|| state.network_named(text)) {
        return Ok(network);
    }
    let mut matches = state
        .networks
        .values()
        .filter(|network| !text.is_empty() && network.id.as_str().starts_with(text));
    match (matches.next(), matches.next()) {
        (Some(network), None) => Ok(network),
        (Some(_), Some(_)) => Err(EngineError::Ambiguous(text.to_owned())),
        (None, _) => Err(EngineError::NoSuchNetwork(text.to_owned())),
    }
}
