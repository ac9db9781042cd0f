//! Begins [operations](wharfie_model::operation) for the handlers, and waits for their outcome. The leader's
//! [`worker`] carries them out, so a request that ends early changes nothing about them.

pub(crate) mod deployment;
mod payload;
pub(crate) mod worker;

use std::sync::Arc;

use http::StatusCode;
use scheduler::control_plane::{Answer, Command, Reply, operation_refusal};
use scheduler::operations;
use wharfie_model::node::Node;
use wharfie_model::operation::{Goal, Operation, Outcome, Stage};

use super::restored_workers::wait_for_restored_workers;
use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;

/// Begins an operation, or joins the one that has this goal already. Returns its row once it has succeeded, and the
/// revision of that state.
pub(super) async fn run(
    context: &Context,
    goal: Goal,
) -> Result<(Arc<Operation>, u64), EngineError> {
    let name = goal.to_string();
    let answer = context.command(Command::StartOperation { goal }).await?;
    wait(context, &name, answer).await
}

/// Like [`run`], for an operation that has begun with this answer.
async fn wait(
    context: &Context,
    name: &str,
    answer: Answer,
) -> Result<(Arc<Operation>, u64), EngineError> {
    let Reply::OperationStarted { id } = answer.reply else {
        return Err(EngineError::Internal(format!("{name} has no ID")));
    };
    let ended = wait_for_state(context, |state| {
        let row = state.operation(id);
        let has_ended = row.is_none_or(|row| !row.is_under_way());
        (state.version >= answer.revision && has_ended).then(|| (row.cloned(), state.version))
    });
    let (row, revision) = ended.await?;
    let (message, hint) = match row.map(|row| (row.stage.clone(), row)) {
        Some((Stage::Ended(Outcome::Succeeded), row)) => return Ok((row, revision)),
        Some((Stage::Ended(Outcome::Failed(failure)) | Stage::Stalled(failure), _)) => {
            (failure.message, failure.hint)
        }
        Some((Stage::Ended(Outcome::Canceled), _)) => {
            (format!("another command has canceled {name}"), None)
        }
        Some((Stage::Ended(Outcome::Superseded), _)) => {
            (format!("a later command has superseded {name}"), None)
        }
        Some(_) | None => (format!("the outcome of {name} is no longer known"), None),
    };
    let status = StatusCode::CONFLICT;
    Err(EngineError::Hinted {
        status,
        message,
        hint,
    })
}

/// `POST /x/operations/cancel`
pub(super) async fn cancel(
    context: &Context,
    volumes: Vec<String>,
) -> ApiResult<Json<Vec<String>>> {
    send_cancellation(context, Command::CancelOperations { volumes }).await
}

/// `POST /x/nodes/{node}/drain`
pub(super) async fn drain(context: &Context, node: &Node) -> ApiResult<Json<Vec<String>>> {
    wait_for_restored_workers(context).await?;
    let goal = Goal::Drain {
        node: node.id.clone(),
        name: node.name().to_owned(),
    };
    let (operation, _) = run(context, goal).await?;
    Ok(Json(scheduler::drain::begun_moves(&operation.drain)))
}

/// `DELETE /x/nodes/{node}/drain`
pub(super) async fn cancel_drain(context: &Context, node: &Node) -> ApiResult<Json<Vec<String>>> {
    let node = node.id.clone();
    send_cancellation(context, Command::CancelDrain { node }).await
}

pub(super) async fn send_cancellation(
    context: &Context,
    command: Command,
) -> ApiResult<Json<Vec<String>>> {
    match context.command(command).await?.reply {
        Reply::OperationsCanceled { goals } => Ok(Json(goals)),
        other => Err(EngineError::Internal(format!("unexpected reply {other:?}"))),
    }
}

/// Cancels the moves of these volumes, and waits until their containers are running again.
pub(super) async fn cancel_moves(context: &Context, volumes: &[String]) -> Result<(), EngineError> {
    for operation in operations::claiming(&context.state(), volumes) {
        if let Goal::Move { .. } = operation.goal {
            cancel(context, operation.goal.volumes()).await?;
            wait_for_state(context, |state| {
                let row = state.operation(operation.id);
                row.is_none_or(|row| !row.is_under_way()).then_some(())
            })
            .await?;
        }
    }
    Ok(())
}

/// Ends the rollback of a stack's data for the sake of a deployment that is about to take snapshots. If the deployment
/// superseded it only afterwards, the rollback could finish in between, and the snapshots would have the wrong data.
pub(super) async fn cancel_rollback(context: &Context, stack: &str) -> Result<(), EngineError> {
    let Some(operation) = operations::on_stack(&context.state(), stack).cloned() else {
        return Ok(());
    };
    cancel(context, operation.goal.volumes()).await?;
    wait_for_state(context, |state| {
        let row = state.operation(operation.id);
        row.is_none_or(|row| !row.is_active()).then_some(())
    })
    .await
}

/// Waits while an operation replaces the stack's data. The leader refuses to change the stack in that time.
pub(super) async fn wait_for_transfer(context: &Context, stack: &str) -> Result<(), EngineError> {
    wait_for_state(context, |state| {
        let operation = operations::on_stack(state, stack);
        operation
            .is_none_or(|row| row.stage != Stage::Transferring)
            .then_some(())
    })
    .await
}

/// Like [`wait_for_transfer`], but fails if the data was left partly replaced.
pub(super) async fn wait_for_stack(context: &Context, stack: &str) -> Result<(), EngineError> {
    wait_for_transfer(context, stack).await?;
    match operations::on_stack(&context.state(), stack) {
        Some(stalled) if !stalled.is_under_way() => Err(operation_refusal(stalled).into()),
        Some(_) | None => Ok(()),
    }
}
