//! Alerts for failed updates: one for each stack, until a later deployment has completed. A failure before the deployment
//! was applied, such as a failed pull, lasts until the next one is applied.

use std::collections::BTreeMap;

use wharfie_model::alert::Alert;
use wharfie_model::deployment::{Deployment, DeploymentOutcome};
use wharfie_model::rollout::RolloutPhase;

use super::alert;
use crate::operations;
use crate::state::State;

pub(super) fn failed(state: &State) -> Vec<Alert> {
    let mut stacks: BTreeMap<&str, Vec<&Deployment>> = BTreeMap::new();
    for deployment in state.deployments.values() {
        let deployments = stacks.entry(&deployment.stack).or_default();
        deployments.push(deployment);
    }
    (stacks.into_iter())
        .filter(|(stack, _)| state.has_stack_services(stack))
        .flat_map(|(stack, deployments)| {
            let update = not_applied(state, stack)
                .or_else(|| last_failure(&deployments))
                .or_else(|| still_paused(state, stack));
            update.into_iter().chain(stalled(state, stack))
        })
        .collect()
}

/// The stack is down until someone acts, and its client may be long gone.
fn stalled(state: &State, stack: &str) -> Option<Alert> {
    let reason = operations::stall(state, stack)?.to_string();
    let title = format!("The rollback of stack {stack} with its data failed");
    Some(alert(format!("rollback/{stack}"), title, &reason))
}

/// The deployment has no record in the history, and its client may be gone.
fn not_applied(state: &State, stack: &str) -> Option<Alert> {
    let (_, cause) = operations::failed_deployments(state, stack).next_back()?;
    Some(failure(stack, &cause.to_string()))
}

/// Returns the failure of the last deployment that has a result. One in progress resolves nothing.
fn last_failure(deployments: &[&Deployment]) -> Option<Alert> {
    for deployment in deployments.iter().rev() {
        match &deployment.outcome {
            DeploymentOutcome::Completed => return None,
            DeploymentOutcome::InProgress
            | DeploymentOutcome::Superseded(_)
            | DeploymentOutcome::Canceled(_) => {}
            DeploymentOutcome::Failed(reason) => {
                return Some(Alert {
                    occurred_at: Some(deployment.at),
                    ..failure(&deployment.stack, reason)
                });
            }
        }
    }
    None
}

/// A deployment of other services completes, but does not repair the service that has failed.
fn still_paused(state: &State, stack: &str) -> Option<Alert> {
    let service = state.stack_services(stack).find(|service| {
        let rollout = &service.rollout;
        matches!(
            rollout.phase,
            RolloutPhase::Paused | RolloutPhase::RollbackPaused
        ) && !rollout.reason.is_request()
    })?;
    let reason = format!("{}: {}", service.spec.name, service.rollout.reason);
    Some(failure(stack, &reason))
}

fn failure(stack: &str, reason: &str) -> Alert {
    let title = format!("The update of stack {stack} failed");
    alert(format!("update/{stack}"), title, reason)
}
