//! Warns about containers that were stopped to copy their volume, and were killed or have not restarted.

use std::collections::BTreeSet;

use wharfie_api_types::docker::container::{ContainerSummary, Mount};
use wharfie_api_types::docker::event::EventMessage;
use wharfie_api_types::docker::system::SystemInfo;
use wharfie_client::{Client, url};
use wharfie_output as output;

use crate::error::CliError;

/// The containers that were running before a copy.
pub(crate) struct RunningBefore {
    ids: BTreeSet<String>,
    /// The node's time when they were listed.
    at: String,
}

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
        Ok(Self {
            ids: users.map(|container| container.id).collect(),
            at: node_time(client).await?,
        })
    }

    /// Warns about the containers that have since been killed. Many programs save their data when they stop.
    pub(crate) async fn warn_about_killed(&self, client: &Client) -> Result<(), CliError> {
        if self.ids.is_empty() {
            return Ok(());
        }
        let until = node_time(client).await?;
        let filters = r#"{"event":["kill"]}"#;
        let query = [("filters", filters), ("since", &self.at), ("until", &until)];
        let mut events = client
            .watch::<EventMessage>(&url("/events", &query))
            .await?;
        while let Some(EventMessage { actor, .. }) = events.next().await? {
            let is_kill = actor
                .attributes
                .get("signal")
                .is_some_and(|signal| signal == "9");
            if is_kill && self.ids.contains(&actor.id) {
                let name = actor.attributes.get("name").unwrap_or(&actor.id);
                output::note(format!(
                    "warning: container {name} was killed, so data that it had not yet written is missing from its volume and from the copy. If it needs more time to stop, increase its `stop_grace_period`."
                ));
            }
        }
        Ok(())
    }

    /// Warns about the containers that have since failed or are still waiting to start, and returns
    /// whether there are any.
    pub(crate) async fn warn_about_stopped(self, client: &Client) -> Result<bool, CliError> {
        let containers: Vec<ContainerSummary> = client.get("/containers/json?all=1").await?;
        let is_down = |container: &&ContainerSummary| {
            let is_up = matches!(container.state.as_str(), "running" | "paused");
            self.ids.contains(&container.id)
                && !is_up
                && !container.status.starts_with("Exited (0)")
        };
        for container in containers.iter().filter(is_down) {
            let (name, status) = (container.name(), &container.status);
            output::note(format!(
                "warning: container {name} did not restart: {status}"
            ));
        }
        Ok(containers.iter().any(|it| is_down(&it)))
    }
}

async fn node_time(client: &Client) -> Result<String, CliError> {
    Ok(client.get::<SystemInfo>("/info").await?.system_time)
}
