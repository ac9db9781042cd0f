//! What the commands `agent` and `ui` need from the node's code. The binary implements it, so this
//! crate compiles without the node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::net::TcpListener;
use wharfie_client::Client;
use wharfie_compose::settings::NodeSettings;
use wharfie_sys::tls_files::RemoteAddress;

use crate::error::CliError;

/// A running operation of a [`Daemon`].
pub type DaemonFuture<'a> = LocalBoxFuture<'a, Result<(), CliError>>;

/// The node's code, in this process.
pub trait Daemon {
    /// Returns whether this program can run a node. The client-only build cannot, and its other methods fail.
    fn is_available(&self) -> bool;

    /// Makes this process root of the namespaces of the user's rootless node. It is called before
    /// any thread is spawned.
    ///
    /// # Errors
    ///
    /// Fails if the namespaces can be neither entered nor created.
    fn enter_namespaces(&self, exec_root: &Path) -> Result<(), CliError>;

    /// Checks the options and the files that they name, without starting anything.
    ///
    /// # Errors
    ///
    /// Returns the first problem.
    fn validate(&self, options: DaemonOptions) -> Result<(), CliError>;

    /// Runs the node until it receives SIGTERM or Ctrl-C.
    fn run(&self, options: DaemonOptions) -> DaemonFuture<'_>;

    /// Stops the containers of a node whose daemon is not running, and kills those that are still
    /// running after `grace`.
    fn stop_containers(&self, options: DaemonOptions, grace: Duration) -> DaemonFuture<'_>;

    /// Prints a login link, and serves the web UI of the client's node until the process exits.
    fn serve_ui(&self, listener: TcpListener, client: Client) -> DaemonFuture<'_>;
}

/// The settings of a node, after the options of `wharfie agent` have been applied.
pub struct DaemonOptions {
    /// The settings that have no field of their own here.
    pub settings: NodeSettings,
    /// The Unix sockets of the API. There is at least one.
    pub sockets: Vec<PathBuf>,
    /// The TCP addresses of the API.
    pub remote: Vec<RemoteAddress>,
    pub data_root: PathBuf,
    pub exec_root: PathBuf,
    pub pidfile: Option<PathBuf>,
    pub listen_addr: Option<String>,
    pub advertise_addr: Option<String>,
    pub removed_stacks: Vec<String>,
    /// The names of the options that override a value of the settings file.
    pub overridden: Vec<&'static str>,
}
