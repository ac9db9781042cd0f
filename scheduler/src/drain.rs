//! What is left on a node, and where its volumes can go.
//!
//! A plain drain is only the node's availability. One that takes the volumes along is an [operation](crate::operations).

pub(crate) mod moves;

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::operation::{DrainProgress, Failure};
use wharfie_model::task::{DesiredState, Task, TaskState};

pub use self::moves::VolumeMove;
use crate::operations::{self, drain::DrainStep};
use crate::reconcile::disruption::{self, BudgetError};
use crate::reconcile::{rollout, slot};
use crate::state::State;

/// The progress of a drain, or what a drain would have to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrainStatus {
    pub state: NodeState,
    pub availability: Availability,
    /// The containers that have yet to leave or stop, with what each is waiting for.
    pub remaining: BTreeMap<String, String>,
    /// The remaining containers that the disruption budget keeps from stopping.
    pub over_budget: Vec<String>,
    /// The standalone containers that are running. No drain stops them.
    pub standalone: Vec<String>,
    /// The containers that the drain has stopped and that no node runs, with the reason.
    pub unplaced: BTreeMap<String, String>,
    /// The moves that take the data off the node. Each assumes that it is the next one.
    pub moves: Vec<VolumeMove>,
    /// The data that cannot move, one sentence each.
    pub immovable: Vec<String>,
    /// What a drain with volumes has done so far and what it waits for, one sentence each.
    #[serde(default)]
    pub progress: Vec<String>,
}

/// Describes the moves that a drain has begun.
pub fn begun_moves(progress: &DrainProgress) -> Vec<String> {
    let moves = progress.moves.iter();
    moves
        .map(|begun| format!("Moving {}", begun.description))
        .collect()
}

/// Returns the error for a node with [`DrainStatus::immovable`] data.
pub fn refusal(node: &str, immovable: &[String]) -> Failure {
    Failure {
        message: format!("node {node} has data that cannot move:\n  {}", immovable.join("\n  ")),
        hint: Some("Move the other data with `wharfie volume move`, and drain without `--move-volumes`. That stops the containers whose data stays.".into()),
    }
}

fn progress(state: &State, node: &Node) -> Vec<String> {
    let Some(operation) = operations::on_node(state, &node.id) else {
        return Vec::new();
    };
    let mut lines = begun_moves(&operation.drain);
    if let DrainStep::Wait(reason) = operations::drain::next(state, node, &operation.drain) {
        lines.extend(reason);
    }
    lines
}

/// Returns the status of a node, whatever its availability.
pub fn of(state: &State, node: &Node) -> DrainStatus {
    let (moves, immovable) = moves::plan(state, node);
    let mut status = DrainStatus {
        state: node.state(),
        availability: node.availability,
        remaining: BTreeMap::new(),
        over_budget: Vec::new(),
        standalone: Vec::new(),
        unplaced: BTreeMap::new(),
        moves,
        immovable,
        progress: progress(state, node),
    };
    for task in state.node_tasks(&node.id) {
        let Some(service) = state.service_of(task) else {
            continue;
        };
        let (name, last) = (
            task.name.clone(),
            slot::last(state, service, task.slot).unwrap_or(task),
        );
        if !slot::is_live(task) || task.desired == DesiredState::Ready {
            if is_unplaced(last) {
                status.unplaced.insert(name, last.status.reason.clone());
            }
        } else if service.is_standalone() && task.desired == DesiredState::Running {
            status.standalone.push(name);
        } else if let Some(error) = awaited_budget(state, task, last) {
            status.over_budget.push(name.clone());
            status.remaining.insert(name, error.to_string());
        } else {
            status.remaining.insert(name, waits_for(state, task, last));
        }
    }
    status
}

fn is_unplaced(task: &Task) -> bool {
    task.status.state == TaskState::Pending && task.status.is_unschedulable()
}

/// Explains why a container is still there. `last` is the last task in its slot.
fn waits_for(state: &State, task: &Task, last: &Task) -> String {
    if task.desired > DesiredState::Running {
        return "stopping".to_owned();
    }
    if is_unplaced(last) {
        return format!("its replacement has no node: {}", last.status.reason);
    }
    if last.container == task.container {
        let is_job = state.service_of(task).is_some_and(|it| it.is_job());
        let awaited = if is_job {
            "the job to finish"
        } else {
            "its turn"
        };
        return format!("waiting for {awaited}");
    }
    match rollout::failure(state, last) {
        Some(reason) => format!("its replacement has failed: {reason}"),
        None => "waiting for its replacement".to_owned(),
    }
}

/// Returns the reason why a container may not stop, unless its replacement starts first.
fn awaited_budget(state: &State, task: &Arc<Task>, last: &Task) -> Option<BudgetError> {
    let stops_first = last.container == task.container || last.desired == DesiredState::Ready;
    disruption::check(state, slice::from_ref(task))
        .err()
        .filter(|_| stops_first)
}
