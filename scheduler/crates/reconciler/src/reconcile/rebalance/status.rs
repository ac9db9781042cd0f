//! The plan and the progress of a rebalancing, for display.

use wharfie_model::operation::{Goal, OperationId, Stage};

use crate::state::State;
pub(super) use crate::state::rebalance_plan::node_name;
pub use crate::state::rebalance_plan::{
    MoveState, MoveStatus, RebalancePlan, RebalanceProgress, Stay,
};

/// Returns `None` if this is not a rebalancing, or if it has been forgotten.
pub fn progress(state: &State, id: OperationId) -> Option<RebalanceProgress> {
    let operation = state
        .operation(id)
        .filter(|row| matches!(row.goal, Goal::Rebalance { .. }))?;
    let moves = operation
        .moves
        .iter()
        .map(|awaited| MoveStatus::named(state, awaited.container.clone(), &awaited.progress));
    Some(RebalanceProgress {
        moves: moves.collect(),
        outcome: match &operation.stage {
            Stage::Ended(outcome) => Some(outcome.clone()),
            Stage::Preparing
            | Stage::Stopping
            | Stage::Transferring
            | Stage::Stalled(_)
            | Stage::Resuming(_) => None,
        },
    })
}

/// Returns the moves of each service's last rebalancing.
pub fn moves(state: &State) -> Vec<MoveStatus> {
    let mut moves = Vec::new();
    for service in state.services.values() {
        moves.extend((service.moves().iter()).map(|it| MoveStatus::of(state, service, it)));
    }
    moves.sort_by_key(|it| it.number);
    moves
}
