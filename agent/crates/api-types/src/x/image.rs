//! The bodies of image transfers, and of the disk usage of images across a cluster.

use serde::{Deserialize, Serialize};

/// An image that a node may be about to receive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct InventoryRequest {
    pub name: String,
    /// Its diff IDs.
    pub layers: Vec<String>,
}

/// What a node already has of an image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Inventory {
    pub known: Vec<String>,
    /// Other layers that deltas may refer to, the most promising first.
    pub bases: Vec<String>,
}

/// An image that a deployment sends to a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedTransfer {
    pub image: String,
    pub node: String,
    /// The size on a slow link. `None` if neither the responding manager nor a registry has the image.
    pub bytes: Option<u64>,
    /// Whether `bytes` is the size of the missing layers in their registry. Deltas may save much of it.
    pub is_estimate: bool,
}

/// The space that images take on one node. Sizes count deduplicated files in full.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeDiskUsage {
    /// Whether this is the responding node.
    pub is_local: bool,
    pub images: usize,
    pub image_bytes: u64,
    /// The layers that `image prune --all` on the responding node would remove from this one.
    pub reclaimable_bytes: u64,
    pub build_cache_bytes: u64,
    pub free_bytes: u64,
}

/// What a prune removes on other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodePrune {
    DanglingImages,
    UnusedImages,
    BuildCache,
}

/// The result of a request to one of several nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "NodeResult_{T}")
)]
pub struct NodeResult<T> {
    pub node: String,
    /// `None` if there is an error.
    pub value: Option<T>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// Returns the beginning of a deployment's error or warning about a node's pull.
pub fn failed_pull(node: &str, image: &str) -> String {
    format!("node {node} cannot get image {image}")
}
