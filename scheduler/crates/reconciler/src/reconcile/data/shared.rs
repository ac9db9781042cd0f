//! Shared volumes and shared bind mounts: data that every node can mount, and that ties a container
//! to none. A node checks the storage before each start, and [`fencing`](super::super::fencing) keeps
//! two writers apart.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::container::{Mount, MountSource};
use wharfie_model::content_template::{self, is_template};
use wharfie_model::copies::Copies;
use wharfie_model::data::Data;
use wharfie_model::node::NodeStatus;
use wharfie_model::service::{ServiceMode, ServiceSpec, UpdateOrder};
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::standalone::NO_STACK;
use super::{host_paths, records, sharing, volume_sources};
use crate::reconcile::placeholders::container_data;
use crate::reconcile::slot::runs;
use crate::reconcile::{own_volumes, slot, volume_copies};
use crate::state::specs::spec_of;
use crate::state::{Draft, State};

/// Detaches shared volumes from their nodes. An earlier definition has bound them.
pub(in crate::reconcile) fn release_nodes(draft: &mut Draft<'_>) {
    let volumes = draft.state().volumes.values();
    let shared = volumes.filter(|volume| volume.spec.is_shared());
    for volume in Vec::from_iter(shared.cloned()) {
        records::change_volume(draft, &volume, Copies::share);
    }
}

/// Forgets the unused mount points of nodes that are down, so that they do not hold up a removal. A node reports them
/// again when it returns.
///
/// For a plugin's volume, one node must be left to tell the plugin. A node that has been told to remove it is never
/// forgotten, since it could later remove a new volume with the same name.
pub(in crate::reconcile) fn skip_down_nodes(draft: &mut Draft<'_>) {
    let volumes = draft.state().volumes.values();
    let mounted = volumes.filter(|volume| volume.copies.mount_points().next().is_some());
    for volume in Vec::from_iter(mounted.cloned()) {
        let state = draft.state();
        let uses_it = |task: &Arc<Task>| {
            slot::is_live(task) && volume_copies::mounts(state, task, &volume.spec.name)
        };
        let (kept, skipped): (Vec<_>, Vec<_>) = volume.copies.mount_points().partition(|id| {
            let node = state.nodes.get(*id);
            node.is_some_and(|node| node.status != NodeStatus::Down)
                || state.node_tasks(id).any(uses_it)
        });
        if volume.spec.plugin().is_none() || !kept.is_empty() && !volume.removing {
            records::change_volume(draft, &volume, |copies| {
                for node in skipped {
                    copies.forget(node);
                }
            });
        }
    }
}

/// Returns the shared data that a container writes to, directly or through `volumes_from`.
pub(crate) fn written(state: &State, task: &Task) -> BTreeSet<Data> {
    let writable_sources = |borrower: &Task| {
        let entries =
            (spec_of(state, borrower).into_iter()).flat_map(|spec| &spec.container.volumes_from);
        let sources = entries.zip(volume_sources(state, borrower));
        let writable = sources.filter_map(|(from, source)| source.filter(|_| !from.read_only));
        Vec::from_iter(writable.map(Arc::as_ref))
    };
    let tasks = sharing::reachable(task, writable_sources).into_iter();
    tasks
        .flat_map(|task| written_directly(state, task))
        .collect()
}

/// Returns whether a container writes to shared data, and its service never has two containers that
/// write to the same files.
pub fn is_single_writer(state: &State, task: &Task) -> bool {
    let Some((service, spec)) = state.service_of(task).zip(spec_of(state, task)) else {
        return false;
    };
    if service
        .spec
        .update
        .as_ref()
        .is_some_and(|it| it.order == UpdateOrder::StartFirst)
    {
        return false;
    }
    if has_one_replica(&service.spec) {
        return !written(state, task).is_empty();
    }
    writable_mounts(state, spec).any(|mount| is_per_replica(spec, mount))
}

pub fn has_one_replica(spec: &ServiceSpec) -> bool {
    if let Some((settings, _)) = spec.autoscaled() {
        return settings.max <= 1;
    }
    matches!(
        spec.mode,
        ServiceMode::Replicated { replicas: 0 | 1 }
            | ServiceMode::ReplicatedJob { completions: 1, .. }
    )
}

/// Returns the reason to wait while a node creates the first container of a shared volume. It may be
/// filling the volume from the image, and other nodes would take the partial copy for data.
pub(in crate::reconcile) fn awaited_first_user(
    state: &State,
    spec: &ServiceSpec,
    task: &Task,
) -> Option<String> {
    let named = own_volumes::with_names(state, spec, task);
    let mut shared = named
        .container
        .named_volumes()
        .filter(|name| is_shared(state, spec, name));
    shared.find_map(|name| {
        let users = volume_copies::users(state, name);
        // A plugin's volume is first mounted when a container starts.
        let is_deferred = state.volumes.get(name)?.spec.plugin().is_some();
        let has_filled = |it: &Arc<Task>| {
            if is_deferred && it.desired == DesiredState::Running {
                return it.status.state >= TaskState::Running;
            }
            it.status.was_prepared() || it.status.state == TaskState::Ready
        };
        let first = users
            .iter()
            .find(|it| runs::is_live_on_ready_node(state, it))?;
        (!users.iter().any(has_filled))
            .then(|| format!("waiting for {} to initialize volume {name}", first.name))
    })
}

fn written_directly(state: &State, task: &Task) -> BTreeSet<Data> {
    let Some(spec) = spec_of(state, task) else {
        return BTreeSet::new();
    };
    let fill =
        |text: &str| content_template::fill(text, &container_data(state, spec, task)).into_owned();
    writable_mounts(state, spec)
        .filter_map(|mount| match &mount.source {
            MountSource::Volume { name, .. } => Some(Data::Volume { name: fill(name) }),
            MountSource::Bind { path, .. } => Some(host_paths::data(NO_STACK, &fill(path))),
            _ => None,
        })
        .collect()
}

fn writable_mounts<'a>(state: &'a State, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a Mount> {
    let writable = spec
        .container
        .mounts
        .iter()
        .filter(|mount| !mount.read_only);
    writable.filter(|mount| match &mount.source {
        MountSource::Volume { name, .. } => is_shared(state, spec, name),
        _ => spec.container.is_shared_bind(mount),
    })
}

fn is_shared(state: &State, spec: &ServiceSpec, volume: &str) -> bool {
    let known = state.volumes.get(volume).map(|it| &it.spec);
    known
        .or_else(|| spec.volume_templates.get(volume))
        .is_some_and(|it| it.is_shared())
}

fn is_per_replica(spec: &ServiceSpec, mount: &Mount) -> bool {
    match &mount.source {
        MountSource::Volume { name, subpath, .. } => {
            spec.volume_templates.contains_key(name) || subpath.as_deref().is_some_and(is_template)
        }
        MountSource::Bind { path, .. } => is_template(path),
        _ => false,
    }
}
