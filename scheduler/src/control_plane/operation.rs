//! Begins operations, and moves them from stage to stage. [`crate::operations`] decides what their worker does.
//!
//! An operation holds its containers with a [copy](volume_copy) that has no lease. Everything that its success changes is
//! part of one command: the volumes, the history, and for a rollback the definitions.

pub(super) mod backup;
pub(super) mod deploy;
mod drain;
mod rebalance;
mod rollback;

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::operation::{
    DrainProgress, Failure, Goal, Operation, OperationId, Outcome, Stage, VolumeRestore,
};
use wharfie_model::volume::VolumeCopy;

use super::{CommandError, Reply, history, services, volume_copy};
use crate::backups::retention::utc;
use crate::backups::{self, failover};
use crate::operations::{self, Event, moves};
use crate::plan;
use crate::reconcile::data::movable;
use crate::reconcile::volume_copies;
use crate::state::{Change, Draft, State};

/// Begins an operation, or continues the one that has this goal already.
pub(super) fn start(draft: &mut Draft<'_>, goal: Goal) -> Result<Reply, CommandError> {
    if let Some(request) = goal.pending_deployment()
        && let Some(reply) = deploy::apply_unless_pending(draft, request)?
    {
        return Ok(reply);
    }
    if let Goal::Rebalance { targets } = goal {
        return rebalance::start(draft, targets);
    }
    let same = operations::active(draft.state()).find(|row| is_same(&row.goal, &goal));
    let Some(same) = same.cloned() else {
        return Ok(Reply::OperationStarted {
            id: begin(draft, goal)?,
        });
    };
    if let Stage::Stalled(_) = same.stage {
        enter(draft, Operation::clone(&same), Stage::Transferring);
    }
    Ok(Reply::OperationStarted { id: same.id })
}

/// Adds an operation, which supersedes the others on its volumes.
fn begin(draft: &mut Draft<'_>, goal: Goal) -> Result<OperationId, CommandError> {
    for operation in &operations::claiming(draft.state(), &goal.volumes()) {
        give_way(draft, operation, Outcome::Superseded)?;
    }
    if let Some(stack) = goal.stack() {
        deploy::end_pending(draft, stack, &Outcome::Superseded, |_| true);
    }
    let last = draft.state().operations.iter().map(|row| row.id.0).max();
    let mut operation = Operation {
        id: OperationId(last.map_or(1, |last| last + 1)),
        goal,
        stage: Stage::Preparing,
        interrupted: BTreeMap::new(),
        services: [].into(),
        drain: DrainProgress::default(),
        applied: None,
        snapshot: None,
        moves: Vec::new(),
    };
    if let Some(node) = operation.goal.drained_node().cloned() {
        drain::pause(draft, &mut operation, &node)?;
    } else {
        // What would refuse the stop is reported now, before any data is copied.
        let mark = draft.mark();
        stop(draft, operation.clone())?;
        draft.rewind(mark);
    }
    let id = operation.id;
    draft.push(Change::SetOperation(Arc::new(operation)));
    Ok(id)
}

/// Another user may repeat a rollback, and a node may get another name. Each backup takes a snapshot of its own.
fn is_same(one: &Goal, other: &Goal) -> bool {
    let target = |goal: &Goal| match goal {
        Goal::Rollback {
            stack, deployment, ..
        } => Some((stack.clone(), *deployment)),
        Goal::Move { .. }
        | Goal::Restore { .. }
        | Goal::Drain { .. }
        | Goal::Backup(_)
        | Goal::Rebalance { .. }
        | Goal::Deploy { .. } => None,
    };
    one == other && one.backup().is_none()
        || target(one).is_some() && target(one) == target(other)
        || one.drained_node().is_some() && one.drained_node() == other.drained_node()
}

/// Cancels the operations on any of these volumes.
pub(super) fn cancel(draft: &mut Draft<'_>, volumes: &[String]) -> Result<Reply, CommandError> {
    let volumes = movable::expand(draft.state(), volumes);
    cancel_all(draft, operations::claiming(draft.state(), &volumes))
}

/// Cancels the drain of a node, with the move that it is waiting for.
pub(super) fn cancel_drain(draft: &mut Draft<'_>, node: &NodeId) -> Result<Reply, CommandError> {
    let state = draft.state();
    let own = operations::on_node(state, node);
    let last = own.and_then(|own| state.operation(own.drain.moves.last()?.operation));
    let rows = last.filter(|row| row.is_active()).into_iter().chain(own);
    let rows = rows.cloned().collect();
    cancel_all(draft, rows)
}

/// Ends the drain of a node that a user makes active or pauses. The move that is under way goes on.
pub(super) fn supersede_drain(draft: &mut Draft<'_>, node: &NodeId) -> Result<(), CommandError> {
    let drain = operations::on_node(draft.state(), node).cloned();
    drain.map_or(Ok(()), |drain| give_way(draft, &drain, Outcome::Superseded))
}

fn cancel_all(
    draft: &mut Draft<'_>,
    operations: Vec<Arc<Operation>>,
) -> Result<Reply, CommandError> {
    let mut goals = Vec::new();
    for operation in operations {
        give_way(draft, &operation, Outcome::Canceled)?;
        goals.push(operation.goal.to_string());
    }
    Ok(Reply::OperationsCanceled { goals })
}

pub(super) fn advance(
    draft: &mut Draft<'_>,
    id: OperationId,
    event: Event,
) -> Result<Reply, CommandError> {
    let Some(mut operation) = draft.state().operation(id).map(|row| Operation::clone(row)) else {
        return Ok(Reply::Done);
    };
    match (event, operation.stage.clone()) {
        (Event::Prepared(interrupted), Stage::Preparing) => {
            operation.interrupted = interrupted;
            stop(draft, operation)?;
        }
        (
            Event::Staged {
                snapshots,
                warnings,
            },
            Stage::Preparing,
        ) => {
            deploy::finish(draft, operation, snapshots, warnings)?;
        }
        (Event::Stopped, Stage::Stopping) => {
            // A node may have reported a running container since the worker looked.
            if operations::next(draft.state(), &operation, true)
                == operations::Step::Report(Event::Stopped)
            {
                enter(draft, operation, Stage::Transferring);
            }
        }
        (Event::Unblocked, Stage::Preparing) => {
            if let Some(node) = operation.goal.drained_node().cloned() {
                drain::proceed(draft, operation, &node)?;
            }
        }
        (Event::BackedUp(snapshot), Stage::Preparing) => {
            backup::succeed(draft, operation, snapshot)
        }
        (Event::Transferred, Stage::Transferring) => finish(draft, operation)?,
        (Event::Resumed, Stage::Resuming(outcome)) => {
            operation.interrupted.clear();
            enter(draft, operation, Stage::Ended(outcome));
        }
        (Event::Failed(failure), Stage::Preparing | Stage::Stopping | Stage::Transferring) => {
            fail(draft, &operation, failure)?
        }
        (
            Event::Prepared(_)
            | Event::Staged { .. }
            | Event::Stopped
            | Event::Transferred
            | Event::Resumed
            | Event::BackedUp(_)
            | Event::Unblocked
            | Event::Failed(_),
            _,
        ) => {}
    }
    Ok(Reply::Done)
}

/// Settles what another command has done to the operations. `before` is the state before that command.
///
/// # Errors
///
/// Refuses a command that changes a stack while its data is being replaced, or would run on the restored data.
pub(super) fn after_command(draft: &mut Draft<'_>, before: &State) -> Result<(), CommandError> {
    for operation in Vec::from_iter(operations::active(draft.state()).cloned()) {
        let has_changed = |stack| plan::base(before, stack) != plan::base(draft.state(), stack);
        // A change of the row itself is the operation's own step.
        if before.operation(operation.id) != Some(&operation) {
            continue;
        }
        let one_offs = |state| operations::one_offs(state, &operation.goal).len();
        if operation.stage != Stage::Preparing && one_offs(draft.state()) > one_offs(before) {
            return Err(refusal(&operation));
        }
        let is_superseded = |planned| backup::is_superseded(before, draft.state(), planned);
        if operation.goal.stack().is_some_and(has_changed)
            || operation.goal.backup().is_some_and(is_superseded)
        {
            give_way(draft, &operation, Outcome::Superseded)?;
        } else if (operations::has_lost_copy(draft.state(), &operation)
            || operations::closed_destination(draft.state(), &operation).is_some())
            && let Some(failure) = operations::failure(draft.state(), &operation)
        {
            // The worker would report this too, but only after the containers have started, or the data has moved.
            fail(draft, &operation, failure)?;
        }
    }
    Ok(())
}

/// Checks the goal against the current state, and holds the containers.
fn stop(draft: &mut Draft<'_>, mut operation: Operation) -> Result<(), CommandError> {
    let goal = &operation.goal;
    match goal {
        Goal::Move {
            sources,
            to,
            overwrite,
        } => {
            let (state, volumes) = (draft.state(), goal.volumes());
            for (name, source) in sources {
                check_location(state, name, Some(source))?;
            }
            moves::check(state, &volumes, to, *overwrite)?;
            moves::check_restart(state, &volumes, to)?;
            for name in &volumes {
                movable::store(draft, name);
            }
        }
        Goal::Restore { volumes, .. } => {
            let mut unavailable = Vec::new();
            for (name, restore) in volumes {
                // Data whose node has been removed since is unavailable all the more.
                let former = restore.former_node.as_ref();
                let former = former.filter(|node| draft.state().nodes.contains_key(*node));
                check_location(draft.state(), name, former)?;
                unavailable.extend((!restore.overwrites).then(|| name.clone()));
            }
            failover::set_aside(draft, &unavailable)?;
        }
        Goal::Rollback {
            stack,
            deployment,
            snapshots,
            ..
        } => operation.services = rollback::check(draft.state(), stack, *deployment, snapshots)?,
        Goal::Backup(planned) => return backup::admit(draft.state(), planned),
        Goal::Rebalance { .. } => return Ok(()),
        // Its moves hold the containers.
        Goal::Drain { .. } => return Ok(()),
        // Its rollout replaces them.
        Goal::Deploy { .. } => return Ok(()),
    }
    if let Some(job) = operations::running_job(draft.state(), &operation.goal)
        && operation.goal.stack().is_some()
    {
        return Err(CommandError::DataProtection {
            problem: format!(
                "container {} is a job or a migration that is still running",
                job.name
            ),
            remedy: "Wait for it to exit, or stop it.".into(),
        });
    }
    for (name, node) in operation.goal.destinations() {
        let copy = VolumeCopy {
            id: operation.id.copy(),
            to: Some(node.clone()),
            stack: operation.goal.stack().map(str::to_owned),
            ..VolumeCopy::default()
        };
        volume_copy::begin(draft, name, copy)?;
    }
    enter(draft, operation, Stage::Stopping);
    Ok(())
}

fn check_location(
    state: &State,
    volume: &str,
    expected: Option<&NodeId>,
) -> Result<(), CommandError> {
    if movable::home(state, volume) == expected {
        return Ok(());
    }
    Err(CommandError::DataProtection {
        problem: format!("volume {volume} was moved, restored or removed in the meantime"),
        remedy: "Check `wharfie volume ls`, and try again.".into(),
    })
}

/// Records that the data is in place, and lets the containers start on it.
fn finish(draft: &mut Draft<'_>, mut operation: Operation) -> Result<(), CommandError> {
    let (copy, mut outcome) = (operation.id.copy(), Outcome::Succeeded);
    match &operation.goal {
        Goal::Move { sources, to, .. } => {
            for (name, source) in sources {
                check_location(draft.state(), name, Some(source))?;
            }
            moves::check_directories(draft.state(), &operation.goal.volumes(), to)?;
            volume_copy::finish(draft, &copy, BTreeMap::new())?;
        }
        Goal::Restore { volumes, .. } => {
            let own = volumes
                .iter()
                .filter(|(name, restore)| restore.source == **name);
            let snapshots = own.map(|(name, restore)| (name.clone(), restore.snapshot.id.clone()));
            volume_copy::finish(draft, &copy, snapshots.collect())?;
            for (name, restore) in volumes {
                record_restore(draft, name, restore);
            }
        }
        Goal::Rollback {
            stack,
            deployment,
            by,
            ..
        } => {
            // The stop removes containers that were only prepared, and those look like users of the data until they are gone.
            volume_copy::check_finish(draft.state(), &copy)?;
            rollback::stop_held(draft, stack, &mut operation.services)?;
            volume_copy::hand_over(draft, &copy, BTreeMap::new());
            outcome = rollback::finish(draft, stack, *deployment, by, &operation.services)?;
            // The earlier version starts afresh.
            operation.interrupted.clear();
        }
        Goal::Drain { .. } | Goal::Backup(_) | Goal::Rebalance { .. } | Goal::Deploy { .. } => {}
    }
    conclude(draft, operation, outcome);
    Ok(())
}

/// Describes a restore in the history of the volume's stack.
fn record_restore(draft: &mut Draft<'_>, volume: &str, restore: &VolumeRestore) {
    let state = draft.state();
    let stack = state.volumes.get(volume).and_then(|row| row.stack.clone());
    let (Some(stack), Some(node)) = (stack, state.nodes.get(&restore.node)) else {
        return;
    };
    let time = |at| utc(at).strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let (node, now, at) = (node.name(), time(draft.now), time(restore.snapshot.at));
    let done = format!("volume {volume} was restored on {node} at {now}, to its state at {at}");
    let former = restore.former_node.as_ref().filter(|_| !restore.overwrites);
    let note = match former.and_then(|id| state.nodes.get(id)) {
        Some(former) => format!(
            "{done}. That was {} before node {} was found down, which keeps the later changes",
            backups::whole_seconds(former.status_since.since(restore.snapshot.at)),
            former.name()
        ),
        None => done,
    };
    history::add_restore(draft, &stack, note);
}

/// Ends an operation for the sake of a later command.
fn give_way(
    draft: &mut Draft<'_>,
    operation: &Operation,
    outcome: Outcome,
) -> Result<(), CommandError> {
    let record = operation
        .goal
        .stack()
        .and_then(|stack| draft.state().stacks.get(stack));
    let is_abandoned = !operation.is_under_way() && record.is_some_and(|it| it.removal.is_some());
    if operation.is_replacing_data() && !is_abandoned {
        return Err(refusal(operation));
    }
    volume_copies::abort(draft, &operation.id.copy());
    conclude(draft, operation.clone(), outcome);
    Ok(())
}

/// Returns the error for a command that cannot wait for an operation, and must not overtake it.
pub fn refusal(operation: &Operation) -> CommandError {
    let goal = operation.goal.to_string();
    match &operation.stage {
        Stage::Stalled(failure) => CommandError::DataProtection {
            problem: format!("{goal} has not finished: {}", failure.message),
            remedy: failure.hint.clone().unwrap_or_default(),
        },
        Stage::Preparing
        | Stage::Stopping
        | Stage::Transferring
        | Stage::Resuming(_)
        | Stage::Ended(_) => CommandError::OperationInProgress { goal },
    }
}

fn fail(
    draft: &mut Draft<'_>,
    operation: &Operation,
    mut failure: Failure,
) -> Result<(), CommandError> {
    match &operation.goal {
        Goal::Rollback {
            stack, deployment, ..
        } if operation.is_replacing_data() => {
            failure = rollback::record_failure(draft, stack, *deployment, failure.message);
            if !operations::has_lost_copy(draft.state(), operation) {
                enter(draft, operation.clone(), Stage::Stalled(failure));
                return Ok(());
            }
            // A volume is gone, so the rollback can never finish.
            services::stop(draft, stack, &[], None, None)?;
            failure.hint =
                Some("The stack is stopped, because its data may be partly restored.".into());
        }
        Goal::Restore { .. } if operation.is_replacing_data() => {
            failure.hint =
                Some("The data may have been replaced already. Repeat the restore.".into());
        }
        Goal::Backup(planned) => {
            let outcome = backup::fail(draft, planned, failure);
            conclude(draft, operation.clone(), outcome);
            return Ok(());
        }
        Goal::Rollback { .. }
        | Goal::Restore { .. }
        | Goal::Move { .. }
        | Goal::Drain { .. }
        | Goal::Rebalance { .. }
        | Goal::Deploy { .. } => {}
    }
    volume_copies::abort(draft, &operation.id.copy());
    conclude(draft, operation.clone(), Outcome::Failed(failure));
    Ok(())
}

fn conclude(draft: &mut Draft<'_>, mut operation: Operation, outcome: Outcome) {
    if let Goal::Deploy { request, .. } = &mut operation.goal {
        *request = None;
    }
    if let Some(node) = operation.goal.drained_node() {
        drain::unpause(draft, &operation, node);
    }
    let stage = if operation.interrupted.is_empty() {
        Stage::Ended(outcome)
    } else {
        Stage::Resuming(outcome)
    };
    enter(draft, operation, stage);
}

fn enter(draft: &mut Draft<'_>, operation: Operation, stage: Stage) {
    draft.push(Change::SetOperation(Arc::new(Operation {
        stage,
        ..operation
    })));
}
