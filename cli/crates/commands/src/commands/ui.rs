//! `ui`: serves the web UI to a single user.
//!
//! ```text
//! browser ─► 127.0.0.1:PORT ─► gateway in this process ══ socket or ssh ══► node
//! ```
//!
//! The link contains a one-time login token. The port closes when the command exits.

mod over_ssh;

use std::net::Ipv4Addr;
use std::process::ExitCode;

use tokio::net::TcpListener;
use wharfie_api_types::x::node::NodeView;
use wharfie_client::{Client, Endpoint};

use super::CommandResult;
use crate::daemon::Daemon;
use crate::error::CliError;
use crate::project::Context;

/// Open the web UI
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Local port to listen on [default: any free port]
    #[arg(long)]
    port: Option<u16>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context, daemon: &dyn Daemon) -> CommandResult {
        context.unless_dry_run("serve the web UI")?;
        serve(daemon, context.node().await?, self.port.unwrap_or(0)).await
    }
}

/// Serves the web UI until the command is interrupted.
async fn serve(daemon: &dyn Daemon, client: Client, port: u16) -> CommandResult {
    // Only managers have data to show. The error lists which nodes are managers.
    let _: Vec<NodeView> = client.get("/x/nodes").await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(|error| {
        CliError::from(error)
            .context(format!("cannot listen on port {port}"))
            .hint("Choose another one with --port.")
    })?;
    match client.endpoint() {
        _ if daemon.is_available() => daemon.serve_ui(listener, client).await?,
        Endpoint::Ssh(address) => over_ssh::serve(listener, address).await?,
        endpoint => {
            let message = format!(
                "this build of wharfie is only a client, and cannot serve the web UI of {endpoint}"
            );
            return Err(CliError::new(message).hint(
                "Use an ssh:// address, or open the address in the manager's `ui` setting.",
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}
