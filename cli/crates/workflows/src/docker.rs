//! Finds the containers of a project through the Docker Engine API, and describes them to the user.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use wharfie_api_types::docker::container::{ContainerSummary, PROJECT_LABEL, WaitResponse};
use wharfie_api_types::docker::inspect::ContainerState;
use wharfie_client::{ApiError, Client, JsonLines, url};
use wharfie_model::sorted_json;
use wharfie_output::decimal_size;

use crate::error::CliError;
use crate::nodes::KnownNodes;

/// Returns the size, such as `12B (virtual 1.24MB)`.
pub fn container_size(container: &ContainerSummary) -> String {
    let written = decimal_size(container.size_rw.unwrap_or(0));
    match container.size_root_fs {
        None | Some(0) => written,
        Some(total) => format!("{written} (virtual {})", decimal_size(total)),
    }
}

/// Returns the prefix of the container's log lines, such as `web-1`.
pub fn log_name(container: &ContainerSummary) -> String {
    container_label(container.label(PROJECT_LABEL), container.name())
}

/// Returns the container's name without the project prefix, such as `web-1`. A name without that
/// prefix is unchanged.
pub fn container_label(project: &str, name: &str) -> String {
    name.strip_prefix(project)
        .and_then(|rest| rest.strip_prefix('-'))
        .filter(|rest| !rest.is_empty())
        .unwrap_or(name)
        .to_owned()
}

/// Reads the exit code from the response to `POST /containers/{id}/wait`. Fails if the code is
/// unknown, for example because the container's node is down.
pub async fn awaited_exit_code(mut response: JsonLines<WaitResponse>) -> anyhow::Result<i64> {
    let Some(exit) = response.next().await? else {
        anyhow::bail!("the node closed the connection before the container stopped");
    };
    match exit.error {
        Some(error) => Err(anyhow::Error::msg(error.message)),
        None => Ok(exit.status_code),
    }
}

/// Lists the containers of a project, stopped ones included, sorted by service and number.
pub async fn list_containers(
    client: &Client,
    project: &str,
) -> Result<Vec<ContainerSummary>, ApiError> {
    list_in_states(client, project, &[]).await
}

/// Like [`list_containers`], but limited to containers in one of `states`, such as `paused`. An
/// empty list matches all.
pub async fn list_in_states(
    client: &Client,
    project: &str,
    states: &[&str],
) -> Result<Vec<ContainerSummary>, ApiError> {
    let mut filters = BTreeMap::from([("label", vec![format!("{PROJECT_LABEL}={project}")])]);
    for state in states {
        filters
            .entry("status")
            .or_default()
            .push((*state).to_owned());
    }
    let filters = sorted_json::to_value(&filters).to_string();
    let path = url("/containers/json", &[("all", "1"), ("filters", &filters)]);
    let mut containers: Vec<ContainerSummary> = client.get(&path).await?;
    containers.sort_by_key(|container| {
        (
            container.service().to_owned(),
            container.number(),
            container.name().to_owned(),
        )
    });
    Ok(containers)
}

/// Finds a service's running container with the given number, or by default the lowest-numbered
/// one. As in Docker Compose, the newest `run` container is chosen only if there is no other. The
/// same applies to a paused container.
pub async fn running_container(
    client: &Client,
    project: &str,
    service: &str,
    number: Option<u32>,
) -> Result<ContainerSummary, CliError> {
    let containers = list_containers(client, project).await?;
    let is_known = containers
        .iter()
        .any(|container| container.service() == service);
    let similar =
        wharfie_syntax::suggest::nearest(service, containers.iter().map(ContainerSummary::service))
            .map(str::to_owned);
    let has_number = |container: &ContainerSummary| {
        number.is_none_or(|number| container.number() == number && !container.is_one_off())
    };
    let found = containers
        .into_iter()
        .filter(|container| {
            let is_up = container.is_running() || container.is_paused();
            is_up && container.service() == service && has_number(container)
        })
        .min_by_key(|container| {
            let age = container.is_one_off().then_some(Reverse(container.created));
            (container.is_one_off(), container.is_paused(), age)
        });
    match found {
        Some(container) => Ok(container),
        None => {
            let error = not_running(service, number, is_known, similar);
            Err(with_worker_hint(client, error).await)
        }
    }
}

/// Replaces the hint on a worker, which sees only its own containers.
async fn with_worker_hint(client: &Client, error: CliError) -> CliError {
    match KnownNodes::fetch(client).await.worker_hint() {
        Some(hint) => error.hint(hint),
        None => error,
    }
}

fn not_running(
    service: &str,
    number: Option<u32>,
    is_known: bool,
    similar: Option<String>,
) -> CliError {
    match (number, similar) {
        (None, Some(similar)) if !is_known => {
            CliError::new(format!("service \"{service}\" is not running"))
                .hint(format!("Did you mean `{similar}`?"))
        }
        (None, _) if is_known => CliError::new(format!("service \"{service}\" is not running"))
            .hint(format!(
                "`wharfie why {service}` explains why; `wharfie up -d {service}` starts it."
            )),
        (None, _) => CliError::new(format!("service \"{service}\" is not running"))
            .hint(format!("Start it with `wharfie up -d {service}`, or with `wharfie start {service}` if it is asleep.")),
        (Some(number), _) => CliError::new(format!(
            "service \"{service}\" is not running container #{number}"
        )),
    }
}

/// Returns the reason why a client cannot attach to the container, using Docker's wording.
pub fn attach_problem(state: &ContainerState) -> Option<&'static str> {
    if !state.running {
        Some("cannot attach to a stopped container, start it first")
    } else if state.paused {
        Some("cannot attach to a paused container, unpause it first")
    } else if state.restarting {
        Some("cannot attach to a restarting container, wait until it is running")
    } else {
        None
    }
}

/// Lists the containers of the named services, or of all services of the project if none is named.
///
/// # Errors
///
/// Fails if a named service, or the project, has no container.
pub async fn containers_of_services(
    client: &Client,
    project: &str,
    services: &[String],
) -> Result<Vec<ContainerSummary>, CliError> {
    let mut containers = list_containers(client, project).await?;
    let has_none = |name: &&String| {
        !containers
            .iter()
            .any(|container| container.service() == *name)
    };
    if let Some(unknown) = services.iter().find(has_none) {
        let similar = wharfie_syntax::suggest::nearest(
            unknown,
            containers.iter().map(ContainerSummary::service),
        );
        let hint = match similar {
            Some(similar) => format!("Did you mean `{similar}`?"),
            None => format!("Start it with `wharfie up -d {unknown}`."),
        };
        let error = CliError::new(format!("no container found for service \"{unknown}\""));
        return Err(with_worker_hint(client, error.hint(hint)).await);
    }
    if containers.is_empty() {
        let error = CliError::new(format!("no container found for project \"{project}\""))
            .hint("Start it with `wharfie up -d`.");
        return Err(with_worker_hint(client, error).await);
    }
    containers.retain(|container| {
        services.is_empty() || services.iter().any(|name| name == container.service())
    });
    Ok(containers)
}

/// Finds a service's container, running or not, with the given number, or by default the first.
///
/// # Errors
///
/// Fails if there is none.
pub async fn find_container(
    client: &Client,
    project: &str,
    service: &str,
    number: Option<u32>,
) -> Result<ContainerSummary, CliError> {
    containers_of_services(client, project, &[service.to_owned()])
        .await?
        .into_iter()
        .find(|container| {
            !container.is_one_off() && number.is_none_or(|number| container.number() == number)
        })
        .ok_or_else(|| {
            CliError::new(format!(
                "service \"{service}\" has no container #{}",
                number.unwrap_or(1)
            ))
        })
}
