//! Records the problems that nodes report about the stops that they were asked for.

use std::mem::discriminant;
use std::sync::Arc;

use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::task::DesiredState;
use wharfie_model::unclean_stop::{StopProblem, UncleanStop};

use crate::state::{Change, Draft};

/// A node reports its problems again in each session, but each is recorded once.
pub(super) fn record(draft: &mut Draft<'_>, node: &NodeId, task: &TaskId, problem: &StopProblem) {
    let state = draft.state();
    let Some(task) = state.tasks.get(task) else {
        return;
    };
    // No command has asked for the stop of an unhealthy container, and it counts as a failure anyway.
    let is_requested =
        task.desired >= DesiredState::Shutdown && task.stopped_as_unhealthy.is_none();
    let is_stopping = task.node.as_ref() == Some(node) && !task.status.state.is_terminal();
    let is_known = (state.unclean_stops.iter()).any(|known| {
        known.task == task.id && discriminant(&known.problem) == discriminant(problem)
    });
    if !is_requested || !is_stopping || is_known {
        return;
    }
    let stop = UncleanStop {
        revision: state.version + 1,
        at: draft.now,
        stack: state.service_of(task).and_then(|it| it.stack.clone()),
        service: task.service.clone(),
        task: task.id.clone(),
        container: task.container.clone(),
        name: task.name.clone(),
        problem: problem.clone(),
    };
    draft.push(Change::AddUncleanStop(Arc::new(stop)));
}
