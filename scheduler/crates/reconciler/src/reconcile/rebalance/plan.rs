//! Plans the moves: the most helpful one first, until none helps (see [`Spread`]).
//!
//! Each service is spread first. Only then do containers move to even out the totals of the nodes,
//! since the first moves may have done that already.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::rebalance::{Arrival, Move, MoveStage};
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use super::status::{MoveStatus, RebalancePlan, Stay};
use super::{in_progress, obstacles};
use crate::reconcile::colocation::Ties;
use crate::reconcile::place::AvoidedNodes;
use crate::reconcile::place::spread::{Improvement, Occupancy, Spread};
use crate::reconcile::slot;
use crate::state::State;
use crate::state::resource_usage::{Claim, holds_resources};

/// The reason for a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A user may have repaired a node, so earlier failures do not count.
    User,
    /// The cluster's setting, at this time.
    Automatic(Timestamp),
}

pub(super) struct Plan {
    /// The services that get new moves.
    pub(super) moves: Vec<(Arc<Service>, Vec<Move>)>,
    stays: Vec<Stay>,
}

/// A service, with the moves that are planned so far.
struct Candidate {
    service: Arc<Service>,
    spread: Spread,
    /// The slots that may move, by node. The last one goes next.
    movable: BTreeMap<usize, Vec<u32>>,
    /// The other slots, each with its node and the reason.
    fixed: Vec<(u32, usize, String)>,
    moves: Vec<Move>,
}

impl Plan {
    /// Plans for the given services that are not being rebalanced yet.
    pub(super) fn of(
        state: &State,
        services: &[Arc<Service>],
        suspects: &BTreeSet<NodeId>,
        cause: Cause,
    ) -> Self {
        let mut occupancy = after_open_moves(state);
        let (ties, unhealthy) = (Ties::of(state), AvoidedNodes::unhealthy(state));
        let mut candidates = Vec::new();
        for service in services {
            if service.is_rebalancing() || !obstacles::is_candidate(state, service) {
                continue;
            }
            let avoided = match cause {
                Cause::User => unhealthy.clone(),
                Cause::Automatic(now) => {
                    (unhealthy.clone()).with_failures(state, service, service.version, now)
                }
            };
            let avoid = |node: &Node| match avoided.get(&node.id) {
                Some(avoidance) => Some(avoidance.reason.clone()),
                None if cause == Cause::User => None,
                None => automatic_refusal(service, node),
            };
            // With lost data or an invalid constraint, no node is a better one. `why` reports both.
            if let Ok(spread) = Spread::of(state, &occupancy, service, suspects, avoid) {
                candidates.push(Candidate::of(state, &occupancy, &ties, service, spread));
            }
        }
        let known = state.services.values().flat_map(|service| service.moves());
        let mut number = known.map(|it| it.number).max().unwrap_or(0);
        for candidate in &mut candidates {
            while let Some(best) = candidate.best(&occupancy).filter(|it| !it.keeps_spread) {
                number += 1;
                candidate.add(&mut occupancy, &best, number);
            }
        }
        // A move may also free the resources that an earlier service lacked.
        while let Some((best, index)) = best_of_all(&candidates, &occupancy) {
            number += 1;
            candidates[index].add(&mut occupancy, &best, number);
        }
        let stays = candidates.iter().flat_map(|it| it.stays(&occupancy));
        let mut stays: Vec<Stay> = stays.collect();
        stays.sort();
        candidates.retain(|it| !it.moves.is_empty());
        let moves = candidates.into_iter().map(|it| (it.service, it.moves));
        Self {
            moves: moves.collect(),
            stays,
        }
    }

    /// Describes the plan, together with the moves of these services that are in progress.
    pub(super) fn describe(&self, state: &State, services: &[Arc<Service>]) -> RebalancePlan {
        let earlier = services.iter().map(|service| (service, service.moves()));
        let planned = self
            .moves
            .iter()
            .map(|(service, it)| (service, it.as_slice()));
        let mut moves = Vec::new();
        for (service, own) in earlier.chain(planned) {
            let open = own.iter().filter(|it| it.is_open());
            moves.extend(open.map(|it| MoveStatus::of(state, service, it)));
        }
        moves.sort_by_key(|it| it.number);
        RebalancePlan {
            moves,
            stays: self.stays.clone(),
            operation: None,
        }
    }
}

impl Candidate {
    fn of(
        state: &State,
        occupancy: &Occupancy,
        ties: &Ties,
        service: &Arc<Service>,
        spread: Spread,
    ) -> Self {
        let busy = obstacles::of_service(state, service);
        let (mut movable, mut fixed) = (BTreeMap::<usize, Vec<u32>>::new(), Vec::new());
        for task in slot::last_tasks(state, service).filter(|it| holds_resources(it)) {
            let Some(node) = task.node.as_ref().and_then(|id| occupancy.number(id)) else {
                continue;
            };
            match obstacles::of_container(state, ties, service, task).or_else(|| busy.clone()) {
                Some(reason) => fixed.push((task.slot, node, reason)),
                None => movable.entry(node).or_default().push(task.slot),
            }
        }
        Self {
            service: service.clone(),
            spread,
            movable,
            fixed,
            moves: Vec::new(),
        }
    }

    fn best(&self, occupancy: &Occupancy) -> Option<Improvement> {
        self.spread.best(occupancy, self.movable.keys().copied())
    }

    fn add(&mut self, occupancy: &mut Occupancy, best: &Improvement, number: u64) {
        self.spread.shift(occupancy, best.from, best.to);
        let slot = self.movable.get_mut(&best.from).and_then(Vec::pop);
        self.movable.retain(|_, slots| !slots.is_empty());
        let (Some(slot), Some(from), Some(to)) =
            (slot, occupancy.node(best.from), occupancy.node(best.to))
        else {
            return;
        };
        // It goes last, so that it moves again only if no other container can.
        self.movable.entry(best.to).or_default().insert(0, slot);
        let (from, to) = (from.id.clone(), to.id.clone());
        // With limits, the container may have to make room before its final node has any.
        let spec = &self.service.spec;
        let is_unlimited =
            spec.placement.max_replicas_per_node == 0 && Claim::of(&spec.container).is_empty();
        match (self.moves.iter_mut()).find(|it| is_unlimited && it.slot == slot) {
            Some(earlier) => earlier.to = to,
            None => self.moves.push(Move {
                number,
                slot,
                from,
                to,
                stage: MoveStage::Planned,
            }),
        }
        self.moves.retain(|it| it.from != it.to);
    }

    /// Returns the containers that would be better off on another node, with what keeps them.
    fn stays(&self, occupancy: &Occupancy) -> Vec<Stay> {
        let mut reasons = self.fixed.clone();
        reasons.retain(|(_, node, _)| self.spread.ideal(occupancy, *node).is_some());
        for (node, slots) in &self.movable {
            let refused = self.spread.ideal(occupancy, *node).and_then(|ideal| {
                let target = occupancy.node(ideal.to)?.name();
                let reason = self.spread.refusal(occupancy, ideal.to)?;
                Some(format!("node {target} cannot take it: {reason}"))
            });
            let unmoved = |slot: &&u32| self.moves.iter().all(|it| it.slot != **slot);
            for slot in slots.iter().filter(unmoved) {
                reasons.extend(refused.clone().map(|reason| (*slot, *node, reason)));
            }
        }
        let stay = |(slot, node, reason): (u32, usize, String)| {
            Some(Stay {
                container: self.service.container_name(slot),
                node: occupancy.node(node)?.name().to_owned(),
                reason,
            })
        };
        reasons.into_iter().filter_map(stay).collect()
    }
}

/// Returns the most helpful move, and the index of its service.
fn best_of_all(candidates: &[Candidate], occupancy: &Occupancy) -> Option<(Improvement, usize)> {
    let best = |(index, it): (usize, &Candidate)| Some((it.best(occupancy)?, index));
    candidates.iter().enumerate().filter_map(best).min()
}

/// Returns the reason why only a user may move containers of the service to this node.
fn automatic_refusal(service: &Service, node: &Node) -> Option<String> {
    if node.health.arrival != Some(Arrival::Settled) {
        return Some("it has only just become available".to_owned());
    }
    let (_, reason) = service.failed_targets().find(|(id, _)| **id == node.id)?;
    Some(reason.clone())
}

/// Returns the occupancy that the nodes have once the moves in progress are done.
fn after_open_moves(state: &State) -> Occupancy {
    let mut occupancy = Occupancy::of(state);
    for service in in_progress(state) {
        let claim = Claim::of(&service.spec.container);
        for open in service.moves() {
            let is_planned = open.stage == MoveStage::Planned;
            let is_starting = matches!(open.stage, MoveStage::Starting { .. });
            if let Some(from) = occupancy.number(&open.from)
                && (is_planned || is_starting)
            {
                occupancy.remove(from, &claim);
            }
            if let Some(to) = occupancy.number(&open.to).filter(|_| is_planned) {
                occupancy.add(to, &claim);
            }
        }
    }
    occupancy
}
