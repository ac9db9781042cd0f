//! The backup repository, and snapshots of volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::backup::{RepositoryAccess, Snapshot};
use wharfie_model::time::Timestamp;

use super::host::ContainerHooks;

/// `GET /x/repository`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepositoryView {
    pub id: String,
    /// The ID that this cluster's snapshots have.
    #[serde(default)]
    pub cluster: String,
    /// Without credentials.
    pub location: String,
    /// The names of the variables that restic gets.
    pub environment: Vec<String>,
    /// When the cluster's state was last backed up, in RFC 3339.
    pub state_saved_at: Option<String>,
    pub warnings: Vec<String>,
}

/// `POST /x/snapshots/restore`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestoreRequest {
    pub volumes: Vec<String>,
    /// `latest`, a snapshot ID, an RFC 3339 time, or an age. Without it: the latest snapshot of the
    /// volume's current data, never one of an earlier volume with its name.
    pub at: Option<String>,
    /// Another volume that gets the data.
    pub into: Option<String>,
    /// Confirms that the host with the volumes is off.
    pub fence: bool,
    /// Allows replacing data that is available.
    pub overwrite: bool,
    /// Only describe the restore.
    pub preview: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoredVolume {
    /// The volume that gets the data.
    pub volume: String,
    pub node: String,
    /// The ID in the repository; `None` for a local snapshot.
    pub snapshot: Option<String>,
    /// The time of the snapshot.
    pub at: Timestamp,
    /// Whether the restore deletes data.
    pub overwrites: bool,
    /// Volumes with a common writer that are not restored.
    pub left_out: Vec<String>,
    /// Other snapshots that the user may have meant.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// `POST /x/stacks/{name}/restore`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DataRollbackRequest {
    /// The deployment whose data to restore; by default, the one that `rollback` returns to.
    pub to: Option<u64>,
    /// Only describe the restore.
    pub preview: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DataRollback {
    pub deployment: u64,
    pub volumes: Vec<RestoredVolume>,
    /// The services that have been started, if the earlier deployment has them. Empty in a preview.
    pub services: BTreeSet<String>,
    /// A revision of the state that contains the rollback.
    pub revision: u64,
}

/// `POST /x/host/snapshots`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TakeRequest {
    /// The series of each volume.
    pub contents: BTreeMap<String, Timestamp>,
    /// The manager's time. The node's own clock is not used.
    pub now: Timestamp,
    pub hooks: Vec<ContainerHooks>,
    pub max_pause: Duration,
    pub destination: Destination,
    /// The node's name in the cluster.
    #[serde(default)]
    pub node: String,
}

/// The response to a [`TakeRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Taken {
    Complete(Snapshot),
    /// restic has stored only what it could read. The manager deletes the snapshot, which a worker may not do.
    Partial {
        id: String,
        problem: String,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    Repository {
        id: String,
        access: RepositoryAccess,
        /// The cluster's ID.
        #[serde(default)]
        cluster: String,
        /// The previous snapshot. Without one, restic reads all files.
        #[serde(default)]
        parent: Option<String>,
    },
    /// The node keeps the copy, and deletes all earlier ones but these.
    Local { keep: BTreeSet<Timestamp> },
}

/// A line of the request `POST /x/host/snapshots/restore`. Each gets a line with `null` or an error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// Puts the data next to the volume.
    Fetch { volume: String, source: Source },
    /// Replaces the data of all fetched volumes.
    Install,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Repository {
        access: Box<RepositoryAccess>,
        snapshot: String,
        name: String,
    },
    Local(Timestamp),
}
