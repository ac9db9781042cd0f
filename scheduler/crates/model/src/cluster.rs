//! The cluster row: its certificate authority, join tokens and timeouts.
//!
//! A standalone host has none: `cluster init` writes the row. From then on the state holds everything
//! that another manager needs to take over, including the private key of the CA. The state is
//! encrypted wherever it is stored on disk.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::alert_receiver::AlertReceiver;
use super::node::{AddressPool, NodeLabel, Role};
use super::time::Timestamp;
use crate::sha256::Sha256;

/// The settings and credentials of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// 25 letters and digits, in Swarm's format.
    pub id: String,
    /// Increased by each `cluster recover`: nodes ignore managers of an older epoch.
    #[serde(default)]
    pub epoch: u64,
    pub certificate_authority: CertificateAuthority,
    pub worker_token: Secret,
    pub manager_token: Secret,
    #[serde(default)]
    pub settings: ClusterSettings,
    #[serde(default)]
    pub created: Timestamp,
}

impl Cluster {
    /// Returns the join token's secret for this role.
    pub fn token(&self, role: Role) -> &Secret {
        match role {
            Role::Worker => &self.worker_token,
            Role::Manager => &self.manager_token,
        }
    }

    /// Returns the role that a join token's secret grants, or `None` for a wrong secret.
    pub fn role_of(&self, secret: &Secret) -> Option<Role> {
        // Both are always compared, so that the response time reveals nothing.
        let is_manager = self.manager_token.matches(secret);
        let is_worker = self.worker_token.matches(secret);
        if is_manager {
            Some(Role::Manager)
        } else {
            is_worker.then_some(Role::Worker)
        }
    }
}

/// Bounds of the heartbeat interval: a session without a message for half a minute is closed.
pub const MIN_HEARTBEAT_MILLIS: u64 = 200;
pub const MAX_HEARTBEAT_MILLIS: u64 = 10_000;

/// The certificate authority (CA) that signs the certificates of the nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// Digest of the certificate, which the join tokens pin.
    #[serde(default)]
    pub id: String,
    /// Certificate in PEM format.
    pub certificate: String,
    /// Private key in PEM format (PKCS #8).
    pub private_key: Secret,
    /// Previous CAs in PEM format, trusted until every node has a certificate from this CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retiring: Vec<String>,
    /// PEM: this CA signed by the previous one, that one signed by its predecessor, and so on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cross_certificates: Vec<String>,
}

impl CertificateAuthority {
    /// Returns all trusted CAs in PEM format, this one first.
    pub fn trusted(&self) -> Vec<String> {
        std::iter::once(&self.certificate)
            .chain(&self.retiring)
            .cloned()
            .collect()
    }
}

/// Cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSettings {
    /// Interval between two heartbeats of a node.
    pub heartbeat_millis: u64,
    /// A node without a heartbeat for this long is suspect: no new tasks are assigned to it.
    pub suspect_after_millis: u64,
    /// A node without a heartbeat for this long is down, unless its row overrides the timeout.
    pub down_after_millis: u64,
    /// Validity period of node certificates.
    pub certificate_hours: u64,
    /// Log entries between two snapshots of the state; the control plane has a default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_interval: Option<u64>,
    /// Log entries that are kept behind a snapshot, for managers that lag behind; by default half an interval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_log_entries: Option<u64>,
    /// The source of automatic IPv4 subnets. If empty, the pools in a manager's settings file are
    /// used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub address_pools: Vec<AddressPool>,
    /// A counter that Swarm clients increment to force a CA rotation.
    #[serde(skip_serializing_if = "is_zero")]
    pub ca_force_rotate: u64,
    /// Whether all networks are encrypted between hosts, regardless of their options.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub encrypts_networks: bool,
    /// Only nodes with this label serve published ports and domains, and receive TLS keys. `None`
    /// means all nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress_label: Option<NodeLabel>,
    /// The key with which managers encrypt their own keys. They need it after a reboot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<Secret>,
    /// The shell command with which the leader fences a node. It may contain a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_command: Option<Secret>,
    /// The time for which a node must be available before containers move to it automatically. `None`
    /// leaves that to `wharfie rebalance`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance_after_millis: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alert_receivers: Vec<AlertReceiver>,
    /// The domain at which the managers serve the web UI, and accept tokens and webhooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ui_domain: Option<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            heartbeat_millis: 1000,
            suspect_after_millis: 2500,
            down_after_millis: 5000,
            certificate_hours: 90 * 24,
            snapshot_interval: None,
            kept_log_entries: None,
            address_pools: Vec::new(),
            ca_force_rotate: 0,
            encrypts_networks: false,
            ingress_label: None,
            unlock_key: None,
            fence_command: None,
            rebalance_after_millis: None,
            alert_receivers: Vec::new(),
            ui_domain: None,
        }
    }
}

impl ClusterSettings {
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_millis)
    }

    pub fn suspect_after(&self) -> Duration {
        Duration::from_millis(self.suspect_after_millis)
    }

    pub fn down_after(&self) -> Duration {
        Duration::from_millis(self.down_after_millis)
    }

    pub fn rebalance_after(&self) -> Option<Duration> {
        self.rebalance_after_millis.map(Duration::from_millis)
    }

    /// Changes the heartbeat interval within its bounds; the timeouts stay the same multiples of it.
    #[must_use]
    pub fn with_heartbeat(&self, millis: u64) -> Self {
        let millis = millis.clamp(MIN_HEARTBEAT_MILLIS, MAX_HEARTBEAT_MILLIS);
        Self {
            heartbeat_millis: millis,
            suspect_after_millis: millis * 5 / 2,
            down_after_millis: millis * 5,
            ..self.clone()
        }
    }

    pub fn certificate_validity(&self) -> Duration {
        Duration::from_secs(self.certificate_hours.saturating_mul(3600))
    }
}

/// A secret string: hidden in debug output and compared in constant time.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Secret(Arc<str>);

impl Default for Secret {
    fn default() -> Self {
        Self::new("")
    }
}

impl Secret {
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// Returns the secret string.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Returns whether both secrets are equal.
    pub fn matches(&self, other: &Self) -> bool {
        // Digests have the same length, and the position at which they differ reveals nothing about
        // the secrets.
        let digest = |secret: &Self| -> [u8; 32] { Sha256::digest(secret.0.as_bytes()) };
        let pairs = digest(self).into_iter().zip(digest(other));
        pairs.fold(0, |differences, (a, b)| differences | (a ^ b)) == 0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}
