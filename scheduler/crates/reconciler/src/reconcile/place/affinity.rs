//! Keeps containers that share a namespace or volumes on the same node.
//!
//! ```text
//! web (network_mode: service:db)  ──►  the node of the db container with the same slot
//! ```
//!
//! [`joined_containers`] finds the other containers, also for the assignment of the node.

use wharfie_model::container::{NamespaceMode, NetworkMode};
use wharfie_model::id::NodeId;
use wharfie_model::join::{Join, Namespace};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::Task;

use crate::reconcile::joined::joined_containers;
use crate::reconcile::place::unschedulable::Unschedulable;
use crate::state::State;

/// The node that a container has to be on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Home {
    pub(super) node: NodeId,
    /// Name of the container that it must be colocated with.
    pub(super) container: String,
}

/// Returns the node of the containers whose namespaces or volumes a task shares. Returns `None` if
/// it shares nothing, or if they have no node yet.
///
/// # Errors
///
/// Returns [`Unschedulable::JoinedOnDifferentNodes`] if they are on different nodes.
pub(super) fn home(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> Result<Option<Home>, Unschedulable> {
    if !spec.container.shares_with_others() {
        return Ok(None);
    }
    let mut home: Option<Home> = None;
    for id in joined_containers(state, service, &spec.container, task).values() {
        let Some(other) = state.container(id) else {
            continue;
        };
        let Some(node) = other.node.clone() else {
            continue;
        };
        match &home {
            Some(first) if first.node != node => {
                return Err(Unschedulable::JoinedOnDifferentNodes {
                    one: first.container.clone(),
                    other: other.name.clone(),
                });
            }
            Some(_) => {}
            None => {
                home = Some(Home {
                    node,
                    container: other.name.clone(),
                });
            }
        }
    }
    Ok(home)
}

/// Returns the name of a container that must get its node before this one, which would otherwise
/// be placed anywhere. Only the namespace of a service implies a dependency that ensures this order,
/// and only for a first run: a container that has moved does not wait for its dependencies.
pub(super) fn awaited(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> Option<String> {
    let container = &spec.container;
    if state.nodes.len() == 1 || !container.shares_with_others() {
        return None;
    }
    let is_ordered = |join: &Join| match join.namespace() {
        Some(Namespace::Network) => matches!(container.network, NetworkMode::Service(_)),
        Some(Namespace::Pid) => matches!(container.pid, NamespaceMode::Service(_)),
        Some(Namespace::Ipc) => matches!(container.ipc, NamespaceMode::Service(_)),
        None => false,
    };
    let has_moved = task.created_at != task.container_created_at;
    joined_containers(state, service, container, task)
        .into_iter()
        .filter(|(join, id)| (has_moved || !is_ordered(join)) && *id != task.container)
        .filter_map(|(_, id)| state.container(&id))
        .find(|other| other.node.is_none())
        .map(|other| other.name.clone())
}
