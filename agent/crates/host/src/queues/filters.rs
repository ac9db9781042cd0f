//! Derives from an assignment which new connections wait, on the host and in each container. Does no I/O.

use std::net::IpAddr;

use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::container::Protocol;
use wharfie_model::interruption::AssignedQueue;
use wharfie_model::task::DesiredState;
use wharfie_network::QueueFilter;

/// Returns the filter of the host. `queues` are those that have not timed out.
///
/// A connection from another node waits here only for a container that starts here. If it waited for one that moves away,
/// it would reach the container by two paths, because its client repeats the SYN, and the second handshake would reset it.
pub(super) fn of_host(assignment: &Assignment, queues: &[&AssignedQueue]) -> QueueFilter {
    let mut filter = QueueFilter::default();
    for queue in queues {
        filter.addresses.extend(&queue.addresses);
        filter.direct_clients.extend(&queue.direct_clients);
        let ports = (assignment.published.iter())
            .filter(|port| port.service == queue.service && port.protocol == Protocol::Tcp);
        filter
            .ports
            .extend(ports.map(|port| (port.host_ip, port.port)));
        let tasks = (assignment.tasks.iter()).filter(|task| {
            task.waiting_clients.is_some()
                && (task.stack.as_ref())
                    .is_some_and(|it| format!("{it}_{}", task.service) == queue.service)
        });
        filter.ports.extend(tasks.flat_map(|task| own_ports(task)));
    }
    let starting = (assignment.tasks.iter()).filter(|it| it.desired == DesiredState::Running);
    let addresses = starting
        .flat_map(|it| &it.interfaces)
        .flat_map(|it| it.addresses());
    filter.forwarded = addresses
        .filter(|it| filter.addresses.contains(it))
        .collect();
    filter
}

/// Returns the filter of a container. One that is being replaced itself never waits, because two services that need each
/// other would both miss their start.
pub(super) fn of_container(task: &AssignedTask, queues: &[&AssignedQueue]) -> QueueFilter {
    let own = Vec::from_iter(task.interfaces.iter().flat_map(|it| it.addresses()));
    let applies = |queue: &&&AssignedQueue| {
        task.waiting_clients.is_none() && !own.iter().any(|it| queue.direct_clients.contains(it))
    };
    let addresses = queues.iter().filter(applies).flat_map(|it| &it.addresses);
    QueueFilter {
        addresses: addresses.clone().copied().collect(),
        forwarded: addresses.copied().collect(),
        ..QueueFilter::default()
    }
}

/// Returns whether an address leads to a running container, or is a virtual IP, which refuses connections by itself.
pub(super) fn is_in_use(assignment: &Assignment, address: &IpAddr) -> bool {
    assignment.networks.iter().any(|network| {
        (network
            .virtual_addresses
            .iter()
            .flat_map(|it| it.frontends()))
        .any(|it| it.0 == *address)
            || network.names.values().any(|it| it.contains(address))
    })
}

/// Returns the TCP ports that a container's slot has had on this node only, and that it will get again.
fn own_ports(task: &AssignedTask) -> impl Iterator<Item = (Option<IpAddr>, u16)> {
    let ports = (task.spec.ports.iter()).filter(|port| port.protocol == Protocol::Tcp);
    ports.filter_map(|port| {
        port.published?;
        Some((port.host_ip, *task.former_ports.get(&port.key())?))
    })
}
