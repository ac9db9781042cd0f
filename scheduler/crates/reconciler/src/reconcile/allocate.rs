//! Allocates container addresses and service virtual IPs.
//!
//! Clients cache addresses, nginx for as long as it runs. A service name therefore resolves to a
//! [virtual IP](virtual_ip) and to [slot addresses](slot_address), and a container [reuses](reuse) the address of the container that it
//! replaces, or the [`lease`] for its name.
//!
//! Any other container gets the address after the last allocated one, so that it does not receive
//! connections meant for a removed container. A standalone container gets its static addresses when
//! it starts, and a new dynamic address if another container has taken its old one in the meantime.
//!
//! On a dual-stack network the IPv6 address has the same offset in its subnet as the IPv4 address,
//! if it is free: `172.18.0.5` pairs with `fd…::5`.

mod error;
pub mod lease;
mod overlay;
mod pool;
pub mod reuse;
mod slot_address;
pub mod spare;
pub mod subnet;
pub mod virtual_ip;

use std::sync::Arc;

use wharfie_model::container::NetworkAttachment;
use wharfie_model::network::{Attachment, Network, mac_of};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

pub(super) use self::spare::keep_addresses;
use super::slot;
use crate::state::{Change, Draft, State};
pub use error::AllocationError;
use pool::Pool;

/// Higher slots have no slot address and no spare address: each one costs rules in every container on the network.
const MAX_SLOT: u32 = 16;

/// Allocates addresses for all tasks. Returns the tasks that have all their addresses; the others
/// get a pending reason.
pub(super) fn pass(draft: &mut Draft<'_>, open: Vec<Arc<Task>>) -> Vec<Arc<Task>> {
    let mut pool = Pool::default();
    overlay::pass(draft, &mut pool);
    virtual_ip::pass(draft, &mut pool);
    let mut ready = Vec::new();
    for task in open {
        let Some(service) = draft.state().service_of(&task).cloned() else {
            continue;
        };
        let cursors = pool.cursors().clone();
        let attached = attach(draft, &mut pool, &service, task.clone());
        if attached.is_err() {
            // The next attempt begins with the same addresses: a decision that changes nothing must not write anything.
            pool.set_cursors(cursors);
        }
        match attached {
            Ok(task) => ready.push(task),
            // As in Docker, a missing address is an error at start time, when the allocation is
            // retried.
            Err(_) if service.is_standalone() && task.desired == DesiredState::Ready => {
                ready.push(task);
            }
            Err(error) => slot::wait(draft, &task, error.to_string(), None),
        }
    }
    for (network, address) in pool.into_cursors() {
        draft.push(Change::SetAddressCursor(network, address));
    }
    ready
}

fn attach(
    draft: &mut Draft<'_>,
    pool: &mut Pool,
    service: &Arc<Service>,
    task: Arc<Task>,
) -> Result<Arc<Task>, AllocationError> {
    let requested = requested_by(service, &task);
    if requested.is_empty() {
        return Ok(task);
    }
    let networks = networks(draft.state(), requested)?;
    if requested == requested_attachments(service) {
        virtual_ip::allocate(draft, pool, service, &networks)?;
    }
    if service.is_standalone() {
        let is_only_created = task.desired == DesiredState::Ready;
        if is_only_created && requested.iter().any(NetworkAttachment::has_fixed_address)
            || is_placed(&networks, &task) && pool.are_unclaimed(draft.state(), &task)
        {
            return Ok(task);
        }
    } else if is_placed(&networks, &task) {
        return Ok(task);
    }
    let mut attachments = Vec::new();
    for (request, network) in requested.iter().zip(&networks) {
        // Only one of its networks may have been replaced. A standalone container's addresses are
        // not reserved while it is stopped.
        let mut known = (task.attachments.iter()).filter(|_| !service.is_standalone());
        attachments.push(match known.find(|known| known.network == network.id) {
            Some(known) => known.clone(),
            None => new_attachment(draft.state(), pool, network, request, &task)?,
        });
    }
    let mut task = Arc::unwrap_or_clone(task);
    task.attachments = attachments;
    reuse::detach_predecessors(draft, &task);
    spare::yield_to(draft, service, &task);
    slot::amend(draft, task.clone());
    Ok(Arc::new(task))
}

/// Returns whether the task has an address on each of the networks.
fn is_placed(networks: &[Arc<Network>], task: &Task) -> bool {
    let is_attached = |network: &Arc<Network>| {
        let mut attachments = task.attachments.iter();
        attachments.any(|attachment| attachment.network == network.id)
    };
    networks.iter().all(is_attached)
}

/// Starts a prepared container, with the addresses that it is missing.
///
/// # Errors
///
/// Returns [`AllocationError`] if an address is not available.
pub fn connect(
    draft: &mut Draft<'_>,
    service: &Arc<Service>,
    task: &Task,
) -> Result<(), AllocationError> {
    slot::start(draft, task);
    let mut pool = Pool::default();
    if let Some(task) = draft.state().tasks.get(&task.id).cloned() {
        attach(draft, &mut pool, service, task)?;
    }
    for (network, address) in pool.into_cursors() {
        draft.push(Change::SetAddressCursor(network, address));
    }
    Ok(())
}

/// Gives a running container addresses on networks that are new to it, and takes it off those that it no longer requests.
/// It keeps its other addresses.
///
/// # Errors
///
/// Returns [`AllocationError`] if a network or an address is not available.
pub fn reconnect(
    draft: &mut Draft<'_>,
    service: &Service,
    task: &Task,
) -> Result<(), AllocationError> {
    let requested = requested_attachments(service);
    let mut pool = Pool::default();
    let mut attachments = Vec::new();
    for (request, network) in requested.iter().zip(networks(draft.state(), requested)?) {
        let mut known = task.attachments.iter();
        attachments.push(match known.find(|known| known.network == network.id) {
            Some(known) => known.clone(),
            None => new_attachment(draft.state(), &mut pool, &network, request, task)?,
        });
    }
    let task = Task {
        attachments,
        ..task.clone()
    };
    spare::yield_to(draft, service, &task);
    slot::amend(draft, task);
    for (network, address) in pool.into_cursors() {
        draft.push(Change::SetAddressCursor(network, address));
    }
    Ok(())
}

fn new_attachment(
    state: &State,
    pool: &mut Pool,
    network: &Network,
    request: &NetworkAttachment,
    task: &Task,
) -> Result<Attachment, AllocationError> {
    // A container that is only prepared gets the former addresses right before it starts.
    let former = (task.desired == DesiredState::Running)
        .then(|| reuse::former_addresses(state, network, task))
        .flatten();
    let holder = || (task.service.clone(), task.slot);
    let reused = (former
        .into_iter()
        .chain(spare::addresses(state, network, task)))
    .filter(|_| !request.has_fixed_address())
    .find_map(|addresses| pool.reuse(state, network, addresses, holder()));
    let (address, ipv6) = match reused {
        Some(addresses) => addresses,
        None => pool.allocate_requested(state, network, request, task)?,
    };
    let mac = request.mac_address.clone();
    Ok(Attachment {
        network: network.id.clone(),
        address,
        ipv6,
        mac: mac.unwrap_or_else(|| mac_of(address)),
    })
}

fn requested_attachments(service: &Service) -> &[NetworkAttachment] {
    service.spec.container.requested_networks()
}

/// Returns the networks of a task's own version. An older version still gets new containers while
/// an update waits, and after it has failed.
fn requested_by<'a>(service: &'a Service, task: &Task) -> &'a [NetworkAttachment] {
    let spec = service.versions.get(&task.version).unwrap_or(&service.spec);
    spec.container.requested_networks()
}

fn networks(
    state: &State,
    requested: &[NetworkAttachment],
) -> Result<Vec<Arc<Network>>, AllocationError> {
    let find = |request: &NetworkAttachment| {
        let name = &request.network;
        let network = state
            .network_named(name)
            .ok_or_else(|| AllocationError::NoSuchNetwork {
                network: name.clone(),
            })?;
        if network.successor.is_some() {
            return Err(AllocationError::NetworkReplacing {
                network: name.clone(),
            });
        }
        if network.removing {
            return Err(AllocationError::NetworkRemoving {
                network: name.clone(),
            });
        }
        Ok(network.clone())
    };
    requested.iter().map(find).collect()
}
