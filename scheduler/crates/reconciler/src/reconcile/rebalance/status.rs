//! The plan and the progress of a rebalancing, for display.

use crate::state::State;
pub(super) use crate::state::rebalance_plan::node_name;
pub use crate::state::rebalance_plan::{MoveState, MoveStatus, RebalancePlan, Stay};

/// Returns the moves of each service's last rebalancing.
pub fn moves(state: &State) -> Vec<MoveStatus> {
    let mut moves = Vec::new();
    for service in state.services.values() {
        moves.extend((service.moves().iter()).map(|it| MoveStatus::of(state, service, it)));
    }
    moves.sort_by_key(|it| it.number);
    moves
}
