//! Warns about containers that were stopped to copy their volume and have not restarted.

use std::collections::BTreeSet;

use wharfie_api_types::docker::container::{ContainerSummary, Mount};
use wharfie_client::Client;
use wharfie_output as output;

use crate::error::CliError;

/// IDs of the containers that were running before a copy.
pub(crate) struct RunningBefore(BTreeSet<String>);

impl RunningBefore {
    /// Lists the containers that mount one of these volumes or host paths. If `names` is empty, any
    /// mount matches.
    pub(crate) async fn list(client: &Client, names: &[String]) -> Result<Self, CliError> {
        let containers: Vec<ContainerSummary> = client.get("/containers/json").await?;
        let is_copied = |mount: &Mount| {
            names.is_empty() || names.contains(&mount.name) || names.contains(&mount.source)
        };
        let users = (containers.into_iter()).filter(|container| {
            container.state != "restarting" && container.mounts.iter().any(is_copied)
        });
        Ok(Self(users.map(|container| container.id).collect()))
    }

    /// Warns about the containers that have since failed or are still waiting to start.
    pub(crate) async fn warn_about_stopped(self, client: &Client) -> Result<(), CliError> {
        let containers: Vec<ContainerSummary> = client.get("/containers/json?all=1").await?;
        let is_down = |container: &&ContainerSummary| {
            let is_up = matches!(container.state.as_str(), "running" | "paused");
            self.0.contains(&container.id) && !is_up && !container.status.starts_with("Exited (0)")
        };
        for container in containers.iter().filter(is_down) {
            let (name, status) = (container.name(), &container.status);
            output::note(format!(
                "warning: container {name} did not restart: {status}"
            ));
        }
        Ok(())
    }
}
