//! The time in which a service has no serving container because wharfie is replacing its last one.
//!
//! ```text
//! old container stops ─────────────► new container is ready
//!         └── new TCP connections wait in a queue on each node ──┘
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::id::NodeId;
use super::network::Attachment;
use super::time::Timestamp;

/// The default of `queue_timeout`.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// An interruption in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interruption {
    pub since: Timestamp,
    /// The containers that were serving. Clients still use their names and addresses.
    pub stopped: Vec<StoppedContainer>,
    /// The TCP ports on which they were listening, once a node has reported that.
    pub ports: BTreeSet<u16>,
    /// Whether they were serving without being healthy. The health check may then never pass, so nobody waits for it.
    pub ignores_health: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedContainer {
    pub name: String,
    pub slot: u32,
    pub node: Option<NodeId>,
    pub attachments: Vec<Attachment>,
}

/// The connections that wait for a service on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedQueue {
    /// `stack_service`. Together with `since`, it identifies the interruption.
    pub service: String,
    pub since: Timestamp,
    /// A node counts this from the first assignment with the queue, so it needs neither a leader nor a correct clock.
    pub timeout: Duration,
    /// The service's virtual IPs and slot addresses, and the addresses of its stopped containers.
    pub addresses: BTreeSet<IpAddr>,
    /// The containers that never wait, because the service may need their connections to become ready.
    pub direct_clients: BTreeSet<IpAddr>,
}

/// What the node of a container has to know while clients wait for its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingClients {
    /// As in [`Interruption::ports`]. Without a health check, they show when the container is ready.
    pub ports: BTreeSet<u16>,
    /// As in [`Interruption::ignores_health`].
    pub ignores_health: bool,
    pub timeout: Duration,
}
