//! The moves with which a service spreads over the nodes again.
//!
//! ```text
//! Planned ─► Starting ─► Stopping ─► Done
//!    │          ├──────► Failed      the target node cannot run the container
//!    └──────────┴──────► Canceled    the service or a node has changed
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::id::{ContainerId, NodeId, ServiceId};
use super::time::Timestamp;

/// The last rebalancing of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    /// The version of the service that the moves were planned for.
    pub version: u64,
    /// The revision of the service that the moves were planned for.
    pub revision: u64,
    pub is_automatic: bool,
    /// Whether automatic rebalancing is waiting for the service to settle.
    pub is_due: bool,
    /// The moves, in the order of their execution.
    pub moves: Vec<Move>,
    /// The nodes on which a move of this version has failed, with the reason. Only a user retries them.
    pub failed_nodes: BTreeMap<NodeId, String>,
}

/// The replacement of a slot's container by one on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The position among the moves of all services.
    pub number: u64,
    pub slot: u32,
    pub from: NodeId,
    pub to: NodeId,
    pub stage: MoveStage,
}

/// A move in the row of the [operation](crate::operation::Goal::Rebalance) that waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedMove {
    pub service: ServiceId,
    /// The name of the slot's container, which stays known if the service is removed.
    pub container: String,
    pub progress: Move,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStage {
    Planned,
    /// The old container serves until the new one has passed its monitoring period.
    Starting {
        old: ContainerId,
        new: ContainerId,
    },
    /// The new container has taken over.
    Stopping {
        old: ContainerId,
    },
    Done {
        at: Timestamp,
    },
    Failed {
        reason: String,
    },
    Canceled {
        reason: String,
    },
}

/// A node's progress toward automatic rebalancing, since it last began to accept containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arrival {
    /// The node has been available since this time, which is not long enough yet.
    Waiting(Timestamp),
    /// The node has caused its rebalancing.
    Settled,
}

impl Move {
    /// Returns whether the move has yet to end.
    pub fn is_open(&self) -> bool {
        match self.stage {
            MoveStage::Planned | MoveStage::Starting { .. } | MoveStage::Stopping { .. } => true,
            MoveStage::Done { .. } | MoveStage::Failed { .. } | MoveStage::Canceled { .. } => false,
        }
    }
}
