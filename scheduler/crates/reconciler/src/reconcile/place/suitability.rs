//! Whether a node suits a service, regardless of what runs on it. Other passes ask this without placing anything.

use std::sync::Arc;

use wharfie_model::node::{Availability, Node};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{Task, TaskState};

use crate::reconcile::place::filter::Filter;
use crate::reconcile::place::unschedulable::Unschedulable;
use crate::reconcile::{data, ties};
use crate::state::State;
use crate::state::specs::spec_of;

/// Returns whether a task's data, tie and constraints leave it no nodes but drained ones.
pub(crate) fn waits_for_drained_node(state: &State, service: &Service, task: &Task) -> bool {
    let is_drained = |node: &Arc<Node>| node.availability == Availability::Drain;
    if task.status.state >= TaskState::Assigned || !state.nodes.values().any(is_drained) {
        return false;
    }
    let filter = spec_of(state, task).and_then(|spec| {
        let data = data::requirements(state, service, spec, Some(task)).ok()?;
        Filter::new(spec, &data).ok()
    });
    let tied_to = ties::of_task(state, service, task).and_then(|tie| tie.node);
    filter.is_some_and(|filter| {
        (state.nodes.values())
            .filter(|node| tied_to.as_ref().is_none_or(|id| *id == node.id))
            .all(|node| is_drained(node) || filter.unsuitable(node).is_some())
    })
}

/// Returns whether a service's constraints or platform exclude a node.
pub fn violates_constraints(spec: &ServiceSpec, node: &Node) -> bool {
    Filter::new(spec, &[]).is_ok_and(|filter| filter.unsuitable(node).is_some())
}

/// Returns whether a node accepts new containers and meets a service's constraints.
pub fn suits(spec: &ServiceSpec, node: &Node) -> bool {
    Filter::new(spec, &[]).is_ok_and(|filter| filter.ineligible_reason(node).is_none())
}

/// Returns a node that could run a service but for the limit of its stack, if no node within that limit can.
pub fn only_beyond_limit<'a>(state: &'a State, service: &Service) -> Option<&'a Node> {
    let limit = service.spec.node_limit.as_ref()?;
    let unlimited = ServiceSpec {
        node_limit: None,
        ..ServiceSpec::clone(&service.spec)
    };
    let data = data::remaining_requirements(state, service, &unlimited, None);
    let filter = Filter::new(&unlimited, &data).ok()?;
    let suitable = || (state.nodes.values()).filter(|node| filter.unsuitable(node).is_none());
    let first = suitable().next().map(Arc::as_ref);
    first.filter(|_| !suitable().any(|node| limit.allows(node)))
}

/// The nodes of a global service.
pub(crate) struct GlobalPlacement {
    filter: Result<Filter, Unschedulable>,
}

impl GlobalPlacement {
    pub(crate) fn of(state: &State, service: &Service) -> Self {
        // Lost files are no reason to remove containers: the next ones wait for them.
        let data = data::remaining_requirements(state, service, &service.spec, None);
        let filter = Filter::new(&service.spec, &data);
        Self { filter }
    }

    /// Returns whether a node keeps its existing container.
    pub(crate) fn keeps(&self, node: &Node) -> bool {
        node.availability != Availability::Drain && self.suits(node)
    }

    /// Returns whether a node meets the requirements, whatever its status and availability.
    pub(crate) fn suits(&self, node: &Node) -> bool {
        let filter = self.filter.as_ref();
        filter.is_ok_and(|filter| filter.unsuitable(node).is_none())
    }

    /// Returns whether a node gets a new container.
    pub(crate) fn accepts(&self, node: &Node) -> bool {
        let filter = self.filter.as_ref();
        filter.is_ok_and(|filter| filter.ineligible_reason(node).is_none())
    }
}
