//! Makes sure that an earlier deployment can run, before data is discarded for it.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::state::State;
use wharfie_image::Reference;
use wharfie_model::cluster::Secret;
use wharfie_model::container::ContainerSpec;
use wharfie_model::deployment::Deployment;
use wharfie_model::image::ImagePin;
use wharfie_model::node::NodeState;

use super::prefetch;
use crate::Context;
use crate::error::EngineError;
use crate::x::image_resolution::{Resolution, ask_registry, images_of};

/// Returns the images of a deployment, each after the name of its service.
fn images(state: &State, stack: &str, number: u64) -> Vec<(String, ContainerSpec)> {
    let services = state
        .deployments
        .get(&Deployment::key(stack, number))
        .into_iter()
        .flat_map(|it| &it.definition.services);
    services
        .flat_map(|(name, spec)| {
            images_of(name, &spec.container)
                .into_iter()
                .map(|(_, image)| (name.clone(), image))
        })
        .collect()
}

fn logins(state: &State, stack: &str) -> BTreeMap<String, Secret> {
    state
        .stacks
        .get(stack)
        .map(|it| it.logins.clone())
        .unwrap_or_default()
}

/// Fails unless a node or a registry has each image. Pulls nothing.
pub(in crate::x) async fn check_images(
    context: &Context,
    state: &State,
    stack: &str,
    number: u64,
) -> Result<(), EngineError> {
    for (_, image) in images(state, stack, number) {
        if let Some(pin) = &image.pin
            && !is_on_node(context, pin).await
            && !is_in_registry(context, &image, pin, &logins(state, stack)).await
        {
            return Err(EngineError::Conflict(format!(
                "no node and no registry has the image of deployment {number}, {} ({}): load it first",
                image.image, pin.id
            )));
        }
    }
    Ok(())
}

async fn is_on_node(context: &Context, pin: &ImagePin) -> bool {
    let Ok(id) = pin.id.parse() else { return false };
    context.images.contains(&id)
        || context
            .puller
            .peer_images()
            .holders(&id)
            .await
            .is_ok_and(|it| !it.is_empty())
}

async fn is_in_registry(
    context: &Context,
    image: &ContainerSpec,
    pin: &ImagePin,
    logins: &BTreeMap<String, Secret>,
) -> bool {
    let mut image = image.clone();
    if let (Ok(name), Some(Ok(digest))) = (
        image.image.parse::<Reference>(),
        pin.digest.as_deref().map(str::parse),
    ) {
        image.image = name.with_digest(digest).canonical();
    }
    ask_registry(context, &Resolution::new(&image, logins))
        .await
        .is_ok_and(|it| pin.digest.is_some() || it.id.to_string() == pin.id)
}

/// Brings each image to the nodes that have its service's containers.
pub(in crate::x) async fn prefetch(
    context: &Context,
    state: &State,
    stack: &str,
    number: u64,
) -> Result<(), EngineError> {
    for (name, image) in images(state, stack, number) {
        let Some(service) = state.service_named(stack, &name) else {
            continue;
        };
        let mut nodes = BTreeSet::from_iter(
            state
                .service_tasks(&service.id)
                .filter_map(|task| task.node.clone()),
        );
        nodes.retain(|id| {
            *id == context.node
                || state
                    .nodes
                    .get(id)
                    .is_some_and(|it| it.state() == NodeState::Ready)
        });
        if let Some((_, error)) = prefetch::to_nodes(context, &image, &logins(state, stack), &nodes)
            .await
            .pop_first()
        {
            return Err(EngineError::Conflict(format!(
                "cannot get image {} of the earlier deployment: {error}",
                image.image
            )));
        }
    }
    Ok(())
}
