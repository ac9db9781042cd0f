//! Hands a deployment to the leader, and prepares it there.

use std::sync::Arc;

use scheduler::control_plane::{Command, Reply, base_of};
use scheduler::operations::{self, Event};
use tracing::warn;
use wharfie_distribution::follow::Deployer;
use wharfie_model::deploy_options::DeployOptions;
use wharfie_model::operation::Goal;
use wharfie_model::pending_deployment::{AppliedDeployment, PendingDeployment};
use wharfie_model::stack::Stack;
use wharfie_sys::clock::wall_time;

use super::{send_cancellation, wait, wait_for_stack};
use crate::Context;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::x::delivery::deployment::prefetch;
use crate::x::volumes::snapshots::before_update;

/// Returns when the leader has applied the deployment.
pub(in crate::x) async fn run(
    context: &Context,
    request: PendingDeployment,
) -> Result<AppliedDeployment, EngineError> {
    wait_for_stack(context, &request.definition.name).await?;
    let goal = Goal::deploy(request);
    let name = goal.to_string();
    let answer = context.command(Command::StartOperation { goal }).await?;
    if let Reply::Deployed { .. } = answer.reply {
        return Ok(answer.reply.into_applied(answer.revision));
    }
    let (operation, _) = wait(context, &name, answer).await?;
    let applied = operation.applied.as_deref().cloned();
    applied.ok_or_else(|| EngineError::Internal(format!("{name} has no result")))
}

/// `POST /x/stacks/{name}/cancel`
pub(in crate::x) async fn cancel(
    context: &Context,
    mut request: JsonRequest<Vec<String>>,
    stack: &str,
) -> ApiResult<Json<Vec<String>>> {
    let command = Command::CancelDeployments {
        stack: stack.to_owned(),
        services: request.json().await?,
    };
    send_cancellation(context, command.within(request.scope())).await
}

/// Returns the way in which a followed image is deployed.
pub fn deployer(context: Arc<Context>) -> Deployer {
    Box::new(move |definition, options| {
        let context = context.clone();
        Box::pin(async move {
            let deployed = deploy_image(&context, definition, options).await;
            deployed.map_err(|error| error.to_string())
        })
    })
}

async fn deploy_image(
    context: &Context,
    definition: Stack,
    options: DeployOptions,
) -> Result<(), EngineError> {
    let (state, stack) = (context.state(), definition.name.clone());
    // Only a user may supersede these. The image is tried again after the interval.
    let pending = operations::pending_deployments(&state, &stack).next();
    if let Some(other) = operations::on_stack(&state, &stack).or(pending.map(|(row, _)| row)) {
        return Err(EngineError::Conflict(format!(
            "{} is unfinished",
            other.goal
        )));
    }
    let request = PendingDeployment {
        base: base_of(&state, &stack, wall_time()),
        definition,
        options,
        scope: None,
    };
    for warning in run(context, request).await?.warnings {
        warn!(stack, "{warning}");
    }
    Ok(())
}

/// Takes [`Step::Stage`](operations::Step::Stage).
pub(super) async fn stage(
    context: &Arc<Context>,
    request: &PendingDeployment,
) -> Result<Event, EngineError> {
    let (stack, options) = (&request.definition, &request.options);
    let warnings = Box::pin(prefetch(context, stack, options)).await?;
    let snapshots = Box::pin(before_update::take(context, stack, options)).await?;
    Ok(Event::Staged {
        snapshots,
        warnings,
    })
}
