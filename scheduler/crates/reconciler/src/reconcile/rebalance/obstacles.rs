//! The reasons why containers stay where they are, however uneven the nodes.
//!
//! Nothing forces a move, so it is stricter than a drain: it happens only if it costs neither data
//! nor a request. In particular, every replica must be serving and the new container starts first,
//! so a move never spends any of the [disruption budget](crate::reconcile::disruption).

use std::sync::Arc;

use wharfie_model::data::Data;
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::task::Task;

use crate::reconcile::colocation::Ties;
use crate::reconcile::data::{self, Access};
use crate::reconcile::place::Displaced;
use crate::reconcile::{fencing, rollout, slot};
use crate::state::State;
use crate::state::resource_usage::holds_resources;

/// Returns whether the service has replicas that keep running, and that belong to no node.
pub(super) fn is_candidate(state: &State, service: &Service) -> bool {
    matches!(service.spec.mode, ServiceMode::Replicated { .. })
        && service.removal.is_none()
        && !slot::is_one_shot(state, service)
}

/// Returns the reason why no container of the service may move for now.
pub(super) fn of_service(state: &State, service: &Service) -> Option<String> {
    if !service.rollout.is_finished() {
        return Some("its service has an unfinished deployment or update".to_owned());
    }
    if service.restart.is_some() {
        return Some("its service is being restarted".to_owned());
    }
    let displaced = Displaced::of(state, service);
    let slots = slot::layout(state, service);
    let of_slot = |number: &u32| {
        let serves = |task: &&Arc<Task>| {
            slot::takes_requests(state, task)
                && !state.is_status_stale(task)
                && !state.is_stopped(&service.id, *number)
        };
        let problem = match slot::last(state, service, *number).filter(serves) {
            None => "is not serving",
            Some(task) if task.version != service.version => "runs another version",
            Some(task) if displaced.ineligible_reason(task).is_some() => "is leaving its node",
            Some(_) => return None,
        };
        Some(format!("{} {problem}", service.container_name(*number)))
    };
    slots.keys().find_map(of_slot).or_else(|| {
        let staying = (state.service_tasks(&service.id)).filter(|it| holds_resources(it));
        (staying.count() > slots.len())
            .then(|| "a container of its service is being replaced".to_owned())
    })
}

/// Returns the reason why a container cannot move, however long one waits.
pub(super) fn of_container(
    state: &State,
    ties: &Ties,
    service: &Service,
    task: &Task,
) -> Option<String> {
    if let Some(data) = local_data(state, service, task) {
        return Some(match data {
            Data::AnonymousVolumes { .. } => "it has anonymous volumes there".to_owned(),
            Data::Volume { .. } | Data::HostPath { .. } => format!("the data of {data} is there"),
        });
    }
    let container = &service.spec.container;
    if let Some(tie) = container.host_tie() {
        return Some(format!("it {tie}"));
    }
    let mut group = ties.group(state, &[task]).into_iter();
    if let Some(other) = group.find(|it| it.service != task.service || it.slot != task.slot) {
        return Some(format!(
            "it shares a namespace or volumes with {}",
            other.name
        ));
    }
    if container.shares_with_others() {
        return Some("it shares a namespace or volumes with another container".to_owned());
    }
    if fencing::policy(state, task).is_some() {
        return Some("it must never run twice".to_owned());
    }
    if let Some(reason) = rollout::reason_to_stop_before_move(state, service) {
        return Some(format!("it would have to stop first, because {reason}"));
    }
    let has_own_port = container.ports.iter().any(|port| !port.is_ingress());
    has_own_port.then(|| "it publishes a port only on that node".to_owned())
}

/// Unlike for a drain, every writable bind mount counts, unless all nodes share it.
fn local_data(state: &State, service: &Service, task: &Task) -> Option<Data> {
    data::held_by(state, task).pop_first().or_else(|| {
        let stack = service.stack.as_deref().unwrap_or_default();
        let shared = data::shared::written(state, task);
        let mut mounted = data::mounted(stack, &service.spec.container, Access::Write).into_iter();
        mounted.find(|it| matches!(it, Data::HostPath { .. }) && !shared.contains(it))
    })
}
