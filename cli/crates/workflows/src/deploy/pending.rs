//! Cancels the deployments that are waiting for their images or snapshots. The cluster applies them even if their client
//! has gone.

use hyper::Method;
use scheduler::status::StackStatus;
use wharfie_client::{ApiError, Client};
use wharfie_output as output;

use crate::converge::stack_path;

/// Cancels the pending deployments of these services, or all if none is named, and describes them.
pub async fn cancel(
    client: &Client,
    stack: &str,
    services: &[String],
) -> Result<Vec<String>, ApiError> {
    let path = stack_path(stack, "/cancel");
    client.send_json(Method::POST, &path, &services).await
}

/// Lets `stop` and `down` win over a deployment, even one whose services do not exist yet.
pub async fn supersede(
    client: &Client,
    stack: &StackStatus,
    services: &[String],
) -> Result<(), ApiError> {
    if !stack.has_pending_deployment {
        return Ok(());
    }
    if client.is_dry_run() {
        output::would("cancel any pending deployment of these services");
        return Ok(());
    }
    for goal in cancel(client, &stack.name, services).await? {
        output::note(format!("Canceled {goal}."));
    }
    Ok(())
}
