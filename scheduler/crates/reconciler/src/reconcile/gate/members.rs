//! Finds the services that are probably members of one cluster, so that they are updated one at a time.
//!
//! ```text
//! mongo1 (volume one)   updating ─► completed
//! mongo2 (volume two)   waiting ─────────────► updating ─► completed
//! mongo3 (volume three) waiting ─────────────────────────────────────► updating
//! ```
//!
//! Compose has no replicas with volumes of their own, so people write a cluster as several services with the same image.
//! Services that only share their data, such as an application and its workers, are not members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::data::Data;
use wharfie_model::dependency::DependencyGraph;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use crate::reconcile::data::{self, Access};
use crate::reconcile::slot;
use crate::state::State;

/// Returns the members that are updated before a service. A service that does not serve waits for none: it has
/// nothing to lose, and the others may need its new version to form a quorum.
pub(super) fn before<'a>(state: &'a State, service: &Service) -> Vec<&'a Service> {
    let serves =
        |task: &Arc<Task>| task.version != service.version && slot::takes_requests(state, task);
    if service.rollout.phase != RolloutPhase::Updating
        || !state.service_tasks(&service.id).any(serves)
    {
        return Vec::new();
    }
    let mut members = of(state, service);
    let Some(stack) = service.stack.as_deref().filter(|_| members.len() > 1) else {
        return Vec::new();
    };
    // Any other order could contradict the dependencies, and two updates would wait for each other.
    let specs = state.stack_services(stack).map(|other| &*other.spec);
    let Ok(order) = DependencyGraph::new(specs).start_order() else {
        return Vec::new();
    };
    let earlier: BTreeSet<&str> = (order.into_iter())
        .take_while(|name| *name != service.spec.name)
        .collect();
    members.retain(|other| {
        earlier.contains(other.spec.name.as_str()) && !slot::active(state, other).is_empty()
    });
    members
}

/// Returns the members of a service's cluster, including itself. It is empty if the service is no member.
pub fn of<'a>(state: &'a State, service: &Service) -> Vec<&'a Service> {
    let Some(stack) = service.stack.as_deref() else {
        return Vec::new();
    };
    let written = |other: &Service| data::mounted(stack, &other.spec.container, Access::Write);
    let has_anonymous_volumes = |other: &Service| {
        (state.service_tasks(&other.id)).any(|task| data::keeps_anonymous_volumes(other, task))
    };
    if written(service).is_empty() && !has_anonymous_volumes(service) {
        return Vec::new();
    }
    // A sidecar is replaced together with its owner.
    let mut members: Vec<&Service> = (state.stack_services(stack).map(AsRef::as_ref))
        .filter(|other: &&Service| {
            other.spec.container.image == service.spec.container.image
                && other.removal.is_none()
                && !other.spec.container.shares_with_others()
                && !slot::runs_once(state, other)
        })
        .collect();
    let mut writers: BTreeMap<Data, usize> = BTreeMap::new();
    for data in members.iter().flat_map(|other| written(other)) {
        *writers.entry(data).or_default() += 1;
    }
    members.retain(|other| {
        written(other)
            .iter()
            .any(|data| writers.get(data) == Some(&1))
            || has_anonymous_volumes(other)
    });
    if members.iter().all(|other| other.id != service.id) {
        members.clear();
    }
    members
}
