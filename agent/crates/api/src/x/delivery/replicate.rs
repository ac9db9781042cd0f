//! Keeps each deployed image that no registry has on two nodes.
//!
//! A copy goes to a manager, or else to a worker that the service's constraints allow: any other worker
//! must not see the image. It gets no tag, which could hide a newer build.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use scheduler::reconcile::place::violates_constraints;
use scheduler::state::State;
use wharfie_image::ImageId;
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::{Availability, NodeState, Role};
use wharfie_model::service::ServiceSpec;

use super::prefetch;
use crate::Context;
use crate::error::EngineError;
use crate::x::image_resolution::images_of;

const INTERVAL: Duration = Duration::from_secs(2);
/// A node may have been lost, or a user may have removed a copy.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(60);
const MAX_ATTEMPTS: usize = 3;

/// Runs for the lifetime of the node, and acts while it is the leader.
pub async fn replicate_images(context: Arc<Context>) {
    let mut counted: BTreeMap<ImageId, Instant> = BTreeMap::new();
    while context
        .watch()
        .wait_for(|state| state.nodes.len() > 1)
        .await
        .is_ok()
    {
        tokio::time::sleep(INTERVAL).await;
        if !context.manager.raft_status().borrow().is_leader {
            continue;
        }
        counted.retain(|_, at| at.elapsed() < RECOUNT_INTERVAL);
        let state = context.state();
        for (id, (image, services)) in local_images(&context, &state) {
            if let Entry::Vacant(entry) = counted.entry(id) {
                replicate(&context, &state, id, image, &services).await;
                entry.insert(Instant::now());
            }
        }
    }
}

/// Returns the images of the current and previous versions that only nodes have, each with its services.
fn local_images<'a>(
    context: &Context,
    state: &'a State,
) -> BTreeMap<ImageId, (ContainerSpec, Vec<&'a ServiceSpec>)> {
    let mut images = BTreeMap::<_, (_, Vec<&ServiceSpec>)>::new();
    for service in state
        .services
        .values()
        .filter(|it| it.removal.is_none() && !it.is_standalone())
    {
        let previous = service
            .rollout
            .previous
            .and_then(|version| service.versions.get(&version));
        for spec in previous.into_iter().chain([&service.spec]) {
            for (_, image) in images_of(&spec.name, &spec.container) {
                let pin = image.pin.as_ref().filter(|pin| {
                    pin.digest.is_none() || context.puller.peer_images().hosts(&image.image)
                });
                for (id, variant) in pin.map(|pin| variants(&image, pin)).unwrap_or_default() {
                    images
                        .entry(id)
                        .or_insert((variant, Vec::new()))
                        .1
                        .push(spec);
                }
            }
        }
    }
    images
}

/// Returns the image for each platform, with a spec that asks for it on a node of any architecture.
fn variants(image: &ContainerSpec, pin: &ImagePin) -> BTreeMap<ImageId, ContainerSpec> {
    let own = (pin.id.as_str(), image.platform.clone());
    let known = (pin.known_variants()).map(|(platform, id)| (id, Some(platform.to_owned())));
    let variant = |(id, platform): (&str, Option<String>)| {
        Some((
            id.parse().ok()?,
            ContainerSpec {
                platform,
                ..image.clone()
            },
        ))
    };
    [own].into_iter().chain(known).filter_map(variant).collect()
}

async fn replicate(
    context: &Context,
    state: &State,
    id: ImageId,
    image: ContainerSpec,
    services: &[&ServiceSpec],
) {
    let holders = context.puller.peer_images().holders(&id).await;
    let Ok([holder]) = holders.as_deref() else {
        return;
    };
    let mut nodes = Vec::from_iter(state.nodes.values());
    nodes.retain(|node| {
        node.id != *holder && node.state() == NodeState::Ready && node.health.host.disk.is_none()
    });
    nodes.retain(|node| {
        node.role == Role::Manager
            || node.availability == Availability::Active
                && services
                    .iter()
                    .any(|spec| !violates_constraints(spec, node))
    });
    nodes.sort_by_key(|node| node.role != Role::Manager);

    for node in nodes.into_iter().take(MAX_ATTEMPTS) {
        let Err(error) = copy(context, id, &image, &node.id).await else {
            return;
        };
        tracing::warn!(%error, image = image.image, node = node.name(), "cannot make a second copy of an image");
    }
}

async fn copy(
    context: &Context,
    id: ImageId,
    image: &ContainerSpec,
    to: &NodeId,
) -> Result<(), EngineError> {
    let untagged = ContainerSpec {
        image: id.to_string(),
        pull_policy: PullPolicy::Never,
        ..image.clone()
    };
    let mut errors = prefetch::to_nodes(
        context,
        &untagged,
        &BTreeMap::new(),
        &BTreeSet::from([to.clone()]),
    )
    .await;
    errors.remove(to).map_or(Ok(()), Err)
}

/// Copies the deployed images that no registry has to this node, for a backup. Returns their names here.
/// An image that a user has pruned must not prevent the backup: see [`absent`].
pub(in crate::x) async fn gather(context: &Context, state: &State) -> Vec<String> {
    let mut names = Vec::new();
    for (id, (image, _)) in local_images(context, state) {
        if !context.images.contains(&id)
            && let Err(error) = copy(context, id, &image, &context.node).await
        {
            tracing::warn!(%error, image = image.image, "the backup does not contain an image");
        } else if context
            .images
            .resolve(&image.image)
            .is_ok_and(|it| it.id == id)
        {
            names.push(image.image);
        } else {
            names.push(id.to_string());
        }
    }
    names
}

/// Describes the images that [`gather`] has not found.
pub(in crate::x) fn absent(context: &Context) -> Vec<String> {
    let state = context.state();
    let absent = local_images(context, &state)
        .into_iter()
        .filter(|(id, _)| !context.images.contains(id));
    absent
        .map(|(id, (image, _))| {
            format!(
                "version {} of image {}, which no node has provided",
                id.short(),
                image.image
            )
        })
        .collect()
}
