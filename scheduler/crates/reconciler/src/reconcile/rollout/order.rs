//! Chooses whether the old or the new container of a slot goes first.
//!
//! ```text
//! set in the file, or nothing is shared ──► start-first
//! a resource that both would need ────────► stop-first
//! a job or a migration ───────────────────► stop-first
//! anonymous volumes, owner not prepared ──► stop-first
//! ```
//!
//! Without `update_config`, the new container is always prepared first. Its node knows by then whether it takes over volumes,
//! and the scheduler whether there is room for both.

use std::sync::Arc;

use wharfie_model::service::{Service, ServiceSpec, UpdateOrder};
use wharfie_model::task::{Task, TaskState};
use wharfie_model::update_order::StopFirstReason;

use super::slots::Slot;
use crate::reconcile::allocate::virtual_ip;
use crate::reconcile::rollout::failed_runs::failure;
use crate::reconcile::{place, slot};
use crate::state::State;

/// Returns the order that the service's definition allows.
pub fn of_service(service: &Service) -> UpdateOrder {
    match service.exclusive() {
        Some(_) => UpdateOrder::StopFirst,
        None => service.update_config().order,
    }
}

/// Returns the order for one slot whose new container exists.
pub(super) fn of_slot(state: &State, service: &Service, slot: &Slot) -> UpdateOrder {
    match reason(state, service, slot) {
        Some(_) => UpdateOrder::StopFirst,
        None if !is_worth_keeping(state, service, slot) => UpdateOrder::StopFirst,
        None if may_split_data(state, slot) => UpdateOrder::StopFirst,
        None if service.has_automatic_update() && changes_node(slot) => UpdateOrder::StartFirst,
        None => of_service(service),
    }
}

/// Returns the reason why a slot's old container has to stop first, unless the user chose that
/// order.
pub(super) fn reason(state: &State, service: &Service, slot: &Slot) -> Option<StopFirstReason> {
    let shared = |spec: &ServiceSpec| {
        (spec.shared_resource())
            .filter(|it| *it != StopFirstReason::ReplicasPerNode || !changes_node(slot))
    };
    let reason = service
        .exclusive()
        .or_else(|| shared(&service.spec))
        // After a failed update, the slot's version is an older one.
        .or_else(|| shared(service.versions.get(&slot.version)?));
    if reason.is_none() && !slot.old.is_empty() && slot::runs_once(state, service) {
        return Some(StopFirstReason::OneShot);
    }
    if reason.is_some() || !service.has_automatic_update() {
        return reason;
    }
    let new = slot.new.as_ref()?;
    if let Some(network) = virtual_ip::lacking(state, service) {
        return Some(StopFirstReason::NoVirtualIp(network));
    }
    if new.status.anonymous_volumes && new.replaces.is_some() {
        return Some(StopFirstReason::AnonymousVolume);
    }
    place::missing_beside(state, &service.spec, new, &slot.old).map(StopFirstReason::NoRoom)
}

/// Returns the reason why a container would have to stop before one of the same version starts on
/// another node, even if that node has room.
pub(crate) fn reason_to_stop_before_move(state: &State, service: &Service) -> Option<String> {
    let shared =
        (service.spec.shared_resource()).filter(|it| *it != StopFirstReason::ReplicasPerNode);
    let reason = (service.exclusive().or(shared))
        .or_else(|| virtual_ip::lacking(state, service).map(StopFirstReason::NoVirtualIp));
    let is_chosen =
        !service.has_automatic_update() && of_service(service) == UpdateOrder::StopFirst;
    (reason.map(|it| it.to_string()))
        .or_else(|| is_chosen.then(|| "its `update_config` has the order `stop-first`".to_owned()))
}

/// Returns whether the owner should run until its successor has proven itself. One of a version that was never deployed
/// is of no use if it has failed, or if its node has not even prepared it.
fn is_worth_keeping(state: &State, service: &Service, slot: &Slot) -> bool {
    slot.owner.as_ref().is_some_and(|owner| {
        owner.version == slot.version
            || Some(owner.version) == service.rollout.previous
            || slot::is_serving(owner)
            || !slot::is_unreported(state, owner) && failure(state, owner).is_none()
    })
}

/// Returns whether both containers might write to anonymous volumes of their own, of which only one set can stay. It is not
/// known whether the owner has any until its node has prepared it.
fn may_split_data(state: &State, slot: &Slot) -> bool {
    let is_unknown = |owner: &Arc<Task>| {
        owner.status.state < TaskState::Ready && !slot::has_container_run(state, owner)
    };
    slot.new
        .as_ref()
        .is_some_and(|new| new.status.anonymous_volumes)
        && slot.owner.as_ref().is_some_and(is_unknown)
}

/// Returns whether the slot keeps its version, and moves to another node.
fn changes_node(slot: &Slot) -> bool {
    slot.new.as_ref().is_some_and(|new| {
        new.node.is_some()
            && (slot.old.iter()).all(|old| old.version == new.version && old.node != new.node)
    })
}
