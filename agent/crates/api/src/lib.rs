//! The HTTP API on the node's Unix sockets: the Docker Engine API, and `/x/` for what Docker lacks.
//!
//! ```text
//! client ─► server ─► request ─► route ─► docker::… or x::… ─► manager, drivers
//!                                            └─► EngineError ─► status and Docker's message
//! ```
//!
//! | path | served by |
//! |---|---|
//! | `/…`, `/v1.N/…` | [`docker`]: the Docker Engine API, one implementation for all versions |
//! | `/x/…` | [`x`]: stacks, nodes, the cluster |
//! | `/ui…` | [`ui`]: the web UI, and the gateway that authenticates browsers |
//!
//! [`endpoint`] declares every endpoint once, with its read consistency, its node and its access rights.
//! [`proxy`] forwards a request to the node that runs the container, if only its host can answer.
//! [`read_consistency`] confirms the cluster's state with the leader before it is shown.
//!
//! Those three, the requests and errors, and most of [`docker`] are in [`wharfie_api_engine`].
//!
//! Docker's JSON types stay in [`docker`]; everything else uses the scheduler's types. Handlers keep no
//! state between requests except in [`Context`]: they answer from the cluster's state and the drivers.
//!
//! This crate never changes the replicated state itself: every change is a command to the manager.
//!
//! # Example
//!
//! This example turns a handler's error into the status and the message that Docker's clients expect.
//!
//! ```
//! use wharfie_api::EngineError;
//!
//! let error = EngineError::NoSuchContainer("web".to_owned());
//!
//! assert_eq!(error.status(), 404);
//! assert_eq!(error.to_string(), "No such container: web");
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::join_all;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use wharfie_api_engine::{
    audit, caller, context, endpoint, error, filters, frame, hijack, paused_for_copy, query,
    request, response, rootless, socket, sorted, stuck_removal, typed, upload, version,
    volume_plugins,
};
use wharfie_model::node::Role;
use wharfie_sys::tasks;

mod buildkit;
mod listen;
mod local_client;
pub mod locked;
pub mod node_repository;
mod proxy_server;
mod read_consistency;
mod redact;
pub mod remote;
mod route;
mod scope;
mod server;
mod server_tls;
pub mod source_sync;
mod startup;
pub mod ui;
mod webhooks;
mod x;

/// The Docker Engine API: [`wharfie_api_engine::docker`], and the endpoints that share their code with [`x`].
pub mod docker {
    pub use wharfie_api_engine::docker::*;

    pub(crate) mod build;
    pub(crate) mod swarm;
}

pub use buildkit::new_buildkit;
pub use context::Context;
pub use docker::event_history::Events;
use docker::event_history::Versions;
pub use error::EngineError;
pub use listen::{ListenError, listen, socket_group};
pub use proxy_server::ProxyServer;
use remote::RemoteListener;
pub use wharfie_api_engine::proxy;
pub use x::backups::schedule::run_backups;
pub use x::delivery::copies::keep_image_copies;
pub use x::delivery::gc::collect_images;
pub use x::operations::deployment::deployer;
pub use x::operations::worker::run_operations;

/// Serves the sockets until shutdown, then gives open connections a short grace period. Web UI
/// clients are forwarded to `socket`, which is one of those sockets. Meanwhile, events are
/// published, saved and sent to webhooks.
pub async fn serve(
    context: Arc<Context>,
    listeners: Vec<UnixListener>,
    remote: Vec<RemoteListener>,
    socket: PathBuf,
    shutdown: CancellationToken,
) {
    x::volumes::resume_paused(&context).await;
    let events = context.events.clone();
    let versions = match context.membership.role() {
        Some(Role::Worker) => Versions::Own,
        Some(Role::Manager) | None => Versions::Replicated,
    };
    let publisher =
        tasks::spawn((events.clone()).publish_changes(context.watch(), versions, shutdown.clone()));
    let webhooks = tasks::spawn(webhooks::run(context.clone()));
    let cleanup = (context.membership.role() != Some(Role::Worker))
        .then(|| tasks::spawn(x::volumes::abort_leftovers(context.clone())));
    let saver = tasks::spawn(events.save(shutdown.clone()));
    tokio::select! {
        () = startup::wait_for_first_report(&context) => {}
        () = shutdown.cancelled() => {}
    }
    // Syncs end as soon as the shutdown begins, so that it does not count as a failure of their commits.
    let syncs = source_sync::run(context.clone());
    tasks::spawn(shutdown.clone().run_until_cancelled_owned(syncs));
    let servers = listeners
        .into_iter()
        .map(|listener| server::run(context.clone(), listener, shutdown.clone()));
    let remote = remote
        .into_iter()
        .map(|listener| remote::serve(context.clone(), listener, shutdown.clone()));
    let ui = ui::serve(context.clone(), socket.clone(), shutdown.clone());
    let readers = ui::serve_readers(context.clone(), socket.clone(), shutdown.clone());
    let domain = ui::serve_domain(context.clone(), socket.clone(), shutdown.clone());
    tokio::join!(join_all(servers), join_all(remote), ui, domain, readers);
    publisher.abort();
    webhooks.abort();
    if let Some(cleanup) = cleanup {
        cleanup.abort();
    }
    // The saver exits after a final write. An error here means that it panicked.
    let _ = saver.await;
}
