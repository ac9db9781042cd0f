//! Named volumes. A volume belongs to the node with its data; the scheduler places its users there.
//! A [shared](VolumeSpec::is_shared) volume belongs to no node.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::backup::{BackupPolicy, BackupStatus};
use super::id::NodeId;
use super::lease::Leases;
use super::time::Timestamp;

/// Begins the error of a node that cannot use shared storage or a volume plugin.
pub const STORAGE_UNAVAILABLE: &str = "the storage is unavailable";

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
    /// The volume whose directory the node renames to create this one, after that volume was
    /// restored on another node. Cleared when the node reports the new name.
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
    /// The node with the data; set when the first task that uses the volume is placed.
    pub node: Option<NodeId>,
    /// Until the volume has a node: the nodes that had its [device](VolumeSpec::host_device) at the
    /// last deployment. Empty means any node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub candidates: BTreeSet<NodeId>,
    /// Other nodes with their own data under this name, for services with a container on each node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub also_on: BTreeSet<NodeId>,
    /// The subset of `also_on` where no container has ever had write access.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unwritten_on: BTreeSet<NodeId>,
    /// The nodes that have a mount point for a shared volume. None of them has its data.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub mounted_on: BTreeSet<NodeId>,
    /// See [`Self::backup_status`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// Whether only global services have used it, so that `node` is no different from the others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_global_only: bool,
    /// Set while the volume's data is being copied. Containers that use the volume are stopped
    /// meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<VolumeCopy>,
    /// The node that the volume was on before it moved. Its copy is kept until the containers are
    /// placed on the new node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<NodeId>,
    /// Nodes that must delete a copy that is no longer used, or was never completed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub obsolete_on: BTreeSet<NodeId>,
    /// The addresses of the removed containers that wrote to it: the data may refer to them.
    #[serde(default, skip_serializing_if = "Leases::is_empty")]
    pub leases: Leases,
    /// Whether the volume's node has reported it. If the volume goes missing there afterwards, it
    /// is lost, and is not recreated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_created: bool,
    /// The name of the node with which the volume's data was lost. Its containers wait until a user
    /// recovers or discards it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_on: Option<String>,
    /// When a restore last replaced data that no node had anymore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_loss_at: Option<Timestamp>,
    /// Nodes with a volume of this name that the cluster does not use. Only a user overwrites or adopts such a copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found_on: BTreeSet<NodeId>,
    /// The subset of `found_on` whose copies this cluster has used before. They are deleted with
    /// the volume.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub former_nodes: BTreeSet<NodeId>,
    /// Whether this is an anonymous volume that containers mount by name. The row is removed with
    /// the last of those containers; the data is kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_anonymous: bool,
    /// Whether a user has removed the volume. The row is removed when the node reports that the
    /// data is deleted.
    pub removing: bool,
    pub created_at: Timestamp,
}

/// A copy of a volume's data that a manager is making.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// Chosen by the manager that makes the copy.
    pub id: String,
    /// The destination node; `None` for a backup.
    pub to: Option<NodeId>,
    /// Whether the copy created the volume. If the data never arrives, the volume is removed again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub makes_volume: bool,
    /// The copy fails unless the manager renews it by this time.
    pub expires: Timestamp,
}

impl Volume {
    /// Creates a volume that is not on any node yet.
    pub fn new(spec: VolumeSpec, stack: Option<String>, created_at: Timestamp) -> Self {
        Self {
            spec,
            stack,
            node: None,
            candidates: BTreeSet::new(),
            also_on: BTreeSet::new(),
            unwritten_on: BTreeSet::new(),
            mounted_on: BTreeSet::new(),
            backups: None,
            is_global_only: false,
            copy: None,
            moved_from: None,
            obsolete_on: BTreeSet::new(),
            leases: Leases::default(),
            is_created: false,
            lost_on: None,
            replaced_loss_at: None,
            found_on: BTreeSet::new(),
            former_nodes: BTreeSet::new(),
            is_anonymous: false,
            removing: false,
            created_at,
        }
    }

    pub fn backup_status(&self) -> BackupStatus {
        (self.backups.clone()).unwrap_or_else(|| BackupStatus::new(self.created_at))
    }

    /// Detaches a shared volume from the nodes that it had while it counted as local.
    pub fn release_nodes(&mut self) {
        self.mounted_on.extend(self.node.take());
        self.mounted_on.append(&mut self.also_on);
        self.unwritten_on.clear();
        self.candidates.clear();
        self.lost_on = None;
    }

    /// Returns the nodes that hold the volume's data.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.node.iter().chain(&self.also_on)
    }

    /// Returns the nodes that hold the volume's data, plus the nodes with copies that are no longer
    /// used, or with a mount point.
    pub fn nodes_with_copies(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes()
            .chain(&self.moved_from)
            .chain(&self.obsolete_on)
            .chain(&self.mounted_on)
    }

    /// Returns whether the cluster has put a copy on the node, or is doing so.
    pub fn is_expected_on(&self, node: &NodeId) -> bool {
        let target = self.copy.as_ref().and_then(|copy| copy.to.as_ref());
        let mut nodes = self.nodes_with_copies().chain(target);
        nodes.any(|known| known == node)
    }

    /// Returns whether nodes other than `node` may have data of their own.
    pub fn has_several_copies(&self) -> bool {
        (self.also_on.iter()).any(|node| self.is_global_only || !self.unwritten_on.contains(node))
    }

    /// Makes a node's copy the volume's data.
    pub fn set_node(&mut self, node: &NodeId) {
        self.forget_unused_copy(node);
        self.also_on.remove(node);
        self.unwritten_on.remove(node);
        self.candidates.clear();
        self.lost_on = None;
        self.node = Some(node.clone());
    }

    /// Adds a node on which a global service mounts the volume. Its copy never takes the place of
    /// another service's lost data.
    pub fn add_node(&mut self, node: &NodeId) {
        if self.node.is_none() && (self.lost_on.is_none() || self.is_global_only) {
            self.set_node(node);
            self.is_global_only = true;
        } else if !self.nodes().any(|known| known == node) {
            if self.spec.is_plain() && !self.found_on.contains(node) {
                self.unwritten_on.insert(node.clone());
            }
            self.forget_unused_copy(node);
            self.also_on.insert(node.clone());
        }
    }

    /// Records a copy that this cluster does not use any more, but keeps until the volume is removed.
    pub fn keep_former_copy(&mut self, node: NodeId) {
        self.found_on.insert(node.clone());
        self.former_nodes.insert(node);
    }

    /// Turns the copies that global services have left on other nodes into former copies.
    pub fn give_up_other_copies(&mut self) {
        self.unwritten_on.clear();
        for node in std::mem::take(&mut self.also_on) {
            self.keep_former_copy(node);
        }
    }

    pub fn forget_unused_copy(&mut self, node: &NodeId) {
        self.found_on.remove(node);
        self.former_nodes.remove(node);
    }

    /// Forgets a node whose data is gone.
    pub fn remove_node(&mut self, node: &NodeId) {
        self.also_on.remove(node);
        self.unwritten_on.remove(node);
        self.obsolete_on.remove(node);
        self.mounted_on.remove(node);
        self.forget_unused_copy(node);
        if self.moved_from.as_ref() == Some(node) {
            self.moved_from = None;
        }
        if self.node.as_ref() == Some(node) {
            self.node = None;
            self.is_created = false;
        }
    }
}
