//! Detects that a later command has started what this command stops, or stopped what it starts. Neither is a deployment,
//! so the history does not [tell](super::outcome).

use std::cell::RefCell;
use std::collections::BTreeSet;

use scheduler::status::{ServicePhase, ServiceStatus, StackStatus};

use super::Convergence;
use crate::error::CliError;

/// Turns a goal that is pending and will never be reached into a failure. An empty `scope` means all services.
pub fn fail_if_started(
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
pub fn check(
    convergence: &Convergence,
    stack: &StackStatus,
    scope: &[String],
) -> Result<(), CliError> {
    match convergence {
        Convergence::Failed(_) => check_stopped(stack, scope),
        Convergence::Pending | Convergence::Reached => Ok(()),
    }
}

/// Fails if one of the services is to run again.
pub fn check_stopped(stack: &StackStatus, scope: &[String]) -> Result<(), CliError> {
    let Some(ServiceStatus { name, .. }) = started(stack, scope) else {
        return Ok(());
    };
    let error = CliError::new(format!("another command has started service {name} again"));
    Err(error.hint("Run `wharfie ps` to see what is running."))
}

fn started<'a>(stack: &'a StackStatus, scope: &[String]) -> Option<&'a ServiceStatus> {
    (stack.services.iter()).find(|service| is_wanted(service, scope))
}

fn is_wanted(service: &ServiceStatus, scope: &[String]) -> bool {
    // A scheduled service only has containers intermittently, and `kill` leaves the schedule alone.
    (scope.is_empty() || scope.contains(&service.name))
        && (service.wanted > 0 || service.is_asleep)
        && service.job.is_none()
        && service.phase != ServicePhase::Removing
}

/// Fails if one of these services is gone.
pub fn check_not_removed(services: &BTreeSet<String>, stack: &StackStatus) -> Result<(), CliError> {
    let exists = |name: &String| {
        let mut services = stack.services.iter();
        services.any(|service| service.name == *name && service.phase != ServicePhase::Removing)
    };
    match services.iter().find(|name| !exists(name)) {
        Some(name) => Err(
            CliError::new(format!("another command has removed service {name}"))
                .hint("Run `wharfie ps` to see what is running."),
        ),
        None => Ok(()),
    }
}

/// The services that were supposed to be running at some point during a command.
#[derive(Default)]
pub struct WantedServices(RefCell<BTreeSet<String>>);

impl WantedServices {
    pub fn observe(&self, wanted: BTreeSet<String>) {
        self.0.borrow_mut().extend(wanted);
    }

    pub fn into_names(self) -> BTreeSet<String> {
        self.0.into_inner()
    }

    /// Fails if the goal was reached but one of the services is no longer `wanted`. `verb` is the
    /// command that starts it.
    pub fn check(
        self,
        convergence: &Convergence,
        wanted: &BTreeSet<String>,
        verb: &str,
    ) -> Result<(), CliError> {
        match self.into_names().difference(wanted).next() {
            Some(name) if *convergence == Convergence::Reached => {
                let error = CliError::new(format!("another command has stopped service {name}"));
                Err(error.hint(format!("Run `wharfie {verb}` again to start it.")))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns the services in `scope`, or among all services, that should be running and have no
/// schedule.
pub fn wanted(stack: &StackStatus, scope: &[String]) -> BTreeSet<String> {
    let services = stack.services.iter().filter(|it| is_wanted(it, scope));
    services.map(|service| service.name.clone()).collect()
}
