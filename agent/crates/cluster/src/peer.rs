//! Connections between cluster nodes: one TCP port, TLS 1.3 with mutual authentication, and
//! HTTP/1.1.
//!
//! ```text
//! Peers ── request ──► pooled connections ─┐            ┌─► certificate ─► still a member? ─┐
//!   └───── upgrade ──► own connection ─────┴─► listener ┘        role sufficient? ◄──────────┘
//!                                                                     └─► Router ─► handler
//! ```
//!
//! A node's certificate proves its ID; its address is only data. The certificate *and* the cluster
//! state determine what a caller may do: a removed node is rejected, and a demoted manager is
//! treated as a worker even if its certificate still says manager. The only exception is raft,
//! which accepts its messages until it is no longer a voter. Each exchange has exclusive use of a
//! connection, so a heartbeat never waits behind an image transfer. When a node is removed, its
//! open connections are closed.

pub mod address_book;
mod admission;
mod client;
mod closable_stream;
mod error;
mod exchange;
mod router;
mod server;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use wharfie_model::id::NodeId;
use wharfie_model::node::Role;

use crate::identity::Identity;

pub use admission::{Admission, AdmissionError};
pub use client::{JoinClient, Peers};
pub use error::PeerError;
pub(crate) use exchange::with_json;
pub use exchange::{BodyError, ErrorBody, answer, post, read_json, refuse};
pub(crate) use exchange::{caller_address, parse_json};
pub use router::{Handler, OpenHandler, RequiredRole, Router};
pub use server::{ListenError, PeerService, bind, serve};

/// Swarm's port.
pub const DEFAULT_PORT: u16 = 2377;

/// A receiver for this node's identity, updated each time its certificate is renewed; `None` on a
/// standalone host.
pub type Identities = watch::Receiver<Option<Arc<Identity>>>;

/// The node on the other side of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    pub node: NodeId,
    pub role: CallerRole,
}

/// A caller's role: the lower of its role in the certificate and its role in the cluster state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerRole {
    Worker,
    /// A worker that was demoted, and is still a voter in the raft group.
    DemotedVoter,
    /// A voter whose key this manager does not know yet. It may only send raft messages.
    UnconfirmedVoter,
    /// A node with a manager's certificate that is not among this worker's managers. It has a
    /// worker's rights, because it may have been demoted or removed.
    UnlistedManager,
    Manager,
}

impl From<Role> for CallerRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Worker => Self::Worker,
            Role::Manager => Self::Manager,
        }
    }
}

/// A node and its address. The certificate at that address must name the node, and have the role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress {
    pub node: NodeId,
    pub address: SocketAddr,
    minimum_role: Role,
}

impl PeerAddress {
    /// Creates the address of a node that is trusted as a manager: it sends assignments,
    /// certificates or state, or receives state.
    pub fn manager(node: NodeId, address: SocketAddr) -> Self {
        Self {
            node,
            address,
            minimum_role: Role::Manager,
        }
    }

    /// Creates the address of a node with any role.
    pub fn member(node: NodeId, address: SocketAddr) -> Self {
        Self {
            node,
            address,
            minimum_role: Role::Worker,
        }
    }
}

/// A connection after an HTTP upgrade.
pub type UpgradedStream = TokioIo<hyper::upgrade::Upgraded>;

pub use server::Upgrading;
pub(crate) use server::accept_upgrade;

#[cfg(test)]
mod tests;
