//! The input from which a container is described.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::state::State;
use wharfie_api_types::docker::config::CreateBody;
use wharfie_api_types::x::container::ContainerDetails;
use wharfie_model::container::ContainerSpec;
use wharfie_model::time::Timestamp;

use crate::docker::lookup::ContainerRef;
use crate::docker::phase::Phase;
use crate::docker::ports;

/// All information about one container.
pub(crate) struct View<'a> {
    pub(crate) state: &'a State,
    pub(crate) container: &'a ContainerRef,
    pub(crate) details: &'a ContainerDetails,
    /// See [`labels`](super::labels).
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) phase: Phase,
    pub(crate) now: Timestamp,
}

/// Returns the request that created the container, or `None` if a stack created it.
pub(super) fn create_request(view: &View<'_>) -> Option<CreateBody> {
    CreateBody::from_record(container_spec(view).requested.as_deref()?)
}

pub(super) fn container_spec<'a>(view: &View<'a>) -> &'a ContainerSpec {
    &view.container.definition
}

/// Returns the ports that the container or its image exposes or publishes, such as `80/tcp`.
pub(super) fn exposed_ports(view: &View<'_>) -> BTreeSet<String> {
    let spec = container_spec(view);
    let of_image = (view.details.image.iter()).flat_map(|image| &image.defaults.exposed_ports);
    let exposed = spec.expose.iter().chain(of_image).cloned();
    exposed.chain(spec.ports.iter().map(ports::key)).collect()
}
