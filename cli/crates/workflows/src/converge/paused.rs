//! Fails a command that starts services if one of their containers is paused, as Docker Compose
//! 5.5.1 does, and shows such containers as paused in the progress lines.
//!
//! A stack's status only reveals a pause through a health check, so this module asks the nodes.

use std::time::{Duration, Instant};

use scheduler::status::StackStatus;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_client::Client;
use wharfie_model::task::TaskState;

use super::Convergence;
use crate::docker;
use crate::error::CliError;
use crate::progress::StatusDiff;

/// Maximum age at which a list of paused containers is considered current.
const MAX_LIST_AGE: Duration = Duration::from_secs(1);

/// Maximum time that the progress lines wait for the list. A node may not be responding.
const MARK_TIMEOUT: Duration = Duration::from_secs(1);

/// Tells `status_diff` which containers are paused, if it would otherwise report them as running.
///
/// This affects only the wording, so a failed request does not fail the command. [`refuse_paused`]
/// decides the result.
pub(super) async fn mark(client: &Client, stack: &str, status_diff: &mut StatusDiff) {
    if !status_diff.reports_running_containers() {
        return;
    }
    let listing = docker::list_in_states(client, stack, &["paused"]);
    if let Ok(Ok(paused)) = tokio::time::timeout(MARK_TIMEOUT, listing).await {
        status_diff.set_paused(paused.into_iter().map(|container| container.id).collect());
    }
}

/// Waits for `converging`, and fails if it has reached its goal with a paused container. `scope` is empty for all services.
pub async fn refuse_paused(
    client: &Client,
    before: &StackStatus,
    scope: &[String],
    converging: impl Future<Output = Result<(Convergence, StackStatus), CliError>>,
) -> Result<(Convergence, StackStatus), CliError> {
    let listing = async {
        let mut containers = (before.services.iter()).flat_map(|service| &service.containers);
        let has_running = containers.any(|container| container.state == TaskState::Running);
        let has_none = !has_running || matches!(find(client, before, scope).await, Ok(None));
        (has_none, Instant::now())
    };
    // Run both concurrently, so that the common case is no slower.
    let (converged, (had_none, listed_at)) = tokio::join!(converging, listing);
    let (convergence, status) = converged?;
    // The command may have replaced a paused container, and another container may have been paused
    // in the meantime.
    if convergence == Convergence::Reached && (!had_none || listed_at.elapsed() > MAX_LIST_AGE) {
        check(client, before, scope).await?;
    }
    Ok((convergence, status))
}

/// Fails if one of the other services that these depend on has a paused container.
pub(crate) async fn refuse_paused_dependencies(
    client: &Client,
    stack: &StackStatus,
    services: &[String],
) -> Result<(), CliError> {
    let all = super::with_dependencies(stack, services).into_iter();
    let others: Vec<String> = all.filter(|name| !services.contains(name)).collect();
    if others.is_empty() {
        return Ok(());
    }
    check(client, stack, &others).await
}

async fn check(client: &Client, stack: &StackStatus, scope: &[String]) -> Result<(), CliError> {
    let Some(paused) = find(client, stack, scope).await? else {
        return Ok(());
    };
    let (service, name) = (paused.service(), paused.name());
    let error = CliError::new(format!(
        "service {service} failed: container {name} is paused"
    ));
    Err(error.hint(format!("Resume it with `wharfie unpause {service}`.")))
}

async fn find(
    client: &Client,
    stack: &StackStatus,
    scope: &[String],
) -> Result<Option<ContainerSummary>, CliError> {
    let containers = docker::list_in_states(client, &stack.name, &["paused"]).await?;
    Ok(containers.into_iter().find(|container| {
        let is_meant = scope.is_empty() || scope.iter().any(|name| name == container.service());
        is_meant && !container.is_one_off()
    }))
}
