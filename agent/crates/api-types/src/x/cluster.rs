//! Cluster membership, join tokens, the certificate authority, and autolock.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use scheduler::control_plane::command::Force;
use serde::{Deserialize, Serialize};
use wharfie_model::cluster::Secret;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Role};

/// `GET /x/cluster`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterInfo {
    /// Empty on a standalone host.
    pub id: String,
    pub epoch: u64,
    pub created: String,
    pub node: String,
    pub role: Option<Role>,
    pub address: Option<SocketAddr>,
    /// RFC 3339.
    pub certificate_expires: String,
    /// The digest of the certificate authority, in base 36 as in the tokens.
    pub ca: String,
    pub managers: Vec<SocketAddr>,
    /// `None` on a worker, which does not know it.
    pub manager_count: Option<usize>,
    pub node_count: Option<usize>,
    /// The leader's hostname; empty if there is no known leader.
    pub leader: String,
    /// A cluster-wide problem, as a sentence.
    pub warning: Option<String>,
}

/// `POST /x/cluster/init`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct InitRequest {
    pub listen: Option<String>,
    pub advertise: Option<String>,
}

/// The response to `cluster init` and `join-token`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Tokens {
    pub cluster: String,
    pub worker: String,
    pub manager: String,
    /// The addresses of the managers, this one first.
    pub addresses: Vec<SocketAddr>,
}

/// `POST /x/cluster/join`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JoinRequest {
    /// Empty for a member of the cluster that only has to learn the new addresses of its managers.
    pub token: String,
    /// Managers, `host` or `host:port`.
    pub managers: Vec<String>,
    pub listen: Option<String>,
    pub advertise: Option<String>,
    /// The initial availability, for a node that the cluster does not know yet.
    pub availability: Availability,
}

/// The node's place in its new cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JoinResponse {
    pub cluster: String,
    pub node: NodeId,
    pub role: Role,
    /// The node's name, if the cluster could not use the hostname, because it is taken or not valid.
    #[serde(default)]
    pub renamed_to: Option<String>,
}

/// `POST /x/cluster/leave`
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LeaveRequest {
    pub force: Force,
}

/// `POST /x/cluster/tokens`
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TokensRequest {
    /// Rotates this role's token, so that nodes can no longer join with the old one.
    pub rotate: Option<Role>,
}

/// `POST /x/cluster/lock`; with the defaults it changes nothing.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LockRequest {
    /// Whether managers need the unlock key after a reboot.
    pub autolock: Option<bool>,
    /// Replaces the unlock key, if there is one.
    pub rotate: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LockAnswer {
    /// `None` if the cluster is not locked.
    pub unlock_key: Option<Secret>,
}

/// `POST /x/cluster/ca`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RotateRequest {
    /// PEM of a root certificate and its key. Without them, the manager creates a CA.
    pub certificate: Option<String>,
    pub private_key: Option<String>,
    /// `--cert-expiry`, in hours.
    pub certificate_hours: Option<u64>,
}

/// `GET /x/cluster/ca`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CaView {
    /// Certificate in PEM format.
    pub certificate: String,
    /// In base 36, as in the tokens.
    pub digest: String,
    /// Whether the nodes still trust the old CAs.
    pub rotating: bool,
    /// The number of nodes that are not skipped, and how many of them have a certificate from this CA.
    pub nodes: usize,
    pub renewed: usize,
    /// The names of the nodes that the rotation waits for.
    pub pending: Vec<String>,
    /// The pending managers that are down. The rotation cannot finish until they return or are
    /// demoted.
    pub blocked_by: Vec<String>,
    /// The names of the workers that are down and still have their old key.
    pub skipped: Vec<String>,
}

/// The response to a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Restored {
    pub stacks: Vec<String>,
    /// The services that are stopped in the backup, as `STACK/SERVICE`.
    pub stopped_services: Vec<String>,
    /// Volumes that were restored with their data.
    pub volumes: Vec<String>,
    /// Data of the lost host that is neither in the backup nor on this host.
    pub lost: Vec<Data>,
    /// Volumes that stay on their workers, mapped to the workers' names.
    pub worker_volumes: BTreeMap<String, String>,
    /// The names of the workers in the backup, which the restored cluster trusts.
    pub workers: Vec<String>,
    /// Whether the backup is from a cluster, which now has new join tokens.
    pub has_new_join_tokens: bool,
    /// The names of the API tokens in the backup, which are not restored.
    pub revoked_tokens: Vec<String>,
    /// The names of the Git sources in the backup, which are restored as paused.
    pub paused_sources: Vec<String>,
    /// The names of the other managers in the backup, which count as lost.
    pub other_managers: Vec<String>,
    /// Volumes of global services whose data on the lost host is not in the backup. They start
    /// empty on this host.
    pub emptied: Vec<String>,
}
