//! What the Engine API does not tell about containers: details that only their hosts know, and unclean stops.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::container::{ContainerDefaults, Mount};
use wharfie_model::execution::ExecutionParameters;
use wharfie_model::task::ProbeResult;
use wharfie_model::unclean_stop::UncleanStop;

/// The response of `GET /x/unclean-stops`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UncleanStops {
    /// The revision of the state, for `since` in the next request.
    pub revision: u64,
    /// The stops after the revision `since`, oldest first. Empty without that parameter.
    pub stops: Vec<UncleanStop>,
}

/// The details of a container that are not in the cluster's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ContainerDetails {
    pub freezer: FreezerState,
    /// Whether a backup has paused the container, and will resume it.
    pub is_paused_for_copy: bool,
    /// `None` if the image has been removed.
    pub image: Option<ImageDetails>,
    /// The container's directory; empty if it does not exist yet.
    pub directory: String,
    /// The directory with the files that the container has changed.
    pub writable_layer: String,
    pub log_path: String,
    /// Names of anonymous volumes by target.
    pub anonymous_volumes: BTreeMap<String, String>,
    /// The mounts from `volumes_from`. Anonymous volumes appear under their generated names.
    pub borrowed_mounts: Vec<Mount>,
    /// Data directories of the container's volumes, by volume name.
    pub volume_paths: BTreeMap<String, String>,
    /// IDs of the exec instances that have not exited.
    pub execs: Vec<String>,
    /// The latest results of the health check.
    pub probes: Vec<ProbeResult>,
    /// Bytes written to the root file system; only if the request has the `size` parameter.
    pub written_bytes: u64,
    /// The host's defaults for container settings.
    pub defaults: ContainerDefaults,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ImageDetails {
    pub id: String,
    pub defaults: ExecutionParameters,
    /// Total unpacked size of all layers, in bytes.
    pub size: u64,
}

/// The state of a container's cgroup freezer, known only to its host. Docker calls a frozen container
/// paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum FreezerState {
    #[default]
    Thawed,
    Frozen,
}

impl ContainerDetails {
    /// Returns the freezer state that clients see. A pause for a copy is hidden, because Traefik drops a paused
    /// container, and does not add it again when the pause ends.
    pub fn shown_freezer(&self) -> FreezerState {
        if self.is_paused_for_copy {
            FreezerState::Thawed
        } else {
            self.freezer
        }
    }
}
