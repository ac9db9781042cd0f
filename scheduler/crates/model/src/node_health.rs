//! The health of a node beyond its heartbeat: disk, memory, clock, plugins, and the way of clients to containers.
//!
//! Nodes report thresholds that they have crossed, not current readings, so that the replicated state changes only when a
//! problem begins or ends.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::container::Protocol;
use super::data::Data;
use super::fencing::Fence;
use super::id::TaskId;
use super::quantity::{Bytes, plural};
use super::rebalance::Arrival;
use super::time::Timestamp;

/// What the leader knows about the health of a node. The default is a healthy node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    pub host: HostProblems,
    /// How far the node's clock is ahead of the leader's; zero if the difference is negligible.
    pub clock_offset_seconds: i64,
    /// Whether the node's heartbeats timed out at the same time as many other nodes', so that it is
    /// not marked as down yet.
    pub is_unresponsive: bool,
    /// Whether the node is a manager that sends heartbeats but no raft messages, for example
    /// because its disk is full.
    pub is_stalled: bool,
    /// Set from the beginning of the host's shutdown until the node's next start.
    pub handover: Option<Handover>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// Set for the workers in the backup from which the cluster was restored.
    pub after_restore: Option<AfterRestore>,
    /// The data that the worker's containers were running on when it connected to the restored cluster.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub data_in_use: BTreeSet<Data>,
    /// Set while automatic rebalancing is on, and the node is healthy and accepts containers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrival: Option<Arrival>,
}

/// What a restored cluster knows about the data on a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterRestore {
    /// Nothing is known yet: the worker may have newer data than the backup.
    Awaited,
    /// The worker reported all of its data at this time.
    Reported(Timestamp),
}

/// The migration of containers off a host that is shutting down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    InProgress,
    /// The remaining containers cannot run elsewhere.
    Complete,
}

/// The problems that a node detects on its own host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostProblems {
    pub disk: Option<DiskPressure>,
    /// Available memory is below this threshold, in bytes.
    pub memory_below: Option<u64>,
    pub unpublished_ports: Vec<UnpublishedPort>,
    /// The ports of the HTTP ingress that the host's firewall closes, each with a sentence that says how to
    /// open it. They are reported before a domain needs them, so that the first deployment can warn.
    pub blocked_ports: BTreeMap<u16, String>,
    /// Why the host does not forward packets to its containers, as sentences.
    pub forwarding: Vec<String>,
    /// Why the HTTP ingress cannot serve its domains, as sentences.
    pub ingress: Vec<String>,
    /// The routes whose requests all fail although they have containers, such as `app.example.com/api`.
    pub failing_routes: BTreeSet<String>,
    pub unreachable_tasks: BTreeMap<TaskId, TaskObstacle>,
    /// The containers whose database server works in the same directory as another container's, each with the other
    /// container, by name.
    pub second_servers: BTreeMap<String, String>,
    /// The last error of each enabled plugin that does not run, by name.
    pub failed_plugins: BTreeMap<String, String>,
    /// Why the kernel cannot make new connections [wait](super::interruption).
    pub queue_error: Option<String>,
}

/// Why a task that counts as serving cannot accept the clients of its domains or published ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskObstacle {
    /// Nothing listens on this container port.
    ClosedPort(u16),
    NoNetwork,
}

/// A file system of the node on which new containers are likely to fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPressure {
    pub path: String,
    pub cause: DiskProblem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskProblem {
    BytesBelow(u64),
    InodesBelow(u64),
    ReadOnly,
}

/// A published port of a service that the node cannot bind. The node keeps trying.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpublishedPort {
    /// As in [`IngressPort::service`](crate::assignment::IngressPort::service).
    pub service: String,
    pub port: u16,
    pub protocol: Protocol,
    pub error: String,
}

/// One problem of a node, for placement and for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    DiskPressure(DiskPressure),
    MemoryPressure {
        below: u64,
    },
    /// Compared with the majority of the nodes; positive if the clock is ahead.
    ClockSkew {
        seconds: i64,
    },
    PortConflict(UnpublishedPort),
    /// One of [`HostProblems::blocked_ports`] that a domain needs.
    BlockedPort {
        port: u16,
        message: String,
    },
    NoForwarding(String),
    IngressFailure(String),
    /// The error is left out, because it quotes the plugin's log.
    PluginFailure {
        name: String,
    },
    ShuttingDown,
}

impl NodeHealth {
    /// Returns whether there is nothing to store.
    pub fn is_good(&self) -> bool {
        *self == Self::default()
    }

    pub fn is_shutting_down(&self) -> bool {
        self.handover.is_some()
    }
}

impl NodeCondition {
    /// Returns the short name used in tables.
    pub fn name(&self) -> &'static str {
        match self {
            Self::DiskPressure(_) => "disk pressure",
            Self::MemoryPressure { .. } => "memory pressure",
            Self::ClockSkew { .. } => "clock skew",
            Self::PortConflict(_) => "port conflict",
            Self::BlockedPort { .. } => "blocked port",
            Self::NoForwarding(_) => "no forwarding",
            Self::IngressFailure(_) => "ingress failure",
            Self::PluginFailure { .. } => "plugin failure",
            Self::ShuttingDown => "shutting down",
        }
    }
}

impl fmt::Display for NodeCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskPressure(DiskPressure { path, cause }) => match cause {
                DiskProblem::BytesBelow(bytes) => {
                    write!(
                        f,
                        "less than {} of disk space is free in {path}",
                        Bytes(*bytes)
                    )
                }
                DiskProblem::InodesBelow(count) => {
                    write!(f, "fewer than {count} inodes are free in {path}")
                }
                DiskProblem::ReadOnly => write!(f, "the file system of {path} is read-only"),
            },
            Self::ShuttingDown => f.write_str("the host is shutting down"),
            Self::BlockedPort { message, .. }
            | Self::NoForwarding(message)
            | Self::IngressFailure(message) => f.write_str(message),
            Self::PluginFailure { name } => {
                write!(f, "plugin {name} has failed: see `wharfie alert ls`")
            }
            Self::MemoryPressure { below } => {
                write!(f, "less than {} of memory is available", Bytes(*below))
            }
            Self::ClockSkew { seconds } => {
                let direction = if *seconds > 0 { "ahead of" } else { "behind" };
                let seconds = plural(seconds.unsigned_abs(), "second");
                write!(
                    f,
                    "the clock is {seconds} {direction} the rest of the cluster"
                )
            }
            Self::PortConflict(UnpublishedPort {
                service,
                port,
                protocol,
                error,
            }) => {
                let protocol = protocol.as_str();
                write!(
                    f,
                    "cannot publish port {port}/{protocol} of service {service}: {error}"
                )
            }
        }
    }
}
