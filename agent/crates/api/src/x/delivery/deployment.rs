//! The images that a deployment brings to nodes. Its plan tells which nodes those are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use scheduler::control_plane::command::DeployOptions;
use scheduler::operations::pending_deployments;
use scheduler::plan::{self, Plan};
use scheduler::state::State;
use wharfie_api_types::x::image::{Inventory, InventoryRequest, PlannedTransfer, failed_pull};
use wharfie_image::{Digest, Image, RemoteImage};
use wharfie_model::cluster::Secret;
use wharfie_model::container::ContainerSpec;
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::NodeState;
use wharfie_model::stack::Stack;
use wharfie_sys::tasks;

use super::{digests, inventory, prefetch};
use crate::error::EngineError;
use crate::x::image_resolution::{Resolution, ask_registry, images_of};
use crate::{Context, proxy};

/// A pinned image, and the nodes that get a container with it.
type Delivery = (ContainerSpec, BTreeSet<NodeId>);

fn deliveries(
    state: &State,
    plan: &Plan,
    stack: &Stack,
    pins: &BTreeMap<String, ImagePin>,
) -> Vec<Delivery> {
    let mut by_image: BTreeMap<&str, Delivery> = BTreeMap::new();
    for service in &plan.services {
        let Some(spec) = stack.services.get(&service.name) else {
            continue;
        };
        let planned: BTreeSet<&str> = service
            .placements
            .iter()
            .filter_map(|it| it.node.as_deref())
            .collect();
        for (key, image) in images_of(&service.name, &spec.container) {
            let Some(pin) = pins.get(&key) else { continue };
            let nodes = state
                .nodes
                .values()
                .filter(|it| it.state() == NodeState::Ready && planned.contains(it.name()));
            let delivery = (
                ContainerSpec {
                    pin: Some(pin.clone()),
                    ..image
                },
                BTreeSet::new(),
            );
            by_image
                .entry(&pin.id)
                .or_insert(delivery)
                .1
                .extend(nodes.map(|node| node.id.clone()));
        }
    }
    by_image.into_values().collect()
}

/// Returns `None` on a single host, where containers pull their own images, and for a deployment that will be refused.
async fn plan_of(
    state: &Arc<State>,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<Option<Plan>, EngineError> {
    if state.nodes.len() < 2 {
        return Ok(None);
    }
    let (state, stack, options) = (state.clone(), stack.clone(), options.clone());
    let planned = tasks::spawn_blocking(move || plan::deployment(&state, stack, options, state.at));
    let planned = (planned.await).map_err(|error| EngineError::internal(&error))?;
    Ok(planned.ok())
}

/// Returns the nodes that receive images for the stack's pending deployments.
pub(super) async fn recipients(
    state: &Arc<State>,
    stack: &str,
) -> Result<BTreeSet<NodeId>, EngineError> {
    let pending = pending_deployments(state, stack).map(|(_, request)| request.clone());
    let mut recipients = BTreeSet::new();
    for request in Vec::from_iter(pending) {
        let (stack, options) = (&request.definition, &request.options);
        if let Some(plan) = plan_of(state, stack, options).await? {
            let deliveries = deliveries(state, &plan, stack, &options.pins);
            recipients.extend(deliveries.into_iter().flat_map(|(_, nodes)| nodes));
        }
    }
    Ok(recipients)
}

/// Brings new images to all planned nodes at once. Returns a warning for each failure that is tolerated.
///
/// # Errors
///
/// Fails if a node cannot get an image, and the deployment would replace or remove containers. Otherwise
/// nothing is at stake, and the scheduler may find another node.
pub(in crate::x) async fn prefetch(
    context: &Context,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<Vec<String>, EngineError> {
    let state = context.state();
    let Some(plan) = plan_of(&state, stack, options).await? else {
        return Ok(Vec::new());
    };
    let deliveries = deliveries(&state, &plan, stack, &options.pins);
    let results = join_all(
        deliveries
            .iter()
            .map(|(spec, nodes)| prefetch::to_nodes(context, spec, &options.logins, nodes)),
    )
    .await;
    let mut warnings = Vec::new();
    for ((spec, _), errors) in deliveries.iter().zip(results) {
        for (node, error) in errors {
            let failure = failed_pull(name_of(&state, &node), &spec.image);
            // A node that has failed in the meantime will not get the container.
            if plan.stops_containers() && !matches!(error, EngineError::Unavailable(_)) {
                return Err(EngineError::Conflict(format!(
                    "{failure}, so nothing was changed: {error}"
                )));
            }
            warnings.push(format!("{failure}: {error}"));
        }
    }
    Ok(warnings)
}

fn name_of<'a>(state: &'a State, node: &'a NodeId) -> &'a str {
    state
        .nodes
        .get(node)
        .map_or(node.as_str(), |node| node.name())
}

/// Returns the transfers that a plan needs.
pub(in crate::x) async fn transfers(
    context: &Context,
    plan: &Plan,
    stack: &Stack,
    pins: &BTreeMap<String, ImagePin>,
    logins: &BTreeMap<String, Secret>,
) -> Vec<PlannedTransfer> {
    let (state, mut transfers) = (context.state(), Vec::new());
    if state.nodes.len() < 2 {
        return transfers;
    }
    for (spec, nodes) in deliveries(&state, plan, stack, pins) {
        let id = spec.pin.as_ref().map_or("", |pin| &pin.id);
        let (image, mut sizes) = (context.images.resolve(id).ok(), BTreeMap::new());
        let is_in_registry = spec.pin.as_ref().is_some_and(|pin| pin.digest.is_some());
        let remote = if image.is_none() && is_in_registry && !nodes.is_empty() {
            let answer = ask_registry(context, &Resolution::new(&spec, logins)).await;
            (answer.ok()).filter(|it| it.id.to_string() == id && !it.layers.is_empty())
        } else {
            None
        };
        for node in &nodes {
            if state
                .node_tasks(node)
                .any(|task| task.status.image_id.as_deref() == Some(id))
            {
                continue;
            }
            // After an error, the plan says that the size is unknown.
            let bytes = match (&image, &remote) {
                (Some(image), _) => measure(context, image, &spec.image, node, &mut sizes)
                    .await
                    .ok(),
                (None, Some(image)) => estimate(context, image, &spec.image, node).await.ok(),
                (None, None) => None,
            };
            if bytes != Some(0) {
                transfers.push(PlannedTransfer {
                    image: spec.image.clone(),
                    node: name_of(&state, node).to_owned(),
                    bytes,
                    is_estimate: remote.is_some(),
                });
            }
        }
    }
    transfers
}

async fn inventory_of(
    context: &Context,
    node: &NodeId,
    name: &str,
    layers: &BTreeSet<Digest>,
) -> Result<Inventory, EngineError> {
    let request = InventoryRequest {
        name: name.to_owned(),
        layers: layers.iter().map(ToString::to_string).collect(),
    };
    match proxy::node_target(context, &context.state(), node) {
        Some(target) => proxy::post_json(context, &target, "/x/images/inventory", &request).await,
        None => inventory(context, &request),
    }
}

/// Sums the sizes that a registry declares for the layers that a node lacks.
async fn estimate(
    context: &Context,
    image: &RemoteImage,
    name: &str,
    node: &NodeId,
) -> Result<u64, EngineError> {
    let mut sizes = BTreeMap::from_iter(image.layers.iter().copied());
    let layers = sizes.keys().copied().collect();
    let known = digests(&inventory_of(context, node, name, &layers).await?.known)?;
    sizes.retain(|layer, _| !known.contains(layer));
    Ok(sizes.into_values().fold(0, u64::saturating_add))
}

/// Encodes the layers that a node lacks. `sizes` remembers the result for each layer and its bases.
async fn measure(
    context: &Context,
    image: &Image,
    name: &str,
    node: &NodeId,
    sizes: &mut BTreeMap<(String, Vec<String>), u64>,
) -> Result<u64, EngineError> {
    let layers = BTreeSet::from_iter(image.config.diff_ids.iter().copied());
    let Inventory { known, bases } = inventory_of(context, node, name, &layers).await?;
    let mut total = 0;
    for layer in &layers - &BTreeSet::from_iter(digests(&known)?) {
        let key = (layer.to_string(), bases.clone());
        let size = match sizes.get(&key) {
            Some(size) => *size,
            None => {
                context
                    .images
                    .transfer_size(&image.id, layer, &digests(&bases)?)
                    .await?
            }
        };
        sizes.insert(key, size);
        total += size;
    }
    Ok(total)
}
