//! The node's part in `node drain --move-volumes`. It is paused for as long as the operation lasts.

use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node};
use wharfie_model::operation::{DrainMove, Operation, Outcome, Stage};

use super::{begin, conclude, enter};
use crate::control_plane::CommandError;
use crate::operations;
use crate::operations::drain::{self, DrainStep};
use crate::state::{Change, Draft};

/// Pauses the node, unless the drain would fail at once.
pub(super) fn pause(
    draft: &mut Draft<'_>,
    operation: &mut Operation,
    id: &NodeId,
) -> Result<(), CommandError> {
    let state = draft.state();
    let Some(node) = state.nodes.get(id).cloned() else {
        return Err(CommandError::UnknownNode {
            node: id.to_string(),
        });
    };
    let failure = operations::failure(state, operation).or_else(|| {
        match drain::next(state, &node, &operation.drain) {
            DrainStep::Fail(failure) => Some(failure),
            DrainStep::Wait(_) | DrainStep::Settle | DrainStep::Move(_) | DrainStep::Finish => None,
        }
    });
    if let Some(failure) = failure {
        return Err(CommandError::DataProtection {
            problem: failure.message,
            remedy: (failure.hint).unwrap_or_else(|| "Check `wharfie node ls`.".into()),
        });
    }
    operation.drain.has_paused = node.availability == Availability::Active;
    if operation.drain.has_paused {
        set_availability(draft, &node, Availability::Pause);
    }
    Ok(())
}

/// Begins the next move, or drains the node if none is left.
pub(super) fn proceed(
    draft: &mut Draft<'_>,
    mut operation: Operation,
    id: &NodeId,
) -> Result<(), CommandError> {
    let Some(node) = draft.state().nodes.get(id).cloned() else {
        return Ok(());
    };
    match drain::next(draft.state(), &node, &operation.drain) {
        DrainStep::Move(planned) => {
            let (goal, containers) = drain::goal(draft.state(), id, &planned);
            if let Some(last) = operation.drain.moves.last_mut() {
                last.containers.clear();
            }
            operation.drain.moves.push(DrainMove {
                operation: begin(draft, goal)?,
                description: planned.to_string(),
                containers,
            });
            enter(draft, operation, Stage::Preparing);
        }
        DrainStep::Finish => {
            set_availability(draft, &node, Availability::Drain);
            conclude(draft, operation, Outcome::Succeeded);
        }
        // The state has changed since the worker looked.
        DrainStep::Wait(_) | DrainStep::Settle | DrainStep::Fail(_) => {}
    }
    Ok(())
}

/// Ends the pause that the operation has begun, unless the node has another availability by now.
pub(super) fn unpause(draft: &mut Draft<'_>, operation: &Operation, id: &NodeId) {
    let node = draft.state().nodes.get(id).cloned();
    if let Some(node) = node.filter(|node| node.availability == Availability::Pause)
        && operation.drain.has_paused
    {
        set_availability(draft, &node, Availability::Active);
    }
}

fn set_availability(draft: &mut Draft<'_>, node: &Node, availability: Availability) {
    draft.push(Change::SetNode(Arc::new(Node {
        availability,
        ..node.clone()
    })));
}
