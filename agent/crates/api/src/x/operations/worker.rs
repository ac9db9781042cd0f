//! Takes the steps that [`operations::next`] decides, while this node is the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::StatusCode;
use scheduler::control_plane::{Command, CommandError};
use scheduler::operations::{self, Event, Step};
use scheduler::state::State;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use wharfie_model::backup::VolumeBackup;
use wharfie_model::operation::{Failure, Goal, Operation, OperationId, Stage};

use super::deployment;
use super::payload::Payload;
use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::error::EngineError;
use crate::x::volumes::snapshots::take::into_repository;
use crate::x::volumes::users::{self, VolumeUsers};

const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The same as the default `start_timeout` of an update.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(10);
/// How often data that was prepared before is prepared again. This outlasts the time after which a node counts as down.
const MAX_RETRIES: u32 = 10;

/// Runs for the lifetime of the node.
pub async fn run_operations(context: Arc<Context>) {
    context.manager.while_leader(|| lead(&context)).await;
}

/// Keeps one worker for each operation that has not ended.
async fn lead(context: &Arc<Context>) {
    let (mut states, mut known) = (context.watch(), BTreeSet::new());
    let mut workers = FuturesUnordered::new();
    let last_inherited = context.state().operations.iter().map(|row| row.id).max();
    loop {
        let state = states.borrow_and_update().clone();
        for operation in state.operations.iter() {
            let id = operation.id;
            if operation.is_under_way() && known.insert(id) {
                workers.push(async move {
                    work(context, id, Some(id) <= last_inherited).await;
                    id
                });
            }
        }
        drop(state);
        tokio::select! {
            Some(id) = workers.next() => drop(known.remove(&id)),
            changed = states.changed() => if changed.is_err() { return },
        }
    }
}

async fn work(context: &Arc<Context>, id: OperationId, is_inherited: bool) {
    let (mut payload, mut retries) = (None::<Payload>, MAX_RETRIES);
    loop {
        let state = context.state();
        let Some(operation) = state.operation(id).cloned() else {
            return;
        };
        // A node that has restarted no longer has its part. Nothing may be replaced on the others then.
        payload.take_if(Payload::is_lost);
        let step = operations::next(&state, &operation, payload.is_some());
        drop(state);
        if step == Step::Done {
            return info!(goal = %operation.goal, stage = ?operation.stage, "an operation has ended");
        }
        // Closing the connections makes the nodes delete what they have prepared.
        payload.take_if(|_| !operation.is_active());
        // A leader or a node has just gone away, and may be back in a moment.
        let may_retry = matches!(step, Step::Prepare | Step::Stage | Step::Snapshot)
            && (is_inherited || operation.stage != Stage::Preparing);
        let is_failing = matches!(step, Step::Report(Event::Failed(_)));
        let is_overtaken = wait_for_state(context, |state| {
            let is_current = state.operation(id).is_some_and(|now| {
                now.stage == operation.stage
                    && (is_failing || operations::failure(state, now).is_none())
            });
            (!is_current).then_some(())
        });
        let result = tokio::select! {
            biased;
            overtaken = is_overtaken => overtaken,
            taken = Box::pin(take(context, &operation, step, &mut payload)) => taken,
        };
        if result.is_err() && may_retry && retries > 0 {
            retries -= 1;
            sleep(RETRY_DELAY * 2).await;
        } else if let Err(error) = result {
            let (message, hint) = (error.to_string(), error.hint());
            if let Err(error) = report(context, id, Event::Failed(Failure { message, hint })).await
            {
                warn!(goal = %operation.goal, %error, "cannot record the failure of an operation");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn take(
    context: &Arc<Context>,
    operation: &Operation,
    step: Step,
    payload: &mut Option<Payload>,
) -> Result<(), EngineError> {
    let (id, goal) = (operation.id, &operation.goal);
    let event = match step {
        Step::Prepare => {
            // A deposed leader must not act on its old state.
            retry(|| context.manager.read_index()).await?;
            *payload = Some(Box::pin(Payload::prepare(context, goal)).await?);
            return Ok(());
        }
        Step::Stage => {
            retry(|| context.manager.read_index()).await?;
            let Some(request) = goal.pending_deployment() else {
                return Ok(());
            };
            deployment::stage(context, request).await?
        }
        Step::Wait | Step::Settle => return wait(context, operation, &step).await,
        Step::Stop => {
            let tasks = operations::affected(&context.state(), goal);
            let users = VolumeUsers::among(context, tasks).await;
            if let Goal::Restore { volumes, .. } = goal {
                for (name, restore) in volumes {
                    users.check_restartable(&context.state(), name, &restore.node)?;
                }
            }
            Event::Prepared(users.interrupted())
        }
        Step::Report(event) => event,
        Step::Transfer => {
            retry(|| context.manager.read_index()).await?;
            let is_current = context
                .state()
                .operation(id)
                .is_some_and(|now| now.is_active());
            // Without a payload, the next step prepares one.
            let Some(payload) = payload.take().filter(|_| is_current) else {
                return Ok(());
            };
            payload.transfer().await?;
            Event::Transferred
        }
        Step::Resume => {
            users::resume(context, &goal.volumes(), &operation.interrupted).await;
            Event::Resumed
        }
        Step::Snapshot => {
            retry(|| context.manager.read_index()).await?;
            let volumes = goal.backup().map(VolumeBackup::volumes).unwrap_or_default();
            Event::BackedUp(Box::pin(into_repository(context, &volumes)).await?)
        }
        Step::Done => return Ok(()),
    };
    report(context, id, event).await
}

/// Returns when the operation has another step. Only the stop and the start of containers have a time limit.
async fn wait(context: &Context, operation: &Operation, step: &Step) -> Result<(), EngineError> {
    let has_step = |state: &State| operations::next(state, operation, true) != *step;
    let waiting = wait_for_state(context, |state| has_step(state).then_some(()));
    let (limit, verb) = match (step, &operation.stage) {
        (Step::Settle, _) => (SETTLE_TIMEOUT, "serve again"),
        (_, Stage::Stopping) => (users::STOP_TIMEOUT, "stop"),
        _ => return waiting.await,
    };
    timeout(limit, waiting).await.map_err(|_| {
        let minutes = limit.as_secs() / 60;
        EngineError::Conflict(format!(
            "{} has failed: its containers did not {verb} within {minutes} minutes",
            operation.goal
        ))
    })?
}

/// Returns when this manager's state has the effect of the event.
async fn report(context: &Context, id: OperationId, event: Event) -> Result<(), EngineError> {
    let command = Command::AdvanceOperation { id, event };
    let answer = retry(|| context.manager.command(command.clone())).await?;
    wait_for_state(context, |state| {
        (state.version >= answer.revision).then_some(())
    })
    .await
}

/// Repeats a request while the managers are unavailable, or the disruption budget is exhausted.
async fn retry<T, F>(request: impl Fn() -> F) -> Result<T, EngineError>
where
    F: Future<Output = Result<T, CommandError>>,
{
    let passing = [
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::TOO_MANY_REQUESTS,
    ];
    loop {
        match request().await.map_err(EngineError::from) {
            Err(EngineError::Refused(CommandError::Stale)) => {}
            Err(error) if passing.contains(&error.status()) => {}
            result => return result,
        }
        sleep(RETRY_DELAY).await;
    }
}
