//! `wait`: blocks until the containers of services have stopped.

use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::Client;
use wharfie_output as output;

use super::CommandResult;
use crate::deploy;
use crate::docker;
use crate::error::CliError;
use crate::exec_session::exit_code;
use crate::project::Context;

/// Block until containers of the specified services stop, and print their exit codes
///
/// Exits with the code of the container that stops last. Containers that have already exited count
/// only if none is running.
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
        let containers = awaited(&containers);
        if containers.is_empty() {
            return Err(CliError::new(format!(
                "no containers for project \"{project}\""
            )));
        }
        if self.down_project && context.global.dry_run {
            return super::down::Args::default().run(context).await;
        }
        let wait = |container| wait_for(&client, &project, container);
        let waiting = async {
            let mut code = 0;
            if containers.iter().all(has_exited) {
                for container in in_order_of_exit(&client, &containers).await? {
                    code = wait(container).await?;
                }
                return Ok(code);
            }
            let mut exits: FuturesUnordered<_> = containers.iter().map(wait).collect();
            while let Some(next) = exits.try_next().await? {
                code = next;
                if self.down_project {
                    break;
                }
            }
            Ok::<_, CliError>(code)
        };
        let code = deploy::interruptible(waiting).await?;
        if self.down_project {
            super::down::Args::default().run(context).await?;
        }
        Ok(exit_code(i32::try_from(code).unwrap_or(1)))
    }
}

/// Waits until a container stops, then prints and returns its exit code.
async fn wait_for(
    client: &Client,
    project: &str,
    container: &ContainerSummary,
) -> Result<i64, CliError> {
    let (path, name) = (
        format!("/containers/{}/wait", container.id),
        container.name(),
    );
    let wait = async || docker::awaited_exit_code(client.post_lines(&path, &[], None).await?).await;
    let mut code = wait().await?;
    if container.state == "created" {
        check_has_run(client, project, container).await?;
        // It may have started after the first answer.
        code = wait().await?;
    }
    output::line(format!(
        "container \"{name}\" exited with status code {code}"
    ));
    Ok(code)
}

/// Sorts exited containers by the time at which they stopped.
async fn in_order_of_exit<'a>(
    client: &Client,
    containers: &'a [ContainerSummary],
) -> Result<Vec<&'a ContainerSummary>, CliError> {
    let mut exits = Vec::new();
    for container in containers {
        let path = format!("/containers/{}/json", container.id);
        let details: ContainerInspect = client.get(&path).await?;
        let at = details.state.finished_at.parse::<jiff::Timestamp>();
        let at = at.map_err(|error| {
            CliError::new(format!(
                "invalid exit time of container \"{}\": {error}",
                container.name()
            ))
        })?;
        exits.push((at, container));
    }
    exits.sort_by_key(|(at, _)| *at);
    Ok(exits.into_iter().map(|(_, container)| container).collect())
}

/// Fails if a container is still only created. As in dockerd, waiting for it returns 0 at once.
async fn check_has_run(
    client: &Client,
    project: &str,
    container: &ContainerSummary,
) -> Result<(), CliError> {
    let is_unstarted = |it: &ContainerSummary| it.id == container.id && it.state == "created";
    let current = docker::list_containers(client, project).await?;
    if current.iter().any(is_unstarted) {
        let name = container.name();
        return Err(CliError::new(format!("container \"{name}\" has never run"))
            .hint("Start it with `wharfie start`."));
    }
    Ok(())
}

/// Selects the running containers, as Docker Compose does, and the created ones of services that
/// have none. If nothing is running, a quick job may have just finished, so exited containers count.
fn awaited(containers: &[ContainerSummary]) -> Vec<ContainerSummary> {
    let active = || containers.iter().filter(|it| it.is_active());
    let is_awaited = |container: &&ContainerSummary| {
        if has_exited(container) {
            // The previous version of a migration has the same name as its successor.
            let is_successor = |new: &ContainerSummary| {
                new.name() == container.name()
                    && (new.created > container.created || !has_exited(new))
            };
            return active().next().is_none() && !containers.iter().any(is_successor);
        }
        container.is_active() || !active().any(|it| it.service() == container.service())
    };
    containers.iter().filter(is_awaited).cloned().collect()
}

fn has_exited(container: &ContainerSummary) -> bool {
    container.state == "exited" && !container.held
}
