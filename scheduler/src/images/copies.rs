//! Chooses the nodes that keep copies of the images that no registry has.
//!
//! | image | kept by |
//! |---|---|
//! | the current or previous one of a service | every manager, and workers until there are two holders |
//! | any other that a user has named on a builder | the next manager, which asks the builder for its list |
//!
//! A failover needs a quorum, so some manager survives. A worker must not see the images of other services, so
//! only one that meets the service's constraints gets a copy, preferably one that runs it.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::assignment::{AssignedImages, ImageCopy};
use wharfie_model::id::NodeId;
use wharfie_model::image::{ImagePin, registry_of};
use wharfie_model::node::{Availability, Node, NodeStatus, Role};
use wharfie_model::service::{Service, ServiceSpec};

use crate::reconcile::place::violates_constraints;
use crate::state::State;

/// An image survives the loss of one node.
const MIN_HOLDERS: usize = 2;

/// The current or previous image of a service, for one platform, which only nodes have.
#[derive(Clone, Copy, Debug)]
pub struct UnregisteredImage<'a> {
    pub name: &'a str,
    pub id: &'a str,
    /// `None` if neither the image nor the service names one.
    pub platform: Option<&'a str>,
    service: &'a Service,
    spec: &'a ServiceSpec,
}

/// Returns the copies that each node keeps. Nodes that keep none are absent.
pub fn assigned(state: &State) -> BTreeMap<NodeId, AssignedImages> {
    let mut assigned = BTreeMap::<NodeId, AssignedImages>::new();
    if state.nodes.len() < MIN_HOLDERS {
        return assigned;
    }
    let builders = state.nodes.values().filter(|node| node.is_builder());
    let builders: Vec<&Node> = builders.map(AsRef::as_ref).collect();
    let mut managers = builders.clone();
    managers.retain(|node| node.role == Role::Manager && node.status == NodeStatus::Ready);
    for builder in builders {
        if let Some(keeper) = next_after(&builder.id, &managers) {
            let images = assigned.entry(keeper.clone()).or_default();
            images.builders.insert(builder.id.clone());
        }
    }
    managers.retain(|node| has_room(node));
    let mut copies = BTreeMap::new();
    for image in unregistered(state) {
        for node in holders(state, &managers, &image) {
            copies.insert((node, image.id), image.platform);
        }
    }
    for ((node, id), platform) in copies {
        let (id, platform) = (id.to_owned(), platform.map(str::to_owned));
        let images = assigned.entry(node.clone()).or_default();
        images.copies.push(ImageCopy { id, platform });
    }
    assigned
}

/// Lists the images that would be lost with the nodes that have them. An image appears once for each use.
pub fn unregistered(state: &State) -> Vec<UnregisteredImage<'_>> {
    // A worker could claim any registry, and so obtain copies of its images.
    let managers = state
        .nodes
        .values()
        .filter(|node| node.role == Role::Manager);
    let own_registries: BTreeSet<&str> = managers
        .map(|node| node.description.registry.as_str())
        .collect();
    let mut images = Vec::new();
    for service in state.services.values() {
        if service.removal.is_some() || service.is_standalone() {
            continue;
        }
        let previous = service.rollout.previous;
        let previous = previous.and_then(|version| service.versions.get(&version));
        for spec in previous.into_iter().chain([&service.spec]) {
            for (name, pin) in spec.container.named_pins() {
                if pin.digest.is_some() && !own_registries.contains(registry_of(name)) {
                    continue;
                }
                let is_mounted = spec.container.pin.as_ref() != Some(pin);
                let platform = spec.container.platform.as_deref().filter(|_| !is_mounted);
                images.extend(
                    variants(pin, platform).map(|(id, platform)| UnregisteredImage {
                        name,
                        id,
                        platform,
                        service,
                        spec,
                    }),
                );
            }
        }
    }
    images
}

/// Returns each ID of an image with its platform. The node that takes over may have any of them.
fn variants<'a>(
    pin: &'a ImagePin,
    platform: Option<&'a str>,
) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    let is_known = pin.known_variants().any(|(_, id)| id == pin.id);
    let known = pin
        .known_variants()
        .map(|(platform, id)| (id, Some(platform)));
    known.chain((!is_known).then_some((pin.id.as_str(), platform)))
}

fn holders<'a>(
    state: &'a State,
    managers: &[&'a Node],
    image: &UnregisteredImage<'a>,
) -> BTreeSet<&'a NodeId> {
    let mut holders: BTreeSet<&NodeId> = managers.iter().map(|node| &node.id).collect();
    if holders.len() >= MIN_HOLDERS {
        return holders;
    }
    let tasks = state.service_tasks(&image.service.id);
    let running = tasks.filter_map(|task| state.nodes.get(task.node.as_ref()?));
    let all = state.nodes.values();
    let active = all.filter(|node| node.availability == Availability::Active);
    let candidates = running.chain(active);
    for node in candidates.filter(|node| has_room(node) && !violates_constraints(image.spec, node))
    {
        holders.insert(&node.id);
        if holders.len() == MIN_HOLDERS {
            break;
        }
    }
    holders
}

fn has_room(node: &Node) -> bool {
    node.status == NodeStatus::Ready && node.health.host.disk.is_none()
}

/// Returns the manager that follows a node, in the order of their IDs.
fn next_after<'a>(node: &NodeId, managers: &[&'a Node]) -> Option<&'a NodeId> {
    let ids = managers.iter().map(|manager| &manager.id);
    ids.filter(|id| *id != node)
        .min_by_key(|id| (*id < node, *id))
}
