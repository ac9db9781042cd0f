//! Finds the containers whose namespaces or volumes a container shares.

use std::collections::BTreeMap;

use wharfie_model::container::{ContainerSpec, NamespaceMode, NetworkMode, Sibling};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::join::{Join, Namespace};
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use crate::reconcile::{owners, slot};
use crate::state::State;

/// Returns the containers whose namespaces or volumes a task shares, by kind.
pub fn joined_containers(
    state: &State,
    service: &Service,
    spec: &ContainerSpec,
    task: &Task,
) -> BTreeMap<Join, ContainerId> {
    let node = task.node.as_ref().filter(|_| service.is_on_each_node());
    joins(state, spec, |name| {
        let owner = state.service_named(service.stack.as_deref()?, name)?;
        owners::container(state, owner, task.slot, node, Some(task))
    })
}

/// Like [`joined_containers`], for a container that may not exist yet. `node` is the node of a
/// global service's container.
pub(crate) fn joined_from(
    state: &State,
    stack: Option<&str>,
    spec: &ContainerSpec,
    slot: u32,
    node: Option<&NodeId>,
) -> BTreeMap<Join, ContainerId> {
    joins(state, spec, |name| {
        owners::container(state, state.service_named(stack?, name)?, slot, node, None)
    })
}

/// `of_service` returns the container of another service in the stack.
pub(crate) fn joins(
    state: &State,
    spec: &ContainerSpec,
    of_service: impl Fn(&str) -> Option<ContainerId>,
) -> BTreeMap<Join, ContainerId> {
    let mut joins = BTreeMap::new();
    let mut join = |kind: Join, container: Option<ContainerId>| {
        joins.extend(container.map(|container| (kind, container)));
    };
    let network = Join::Namespace(Namespace::Network);
    match &spec.network {
        NetworkMode::Service(name) => join(network, of_service(name)),
        NetworkMode::Container(name) => join(network, container_joined(state, name)),
        NetworkMode::Attached(_) | NetworkMode::Host | NetworkMode::None => {}
    }
    for (kind, mode) in [(Namespace::Pid, &spec.pid), (Namespace::Ipc, &spec.ipc)] {
        let kind = Join::Namespace(kind);
        match mode {
            NamespaceMode::Service(name) => join(kind, of_service(name)),
            NamespaceMode::Container(name) => join(kind, container_joined(state, name)),
            NamespaceMode::Private | NamespaceMode::Host | NamespaceMode::Shareable => {}
        }
    }
    for from in &spec.volumes_from {
        let container = match &from.container {
            Sibling::Service(name) => of_service(name),
            Sibling::Container(name) => container_joined(state, name),
        };
        join(from.key(), container);
    }
    joins
}

fn container_joined(state: &State, name: &str) -> Option<ContainerId> {
    slot::joined(state, name).map(|task| task.container.clone())
}
