//! Reads the last [rebalancing](crate::rebalance) of a service.

use super::Service;
use crate::id::NodeId;
use crate::rebalance::Move;

impl Service {
    /// Returns the moves of the last rebalancing.
    pub fn moves(&self) -> &[Move] {
        match &self.rebalance {
            Some(rebalance) => &rebalance.moves,
            None => &[],
        }
    }

    /// Returns whether a move has yet to end.
    pub fn is_rebalancing(&self) -> bool {
        self.moves().iter().any(Move::is_open)
    }

    /// Returns whether automatic rebalancing is waiting for the service to settle.
    pub fn is_rebalance_due(&self) -> bool {
        self.rebalance.as_ref().is_some_and(|it| it.is_due)
    }

    /// Returns the nodes on which a move of the current version has failed, with the reason.
    pub fn failed_targets(&self) -> impl Iterator<Item = (&NodeId, &String)> {
        let current = (self.rebalance.iter()).filter(|it| it.version == self.version);
        current.flat_map(|rebalance| &rebalance.failed_nodes)
    }
}
