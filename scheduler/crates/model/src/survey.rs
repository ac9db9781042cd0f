//! What the nodes have at the host paths that a deployment mounts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::data::Contents;
use super::id::NodeId;

/// What a node has at each path that exists there.
pub type Listing = BTreeMap<String, Contents>;

/// The nodes' responses about a deployment's host paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Survey {
    /// The node that runs the deployment.
    pub origin: NodeId,
    /// Whether the user is on another machine than that node, and so cannot see its files.
    #[serde(default)]
    pub is_remote: bool,
    /// The revision of the state before the nodes were asked.
    pub revision: u64,
    /// The paths that the nodes were asked about.
    pub paths: BTreeSet<String>,
    /// Nodes that did not respond are absent.
    pub found: BTreeMap<NodeId, Listing>,
}

impl Survey {
    /// Drops the responses about a path, as if the nodes had not been asked about it.
    pub fn forget(&mut self, path: &str) {
        self.paths.remove(path);
        for listing in self.found.values_mut() {
            listing.remove(path);
        }
    }

    /// Returns the nodes with files at a path.
    pub fn holders(&self, path: &str) -> BTreeSet<NodeId> {
        let holders = self.found.keys().filter(|node| self.has_files(node, path));
        holders.cloned().collect()
    }

    /// Returns whether the user runs the command on this node.
    pub fn is_users_host(&self, node: &NodeId) -> bool {
        !self.is_remote && *node == self.origin
    }

    /// Returns whether the node has responded that it has files at the path.
    pub fn has_files(&self, node: &NodeId, path: &str) -> bool {
        let contents = self.found.get(node).and_then(|listing| listing.get(path));
        contents == Some(&Contents::Files)
    }

    /// Returns true unless the node has responded that it has no files at the path.
    pub fn may_have_files(&self, node: &NodeId, path: &str) -> bool {
        self.has_files(node, path) || !self.found.contains_key(node) || !self.paths.contains(path)
    }

    /// Returns whether the node has responded that the path does not exist.
    pub fn is_missing(&self, node: &NodeId, path: &str) -> bool {
        let listing = self.found.get(node);
        self.paths.contains(path) && listing.is_some_and(|listing| !listing.contains_key(path))
    }
}
