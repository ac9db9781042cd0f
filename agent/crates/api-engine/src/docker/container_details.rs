//! Container details that only the container's host knows: whether it is paused, its image, and its
//! paths on disk.
//!
//! ```text
//! containers ─┬─ on this node ───► drivers ─────────────────────────────┐
//!             └─ on other nodes ─► `GET /x/host/containers` of each node ┴─► [`ContainerDetails`]
//! ```
//!
//! If a node does not respond in time, its containers are shown without details.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use scheduler::state::State;
use wharfie_api_types::x::container::{ContainerDetails, FreezerState, ImageDetails};
use wharfie_model::container::{Mount, MountSource};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::task::TaskState;
use wharfie_runtime::spec::{ResolvedMount, ResolvedSource};
use wharfie_sys::disk_usage;

use super::lookup::{self, ContainerRef};
use super::phase::Phase;
use crate::endpoint::body::Json;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{Context, paused_for_copy, proxy};

/// Timeout for other nodes' responses. They respond from memory, within milliseconds.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for other nodes' responses when they have to measure every container's files.
const DISK_USAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether to measure the bytes that containers have written. Measuring is slow, so clients must
/// opt in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sizes {
    Skipped,
    Counted,
}

impl Sizes {
    /// Reads the `size` parameter.
    pub(crate) fn requested(request: &ApiRequest) -> Self {
        if request.params.flag("size") {
            Self::Counted
        } else {
            Self::Skipped
        }
    }
}

pub type DetailsByContainer = BTreeMap<ContainerId, ContainerDetails>;

/// Collects the details of containers from all their hosts.
pub async fn of_all(
    context: &Context,
    state: &State,
    containers: &[ContainerRef],
    sizes: Sizes,
) -> DetailsByContainer {
    let (local, remote): (Vec<_>, Vec<_>) = containers.iter().partition(|container| {
        let node = container.task.node.as_ref();
        node.is_none_or(|node| *node == context.node)
    });
    let nodes: BTreeSet<&NodeId> = remote
        .iter()
        .filter_map(|container| container.task.node.as_ref())
        .collect();
    let requests = nodes
        .into_iter()
        .map(|node| fetch(context, state, node, sizes));
    let (mut details, fetched) = tokio::join!(of_local(context, &local, sizes), join_all(requests));
    details.extend(fetched.into_iter().flatten());
    for container in remote {
        // If the node did not respond, this node may also have the image.
        details
            .entry(container.id.clone())
            .or_insert_with(|| ContainerDetails {
                image: image(context, container),
                ..ContainerDetails::default()
            });
    }
    details
}

pub async fn of_one(
    context: &Context,
    state: &State,
    container: &ContainerRef,
    sizes: Sizes,
) -> ContainerDetails {
    of_all(context, state, std::slice::from_ref(container), sizes)
        .await
        .remove(&container.id)
        .unwrap_or_default()
}

/// `GET /x/host/containers?size=`, for managers: the details of this node's containers.
pub async fn host_containers(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<DetailsByContainer>> {
    let containers = lookup::containers(&context.state());
    let local: Vec<&ContainerRef> = containers
        .iter()
        .filter(|container| container.task.node.as_ref() == Some(&context.node))
        .collect();
    Ok(Json(
        of_local(context, &local, Sizes::requested(request)).await,
    ))
}

async fn fetch(
    context: &Context,
    state: &State,
    node: &NodeId,
    sizes: Sizes,
) -> DetailsByContainer {
    let Some(target) = proxy::node_target(context, state, node) else {
        return DetailsByContainer::new();
    };
    let (path, timeout) = match sizes {
        Sizes::Skipped => ("/x/host/containers", DETAILS_TIMEOUT),
        Sizes::Counted => ("/x/host/containers?size=1", DISK_USAGE_TIMEOUT),
    };
    let response = proxy::get_json(context, &target, path);
    match tokio::time::timeout(timeout, response).await {
        Ok(Ok(details)) => details,
        Ok(Err(error)) => {
            tracing::debug!(%node, %error, "cannot get container details of node");
            DetailsByContainer::new()
        }
        Err(_) => DetailsByContainer::new(),
    }
}

async fn of_local(
    context: &Context,
    containers: &[&ContainerRef],
    sizes: Sizes,
) -> DetailsByContainer {
    let anonymous_volumes = list_anonymous_volumes(context).await;
    let layers = match sizes {
        Sizes::Skipped => Vec::new(),
        Sizes::Counted => containers
            .iter()
            .map(|container| {
                let path = context.containers.writable_layer(&container.id);
                (container.id.clone(), path)
            })
            .collect(),
    };
    let written = disk_usage::of(layers).await;
    let mut details = DetailsByContainer::new();
    for container in containers {
        let held = anonymous_volumes.get(&container.id).into_iter().flatten();
        let volumes = (held.filter(|(target, _)| !has_other_mount(container, target)))
            .map(|(target, name)| (target.clone(), name.clone()))
            .collect();
        let own_details = ContainerDetails {
            written_bytes: written.get(&container.id).copied().unwrap_or_default(),
            ..without_size(context, container, volumes).await
        };
        details.insert(container.id.clone(), own_details);
    }
    details
}

/// Returns whether the definition mounts something at this path, such as an anonymous volume
/// referenced by name.
fn has_other_mount(container: &ContainerRef, target: &str) -> bool {
    container.definition.mounts.iter().any(|mount| {
        mount.target == target && !matches!(mount.source, MountSource::Anonymous { .. })
    })
}

/// Returns the mounts from `volumes_from`. Their sources may have been changed or removed since.
async fn borrowed_mounts(context: &Context, container: &ContainerRef) -> Vec<Mount> {
    if container.definition.volumes_from.is_empty() {
        return Vec::new();
    }
    let recorded = wharfie_host::borrowed_mounts(&context.containers, &container.id).await;
    // One container must not break `ps`.
    let recorded = recorded.unwrap_or_else(|error| {
        tracing::warn!(container = %container.id, %error, "showing a container without its `volumes_from`");
        Vec::new()
    });
    let own = &container.definition.mounts;
    (recorded.into_iter())
        .filter(|mount| own.iter().all(|own| own.target != mount.target))
        .filter_map(|mount| declared_mount(context, mount))
        .collect()
}

/// Describes a mount of the host as a volume or a bind mount.
fn declared_mount(context: &Context, mount: ResolvedMount) -> Option<Mount> {
    let ResolvedSource::Host {
        path,
        recursive,
        writable_below,
        propagation,
    } = mount.source
    else {
        return None;
    };
    let source = match context.volumes.containing(&path) {
        Some(name) => MountSource::Volume {
            name: name.to_owned(),
            no_copy: true,
            subpath: None,
        },
        None => MountSource::Bind {
            path: path.display().to_string(),
            create: false,
            propagation,
            recursive,
            writable_below,
        },
    };
    Some(Mount {
        target: mount.target,
        read_only: mount.read_only,
        source,
    })
}

async fn without_size(
    context: &Context,
    container: &ContainerRef,
    mut anonymous_volumes: BTreeMap<String, String>,
) -> ContainerDetails {
    let id = &container.id;
    let is_running = container.task.status.state == TaskState::Running;
    // One container must not break `ps`. Operations that depend on the freezer ask the driver, and fail.
    let is_paused = is_running
        && context.containers.is_paused(id).unwrap_or_else(|error| {
            tracing::warn!(container = %id, %error, "showing a container as not paused");
            false
        });
    let mounts = &container.definition.mounts;
    let borrowed_mounts = borrowed_mounts(context, container).await;
    // It keeps the volumes of an earlier version for a rollback, without mounting them.
    anonymous_volumes.retain(|target, _| borrowed_mounts.iter().all(|it| it.target != *target));
    let volume_paths = mounts
        .iter()
        .chain(&borrowed_mounts)
        .filter_map(|mount| match &mount.source {
            MountSource::Volume { name, .. } => Some(name),
            MountSource::Bind { .. }
            | MountSource::Image { .. }
            | MountSource::Anonymous { .. }
            | MountSource::Tmpfs { .. } => None,
        })
        .chain(anonymous_volumes.values())
        .map(|name| {
            let path = context.volumes.data_path(name);
            (name.clone(), path.display().to_string())
        })
        .collect();
    let health_record = match &container.task.status.health {
        Some(_) => context.containers.health_record(id).await,
        None => None,
    };
    ContainerDetails {
        freezer: if is_paused {
            FreezerState::Frozen
        } else {
            FreezerState::Thawed
        },
        image: image(context, container),
        is_paused_for_copy: is_paused && paused_for_copy::is_recorded(context, id),
        directory: context.containers.directory(id).display().to_string(),
        writable_layer: (context.containers.writable_layer(id).display()).to_string(),
        log_path: context.containers.log_path(id).display().to_string(),
        volume_paths,
        anonymous_volumes,
        borrowed_mounts,
        execs: context.execs.of(id),
        probes: health_record.map_or_else(Vec::new, |record| record.probes),
        written_bytes: 0,
        defaults: context.defaults.clone(),
    }
}

/// Returns a container's image, if this host has it.
fn image(context: &Context, container: &ContainerRef) -> Option<ImageDetails> {
    let resolved_id = container.task.status.image_id.as_deref();
    let reference = resolved_id.unwrap_or(&container.spec().container.image);
    let image = context.images.resolve(reference).ok()?;
    Some(ImageDetails {
        id: image.id.to_string(),
        defaults: image.config.defaults.clone(),
        size: image.size,
    })
}

/// Returns this node's anonymous volumes, keyed by container and then by target.
async fn list_anonymous_volumes(
    context: &Context,
) -> BTreeMap<ContainerId, BTreeMap<String, String>> {
    let mut by_container: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    // `ps` must keep working, because operators use it to examine a node with a failing disk.
    let listed = context.volumes.list().await.inspect_err(|error| {
        tracing::warn!(%error, "showing containers without their anonymous volumes");
    });
    for (name, volume) in listed.into_iter().flatten() {
        let holders = volume.iter().flat_map(|volume| volume.holders());
        for (index, (holder, target)) in holders.enumerate() {
            let volumes = by_container.entry(holder.clone()).or_default();
            // A container's own volume takes precedence over one that it had before.
            if index == 0 || !volumes.contains_key(target) {
                volumes.insert(target.to_owned(), name.clone());
            }
        }
    }
    by_container
}

/// Returns a container's Docker state. For a running container, asks its host whether it is paused.
pub(crate) async fn phase(context: &Context, state: &State, container: &ContainerRef) -> Phase {
    match phase_of(state, container, FreezerState::Thawed) {
        Phase::Running => {
            let details = of_one(context, state, container, Sizes::Skipped).await;
            phase_of(state, container, details.shown_freezer())
        }
        phase => phase,
    }
}

/// Returns a container's Docker state, given its freezer state.
pub(super) fn phase_of(state: &State, container: &ContainerRef, freezer: FreezerState) -> Phase {
    Phase::of(state, &container.id, freezer)
}
