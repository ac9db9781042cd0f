//! Requests the move of volumes, and waits for their containers.

use std::time::Duration;

use hyper::{Method, StatusCode};
use wharfie_api_types::x::volume::MoveRequest;
use wharfie_client::Client;
use wharfie_output as output;

use crate::backup::RunningBefore;
use crate::error::CliError;
use crate::operation;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns when the volumes have moved, and their containers run again. Ctrl-C cancels the move that is under way.
pub(crate) async fn run(client: &Client, request: &MoveRequest) -> Result<(), CliError> {
    let mut moving = [].as_slice();
    let work = async {
        let mut last_reason = String::new();
        loop {
            let running = RunningBefore::list_with_waiting(client, &request.volumes).await?;
            moving = &request.volumes;
            let result = client.send(Method::POST, "/x/volumes/move", request).await;
            moving = &[];
            match result {
                Ok(()) => return check_containers(client, request, running).await,
                // The disruption budget does not allow the move yet.
                Err(error) if error.status() == Some(StatusCode::TOO_MANY_REQUESTS.as_u16()) => {
                    let reason = format!("Volume {}: {error}", request.volumes.join(", "));
                    if reason != last_reason {
                        output::note(&reason);
                        last_reason = reason;
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(operation::explain(error)),
            }
        }
    };
    let result = operation::until_interrupted(work).await;
    match result {
        Some(result) => result,
        None => Err(operation::cancel(client, moving).await),
    }
}

async fn check_containers(
    client: &Client,
    request: &MoveRequest,
    running: RunningBefore,
) -> Result<(), CliError> {
    let failure = match running.wait_for_health(client).await? {
        Some(name) => format!("container {name} is not healthy"),
        None if running.warn_about_stopped(client).await? => {
            "a container has not started again".to_owned()
        }
        None => return Ok(()),
    };
    let volumes = request.volumes.join(", ");
    Err(
        CliError::new(format!("the data of {volumes} has moved, but {failure}"))
            .hint("`wharfie why` shows the cause."),
    )
}
