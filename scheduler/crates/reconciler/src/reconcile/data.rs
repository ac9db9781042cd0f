//! The single definition of "has data on this node", used by placement, updates, drains, node loss,
//! `plan` and `why`.
//!
//! | data | node | until |
//! |---|---|---|
//! | named volume | the node in its row, chosen with its first container; among the nodes with its [device](devices), if it has one | it is moved or removed |
//! | bind mount that the stack writes to | the node in its record: see [`host_paths`] | it is moved, or a user adopts it on another node |
//! | bind mount of `docker run` | the container's node: see [`standalone`] | the container is removed |
//! | anonymous volumes | the node of the container and of each successor | they are moved, or the slot has no container |
//! | [shared] volume or bind mount | none | |
//! | `volumes_from` | the other container's node, or the borrowed volumes' node if that container is gone | |
//!
//! `records` reads and writes where each of them is, and [`movable`] lets one operation move them all.
//!
//! When a node is permanently gone, its data is *lost* ([`loss`]). Containers never start on an
//! empty replacement automatically: they wait until a user restores, adopts or discards the data.

pub mod abandoned;
pub mod anonymous;
pub mod awaited;
pub mod bind_backups;
pub mod devices;
pub mod directories;
mod former_name;
pub mod host_paths;
pub mod inventory;
pub mod loss;
pub mod movable;
pub mod outside_snapshots;
pub mod records;
pub mod set_aside;
pub mod shared;
pub mod sharing;
pub mod stack_directories;
pub mod standalone;
pub mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::container::ContainerSpec;
use wharfie_model::content_template::is_template;
use wharfie_model::copies::Location;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::volume::is_generated_name;

use super::{home, own_volumes, place, slot, ties};
use crate::reconcile::joined::{joined_containers, joined_from};
use crate::reconcile::placeholders::filled_for_slot;
use crate::state::specs::spec_of;
use crate::state::{Draft, State, is_on_node};

/// How to free a node of anonymous volumes, for the commands that they make fail.
pub const ANONYMOUS_VOLUMES_HINT: &str = "Anonymous volumes move with their container: run `wharfie volume move CONTAINER NODE`. \
    To start without their data, run `wharfie node drain NODE`, and then `wharfie up -d --force-recreate --renew-anon-volumes SERVICE`. \
    If `docker run` created the container, remove it with `wharfie container rm -fv`.";

/// Data that a container needs, and the nodes that have it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requirement {
    pub data: Data,
    pub nodes: BTreeSet<NodeId>,
}

/// Data that a container needs, and that was lost with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostData {
    pub data: Data,
    /// The name of the node.
    pub node: String,
}

/// The bind mounts that count as data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Any,
    Write,
}

/// Returns the named volumes and bind mounts in a definition, regardless of where they are.
pub fn mounted(stack: &str, container: &ContainerSpec, access: Access) -> BTreeSet<Data> {
    let volumes = container
        .named_volumes()
        .map(|name| Data::Volume { name: name.into() });
    let paths = host_paths::bind_mounts(container)
        .filter(|mount| mount.is_writable || access == Access::Any)
        .map(|mount| host_paths::data(stack, &mount.path));
    volumes.chain(paths).collect()
}

/// Returns the data that restricts which nodes can run a container. Without a task, the result
/// applies to any future container of the service.
///
/// # Errors
///
/// Returns [`LostData`] if some of the data is no longer on any node.
pub fn requirements(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: Option<&Task>,
) -> Result<Vec<Requirement>, LostData> {
    each_requirement(state, service, spec, task).collect()
}

/// Like [`requirements`], but omits lost data.
pub(crate) fn remaining_requirements(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: Option<&Task>,
) -> Vec<Requirement> {
    (each_requirement(state, service, spec, task).flatten()).collect()
}

/// Returns the containers whose namespaces or volumes a one-off container would share.
pub fn joined_by_one_off<'a>(
    state: &'a State,
    stack: &str,
    spec: &ServiceSpec,
) -> Vec<&'a Arc<Task>> {
    let joined = joined_from(state, Some(stack), &spec.container, 1, None);
    joined
        .values()
        .filter_map(|id| state.container(id))
        .collect()
}

/// Returns the node for a one-off container: the caller's own, unless the containers that it joins,
/// or the service's data, tie or constraints, require another. New data goes to the home node, as it would for the service.
pub fn one_off_node(state: &State, stack: &str, spec: &ServiceSpec, own: &NodeId) -> NodeId {
    let joined = joined_by_one_off(state, stack, spec);
    if let Some(node) = joined.iter().find_map(|other| other.node.clone()) {
        return node;
    }
    // The service itself need not be deployed: users run migrations first.
    let spec = &ServiceSpec {
        container: filled_for_slot(stack, spec, 1),
        ..spec.clone()
    };
    let paths =
        host_paths::bind_mounts(&spec.container).map(|mount| host_paths::data(stack, &mount.path));
    let mut mounted = named_volumes(state, spec, None).into_iter().chain(paths);
    let with_data = mounted.find_map(|data| records::copies(state, &data)?.primary().cloned());
    let within_constraints = || {
        let is_excluded = place::violates_constraints(spec, state.nodes.get(own)?);
        let mut nodes = state.nodes.values().filter(|_| is_excluded);
        nodes
            .find(|node| place::suits(spec, node))
            .map(|node| node.id.clone())
    };
    let tied = || {
        let service = state.service_named(stack, &spec.name);
        service.and_then(|service| ties::of(state, service, &service.spec, None)?.node)
    };
    let at_home = || {
        let needs_home = spec.container.host_tie().is_some()
            || spec.container.named_volumes().next().is_some()
                && home::creates_data(state, stack, spec);
        let node = state
            .nodes
            .get(home::of(state, stack).filter(|_| needs_home)?)?;
        place::suits(spec, node).then(|| node.id.clone())
    };
    (with_data.or_else(tied).or_else(at_home))
        .or_else(within_constraints)
        .unwrap_or_else(|| own.clone())
}

fn each_requirement(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: Option<&Task>,
) -> impl Iterator<Item = Result<Requirement, LostData>> {
    let mut needed = named_volumes(state, spec, task);
    needed.extend(host_paths::needed(state, service, spec, task));
    if let Some(task) = task.filter(|_| !state.data.is_empty()) {
        let anonymous = state.data.get(&anonymous_volumes(task).key());
        needed.extend(anonymous.map(|record| record.data.clone()));
        needed.extend(former_name::under_former_name(state, service, task));
        needed.extend(standalone::needed(state, service, task));
    }
    needed.into_iter().filter_map(|data| {
        Some(match records::location(state, &data)? {
            Location::Node(node) => Ok(Requirement {
                data,
                nodes: [node].into(),
            }),
            Location::AnyOf(nodes) => Ok(Requirement { data, nodes }),
            Location::Lost(node) => Err(LostData { data, node }),
        })
    })
}

/// Returns the data that a container has on its node, directly or through `volumes_from`.
pub fn held_by(state: &State, task: &Task) -> BTreeSet<Data> {
    let local_sources = |borrower: &Task| {
        let sources = volume_sources(state, borrower).into_iter().flatten();
        let local = sources.filter(|other| is_on_node(other) && other.node == task.node);
        Vec::from_iter(local.map(Arc::as_ref))
    };
    let tasks = sharing::reachable(task, local_sources).into_iter();
    tasks.flat_map(|task| held_directly(state, task)).collect()
}

/// Returns the container's node if it is drained, and the container has data there or is tied to it. A replica then
/// waits for the drain to end.
pub fn drained_node<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    let node = state.nodes.get(task.node.as_ref()?)?;
    let is_tied =
        || (state.service_of(task)).is_some_and(|it| ties::holding(state, it, task).is_some());
    let stays = || !held_by(state, task).is_empty() || is_tied();
    (node.availability == Availability::Drain && stays()).then_some(node)
}

/// Returns whether a container that shares a namespace with this one has data, and so could not
/// follow it to another node.
pub(super) fn hosts_stateful_container(state: &State, task: &Task) -> bool {
    stateful_joiners(state, task).next().is_some()
}

/// Returns whether a container's successor must stay on its node for a container with data that
/// shares a namespace with it.
///
/// A container whose next version no longer does so keeps it there only if it can run there.
/// Otherwise both updates could wait for each other.
pub(super) fn stays_for_joiner(state: &State, service: &Service, old: &Task) -> bool {
    let can_stay = || {
        let node = old.node.as_ref().and_then(|node| state.nodes.get(node));
        let needed = remaining_requirements(state, service, &service.spec, Some(old));
        node.is_some_and(|node| {
            !place::violates_constraints(&service.spec, node)
                && needed.iter().all(|data| data.nodes.contains(&node.id))
        })
    };
    stateful_joiners(state, old).any(|other| {
        let next = state.service_of(other).map(|service| &service.spec);
        next.is_some_and(|next| joins(state, other, next, old)) || can_stay()
    })
}

/// Returns the containers with data that share a namespace or volumes with this one.
fn stateful_joiners<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
    let neighbors = task.node.iter().flat_map(|node| state.node_tasks(node));
    neighbors.filter(move |other| {
        other.desired != DesiredState::Remove
            && spec_of(state, other).is_some_and(|spec| joins(state, other, spec, task))
            && !held_by(state, other).is_empty()
    })
}

/// Returns whether a container with this definition shares something with the owner's slot.
fn joins(state: &State, task: &Task, spec: &ServiceSpec, owner: &Task) -> bool {
    let Some(service) = state.service_of(task) else {
        return false;
    };
    if service.is_standalone() || !spec.container.shares_with_others() {
        return false;
    }
    let joined = joined_containers(state, service, &spec.container, task);
    let mut joined = joined.values().filter_map(|id| state.container(id));
    joined.any(|other| other.service == owner.service && other.slot == owner.slot)
}

/// Returns whether a template names a volume or a writable path after the node. On another node,
/// the container would start empty.
pub(super) fn is_named_after_node(spec: &ServiceSpec) -> bool {
    let names_node = |text: &str| is_template(text) && text.contains(".Node.");
    let mut paths = host_paths::bind_mounts(&spec.container);
    spec.container.named_volumes().any(names_node)
        || paths.any(|mount| mount.is_writable && names_node(&mount.path))
}

/// Returns warnings about containers whose data prevents them from following a new definition's
/// placement constraints.
pub fn unmet_constraints(state: &State, stack: &str, spec: &ServiceSpec) -> Vec<String> {
    let conflicts = constraint_conflicts(state, stack, spec).into_iter();
    conflicts
        .map(|text| format!("{}: {text}", spec.name))
        .collect()
}

/// Returns the [`unmet_constraints`] without the service's name.
pub fn constraint_conflicts(state: &State, stack: &str, spec: &ServiceSpec) -> Vec<String> {
    let Some(service) = state.service_named(stack, &spec.name) else {
        return Vec::new();
    };
    let warning = |task: &Task| {
        let node = state.nodes.get(task.node.as_ref()?)?;
        if !place::violates_constraints(spec, node) {
            return None;
        }
        let data = held_by(state, task).pop_first()?;
        let node = node.name();
        if service.is_on_each_node() {
            return Some(format!(
                "node {node} does not meet the placement constraints, so its container is removed. Containers on other nodes do not get the data of {data} from it."
            ));
        }
        let is_plain = |name| (state.volumes.get(name)).is_none_or(|volume| volume.spec.is_plain());
        let remedy = match &data {
            Data::Volume { name } if !is_plain(name) => {
                "Stop the container, copy the files, and run `wharfie volume adopt`"
            }
            Data::Volume { .. } | Data::HostPath { .. } => "Move it with `wharfie volume move`",
            Data::AnonymousVolumes { .. } => {
                "Move it with `wharfie volume move`, or discard it with `up --force-recreate --renew-anon-volumes`"
            }
        };
        Some(format!(
            "node {node} does not meet the placement constraints, but has the data of {data}: the container stays there, and cannot be updated. {remedy}."
        ))
    };
    let tasks = state.slots(&service.id).values();
    tasks.filter_map(|task| warning(task)).collect()
}

/// Returns whether the container has anonymous volumes that its successor needs. Each run of a job
/// starts with new ones.
pub fn keeps_anonymous_volumes(service: &Service, task: &Task) -> bool {
    task.status.anonymous_volumes && task.desired != DesiredState::Remove && !service.is_job()
}

/// Returns whether a name that no named volume has stands for an anonymous volume, or for a container that has some.
pub fn means_anonymous_volumes(state: &State, name: &str) -> bool {
    let is_container = slot::named(state, name).is_some_and(|task| task.status.anonymous_volumes);
    !state.volumes.contains_key(name) && (is_container || is_generated_name(name))
}

/// Binds a container's named volumes and host paths to its node, unless they already have a node.
pub(super) fn bind(draft: &mut Draft<'_>, spec: &ServiceSpec, task: &Task) {
    own_volumes::bind(draft, spec, task);
    host_paths::bind(draft, spec, task);
}

pub fn anonymous_volumes(task: &Task) -> Data {
    Data::AnonymousVolumes {
        service: Some(task.service.clone()),
        container: task.name.clone(),
    }
}

/// Returns the named volumes that tie a container to a node. A global service has separate data on each.
fn named_volumes(state: &State, spec: &ServiceSpec, task: Option<&Task>) -> Vec<Data> {
    if spec.mode.is_on_each_node() {
        return Vec::new();
    }
    let named = task.map(|task| own_volumes::with_names(state, spec, task));
    let names = named.as_deref().unwrap_or(spec).container.named_volumes();
    names
        .map(|name| Data::Volume { name: name.into() })
        .collect()
}

fn held_directly(state: &State, task: &Task) -> BTreeSet<Data> {
    let (Some(node), Some(service), Some(spec)) =
        (&task.node, state.service_of(task), spec_of(state, task))
    else {
        return BTreeSet::new();
    };
    let is_here = |name: &&str| {
        let volume = state.volumes.get(*name);
        volume.is_some_and(|volume| volume.copies.is_in_use_on(node))
    };
    let named = own_volumes::with_names(state, spec, task);
    let mut held: BTreeSet<Data> = named
        .container
        .named_volumes()
        .filter(is_here)
        .map(|name| Data::Volume { name: name.into() })
        .collect();
    held.extend(host_paths::held_by(state, service, spec, task));
    if keeps_anonymous_volumes(service, task) {
        held.insert(anonymous_volumes(task));
    }
    if volume_sources(state, task).iter().any(Option::is_none) {
        let borrowed = task.status.borrowed().filter(is_here);
        held.extend(borrowed.map(|name| Data::Volume { name: name.into() }));
    }
    held
}

/// Returns the container for each entry in a task's `volumes_from`, or `None` for one that is gone.
pub(super) fn volume_sources<'a>(state: &'a State, task: &Task) -> Vec<Option<&'a Arc<Task>>> {
    let spec = spec_of(state, task).filter(|spec| !spec.container.volumes_from.is_empty());
    let Some((service, spec)) = state.service_of(task).zip(spec) else {
        return Vec::new();
    };
    let joined = joined_containers(state, service, &spec.container, task);
    let sources = spec.container.volumes_from.iter();
    sources
        .map(|from| state.container(joined.get(&from.key())?))
        .collect()
}
