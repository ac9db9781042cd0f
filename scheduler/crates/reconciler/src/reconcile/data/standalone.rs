//! The data of standalone containers, which `docker run` and Docker Compose create.
//!
//! Such a container stays on the node that created it: its image, its writable layer and its host
//! paths belong to that host. Only `cluster restore` moves it to another host, and records what
//! that host lacks as [lost](super::loss).
//!
//! A Docker Compose project outlives its containers, and can be started on any manager. Its paths
//! therefore have records, as a stack's do, and its lost anonymous volumes are remembered by
//! container name.

use wharfie_model::container::ContainerSpec;
use wharfie_model::copies::{Copies, Location};
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use super::host_paths::{self, bind_mounts};
use super::{anonymous_volumes, keeps_anonymous_volumes, records};
use crate::reconcile::data::records::unowned;
use crate::state::{Draft, State};

/// The stack name in the [`Data::HostPath`] of a container that has no stack.
pub(super) const NO_STACK: &str = "";

/// Returns the sources of a standalone container's bind mounts, including read-only ones. Returns
/// nothing for other services.
pub fn paths(service: &Service) -> impl Iterator<Item = Data> {
    let stack = service.stack.as_deref().unwrap_or(NO_STACK);
    let mounts = bind_mounts(&service.spec.container).filter(|_| service.is_standalone());
    mounts.map(move |mount| host_paths::data(stack, &mount.path))
}

/// Returns whether this is a standalone container with bind mounts or anonymous volumes.
pub fn has_local_data(state: &State, task: &Task) -> bool {
    state.service_of(task).is_some_and(|service| {
        service.is_standalone()
            && (paths(service).next().is_some() || keeps_anonymous_volumes(service, task))
    })
}

/// Returns whether this is a service container of a Docker Compose project.
pub fn is_of_project(service: &Service) -> bool {
    service.is_standalone() && service.stack.is_some() && !service.is_one_off()
}

/// Returns a container's anonymous volumes. In a project they belong to no service, so that their
/// record outlives the container.
pub(super) fn anonymous_data(service: &Service, task: &Task) -> Data {
    if is_of_project(service) {
        unowned(&task.name)
    } else {
        anonymous_volumes(task)
    }
}

/// Returns the reason why Docker Compose must not create a project's container on this node: its
/// bind mounts would lack the project's files, even if the paths have changed. `has_files` reports
/// whether the node has files at a path.
pub fn refusal(
    state: &State,
    project: &str,
    container: &ContainerSpec,
    node: &NodeId,
    has_files: impl Fn(&str) -> bool,
) -> Option<String> {
    let name = |home: &NodeId| Some(state.nodes.get(home).filter(|_| home != node)?.name());
    let written_elsewhere = |path: &str, copies: &Copies| {
        let (verb, home) = match copies.lost_on() {
            Some(home) => ("was lost", home),
            None => ("is", name(copies.primary()?)?),
        };
        Some(format!(
            "the data of bind mount `{path}` {verb} on node {home}: run the project there, or use `wharfie up`. To start without that data, run `wharfie volume discard {path}`"
        ))
    };
    let any_written = || {
        let mut own = host_paths::recorded(state).filter(|(stack, ..)| *stack == project);
        own.find_map(|(_, path, copies)| written_elsewhere(path, copies))
    };
    let mounted_elsewhere = |path: &str| {
        let mut tasks = (state.services.values())
            .filter(|service| service.stack.as_deref() == Some(project))
            .filter(|service| bind_mounts(&service.spec.container).next().is_some())
            .flat_map(|service| state.service_tasks(&service.id));
        let home = tasks.find_map(|task| name(task.node.as_ref()?))?;
        Some(format!(
            "this host has no files for bind mount `{path}`, and the project has containers with bind mounts on node {home}: copy the files, run the project there, or use `wharfie up`"
        ))
    };
    bind_mounts(container).find_map(|mount| {
        match host_paths::copies(state, project, &mount.path) {
            // Placement explains a loss.
            Some(copies) if copies.is_lost() => None,
            Some(copies) if copies.is_bound() => written_elsewhere(&mount.path, copies),
            _ if has_files(&mount.path) => any_written().filter(|_| mount.is_writable),
            _ => any_written().or_else(|| mounted_elsewhere(&mount.path)),
        }
    })
}

/// Marks the data of the standalone containers of a node as lost, except the paths for which `survives` is true.
pub fn lose_host(draft: &mut Draft<'_>, node: &Node, survives: impl Fn(&Data) -> bool) {
    let state = draft.state().clone();
    let tasks = state.node_tasks(&node.id);
    for task in tasks.filter(|task| task.desired != DesiredState::Remove) {
        let Some(service) = state
            .service_of(task)
            .filter(|_| has_local_data(&state, task))
        else {
            continue;
        };
        // A record with another node describes the data of a service there.
        let is_lost = |path: &Data| {
            !survives(path) && !records::copies(&state, path).is_some_and(Copies::is_bound)
        };
        let anonymous =
            keeps_anonymous_volumes(service, task).then(|| anonymous_data(service, task));
        for data in paths(service).filter(is_lost).chain(anonymous) {
            records::set(draft, data, Some(Location::Lost(node.name().to_owned())));
        }
    }
}

/// Returns the data whose records apply only to standalone containers.
pub(super) fn needed(state: &State, service: &Service, task: &Task) -> Vec<Data> {
    // Other hosts have their own files at the same paths.
    let is_restored = (state.restored_at).is_some_and(|at| task.container_created_at < at)
        && !(task.node.as_ref()).is_some_and(|node| state.restored_nodes.contains(node));
    let paths = paths(service).filter(|_| is_restored && service.stack.is_none());
    let replaced = replaced(&task.name).filter(|_| is_of_project(service));
    let data = paths.chain(replaced.map(|(_, name)| unowned(name)));
    let records = data.filter_map(|data| state.data.get(&data.key()));
    records.map(|record| record.data.clone()).collect()
}

/// Returns the short id and name of the container being replaced. Docker Compose creates the
/// replacement of `shop-db-1` as `0123456789ab_shop-db-1`.
pub fn replaced(name: &str) -> Option<(&str, &str)> {
    let (id, name) = name.split_once('_')?;
    (id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some((id, name))
}

/// Returns whether the record of a stackless path still applies to some container.
pub(super) fn is_needed(state: &State, data: &Data) -> bool {
    let services = state.services.values();
    services
        .filter(|service| service.stack.is_none())
        .any(|service| {
            let tasks = state.service_tasks(&service.id);
            tasks
                .flat_map(|task| needed(state, service, task))
                .any(|needed| needed == *data)
        })
}
