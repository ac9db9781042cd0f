//! The reasons for a task's state that a decision depends on.
//!
//! The text of a reason is only displayed. Whoever writes it knows the fact, and records a code
//! next to it.

use serde::{Deserialize, Serialize};

/// Why a task is in its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReasonCode {
    /// No node can run the container, and time alone does not change that.
    Unschedulable,
    /// The container only waits for a backup, restore or move of its volume.
    VolumeBeingCopied,
    /// The program has started, but its ports do not accept connections yet.
    AwaitingPorts,
    /// The process of a running container has begun to exit.
    Exiting,
    /// The container waits for its connections to close.
    Draining,
    /// All connections that the container still waits for have been idle for a moment.
    DrainingIdle,
    /// The host lacks a resource, or is broken.
    HostFailure,
    /// The program, or another file that the container needs, is missing or may not be used.
    UnusableFile,
    /// The owner of a shared namespace exited at the moment of the start.
    NamespaceLost,
    /// The node could not reach the managers to renew the container's lease.
    LeaseExpired,
    /// The node stopped the container, because its host was shutting down.
    HostShutdown,
}
