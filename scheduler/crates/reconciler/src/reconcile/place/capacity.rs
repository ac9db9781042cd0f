//! The free resources of the nodes, read once per pass and updated during placement.

use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::task::Task;

use crate::reconcile::place::unschedulable::{IneligibleReason, Shortage};
use crate::state::State;
use crate::state::resource_usage::{Claim, HostPort, Load, holds_resources};

/// All nodes ordered by id, with the resources that their containers use.
pub(super) struct Capacities {
    pub(super) nodes: Vec<NodeCapacity>,
}

pub(super) struct NodeCapacity {
    pub(super) node: Arc<Node>,
    load: Load,
}

impl Capacities {
    pub(super) fn of(state: &State) -> Self {
        let nodes = state.nodes.values();
        Self {
            nodes: nodes.map(|node| NodeCapacity::of(state, node)).collect(),
        }
    }

    /// Returns the index of a node.
    pub(super) fn number(&self, node: &NodeId) -> Option<usize> {
        self.nodes
            .binary_search_by(|capacity| capacity.node.id.cmp(node))
            .ok()
    }
}

impl NodeCapacity {
    pub(super) fn of(state: &State, node: &Arc<Node>) -> Self {
        Self {
            node: node.clone(),
            load: state.load(&node.id).cloned().unwrap_or_default(),
        }
    }

    /// Subtracts the resources of a task, if it is on this node.
    pub(super) fn release(&mut self, state: &State, task: &Task) {
        if task.node.as_ref() == Some(&self.node.id) && holds_resources(task) {
            self.load.remove(&state.claim(task));
        }
    }

    /// Returns the total number of containers.
    pub(super) fn containers(&self) -> u32 {
        self.load.containers
    }

    pub(super) fn reserve(&mut self, claim: &Claim) {
        self.load.add(claim);
    }

    pub(super) fn unreserve(&mut self, claim: &Claim) {
        self.load.remove(claim);
    }

    /// Returns the resource that is missing for one more container. Unknown capacities (zero) are
    /// unlimited.
    pub(super) fn lacks(&self, claim: &Claim) -> Option<IneligibleReason> {
        if claim.is_empty() {
            return None;
        }
        let (all, load) = (&self.node.description, &self.load);
        let shortage = |needed: u64, taken: u128, all: u64| {
            let free = u64::try_from(taken).map_or(0, |taken| all.saturating_sub(taken));
            (needed > free).then_some(Shortage { needed, free })
        };
        if all.cpu_millis > 0
            && let Some(shortage) = shortage(claim.cpu, load.cpu, all.cpu_millis)
        {
            return Some(IneligibleReason::TooFewCpus(shortage));
        }
        if all.memory > 0
            && let Some(shortage) = shortage(claim.memory, load.memory, all.memory)
        {
            return Some(IneligibleReason::TooLittleMemory(shortage));
        }
        for (kind, needed) in &claim.generic {
            let taken = load.generic.get(kind).copied().unwrap_or(0);
            if let Some(shortage) = shortage(*needed, taken, all.count_of(kind)) {
                return Some(IneligibleReason::TooFewResources(kind.clone(), shortage));
            }
        }
        let taken = |port: &&HostPort| load.ports.iter().any(|other| other.overlaps(port));
        let port = claim.ports.iter().find(taken)?;
        Some(IneligibleReason::PortTaken {
            port: port.port,
            protocol: port.protocol,
        })
    }
}
