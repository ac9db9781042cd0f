//! Fails a command that starts services if one of their containers is paused, as Docker Compose 5.5.1 does.
//!
//! The status of a stack knows a pause only from a health check, so this asks the nodes.

use scheduler::model::task::TaskState;
use scheduler::status::StackStatus;

use super::Convergence;
use crate::connect::Client;
use crate::docker::{self, Container};
use crate::error::CliError;

/// Waits for `converging`, and fails if it has reached its goal with a paused container. `scope` is empty for all services.
pub(crate) async fn refuse_paused(
    client: &Client,
    before: &StackStatus,
    scope: &[String],
    converging: impl Future<Output = Result<(Convergence, StackStatus), CliError>>,
) -> Result<(Convergence, StackStatus), CliError> {
    let mut containers = before
        .services
        .iter()
        .flat_map(|service| &service.containers);
    if !containers.any(|container| container.state == TaskState::Running) {
        return converging.await;
    }
    // Both at once, so that the usual case takes no longer.
    let (converged, was_paused) = tokio::join!(converging, find(client, before, scope));
    let (convergence, status) = converged?;
    // The command may have replaced it.
    if convergence == Convergence::Reached
        && !matches!(was_paused, Ok(None))
        && let Some(paused) = find(client, before, scope).await?
    {
        let (service, name) = (paused.service(), paused.name());
        let error = CliError::new(format!(
            "service {service} failed: container {name} is paused"
        ));
        return Err(error.hint(format!("`wharfie unpause {service}` lets it go on.")));
    }
    Ok((convergence, status))
}

async fn find(
    client: &Client,
    stack: &StackStatus,
    scope: &[String],
) -> Result<Option<Container>, CliError> {
    let containers = docker::list_in_states(client, &stack.name, &["paused"]).await?;
    Ok(containers.into_iter().find(|container| {
        let is_meant = scope.is_empty() || scope.iter().any(|name| name == container.service());
        is_meant && !container.is_one_off()
    }))
}
