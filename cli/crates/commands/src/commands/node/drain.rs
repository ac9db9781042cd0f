//! `node drain`: empties a node, optionally with its volumes. The cluster does the work, and this command shows it.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use hyper::Method;
use scheduler::control_plane::command::NodeUpdate;
use scheduler::drain::{self, DrainStatus};
use wharfie_client::{Client, escape};
use wharfie_model::node::{Availability, NodeState};
use wharfie_model::operation::Failure;
use wharfie_model::quantity::plural;
use wharfie_output as output;

use super::update_node;
use crate::commands::CommandResult;
use crate::deploy;
use crate::error::CliError;
use crate::nodes::warn_about_cluster;
use crate::operation;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Wait until no container runs on the node
    #[arg(long)]
    wait: bool,
    /// Fail if the command has not finished after this many seconds; 0 means no limit
    #[arg(long, value_name = "SECONDS", requires = "wait")]
    wait_timeout: Option<u64>,
    /// Move volumes and bind mounts to other nodes with their containers, instead of stopping the containers
    #[arg(long)]
    move_volumes: bool,
    /// ID, ID prefix or hostname; `self` is the current node
    node: String,
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        let seconds = self.wait_timeout.filter(|it| *it > 0).unwrap_or(u64::MAX);
        let draining = tokio::time::timeout(Duration::from_secs(seconds), self.drain(client));
        draining.await.map_err(|_| {
            let (node, waited) = (&self.node, plural(seconds, "second"));
            CliError::new(format!("node {node} is not empty after {waited}"))
                .hint(self.retry_hint())
        })??;
        output::line(&self.node);
        warn_about_cluster(client).await;
        Ok(ExitCode::SUCCESS)
    }

    async fn drain(&self, client: &Client) -> Result<(), CliError> {
        if self.move_volumes && !client.is_dry_run() {
            let moved = operation::until_interrupted(self.drain_with_volumes(client)).await;
            let Some(result) = moved else {
                let path = path(&self.node);
                return Err(operation::cancel_with(client.call_json(Method::DELETE, &path)).await);
            };
            result?;
        } else {
            if self.move_volumes {
                self.list_moves(client).await?;
            }
            let update = NodeUpdate {
                availability: Some(Availability::Drain),
                ..NodeUpdate::default()
            };
            update_node(client, &self.node, &update).await?;
        }
        if self.wait {
            deploy::interruptible(self.wait_until_empty(client)).await
        } else {
            warn_about_budget(client, &self.node).await
        }
    }

    async fn drain_with_volumes(&self, client: &Client) -> Result<(), CliError> {
        let (path, mut shown) = (path(&self.node), BTreeSet::new());
        let mut show = |lines: Vec<String>| {
            for line in lines {
                if shown.insert(line.clone()) {
                    output::note(line);
                }
            }
        };
        let progress = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                // The other request reports what fails.
                if let Ok(status) = client.get::<DrainStatus>(&path).await {
                    show(status.progress);
                }
            }
        };
        let moves = tokio::select! {
            result = client.call_json(Method::POST, &path) => result.map_err(operation::explain)?,
            never = progress => never,
        };
        show(moves);
        Ok(())
    }

    /// Prints the moves of a dry run, and fails if some of the node's data cannot move.
    async fn list_moves(&self, client: &Client) -> Result<(), CliError> {
        let status = self.responsive_status(client).await?;
        if !status.immovable.is_empty() {
            let Failure { message, hint } = drain::refusal(&self.node, &status.immovable);
            return Err(hint
                .into_iter()
                .fold(CliError::new(message), CliError::hint));
        }
        for planned in &status.moves {
            output::would(format!("move {planned}"));
        }
        Ok(())
    }

    async fn wait_until_empty(&self, client: &Client) -> Result<(), CliError> {
        let (node, mut shown) = (&self.node, BTreeSet::new());
        let status = loop {
            let status = self.responsive_status(client).await?;
            if status.availability != Availability::Drain {
                return Err(self.canceled());
            }
            if status.remaining.is_empty() {
                break status;
            }
            for (name, reason) in status.remaining {
                let line = format!("Container {name}: {reason}");
                if shown.insert(line.clone()) {
                    output::note(line);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        for (name, reason) in &status.unplaced {
            output::note(format!(
                "warning: container {name} is not running: {reason}"
            ));
        }
        if status.standalone.is_empty() {
            return Ok(());
        }
        let names = status.standalone.join(", ");
        Err(CliError::new(format!(
            "standalone containers are still running on node {node}: {names}"
        ))
        .hint("A drain leaves them alone. Stop them with `wharfie container stop`."))
    }

    async fn responsive_status(&self, client: &Client) -> Result<DrainStatus, CliError> {
        let status: DrainStatus = client.get(&path(&self.node)).await?;
        if status.state == NodeState::Ready {
            return Ok(status);
        }
        let text = format!(
            "node {} is not responding, so its containers may still be running",
            self.node
        );
        Err(CliError::new(text).hint("`wharfie node ls` shows the status of the node."))
    }

    fn canceled(&self) -> CliError {
        CliError::new(format!(
            "another command has ended the drain of node {}",
            self.node
        ))
    }

    fn retry_hint(&self) -> String {
        let node = &self.node;
        format!(
            "The drain goes on. Check `wharfie why` and repeat the command, or cancel with `wharfie node update --availability active {node}`."
        )
    }
}

/// Warns about the containers that a drain may not stop yet.
pub(super) async fn warn_about_budget(client: &Client, node: &str) -> Result<(), CliError> {
    let status: DrainStatus = client.get(&path(node)).await?;
    for (name, reason) in &status.remaining {
        if status.over_budget.contains(name) {
            output::note(format!("warning: container {name} keeps running: {reason}"));
        }
    }
    Ok(())
}

fn path(node: &str) -> String {
    format!("/x/nodes/{}/drain", escape(node))
}
