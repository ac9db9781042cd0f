//! The Docker Engine API of a node, and what all handlers of the API share.
//!
//! | module | content |
//! |---|---|
//! | [`docker`] | the handlers for containers, images, networks, volumes and the other objects of an engine |
//! | [`endpoint`] | every endpoint, with its read consistency, its node and its access rights |
//! | [`request`], [`response`], [`typed`], [`error`] | what a handler takes and returns |
//! | [`context`] | the manager and the drivers, for handlers |
//! | [`proxy`] | forwards a request to the node that runs the container |
//! | [`audit`] | records who has changed what |
//!
//! This crate accepts no connections, and deploys no stacks. `wharfie-api` adds the server, `/x/` and the web UI.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod audit;
pub mod caller;
pub mod context;
pub mod docker;
pub mod endpoint;
pub mod error;
pub mod filters;
pub mod frame;
pub mod hijack;
pub mod paused_for_copy;
pub mod proxy;
pub mod query;
mod quorum_backoff;
pub mod request;
mod request_line;
pub mod response;
pub mod rootless;
pub mod socket;
pub mod sorted;
pub mod stuck_removal;
pub mod typed;
pub mod upload;
pub mod version;
pub mod volume_plugins;

pub use context::Context;
pub use error::EngineError;
