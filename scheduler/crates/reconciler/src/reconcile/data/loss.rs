//! Data that is no longer on any node, because its node was removed, was replaced, or does not have
//! it.
//!
//! ```text
//! on a node ─► lost ─┬─ `volume restore` ─► on a node, from a backup
//!                    ├─ `volume adopt` ───► on the node that has a copy
//!                    └─ `volume discard` ─► its containers start with no data
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::copies::Location;
use wharfie_model::data::Data;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::Node;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::volume::Volume;

use super::{
    held_by, host_paths, keeps_anonymous_volumes, records, requirements, set_aside, standalone,
};
use crate::reconcile::{own_volumes, slot};
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State, is_on_node};

/// Returns the data that only this node has.
pub fn on_node(state: &State, node: &NodeId) -> BTreeSet<Data> {
    let is_removed = |data: &Data| matches!(data, Data::Volume { name } if state.volumes.get(name).is_some_and(|volume| volume.removing));
    let recorded = records::all(state)
        .filter(|(data, copies)| copies.is_in_use_on(node) && !is_removed(data))
        .map(|(data, _)| data);
    // Anonymous volumes, and the paths of global services, have no record.
    let tasks = state
        .node_tasks(node)
        .filter(|task| task.desired != DesiredState::Remove);
    let held = tasks.flat_map(|task| held_by(state, task));
    recorded.chain(held).collect()
}

/// Returns all lost data.
pub fn lost(state: &State) -> Vec<Data> {
    let lost = records::all(state).filter(|(_, copies)| copies.is_lost());
    lost.map(|(data, _)| data).collect()
}

/// Marks the data of a node as lost, except what `survives`.
pub fn lose_node(draft: &mut Draft<'_>, node: &Node, survives: impl Fn(&Data) -> bool) {
    let state = draft.state().clone();
    for volume in state.volumes.values() {
        if volume.copies.is_in_use_on(&node.id) && !survives(&volume_data(volume)) {
            lose_volume(draft, volume, node);
        }
    }
    for record in state.data.values().filter(|record| !survives(&record.data)) {
        records::change(draft, record.data.clone(), |copies| {
            copies.lose(&node.id, node.name());
            copies.lose_candidate(&node.id, node.name());
        });
    }
    for task in state.node_tasks(&node.id) {
        lose_anonymous_volumes(draft, task, node);
    }
}

/// Marks a volume as lost on a node. A global service continues with its data on the other nodes.
pub fn lose_volume(draft: &mut Draft<'_>, volume: &Volume, node: &Node) {
    let was_never_set_aside =
        volume.spec.set_aside_from.is_some() && set_aside::origin(volume).is_some();
    if was_never_set_aside || volume.spec.is_for_bind {
        return draft.push(Change::RemoveVolume(volume.spec.name.clone()));
    }
    let mut volume = volume.clone();
    volume
        .spec
        .set_aside_from
        .take_if(|_| volume.copies.primary() == Some(&node.id));
    if volume.removing || has_no_home(draft.state(), &volume) {
        volume.copies.forget(&node.id);
    } else {
        volume.copies.lose(&node.id, node.name());
    }
    draft.push(Change::SetVolume(Arc::new(volume)));
}

/// Forgets the copies of volumes on removed nodes. The removal itself has marked their data as lost.
pub(in crate::reconcile) fn forget_removed_nodes(draft: &mut Draft<'_>) {
    let state = draft.state();
    let stale = state.volumes.values().filter_map(|volume| {
        let nodes = volume.copies.iter().map(|(node, _)| node);
        let removed = Vec::from_iter(
            nodes
                .filter(|node| !state.nodes.contains_key(*node))
                .cloned(),
        );
        (!removed.is_empty()).then(|| (volume.clone(), removed))
    });
    for (volume, removed) in Vec::from_iter(stale) {
        records::change_volume(draft, &volume, |copies| {
            for node in &removed {
                copies.forget(node);
            }
        });
    }
}

/// Marks the anonymous volumes of a container as lost, if a successor would need them.
pub fn lose_anonymous_volumes(draft: &mut Draft<'_>, task: &Task, node: &Node) {
    let Some(service) = draft.state().service_of(task).cloned() else {
        return;
    };
    let has_successor = if service.is_standalone() {
        standalone::is_of_project(&service)
    } else {
        !service.is_on_each_node()
    };
    if has_successor && keeps_anonymous_volumes(&service, task) && service.removal.is_none() {
        let location = Location::Lost(node.name().to_owned());
        records::set(
            draft,
            standalone::anonymous_data(&service, task),
            Some(location),
        );
    }
}

/// Returns whether a service has anonymous volumes, present or lost, that its removal would give up.
pub fn has_anonymous_data(state: &State, service: &Service) -> bool {
    let is_own = |data: &Data| matches!(data, Data::AnonymousVolumes { service: Some(id), .. } if *id == service.id);
    state.data.values().any(|record| is_own(&record.data))
        || (state.service_tasks(&service.id)).any(|task| keeps_anonymous_volumes(service, task))
}

/// Drops the records of anonymous volumes whose service is gone, and of paths whose standalone
/// containers are gone.
pub(in crate::reconcile) fn forget_unneeded(draft: &mut Draft<'_>) {
    records::forget(draft, |state, record| match &record.data {
        Data::AnonymousVolumes { service, .. } => service
            .as_ref()
            .is_some_and(|id| !state.services.contains_key(id)),
        // A stack may still mount a lost path later.
        Data::HostPath { .. } if record.copies.is_lost() => false,
        Data::HostPath { stack, .. } if stack == standalone::NO_STACK => {
            !standalone::is_needed(state, &record.data)
        }
        // Like `host_paths::forget`, but for a Docker Compose project.
        Data::HostPath { stack, .. } => {
            !host_paths::outlive_stacks(state)
                && !state.stacks.contains_key(stack)
                && !(state.services.values()).any(|service| service.stack.as_ref() == Some(stack))
        }
        Data::Volume { .. } => false,
    });
}

/// Unassigns a container that should run from its node, which lacks its data, so that it is placed
/// again.
pub fn unassign(draft: &mut Draft<'_>, container: &ContainerId, reason: &str) {
    let Some(last) = &draft.state().container(container).cloned() else {
        return;
    };
    if last.status.state.is_terminal() || last.desired > DesiredState::Running {
        return;
    }
    let service = draft.state().service_of(last);
    let is_fixed = service.is_some_and(|service| {
        service.is_standalone()
            || service.is_on_each_node()
            || keeps_anonymous_volumes(service, last)
    });
    // The new status no longer shows that the container has taken over its predecessor's anonymous volumes.
    let has_taken_over =
        slot::is_owner(draft.state(), last) && slot::was_prepared(draft.state(), last);
    let status = TaskStatus::new(TaskState::New, draft.now, reason);
    slot::relocate(
        draft,
        Task {
            node: last.node.clone().filter(|_| is_fixed),
            status: last.status.followed_by(status),
            replaces: last.replaces.clone().filter(|_| !has_taken_over),
            ..Task::clone(last)
        },
    );
}

/// Returns whether a container is [unassigned](unassign) because its data is lost or on another node.
/// If it is tied to its node, a late report from there must not assign it again.
pub(crate) fn awaits_data(state: &State, task: &Task) -> bool {
    let (false, Some(node), Some(service), Some(spec)) = (
        is_on_node(task),
        &task.node,
        state.service_of(task),
        spec_of(state, task),
    ) else {
        return false;
    };
    let needed = requirements(state, service, spec, Some(task));
    !needed.is_ok_and(|needed| needed.iter().all(|data| data.nodes.contains(node)))
}

/// Returns whether a global service mounts the volume, in which case each node has separate data
/// under its name.
pub fn is_per_node(state: &State, volume: &str) -> bool {
    let mut services = state.services.values();
    services
        .any(|service| service.is_on_each_node() && own_volumes::is_used_by(state, service, volume))
}

/// Returns whether nothing depends on the copy of one particular node.
pub(super) fn has_no_home(state: &State, volume: &Volume) -> bool {
    volume.copies.is_global_only() && is_per_node(state, &volume.spec.name)
}

fn volume_data(volume: &Volume) -> Data {
    let name = volume.spec.name.clone();
    Data::Volume { name }
}
