//! Delays the removal of a network, secret or config until the removed services that use it are gone.

use std::time::Duration;

use wharfie_model::service::Service;

use super::lifecycle::wait_for_state;
use crate::Context;
use crate::error::EngineError;

/// Containers have ten seconds to stop, unless their definition says otherwise.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until removed services that use a resource are gone. `docker stack rm` removes the
/// resources right after the services, which still have to stop. Gives up if a service does not
/// stop; the error from removing the resource then names that service.
pub async fn wait_for_removed_services(
    context: &Context,
    uses: impl Fn(&Service) -> bool,
) -> Result<(), EngineError> {
    let gone = wait_for_state(context, |state| {
        let mut services = state.services.values();
        let is_leaving = services.any(|service| service.removal.is_some() && uses(service));
        (!is_leaving).then_some(())
    });
    tokio::time::timeout(REMOVAL_TIMEOUT, gone)
        .await
        .unwrap_or(Ok(()))
}
