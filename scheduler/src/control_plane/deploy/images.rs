//! Pins the images of a deployment, and records on the stack what their names resolved to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::container::ContainerSpec;
use wharfie_model::image::{ImagePin, ResolvedImage, mount_pin_key};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::stack::Stack;

use crate::control_plane::command::DeployOptions;
use crate::state::{Draft, State};

/// Adds the `pins` of a deployment to the images of its stack, and forgets the names that are no longer used.
pub(super) fn update(
    images: &mut BTreeMap<String, ResolvedImage>,
    draft: &Draft<'_>,
    stack: &Stack,
    pins: &BTreeMap<String, ImagePin>,
) {
    let resolved = (stack.services.values().flat_map(keys))
        .filter_map(|(pin_key, image_key)| Some((image_key, pins.get(&pin_key)?)));
    // Services with different pull policies may resolve a name differently: the new result takes
    // precedence.
    let changed: Vec<_> = resolved
        .filter(|(key, pin)| images.get(key).is_none_or(|known| !known.pin.covers(pin)))
        .collect();
    for (key, pin) in changed {
        let (pin, since) = (pin.clone(), draft.now);
        images.insert(key, ResolvedImage { pin, since });
    }
    let deployed = draft.state().stack_services(&stack.name);
    let specs = (deployed.map(|service| &*service.spec)).chain(stack.services.values());
    let used: BTreeSet<String> = specs.flat_map(keys).map(|(_, key)| key).collect();
    images.retain(|key, _| used.contains(key));
}

/// Returns two keys for each of a service's images: one into the deployment's pins, and one into
/// the stack's images.
fn keys(spec: &ServiceSpec) -> impl Iterator<Item = (String, String)> {
    let container = &spec.container;
    let mounted = container.mounted_images().map(|image| {
        let key = container.of_mounted_image(image).image_key();
        (mount_pin_key(&spec.name, image), key)
    });
    mounted.chain([(spec.name.clone(), container.image_key())])
}

/// Pins all images of a spec: its own and the mounted ones. An image keeps its `old` pin as long as
/// its name is unchanged and the deployment has not resolved it to a different image.
pub(super) fn pin(spec: &mut ServiceSpec, old: Option<&ServiceSpec>, options: &DeployOptions) {
    let (wanted, old) = (&spec.container, old.map(|old| &old.container));
    let same_name = old.filter(|old| old.image == wanted.image && old.platform == wanted.platform);
    let pinned = same_name.and_then(|old| old.pin.as_ref());
    let pin = choose_pin(pinned, options.pins.get(&spec.name));
    let mount_pins: BTreeMap<String, ImagePin> = (wanted.mounted_images())
        .filter_map(|image| {
            let pinned = old.and_then(|old| old.mount_pins.get(image));
            let resolved = options.pins.get(&mount_pin_key(&spec.name, image));
            // A definition deployed by a rollback carries its original pins.
            let resolved = resolved.or(wanted.mount_pins.get(image));
            Some((image.to_owned(), choose_pin(pinned, resolved)?))
        })
        .collect();
    if wanted.pin != pin || wanted.mount_pins != mount_pins {
        let container = Arc::make_mut(&mut spec.container);
        container.pin = pin;
        container.mount_pins = mount_pins;
    }
}

/// Returns the newly resolved image if it differs or has gained a platform, otherwise the pinned one.
fn choose_pin(pinned: Option<&ImagePin>, resolved: Option<&ImagePin>) -> Option<ImagePin> {
    match resolved {
        Some(resolved) if pinned.is_none_or(|pinned| !pinned.covers(resolved)) => {
            Some(resolved.clone())
        }
        Some(_) | None => pinned.cloned(),
    }
}

/// Returns whether the service's own image, or a mounted one, resolved to a different image than
/// before.
pub(super) fn differ(state: &State, service: &Service, wanted: &ContainerSpec) -> bool {
    image_differs(state, service, wanted.pin.as_ref())
        || mounted_image_differs(&service.spec.container, wanted)
}

/// Returns whether the resolved image differs. If no image is pinned, it is compared with the
/// images that the current version's containers report.
fn image_differs(state: &State, service: &Service, wanted: Option<&ImagePin>) -> bool {
    let Some(wanted) = wanted else {
        return false;
    };
    if let Some(pin) = &service.spec.container.pin {
        return !pin.is_same(wanted);
    }
    let mut running = state
        .service_tasks(&service.id)
        .filter(|task| task.version == service.version)
        .filter_map(|task| task.status.image_id.as_ref());
    running.any(|image| wanted.ids().all(|id| **image != *id))
}

/// Returns whether a mounted image resolved to a different image than before.
fn mounted_image_differs(old: &ContainerSpec, wanted: &ContainerSpec) -> bool {
    let mut pins = wanted.mount_pins.iter();
    pins.any(|(image, pin)| {
        old.mount_pins
            .get(image)
            .is_some_and(|old| !old.is_same(pin))
    })
}
