//! Warns about containers that were stopped to copy their volume, and have not restarted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use wharfie_api_types::docker::container::{ContainerSummary, Mount};
use wharfie_client::Client;
use wharfie_model::task::HealthStatus;
use wharfie_output as output;

use crate::error::CliError;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The node has already waited for the containers that it has stopped itself.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The same as the default `start_timeout` of an update.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(600);

/// The containers that were running before a copy.
pub(crate) struct RunningBefore {
    ids: BTreeSet<String>,
    /// The subset of `ids` that has to pass its health checks afterward.
    healthy: BTreeSet<String>,
}

impl RunningBefore {
    /// Lists the containers that have one of these names, or mount one of these volumes or host paths. If
    /// `names` is empty, any mount matches.
    pub(crate) async fn list(client: &Client, names: &[String]) -> Result<Self, CliError> {
        Self::matching(client, names, |container| !is_waiting(container)).await
    }

    /// Like [`Self::list`], but includes the containers that wait to run again, as on a drained node.
    pub(crate) async fn list_with_waiting(
        client: &Client,
        names: &[String],
    ) -> Result<Self, CliError> {
        Self::matching(client, names, |_| true).await
    }

    async fn matching(
        client: &Client,
        names: &[String],
        counts: fn(&ContainerSummary) -> bool,
    ) -> Result<Self, CliError> {
        let containers: Vec<ContainerSummary> = client.get("/containers/json").await?;
        let is_copied = |mount: &Mount| {
            names.is_empty() || names.contains(&mount.name) || names.contains(&mount.source)
        };
        let users = containers
            .iter()
            .filter(|container| counts(container))
            .filter(|container| {
                container.mounts.iter().any(is_copied)
                    || names.iter().any(|name| name == container.name())
            });
        Ok(Self {
            ids: users.clone().map(|it| it.id.clone()).collect(),
            healthy: (users.filter(|user| {
                user.health_status() == Some(HealthStatus::Healthy) || is_waiting(user)
            }))
            .map(|it| it.id.clone())
            .collect(),
        })
    }

    /// Waits until the containers have started, and those that were healthy have a result again.
    /// Returns the name of one that is now unhealthy, or has crashed in the meantime.
    pub(crate) async fn wait_for_health(
        &self,
        client: &Client,
    ) -> Result<Option<String>, CliError> {
        let start = Instant::now();
        loop {
            let containers: Vec<ContainerSummary> = client.get("/containers/json?all=1").await?;
            let mut is_starting = false;
            for container in containers.iter().filter(|it| self.ids.contains(&it.id)) {
                let (state, health) = (container.state.as_str(), container.health_status());
                let was_healthy = self.healthy.contains(&container.id);
                if was_healthy && (state == "restarting" || health == Some(HealthStatus::Unhealthy))
                {
                    return Ok(Some(container.name().to_owned()));
                }
                let is_checked = was_healthy && health == Some(HealthStatus::Starting);
                if is_checked && start.elapsed() > HEALTH_TIMEOUT {
                    return Ok(Some(container.name().to_owned()));
                }
                is_starting |= is_checked || state == "created" && start.elapsed() < START_TIMEOUT;
            }
            if !is_starting {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Warns about the containers that have since failed or are still waiting to start, and returns
    /// whether there are any.
    pub(crate) async fn warn_about_stopped(self, client: &Client) -> Result<bool, CliError> {
        let containers: Vec<ContainerSummary> = client.get("/containers/json?all=1").await?;
        let is_down = |container: &&ContainerSummary| {
            let is_up = matches!(container.state.as_str(), "running" | "paused");
            self.ids.contains(&container.id) && !is_up && container.exit_code != Some(0)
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

/// Returns whether a container waits to run again.
fn is_waiting(container: &ContainerSummary) -> bool {
    container.held || container.state == "restarting"
}
