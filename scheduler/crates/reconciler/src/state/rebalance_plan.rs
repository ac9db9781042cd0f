//! The plan and the progress of a rebalancing, as a reply shows them.

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::operation::{OperationId, Outcome};
use wharfie_model::rebalance::{Move, MoveStage};
use wharfie_model::service::Service;

use crate::state::State;

/// What a rebalancing does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RebalancePlan {
    /// The new moves, and those that are in progress.
    pub moves: Vec<MoveStatus>,
    /// The containers that stay although another node has fewer.
    pub stays: Vec<Stay>,
    /// The operation that waits for the moves. A preview has none, and neither has a plan without moves.
    pub operation: Option<OperationId>,
}

/// How far the operation of a rebalancing has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RebalanceProgress {
    pub moves: Vec<MoveStatus>,
    /// Set once all moves have ended.
    pub outcome: Option<Outcome>,
}

/// The move of a container to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MoveStatus {
    /// The position among the moves of all services.
    pub number: u64,
    pub container: String,
    pub from: String,
    pub to: String,
    pub state: MoveState,
    /// Why the move has failed or was canceled; otherwise empty.
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MoveState {
    Planned,
    /// The new container is starting, and the old one serves.
    Starting,
    /// The new container serves, and the old one is stopping.
    Stopping,
    Done,
    /// The target node cannot run the container.
    Failed,
    /// The service or a node has changed since the move was planned.
    Canceled,
}

/// A container that stays on its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Stay {
    pub container: String,
    pub node: String,
    pub reason: String,
}

impl MoveStatus {
    pub fn of(state: &State, service: &Service, planned: &Move) -> Self {
        Self::named(state, service.container_name(planned.slot), planned)
    }

    pub(crate) fn named(state: &State, container: String, planned: &Move) -> Self {
        let (progress, reason) = match &planned.stage {
            MoveStage::Planned => (MoveState::Planned, ""),
            MoveStage::Starting { .. } => (MoveState::Starting, ""),
            MoveStage::Stopping { .. } => (MoveState::Stopping, ""),
            MoveStage::Done { .. } => (MoveState::Done, ""),
            MoveStage::Failed { reason } => (MoveState::Failed, reason.as_str()),
            MoveStage::Canceled { reason } => (MoveState::Canceled, reason.as_str()),
        };
        Self {
            number: planned.number,
            container,
            from: node_name(state, &planned.from),
            to: node_name(state, &planned.to),
            state: progress,
            reason: reason.to_owned(),
        }
    }
}

/// Returns the name of a node, or its id if it has been removed.
pub(crate) fn node_name(state: &State, id: &NodeId) -> String {
    let node = state.nodes.get(id);
    node.map_or(id.as_str(), |node| node.name()).to_owned()
}
