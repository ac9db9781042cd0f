//! The bodies that managers exchange with other nodes under `/x/host/`.

use scheduler::status::PullStatus;
use serde::{Deserialize, Serialize};
use wharfie_model::cluster::Secret;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::image::ImagePin;
use wharfie_model::service::BackupHooks;

/// The fields are the same as in [`StackStatus`](scheduler::status::StackStatus).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeActivity {
    pub pulls: Vec<PullStatus>,
    pub removing_networks: Vec<String>,
    pub operation_errors: Vec<String>,
}

/// The body of `POST /x/host/volumes/{name}/read`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReadRequest {
    /// The name of the volume's root in the archive.
    pub root: String,
    /// Further volumes that are read at the same time. Their roots are `volumes/NAME`.
    pub others: Vec<String>,
    /// Containers that are paused while the data is read.
    pub pause: Vec<ContainerId>,
    pub hooks: Vec<ContainerHooks>,
}

/// A line of the request `POST /x/host/volumes/{name}/send`: the pass to send next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyPass {
    /// The volume may be in use.
    Early,
    /// Its containers have stopped.
    Last,
}

/// A line of the response to `POST /x/host/volumes/{name}/receive`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum CopyReceipt {
    /// The pass is on disk. After the last one, the volume has the new data.
    Stored(CopyPass),
    Failed(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContainerHooks {
    /// The service's name, as used in errors.
    pub service: String,
    pub container: ContainerId,
    pub hooks: BackupHooks,
}

/// `POST /x/host/images/grant` and `POST /x/host/images/prefetch`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImagePrefetch {
    /// The node that is about to need the image.
    pub node: NodeId,
    pub image: String,
    pub pin: ImagePin,
    /// Defaults to the node's own.
    pub platform: Option<String>,
    /// Whether the node may turn to the registry if no other node has the image.
    #[serde(default)]
    pub may_use_registry: bool,
    /// An `X-Registry-Auth` header.
    #[serde(default)]
    pub login: Option<Secret>,
}
