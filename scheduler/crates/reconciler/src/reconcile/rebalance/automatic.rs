//! Rebalances once for each node that has been available for the time in the cluster's settings.
//!
//! ```text
//! joins, returns, is made active or recovers ─► Waiting ── stays available ──► Settled: all services are planned
//! ```
//!
//! Only that event causes a plan, never an uneven state. So containers do not follow a node that
//! comes and goes, and one that the scheduler has taken off a node is not put back again and again.
//! A service that is busy at that moment is planned when it has settled.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::rebalance::Arrival;
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use super::plan::{Cause, Plan};
use super::{obstacles, store, update};
use crate::reconcile::place::AvoidedNodes;
use crate::state::{Change, Draft};

/// Returns the time at which the next node will have been available for long enough.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let cluster = draft.state().cluster.as_ref();
    let Some(delay) = cluster.and_then(|it| it.settings.rebalance_after()) else {
        for service in due(draft) {
            update(draft, &service.id, |it| it.is_due = false);
        }
        return None;
    };
    let services = if watch_nodes(draft, delay) {
        draft.state().services.values().cloned().collect()
    } else {
        due(draft)
    };
    plan(draft, services);
    let settles_at = |node: &Arc<Node>| match node.health.arrival? {
        Arrival::Waiting(since) => Some(since.plus(delay)),
        Arrival::Settled => None,
    };
    draft.state().nodes.values().filter_map(settles_at).min()
}

/// Forgets what was known about the nodes, since nothing watches them while the setting is off.
pub fn forget_arrivals(draft: &mut Draft<'_>) {
    let nodes = draft.state().nodes.values();
    let watched: Vec<Arc<Node>> = nodes
        .filter(|it| it.health.arrival.is_some())
        .cloned()
        .collect();
    for mut node in watched {
        Arc::make_mut(&mut node).health.arrival = None;
        draft.push(Change::SetNode(node));
    }
}

fn due(draft: &Draft<'_>) -> Vec<Arc<Service>> {
    let services = draft.state().unsettled_services();
    services
        .filter(|it| it.is_rebalance_due())
        .cloned()
        .collect()
}

/// Records which nodes are available. Returns true if one has now been so for long enough.
fn watch_nodes(draft: &mut Draft<'_>, delay: Duration) -> bool {
    let (unhealthy, now) = (AvoidedNodes::unhealthy(draft.state()), draft.now);
    let mut changed = Vec::new();
    for node in draft.state().nodes.values() {
        let is_available = node.state() == NodeState::Ready
            && node.availability == Availability::Active
            && !node.health.is_shutting_down()
            && unhealthy.get(&node.id).is_none();
        let arrival = is_available.then(|| match node.health.arrival {
            None => Arrival::Waiting(now),
            Some(Arrival::Waiting(since)) if since.plus(delay) <= now => Arrival::Settled,
            // A time in the future was written by another leader's clock.
            Some(Arrival::Waiting(since)) => Arrival::Waiting(since.min(now)),
            Some(Arrival::Settled) => Arrival::Settled,
        });
        if arrival != node.health.arrival {
            let mut row = Node::clone(node);
            row.health.arrival = arrival;
            changed.push(row);
        }
    }
    let has_settled = (changed.iter()).any(|node| node.health.arrival == Some(Arrival::Settled));
    for node in changed {
        draft.push(Change::SetNode(Arc::new(node)));
    }
    has_settled
}

/// Plans the services that have settled, and marks the others for later.
fn plan(draft: &mut Draft<'_>, services: Vec<Arc<Service>>) {
    let mut settled = Vec::new();
    for service in services {
        let state = draft.state();
        let is_busy = obstacles::is_candidate(state, &service)
            && (service.is_rebalancing() || obstacles::of_service(state, &service).is_some());
        update(draft, &service.id, |it| it.is_due = is_busy);
        if !is_busy {
            settled.push(service);
        }
    }
    if !settled.is_empty() {
        let cause = Cause::Automatic(draft.now);
        let plan = Plan::of(draft.state(), &settled, draft.suspects(), cause);
        store(draft, plan, cause);
    }
}
