//! `port-forward`: makes ports of a service available on this machine, like `kubectl port-forward`.
//!
//! ```text
//! program ─► local port ══ API ══► node ══► the container's node ─► localhost in the container
//! ```
//!
//! Each connection looks up the container again and is a request of its own, so the command outlives containers,
//! restarts of the node, and managers.

mod local;

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::select_all;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;
use wharfie_client::{Client, Hijacked};
use wharfie_output as output;
use wharfie_sys::tcp_relay::{RelayError, relay};

use self::local::{Address, Listener, PortMapping};
use super::CommandResult;
use crate::contexts::managers::Managers;
use crate::error::CliError;
use crate::project::Context;
use crate::{deploy, docker};

/// How long a new connection waits for a container that is being replaced or restarted.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Forward local TCP ports to a service
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Addresses to listen on, separated by commas: IP addresses or `localhost`
    #[arg(
        long,
        value_name = "IP",
        default_value = "localhost",
        value_delimiter = ','
    )]
    address: Vec<Address>,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    service: String,
    /// Ports to forward. `:PORT` chooses a free local port
    #[arg(required = true, value_name = "[LOCAL:]PORT")]
    ports: Vec<PortMapping>,
}

/// The container that connections go to.
struct Destination {
    managers: Managers,
    project: String,
    service: String,
    index: Option<u32>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let destination = Destination {
            project: context.project_name()?,
            managers: context.managers(context.client().await?)?,
            service: self.service,
            index: self.index,
        };
        let client = destination.managers.current();
        destination.container_id(&client).await?;
        context.announce();
        context.unless_dry_run(format!("forward ports to service {}", destination.service))?;
        let listeners = local::listen(&self.address, &self.ports).await?;
        for Listener {
            address, target, ..
        } in &listeners
        {
            if !address.ip().is_loopback() {
                output::note(format!(
                    "warning: anyone who can reach {address} can connect to service {}",
                    destination.service
                ));
            }
            output::stream_line(format!("Forwarding from {address} -> {target}"));
        }
        deploy::cancellable(serve(context, &destination, &listeners)).await
    }
}

/// Forwards connections until the node denies access. Any other error ends only its own connection.
async fn serve(
    context: &Context,
    destination: &Destination,
    listeners: &[Listener],
) -> CommandResult {
    let mut connections = FuturesUnordered::new();
    loop {
        let accepting = listeners.iter().map(|it| Box::pin(it.accept()));
        tokio::select! {
            (accepted, _, _) = select_all(accepting) => match accepted {
                Ok((connection, port)) => connections.push(destination.forward(connection, port)),
                Err(error) => {
                    // Too many open files, for example: an immediate retry would fail as well.
                    output::note(format!("warning: cannot accept a connection: {error}"));
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            },
            Some(result) = connections.next() => {
                let result: Result<(), CliError> = result;
                match result {
                    Err(error) if matches!(error.status(), Some(401 | 403)) => return Err(error),
                    Err(error) => {
                        error.report(context.error_color());
                    }
                    Ok(()) => {}
                }
            }
        }
    }
}

impl Destination {
    async fn container_id(&self, client: &Client) -> Result<String, CliError> {
        let container = docker::running_container(client, &self.project, &self.service, self.index);
        Ok(container.await?.id)
    }

    async fn forward(&self, connection: TcpStream, port: u16) -> Result<(), CliError> {
        // A connection that cannot be forwarded must not look like an empty response.
        connection.set_zero_linger()?;
        let (input, output) = tokio::io::split(self.connect(port).await?);
        match relay(connection, input, output).await {
            // The local program knows how it ended its connection.
            Ok(()) | Err(RelayError::Connection(_)) => {}
            Err(RelayError::Stream(_)) => output::note(format!(
                "warning: a connection to port {port} of service {} was reset or lost",
                self.service
            )),
        }
        Ok(())
    }

    async fn connect(&self, port: u16) -> Result<Hijacked, CliError> {
        let deadline = Instant::now() + CONTAINER_TIMEOUT;
        loop {
            // An attempt on a silent manager can take all of the time. The next manager still gets one.
            let is_last = Instant::now() >= deadline;
            match self.try_connect(port).await {
                Err(error) if may_pass(error.status()) && !is_last => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    self.managers.choose_again().await?;
                }
                result => return result,
            }
        }
    }

    async fn try_connect(&self, port: u16) -> Result<Hijacked, CliError> {
        let client = self.managers.current();
        let id = self.container_id(&client).await?;
        let path = format!("/x/containers/{id}/forward?port={port}");
        Ok(client.open_stream(&path).await?)
    }
}

/// Returns whether an error is usual while a container or a node restarts. A closed port is not: programs expect to
/// learn of it at once.
fn may_pass(status: Option<u16>) -> bool {
    matches!(status, None | Some(404 | 409 | 503))
}
