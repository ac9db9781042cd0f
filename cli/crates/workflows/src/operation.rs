//! Waits for an operation. The cluster completes it even if the client goes away, so Ctrl-C has to cancel it.

use hyper::Method;
use wharfie_client::{ApiError, Client};
use wharfie_output as output;

use crate::deploy;
use crate::error::{CliError, INTERRUPTED};

/// Waits for a request that runs an operation on these volumes.
pub async fn wait<T>(
    client: &Client,
    volumes: &[String],
    request: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, CliError> {
    let described = async { request.await.map_err(explain) };
    match until_interrupted(described).await {
        Some(result) => result,
        None => Err(cancel(client, volumes).await),
    }
}

/// Returns `None` after Ctrl-C.
pub async fn until_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        result = work => Some(result),
        Ok(()) = tokio::signal::ctrl_c() => None,
    }
}

/// Cancels the operations on these volumes, and returns the error with which the command ends.
pub async fn cancel(client: &Client, volumes: &[String]) -> CliError {
    if volumes.is_empty() || client.is_dry_run() {
        return CliError::silent(INTERRUPTED);
    }
    cancel_with(client.send_json(Method::POST, "/x/operations/cancel", &volumes)).await
}

/// Like [`cancel`], with any request that describes what it has canceled.
pub async fn cancel_with(request: impl Future<Output = Result<Vec<String>, ApiError>>) -> CliError {
    match deploy::interruptible(async { Ok::<_, CliError>(request.await) }).await {
        Ok(Ok(goals)) => {
            for goal in goals {
                output::note(format!("\nCanceled {goal}."));
            }
        }
        Ok(Err(error)) => output::note(format!("\nwarning: nothing was canceled: {error}")),
        Err(interrupted_again) => return interrupted_again,
    }
    CliError::silent(INTERRUPTED)
}

/// Says that a broken connection does not end the operation.
pub fn explain(error: ApiError) -> CliError {
    match error {
        ApiError::Broken(_) => CliError::from(error).hint(
            "If the cluster has begun the work, it finishes it. `wharfie volume ls` and `wharfie rollout history` show the result.",
        ),
        other => other.into(),
    }
}
