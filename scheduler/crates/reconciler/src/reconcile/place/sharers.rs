//! Prefers a node for new data on which the other services that mount the data can run too.
//!
//! Data gets its node with its first container. If that container alone decided, a service that
//! starts later and has placement constraints could be left without any node. The same applies to
//! a container whose namespaces or volumes others share.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::content_template::is_template;
use wharfie_model::copies::Copies;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::filter::Filter;
use crate::reconcile::colocation::Ties;
use crate::reconcile::data::{self, Access, Requirement, host_paths, records};
use crate::state::State;

/// Returns a requirement for each piece of a container's data that has no node yet, and that
/// another container of the stack could not use on every node.
pub(super) fn preferences(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
) -> Vec<Requirement> {
    let Some(stack) = service.stack.as_deref().filter(|_| state.nodes.len() > 1) else {
        return Vec::new();
    };
    let preference = |data: Data| {
        let sharers = state.stack_services(stack).filter(|other| {
            other.id != service.id && !other.is_on_each_node() && shares(spec, &other.spec, &data)
        });
        // An invalid constraint is reported when its own service is placed.
        let filters: Vec<Filter> = sharers
            .filter_map(|other| {
                let needed = data::remaining_requirements(state, other, &other.spec, None);
                Filter::new(&other.spec, &needed).ok()
            })
            .collect();
        let fixed = fixed_nodes(state, stack, spec, &data);
        let nodes: BTreeSet<NodeId> = (state.nodes.values())
            .filter(|node| fixed.is_empty() || fixed.contains(&node.id))
            .filter(|node| filters.iter().all(|it| it.unsuitable(node).is_none()))
            .map(|node| node.id.clone())
            .collect();
        (nodes.len() < state.nodes.len()).then_some(Requirement { data, nodes })
    };
    (data::mounted(stack, &spec.container, Access::Any).into_iter())
        .filter(|data| has_no_node(state, data))
        .filter_map(preference)
        .collect()
}

/// Returns the nodes to which data and constraints limit the containers that must share a node with
/// this one. Returns `None` if they can run on every node, or together on none.
pub(super) fn group_preference(state: &State, ties: &Ties, task: &Task) -> Option<Requirement> {
    let mut others = ties.group(state, &[task]);
    others.retain(|other| other.service != task.service || other.slot != task.slot);
    if others.is_empty() {
        return None;
    }
    let mut nodes: Vec<_> = state.nodes.values().collect();
    for other in others {
        let Some(service) = state.service_of(other) else {
            continue;
        };
        if data::keeps_anonymous_volumes(service, other)
            && let Some(home) = &other.node
        {
            nodes.retain(|node| node.id == *home);
        }
        let needed = data::remaining_requirements(state, service, &service.spec, Some(other));
        // An invalid constraint is reported when its own service is placed.
        if let Ok(filter) = Filter::new(&service.spec, &needed) {
            nodes.retain(|node| filter.unsuitable(node).is_none());
        }
    }
    (!nodes.is_empty() && nodes.len() < state.nodes.len()).then(|| Requirement {
        // An unmet preference is never reported, so this is only a label.
        data: data::anonymous_volumes(task),
        nodes: nodes.iter().map(|node| node.id.clone()).collect(),
    })
}

/// Returns the nodes of the containers that wait for the data and cannot move, for example because
/// they have anonymous volumes.
fn fixed_nodes(state: &State, stack: &str, own: &ServiceSpec, data: &Data) -> BTreeSet<NodeId> {
    let waits = |task: &&Arc<Task>| {
        task.desired <= DesiredState::Running && task.status.state < TaskState::Assigned
    };
    (state.stack_services(stack))
        .filter(|service| !service.is_on_each_node() && shares(own, &service.spec, data))
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(waits)
        .filter_map(|task| task.node.clone())
        .collect()
}

/// Returns whether the data will be bound to the node of the next container that uses it. A
/// template stands for data that a single container has.
fn has_no_node(state: &State, data: &Data) -> bool {
    match data {
        Data::Volume { name } => (state.volumes.get(name)).is_some_and(|it| it.node().is_none()),
        Data::HostPath { path, .. } => {
            !is_template(path) && !records::copies(state, data).is_some_and(Copies::is_bound)
        }
        Data::AnonymousVolumes { .. } => false,
    }
}

/// Returns whether data that `own` mounts ties `other` to the same node.
fn shares(own: &ServiceSpec, other: &ServiceSpec, data: &Data) -> bool {
    match data {
        Data::Volume { name } => other.container.named_volumes().any(|used| used == name),
        Data::HostPath { path, .. } => {
            let mut own = host_paths::bind_mounts(&own.container);
            let is_written = own.any(|mount| mount.is_writable && mount.path == *path);
            host_paths::bind_mounts(&other.container).any(|mount| {
                host_paths::overlaps(&mount.path, path) && (is_written || mount.is_writable)
            })
        }
        Data::AnonymousVolumes { .. } => false,
    }
}
