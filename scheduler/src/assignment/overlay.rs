//! The overlay networks of a node: endpoints and containers on other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use wharfie_model::assignment::{
    AssignedOverlay, IngressAddress, IngressTarget, RemoteEndpoint, WireGuardKeys,
};
use wharfie_model::container::Protocol;
use wharfie_model::id::{NetworkId, NodeId, ServiceId};
use wharfie_model::network::{Network, NetworkDriver, mac_of};
use wharfie_model::node::Node;
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};

use crate::state::ingress::{is_ingress_node, spans_nodes};
use crate::state::{State, is_on_node};

/// An endpoint with its node.
pub(super) type EndpointOnNode = (RemoteEndpoint, NodeId);

/// Returns a service's endpoints by network. Prepared containers are included, so that routes exist
/// before they start. If several containers have the same static address, it routes only to the
/// running one.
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

/// Returns the ports of a service's containers that other nodes forward to, by network. Includes
/// containers that are not serving and ports of earlier versions, since open connections outlast an
/// update.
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

/// Returns the ingress nodes' own endpoints on a network.
fn node_endpoints<'a>(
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

/// A node's own end of its tunnels.
#[derive(Debug, PartialEq)]
pub(super) struct TunnelEnd {
    address: IpAddr,
    wireguard_key: String,
}

impl TunnelEnd {
    pub(super) fn of(node: &Node) -> Option<Self> {
        Some(Self {
            address: node.address?.ip(),
            wireguard_key: node.description.wireguard_key.clone(),
        })
    }
}

/// The tunnels of a network between all nodes.
#[derive(Debug, PartialEq)]
pub(super) struct Overlay {
    driver: NetworkDriver,
    vni: u32,
    node_addresses: BTreeMap<NodeId, IpAddr>,
    node_addresses_ipv6: BTreeMap<NodeId, Ipv6Addr>,
    endpoints: Vec<EndpointOnNode>,
    ingress_targets: TargetsByNode,
    /// The keys of the nodes with endpoints, if the network is encrypted.
    wireguard_keys: Option<BTreeMap<NodeId, String>>,
}

impl Overlay {
    /// Merges the endpoints and ingress targets of the services on a network.
    pub(super) fn of<'a>(
        state: &State,
        network: &Network,
        of_services: impl Iterator<Item = &'a EndpointOnNode>,
        targets: impl Iterator<Item = &'a TargetsByNode>,
    ) -> Option<Self> {
        if network.vni == 0 || !spans_nodes(state) {
            return None;
        }
        let mut endpoints = Vec::from_iter(of_services.cloned());
        endpoints.extend(node_endpoints(state, network));
        endpoints.sort();
        endpoints.dedup();
        let mut ingress_targets = TargetsByNode::new();
        for (node, targets) in targets.flatten() {
            ingress_targets
                .entry(node.clone())
                .or_default()
                .extend(targets);
        }
        let key = |(_, node): &EndpointOnNode| {
            let key = &state.nodes.get(node)?.description.wireguard_key;
            (!key.is_empty()).then(|| (node.clone(), key.clone()))
        };
        let wireguard_keys =
            is_encrypted(state, network).then(|| endpoints.iter().filter_map(key).collect());
        Some(Self {
            driver: network.spec.driver,
            vni: network.vni,
            node_addresses: network.node_addresses.clone(),
            node_addresses_ipv6: network.node_addresses_ipv6.clone(),
            endpoints,
            ingress_targets,
            wireguard_keys,
        })
    }

    pub(super) fn seen_from(&self, node: &NodeId, end: &TunnelEnd) -> AssignedOverlay {
        let elsewhere = || self.endpoints.iter().filter(|(_, holder)| holder != node);
        let mut remote = Vec::from_iter(elsewhere().map(|(endpoint, _)| endpoint.clone()));
        remote.dedup();
        let others = self
            .node_addresses
            .iter()
            .filter(|(other, _)| *other != node);
        let ingress_addresses = others.map(|(other, address)| IngressAddress {
            address: *address,
            ipv6: self.node_addresses_ipv6.get(other).copied(),
        });
        AssignedOverlay {
            driver: self.driver,
            vni: self.vni,
            local: end.address,
            address: self.node_addresses.get(node).copied(),
            ipv6: self.node_addresses_ipv6.get(node).copied(),
            remote,
            ingress_addresses: ingress_addresses.collect(),
            ingress_targets: self.ingress_targets.get(node).cloned().unwrap_or_default(),
            encryption: self.wireguard_keys.as_ref().map(|keys| WireGuardKeys {
                own: end.wireguard_key.clone(),
                peers: elsewhere()
                    .filter_map(|(endpoint, holder)| {
                        Some((endpoint.node, keys.get(holder)?.clone()))
                    })
                    .collect(),
            }),
        }
    }
}

/// Returns whether the network's options or the cluster's settings enable encryption.
fn is_encrypted(state: &State, network: &Network) -> bool {
    let cluster = state.cluster.as_ref();
    network.spec.is_encrypted() || cluster.is_some_and(|cluster| cluster.settings.encrypts_networks)
}

pub(super) fn preserves_client_ip(state: &State, node: &NodeId) -> bool {
    let node = state.nodes.get(node);
    node.is_some_and(|node| node.description.preserves_client_ip)
}

fn tunnel_address(state: &State, node: &NodeId) -> Option<IpAddr> {
    Some(state.nodes.get(node)?.address?.ip())
}

fn is_present(task: &Task) -> bool {
    is_on_node(task) && !task.status.state.is_terminal()
}
