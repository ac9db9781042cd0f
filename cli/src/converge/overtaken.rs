//! Notices that a later command has started the services that this one waits to see stopped or removed.

use scheduler::status::{ServicePhase, ServiceStatus, StackStatus};

use super::Convergence;
use crate::error::CliError;

/// Turns a goal that is pending and will never be reached into a failure. An empty `scope` means all services.
pub(crate) fn fail_if_started(
    convergence: Convergence,
    stack: &StackStatus,
    scope: &[String],
) -> Convergence {
    match started(stack, scope) {
        Some(service) if convergence == Convergence::Pending => {
            Convergence::Failed(vec![service.name.clone()])
        }
        Some(_) | None => convergence,
    }
}

/// Returns the error for a failure of [`fail_if_started`].
pub(crate) fn check(
    convergence: &Convergence,
    stack: &StackStatus,
    scope: &[String],
) -> Result<(), CliError> {
    match (convergence, started(stack, scope)) {
        (Convergence::Failed(_), Some(service)) => {
            let name = &service.name;
            let message = format!("another command has started service {name} again");
            Err(CliError::new(message).hint("Run `wharfie ps` to see what is running."))
        }
        _ => Ok(()),
    }
}

fn started<'a>(stack: &'a StackStatus, scope: &[String]) -> Option<&'a ServiceStatus> {
    stack.services.iter().find(|service| {
        // `kill` leaves a schedule alone.
        (scope.is_empty() || scope.contains(&service.name))
            && service.wanted > 0
            && service.job.is_none()
            && service.phase != ServicePhase::Removing
    })
}
