//! The one way to deploy a definition, for `up`, `run`, Docker's clients, Git sources and followed images.
//!
//! ```text
//! request ─► would it be refused? ─► nothing to pull, no snapshot due ────────────► applied
//!                                 └► a row ─► the worker pulls and takes snapshots ─► applied, or refused now
//! ```
//!
//! Nothing changes before the deployment is applied, and the leader checks its [base](crate::control_plane::deploy::base) then.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::backup::LocalSnapshot;
use wharfie_model::deploy_options::DeployOptions;
use wharfie_model::image::ImagePin;
use wharfie_model::operation::{Operation, Outcome};
use wharfie_model::pending_deployment::{AppliedDeployment, PendingDeployment};
use wharfie_model::service::Service;

use super::conclude;
use crate::backups::before_update;
use crate::control_plane::{Command, CommandError, Reply, execute};
use crate::operations;
use crate::state::{Draft, State};

/// Each row has a whole definition, and the token of one stack must not fill the state with them.
const MAX_PENDING_PER_STACK: usize = 16;

/// Applies a deployment that needs no preparation. Returns `None`, and changes nothing, for one that does.
///
/// # Errors
///
/// Returns what would refuse the deployment, before anything is pulled or paused for it.
pub(super) fn apply_unless_pending(
    draft: &mut Draft<'_>,
    request: &PendingDeployment,
) -> Result<Option<Reply>, CommandError> {
    let (before, mark, stack) = (
        draft.state().clone(),
        draft.mark(),
        &request.definition.name,
    );
    let reply = apply(draft, request, BTreeMap::new())?;
    if !needs_pulls(&before, draft.state(), stack)
        && before_update::due_between(&before, draft.state(), stack).is_empty()
    {
        return Ok(Some(reply));
    }
    draft.rewind(mark);
    match operations::pending_deployments(&before, stack).nth(MAX_PENDING_PER_STACK - 1) {
        Some((operation, _)) => Err(super::refusal(operation)),
        None => Ok(None),
    }
}

/// Applies a deployment whose images and snapshots are ready.
pub(super) fn finish(
    draft: &mut Draft<'_>,
    mut operation: Operation,
    snapshots: BTreeMap<String, LocalSnapshot>,
    warnings: Vec<String>,
) -> Result<(), CommandError> {
    let Some(request) = operation.goal.pending_deployment().cloned() else {
        return Ok(());
    };
    let (mark, names) = (draft.mark(), snapshots.keys().cloned().collect());
    let outcome = match apply(draft, &request, snapshots) {
        Ok(reply) => {
            operation.applied = Some(Box::new(AppliedDeployment {
                snapshots: names,
                warnings,
                ..reply.into_applied(draft.state().version + 1)
            }));
            Outcome::Succeeded
        }
        Err(
            CommandError::Overtaken { .. }
            | CommandError::PlanOutdated { .. }
            | CommandError::SyncOvertaken { .. },
        ) => {
            draft.rewind(mark);
            Outcome::Superseded
        }
        // The worker reports it as the operation's failure.
        Err(error) => return Err(error),
    };
    conclude(draft, operation, outcome);
    Ok(())
}

/// Cancels the pending deployments of any of these services, or all of the stack's if none is named.
pub(in crate::control_plane) fn cancel(
    draft: &mut Draft<'_>,
    stack: &str,
    services: &[String],
) -> Reply {
    let goals = end_pending(draft, stack, &Outcome::Canceled, |request| {
        services.is_empty()
            || request
                .selected()
                .iter()
                .any(|name| services.contains(name))
    });
    Reply::OperationsCanceled { goals }
}

/// Ends some of a stack's pending deployments, and describes them.
pub(in crate::control_plane) fn end_pending(
    draft: &mut Draft<'_>,
    stack: &str,
    outcome: &Outcome,
    is_meant: impl Fn(&PendingDeployment) -> bool,
) -> Vec<String> {
    let pending = operations::pending_deployments(draft.state(), stack);
    let meant = pending.filter(|(_, request)| is_meant(request));
    let meant = Vec::from_iter(meant.map(|(operation, _)| Operation::clone(operation)));
    let goals = meant
        .iter()
        .map(|operation| operation.goal.to_string())
        .collect();
    for operation in meant {
        conclude(draft, operation, outcome.clone());
    }
    goals
}

fn apply(
    draft: &mut Draft<'_>,
    request: &PendingDeployment,
    snapshots: BTreeMap<String, LocalSnapshot>,
) -> Result<Reply, CommandError> {
    let (stack, name) = (request.definition.clone(), &request.definition.name);
    let options = DeployOptions {
        base: Some(request.base.clone()),
        snapshots,
        ..request.options.clone()
    };
    let reply = execute(
        draft,
        Command::Deploy { stack, options }.within(request.scope.as_ref()),
    )?;
    // The base of an earlier request shows nothing if this one has found its services as it wants them.
    end_pending(draft, name, &Outcome::Superseded, |earlier| {
        earlier.base.requested_at <= request.base.requested_at && earlier.conflicts_with(request)
    });
    let failed = operations::failed_deployments(draft.state(), name);
    for operation in Vec::from_iter(failed.map(|(operation, _)| Operation::clone(operation))) {
        conclude(draft, operation, Outcome::Superseded);
    }
    Ok(reply)
}

/// Returns whether a service in a cluster gets an image that its current version does not have. A single host has pulled it
/// already, or pulls it before it stops anything.
fn needs_pulls(before: &State, after: &State, stack: &str) -> bool {
    let has_new_image = |service: &Arc<Service>| {
        let deployed = before.service_named(stack, &service.spec.name);
        let is_deployed = |pin: &ImagePin| {
            deployed.is_some_and(|old| old.spec.container.pins().any(|known| known.is_same(pin)))
        };
        service.spec.container.pins().any(|pin| !is_deployed(pin))
    };
    before.nodes.len() > 1 && after.stack_services(stack).any(has_new_image)
}
