//! Reads the stored outcome of a command's deployment, so that the command agrees with the history.

use scheduler::status::{DeploymentStatus, StackStatus};
use wharfie_model::deployment::DeploymentOutcome;

use super::{Convergence, awaits_promotion};
use crate::error::CliError;

/// An `up` or a rollback that the cluster has accepted. It has no record in the history if it has changed no definition.
pub struct AcceptedDeployment<'a> {
    /// The first revision that reflects the command.
    pub revision: u64,
    /// The services that the command waits for; empty for all.
    pub scope: &'a [String],
}

impl AcceptedDeployment<'_> {
    /// Ends the wait for a goal that is no longer the cluster's.
    pub fn unless_superseded(
        &self,
        stack: &StackStatus,
        goal: impl FnOnce() -> Convergence,
    ) -> Convergence {
        match self.superseded(stack) {
            Some((service, _)) => Convergence::Failed(vec![service.clone()]),
            None => goal(),
        }
    }

    /// Fails if a later deployment has changed one of the command's services.
    pub fn check_not_superseded(&self, stack: &StackStatus) -> Result<(), CliError> {
        match self.superseded(stack) {
            Some((service, DeploymentStatus { number, by, .. })) => Err(with_history(format!(
                "another command has changed service {service}, in deployment {number} by {by}"
            ))),
            None => Ok(()),
        }
    }

    /// Returns whether the deployment has no result yet, and will get one without a user.
    pub fn is_undecided(&self, stack: &StackStatus) -> bool {
        self.own(stack)
            .any(|deployment| deployment.outcome == DeploymentOutcome::InProgress)
            && !stack.services.iter().any(awaits_promotion)
    }

    /// Fails if the history says that the deployment has failed.
    pub fn check_not_failed(&self, stack: &StackStatus) -> Result<(), CliError> {
        self.own(stack).try_for_each(
            |DeploymentStatus {
                 number, outcome, ..
             }| match outcome {
                DeploymentOutcome::Failed(reason) | DeploymentOutcome::Canceled(reason) => Err(
                    with_history(format!("deployment {number} has failed: {reason}")),
                ),
                DeploymentOutcome::Superseded(later) => {
                    let row = stack.deployments.iter().find(|it| it.number == *later);
                    let by = row.map(|it| format!(" by {}", it.by)).unwrap_or_default();
                    Err(with_history(format!(
                        "deployment {later}{by} has superseded deployment {number}"
                    )))
                }
                DeploymentOutcome::Completed | DeploymentOutcome::InProgress => Ok(()),
            },
        )
    }

    fn own<'s>(&self, stack: &'s StackStatus) -> impl Iterator<Item = &'s DeploymentStatus> {
        stack.deployments.iter().filter(|deployment| {
            deployment.revision == self.revision && self.shared_service(deployment).is_some()
        })
    }

    /// Returns a service that a later deployment has changed, and that deployment.
    fn superseded<'s>(&self, stack: &'s StackStatus) -> Option<(&'s String, &'s DeploymentStatus)> {
        let deployments = stack.deployments.iter();
        deployments
            .filter(|deployment| deployment.revision > self.revision)
            .find_map(|later| Some((self.shared_service(later)?, later)))
    }

    fn shared_service<'s>(&self, deployment: &'s DeploymentStatus) -> Option<&'s String> {
        let mut services = deployment.services.iter();
        services.find(|name| self.scope.is_empty() || self.scope.contains(name))
    }
}

fn with_history(message: String) -> CliError {
    CliError::new(message).hint("Run `wharfie rollout history` to see what is deployed.")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the errors of a command for `web` at revision 10, given one deployment in the history.
    fn errors(revision: u64, service: &str, outcome: DeploymentOutcome) -> (bool, bool) {
        let stack = StackStatus {
            deployments: vec![DeploymentStatus {
                number: 2,
                revision,
                by: String::new(),
                services: vec![service.to_owned()],
                outcome,
            }],
            ..StackStatus::default()
        };
        let accepted = AcceptedDeployment {
            revision: 10,
            scope: &["web".to_owned()],
        };
        (
            accepted.check_not_superseded(&stack).is_err(),
            accepted.check_not_failed(&stack).is_err(),
        )
    }

    #[test]
    fn only_its_own_outcome_and_later_changes_of_its_services_count() {
        let failed = || DeploymentOutcome::Failed("web: exited".into());
        assert_eq!(errors(9, "web", failed()), (false, false));
        assert_eq!(errors(10, "web", failed()), (false, true));
        assert_eq!(
            errors(10, "web", DeploymentOutcome::InProgress),
            (false, false)
        );
        assert_eq!(
            errors(11, "web", DeploymentOutcome::Completed),
            (true, false)
        );
        assert_eq!(errors(11, "db", failed()), (false, false));
    }
}
