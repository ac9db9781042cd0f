//! Records and finds [leases](wharfie_model::lease).
//!
//! | stored with | lease | example |
//! |---|---|---|
//! | the network | a container, unless it has a generated name and no alias; a virtual IP | `docker rm app`, `docker run --name app` |
//! | the network | the only replica of a service without a virtual IP, when it is replaced | `up --no-start` with `container_name` |
//! | each writable named volume | the container, and the virtual IP of its service | Redis Cluster after `down` and `up` |
//! | the default network, which is never removed | the same for a container with a writable bind mount | the same with `./data` |

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::id::NetworkId;
use wharfie_model::lease::{Lease, LeaseHolder};
use wharfie_model::network::{Attachment, Network};
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::task::Task;

use super::{requested_attachments, subnet};
use crate::reconcile::{network_users, own_volumes, slot};
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State, is_generated_container_name};

/// Only this many replicas get leases in a network or a volume that they share: each lease rewrites its row.
const MAX_SHARING_REPLICAS: u32 = 32;

/// Returns all leases.
pub(super) fn all(state: &State) -> impl Iterator<Item = &Lease> {
    let of_networks = (state.networks.values()).flat_map(|network| network.leases.iter());
    of_networks.chain((state.volumes.values()).flat_map(|volume| volume.leases.iter()))
}

/// Returns a holder's latest lease on a network.
pub(super) fn find<'a>(
    state: &'a State,
    network: &Network,
    holder: &LeaseHolder,
) -> Option<&'a Lease> {
    all(state)
        .filter(|lease| lease.holder == *holder && lease.network == network.spec.name)
        .max_by_key(|lease| lease.released_at)
}

/// Returns the latest lease for a container: by its name, or otherwise by one of its aliases.
pub(super) fn find_for_container<'a>(
    state: &'a State,
    network: &'a Network,
    task: &Task,
) -> Option<&'a Lease> {
    find(state, network, &LeaseHolder::Container(task.name.clone())).or_else(|| {
        let aliases = standalone_aliases(state.service_of(task)?, &network.spec.name);
        let mut leases = network.leases.iter();
        leases.rfind(|lease| {
            lease.network == network.spec.name
                && aliases.iter().any(|alias| lease.aliases.contains(alias))
        })
    })
}

/// Returns a standalone container's aliases. The aliases of a service's containers resolve to its
/// virtual IP instead.
fn standalone_aliases<'a>(service: &'a Service, network: &str) -> &'a [String] {
    let mut requested = requested_attachments(service).iter();
    let request = requested.find(|request| service.is_standalone() && request.network == network);
    request.map_or(&[], |request| &request.aliases)
}

/// Records the addresses of a container that is being removed or renamed, unless it has a successor.
pub fn record_container(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let Some(service) = state.service_of(task) else {
        return;
    };
    let last = slot::last(state, service, task.slot);
    let has_successor = last.is_some_and(|last| last.container != task.container);
    if has_successor || service.is_one_off() {
        return;
    }
    // A container that has never run must not displace the lease of the address that clients know.
    let displaces = |attachment: &Attachment| {
        let network = state.networks.get(&attachment.network);
        let known = network.and_then(|network| find_for_only_replica(state, network, task));
        known.is_some_and(|known| known.address != attachment.address || service.removal.is_none())
    };
    let own: Vec<Lease> = (task.attachments.iter())
        .filter(|attachment| slot::has_container_run(state, task) || !displaces(attachment))
        .filter_map(|attachment| {
            let holder = LeaseHolder::Container(task.name.clone());
            let addresses = (attachment.address, attachment.ipv6);
            let mut lease = new_lease(draft, holder, &attachment.network, addresses)?;
            lease.aliases = standalone_aliases(service, &lease.network).to_vec();
            Some(lease)
        })
        .filter(|lease| !lease.aliases.is_empty() || !is_generated_container_name(&task.name))
        .collect();
    let service = service.clone();
    if task.slot <= MAX_SHARING_REPLICAS {
        store_with_networks(draft, &service, &own);
    }
    if task.slot <= MAX_SHARING_REPLICAS || !service.spec.volume_templates.is_empty() {
        let leases = [own, of_service(draft, &service)].concat();
        store_with_data(draft, task, &leases);
    }
}

/// Records the addresses of a container that stand in for its service's virtual IPs. A successor
/// cannot be trusted with them, since it may be dropped before it starts.
pub(super) fn record_only_replica(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let has_run = slot::has_container_run(state, task);
    let Some(service) = state.service_of(task).filter(|_| has_run).cloned() else {
        return;
    };
    let leases: Vec<Lease> = (task.attachments.iter())
        .filter(|attachment| has_service_address(&service, task, &attachment.network))
        .filter_map(|attachment| {
            let holder = LeaseHolder::Service(service.full_name());
            new_lease(
                draft,
                holder,
                &attachment.network,
                (attachment.address, attachment.ipv6),
            )
        })
        .collect();
    store_with_networks(draft, &service, &leases);
}

/// Returns the lease that [`record_only_replica`] has recorded for a task's slot.
pub(super) fn find_for_only_replica<'a>(
    state: &'a State,
    network: &'a Network,
    task: &Task,
) -> Option<&'a Lease> {
    let service =
        (state.service_of(task)).filter(|it| has_service_address(it, task, &network.id))?;
    let own = find(state, network, &LeaseHolder::Service(service.full_name()));
    let leases = find_for_container(state, network, task)
        .into_iter()
        .chain(own);
    leases.max_by_key(|lease| lease.released_at)
}

/// Returns whether the service's name resolves to this container alone.
fn has_service_address(service: &Service, task: &Task, network: &NetworkId) -> bool {
    service.spec.mode == ServiceMode::Replicated { replicas: 1 }
        && task.slot == 1
        && !service.virtual_addresses.contains_key(network)
}

/// Records the virtual IPs and slot addresses of a service that is being removed.
pub fn record_service(draft: &mut Draft<'_>, service: &Service) {
    let leases = of_service(draft, service);
    store_with_networks(draft, service, &leases);
}

fn of_service(draft: &Draft<'_>, service: &Service) -> Vec<Lease> {
    let lease = |(network, address): (&NetworkId, &IpAddr)| {
        let holder = LeaseHolder::Service(service.full_name());
        let ipv6 = service.virtual_addresses_ipv6.get(network).copied();
        new_lease(draft, holder, network, (*address, ipv6))
    };
    let of_slots = service.slot_addresses.iter().flat_map(|(network, slots)| {
        slots.iter().filter_map(move |(slot, it)| {
            let holder = LeaseHolder::Slot(service.full_name(), *slot);
            new_lease(draft, holder, network, (it.address, it.ipv6))
        })
    });
    of_slots
        .chain(service.virtual_addresses.iter().filter_map(lease))
        .collect()
}

fn new_lease(
    draft: &Draft<'_>,
    holder: LeaseHolder,
    network: &NetworkId,
    (address, ipv6): (IpAddr, Option<Ipv6Addr>),
) -> Option<Lease> {
    let network = draft.state().networks.get(network)?;
    Some(Lease {
        holder,
        aliases: Vec::new(),
        network: network.spec.name.clone(),
        subnets: network.subnets().collect(),
        address,
        ipv6,
        released_at: draft.now,
    })
}

fn store_with_networks(draft: &mut Draft<'_>, service: &Service, leases: &[Lease]) {
    for lease in leases {
        let state = draft.state();
        let network = state.network_named(&lease.network);
        if let Some(network) = network.filter(|network| outlives(state, network, service)) {
            let mut network = Network::clone(network);
            network.leases.insert(lease.clone());
            draft.push(Change::SetNetwork(Arc::new(network)));
        }
    }
}

/// Returns whether the network outlives the service, rather than being removed with the service's
/// stack.
fn outlives(state: &State, network: &Network, service: &Service) -> bool {
    let stack = (network.stack.as_ref()).and_then(|name| state.stacks.get(name));
    stack.is_none_or(|stack| {
        let mut others = network_users::outside(state, &stack.name, network);
        stack.removal.is_none() || service.stack != network.stack || others.next().is_some()
    })
}

fn store_with_data(draft: &mut Draft<'_>, task: &Task, leases: &[Lease]) {
    let state = draft.state();
    let Some(spec) = spec_of(state, task).filter(|_| !leases.is_empty()) else {
        return;
    };
    let spec = own_volumes::with_names(state, spec, task);
    let (mut volumes, mut default_network) = (Vec::new(), None);
    for mount in (spec.container.mounts.iter()).filter(|mount| !mount.read_only) {
        match &mount.source {
            MountSource::Volume { name, .. } => volumes.extend(state.volumes.get(name).cloned()),
            MountSource::Bind { .. } => {
                default_network = state.network_named(subnet::FIRST).cloned()
            }
            MountSource::Anonymous { .. }
            | MountSource::Image { .. }
            | MountSource::Tmpfs { .. } => {}
        }
    }
    for volume in volumes {
        let mut volume = Arc::unwrap_or_clone(volume);
        volume.leases.extend(leases.iter().cloned());
        draft.push(Change::SetVolume(Arc::new(volume)));
    }
    if let Some(network) = default_network {
        let mut network = Arc::unwrap_or_clone(network);
        network.leases.extend(leases.iter().cloned());
        draft.push(Change::SetNetwork(Arc::new(network)));
    }
}
