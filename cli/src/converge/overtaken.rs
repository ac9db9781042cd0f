//! Notices that a later command has undone this one: it has started what this one stops, or stopped what this one starts.

use std::cell::RefCell;
use std::collections::BTreeSet;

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
    (stack.services.iter()).find(|service| is_wanted(service, scope))
}

fn is_wanted(service: &ServiceStatus, scope: &[String]) -> bool {
    // A schedule has containers only now and then, and `kill` leaves it alone.
    (scope.is_empty() || scope.contains(&service.name))
        && service.wanted > 0
        && service.job.is_none()
        && service.phase != ServicePhase::Removing
}

/// The services that were meant to run at some time during a command.
#[derive(Default)]
pub(crate) struct WantedServices(RefCell<BTreeSet<String>>);

impl WantedServices {
    pub(crate) fn observe(&self, wanted: BTreeSet<String>) {
        self.0.borrow_mut().extend(wanted);
    }

    /// Fails if the goal was reached, but one of them is not `wanted` any more. `verb` is the command that starts it.
    pub(crate) fn check(
        self,
        convergence: &Convergence,
        wanted: &BTreeSet<String>,
        verb: &str,
    ) -> Result<(), CliError> {
        match self.0.into_inner().difference(wanted).next() {
            Some(name) if *convergence == Convergence::Reached => {
                let error = CliError::new(format!("another command has stopped service {name}"));
                Err(error.hint(format!("Run `wharfie {verb}` again to start it.")))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The services in `scope`, or all, that are meant to run and have no schedule.
pub(crate) fn wanted(stack: &StackStatus, scope: &[String]) -> BTreeSet<String> {
    let services = stack.services.iter().filter(|it| is_wanted(it, scope));
    services.map(|service| service.name.clone()).collect()
}
