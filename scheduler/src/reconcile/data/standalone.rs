//! The data of standalone containers, such as those of `docker run` and Docker Compose.
//!
//! Such a container uses the files of the host that created it, so its host paths have no records, and it never leaves that
//! host without them. Only `cluster restore` gives it another host: what that host lacks is recorded as [lost](super::loss).

use std::collections::BTreeSet;

use super::host_paths::{self, bind_mounts};
use super::{anonymous_volumes, keeps_anonymous_volumes};
use crate::model::data::{Data, DataRecord, Location};
use crate::model::node::Node;
use crate::model::service::Service;
use crate::model::task::{DesiredState, Task};
use crate::state::{Draft, State};

/// The stack in the [`Data::HostPath`] of a container without one.
pub(super) const NO_STACK: &str = "";

/// The sources of the bind mounts of a standalone container, including read-only ones. Other services have none.
pub fn paths(service: &Service) -> impl Iterator<Item = Data> {
    let stack = service.stack.as_deref().unwrap_or(NO_STACK);
    let mounts = bind_mounts(&service.spec.container).filter(|_| service.is_standalone());
    mounts.map(move |mount| host_paths::data(stack, &mount.path))
}

/// True if this is a standalone container with files that cannot follow it to another node.
pub(crate) fn is_tied(state: &State, task: &Task) -> bool {
    state.service_of(task).is_some_and(|service| {
        service.is_standalone()
            && (paths(service).next().is_some() || keeps_anonymous_volumes(service, task))
    })
}

/// Marks the data of a replaced host's standalone containers as lost, except the paths that the new host has.
pub(crate) fn lose_host(draft: &mut Draft<'_>, node: &Node, present: &BTreeSet<String>) {
    let state = draft.state().clone();
    let tasks = state.node_tasks(&node.id);
    for task in tasks.filter(|task| task.desired != DesiredState::Remove) {
        let Some(service) = state.service_of(task).filter(|_| is_tied(&state, task)) else {
            continue;
        };
        let is_lost = |path: &Data| {
            let known = state.data.get(&path.key()).map(|record| &record.location);
            // A record with another node describes the data of a service there.
            !present.contains(path.name())
                && !matches!(known, Some(Location::Node(_) | Location::Lost(_)))
        };
        let anonymous = keeps_anonymous_volumes(service, task).then(|| anonymous_volumes(task));
        for data in paths(service).filter(is_lost).chain(anonymous) {
            host_paths::set(draft, data, Some(Location::Lost(node.name().to_owned())));
        }
    }
}

/// The records that apply to a container without a stack. Other hosts have their own files at the same paths.
pub(super) fn records(state: &State, service: &Service, task: &Task) -> Vec<DataRecord> {
    let is_restored = (state.restored_at).is_some_and(|at| task.container_created_at < at)
        && !(task.node.as_ref()).is_some_and(|node| state.restored_nodes.contains(node));
    let paths = paths(service).filter(|_| is_restored && service.stack.is_none());
    let records = paths.filter_map(|path| state.data.get(&path.key()));
    records.map(|record| DataRecord::clone(record)).collect()
}

/// True if the record of a path without a stack still applies to some container.
pub(super) fn is_needed(state: &State, data: &Data) -> bool {
    let services = state.services.values();
    services
        .filter(|service| service.stack.is_none())
        .any(|service| {
            let tasks = state.service_tasks(&service.id);
            let mut records = tasks.flat_map(|task| records(state, service, task));
            records.any(|record| record.data == *data)
        })
}
