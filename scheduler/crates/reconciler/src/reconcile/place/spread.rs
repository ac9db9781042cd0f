//! Finds the moves that bring running containers closer to where placement would put them now.
//!
//! A move is judged by the criteria of [`selection`](super::selection), in the same order: the
//! containers of the service in each branch of the [`NodeTree`], then on each node, then the
//! containers of all services. The first criterion that the move changes must become more even.
//!
//! ```text
//! 3 │ 1  ─►  2 │ 2     more even
//! 2 │ 1  ─►  1 │ 2     unchanged: the next criterion decides
//! ```
//!
//! Each such move lowers a sum of squares, so no sequence of them leads back to its start.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::service::Service;

use super::capacity::Capacities;
use super::node_tree::NodeTree;
use super::selection::Demand;
use super::unschedulable::Unschedulable;
use crate::reconcile::data;
use crate::state::State;
use crate::state::resource_usage::Claim;

/// The containers and resources of all nodes, including the moves so far. Nodes are numbered in the
/// order of their ids.
pub(in crate::reconcile) struct Occupancy(Capacities);

/// The containers of one service on the nodes, including the moves so far.
pub(in crate::reconcile) struct Spread {
    tree: NodeTree,
    demand: Demand,
    claim: Claim,
    /// The containers of the service in each branch of the tree.
    branches: Vec<u32>,
    /// For each node, the reason why it is no target, whatever its containers.
    excluded: Vec<Option<String>>,
}

/// A move that makes the nodes more even. The smallest one helps most.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::reconcile) struct Improvement {
    /// Whether it only evens out the totals of the nodes.
    pub(in crate::reconcile) keeps_spread: bool,
    /// The change for each criterion; negative is more even.
    changes: Vec<i64>,
    pub(in crate::reconcile) to: usize,
    pub(in crate::reconcile) from: usize,
}

impl Occupancy {
    pub(in crate::reconcile) fn of(state: &State) -> Self {
        Self(Capacities::of(state))
    }

    pub(in crate::reconcile) fn number(&self, node: &NodeId) -> Option<usize> {
        self.0.number(node)
    }

    pub(in crate::reconcile) fn node(&self, number: usize) -> Option<&Node> {
        self.0.nodes.get(number).map(|capacity| &*capacity.node)
    }

    pub(in crate::reconcile) fn add(&mut self, number: usize, claim: &Claim) {
        if let Some(capacity) = self.0.nodes.get_mut(number) {
            capacity.reserve(claim);
        }
    }

    pub(in crate::reconcile) fn remove(&mut self, number: usize, claim: &Claim) {
        if let Some(capacity) = self.0.nodes.get_mut(number) {
            capacity.unreserve(claim);
        }
    }

    fn containers(&self, number: usize) -> u32 {
        self.0.nodes.get(number).map_or(0, |it| it.containers())
    }
}

impl Spread {
    /// Reads the containers of a service. `avoid` gives the reason to leave out an eligible node.
    ///
    /// # Errors
    ///
    /// Returns [`Unschedulable`] if no node can be eligible.
    pub(in crate::reconcile) fn of(
        state: &State,
        occupancy: &Occupancy,
        service: &Service,
        suspects: &BTreeSet<NodeId>,
        avoid: impl Fn(&Node) -> Option<String>,
    ) -> Result<Self, Unschedulable> {
        let (capacities, spec) = (&occupancy.0, &service.spec);
        let data = data::requirements(state, service, spec, None)?;
        let tree = NodeTree::new(capacities, spec, &data, suspects)?;
        let demand = Demand::of(state, capacities, service, spec);
        let mut branches = vec![0; tree.branches.len()];
        let mut excluded = Vec::new();
        for (number, capacity) in capacities.nodes.iter().enumerate() {
            for branch in tree.path(number) {
                branches[branch] += demand.count(number);
            }
            let ineligible = tree.ineligible_reason(capacity, suspects);
            excluded.push((ineligible.map(|it| it.explain())).or_else(|| avoid(&capacity.node)));
        }
        Ok(Self {
            tree,
            demand,
            claim: Claim::of(&spec.container),
            branches,
            excluded,
        })
    }

    /// Returns the reason why a node cannot take one more container.
    pub(in crate::reconcile) fn refusal(&self, occupancy: &Occupancy, to: usize) -> Option<String> {
        let full = || self.demand.full(occupancy.0.nodes.get(to)?, to);
        (self.excluded.get(to).cloned().flatten()).or_else(|| full().map(|it| it.explain()))
    }

    /// Returns the move from one of these nodes that helps most, and that its target can take.
    pub(in crate::reconcile) fn best(
        &self,
        occupancy: &Occupancy,
        sources: impl Iterator<Item = usize>,
    ) -> Option<Improvement> {
        let accepts = |to: &usize| {
            self.excluded[*to].is_none() && self.demand.full(&occupancy.0.nodes[*to], *to).is_none()
        };
        self.best_among(occupancy, sources, (0..self.excluded.len()).filter(accepts))
    }

    /// Returns the move from this node that would help most if every node could take it.
    pub(in crate::reconcile) fn ideal(
        &self,
        occupancy: &Occupancy,
        from: usize,
    ) -> Option<Improvement> {
        self.best_among(occupancy, std::iter::once(from), 0..self.excluded.len())
    }

    /// Counts one container on another node from now on.
    pub(in crate::reconcile) fn shift(
        &mut self,
        occupancy: &mut Occupancy,
        from: usize,
        to: usize,
    ) {
        occupancy.remove(from, &self.claim);
        occupancy.add(to, &self.claim);
        self.demand.shift(from, to);
        for branch in self.tree.path(from) {
            self.branches[branch] = self.branches[branch].saturating_sub(1);
        }
        for branch in self.tree.path(to) {
            self.branches[branch] += 1;
        }
    }

    /// Within a leaf of the tree, only the fullest source and the emptiest target can be best.
    fn best_among(
        &self,
        occupancy: &Occupancy,
        sources: impl Iterator<Item = usize>,
        targets: impl Iterator<Item = usize>,
    ) -> Option<Improvement> {
        let rank = |node: usize| (self.demand.count(node), occupancy.containers(node), node);
        let (mut fullest, mut emptiest) = (BTreeMap::new(), BTreeMap::new());
        for node in sources {
            let best = fullest.entry(self.tree.path(node).next()).or_insert(node);
            *best = std::cmp::max_by_key(*best, node, |it| rank(*it));
        }
        for node in targets {
            let best = emptiest.entry(self.tree.path(node).next()).or_insert(node);
            *best = std::cmp::min_by_key(*best, node, |it| rank(*it));
        }
        let pairs =
            (fullest.values()).flat_map(|from| emptiest.values().map(move |to| (*from, *to)));
        pairs
            .filter_map(|(from, to)| self.improvement(occupancy, from, to))
            .min()
    }

    fn improvement(&self, occupancy: &Occupancy, from: usize, to: usize) -> Option<Improvement> {
        let change = |source: u32, target: u32| i64::from(target) + 1 - i64::from(source);
        // The paths are equally long, and both end at the root.
        let mut changes: Vec<i64> = (self.tree.path(from).zip(self.tree.path(to)))
            .map(|(source, target)| {
                if source == target {
                    return 0;
                }
                change(self.branches[source], self.branches[target])
            })
            .collect();
        changes.reverse();
        changes.push(change(self.demand.count(from), self.demand.count(to)));
        let keeps_spread = changes.iter().all(|it| *it == 0);
        if keeps_spread {
            // Services with trees of different depths compete for these moves.
            changes.clear();
        }
        changes.push(change(occupancy.containers(from), occupancy.containers(to)));
        let first = *changes.iter().find(|it| **it != 0)?;
        (first < 0).then_some(Improvement {
            keeps_spread,
            changes,
            to,
            from,
        })
    }
}
