//! `node drain`: empties a node, optionally with its volumes.
//!
//! ```text
//! --move-volumes: pause the node ─► move its volumes ─┐
//!                                                     └► drain ─► --wait: until no container runs
//! ```
//!
//! The volumes move first, because a drained node would stop their containers for the whole copy.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use scheduler::control_plane::command::NodeUpdate;
use scheduler::drain::{DrainStatus, VolumeMove};
use wharfie_api_types::x::volume::MoveRequest;
use wharfie_client::{Client, escape};
use wharfie_model::node::{Availability, NodeState};
use wharfie_model::quantity::plural;
use wharfie_output as output;

use super::update_node;
use crate::commands::CommandResult;
use crate::error::CliError;
use crate::nodes::warn_about_cluster;
use crate::volume_move::VolumeMover;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Wait until no container runs on the node
    #[arg(long)]
    wait: bool,
    /// Fail if the command has not finished after this many seconds; 0 means no limit
    #[arg(long, value_name = "SECONDS", requires = "wait")]
    wait_timeout: Option<u64>,
    /// Move named volumes to other nodes with their containers, instead of stopping the containers
    #[arg(long)]
    move_volumes: bool,
    /// ID, ID prefix or hostname; `self` is the current node
    node: String,
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        let seconds = self.wait_timeout.filter(|it| *it > 0).unwrap_or(u64::MAX);
        let draining = VolumeMover::run(client, async |mover| self.drain(client, mover).await);
        let draining = tokio::time::timeout(Duration::from_secs(seconds), draining);
        draining.await.map_err(|_| {
            let (node, waited) = (&self.node, plural(seconds, "second"));
            CliError::new(format!("node {node} is not empty after {waited}"))
                .hint(self.retry_hint())
        })??;
        output::line(&self.node);
        warn_about_cluster(client).await;
        Ok(ExitCode::SUCCESS)
    }

    async fn drain(&self, client: &Client, mover: &mut VolumeMover) -> Result<(), CliError> {
        if self.move_volumes {
            self.move_all_volumes(client, mover).await?;
        }
        self.set_availability(client, Availability::Drain).await?;
        if self.wait {
            self.wait_until_empty(client).await
        } else {
            warn_about_budget(client, &self.node).await
        }
    }

    async fn move_all_volumes(
        &self,
        client: &Client,
        mover: &mut VolumeMover,
    ) -> Result<(), CliError> {
        let status = self.movable_status(client).await?;
        if client.is_dry_run() {
            (status.moves.iter()).for_each(|it| output::would(format!("move {}", describe(it))));
            return Ok(());
        }
        if status.availability == Availability::Active {
            self.set_availability(client, Availability::Pause).await?;
        }
        let mut announced = BTreeSet::new();
        loop {
            let status = self.movable_status(client).await?;
            if status.availability == Availability::Active {
                return Err(self.canceled());
            }
            let Some(next) = status.moves.into_iter().next() else {
                return Ok(());
            };
            if announced.insert(describe(&next)) {
                output::note(format!("Moving {}", describe(&next)));
            }
            let request = MoveRequest {
                volumes: next.volumes,
                node: next.node,
                overwrite: false,
            };
            let attempt = mover.attempt(client, &request).await;
            attempt.map_err(|error| error.hint(self.retry_hint()))?;
        }
    }

    /// Returns the node's status, and fails if some of its data cannot move.
    async fn movable_status(&self, client: &Client) -> Result<DrainStatus, CliError> {
        let status = self.responsive_status(client).await?;
        if status.immovable.is_empty() {
            return Ok(status);
        }
        let (node, reasons) = (&self.node, status.immovable.join("\n  "));
        Err(CliError::new(format!("node {node} has data that cannot move:\n  {reasons}")).hint(
            "Move the other volumes with `wharfie volume move`, and drain without `--move-volumes`. That stops the containers whose data stays.",
        ))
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

    async fn set_availability(
        &self,
        client: &Client,
        availability: Availability,
    ) -> Result<(), CliError> {
        let update = NodeUpdate {
            availability: Some(availability),
            ..NodeUpdate::default()
        };
        update_node(client, &self.node, &update).await.map(drop)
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
            "Node {node} gets no new containers. Check `wharfie why` and repeat the command, or cancel with `wharfie node update --availability active {node}`."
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

fn describe(planned: &VolumeMove) -> String {
    format!("{} to {}", planned.volumes.join(", "), planned.hostname)
}
