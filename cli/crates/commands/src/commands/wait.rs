//! `wait`: blocks until the containers of services have stopped.

use futures::future::{select_all, try_join_all};
use wharfie_api_types::docker::container::{ContainerSummary, WaitResponse};
use wharfie_client::Client;
use wharfie_output as output;

use super::CommandResult;
use crate::deploy;
use crate::docker;
use crate::error::CliError;
use crate::exec_session::exit_code;
use crate::project::Context;

/// Block until containers of the specified services stop, and print their exit codes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Remove the project when the first container stops
    #[arg(long)]
    down_project: bool,
    #[arg(required = true)]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        let mut containers = docker::list_containers(&client, &project).await?;
        containers.retain(|container| self.services.iter().any(|name| name == container.service()));
        let containers = without_predecessors(&containers);
        if containers.is_empty() {
            return Err(CliError::new(format!(
                "no containers for project \"{project}\""
            )));
        }
        if self.down_project && context.global.dry_run {
            return super::down::Args::default().run(context).await;
        }
        let wait = |container: &ContainerSummary| {
            let path = format!("/containers/{}/wait", container.id);
            let (client, name) = (client.clone(), container.name().to_owned());
            let (project, container) = (project.clone(), container.clone());
            async move {
                let mut lines = client.post_lines::<WaitResponse>(&path, &[], None).await?;
                let code = lines
                    .next()
                    .await?
                    .map_or(1, |response| response.status_code);
                check_has_run(&client, &project, &container).await?;
                output::line(format!(
                    "container \"{name}\" exited with status code {code}"
                ));
                Ok::<_, CliError>(code)
            }
        };
        if self.down_project {
            let waits = containers.iter().map(|container| Box::pin(wait(container)));
            let first = async { select_all(waits).await.0 };
            let code = deploy::interruptible(first).await?;
            super::down::Args::default().run(context).await?;
            return Ok(exit_code(i32::try_from(code).unwrap_or(1)));
        }
        let codes = deploy::interruptible(try_join_all(containers.iter().map(wait))).await?;
        let last = codes.last().and_then(|&code| i32::try_from(code).ok());
        Ok(exit_code(last.unwrap_or(0)))
    }
}

/// Fails if a container is still only created. As in dockerd, waiting for it returns 0 at once.
async fn check_has_run(
    client: &Client,
    project: &str,
    container: &ContainerSummary,
) -> Result<(), CliError> {
    let is_unstarted = |it: &ContainerSummary| it.id == container.id && it.state == "created";
    if !is_unstarted(container) {
        return Ok(());
    }
    let current = docker::list_containers(client, project).await?;
    if current.iter().any(is_unstarted) {
        let name = container.name();
        return Err(CliError::new(format!("container \"{name}\" has never run"))
            .hint("Start it with `wharfie start`."));
    }
    Ok(())
}

/// Leaves out the exited containers that have a successor, such as a migration's previous version.
fn without_predecessors(containers: &[ContainerSummary]) -> Vec<ContainerSummary> {
    let is_replaced = |old: &ContainerSummary| {
        let is_successor =
            |new: &ContainerSummary| new.name() == old.name() && new.created > old.created;
        old.state == "exited" && containers.iter().any(is_successor)
    };
    let current = containers
        .iter()
        .filter(|container| !is_replaced(container));
    current.cloned().collect()
}
