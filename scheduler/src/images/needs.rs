//! The one rule for the images that a container, a service or a rollback needs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wharfie_model::image::RetiredImage;

use crate::state::State;

/// What the cluster refers to, and what it has outlived.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Needs {
    /// The IDs and registry digests of images.
    pub digests: BTreeSet<String>,
    /// The names that no deployment has resolved, as the user wrote them.
    pub names: BTreeSet<String>,
    /// An image may be retired in one stack and still be needed in another, or by a container.
    pub retired: Vec<RetiredImage>,
}

/// Collects the images of all containers, all versions of services, and all deployments in the history.
pub fn needs(state: &State) -> Needs {
    let services = state.services.values();
    let versions = services.flat_map(|service| service.versions.values().chain([&service.spec]));
    let deployments = state.deployments.values();
    let history = deployments.flat_map(|deployment| deployment.definition.services.values());
    let resolved = state
        .stacks
        .values()
        .flat_map(|stack| stack.images.values());
    let mut pins = Vec::from_iter(resolved.map(|image| &image.pin));
    let mut names = BTreeSet::new();
    for spec in history.chain(versions.map(AsRef::as_ref)) {
        let container = &spec.container;
        pins.extend(container.pins());
        let mounted = container.mounted_images();
        names.extend(mounted.filter(|name| !container.mount_pins.contains_key(*name)));
        names.extend(container.pin.is_none().then_some(container.image.as_str()));
    }
    let pinned = pins
        .iter()
        .flat_map(|pin| pin.ids().chain(pin.digest.as_deref()));
    let tasks = state.tasks.values();
    let running = tasks.filter_map(|task| task.status.image_id.as_deref());
    let digests: BTreeSet<&str> = pinned.chain(running).collect();
    let retired = state
        .stacks
        .values()
        .flat_map(|stack| &stack.retired_images);
    Needs {
        digests: digests.into_iter().map(str::to_owned).collect(),
        names: names.into_iter().map(str::to_owned).collect(),
        retired: retired.cloned().collect(),
    }
}
