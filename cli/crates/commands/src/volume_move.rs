//! Requests the move of volumes, for `volume move` and `node drain`.

use std::time::Duration;

use hyper::{Method, StatusCode};
use wharfie_api_types::x::volume::MoveRequest;
use wharfie_client::Client;
use wharfie_output as output;

use crate::backup::RunningBefore;
use crate::error::CliError;
use crate::operation;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Remembers what it has printed, so that a long wait takes one line.
#[derive(Default)]
pub(crate) struct VolumeMover {
    last_reason: String,
    /// The volumes of the request that is under way.
    moving: Vec<String>,
}

impl VolumeMover {
    /// Runs work that moves volumes. Ctrl-C ends it, and cancels the move that is under way.
    pub(crate) async fn run<T>(
        client: &Client,
        work: impl AsyncFnOnce(&mut Self) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let mut mover = Self::default();
        match operation::until_interrupted(work(&mut mover)).await {
            Some(result) => result,
            None => Err(operation::cancel(client, &mover.moving).await),
        }
    }

    /// Returns whether the volumes have moved. If the disruption budget does not allow that yet,
    /// says why, and returns when it is time for the next attempt.
    pub(crate) async fn attempt(
        &mut self,
        client: &Client,
        request: &MoveRequest,
    ) -> Result<bool, CliError> {
        let running = RunningBefore::list_with_waiting(client, &request.volumes).await?;
        self.moving.clone_from(&request.volumes);
        let result = client.send(Method::POST, "/x/volumes/move", request).await;
        self.moving.clear();
        match result {
            Err(error) if error.status() == Some(StatusCode::TOO_MANY_REQUESTS.as_u16()) => {
                let reason = format!("Volume {}: {error}", request.volumes.join(", "));
                if reason != self.last_reason {
                    output::note(&reason);
                    self.last_reason = reason;
                }
                tokio::time::sleep(RETRY_DELAY).await;
                return Ok(false);
            }
            result => result.map_err(operation::explain)?,
        }
        let failure = match running.wait_for_health(client).await? {
            Some(name) => format!("container {name} is not healthy"),
            None if running.warn_about_stopped(client).await? => {
                "a container has not started again".to_owned()
            }
            None => return Ok(true),
        };
        let volumes = request.volumes.join(", ");
        Err(
            CliError::new(format!("the data of {volumes} has moved, but {failure}"))
                .hint("`wharfie why` shows the cause."),
        )
    }
}
