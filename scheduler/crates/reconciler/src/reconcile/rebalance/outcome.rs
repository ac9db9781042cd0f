//! Records the moves of a `rebalance` command in its operation, and ends that with the last one.
//!
//! This happens in the decision that advances a move, so the result stays true if the service is removed or rebalanced again.

use std::sync::Arc;

use wharfie_model::operation::{Failure, Goal, Operation, Outcome, Stage};
use wharfie_model::quantity::plural;
use wharfie_model::rebalance::{AwaitedMove, MoveStage};
use wharfie_model::service::Service;

use crate::state::{Change, Draft, State};

/// Returns the moves of these services that have yet to end, in their order.
pub fn open_moves(state: &State, services: &[Arc<Service>]) -> Vec<AwaitedMove> {
    let mut moves = Vec::new();
    for service in services
        .iter()
        .filter_map(|earlier| state.service(&earlier.id))
    {
        let open = service.moves().iter().filter(|planned| planned.is_open());
        moves.extend(open.map(|planned| AwaitedMove {
            service: service.id.clone(),
            container: service.container_name(planned.slot),
            progress: planned.clone(),
        }));
    }
    moves.sort_by_key(|awaited| awaited.progress.number);
    moves
}

pub(super) fn pass(draft: &mut Draft<'_>) {
    let rows = draft.state().operations.iter();
    let own = rows.filter(|row| matches!(row.goal, Goal::Rebalance { .. }) && row.is_active());
    for row in Vec::from_iter(own.cloned()) {
        let mut operation = Operation::clone(&row);
        for awaited in operation
            .moves
            .iter_mut()
            .filter(|awaited| awaited.progress.is_open())
        {
            awaited.progress.stage = stage(draft.state(), awaited);
        }
        if !operation
            .moves
            .iter()
            .any(|awaited| awaited.progress.is_open())
        {
            operation.stage = Stage::Ended(outcome(draft.state(), &operation.moves));
        }
        if operation != *row {
            draft.push(Change::SetOperation(Arc::new(operation)));
        }
    }
}

fn stage(state: &State, awaited: &AwaitedMove) -> MoveStage {
    let moves = state
        .service(&awaited.service)
        .map(|service| service.moves());
    let mut moves = moves.into_iter().flatten();
    match moves.find(|current| current.number == awaited.progress.number) {
        Some(current) => current.stage.clone(),
        None => MoveStage::Canceled {
            reason: "its service was removed".into(),
        },
    }
}

fn outcome(state: &State, moves: &[AwaitedMove]) -> Outcome {
    let is_done = |awaited: &&AwaitedMove| matches!(awaited.progress.stage, MoveStage::Done { .. });
    let unmoved = Vec::from_iter(moves.iter().filter(|awaited| !is_done(awaited)));
    if unmoved.is_empty() {
        return Outcome::Succeeded;
    }
    if unmoved.iter().all(|awaited| is_superseded(state, awaited)) {
        return Outcome::Superseded;
    }
    let (count, all) = (unmoved.len(), plural(moves.len(), "move"));
    Outcome::Failed(Failure {
        message: format!("{count} of {all} did not complete"),
        hint: Some("These containers stay where they are. Repeat the command to try again.".into()),
    })
}

/// Returns whether a move was canceled, and a command has changed or removed its service since the plan.
fn is_superseded(state: &State, awaited: &AwaitedMove) -> bool {
    let is_unchanged = state.service(&awaited.service).is_some_and(|service| {
        let planned = service
            .rebalance
            .as_ref()
            .map(|plan| (plan.version, plan.revision));
        service.removal.is_none() && planned == Some((service.version, service.revision))
    });
    matches!(awaited.progress.stage, MoveStage::Canceled { .. }) && !is_unchanged
}
