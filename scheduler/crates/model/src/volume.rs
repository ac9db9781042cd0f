//! Named volumes. A volume belongs to the node with its data; the scheduler places its users there.
//! A [shared](VolumeSpec::is_shared) volume belongs to no node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::backup::{BackupPolicy, BackupStatus};
use super::copies::Copies;
use super::id::NodeId;
use super::lease::Leases;
use super::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct VolumeSpec {
    /// Final name, e.g. `shop_data`.
    pub name: String,
    /// `local`, or the name of a plugin.
    pub driver: String,
    /// `type`, `o` and `device` as for mount(8).
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Not managed by this stack: it must exist, and `down -v` keeps it.
    pub external: bool,
    /// `x-wharfie.shared`, or a plugin with global scope. See [`Self::is_shared`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<BackupPolicy>>,
    /// `x-wharfie: {snapshot: before-update}`
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snapshot_before_update: bool,
    /// The volume whose directory the node renames to create this one: to set data aside after
    /// a restore on another node, or to take it back. Cleared when the node reports the new name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside_from: Option<String>,
    /// Whether the volume only stands for a bind mount with `backup`, whose source is its `device`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_bind: bool,
}

impl VolumeSpec {
    /// Returns whether the volume has no plugin and no driver options. Its data is then in the volume's
    /// own directory, and wharfie may copy, replace and delete it.
    pub fn is_plain(&self) -> bool {
        self.driver_opts.is_empty() && self.plugin().is_none()
    }

    /// Returns the name of the volume plugin, or `None` for the `local` driver.
    pub fn plugin(&self) -> Option<&str> {
        Some(self.driver.as_str()).filter(|driver| !matches!(*driver, "" | "local"))
    }

    /// Returns the source of the bind mount that the volume [stands for](Self::is_for_bind).
    pub fn bind_source(&self) -> Option<&str> {
        self.host_device().filter(|_| self.is_for_bind)
    }

    /// Returns whether both definitions lead to the same files.
    pub fn has_same_storage(&self, other: &Self) -> bool {
        self.plugin() == other.plugin() && self.driver_opts == other.driver_opts
    }

    /// Returns an option of the `local` driver. A plugin gives its options their own meanings.
    fn mount_option(&self, name: &str) -> Option<&String> {
        self.driver_opts
            .get(name)
            .filter(|_| self.plugin().is_none())
    }

    /// Returns whether every node can mount the same files.
    pub fn is_shared(&self) -> bool {
        let kind = self.mount_option("type").map(String::as_str);
        self.shared
            || matches!(
                kind,
                Some("nfs" | "nfs4" | "cifs" | "smb3" | "ceph" | "glusterfs")
            )
    }

    /// Returns whether the volume loses its files when its last container stops.
    pub fn is_in_memory(&self) -> bool {
        let kind = self.mount_option("type");
        kind.is_some_and(|kind| matches!(kind.as_str(), "tmpfs" | "ramfs" | "hugetlbfs"))
    }

    /// Returns the host directory or block device that `driver_opts` mount, or `None` for plain
    /// volumes, shared volumes and tmpfs.
    pub fn host_device(&self) -> Option<&str> {
        let device = self.mount_option("device").filter(|_| !self.is_shared())?;
        // `//server/share` is a CIFS export.
        (device.starts_with('/') && !device.starts_with("//")).then_some(device)
    }
}

/// Returns whether this is a name generated for an unnamed volume: 64 hexadecimal digits, as in
/// Docker.
pub fn is_generated_name(name: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    name.len() == 64 && name.bytes().all(is_digit)
}

/// A named volume in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    pub spec: VolumeSpec,
    pub stack: Option<String>,
    pub copies: Copies,
    /// See [`Self::backup_status`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// Set while the volume's data is being copied. Containers that use the volume are stopped
    /// meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<VolumeCopy>,
    /// The addresses of the removed containers that wrote to it: the data may refer to them.
    #[serde(default, skip_serializing_if = "Leases::is_empty")]
    pub leases: Leases,
    /// When a restore last replaced data that no node had anymore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_loss_at: Option<Timestamp>,
    /// Whether this is an anonymous volume that containers mount by name. The row is removed with
    /// the last of those containers; the data is kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_anonymous: bool,
    /// Whether the row only stands for an anonymous volume or a host directory that is being moved. It is not
    /// listed, and no node creates anything for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_move: bool,
    /// Whether a user has removed the volume. The row is removed when the node reports that the
    /// data is deleted.
    pub removing: bool,
    pub created_at: Timestamp,
}

/// A copy of a volume's data that a manager is making.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// Chosen by the manager that makes the copy.
    pub id: String,
    /// The destination node; `None` for a backup.
    pub to: Option<NodeId>,
    /// Whether the copy created the volume. If the data never arrives, the volume is removed again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub makes_volume: bool,
    /// A stack whose services all stop for the copy, even if they do not mount the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// A copy from or to a client's file fails unless the manager renews it by this time. The copy of an
    /// [operation](crate::operation) ends with that operation instead.
    pub expires: Option<Timestamp>,
}

impl Volume {
    /// Creates a volume that is not on any node yet.
    pub fn new(spec: VolumeSpec, stack: Option<String>, created_at: Timestamp) -> Self {
        Self {
            spec,
            stack,
            copies: Copies::default(),
            backups: None,
            copy: None,
            leases: Leases::default(),
            replaced_loss_at: None,
            is_anonymous: false,
            is_for_move: false,
            removing: false,
            created_at,
        }
    }

    pub fn backup_status(&self) -> BackupStatus {
        (self.backups.clone()).unwrap_or_else(|| BackupStatus::new(self.created_at))
    }

    /// Returns the node with the data. It is chosen when the first task that uses the volume is placed.
    pub fn node(&self) -> Option<&NodeId> {
        self.copies.primary()
    }

    /// Returns the node that is receiving a copy.
    pub fn copy_target(&self) -> Option<&NodeId> {
        self.copy.as_ref()?.to.as_ref()
    }
}
