//! Decides the next step of a drain that takes the node's volumes along.
//!
//! ```text
//! pause the node ─► move volumes ─► their containers serve again ─► drain the node
//!                        ▲──────────────────────┘
//! ```
//!
//! Each move is an operation of its own. The volumes move first, because a drained node would stop their containers for
//! the whole copy.

use std::collections::BTreeMap;

use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::Node;
use wharfie_model::operation::{DrainMove, DrainProgress, Failure, Goal, Outcome, Stage};
use wharfie_model::task::{DesiredState, Task, TaskState};

use crate::drain::{self, VolumeMove};
use crate::reconcile::data::movable;
use crate::reconcile::{disruption, restart, slot, volume_copies};
use crate::state::State;

/// What a drain does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DrainStep {
    /// With the reason, unless it is the drain's own move.
    Wait(Option<String>),
    /// The containers of the last move are starting.
    Settle,
    Move(VolumeMove),
    /// No volume is left, so the node can be drained.
    Finish,
    Fail(Failure),
}

pub(crate) fn next(state: &State, node: &Node, progress: &DrainProgress) -> DrainStep {
    if let Some(step) = progress.moves.last().and_then(|last| follow(state, last)) {
        return step;
    }
    let copied = (state.volumes.values()).filter(|volume| volume.copy.is_some());
    let claimed = super::active(state).flat_map(|operation| operation.goal.volumes());
    let mut busy = copied.map(|volume| volume.spec.name.clone()).chain(claimed);
    if let Some(name) = busy.find(|name| movable::home(state, name) == Some(&node.id)) {
        return DrainStep::Wait(Some(format!(
            "Volume {name}: waiting for another copy to end"
        )));
    }
    let (moves, immovable) = drain::moves::plan(state, node);
    if !immovable.is_empty() {
        return DrainStep::Fail(drain::refusal(node.name(), &immovable));
    }
    match moves.into_iter().next() {
        None => DrainStep::Finish,
        Some(planned) => match delay(state, &planned) {
            Some(reason) => DrainStep::Wait(Some(format!(
                "Volume {}: {reason}",
                planned.volumes.join(", ")
            ))),
            None => DrainStep::Move(planned),
        },
    }
}

/// Returns the goal of a planned move, and the containers that have to come back from it.
pub(crate) fn goal(
    state: &State,
    from: &NodeId,
    planned: &VolumeMove,
) -> (Goal, BTreeMap<ContainerId, bool>) {
    let to = NodeId::new(planned.node.as_str());
    let volumes = movable::resolve(state, &planned.volumes, &to);
    let replicas = volume_copies::moving_replicas(state, &volumes, &to);
    let running = (replicas.iter())
        .filter(|task| task.desired == DesiredState::Running && !task.status.state.is_terminal());
    let must_be_healthy =
        |task: &Task| slot::is_serving(task) || task.status.state < TaskState::Running;
    let containers = running.map(|task| (task.container.clone(), must_be_healthy(task)));
    let sources = volumes.into_iter().map(|name| (name, from.clone()));
    let goal = Goal::Move {
        sources: sources.collect(),
        to,
        overwrite: false,
    };
    (goal, containers.collect())
}

/// Returns why a move cannot begin yet.
fn delay(state: &State, planned: &VolumeMove) -> Option<String> {
    let to = NodeId::new(planned.node.as_str());
    let names = movable::resolve(state, &planned.volumes, &to);
    let mut volumes = names.iter().filter_map(|name| movable::row(state, name));
    if volumes.any(|volume| volume.copies.is_obsolete_on(&to)) {
        return Some(format!(
            "waiting for {} to delete an earlier copy",
            planned.hostname
        ));
    }
    let replicas = volume_copies::moving_replicas(state, &names, &to);
    let budget = disruption::check(state, &replicas)
        .err()
        .filter(|_| planned.waits);
    budget.map(|error| error.to_string())
}

/// Returns the step that the last move calls for, or `None` once it is over.
fn follow(state: &State, last: &DrainMove) -> Option<DrainStep> {
    let operation = state.operation(last.operation)?;
    let failure = match &operation.stage {
        Stage::Preparing | Stage::Stopping | Stage::Transferring | Stage::Resuming(_) => {
            return Some(DrainStep::Wait(None));
        }
        Stage::Stalled(failure) | Stage::Ended(Outcome::Failed(failure)) => failure.clone(),
        Stage::Ended(Outcome::Canceled) => Failure {
            message: format!("another command has canceled {}", operation.goal),
            hint: None,
        },
        // The next plan shows whether the later command has left the volumes here.
        Stage::Ended(Outcome::Superseded) => return None,
        Stage::Ended(Outcome::Succeeded) => {
            let awaited = || {
                let containers = last.containers.iter();
                containers.filter_map(|(id, must_be_healthy)| {
                    let task = state.container(id)?;
                    (!is_back(state, task, *must_be_healthy)).then_some(task)
                })
            };
            let Some(problem) = awaited().find_map(|task| problem(state, task)) else {
                return awaited().next().map(|_| DrainStep::Settle);
            };
            let volumes = movable::abbreviate(state, &operation.goal.volumes()).join(", ");
            Failure {
                message: format!("the data of {volumes} has moved, but {problem}"),
                hint: Some("`wharfie why` shows the cause.".into()),
            }
        }
    };
    Some(DrainStep::Fail(failure))
}

/// Returns whether a container is as it was before its move, or is no longer meant to run.
fn is_back(state: &State, task: &Task, must_be_healthy: bool) -> bool {
    let is_running =
        task.status.state == TaskState::Running && task.desired == DesiredState::Running;
    is_running && (slot::is_serving(task) || !must_be_healthy)
        || task.status.state == TaskState::Complete
        || task.desired == DesiredState::Remove
        || state.is_stopped(&task.service, task.slot)
}

/// Returns why a container will not be back soon.
fn problem(state: &State, task: &Task) -> Option<String> {
    let name = &task.name;
    if restart::unhealthy_reason(state, task).is_some() {
        return Some(format!("container {name} is not healthy"));
    }
    let has_failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
        || slot::is_refused(task);
    let failed = has_failed
        .then_some(task)
        .or_else(|| Some(restart::failed_run_before(state, task)?))?;
    Some(format!(
        "container {name} has not started again: {}",
        failed.status.reason
    ))
}
