//! Keeps the previous address of a slot after an update, for clients that know a
//! container by its name or address.
//!
//! ```text
//! version 1   runs on .2
//! version 2   runs on .3; .2 is spare, and forwards to .3
//! version 3   starts on .2, which still forwards to .3 until it serves; then .3 is spare, and forwards to .2
//! ```
//!
//! A slot therefore alternates between two addresses, and both route to it. A spare address is
//! forwarded like a virtual IP, from the moment its container is told to stop. It exists only on
//! networks where the service has a virtual IP.

use std::sync::Arc;

use wharfie_model::container::NetworkAttachment;
use wharfie_model::network::{Attachment, Network};
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use super::pool::Addresses;
use super::reuse::predecessors;
use super::{MAX_SLOT, lease, requested_by};
use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

/// Each update that overlaps an earlier one may need another address.
const MAX_PER_SLOT: usize = 8;

/// Keeps the addresses of a container that is being removed, if another one has replaced it.
pub(in crate::reconcile) fn record(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    if (state.service_of(task)).is_some_and(|service| is_replaced(state, service, task)) {
        reserve(draft, task);
    }
}

/// Keeps the addresses of a container for its slot, whether or not it has a successor yet.
pub(super) fn reserve(draft: &mut Draft<'_>, task: &Task) {
    lease::record_only_replica(draft, task);
    let state = draft.state();
    let Some(service) = state.service_of(task) else {
        return;
    };
    let mut spare: Vec<Attachment> = forwardable(state, service, task).cloned().collect();
    if !spare.is_empty() {
        for known in service.spare_attachments(task.slot) {
            let on_network = || spare.iter().filter(|other| other.network == known.network);
            if on_network().count() < MAX_PER_SLOT
                && on_network().all(|other| other.address != known.address)
            {
                spare.push(known.clone());
            }
        }
        let mut service = (**service).clone();
        service.spare_attachments.insert(task.slot, spare);
        draft.push(Change::SetService(Arc::new(service)));
    }
}

/// Returns the addresses of a container that keep routing to its slot after another container
/// replaces it.
pub fn kept<'a>(
    state: &'a State,
    service: &'a Service,
    task: &'a Task,
) -> impl Iterator<Item = &'a Attachment> {
    let addresses = is_replaced(state, service, task).then(|| forwardable(state, service, task));
    addresses.into_iter().flatten()
}

fn is_replaced(state: &State, service: &Service, task: &Task) -> bool {
    // After a failed or superseded update, the container that stays is the older one.
    let last = slot::last(state, service, task.slot);
    last.is_some_and(|last| last.container != task.container)
}

/// Returns the addresses of a container that clients may know, and that can be forwarded.
fn forwardable<'a>(
    state: &'a State,
    service: &'a Service,
    task: &'a Task,
) -> impl Iterator<Item = &'a Attachment> {
    let is_kept = task.slot <= MAX_SLOT && slot::has_container_run(state, task);
    task.attachments.iter().filter(move |attachment| {
        let network = state.networks.get(&attachment.network);
        let virtual_ip = service.virtual_addresses.get(&attachment.network);
        is_kept
            && virtual_ip.is_some_and(|address| *address != attachment.address)
            && network.is_some_and(|network| !network.is_small())
    })
}

/// Releases the spare addresses that a container has claimed as static addresses.
pub(super) fn yield_to(draft: &mut Draft<'_>, service: &Service, task: &Task) {
    if !(requested_by(service, task).iter()).any(NetworkAttachment::has_fixed_address) {
        return;
    }
    let is_taken = |spare: &Attachment| {
        let attachments = (task.attachments.iter()).filter(|own| own.network == spare.network);
        let mut addresses = attachments.flat_map(Attachment::addresses);
        addresses.any(|own| spare.addresses().any(|address| address == own))
    };
    let losers: Vec<Arc<Service>> = (draft.state().services.values())
        .filter(|other| (other.all_spare_attachments()).any(|(_, spare)| is_taken(spare)))
        .cloned()
        .collect();
    for service in losers {
        let mut service = Arc::unwrap_or_clone(service);
        for spare in service.spare_attachments.values_mut() {
            spare.retain(|spare| !is_taken(spare));
        }
        draft.push(Change::SetService(Arc::new(service)));
    }
}

/// Returns spare addresses of a task's slot that no other container in the slot holds, or only an
/// exited one.
pub(super) fn addresses(state: &State, network: &Network, task: &Task) -> Option<Addresses> {
    let is_taken = |spare: &Attachment| {
        predecessors(state, task)
            .any(|other| !other.status.state.is_terminal() && other.has_address(spare))
    };
    let mut spare = state.service_of(task)?.spare_attachments(task.slot);
    let spare = spare.find(|spare| spare.network == network.id && !is_taken(spare))?;
    Some((spare.address, spare.ipv6))
}

/// Keeps a container's addresses for its slot, before the state forgets that it has run. A
/// container that waits for a node is dropped without a trace when a deployment replaces it.
pub(crate) fn keep_addresses(draft: &mut Draft<'_>, task: &Task) {
    lease::record_container(draft, task);
    reserve(draft, task);
}
