//! The overlay networks and ingress ports of a node: endpoints and containers on other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::{gateway_order, http, spec_of};
use crate::assignment::{
    AssignedCertificate, AssignedOverlay, AssignedRoute, IngressAddress, IngressPort,
    IngressTarget, RemoteEndpoint, WireGuardKeys,
};
use crate::model::container::{NetworkMode, Protocol, PublishedPort};
use crate::model::id::{NetworkId, NodeId, ServiceId};
use crate::model::network::{Network, mac_of};
use crate::model::node::{Node, NodeStatus};
use crate::model::service::{Service, ServiceSpec};
use crate::model::task::{DesiredState, Task, TaskState};
use crate::reconcile::slot;
use crate::state::{State, is_on_node};

/// True if there are several nodes that need tunnels.
pub(crate) fn spans_nodes(state: &State) -> bool {
    let mut nodes = state.nodes.values().filter(|node| node.address.is_some());
    nodes.nth(1).is_some()
}

/// An endpoint with its node.
pub(super) type EndpointOnNode = (RemoteEndpoint, NodeId);

/// The endpoints of a service by network. They include prepared containers, so that the routes exist before
/// the start. A static address leads to only one of the containers that have it: the one that runs.
pub(super) fn endpoints(
    state: &State,
    service: &ServiceId,
) -> BTreeMap<NetworkId, Vec<EndpointOnNode>> {
    let mut endpoints: BTreeMap<NetworkId, Vec<EndpointOnNode>> = BTreeMap::new();
    let mut taken = BTreeSet::new();
    let mut tasks: Vec<&Arc<Task>> = state
        .service_tasks(service)
        .filter(|task| is_present(task))
        .collect();
    tasks.sort_by_key(|task| task.status.state < TaskState::Starting);
    for task in tasks {
        for attachment in &task.attachments {
            let Some(node) = &task.node else { continue };
            if !taken.insert((&attachment.network, attachment.address)) {
                continue;
            }
            let of_network = endpoints.entry(attachment.network.clone()).or_default();
            let endpoint = |address| endpoint(state, address, attachment.mac.clone(), node);
            of_network.extend(attachment.addresses().filter_map(endpoint));
        }
    }
    endpoints
}

/// The ingress targets of a network, by the node of their containers.
pub(super) type TargetsByNode = BTreeMap<NodeId, Vec<IngressTarget>>;

/// The ports of a service's containers that other nodes forward to, by network. Containers that are not serving and ports of
/// earlier versions count as well, since open connections outlast an update.
pub(super) fn ingress_targets(
    state: &State,
    service: &Service,
) -> BTreeMap<NetworkId, TargetsByNode> {
    let mut ports: BTreeSet<(Protocol, u16)> = BTreeSet::new();
    for spec in service.versions.values().chain([&service.spec]) {
        let published = spec.container.ports.iter().filter(|port| port.is_ingress());
        ports.extend(published.map(|port| (port.protocol, port.target)));
        let routed = spec.routes.iter().filter_map(|route| route.port);
        ports.extend(routed.map(|port| (Protocol::Tcp, port)));
    }
    let mut targets: BTreeMap<NetworkId, TargetsByNode> = BTreeMap::new();
    if ports.is_empty() || service.is_standalone() || !spans_nodes(state) {
        return targets;
    }
    for task in state
        .service_tasks(&service.id)
        .filter(|task| is_present(task))
    {
        let Some(node) = &task.node else { continue };
        for attachment in &task.attachments {
            let of_network = targets.entry(attachment.network.clone()).or_default();
            let of_node = of_network.entry(node.clone()).or_default();
            for address in attachment.addresses() {
                of_node.extend(ports.iter().map(|&(protocol, port)| IngressTarget {
                    address,
                    protocol,
                    port,
                }));
            }
        }
    }
    targets
}

/// True if a node answers on published ports and host names: every node, unless the cluster names a label for that.
pub(super) fn is_ingress_node(state: &State, node: &NodeId) -> bool {
    let cluster = state.cluster.as_ref();
    let label = cluster.and_then(|cluster| cluster.settings.ingress_label.as_ref());
    label.is_none_or(|label| (state.nodes.get(node)).is_some_and(|node| label.is_on(node)))
}

/// The ingress nodes' own endpoints on a network.
pub(super) fn node_endpoints<'a>(
    state: &'a State,
    network: &'a Network,
) -> impl Iterator<Item = EndpointOnNode> + 'a {
    let nodes = (network.node_addresses.iter()).filter(|(node, _)| is_ingress_node(state, node));
    nodes.flat_map(|(node, address)| {
        let ipv6 = network.node_addresses_ipv6.get(node);
        let addresses = std::iter::once(*address).chain(ipv6.map(|ipv6| IpAddr::V6(*ipv6)));
        addresses.filter_map(|own| endpoint(state, own, mac_of(*address), node))
    })
}

fn endpoint(state: &State, address: IpAddr, mac: String, node: &NodeId) -> Option<EndpointOnNode> {
    let endpoint = RemoteEndpoint {
        address,
        mac,
        node: tunnel_address(state, node)?,
        preserves_client_ip: preserves_client_ip(state, node),
    };
    Some((endpoint, node.clone()))
}

/// The tunnels of a network as seen from one node.
pub(super) fn overlay(
    state: &State,
    node: &NodeId,
    network: &Network,
    endpoints: &[EndpointOnNode],
    ingress_targets: &[IngressTarget],
) -> Option<AssignedOverlay> {
    if network.vni == 0 {
        return None;
    }
    let local = tunnel_address(state, node)?;
    let mut remote: Vec<_> = endpoints
        .iter()
        .filter(|(_, holder)| holder != node)
        .map(|(endpoint, _)| endpoint.clone())
        .collect();
    remote.dedup();
    let others = network
        .node_addresses
        .iter()
        .filter(|(other, _)| *other != node);
    let ingress_addresses = others.map(|(other, address)| IngressAddress {
        address: *address,
        ipv6: network.node_addresses_ipv6.get(other).copied(),
    });
    Some(AssignedOverlay {
        driver: network.spec.driver,
        vni: network.vni,
        local,
        address: network.node_addresses.get(node).copied(),
        ipv6: network.node_addresses_ipv6.get(node).copied(),
        remote,
        ingress_addresses: ingress_addresses.collect(),
        ingress_targets: Some(ingress_targets.to_vec()),
        encryption: is_encrypted(state, network).then(|| wireguard_keys(state, node, endpoints)),
    })
}

/// True if the network's options say so, or the cluster's settings.
pub(super) fn is_encrypted(state: &State, network: &Network) -> bool {
    let cluster = state.cluster.as_ref();
    network.spec.is_encrypted() || cluster.is_some_and(|cluster| cluster.settings.encrypts_networks)
}

fn wireguard_keys(state: &State, node: &NodeId, endpoints: &[EndpointOnNode]) -> WireGuardKeys {
    let key = |node: &NodeId| {
        let key = &state.nodes.get(node)?.description.wireguard_key;
        (!key.is_empty()).then(|| key.clone())
    };
    let remote = endpoints.iter().filter(|(_, holder)| holder != node);
    WireGuardKeys {
        own: key(node).unwrap_or_default(),
        peers: remote
            .filter_map(|(endpoint, holder)| Some((endpoint.node, key(holder)?)))
            .collect(),
    }
}

fn preserves_client_ip(state: &State, node: &NodeId) -> bool {
    let node = state.nodes.get(node);
    node.is_some_and(|node| node.description.preserves_client_ip)
}

fn tunnel_address(state: &State, node: &NodeId) -> Option<IpAddr> {
    Some(state.nodes.get(node)?.address?.ip())
}

fn is_present(task: &Task) -> bool {
    is_on_node(task) && !task.status.state.is_terminal()
}

/// True if the nodes publish the ports of a service. In a cluster they do so for every service: even a
/// single container may run on any node, and may move. A container that was started before the cluster
/// existed keeps its port, and its node leaves the port to it.
pub(super) fn uses_ingress(state: &State, service: &Service) -> bool {
    let in_cluster = || state.cluster.is_some() || spans_nodes(state);
    !service.is_standalone() && (service.uses_ingress() || in_cluster())
}

/// A service with ingress ports or host names.
#[derive(Debug, PartialEq)]
pub(super) struct IngressService {
    service: Arc<Service>,
    network: NetworkId,
    has_ports: bool,
    /// Those that the stack's secrets contain.
    certificates: Vec<AssignedCertificate>,
    /// Addresses and nodes of the serving containers.
    serving: Vec<(IpAddr, NodeId)>,
    /// Those that published ports lead to: the serving ones, or else all that run. As in Docker, a health check that fails
    /// closes no port.
    reachable: Vec<(IpAddr, NodeId)>,
}

/// The ingress ports of one node.
pub(super) fn published<'a>(
    ingress_services: impl Iterator<Item = &'a IngressService>,
    node: &NodeId,
) -> Vec<IngressPort> {
    let mut published: Vec<IngressPort> = ingress_services
        .flat_map(|service| service.ports(node))
        .collect();
    published.sort();
    published
}

impl IngressService {
    /// `None` without ingress ports and host names, or without a network to reach the containers.
    pub(super) fn of(state: &State, service: &Arc<Service>) -> Option<Self> {
        let ports = &service.spec.container.ports;
        let has_ports = ports.iter().any(PublishedPort::is_ingress)
            && uses_ingress(state, service)
            && needs_ports(state, service);
        let is_published = service.removal.is_none() && (has_ports || service.has_routes());
        let networks = ingress_networks(state, service).filter(|_| is_published);
        let networks: Vec<&NetworkId> = networks.collect();
        // While a service moves to another network, those on the one before serve until others do.
        let used = |is_meant: fn(&Task) -> bool| {
            let mut networks = networks.iter().copied();
            networks.find(|network| !containers(state, service, network, is_meant).is_empty())
        };
        let network = used(slot::is_serving)
            .or_else(|| used(is_running))
            .or(networks.first().copied())?;
        let serving = containers(state, service, network, slot::is_serving);
        let reachable = if serving.is_empty() {
            containers(state, service, network, is_running)
        } else {
            serving.clone()
        };
        Some(Self {
            service: service.clone(),
            network: network.clone(),
            has_ports,
            certificates: http::given_certificates(state, service),
            serving,
            reachable,
        })
    }

    /// The host names with all serving containers: the ingress tells them the client's address, so that none has to be
    /// on the node of the client's choice.
    pub(super) fn routes(&self) -> Vec<AssignedRoute> {
        if !self.service.has_routes() {
            return Vec::new();
        }
        let addresses: Vec<IpAddr> = self.serving.iter().map(|(address, _)| *address).collect();
        http::routes(&self.service, &self.network, &addresses)
    }

    pub(super) fn certificates(&self) -> &[AssignedCertificate] {
        &self.certificates
    }

    pub(super) fn network(&self) -> &NetworkId {
        &self.network
    }

    /// The ports on one node, with its own containers as backends if it has any.
    pub(super) fn ports(&self, node: &NodeId) -> Vec<IngressPort> {
        if !self.has_ports {
            return Vec::new();
        }
        let addresses = |is_local: bool| -> Vec<IpAddr> {
            self.reachable
                .iter()
                .filter(|(_, holder)| (holder == node) == is_local)
                .map(|(address, _)| *address)
                .collect()
        };
        let local = addresses(true);
        let backends = if local.is_empty() {
            addresses(false)
        } else {
            local
        };
        let ingress_port = |port: &PublishedPort| {
            Some(IngressPort {
                service: self.service.full_name(),
                host_ip: port.host_ip,
                port: port.ingress_port()?,
                protocol: port.protocol,
                target: port.target,
                network: self.network.clone(),
                backends: backends.clone(),
            })
        };
        let ports = self.service.spec.container.ports.iter();
        ports.filter_map(ingress_port).collect()
    }
}

/// The networks that published ports are forwarded on: that of the current version first, then those of versions that are
/// being replaced.
pub fn ingress_networks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a NetworkId> {
    let older = service.versions.values().rev();
    let specs = [&service.spec].into_iter().chain(older);
    specs.filter_map(|spec| ingress_network(state, spec))
}

/// That of the default route, or else the first external one.
fn ingress_network<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a NetworkId> {
    let NetworkMode::Attached(requested) = &spec.container.network else {
        return None;
    };
    let external = requested.iter().filter_map(|request| {
        let network = state.network_named(&request.network)?;
        let order = (gateway_order(network, request), request.priority);
        (network.spec.can_publish()).then_some((order, &network.id))
    });
    let mut networks: Vec<_> = external.collect();
    // Among equals the first one wins.
    networks.reverse();
    let (_, network) = networks.into_iter().max_by_key(|(order, _)| *order)?;
    Some(network)
}

/// True if a container needs the published ports, or is about to. As in Docker, others may have those of a stopped one.
fn needs_ports(state: &State, service: &Service) -> bool {
    state.service_tasks(&service.id).any(|task| {
        let is_only_created =
            task.desired == DesiredState::Ready && service.stopped_slots.contains(&task.slot);
        !task.status.state.is_terminal() && !is_only_created
    })
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// Those containers of a service that are not being stopped, with their addresses on a network, sorted.
fn containers(
    state: &State,
    service: &Service,
    network: &NetworkId,
    is_meant: fn(&Task) -> bool,
) -> Vec<(IpAddr, NodeId)> {
    let meant = state.service_tasks(&service.id).filter(|task| {
        is_meant(task)
            && task.desired <= DesiredState::Running
            && spec_of(state, task).is_some()
            && is_reachable(state, task)
    });
    let mut addresses = Vec::new();
    for task in meant {
        if let Some(node) = &task.node {
            let attachments = task.attachments.iter();
            let own = attachments
                .filter(|attachment| attachment.network == *network)
                .flat_map(|attachment| attachment.addresses());
            addresses.extend(own.map(|address| (address, node.clone())));
        }
    }
    addresses.sort();
    addresses
}

fn is_reachable(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    node.is_some_and(|node: &Arc<Node>| node.status == NodeStatus::Ready)
}
