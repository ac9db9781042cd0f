//! `join` and `leave`: adds this host to a cluster, or removes it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::builder::NonEmptyStringValueParser;
use hyper::{Method, StatusCode};
use scheduler::control_plane::command::Force;
use wharfie_api_types::x::cluster::{ClusterInfo, JoinRequest, JoinResponse, LeaveRequest};
use wharfie_api_types::x::stack::StackSummary;
use wharfie_client::{ApiError, Client};
use wharfie_model::node::Role;
use wharfie_output as output;

use super::CommandResult;
use super::node::wait_for_vote;
use super::resource::AvailabilityArg;
use crate::error::CliError;
use crate::project::Context;

/// Timeout for the node to start. A node with many containers takes seconds.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often `leave` repeats a request that a restart of the node has interrupted.
const MAX_LEAVE_RETRIES: u32 = 3;

/// Join a cluster as a worker or manager
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Join token, as printed by `wharfie cluster join-token`; determines the node's
    /// role. Omit it to tell a member of the cluster where its managers have moved
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    token: Option<String>,
    /// Manager address, as HOST or HOST:PORT; if it does not respond, the next one is tried
    #[arg(required = true, value_name = "ADDRESS")]
    managers: Vec<String>,
    /// Advertised address [default: the local address used to reach the manager]
    #[arg(long, value_name = "ADDRESS", requires = "token")]
    advertise_addr: Option<String>,
    /// Address to listen on for other nodes [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDRESS", requires = "token")]
    listen_addr: Option<String>,
    /// Availability of the node
    #[arg(long, value_enum, default_value = "active", requires = "token")]
    availability: AvailabilityArg,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        context.require_one_host("join")?;
        let client = context.node().await?;
        let request = JoinRequest {
            token: self.token.unwrap_or_default(),
            managers: self.managers,
            listen: self.listen_addr,
            advertise: self.advertise_addr,
            availability: self.availability.into(),
        };
        let joined: JoinResponse = client
            .send_json(Method::POST, "/x/cluster/join", &request)
            .await?;
        if request.token.is_empty() {
            output::line("This node has found a manager, and is reconnecting.");
            return Ok(ExitCode::SUCCESS);
        }
        warn_about_name(&joined);
        wait_until(&client, |info| info.id == joined.cluster).await?;
        let role = joined.role;
        if role == Role::Manager {
            wait_for_vote(&client, "self").await;
        }
        output::line(format!("This node joined the cluster as a {role}."));
        Ok(ExitCode::SUCCESS)
    }
}

/// Tells the user if a new node has another name than its host.
pub(super) fn warn_about_name(joined: &JoinResponse) {
    if let Some(name) = &joined.renamed_to {
        output::note(format!(
            "warning: the node is named {name}, because its hostname is already in use or not valid. \
             To rename it, run `wharfie node update --name NAME {name}` on a manager."
        ));
    }
}

/// Leave the cluster
#[derive(Debug, clap::Args)]
pub(crate) struct LeaveArgs {
    /// Force this node to leave the cluster, ignoring warnings
    #[arg(short, long)]
    force: bool,
}

impl LeaveArgs {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        context.require_one_host("leave")?;
        let client = context.client().await?;
        let force = if self.force { Force::Yes } else { Force::No };
        leave(&client, &LeaveRequest { force }).await?;
        wait_until(&client, |info| info.id.is_empty()).await?;
        output::line("This node left the cluster.");
        // The message is best effort: the node has left either way.
        let kept = client.get::<Vec<StackSummary>>("/x/stacks").await;
        if let Some(kept) = kept.ok().filter(|kept| !kept.is_empty()) {
            let names: Vec<String> = kept.into_iter().map(|stack| stack.name).collect();
            output::note(format!(
                "It was the last manager, and keeps running these projects: {}. `wharfie -p NAME down` removes one.",
                names.join(", ")
            ));
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Asks the node to leave. A node restarts when its role changes, so a request that follows a
/// demotion may have to be repeated. That is safe even if the managers have already removed the node.
async fn leave(client: &Client, request: &LeaveRequest) -> Result<(), CliError> {
    let mut retries = 0;
    loop {
        match client.send(Method::POST, "/x/cluster/leave", request).await {
            Err(error) if is_interrupted(&error) && retries < MAX_LEAVE_RETRIES => retries += 1,
            result => return Ok(result?),
        }
        if wait_until(client, |_| true).await?.id.is_empty() {
            // Only the response was lost.
            return Ok(());
        }
    }
}

/// Returns whether a request may have failed only because the node is restarting.
fn is_interrupted(error: &ApiError) -> bool {
    matches!(error, ApiError::Broken(_))
        || error.status() == Some(StatusCode::MISDIRECTED_REQUEST.as_u16())
}

/// Waits until the node has restarted and responds again.
pub(super) async fn wait_for_restart(client: &Client) -> Result<(), CliError> {
    // The node may not have stopped yet, and would respond with its pre-restart state.
    tokio::time::sleep(POLL_INTERVAL * 10).await;
    wait_until(client, |_| true).await?;
    Ok(())
}

/// Waits until the restarted node reports the desired state.
async fn wait_until(
    client: &Client,
    is_wanted: impl Fn(&ClusterInfo) -> bool,
) -> Result<ClusterInfo, CliError> {
    let started = Instant::now();
    loop {
        if let Ok(info) = client.get::<ClusterInfo>("/x/cluster").await
            && is_wanted(&info)
        {
            return Ok(info);
        }
        if started.elapsed() > START_TIMEOUT {
            return Err(CliError::new(format!(
                "the node is not responding {} s after its restart",
                START_TIMEOUT.as_secs()
            ))
            .hint("See its log: agent.log in the data root, or `journalctl -u wharfie`."));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
