//! Clients that resolve a name once, and keep the address.
//!
//! While an address is promised, it never leads to another service or replica. Once the cluster has
//! converged, it leads to a running container.
//!
//! | address | promised until |
//! |---|---|
//! | a virtual IP, a slot address | the service is removed, or leaves the network |
//! | the last two of a replica | the same, or the replica is removed, loses its node, or has a static address |
//!
//! A replica's addresses are promised only if its service has a virtual IP, or if it is the only
//! replica and has no `update_config`. Only nodes that have applied their latest assignment count.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_model::assignment::{AssignedNetwork, AssignedTask, Assignment};
use wharfie_model::container::NetworkAttachment;
use wharfie_model::id::{NetworkId, ServiceId};
use wharfie_model::service::{EndpointMode, Service, ServiceMode};
use wharfie_model::task::{DesiredState, TaskState};

use crate::machine::Process;
use crate::project::{SERVERS, STACK, is_static};

/// The number of a replica's addresses that remain valid after any update.
const ADDRESSES_PER_REPLICA: usize = 2;

#[derive(Default)]
pub(crate) struct Clients {
    /// The addresses that each name has resolved to, oldest first.
    held: BTreeMap<Name, Vec<IpAddr>>,
    /// The number of times that a held address has led to the right container.
    pub(crate) connections: u64,
}

/// A host whose names and load balancers are up to date.
pub(crate) struct CurrentHost {
    pub(crate) index: usize,
    pub(crate) applied: Arc<Assignment>,
    pub(crate) processes: Vec<Process>,
}

/// The name of a service or of one of its replicas, on one network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    service: ServiceId,
    slot: Option<u32>,
    network: NetworkId,
}

impl Clients {
    /// Drops the addresses that are no longer promised after a change of the committed state.
    pub(crate) fn observe(&mut self, before: &State, after: &State) {
        let has_lost_node = after.nodes.len() < before.nodes.len();
        self.held
            .retain(|name, _| name.is_promised(after) && !(has_lost_node && name.slot.is_some()));
        // A single container's address becomes the virtual IP when an update adds one.
        for (name, addresses) in self.held.iter_mut().filter(|(name, _)| name.slot.is_some()) {
            let virtual_ip = after.services[&name.service]
                .virtual_addresses
                .get(&name.network);
            addresses.retain(|address| Some(address) != virtual_ip);
        }
    }

    /// Resolves the names on all hosts, and checks that no address leads to the wrong container.
    pub(crate) fn check(&mut self, state: &State, hosts: &[CurrentHost]) -> Result<(), String> {
        for network in hosts.iter().flat_map(|host| &host.applied.networks) {
            for service in state.stack_services(STACK) {
                self.resolve(state, service, network);
            }
        }
        let mut connections = 0;
        for connection in self.connect(state, hosts) {
            let is_wrong = |task: &&&AssignedTask| {
                task.service != connection.service
                    || connection.slot.is_some_and(|slot| slot != task.slot)
            };
            if let Some(other) = connection.reached.iter().find(is_wrong) {
                return Err(format!("{connection} leads to {} instead", other.name));
            }
            connections += u64::from(!connection.reached.is_empty());
        }
        self.connections += connections;
        Ok(())
    }

    /// Checks that each address leads to a running container.
    pub(crate) fn check_reachable(
        &self,
        state: &State,
        hosts: &[CurrentHost],
    ) -> Result<(), String> {
        let mut connections = self.connect(state, hosts).into_iter();
        match connections.find(|connection| connection.reached.is_empty()) {
            Some(connection) => Err(format!("{connection} leads nowhere")),
            None => Ok(()),
        }
    }

    fn resolve(&mut self, state: &State, service: &Service, network: &AssignedNetwork) {
        let spec = &service.spec;
        if !SERVERS.contains(&spec.name.as_str()) {
            return;
        }
        let is_virtual = spec.endpoint_mode == EndpointMode::Vip
            && service.virtual_addresses.contains_key(&network.id)
            && !has_static_address(service);
        let of_service = is_virtual.then(|| (None, spec.name.clone()));
        // The address of a container that `down` is still stopping is kept only if possible. One
        // that an update is stopping may have been replaced before its address was promised.
        let is_leaving = |slot: &u32| {
            let mut tasks = state.service_tasks(&service.id);
            tasks.any(|task| {
                task.slot == *slot
                    && (task.desired == DesiredState::Remove
                        || task.desired == DesiredState::Shutdown && slot::is_live(task))
            })
        };
        let slots = slot::layout(state, service).into_keys();
        let of_replicas = (slots.filter(|slot| !is_leaving(slot)))
            .map(|slot| (Some(slot), service.container_name(slot)));
        for (slot, text) in of_service.into_iter().chain(of_replicas) {
            let name = Name {
                service: service.id.clone(),
                slot,
                network: network.id.clone(),
            };
            let Some(addresses) = network.names.get(&text).filter(|_| name.is_promised(state))
            else {
                continue;
            };
            // An update that began with several replicas and no virtual IP has given the successor its own address (N2).
            let row = slot.and_then(|slot| state.slot(&service.id, slot));
            if row.is_some_and(|row| row.successor.is_some())
                && !service.virtual_addresses.contains_key(&network.id)
                && !self.held.contains_key(&name)
            {
                continue;
            }
            let held = self.held.entry(name).or_default();
            held.retain(|address| !addresses.contains(address));
            // A static address takes precedence over any promise.
            held.extend(addresses.iter().filter(|address| !is_static(**address)));
            let shared =
                (network.virtual_addresses.iter()).filter(|it| addresses.contains(&it.address));
            for listed in shared.flat_map(|it| &it.slots).filter(|it| it.is_listed) {
                if slot.is_none() && !held.contains(&listed.address) {
                    held.push(listed.address);
                }
            }
            if slot.is_some() {
                held.retain(|address| service.virtual_addresses.get(&network.id) != Some(address));
                held.drain(..held.len().saturating_sub(ADDRESSES_PER_REPLICA));
            }
        }
    }

    /// Connects to each held address from each host that has a container on its network.
    fn connect<'a>(&self, state: &'a State, hosts: &'a [CurrentHost]) -> Vec<Connection<'a>> {
        let mut connections = Vec::new();
        for (name, addresses) in &self.held {
            for host in hosts {
                let mut networks = host.applied.networks.iter();
                let network = networks.find(|network| network.id == name.network);
                let has_client = (host.processes.iter())
                    .any(|process| process.address_on(&name.network).is_some());
                let Some(network) = network.filter(|_| has_client) else {
                    continue;
                };
                connections.extend(addresses.iter().map(|address| Connection {
                    host: host.index,
                    address: *address,
                    service: &state.services[&name.service].spec.name,
                    slot: name.slot,
                    reached: reached(hosts, network, *address),
                }));
            }
        }
        connections
    }
}

impl Name {
    fn is_promised(&self, state: &State) -> bool {
        let (Some(service), Some(network)) = (
            state.service(&self.service),
            state.networks.get(&self.network),
        ) else {
            return false;
        };
        let mut requested = service.spec.container.requested_networks().iter();
        if service.removal.is_some() || !requested.any(|it| it.network == network.spec.name) {
            return false;
        }
        let Some(slot) = self.slot else {
            return true;
        };
        let has_spare_address =
            service.virtual_addresses.contains_key(&self.network) && !network.is_small();
        let passes_address_on = service.spec.mode == ServiceMode::Replicated { replicas: 1 }
            && !service.virtual_addresses.contains_key(&self.network)
            && (service.spec.update.is_none() && service.spec.rollback.is_none());
        let has_lost_node = (state.service_tasks(&service.id))
            .any(|task| task.slot == slot && task.status.state == TaskState::Orphaned);
        (has_spare_address || passes_address_on)
            && slot::is_wanted(state, service, slot)
            && !has_lost_node
            && !has_static_address(service)
    }
}

/// An attempt to connect to a held address.
struct Connection<'a> {
    host: usize,
    address: IpAddr,
    service: &'a str,
    slot: Option<u32>,
    reached: Vec<&'a AssignedTask>,
}

impl std::fmt::Display for Connection<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (host, address, service) = (self.host, self.address, self.service);
        let replica = self.slot.map(|slot| format!("-{slot}")).unwrap_or_default();
        write!(f, "on host {host}, {address} of {service}{replica}")
    }
}

/// Returns the running containers that a connection to an address may reach.
fn reached<'a>(
    hosts: &'a [CurrentHost],
    network: &AssignedNetwork,
    address: IpAddr,
) -> Vec<&'a AssignedTask> {
    let mut forwarded = (network.virtual_addresses.iter()).flat_map(|it| it.frontends());
    let targets = match forwarded.find(|(forwarded, _)| *forwarded == address) {
        Some((_, backends)) => backends.into_owned(),
        None => vec![address],
    };
    let is_target = |process: &&Process| {
        (process.address_on(&network.id)).is_some_and(|address| targets.contains(&address))
    };
    let processes = hosts.iter().flat_map(|host| &host.processes);
    (processes.filter(is_target).map(|process| &*process.task)).collect()
}

fn has_static_address(service: &Service) -> bool {
    let mut requested = service.spec.container.requested_networks().iter();
    requested.any(NetworkAttachment::has_fixed_address)
}
