//! The stream of all nodes and services, for views of the whole cluster.

use scheduler::status::ServiceStatus;
use serde::{Deserialize, Serialize};

use super::node::NodeView;

/// A line of the stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OverviewChange {
    pub revision: u64,
    /// Whether this line replaces everything that the client has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_complete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterSummary>,
    /// All nodes, if any node has changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<NodeView>>,
    /// The services that are new or have changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceView>,
    /// Stack and name of the services that were removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterSummary {
    /// Hostname of the responding manager.
    pub manager: String,
    /// `None` without a quorum, in which case the data may be stale.
    pub leader: Option<String>,
    /// A cluster-wide problem, as a sentence.
    pub warning: Option<String>,
}

/// A service, or a single container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceView {
    /// Empty for a container outside of any stack.
    pub stack: String,
    /// Whether a user may change the replica count.
    pub is_scalable: bool,
    /// One for each route of the HTTP ingress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    /// Published ports, as for `docker run -p`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    /// The commit of the stack's running deployment, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    #[serde(flatten)]
    pub status: ServiceStatus,
}
