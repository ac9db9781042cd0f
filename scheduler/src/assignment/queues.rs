//! Tells the nodes which connections wait during an [interruption](wharfie_model::interruption).

use std::collections::BTreeMap;

use wharfie_model::id::NetworkId;
use wharfie_model::interruption::{AssignedQueue, WaitingClients};
use wharfie_model::service::Service;

use crate::reconcile::gate::members;
use crate::state::State;

/// Returns the queue of an interrupted service on each of its networks.
pub(super) fn of(state: &State, service: &Service) -> BTreeMap<NetworkId, AssignedQueue> {
    let mut queues = BTreeMap::new();
    let Some(interruption) = &service.interruption else {
        return queues;
    };
    // The members of a cluster call a returning member back, and it is healthy only after that.
    let peers = members::of(state, service).into_iter().chain([service]);
    let empty = AssignedQueue {
        service: service.full_name(),
        since: interruption.since,
        timeout: service.queue_timeout(),
        addresses: [].into(),
        direct_clients: (peers.flat_map(|peer| state.service_tasks(&peer.id)))
            .flat_map(|task| &task.attachments)
            .flat_map(|attachment| attachment.addresses())
            .collect(),
    };
    let known = (interruption.stopped.iter().flat_map(|it| &it.attachments))
        .chain(service.all_spare_attachments().map(|(_, spare)| spare))
        .flat_map(|own| own.addresses().map(|address| (&own.network, address)));
    let shared = (service.all_virtual_addresses()).chain(service.all_slot_addresses());
    for (network, address) in known.chain(shared) {
        let queue = (queues.entry(network.clone())).or_insert_with(|| empty.clone());
        queue.addresses.insert(address);
    }
    queues
}

pub(super) fn waiting_clients(service: &Service) -> Option<WaitingClients> {
    let interruption = service.interruption.as_ref()?;
    Some(WaitingClients {
        ports: interruption.ports.clone(),
        ignores_health: interruption.ignores_health,
        timeout: service.queue_timeout(),
    })
}
