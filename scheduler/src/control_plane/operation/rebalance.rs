//! Begins a rebalancing. The scheduler [executes](crate::reconcile::rebalance) its moves, and stores its outcome.

use wharfie_model::operation::{Goal, Operation, Stage};

use super::{begin, enter};
use crate::control_plane::rebalance::select;
use crate::control_plane::{CommandError, Reply};
use crate::reconcile::rebalance;
use crate::state::Draft;

/// Plans the moves. The operation also waits for those that the services have in progress; without any move, there is none.
pub(super) fn start(draft: &mut Draft<'_>, targets: Vec<String>) -> Result<Reply, CommandError> {
    let services = select(draft.state(), &targets)?;
    let mut plan = rebalance::start(draft, &services);
    let moves = rebalance::open_moves(draft.state(), &services);
    if !moves.is_empty() {
        let id = begin(draft, Goal::Rebalance { targets })?;
        if let Some(row) = draft.state().operation(id) {
            let operation = Operation {
                moves,
                ..Operation::clone(row)
            };
            enter(draft, operation, Stage::Preparing);
        }
        plan.operation = Some(id);
    }
    Ok(Reply::Rebalancing(plan))
}
