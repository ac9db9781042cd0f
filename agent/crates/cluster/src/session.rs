//! A node's session with the leader: heartbeats and reports go up, and assignments come down.
//!
//! ```text
//! node                                                      leader
//! [`agent`] ── Hello, Heartbeat each second, Report ─────►  [`dispatcher`] ─► control plane
//!      ◄──────── Welcome, Heartbeat, Assign (all tasks of the node) ─────┘
//!      ◄──────── NotLeader, if another manager is the leader: the node connects to that manager
//! ```
//!
//! | module | content | pure |
//! |---|---|---|
//! | [`message`] | the frames | yes |
//! | [`framing`] | frames split into chunks, so that a heartbeat never waits behind an assignment | yes |
//! | [`connection`] | frames over a stream, or within one process | |
//! | [`leader_discovery`] | which manager the node tries next, and when | yes |
//! | [`agent`] | the node side | |
//! | [`admission`] | the leader's response to a Hello | yes |
//! | `ownership` | which process gets the session, if several claim to be the node | yes |
//! | `pace` | the pause between the assignments of a node that is starting many containers | yes |
//! | `table` | the open sessions of a leader | |
//! | `address_change` | the leader's check of a node's new address | |
//! | [`dispatcher`] | the leader side | |
//!
//! The leader's own node also has a session, with the same frames but without a connection. Each
//! node has one session: a new session from the same process closes the previous one.

mod address_change;
pub mod admission;
pub mod agent;
pub mod connection;
pub mod dispatcher;
pub mod framing;
pub mod leader_discovery;
pub mod message;
mod ownership;
mod pace;
mod table;

pub use agent::SessionConfig;
pub use dispatcher::Dispatcher;

/// The path where any node of the cluster opens its session.
pub const PATH: &str = "/peer/session";
