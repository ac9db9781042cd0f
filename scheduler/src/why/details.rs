//! Where a service is reached and where it keeps its data, for display.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::container::{Mount, MountSource, PublishedPort};
use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use crate::backups;
use crate::reconcile::volume_copies;
use crate::state::State;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServiceDetails {
    /// One for each route of the HTTP ingress.
    pub urls: Vec<String>,
    /// Published ports, as for `docker run -p`.
    pub ports: Vec<String>,
    /// As for `docker run -v`.
    pub mounts: Vec<String>,
    /// The time of the latest snapshot of each volume with `backup`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub backups: BTreeMap<String, Option<Timestamp>>,
}

impl ServiceDetails {
    pub(super) fn of(state: &State, service: &Service) -> Self {
        let spec = &service.spec;
        let is_mounted = |name: &str| {
            state
                .service_tasks(&service.id)
                .any(|task| volume_copies::mounts(state, task, name))
        };
        let volumes = backups::scheduled(state)
            .into_iter()
            .filter(|(name, _)| is_mounted(name));
        let ports = spec.container.ports.iter();
        Self {
            urls: spec.routes.iter().map(HttpRoute::url).collect(),
            ports: ports.map(PublishedPort::key).collect(),
            mounts: spec.container.mounts.iter().map(mount).collect(),
            backups: volumes
                .map(|(name, (_, status))| (name.to_owned(), status.latest.map(|it| it.at)))
                .collect(),
        }
    }
}

fn mount(mount: &Mount) -> String {
    let source = match &mount.source {
        MountSource::Volume { name, .. } => name,
        MountSource::Bind { path, .. } => path,
        MountSource::Image { image, .. } => image,
        MountSource::Anonymous { .. } => "(anonymous)",
        MountSource::Tmpfs { .. } => "(tmpfs)",
    };
    let mode = if mount.read_only { ":ro" } else { "" };
    format!("{source}:{}{mode}", mount.target)
}
