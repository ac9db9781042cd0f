//! Removes unused containers, networks, volumes and images.
//!
//! As in Swarm, a prune deletes no data on other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::backups::failover::SET_ASIDE_LABEL;
use scheduler::control_plane::command::{RunningContainers, Volumes};
use scheduler::reconcile::network_users;
use scheduler::state::State;
use wharfie_api_types::docker::usage::{
    ContainersPruned, ImagesPruned, NetworksPruned, VolumesPruned,
};
use wharfie_api_types::x::container::FreezerState;
use wharfie_api_types::x::event::EventType;
use wharfie_image::{ContainerUse, Image, ImageId, Prune};
use wharfie_model::copies::CopyKind;
use wharfie_model::id::NodeId;
use wharfie_model::network::Network;
use wharfie_model::task::DesiredState;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format;

use super::container_details::{self, Sizes};
use super::create::DEFAULT_NETWORK;
use super::lookup::ContainerRef;
use super::phase::Phase;
use super::{images as img, inspect, lifecycle, lookup, networks as net, usage, volumes as vol};
use crate::Context;
use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// Parses the `until` filter. Only objects created before this time are removed.
fn created_before(filters: &Filters) -> Result<Timestamp, EngineError> {
    let now = wall_time();
    match filters.values("until") {
        [] => Ok(now),
        [text] => time_format::parse(text, now)
            .ok_or_else(|| bad_request(format!("invalid value for \"until\": {text}"))),
        _ => Err(bad_request("more than one until filter specified")),
    }
}

fn null_if_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    Some(items).filter(|items| !items.is_empty())
}

/// Publishes `prune` after the events of the removed objects.
async fn publish(context: &Context, kind: EventType, reclaimed: u64) {
    let version = context.state().version;
    context.events.wait_for_version(version).await;
    context.events.pruned(kind, reclaimed);
}

/// Returns whether the container has stopped and no client is about to start it.
fn is_stopped(state: &State, container: &ContainerRef) -> bool {
    // A frozen container is not stopped either.
    match Phase::of(state, &container.id, FreezerState::Thawed) {
        Phase::Exited => true,
        // `run` creates a stack's container first and starts it only after its dependencies.
        Phase::Created => {
            let task = &container.task;
            task.status.state.is_terminal()
                || !container.service.is_one_off() && task.desired != DesiredState::Running
        }
        Phase::Running | Phase::Paused | Phase::Restarting | Phase::Held | Phase::Removing => false,
    }
}

/// `GET /x/unused/{kind}?filters=`: the names of the objects that `prune` would remove.
pub async fn preview(
    context: &Context,
    request: &ApiRequest,
    kind: &str,
) -> ApiResult<Json<Vec<String>>> {
    let state = context.state();
    let names: Vec<String> = match kind {
        "containers" => (unused_containers(&state, &context.node, request)?.iter())
            .map(|container| container.task.name.clone())
            .collect(),
        "networks" => (unused_networks(&state, request)?.iter())
            .map(|network| network.spec.name.clone())
            .collect(),
        "volumes" => unused_volumes(context, request).await?,
        "images" => {
            let (prune, candidates) = image_candidates(context, &state, request).await?;
            let images = context.images.list();
            let unused = images.iter().filter(|image| {
                candidates.contains(&image.id)
                    && (image.tags.is_empty() || prune == Prune::Unused)
                    && img::used_by(&state, &image.id) == ContainerUse::Unused
            });
            unused
                .map(|image| {
                    image
                        .tags
                        .first()
                        .map_or_else(|| image.id.to_string(), ToString::to_string)
                })
                .collect()
        }
        _ => return Err(EngineError::NoRoute),
    };
    Ok(Json(names))
}

fn unused_containers(
    state: &State,
    own: &NodeId,
    request: &ApiRequest,
) -> Result<Vec<ContainerRef>, EngineError> {
    let filters = Filters::read(&request.params, &["label", "label!", "until"])?;
    let until = created_before(&filters)?;
    let mut unused = lookup::containers(state);
    unused.retain(|container| {
        // A service would immediately replace its removed containers.
        container.service.is_standalone()
            && container.task.node.as_ref().is_none_or(|node| node == own)
            && is_stopped(state, container)
            && container.task.container_created_at < until
            && filters.match_labels(&inspect::labels(state, container, None))
    });
    Ok(unused)
}

/// `POST /containers/prune`
pub async fn containers(context: &Context, request: &ApiRequest) -> ApiResult {
    let state = context.state();
    let unused = unused_containers(&state, &context.node, request)?;
    let details = container_details::of_all(context, &state, &unused, Sizes::Counted).await;
    let (mut deleted, mut reclaimed) = (Vec::new(), 0);
    for container in unused {
        let (running, volumes) = (RunningContainers::Skip, Volumes::Keep);
        match lifecycle::remove(context, &container.id, running, volumes).await {
            Ok(()) => {}
            // It was started in the meantime.
            Err(EngineError::Conflict(_) | EngineError::Refused(_)) => continue,
            Err(error) => return Err(error),
        }
        reclaimed += details
            .get(&container.id)
            .map_or(0, |details| details.written_bytes);
        deleted.push(container.id.to_string());
    }
    publish(context, EventType::Container, reclaimed).await;
    response::json(&Sorted(ContainersPruned {
        containers_deleted: null_if_empty(deleted),
        space_reclaimed: reclaimed,
    }))
}

fn unused_networks(state: &State, request: &ApiRequest) -> Result<Vec<Arc<Network>>, EngineError> {
    let filters = Filters::read(&request.params, &["label", "label!", "until"])?;
    let until = created_before(&filters)?;
    let unused = state.networks.values().filter(|network| {
        !net::is_used(state, network.id.as_str())
            && network_users::of(state, network).next().is_none()
            && network.stack.is_none()
            && network.spec.name != DEFAULT_NETWORK
            && network.created_at < until
            && filters.match_labels(&network.spec.labels)
    });
    Ok(unused.cloned().collect())
}

/// `POST /networks/prune`
pub async fn networks(context: &Context, request: &ApiRequest) -> ApiResult {
    let mut deleted = Vec::new();
    for network in unused_networks(&context.state(), request)? {
        net::remove(context, &network).await?;
        deleted.push(network.spec.name.clone());
    }
    publish(context, EventType::Network, 0).await;
    response::json(&NetworksPruned {
        networks_deleted: null_if_empty(deleted),
    })
}

/// Returns unused anonymous volumes and, with `all`, unused named volumes, including volumes of
/// removed stacks.
async fn unused_volumes(
    context: &Context,
    request: &ApiRequest,
) -> Result<Vec<String>, EngineError> {
    let filters = Filters::read(&request.params, &["all", "label", "label!"])?;
    let include_named = filters
        .values("all")
        .iter()
        .any(|all| matches!(all.as_str(), "1" | "true"));
    let state = context.state();
    let mut rows = vol::all(context, &state).await?;
    let is_local = |name: &String| {
        state.volumes.get(name).is_none_or(|volume| {
            let mut nodes = volume
                .copies
                .nodes(|kind| kind.is_in_use() || kind == CopyKind::Former);
            nodes.all(|node| *node == context.node)
        })
    };
    rows.retain(|name, row| {
        (row.is_anonymous() || include_named)
            && is_local(name)
            // No user has created it, and it may have the only copy of some writes.
            && !row.spec.labels.contains_key(SET_ASIDE_LABEL)
            && !vol::is_used(&state, name)
            && filters.match_labels(&row.spec.labels)
    });
    // An anonymous volume belongs to its container.
    let ref_counts = vol::count_refs(&state, &rows);
    Ok(rows
        .into_keys()
        .filter(|name| !ref_counts.contains_key(name))
        .collect())
}

/// `POST /volumes/prune`
pub async fn volumes(context: &Context, request: &ApiRequest) -> ApiResult {
    let unused = unused_volumes(context, request).await?;
    let sizes = usage::volume_sizes(context, unused.iter()).await;
    let (mut deleted, mut reclaimed) = (Vec::new(), 0);
    for name in unused {
        match vol::remove(context, &name).await {
            Ok(()) => {
                reclaimed += sizes.get(&name).copied().unwrap_or_default();
                deleted.push(name);
            }
            // A container has started using the volume since, or owns it as an anonymous volume.
            Err(EngineError::Conflict(_) | EngineError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    publish(context, EventType::Volume, reclaimed).await;
    response::json(&Sorted(VolumesPruned {
        volumes_deleted: deleted,
        space_reclaimed: reclaimed,
    }))
}

/// A service may have no container at the moment, because of its schedule or its scale.
fn current_images(state: &State) -> BTreeSet<&str> {
    (state.services.values())
        .filter(|service| !service.is_standalone() && service.removal.is_none())
        .flat_map(|service| service.spec.container.pins())
        .flat_map(|pin| pin.ids())
        .collect()
}

/// Returns the images that `image prune --all` would remove from this node.
pub fn unused_images(context: &Context) -> Vec<Arc<Image>> {
    let (state, mut images) = (context.state(), context.images.list());
    let current = current_images(&state);
    images.retain(|image| {
        !current.contains(image.id.to_string().as_str())
            && img::used_by(&state, &image.id) == ContainerUse::Unused
    });
    images
}

/// Returns the images that match the filters and that no service will need later.
async fn image_candidates(
    context: &Context,
    state: &State,
    request: &ApiRequest,
) -> Result<(Prune, BTreeSet<ImageId>), EngineError> {
    let filters = Filters::read(&request.params, &["dangling", "label", "label!", "until"])?;
    let until = time_format::unix_seconds(created_before(&filters)?);
    let include_tagged = filters
        .values("dangling")
        .iter()
        .any(|value| matches!(value.as_str(), "0" | "false"));
    let prune = if include_tagged {
        Prune::Unused
    } else {
        Prune::Dangling
    };
    let current = current_images(state);
    let mut images = context.images.list();
    images.retain(|image| {
        filters.match_labels(&image.config.defaults.labels)
            && img::created_at(image) <= until
            && !current.contains(image.id.to_string().as_str())
    });
    if !include_tagged {
        // A second copy only looks dangling if an image of this node has its name.
        let second_copies = context.images.second_copies();
        images.retain(|image| image.tags.is_empty() && !second_copies.contains_key(&image.id));
        // An image whose tag has moved to a newer build cannot be pulled again, and `rollback` needs it.
        let unused = context.puller.peer_images().unused(&images).await;
        let unused = unused.map_err(|error| EngineError::Unavailable(error.to_string()))?;
        images = unused.into_iter().map(|unused| unused.image).collect();
    }
    let candidates = images.iter().map(|image| image.id).collect();
    Ok((prune, candidates))
}

/// `POST /images/prune`
pub async fn images(context: &Context, request: &ApiRequest) -> ApiResult {
    let state = context.state();
    let (prune, candidates) = image_candidates(context, &state, request).await?;
    let used_by = |id: &ImageId| img::used_by(&state, id);
    let pruned = context.images.prune(prune, &candidates, used_by).await?;
    img::publish_removal(context, &pruned.removed);
    publish(context, EventType::Image, pruned.reclaimed).await;
    response::json(&Sorted(ImagesPruned {
        images_deleted: null_if_empty(img::removal_rows(&pruned.removed)),
        space_reclaimed: pruned.reclaimed,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use scheduler::state::testing::draw;

    #[test]
    fn a_container_that_run_is_about_to_start_is_not_stopped() {
        let state = draw("new ready\nbad rejected\nold complete\nup running\n");
        let is_stopped = |name: &str, stack: Option<&str>| {
            let mut container = lookup::container(&state, name).unwrap();
            if name == "new" {
                Arc::make_mut(&mut container.task).desired = DesiredState::Ready;
            }
            Arc::make_mut(&mut container.service).stack = stack.map(str::to_owned);
            is_stopped(&state, &container)
        };
        assert!(!is_stopped("new", Some("app")));
        assert!(is_stopped("new", None), "`docker create` alone");
        for stack in [None, Some("app")] {
            assert!(is_stopped("bad", stack), "it can never start");
            assert!(is_stopped("old", stack));
            assert!(!is_stopped("up", stack));
        }
    }
}
