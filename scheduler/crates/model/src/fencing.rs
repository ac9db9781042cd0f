//! The terms of fencing, which makes sure that a container on a silent node has stopped before its
//! replacement starts.
//!
//! A *run lease* is a container's permission to run. Its node renews it with the managers, and its
//! shim kills it when the lease expires. The leader waits longer than that:
//!
//! ```text
//! node     last request ├──── LEASE_DURATION ────┤ killed
//! leader                      node is down ├────── LEASE_WAIT ──────┤ replaced
//! ```
//!
//! Managers renew a lease only after a linearizable read shows that the node is not down. The node
//! counts from the moment of its request, so no delay and no pause can extend a lease. Neither side
//! reads the other's clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Long enough for an election, or for a restart of the node's process.
pub const LEASE_DURATION: Duration = Duration::from_secs(8);
/// Leaves time for the kill, and for clocks whose rates differ by 10%.
pub const LEASE_WAIT: Duration = Duration::from_secs(10);
/// The error of a run that was killed, or not started, for lack of a lease.
pub const LEASE_EXPIRED: &str = "its lease expired, because its node could not reach the managers";

/// The value of `on_node_loss`: what happens to a container when its node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeLossPolicy {
    /// Nothing replaces it until the node returns, or an operator fences the node.
    Wait,
    /// It is replaced on another node.
    Replace,
    /// It is replaced on another node, with the latest snapshots of its volumes.
    Restore,
}

/// What a node may do with a run while it cannot reach the managers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Autonomy {
    /// Keep it running, and restart it.
    #[default]
    Full,
    /// Keep it running, but never start it: a replacement may be running elsewhere.
    KeepRunning,
    /// Keep it running until its lease expires.
    Leased,
}

impl Autonomy {
    pub fn is_full(&self) -> bool {
        *self == Self::Full
    }
}

/// How much is known about a node that is down. It is forgotten when the node returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fence {
    LeasesExpired,
    /// The leases have expired, but the cluster's fence command has failed with this error.
    CommandFailed(String),
    CommandSucceeded,
    /// An operator has confirmed that the host is off.
    Confirmed,
}
