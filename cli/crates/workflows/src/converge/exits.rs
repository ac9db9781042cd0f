//! Finds containers that have exited, although the status of their stack still shows them running.
//!
//! A node reports an exit only after it has released the container's addresses and ports, and the
//! managers then have to store the report. On a busy host, that can take seconds.

use std::time::{Duration, Instant};

use futures::future::join_all;
use scheduler::status::{ContainerStatus, StackStatus};
use wharfie_api_types::docker::stats::StatsResponse;
use wharfie_client::{ApiError, Client};
use wharfie_model::task::TaskState;

use super::status;
use crate::error::CliError;

const MAX_PARALLEL_REQUESTS: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Asks the nodes of these containers which of them have exited.
pub(super) async fn exited<'a>(
    client: &Client,
    containers: &[&'a ContainerStatus],
) -> Result<Vec<&'a ContainerStatus>, ApiError> {
    let mut exited = Vec::new();
    for batch in containers.chunks(MAX_PARALLEL_REQUESTS) {
        let requests = batch.iter().map(|container| has_exited(client, container));
        let answers = join_all(requests).await;
        for (container, answer) in batch.iter().zip(answers) {
            if answer? {
                exited.push(*container);
            }
        }
    }
    Ok(exited)
}

async fn has_exited(client: &Client, container: &ContainerStatus) -> Result<bool, ApiError> {
    // Unlike `inspect`, statistics come from the container's host.
    let path = format!("/containers/{}/stats?stream=0&one-shot=1", container.id);
    let request = client.get::<StatsResponse>(&path);
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(stats)) => Ok(stats.networks.is_none()),
        // The container was removed, or its node is not responding. Only the status can tell.
        Ok(Err(ApiError::Refused { .. })) | Err(_) => Ok(false),
        Ok(Err(error)) => Err(error),
    }
}

/// Returns the first status of a stack that shows all of these exits.
pub(super) async fn status_after(
    client: &Client,
    stack: &str,
    exited: &[&ContainerStatus],
) -> Result<StackStatus, CliError> {
    let started = Instant::now();
    loop {
        let current = status(client, stack).await?;
        let Some(name) = first_unreported(&current, exited) else {
            return Ok(current);
        };
        if started.elapsed() > REPORT_TIMEOUT {
            return Err(CliError::new(format!(
                "container {name} has exited, but its node has not reported why"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the name of an exited container that the status still shows as running.
fn first_unreported(stack: &StackStatus, exited: &[&ContainerStatus]) -> Option<String> {
    (stack.services.iter())
        .flat_map(|service| &service.containers)
        .filter(|container| container.state == TaskState::Running)
        .find(|container| exited.iter().any(|other| other.task == container.task))
        .map(|container| container.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::tests::parse_stack;

    #[test]
    fn an_exit_is_unreported_while_its_task_is_shown_as_running() {
        let running = parse_stack("web:running");
        let web = &running.services[0].containers[0];
        assert_eq!(first_unreported(&running, &[web]), Some(web.name.clone()));
        assert_eq!(first_unreported(&running, &[]), None);
        let mut failed = running.clone();
        failed.services[0].containers[0].state = TaskState::Failed;
        assert_eq!(first_unreported(&failed, &[web]), None);
    }
}
