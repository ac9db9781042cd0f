//! Derives node assignments from the state.
//!
//! ```text
//! state ─► parts ─► [`AssignmentPublisher`] ─► nodes with a new assignment
//!                    └─► [`PublishedAssignments`] ─► the assignment, assembled on request
//! ```
//!
//! The parts are kept, and assembling them reads nothing else. A part is built again when
//! something that it has read changes, and is then compared with `==`.

mod builder;
mod http;
mod labels;
mod names;
mod overlay;
mod parts;
mod placeholders;
mod published;
mod publisher;
mod queues;
mod rules;
mod senders;
mod trial;

#[cfg(test)]
pub(crate) use parts::AssignmentInputs;
pub use publisher::{AssignmentPublisher, PublishedAssignments};

pub use http::given_certificate;
pub use labels::{labels, project_label};
pub use placeholders::filled_container;
pub(crate) use placeholders::{filled_for_slot, template_inputs};
pub use published::{Backend, ServedRoute, served_routes};
pub(crate) use rules::assigned as assigned_rules;
pub use rules::rule_problem;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::assignment::{AssignedInterface, AssignedIpv6, AssignedTask};
use wharfie_model::cluster::Secret;
use wharfie_model::container::{ContainerSpec, NetworkMode};
use wharfie_model::dependency;
use wharfie_model::id::NetworkId;
use wharfie_model::image::registry_of;
use wharfie_model::network::{Attachment, Network};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState};

use crate::reconcile::data::{abandoned, awaited, host_paths};
pub use crate::reconcile::joined::joined_containers;
use crate::scope::sharing;
use crate::state::State;
use crate::state::ingress::gateway_order;
pub use crate::state::specs::spec_of;

pub(crate) fn epoch(state: &State) -> u64 {
    state.cluster.as_ref().map_or(0, |cluster| cluster.epoch)
}

/// An update may have finished while an old container [still drains](Task::is_draining_idle). If the user
/// then stops the service, that container must not keep the command waiting.
fn stop_request(state: &State, service: &Service, task: &Task) -> Option<StopRequest> {
    let mut request = task.stop.as_deref()?.clone();
    let is_left_over = task.version != service.version && service.rollout.is_finished();
    if is_left_over && state.is_stopped(&service.id, task.slot) {
        request.drain = None;
    }
    Some(request)
}

fn assigned(state: &State, service: &Service, spec: &ServiceSpec, task: &Task) -> AssignedTask {
    let filled = placeholders::with_contents(state, spec, task);
    let joins = joined_containers(state, service, &spec.container, task);
    let refusal = (filled.over_budget.map(|limit| limit.to_string()))
        .or_else(|| sharing::of_task(state, service, spec, &joins).map(|it| it.to_string()));
    AssignedTask {
        id: task.id.clone(),
        container: task.container.clone(),
        name: task.name.clone(),
        service: spec.name.clone(),
        stack: service.stack.clone(),
        slot: task.slot,
        spec: with_resources(&filled.container, task),
        desired: task.desired,
        stop: stop_request(state, service, task),
        uses_ingress: published::uses_ingress(state, service, spec),
        routed_ports: spec.routes.iter().filter_map(|route| route.port).collect(),
        must_listen: crate::reconcile::autoscale::wake_timeout(state, service).is_some(),
        waiting_clients: queues::waiting_clients(service),
        resources: task.resources.clone(),
        interfaces: interfaces(state, &spec.container, &task.attachments),
        virtual_addresses: virtual_addresses(service, task),
        joins,
        existing_paths: host_paths::existing(state, service, spec, task),
        adopts_volumes: abandoned::is_adopting(state, task),
        has_network_sidecars: state.has_network_sidecars(service),
        had_anonymous_volumes: awaited::had_anonymous_volumes(state, task),
        anonymous_mounts: task.status.anonymous_mounts.clone(),
        is_held: awaited::is_held(state, task),
        refusal,
        autonomy: task.autonomy,
        depends_on: dependency::stopped_after(spec)
            .into_iter()
            .map(str::to_owned)
            .collect(),
        is_standalone: service.is_standalone(),
        reports_cpu_for: (service.spec.autoscaled())
            .and_then(|(settings, _)| settings.cpu)
            .map(|_| service.id.clone()),
        replaces: task.replaces.clone(),
        former_ports: task.former_ports.clone(),
        restart: spec.restart.clone(),
        restarts: task.restarts,
        failures: task.failures,
        start_after: task.start_after,
        created_at: task.created_at,
        container_created_at: task.container_created_at,
    }
}

/// Pairs the virtual IPs of a service with the addresses of one of its containers.
fn virtual_addresses(service: &Service, task: &Task) -> BTreeMap<IpAddr, IpAddr> {
    let pair = |(network, address): (&NetworkId, IpAddr)| {
        let mut attachments = task.attachments.iter();
        let attachment = attachments.find(|attachment| attachment.network == *network)?;
        let own = (attachment.addresses()).find(|own| own.is_ipv4() == address.is_ipv4())?;
        Some((address, own))
    };
    service.all_virtual_addresses().filter_map(pair).collect()
}

/// Adds the granted resources to the container's environment.
fn with_resources(spec: &Arc<ContainerSpec>, task: &Task) -> Arc<ContainerSpec> {
    if task.resources.is_empty() {
        return spec.clone();
    }
    let mut spec = (**spec).clone();
    spec.environment.extend(task.granted());
    Arc::new(spec)
}

/// Returns a container's interfaces in descending order of priority.
///
/// Each address family has its own default route, through the network with the highest gateway
/// priority that supports the family. As in Docker, ties go to a dual-stack network, and then to
/// the first network.
pub(crate) fn interfaces(
    state: &State,
    spec: &ContainerSpec,
    attachments: &[Attachment],
) -> Vec<AssignedInterface> {
    let NetworkMode::Attached(requested) = &spec.network else {
        return Vec::new();
    };
    let mut connections: Vec<_> = attachments
        .iter()
        .filter_map(|attachment| {
            let network = state.networks.get(&attachment.network)?;
            let request = requested
                .iter()
                .find(|request| request.network == network.spec.name)?;
            Some((attachment, network, request))
        })
        .collect();
    connections.sort_by_key(|(_, _, request)| std::cmp::Reverse(request.priority));
    let gateway_network = |is_ipv4: bool| {
        let has_family = |network: &Network| {
            let mut subnets = network.subnets();
            subnets.any(|subnet| subnet.addr().is_ipv4() == is_ipv4)
        };
        connections
            .iter()
            .filter(|(_, network, _)| !network.spec.internal && has_family(network))
            .rev()
            .max_by_key(|(_, network, request)| gateway_order(network, request))
            .map(|(attachment, ..)| attachment.network.clone())
    };
    let (ipv4_network, ipv6_network) = (gateway_network(true), gateway_network(false));
    let mut interfaces = Vec::with_capacity(connections.len());
    for (attachment, network, request) in connections {
        let name = request.interface_name.clone();
        let is_default = |gateway: IpAddr| {
            let network = if gateway.is_ipv4() {
                &ipv4_network
            } else {
                &ipv6_network
            };
            network.as_ref() == Some(&attachment.network)
        };
        interfaces.push(AssignedInterface {
            network: attachment.network.clone(),
            name: name.unwrap_or_else(|| format!("eth{}", interfaces.len())),
            address: attachment.address,
            prefix_len: network.subnet.prefix_len(),
            mac: attachment.mac.clone(),
            default_gateway: is_default(network.gateway).then_some(network.gateway),
            ipv6: attachment
                .ipv6
                .zip(network.ipv6)
                .map(|(address, ipv6)| AssignedIpv6 {
                    address,
                    prefix_len: ipv6.subnet.prefix_len(),
                    default_gateway: is_default(ipv6.gateway.into()).then_some(ipv6.gateway),
                }),
            link_local: request.link_local_ips.clone(),
        });
    }
    interfaces
}

/// Returns the registry credentials for a container whose image may still have to be pulled.
fn login(state: &State, task: &Task) -> Option<Secret> {
    let is_unprepared =
        task.status.state < TaskState::Ready && task.desired <= DesiredState::Running;
    if !is_unprepared {
        return None;
    }
    let stack = state.service_of(task)?.stack.as_ref()?;
    let logins = &state.stacks.get(stack)?.logins;
    let registry = registry_of(&spec_of(state, task)?.container.image);
    logins.get(registry).cloned()
}

#[cfg(test)]
mod tests;
