//! Detects that a later command has superseded this one by starting what this command stops,
//! stopping what it starts, or choosing a different scale.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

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
    match (convergence, started(stack, scope)) {
        (Convergence::Failed(_), Some(service)) => Err(started_again(&service.name)),
        _ => Ok(()),
    }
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

/// The services that were supposed to be running at some point during a command.
#[derive(Default)]
pub struct WantedServices(RefCell<BTreeSet<String>>);

impl WantedServices {
    pub fn observe(&self, wanted: BTreeSet<String>) {
        self.0.borrow_mut().extend(wanted);
    }

    /// Fails if the goal was reached but one of the services is no longer `wanted`. `verb` is the
    /// command that starts it.
    pub fn check(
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

/// The desired container counts of some services, taken from the first status that reflects the
/// request.
pub struct Scales<'a> {
    services: BTreeSet<&'a str>,
    first: OnceCell<BTreeMap<String, u32>>,
}

impl<'a> Scales<'a> {
    pub fn of(services: BTreeSet<&'a str>) -> Self {
        let first = OnceCell::new();
        Self { services, first }
    }

    pub fn observe(&self, stack: &StackStatus) {
        self.first.get_or_init(|| {
            (stack.services.iter())
                .filter(|service| self.services.contains(service.name.as_str()))
                .filter(|service| !service.is_autoscaled)
                .map(|service| (service.name.clone(), service.wanted))
                .collect()
        });
    }

    /// Fails if the goal was reached but one of the counts has since changed.
    pub fn check(&self, convergence: &Convergence, stack: &StackStatus) -> Result<(), CliError> {
        let (Convergence::Reached, Some(first)) = (convergence, self.first.get()) else {
            return Ok(());
        };
        for ServiceStatus { name, wanted, .. } in &stack.services {
            match first.get(name).filter(|first| *first != wanted) {
                None => {}
                Some(0) => return Err(started_again(name)),
                Some(_) => return Err(undone(format!("scaled service {name} to {wanted}"))),
            }
        }
        Ok(())
    }
}

fn started_again(service: &str) -> CliError {
    undone(format!("started service {service} again"))
}

fn undone(action: impl Display) -> CliError {
    CliError::new(format!("another command has {action}"))
        .hint("Run `wharfie ps` to see what is running.")
}

/// Returns the services in `scope`, or among all services, that should be running and have no
/// schedule.
pub fn wanted(stack: &StackStatus, scope: &[String]) -> BTreeSet<String> {
    let services = stack.services.iter().filter(|it| is_wanted(it, scope));
    services.map(|service| service.name.clone()).collect()
}
