//! Decides under which [address](wharfie_model::virtual_address) other services see a service's containers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use wharfie_model::id::NetworkId;
use wharfie_model::service::Service;
use wharfie_model::virtual_address::{AssignedSlotAddress, VirtualAddress};

use crate::reconcile::{own_volumes, slot};
use crate::state::State;

/// What a virtual IP's senders and slot addresses depend on, besides the state.
pub(super) struct Facts<'a> {
    pub(super) network: &'a NetworkId,
    /// Whether the service's name resolves to the virtual IP. Otherwise, its containers are seen as they are.
    pub(super) is_resolved: bool,
    /// The containers that are running and not being stopped, in the virtual IP's family.
    pub(super) available: &'a [IpAddr],
}

/// Adds the senders and the slot addresses to a virtual IP.
pub(super) fn add(state: &State, service: &Service, facts: &Facts<'_>, to: &mut VirtualAddress) {
    let is_ipv4 = to.address.is_ipv4();
    let in_family = |address: &IpAddr| address.is_ipv4() == is_ipv4;
    // Containers count before they start and after they exit, so that a server knows them by their first connection.
    let mut containers: BTreeMap<u32, Vec<IpAddr>> = BTreeMap::new();
    for task in state.service_tasks(&service.id) {
        let on_network = (task.attachments.iter()).filter(|it| it.network == *facts.network);
        let own = containers.entry(task.slot).or_default();
        own.extend(on_network.flat_map(|it| it.addresses()).filter(in_family));
        own.sort();
        own.dedup();
    }
    let slots = service.slot_addresses.get(facts.network);
    let has_own_data = slots.is_some() && own_volumes::has_data_per_replica(state, service);
    for (number, addresses) in slots.into_iter().flatten() {
        let Some(address) = addresses.addresses().find(in_family) else {
            continue;
        };
        let is_wanted = slot::is_wanted(state, service, *number);
        // The virtual IP stands for the only replica.
        let own = (!to.is_single || !is_wanted).then(|| containers.remove(number));
        let own = own.flatten().unwrap_or_default();
        to.slots.push(AssignedSlotAddress {
            address,
            is_listed: is_wanted && !to.is_single,
            own_backends: (has_own_data && is_wanted && !to.is_single).then(|| {
                let running = own.iter().filter(|it| facts.available.contains(it));
                running.copied().collect()
            }),
            senders: if facts.is_resolved { own } else { Vec::new() },
        });
    }
    if to.is_single && facts.is_resolved {
        to.senders = containers.into_values().flatten().collect();
    }
}
