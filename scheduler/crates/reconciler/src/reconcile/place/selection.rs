//! Selects nodes for the containers of one version of a service, one after the other.
//!
//! ```text
//! zone a (3 containers of web)         zone b (2)   ◄── the branch with fewer containers
//! ├ n1   1 of web, 9 in total          ├ n4   1 of web, 7 in total
//! └ n2   2 of web, 4 in total          └ n5   none, 3 in total      ◄── the selected node
//! ```
//!
//! Nodes with containers of the service are ordered here, all others by the [`NodeTree`]. So the cost grows
//! with the containers of the service, not with the nodes of the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use wharfie_model::id::NodeId;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};

use crate::reconcile::place::avoid::AvoidedNodes;
use crate::reconcile::place::capacity::{Capacities, NodeCapacity};
use crate::reconcile::place::node_tree::NodeTree;
use crate::reconcile::place::unschedulable::{IneligibleReason, Unschedulable};
use crate::state::State;
use crate::state::resource_usage::{Claim, holds_resources};

/// The resources of one more container of a service, and the nodes that have containers of it.
pub(super) struct Demand {
    claim: Claim,
    max_per_node: u32,
    /// Containers of the service by node.
    of_service: BTreeMap<usize, u32>,
}

pub(super) struct NodeSelection {
    demand: Demand,
    branches: Vec<Branch>,
    /// Nodes that were taken out of the tree.
    taken_out: Vec<usize>,
    /// Avoided nodes that have had their turn.
    last_resorts: Vec<usize>,
    /// Set when no eligible node is left: the result for all further containers.
    refused: Option<Unschedulable>,
}

/// The containers of the service in a branch of the tree.
#[derive(Default)]
struct Branch {
    containers: u32,
    /// Child branches that may have nodes, ordered by container count.
    order: BTreeSet<(u32, usize)>,
    nodes: BinaryHeap<Reverse<Rank>>,
}

/// A node's rank: the smallest is selected, and the index breaks ties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    of_service: u32,
    containers: u32,
    node: usize,
}

impl Demand {
    pub(super) fn of(
        state: &State,
        capacities: &Capacities,
        service: &Service,
        spec: &ServiceSpec,
    ) -> Self {
        Self {
            claim: Claim::of(&spec.container),
            max_per_node: spec.placement.max_replicas_per_node,
            of_service: of_service(state, capacities, service),
        }
    }

    /// Returns the reason why a node has no capacity for one more container. The result stays valid
    /// for the rest of the placement.
    pub(super) fn full(&self, capacity: &NodeCapacity, number: usize) -> Option<IneligibleReason> {
        let max = self.max_per_node;
        if max > 0 && self.count(number) >= max {
            return Some(IneligibleReason::MaxReplicasReached { max });
        }
        capacity.lacks(&self.claim)
    }

    /// Counts one container on another node from now on.
    pub(super) fn shift(&mut self, from: usize, to: usize) {
        let left = self.count(from).saturating_sub(1);
        self.of_service.insert(from, left);
        *self.of_service.entry(to).or_default() += 1;
    }

    pub(super) fn count(&self, number: usize) -> u32 {
        self.of_service.get(&number).copied().unwrap_or(0)
    }

    fn rank(&self, node: usize, capacities: &Capacities) -> Rank {
        Rank {
            of_service: self.count(node),
            containers: capacities
                .nodes
                .get(node)
                .map_or(0, NodeCapacity::containers),
            node,
        }
    }
}

impl NodeSelection {
    pub(super) fn new(demand: Demand, tree: &NodeTree, capacities: &Capacities) -> Self {
        let branches = tree.branches.iter().map(|_| Branch::default());
        let mut selection = Self {
            demand,
            branches: branches.collect(),
            taken_out: Vec::new(),
            last_resorts: Vec::new(),
            refused: None,
        };
        for (node, containers) in &selection.demand.of_service {
            for branch in tree.path(*node) {
                selection.branches[branch].containers += containers;
            }
            if let Some(leaf) = tree.path(*node).next().filter(|_| tree.suits(*node)) {
                let rank = selection.demand.rank(*node, capacities);
                selection.branches[leaf].nodes.push(Reverse(rank));
            }
        }
        for (number, branch) in tree.branches.iter().enumerate() {
            let children = branch.children.iter();
            let order = children.map(|child| (selection.branches[*child].containers, *child));
            selection.branches[number].order = order.collect();
        }
        selection
    }

    /// Selects the best node for the next container, and reserves its resources there. An avoided node is
    /// only used if no other is eligible.
    ///
    /// # Errors
    ///
    /// Returns [`Unschedulable`] with the reasons of all nodes.
    pub(super) fn next(
        &mut self,
        tree: &mut NodeTree,
        capacities: &mut Capacities,
        suspects: &BTreeSet<NodeId>,
        avoided: &AvoidedNodes,
    ) -> Result<NodeId, Unschedulable> {
        if let Some(refused) = &self.refused {
            return Err(refused.clone());
        }
        let mut chosen = None;
        while let Some(best) = self.pop(0, tree, capacities) {
            let capacity = capacities.nodes.get(best);
            let Some(capacity) = capacity.filter(|free| self.demand.full(free, best).is_none())
            else {
                continue;
            };
            if avoided.get(&capacity.node.id).is_none() {
                chosen = Some(best);
                break;
            }
            self.last_resorts.push(best);
        }
        let taken = chosen.or_else(|| self.pop_last_resort(capacities, avoided));
        if let Some(node) = taken.and_then(|node| self.take(node, tree, capacities)) {
            return Ok(node);
        }
        let refused = self.refusal(tree, capacities, suspects);
        Err(self.refused.insert(refused).clone())
    }

    /// Takes the avoided node with the least serious problem. Ties go to the node with fewer
    /// containers of the service, and then to the node with the oldest failure.
    fn pop_last_resort(
        &mut self,
        capacities: &Capacities,
        avoided: &AvoidedNodes,
    ) -> Option<usize> {
        let rank = |(position, node): (usize, &usize)| {
            let avoidance = avoided.get(&capacities.nodes.get(*node)?.node.id)?;
            let rank = self.demand.rank(*node, capacities);
            Some((
                avoidance.severity,
                rank.of_service,
                avoidance.until,
                rank,
                position,
            ))
        };
        let (.., position) = self
            .last_resorts
            .iter()
            .enumerate()
            .filter_map(rank)
            .min()?;
        Some(self.last_resorts.swap_remove(position))
    }

    /// Returns the nodes to the tree for the next service.
    pub(super) fn end(self, tree: &mut NodeTree, capacities: &Capacities) {
        for node in self.taken_out {
            tree.bring_back(node, capacities);
        }
    }

    /// Takes the best node of the branch with the fewest containers, or of the next one if it is empty.
    fn pop(
        &mut self,
        branch: usize,
        tree: &mut NodeTree,
        capacities: &Capacities,
    ) -> Option<usize> {
        if tree.branches.get(branch)?.children.is_empty() {
            return self.pop_node(branch, tree, capacities);
        }
        while let Some((containers, child)) = self.branches.get(branch)?.order.first().copied() {
            if let Some(node) = self.pop(child, tree, capacities) {
                return Some(node);
            }
            let order = &mut self.branches.get_mut(branch)?.order;
            order.remove(&(containers, child));
        }
        None
    }

    fn pop_node(
        &mut self,
        branch: usize,
        tree: &mut NodeTree,
        capacities: &Capacities,
    ) -> Option<usize> {
        let own = &mut self.branches.get_mut(branch)?.nodes;
        while let Some((containers, node)) = tree.first(branch, capacities) {
            let rank = Rank {
                of_service: 0,
                containers,
                node,
            };
            let known = self.demand.of_service.contains_key(&node);
            if !known && own.peek().is_some_and(|Reverse(best)| *best < rank) {
                break;
            }
            tree.put_aside(branch);
            self.taken_out.push(node);
            // Nodes with containers of the service are in `own`.
            if !known {
                return Some(node);
            }
        }
        own.pop().map(|Reverse(rank)| rank.node)
    }

    fn take(
        &mut self,
        number: usize,
        tree: &NodeTree,
        capacities: &mut Capacities,
    ) -> Option<NodeId> {
        let capacity = capacities.nodes.get_mut(number)?;
        capacity.reserve(&self.demand.claim);
        let node = capacity.node.id.clone();
        *self.demand.of_service.entry(number).or_default() += 1;
        for branch in tree.path(number) {
            let before = self.branches[branch].containers;
            self.branches[branch].containers += 1;
            if let Some(parent) = tree.branches[branch].parent {
                self.branches[parent].order.remove(&(before, branch));
            }
        }
        self.add(number, tree, capacities);
        Some(node)
    }

    /// Adds a node with containers of the service.
    fn add(&mut self, number: usize, tree: &NodeTree, capacities: &Capacities) {
        let rank = self.demand.rank(number, capacities);
        if let Some(leaf) = tree.path(number).next() {
            self.branches[leaf].nodes.push(Reverse(rank));
        }
        for branch in tree.path(number) {
            let containers = self.branches[branch].containers;
            if let Some(parent) = tree.branches[branch].parent {
                self.branches[parent].order.insert((containers, branch));
            }
        }
    }

    fn refusal(
        &self,
        tree: &NodeTree,
        capacities: &Capacities,
        suspects: &BTreeSet<NodeId>,
    ) -> Unschedulable {
        let reasons = (capacities.nodes.iter().enumerate()).filter_map(|(number, capacity)| {
            let ineligible_reason = tree.ineligible_reason(capacity, suspects);
            ineligible_reason.or_else(|| self.demand.full(capacity, number))
        });
        Unschedulable::summarize(reasons)
    }
}

/// Returns the number of a service's containers on each node. A container that is being replaced
/// does not count; otherwise a service at its maximum on every node could not be updated.
fn of_service(state: &State, capacities: &Capacities, service: &Service) -> BTreeMap<usize, u32> {
    let tasks = || state.service_tasks(&service.id);
    let mut latest: BTreeMap<u32, u64> = BTreeMap::new();
    // With one container in each slot, none is being replaced.
    if state.slots(&service.id).len() < state.tasks_of(&service.id).len() {
        for task in tasks().filter(|task| task.desired <= DesiredState::Running) {
            let version = latest.entry(task.slot).or_default();
            *version = (*version).max(task.version);
        }
    }
    let is_replaced = |task: &Task| {
        let version = latest.get(&task.slot);
        version.is_some_and(|version| *version > task.version)
    };
    let mut counts = BTreeMap::new();
    for task in tasks().filter(|task| holds_resources(task) && !is_replaced(task)) {
        if let Some(number) = task.node.as_ref().and_then(|node| capacities.number(node)) {
            *counts.entry(number).or_default() += 1;
        }
    }
    counts
}
