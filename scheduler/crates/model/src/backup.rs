//! The backup repository, the backup policy of a volume, and the results of its backups.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::Secret;
use super::id::NodeId;
use super::sha256::Sha256;
use super::time::Timestamp;

/// `x-wharfie.backup` of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BackupPolicy {
    /// The interval between two snapshots.
    pub every: Duration,
    pub keep: Retention,
    /// The interval between two trial restores.
    pub verify: Duration,
    /// A snapshot fails rather than pause the volume's containers for longer than this.
    pub max_pause: Duration,
}

impl Default for BackupPolicy {
    fn default() -> Self {
        Self {
            every: Duration::from_hours(24),
            keep: Retention {
                last: 12,
                hourly: 24,
                daily: 7,
                ..Retention::default()
            },
            verify: Duration::from_hours(24),
            max_pause: Duration::from_secs(10),
        }
    }
}

/// How many snapshots to keep, as with the `--keep-*` options of restic-forget(1). Periods are in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

/// Everything that restic needs to open a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepositoryAccess {
    /// In restic's notation, or `node:NAME`. A URL may contain a password.
    pub location: Secret,
    pub password: Secret,
    /// The ID of the key that the password opens, which saves trying the others.
    #[serde(default)]
    pub key: Option<String>,
    /// The credentials of the storage, such as `AWS_ACCESS_KEY_ID`.
    #[serde(default)]
    pub environment: BTreeMap<String, Secret>,
    /// Set by the manager for the location `node:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<RepositoryNode>,
}

/// The node that keeps the repository in its data root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RepositoryNode {
    pub id: NodeId,
    /// For workers, which do not know the other nodes.
    pub address: Option<SocketAddr>,
    /// The node serves only requests with this token.
    pub token: Secret,
}

impl RepositoryAccess {
    /// Returns the location without the user information of a URL.
    pub fn public_location(&self) -> String {
        let location = self.location.reveal();
        match location.split_once("://").zip(location.rsplit_once('@')) {
            Some(((scheme, _), (_, host))) => format!("{scheme}://***@{host}"),
            None => location.to_owned(),
        }
    }

    /// Returns the directory, if the location is a path.
    pub fn directory(&self) -> Option<&Path> {
        let location = self.location.reveal();
        let is_path = location.starts_with(['/', '.']) || !location.contains(':');
        (location.strip_prefix("local:"))
            .or(is_path.then_some(location))
            .map(Path::new)
    }
}

/// The cluster's backup repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// The ID in restic's `config` file.
    pub id: String,
    /// With a random password, which nodes get when they back up or restore a volume.
    pub access: RepositoryAccess,
    /// The user's passphrase. It encrypts the cluster's state once more, so workers never get it.
    pub passphrase: Secret,
    /// The backups of the cluster's state.
    pub status: BackupStatus,
}

impl Repository {
    /// Returns the ID that this cluster's snapshots have.
    pub fn cluster(&self) -> String {
        cluster_id(self.status.series)
    }

    /// Returns the access that a user has after the cluster is lost. Only managers may use it.
    pub fn user_access(&self) -> RepositoryAccess {
        RepositoryAccess {
            password: self.passphrase.clone(),
            key: None,
            ..self.access.clone()
        }
    }
}

/// Returns the ID of the cluster whose state has this series. A restored cluster has a new one, because the
/// original may still be alive. A single host has one too.
pub fn cluster_id(series: Timestamp) -> String {
    hex::encode(&Sha256::digest(series.as_nanos().to_be_bytes())[..6])
}

/// The results of the backups of a volume, or of the cluster's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// The time at which the data began. It tells its snapshots from those of earlier data with the
    /// same name, which are never deleted or restored automatically.
    pub series: Timestamp,
    /// After `cluster restore`: the series to restore from, until this one has a snapshot. The original
    /// cluster may still be alive, so the two must not share a series.
    pub inherited: Option<Timestamp>,
    /// After `cluster restore --at`: later snapshots of the inherited series are not wanted.
    pub inherited_until: Option<Timestamp>,
    /// The latest snapshot, with the time of its data.
    pub latest: Option<SnapshotMark>,
    /// The latest snapshot that has passed a trial restore, with the time of the trial.
    pub verified: Option<SnapshotMark>,
    /// The time of the first snapshot after a failed upload, whose data it may rely on. A trial restore is due until
    /// one of that snapshot, or of a later one, has passed.
    pub suspect_since: Option<Timestamp>,
    /// When a restore last replaced the data.
    pub restored_at: Option<Timestamp>,
    /// The ID of the snapshot that this restore has used, if it is in the repository.
    pub restored_from: Option<String>,
    /// The error of each step whose last attempt has failed.
    pub errors: BTreeMap<BackupStep, String>,
}

impl BackupStatus {
    pub fn new(series: Timestamp) -> Self {
        Self {
            series,
            ..Self::default()
        }
    }

    /// Returns the status in a cluster that is restored at this time.
    #[must_use]
    pub fn forked(&self, now: Timestamp) -> Self {
        let inherited = self
            .inherited
            .filter(|_| self.latest.is_none())
            .unwrap_or(self.series);
        Self {
            inherited: Some(inherited),
            inherited_until: self.inherited_until,
            restored_at: self.restored_at,
            restored_from: self.restored_from.clone(),
            ..Self::new(now)
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMark {
    pub id: String,
    pub at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupStep {
    Snapshot,
    Verify,
    Prune,
    Restore,
}

/// A snapshot in the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Snapshot {
    /// restic's short ID.
    pub id: String,
    pub at: Timestamp,
    /// The name of the node that has taken it.
    pub node: String,
    /// The series of each volume, or of [`CLUSTER_STATE`].
    pub contents: BTreeMap<String, Timestamp>,
    /// The ID of the cluster that has taken it.
    #[serde(default)]
    pub cluster: String,
    /// The size of the files of each volume, in bytes.
    #[serde(default)]
    pub sizes: BTreeMap<String, u64>,
}

/// A snapshot of volumes that is to be taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeBackup {
    /// The ID of the repository.
    pub repository: String,
    /// The series of each volume.
    pub contents: BTreeMap<String, Timestamp>,
    /// The node that has the volumes.
    pub node: NodeId,
    pub trigger: BackupTrigger,
}

impl VolumeBackup {
    pub fn volumes(&self) -> Vec<String> {
        self.contents.keys().cloned().collect()
    }

    /// Returns whether the backup has any of these volumes.
    pub fn has_any<'a>(&self, volumes: impl IntoIterator<Item = &'a String>) -> bool {
        let mut volumes = volumes.into_iter();
        volumes.any(|name| self.contents.contains_key(name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupTrigger {
    /// `volume snapshot`
    User,
    /// [`BackupPolicy::every`]
    Schedule,
}

/// All snapshots in a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotList {
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The IDs of the snapshots whose files cannot be read. Any of them may be the latest one of any volume.
    pub unreadable: Vec<String>,
}

/// A copy of a volume on its own node, from before an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LocalSnapshot {
    pub node: NodeId,
    /// Also identifies the copy.
    pub at: Timestamp,
}

/// Stands for the cluster's state where a volume's name is expected. No volume can have this name.
pub const CLUSTER_STATE: &str = "_cluster";
