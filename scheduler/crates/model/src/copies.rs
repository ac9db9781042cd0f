//! The record of where a piece of data is. Each node has one [kind](CopyKind) of copy, or none.
//!
//! ```text
//!        place            confirm           move_to                release_predecessor
//! none ────────► Expected ───────► Primary ────────► Predecessor ─────────────────────► Obsolete ─► none
//!  │                                ▲   │                 │ lose                           ▲
//!  │ observe                  adopt │   │ adopt elsewhere ▼                                │ delete_former
//!  └───────► Foreign ───────────────┴───┴─────────────► Former ────────────────────────────┘
//! ```
//!
//! The fields are private, so these transitions are the only changes. They keep two rules: at most one
//! copy is the primary one, and none becomes obsolete while it is in use or is not the cluster's own.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::id::NodeId;
use super::time::Timestamp;

/// What a node has under the name of a piece of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyKind {
    /// The primary copy, which has not been seen on its node yet. The node creates it.
    Expected { since: Timestamp },
    /// The data. If it goes missing, it is lost, and is not created again.
    Primary,
    /// The separate data of a service with a container on each node. It is written unless it was new,
    /// and no container has had write access since.
    Own { is_written: bool },
    /// Where shared storage is mounted. It has no data.
    MountPoint,
    /// The source of a move. It is kept until the containers are placed on the new node.
    Predecessor,
    /// Data that this cluster no longer uses. It is deleted with the volume.
    Former,
    /// Data that this cluster has never used. Only a user overwrites or adopts it.
    Foreign,
    /// A copy that has a successor, or was never completed. Its node deletes it.
    Obsolete,
}

impl CopyKind {
    pub fn is_primary(self) -> bool {
        matches!(self, Self::Expected { .. } | Self::Primary)
    }

    /// Returns whether containers on the node keep their data in it.
    pub fn is_in_use(self) -> bool {
        self.is_primary() || self.is_own()
    }

    /// Returns whether the node provides it to containers. It then deletes it when a user removes the volume.
    pub fn is_assigned(self) -> bool {
        self.is_in_use() || self == Self::MountPoint
    }

    pub fn is_own(self) -> bool {
        matches!(self, Self::Own { .. })
    }

    /// Returns whether it is to be deleted, now or after a move.
    pub fn is_doomed(self) -> bool {
        matches!(self, Self::Predecessor | Self::Obsolete)
    }

    /// Returns whether it is data that is kept for a user to decide about.
    pub fn is_unused(self) -> bool {
        matches!(self, Self::Former | Self::Foreign)
    }
}

/// The copies of a piece of data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Copies {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    by_node: BTreeMap<NodeId, CopyKind>,
    /// Only set while there is no primary copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    vacancy: Option<Vacancy>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_global_only: bool,
}

/// Where the containers that use a piece of data can run: see [`Copies::location`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// Containers write to the data on this node.
    Node(NodeId),
    /// These nodes had files at the path during the last deployment, and no container has written
    /// to them.
    AnyOf(BTreeSet<NodeId>),
    /// The data was on the node with this name. Its containers wait until a user recovers or
    /// discards it.
    Lost(String),
}

/// What limits the node of the next primary copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Vacancy {
    /// The nodes that suited at the last deployment, because of their files at a host path. That says
    /// nothing about their copies, so they may have any kind.
    Candidates(BTreeSet<NodeId>),
    /// The name of the node with which the data was lost.
    Lost(String),
}

impl From<Location> for Copies {
    fn from(location: Location) -> Self {
        let mut copies = Self::default();
        match location {
            Location::Node(node) => copies.adopt(&node),
            Location::AnyOf(nodes) => copies.limit_to(nodes),
            Location::Lost(node) => copies.vacancy = Some(Vacancy::Lost(node)),
        }
        copies
    }
}

impl Copies {
    /// Returns the record of data that a node is to create.
    pub fn expected_on(node: &NodeId, now: Timestamp) -> Self {
        let mut copies = Self::default();
        copies.place(node, now);
        copies
    }

    pub fn on(&self, node: &NodeId) -> Option<CopyKind> {
        self.by_node.get(node).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, CopyKind)> {
        self.by_node.iter().map(|(node, kind)| (node, *kind))
    }

    /// Returns the nodes whose copies match.
    pub fn nodes(&self, is_match: impl Fn(CopyKind) -> bool) -> impl Iterator<Item = &NodeId> {
        self.iter()
            .filter_map(move |(node, kind)| is_match(kind).then_some(node))
    }

    /// Returns whether any copy matches.
    pub fn any(&self, is_match: impl Fn(CopyKind) -> bool) -> bool {
        self.nodes(is_match).next().is_some()
    }

    /// Returns the node with the primary copy.
    pub fn primary(&self) -> Option<&NodeId> {
        self.nodes(CopyKind::is_primary).next()
    }

    pub fn mount_points(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes(|kind| kind == CopyKind::MountPoint)
    }

    /// Returns the nodes on which the cluster keeps or deletes something.
    pub fn managed(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes(|kind| !kind.is_unused())
    }

    pub fn is_in_use_on(&self, node: &NodeId) -> bool {
        self.on(node).is_some_and(CopyKind::is_in_use)
    }

    pub fn is_own_on(&self, node: &NodeId) -> bool {
        self.on(node).is_some_and(CopyKind::is_own)
    }

    pub fn is_unused_on(&self, node: &NodeId) -> bool {
        self.on(node).is_some_and(CopyKind::is_unused)
    }

    pub fn is_obsolete_on(&self, node: &NodeId) -> bool {
        self.on(node) == Some(CopyKind::Obsolete)
    }

    /// Returns whether the primary copy has been seen on its node.
    pub fn is_created(&self) -> bool {
        self.any(|kind| kind == CopyKind::Primary)
    }

    /// Returns whether only global services have used the data, so that the primary copy is no
    /// different from the others.
    pub fn is_global_only(&self) -> bool {
        self.is_global_only
    }

    /// Returns whether nodes without the primary copy may have data of their own.
    pub fn has_several(&self) -> bool {
        self.any(|kind| {
            matches!(kind, CopyKind::Own { is_written } if is_written || self.is_global_only)
        })
    }

    /// Returns the name of the node with which the data was lost.
    pub fn lost_on(&self) -> Option<&str> {
        match self.vacancy.as_ref()? {
            Vacancy::Lost(node) => Some(node),
            Vacancy::Candidates(_) => None,
        }
    }

    pub fn is_lost(&self) -> bool {
        self.lost_on().is_some()
    }

    /// Returns whether the data has a node, or was lost with it. Otherwise its next container decides.
    pub fn is_bound(&self) -> bool {
        self.primary().is_some() || self.is_lost()
    }

    /// Returns since when the primary copy has been waiting to be created.
    pub fn expected_since(&self) -> Option<Timestamp> {
        self.iter().find_map(|(_, kind)| match kind {
            CopyKind::Expected { since } => Some(since),
            _ => None,
        })
    }

    /// Returns where the containers that use the data can run. `None` means anywhere.
    pub fn location(&self) -> Option<Location> {
        match self.vacancy.clone() {
            Some(Vacancy::Candidates(nodes)) => Some(Location::AnyOf(nodes)),
            Some(Vacancy::Lost(node)) => Some(Location::Lost(node)),
            None => self.primary().cloned().map(Location::Node),
        }
    }
}

/// The transitions.
impl Copies {
    /// Limits the node of data that has none and is not lost. An empty set lifts the limit.
    pub fn limit_to(&mut self, candidates: BTreeSet<NodeId>) {
        if !self.is_bound() {
            self.vacancy = (!candidates.is_empty()).then_some(Vacancy::Candidates(candidates));
        }
    }

    /// Gives data that has no node to this one.
    pub fn place(&mut self, node: &NodeId, now: Timestamp) {
        if self.primary().is_none() {
            self.set_primary(node, CopyKind::Expected { since: now });
        }
    }

    /// Records that a service which is not global depends on the primary copy.
    pub fn claim(&mut self) {
        self.is_global_only = false;
    }

    /// Adds a node on which a global service mounts the data. Its copy never takes the place of another
    /// service's lost data. `starts_empty` tells whether a new copy has no files.
    pub fn add_own(&mut self, node: &NodeId, starts_empty: bool, now: Timestamp) {
        let known = self.on(node);
        if self.primary().is_none() && (!self.is_lost() || self.is_global_only) {
            self.place(node, now);
            self.is_global_only = true;
        } else if self.is_free(node) {
            let is_written = known.is_some() || !starts_empty;
            self.set(node, CopyKind::Own { is_written });
        }
    }

    /// Records that a container on the node has write access.
    pub fn record_writer(&mut self, node: &NodeId) {
        if self.is_own_on(node) {
            self.set(node, CopyKind::Own { is_written: true });
        }
    }

    pub fn add_mount_point(&mut self, node: &NodeId) {
        if self.is_free(node) {
            self.set(node, CopyKind::MountPoint);
        }
    }

    /// Detaches data that has turned out to be shared from its nodes.
    pub fn share(&mut self) {
        self.replace(CopyKind::is_in_use, CopyKind::MountPoint);
        self.vacancy = None;
    }

    /// Records that the primary copy has been seen on its node.
    pub fn confirm(&mut self) {
        self.replace(CopyKind::is_primary, CopyKind::Primary);
    }

    /// Lets the node of the primary copy create it again.
    pub fn expect_again(&mut self, now: Timestamp) {
        let is_created = |kind| kind == CopyKind::Primary;
        self.replace(is_created, CopyKind::Expected { since: now });
    }

    /// Records whether a node has something that the cluster has not put there.
    pub fn observe(&mut self, node: &NodeId, is_present: bool) {
        if is_present {
            self.by_node
                .entry(node.clone())
                .or_insert(CopyKind::Foreign);
        } else if self.is_unused_on(node) {
            self.forget(node);
        }
    }

    /// Makes a node's complete copy the primary one. If the containers have been unplaced since an
    /// earlier move, the source of that move is no longer needed.
    pub fn move_to(&mut self, node: &NodeId, now: Timestamp) {
        self.release_predecessor();
        self.replace(CopyKind::is_primary, CopyKind::Predecessor);
        self.place(node, now);
    }

    pub fn release_predecessor(&mut self) {
        self.replace(|kind| kind == CopyKind::Predecessor, CopyKind::Obsolete);
    }

    /// Has a node delete an unfinished copy, unless it had something under the name before.
    pub fn abort_transfer(&mut self, to: &NodeId) {
        self.by_node.entry(to.clone()).or_insert(CopyKind::Obsolete);
    }

    /// Makes the files that a node has the primary copy. The previous one stays as its node's own.
    pub fn adopt(&mut self, node: &NodeId) {
        self.replace(CopyKind::is_primary, CopyKind::Own { is_written: true });
        self.set_primary(node, CopyKind::Primary);
    }

    /// Stops using the copies that global services have left on other nodes.
    pub fn retire_own(&mut self) {
        self.replace(CopyKind::is_own, CopyKind::Former);
    }

    /// Has the former copies deleted, because the next volume with the name would find them.
    pub fn delete_former(&mut self) {
        self.replace(|kind| kind == CopyKind::Former, CopyKind::Obsolete);
    }

    /// Keeps the copies that are to be deleted, now or after a move.
    pub fn cancel_deletions(&mut self) {
        self.replace(CopyKind::is_doomed, CopyKind::Former);
    }

    /// Forgets a node whose copy is gone, and is not missed.
    pub fn forget(&mut self, node: &NodeId) {
        self.by_node.remove(node);
    }

    /// Forgets a node whose copy is gone. If that was the primary one, the data is lost, and a copy that
    /// a move has not deleted yet may be all that is left.
    pub fn lose(&mut self, node: &NodeId, node_name: &str) {
        if self.by_node.remove(node).is_some_and(CopyKind::is_primary) {
            self.vacancy = Some(Vacancy::Lost(node_name.to_owned()));
            self.replace(|kind| kind == CopyKind::Predecessor, CopyKind::Former);
        }
    }

    /// Forgets a candidate whose files are gone. If it was the last one, the data is lost.
    pub fn lose_candidate(&mut self, node: &NodeId, node_name: &str) {
        if let Some(Vacancy::Candidates(nodes)) = &mut self.vacancy
            && nodes.remove(node)
            && nodes.is_empty()
        {
            self.vacancy = Some(Vacancy::Lost(node_name.to_owned()));
        }
    }

    /// Gives up lost data, so that its containers start without it.
    pub fn discard(&mut self) {
        self.vacancy = None;
    }

    /// Returns whether a node's copy can get a new use. A deletion that has been ordered may have begun.
    fn is_free(&self, node: &NodeId) -> bool {
        !self.is_in_use_on(node) && !self.is_obsolete_on(node)
    }

    fn set(&mut self, node: &NodeId, kind: CopyKind) {
        self.by_node.insert(node.clone(), kind);
    }

    fn set_primary(&mut self, node: &NodeId, kind: CopyKind) {
        self.vacancy = None;
        self.set(node, kind);
    }

    fn replace(&mut self, is_match: impl Fn(CopyKind) -> bool, new: CopyKind) {
        for kind in self.by_node.values_mut().filter(|kind| is_match(**kind)) {
            *kind = new;
        }
    }
}

#[cfg(test)]
mod tests;
