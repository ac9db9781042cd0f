//! Detects that the goal was reached with different versions than the command deployed.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use scheduler::status::{ServicePhase, ServiceStatus, StackStatus};

use super::Convergence;
use crate::error::CliError;

/// The versions of some or all services, taken from the first status that reflects the request.
pub struct DeployedVersions<'a> {
    scope: &'a [String],
    first: OnceCell<BTreeSet<(String, u64)>>,
}

impl<'a> DeployedVersions<'a> {
    pub fn of(scope: &'a [String]) -> Self {
        let first = OnceCell::new();
        Self { scope, first }
    }

    pub fn observe(&self, status: &StackStatus) {
        self.first.get_or_init(|| {
            let services = status.services.iter().filter(|service| {
                let is_in_scope = self.scope.is_empty() || self.scope.contains(&service.name);
                // An entry without wanted containers may have only one-off containers.
                is_in_scope && service.wanted > 0 && service.job.is_none()
            });
            versions(services)
        });
    }

    /// Fails if the goal was reached but a service now has a different version or is gone.
    pub fn check(&self, convergence: &Convergence, status: &StackStatus) -> Result<(), CliError> {
        let now = versions(status.services.iter());
        let mut deployed = self.first.get().into_iter().flatten();
        match deployed.find(|version| !now.contains(version)) {
            Some((name, _)) if *convergence == Convergence::Reached => {
                let message = format!("another command has replaced or rolled back service {name}");
                Err(CliError::new(message)
                    .hint("Run `wharfie rollout history` to see what is deployed."))
            }
            _ => Ok(()),
        }
    }
}

fn versions<'a>(services: impl Iterator<Item = &'a ServiceStatus>) -> BTreeSet<(String, u64)> {
    let staying = services.filter(|service| service.phase != ServicePhase::Removing);
    (staying.map(|service| (service.name.clone(), service.version))).collect()
}
