//! Allocates service virtual IPs: the addresses that service names resolve to, regardless of which
//! containers the services have.
//!
//! A service gets its virtual IPs with its first task, and keeps each as long as one of its
//! versions uses the network. A single-replica service needs none where its container's address is
//! stable, because the old container always stops first and [passes the address on](super::reuse):
//!
//! - with `container_name`, a static address or `endpoint_mode: dnsrr`;
//! - on a network that is too small for two addresses per service;
//! - on a macvlan or ipvlan network. No service has a virtual IP there, since the address may
//!   belong to another host.

use std::sync::Arc;

use wharfie_model::container::NetworkAttachment;
use wharfie_model::lease::LeaseHolder;
use wharfie_model::network::Network;
use wharfie_model::service::{EndpointMode, Service, ServiceMode};
use wharfie_model::task::{Task, TaskState};

use super::pool::{Addresses, Pool, VIRTUAL};
use super::{AllocationError, lease, networks, requested_attachments, slot_address};
use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

/// Allocates the virtual IPs of new services, including services whose containers are waiting for
/// dependencies.
pub(super) fn pass(draft: &mut Draft<'_>, pool: &mut Pool) {
    let state = draft.state();
    let is_new = |service: &&Arc<Service>| {
        let tasks = || state.service_tasks(&service.id);
        service.removal.is_none()
            && !service.is_standalone()
            && service.virtual_addresses.is_empty()
            && tasks().all(|task| task.attachments.is_empty())
            && tasks().any(|task| task.status.state < TaskState::Assigned)
    };
    let services: Vec<Arc<Service>> = state.unsettled_services().filter(is_new).cloned().collect();
    for service in services {
        // An error becomes the pending reason of the service's tasks when they are attached.
        let _ = networks(draft.state(), requested_attachments(&service))
            .and_then(|networks| allocate(draft, pool, &service, &networks));
    }
}

/// Allocates a service's missing virtual IPs and slot addresses. `networks` are the networks that it requests, in the
/// same order.
pub(super) fn allocate(
    draft: &mut Draft<'_>,
    pool: &mut Pool,
    service: &Service,
    networks: &[Arc<Network>],
) -> Result<(), AllocationError> {
    allocate_missing(draft, pool, service, networks)?;
    slot_address::allocate(draft, pool, &service.id, networks)
}

fn allocate_missing(
    draft: &mut Draft<'_>,
    pool: &mut Pool,
    service: &Service,
    networks: &[Arc<Network>],
) -> Result<(), AllocationError> {
    let state = draft.state();
    // The current row: another task of the service may have changed it in this pass.
    let service = state.service(&service.id).map_or(service, AsRef::as_ref);
    let missing: Vec<&Arc<Network>> = (requested_attachments(service).iter().zip(networks))
        .filter(|(_, network)| !service.virtual_addresses.contains_key(&network.id))
        .filter(|(request, network)| is_needed(service, request, network))
        .map(|(_, network)| network)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let mut changed = service.clone();
    for network in missing {
        let (address, ipv6) = match former(state, pool, service, network) {
            Some(addresses) => addresses,
            None => pool.allocate_virtual(state, network)?,
        };
        // The service may have been on this network before, and its spare addresses have been free
        // for others since.
        for spare in changed.spare_attachments.values_mut() {
            spare.retain(|spare| spare.network != network.id);
        }
        let id = || network.id.clone();
        changed.virtual_addresses.insert(id(), address);
        (changed.virtual_addresses_ipv6).extend(ipv6.map(|ipv6| (id(), ipv6)));
    }
    draft.push(Change::SetService(Arc::new(changed)));
    Ok(())
}

/// Returns the name of a network on which a single-replica service has no virtual IP and will not
/// get one.
pub fn lacking(state: &State, service: &Service) -> Option<String> {
    let is_single = service.spec.mode == ServiceMode::Replicated { replicas: 1 };
    if !is_single {
        return None;
    }
    let lacks = |request: &&NetworkAttachment| {
        state
            .network_named(&request.network)
            .is_some_and(|network| {
                !service.virtual_addresses.contains_key(&network.id)
                    && !is_needed(service, request, network)
            })
    };
    let request = requested_attachments(service).iter().find(lacks)?;
    Some(request.network.clone())
}

fn is_needed(service: &Service, request: &NetworkAttachment, network: &Network) -> bool {
    if service.spec.endpoint_mode != EndpointMode::Vip || !network.spec.driver.has_bridge() {
        return false;
    }
    let is_fixed = service.spec.container_name.is_some() || request.has_fixed_address();
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas > 1 || !(is_fixed || network.is_small()),
        ServiceMode::Global => !is_fixed,
        ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob
        | ServiceMode::Standalone { .. } => false,
    }
}

/// Returns the addresses that clients already know: the only container's addresses if it is being
/// replaced, otherwise the lease.
fn former(
    state: &State,
    pool: &mut Pool,
    service: &Service,
    network: &Network,
) -> Option<Addresses> {
    let known =
        (state.service_tasks(&service.id)).filter(|task| slot::has_container_run(state, task));
    let mut attached = known.filter_map(|task| {
        let mut attachments = task.attachments.iter();
        let attachment = attachments.find(|attachment| attachment.network == network.id)?;
        Some((&**task, (attachment.address, attachment.ipv6)))
    });
    let Some((first, addresses)) = attached.next() else {
        let lease = lease::find(state, network, &LeaseHolder::Service(service.full_name()))?;
        let addresses = (lease.address, lease.ipv6);
        // An older container may have taken over the lease, and not have started yet.
        let heir = state.service_tasks(&service.id).find(|task| {
            task.version != service.version
                && (task.attachments.iter())
                    .any(|it| it.network == network.id && it.address == lease.address)
        });
        let holder = (service.id.clone(), heir.map_or(VIRTUAL, |task| task.slot));
        return pool.reuse(state, network, addresses, holder);
    };
    let is_same = |(task, _): (&Task, Addresses)| task.container == first.container;
    if first.version == service.version || !attached.all(is_same) {
        return None;
    }
    pool.reuse(state, network, addresses, (service.id.clone(), first.slot))
}
