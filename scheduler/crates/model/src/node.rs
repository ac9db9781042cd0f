//! A node of the cluster: its own description, and the settings that users give it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::id::NodeId;
use super::node_health::NodeHealth;
use super::time::Timestamp;

/// The description that a node sends when it registers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    /// In the row of a cluster's node, this is the name that the cluster has given it, whatever the node reports later.
    pub hostname: String,
    /// Go's name of the architecture, e.g. `amd64`.
    pub architecture: String,
    pub os: String,
    /// The version of wharfie running on the node.
    pub engine_version: String,
    /// Thousandths of a CPU.
    pub cpu_millis: u64,
    /// Bytes.
    pub memory: u64,
    pub engine_labels: BTreeMap<String, String>,
    /// Countable resources configured on the node, by kind, e.g. `gpu`.
    pub generic_resources: BTreeMap<String, u64>,
    /// Named resources, by kind, e.g. `gpu`: `GPU-1a2b`, `GPU-3c4d`.
    pub named_resources: BTreeMap<String, BTreeSet<String>>,
    /// Networks that the host routes itself: automatic subnets avoid them.
    pub host_routes: Vec<Ipv4Net>,
    /// The addresses of the host's own interfaces. Other machines see its containers under one of them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub host_addresses: BTreeSet<IpAddr>,
    /// Pools that a manager takes automatic subnets from, instead of Docker's.
    pub address_pools: Vec<AddressPool>,
    /// Digest of the CA that signed the node's certificate; empty on a standalone host.
    pub ca: String,
    /// Whether containers on the node see the real addresses of clients that connect through other
    /// nodes. This requires a kernel that can route responses back through the ingress node.
    pub preserves_client_ip: bool,
    /// The URL at which browsers can reach the web UI, if any: `https://node1.example.org:8443`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ui_url: String,
    /// The IDs of the webhooks in the node's settings that receive alerts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub alert_receivers: BTreeSet<String>,
    /// Whether the node's settings schedule backups of the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_backup_schedule: bool,
    /// The node's public key for encrypted networks, in hex; empty on a standalone host.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub wireguard_key: String,
    /// The name of the registry that the node serves; empty if it serves none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub registry: String,
    /// Whether the node's settings let it publish the DNS records that certificate authorities ask for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_dns_provider: bool,
}

/// Subnets with a prefix length of `size` within `base`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AddressPool {
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub base: Ipv4Net,
    pub size: u8,
}

impl NodeDescription {
    /// The limit for [`Self::host_addresses`], which every ingress node gets.
    pub const MAX_HOST_ADDRESSES: usize = 256;

    /// Returns the number of resources of a kind, named or not.
    pub fn count_of(&self, kind: &str) -> u64 {
        let counted = self.generic_resources.get(kind).copied().unwrap_or(0);
        let named = self.named_resources.get(kind).map_or(0, BTreeSet::len);
        counted.saturating_add(u64::try_from(named).unwrap_or(u64::MAX))
    }
}

/// A node in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub description: NodeDescription,
    pub labels: BTreeMap<String, String>,
    pub availability: Availability,
    /// The desired role. A new manager votes once the raft group has made it a voter.
    #[serde(default = "Role::default_role")]
    pub role: Role,
    pub status: NodeStatus,
    /// Reason for the status, e.g. `heartbeat failure`; empty if there is nothing to explain.
    #[serde(default)]
    pub status_reason: String,
    #[serde(default)]
    pub status_since: Timestamp,
    /// The time of the node's first registration.
    #[serde(default)]
    pub created_at: Timestamp,
    /// TCP address for the other nodes; the VXLAN tunnels (UDP) terminate at the same address.
    /// `None` on a standalone host.
    #[serde(default)]
    pub address: Option<SocketAddr>,
    /// SHA-256 of its public key (SubjectPublicKeyInfo, DER) in hex. The holder of the private key is
    /// this node, even after its certificate has expired. It changes with the CA. Empty on a standalone host.
    #[serde(default)]
    pub public_key: String,
    /// A claim that the leader has rejected, kept for as long as it is repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<NodeConflict>,
    /// Heartbeat timeout of this node; the cluster's setting if absent.
    #[serde(default)]
    pub down_after_millis: Option<u64>,
    /// Nodes whose containers this node reports as unreachable, and since when.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable_peers: BTreeMap<NodeId, Timestamp>,
    #[serde(default, skip_serializing_if = "NodeHealth::is_good")]
    pub health: NodeHealth,
}

/// A label that a manager gives to nodes. Unlike hostnames and engine labels, a node cannot claim it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeLabel {
    pub key: String,
    pub value: String,
}

impl NodeLabel {
    pub fn is_on(&self, node: &Node) -> bool {
        node.labels.get(&self.key) == Some(&self.value)
    }
}

/// A conflict in which two hosts claim something that only one can have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeConflict {
    /// A second host has this node's identity.
    Clone {
        kept: SocketAddr,
        refused: SocketAddr,
    },
    /// The node advertises the address of another node.
    Address { address: SocketAddr, holder: String },
}

impl fmt::Display for NodeConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clone { kept, refused } => write!(
                f,
                "the host at {refused} has a copy of the identity of the node at {kept}, and gets no tasks: \
                 run `wharfie leave` there and join it again, or stop the node at {kept} and restart the copy to replace it",
                kept = kept.ip(),
                refused = refused.ip()
            ),
            Self::Address { address, holder } => write!(
                f,
                "it advertises {}, which is the address of node `{holder}`: give it another `--advertise-addr`",
                address.ip()
            ),
        }
    }
}

/// With the value `true`, this label trusts a worker with images as if it were a manager.
pub const BUILDER_LABEL: &str = "wharfie.builder";

impl Node {
    /// Returns whether the node may pull any image, and other nodes use the images that are built on it.
    pub fn is_builder(&self) -> bool {
        self.role == Role::Manager
            || self
                .labels
                .get(BUILDER_LABEL)
                .is_some_and(|it| it == "true")
    }

    /// Returns the hostname, or the id if the node has no hostname.
    pub fn name(&self) -> &str {
        match self.description.hostname.as_str() {
            "" => self.id.as_str(),
            hostname => hostname,
        }
    }

    /// Returns the status to display. The reported states of the node's containers are current only
    /// while it is ready.
    pub fn state(&self) -> NodeState {
        match self.status {
            NodeStatus::Ready if self.health.is_unresponsive => NodeState::Unknown,
            NodeStatus::Ready => NodeState::Ready,
            NodeStatus::Down => NodeState::Down,
        }
    }

    /// Enters a state. A fence is evidence about one outage, so it does not carry over.
    pub fn enter(&mut self, state: NodeState, now: Timestamp) {
        self.status = match state {
            NodeState::Ready | NodeState::Unknown => NodeStatus::Ready,
            NodeState::Down => NodeStatus::Down,
        };
        self.health.is_unresponsive = state == NodeState::Unknown;
        self.health.fence = None;
        self.status_since = now;
    }
}

#[cfg(any(test, feature = "testing"))]
impl Node {
    /// Creates a ready worker without resources.
    pub fn test(name: &str) -> Self {
        Self {
            id: NodeId::new(name),
            description: NodeDescription {
                hostname: name.to_owned(),
                ..NodeDescription::default()
            },
            labels: BTreeMap::new(),
            availability: Availability::Active,
            role: Role::Worker,
            status: NodeStatus::Ready,
            status_reason: String::new(),
            status_since: Timestamp::EPOCH,
            created_at: Timestamp::EPOCH,
            address: None,
            public_key: String::new(),
            conflict: None,
            down_after_millis: None,
            unreachable_peers: BTreeMap::new(),
            health: NodeHealth::default(),
        }
    }
}

/// A node's role in the cluster, besides running containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Runs the tasks assigned to it, and has no copy of the cluster's state.
    Worker,
    /// Takes part in the raft group, and has a copy of the cluster's state.
    Manager,
}

impl Role {
    /// Rows written before there were clusters have no role: their only node was the manager.
    fn default_role() -> Self {
        Self::Manager
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    #[default]
    Active,
    Pause,
    Drain,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    #[default]
    Ready,
    Down,
}

/// What is known about a node, in Swarm's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Ready,
    /// The node is not responding, but its containers have not been replaced yet.
    Unknown,
    Down,
}
