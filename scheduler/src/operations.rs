//! Decides the next step of an [`Operation`]. The leader's worker takes it, and reports an [`Event`].
//!
//! ```text
//! next(row, state) ─► Step ─► the worker prepares, waits or transfers ─► Event ─► the row's next stage
//! ```
//!
//! Prepared data belongs to the worker's connections, and is lost with them. A new leader therefore prepares again,
//! whatever the stage, while the containers stay held.

pub mod backup;
pub(crate) mod drain;
pub mod moves;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::backup::{LocalSnapshot, Snapshot};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::operation::{Failure, Goal, Interrupted, Operation, Outcome, Stage};
use wharfie_model::pending_deployment::PendingDeployment;
use wharfie_model::task::{DesiredState, Task};

use self::drain::DrainStep;
use crate::reconcile::data::movable;
use crate::reconcile::volume_copies;
use crate::state::State;

/// What the worker of an operation does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Brings images and data to the nodes, and changes nothing.
    Prepare,
    /// Pulls the images of a deployment, takes its snapshots, and reports [`Event::Staged`].
    Stage,
    /// Waits for another state.
    Wait,
    /// Waits for the containers that a drain has moved. If they take too long, the worker reports [`Event::Failed`].
    Settle,
    /// Finds out which containers are paused, and reports [`Event::Prepared`].
    Stop,
    Report(Event),
    /// Puts the data in place, and reports [`Event::Transferred`].
    Transfer,
    /// Waits for the containers, pauses those that were paused, and reports [`Event::Resumed`].
    Resume,
    /// Takes the snapshot of a backup, and reports [`Event::BackedUp`].
    Snapshot,
    Done,
}

/// The end of a stage. An event for an earlier stage has no effect, so it can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// With the containers that are about to be stopped.
    Prepared(BTreeMap<ContainerId, Interrupted>),
    /// A deployment can be applied.
    Staged {
        snapshots: BTreeMap<String, LocalSnapshot>,
        /// The pulls that have failed, and are tolerated.
        warnings: Vec<String>,
    },
    Stopped,
    Transferred,
    Resumed,
    BackedUp(Snapshot),
    /// A drain can begin its next move, or has none left. The leader decides that again.
    Unblocked,
    Failed(Failure),
}

/// Returns the next step of a worker, which has or has not completed [`Step::Prepare`].
pub fn next(state: &State, operation: &Operation, is_prepared: bool) -> Step {
    if let Some(failure) = failure(state, operation).filter(|_| operation.is_under_way()) {
        return Step::Report(Event::Failed(failure));
    }
    if let Some(request) = operation.goal.pending_deployment() {
        let rollback = on_stack(state, &request.definition.name);
        let must_wait = rollback.is_some_and(|row| row.stage == Stage::Transferring);
        return if must_wait { Step::Wait } else { Step::Stage };
    }
    if let Some(backup) = operation.goal.backup().filter(|_| operation.is_active()) {
        return backup::next(state, operation.id, backup);
    }
    // The scheduler executes its moves, and stores the outcome with the last one.
    if matches!(operation.goal, Goal::Rebalance { .. }) && operation.is_active() {
        return Step::Wait;
    }
    let drained = operation
        .goal
        .drained_node()
        .filter(|_| operation.is_active());
    if let Some(node) = drained.and_then(|id| state.nodes.get(id)) {
        return match drain::next(state, node, &operation.drain) {
            DrainStep::Wait(_) => Step::Wait,
            DrainStep::Settle => Step::Settle,
            DrainStep::Move(_) | DrainStep::Finish => Step::Report(Event::Unblocked),
            DrainStep::Fail(failure) => Step::Report(Event::Failed(failure)),
        };
    }
    let volumes = operation.goal.volumes();
    let is_copied = |name: &String| {
        state
            .volumes
            .get(name)
            .is_some_and(|row| row.copy.is_some())
    };
    let is_in_use = |name: &String| volume_copies::blockers(state, name).next().is_some();
    match (&operation.stage, is_prepared) {
        (Stage::Preparing | Stage::Stopping | Stage::Transferring, false) => Step::Prepare,
        // A backup or a job has begun in the meantime.
        (Stage::Preparing, true) if volumes.iter().any(is_copied) => Step::Wait,
        (Stage::Preparing, true) if running_job(state, &operation.goal).is_some() => Step::Wait,
        (Stage::Preparing, true) => Step::Stop,
        (Stage::Stopping, true) if volumes.iter().any(is_in_use) => Step::Wait,
        (Stage::Stopping, true) => Step::Report(Event::Stopped),
        (Stage::Transferring, true) => Step::Transfer,
        (Stage::Resuming(_), _) => Step::Resume,
        (Stage::Stalled(_) | Stage::Ended(_), _) => Step::Done,
    }
}

/// Returns the reason why an active operation cannot succeed anymore. The worker gives up its step at once.
pub fn failure(state: &State, operation: &Operation) -> Option<Failure> {
    if !operation.is_active() {
        return None;
    }
    let goal = &operation.goal;
    if let Some(backup) = goal.backup() {
        return backup::failure(state, backup);
    }
    let of_node = goal
        .nodes()
        .into_iter()
        .find_map(|id| match state.nodes.get(id) {
            None => Some("one of its nodes was removed".to_owned()),
            Some(node) if node.state() == NodeState::Ready => None,
            Some(node) => Some(format!("node {} is not responding", node.name())),
        });
    let of_copy = || has_lost_copy(state, operation).then(|| "a volume was removed".to_owned());
    let of_destination = || {
        let node = closed_destination(state, operation)?.name();
        Some(format!("node {node} no longer accepts new containers"))
    };
    let cause = of_node.or_else(of_copy).or_else(of_destination)?;
    Some(Failure {
        message: format!("{goal} has failed: {cause}"),
        hint: None,
    })
}

/// Returns a node that is to get a volume from another one, and was paused or drained since. The volume's containers
/// could not follow it.
pub(crate) fn closed_destination<'a>(
    state: &'a State,
    operation: &Operation,
) -> Option<&'a Arc<Node>> {
    if operation.is_replacing_data() {
        return None;
    }
    operation
        .goal
        .destinations()
        .into_iter()
        .find_map(|(name, to)| {
            let moves = movable::home(state, name)? != to;
            (state.nodes.get(to)).filter(|node| moves && node.availability != Availability::Active)
        })
}

/// Returns whether the copy that holds the operation's containers has ended before the operation, or is about to.
pub(crate) fn has_lost_copy(state: &State, operation: &Operation) -> bool {
    if !operation.is_active() || operation.stage == Stage::Preparing {
        return false;
    }
    let members = volume_copies::members(state, &operation.id.copy());
    members.len() < operation.goal.volumes().len() || members.iter().any(|row| row.removing)
}

/// Returns the operations that have no outcome yet.
pub fn active(state: &State) -> impl Iterator<Item = &Arc<Operation>> {
    state.operations.iter().filter(|row| row.is_active())
}

/// Returns the active operations that move or replace any of these volumes.
pub fn claiming(state: &State, volumes: &[String]) -> Vec<Arc<Operation>> {
    let claims = |row: &&Arc<Operation>| {
        let own = row.goal.destinations();
        volumes.iter().any(|name| own.contains_key(name))
    };
    active(state).filter(claims).cloned().collect()
}

/// Returns the active operation that stops this stack as a whole.
pub fn on_stack<'a>(state: &'a State, stack: &str) -> Option<&'a Arc<Operation>> {
    active(state).find(|row| row.goal.stack() == Some(stack))
}

/// Returns the deployments of this stack that are being prepared.
pub fn pending_deployments<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = (&'a Arc<Operation>, &'a Arc<PendingDeployment>)> {
    let pending = active(state).filter_map(|row| Some((row, row.goal.pending_deployment()?)));
    pending.filter(move |(_, request)| request.definition.name == stack)
}

/// Returns the deployments of this stack that have failed before they were applied, and that no later one has made up for.
pub(crate) fn failed_deployments<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl DoubleEndedIterator<Item = (&'a Arc<Operation>, &'a Failure)> {
    state
        .operations
        .iter()
        .filter_map(move |row| match (&row.goal, &row.stage) {
            (Goal::Deploy { stack: own, .. }, Stage::Ended(Outcome::Failed(failure)))
                if own == stack =>
            {
                Some((row, failure))
            }
            _ => None,
        })
}

/// Returns the active drain of this node.
pub fn on_node<'a>(state: &'a State, node: &NodeId) -> Option<&'a Arc<Operation>> {
    active(state).find(|row| row.goal.drained_node() == Some(node))
}

/// Returns why a rollback has left this stack's data partly replaced, so that nothing in it can start.
pub(crate) fn stall<'a>(state: &'a State, stack: &str) -> Option<&'a Failure> {
    match &on_stack(state, stack)?.stage {
        Stage::Stalled(failure) => Some(failure),
        Stage::Preparing
        | Stage::Stopping
        | Stage::Transferring
        | Stage::Resuming(_)
        | Stage::Ended(_) => None,
    }
}

/// Returns a job, a migration or a one-off command that an operation would have to interrupt.
pub(crate) fn running_job(state: &State, goal: &Goal) -> Option<Arc<Task>> {
    let mut tasks = affected(state, goal).into_iter();
    let running = tasks.find(|task| volume_copies::must_finish(state, task));
    running.or_else(|| one_offs(state, goal).pop())
}

/// Returns the unfinished `run` containers of a rollback's stack that mount its volumes. They have the version that is
/// being undone, and must not wait for the restored data.
pub(crate) fn one_offs(state: &State, goal: &Goal) -> Vec<Arc<Task>> {
    let mut tasks = affected(state, goal);
    tasks.retain(|task| {
        let service = state.service_of(task).filter(|it| it.is_one_off());
        service.is_some_and(|it| {
            goal.stack()
                .is_some_and(|own| it.stack.as_deref() == Some(own))
        }) && task.desired <= DesiredState::Running
            && !task.status.state.is_terminal()
    });
    tasks
}

/// Returns the tasks that an operation would stop.
pub fn affected(state: &State, goal: &Goal) -> Vec<Arc<Task>> {
    let of_volumes = goal.destinations().into_keys().flat_map(|name| match goal {
        Goal::Move { to, .. } => volume_copies::moving(state, name, to),
        Goal::Restore { .. }
        | Goal::Rollback { .. }
        | Goal::Drain { .. }
        | Goal::Backup(_)
        | Goal::Rebalance { .. }
        | Goal::Deploy { .. } => volume_copies::users(state, name),
    });
    let of_stack = goal
        .stack()
        .map(|stack| volume_copies::of_stack(state, stack));
    of_volumes.chain(of_stack.into_iter().flatten()).collect()
}
