//! Which nodes and networks carry the traffic for published ports.

use wharfie_model::container::{NetworkAttachment, NetworkMode, PublishedPort};
use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::{NetworkId, NodeId};
use wharfie_model::network::Network;
use wharfie_model::service::{Service, ServiceSpec};

use crate::state::State;

/// Returns whether there are several nodes that need tunnels.
pub fn spans_nodes(state: &State) -> bool {
    let mut nodes = state.nodes.values().filter(|node| node.address.is_some());
    nodes.nth(1).is_some()
}

/// Returns whether a node serves published ports and domains. Every node does, unless the cluster
/// specifies an ingress label.
pub fn is_ingress_node(state: &State, node: &NodeId) -> bool {
    let cluster = state.cluster.as_ref();
    let label = cluster.and_then(|cluster| cluster.settings.ingress_label.as_ref());
    label.is_none_or(|label| (state.nodes.get(node)).is_some_and(|node| label.is_on(node)))
}

/// Returns the route of the web UI, if the cluster has a domain for it.
pub fn ui_route(state: &State) -> Option<HttpRoute> {
    let domain = state.cluster.as_ref()?.settings.ui_domain.as_ref()?;
    Some(HttpRoute::of_ui(domain))
}

/// Returns a sort key: the network with the highest key gets the default route.
pub fn gateway_order(network: &Network, request: &NetworkAttachment) -> (i32, bool) {
    (request.gateway_priority, network.ipv6.is_some())
}

/// Returns whether any version of the service has ingress ports or domains.
pub fn is_published(service: &Service) -> bool {
    let mut specs = service.versions.values().chain([&service.spec]);
    !service.is_standalone()
        && specs.any(|spec| {
            !spec.routes.is_empty() || spec.container.ports.iter().any(PublishedPort::is_ingress)
        })
}

/// Returns the networks that published ports are forwarded on: one per version, current version
/// first.
pub fn ingress_networks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a NetworkId> {
    let older = service.versions.values().rev();
    let specs = [&service.spec].into_iter().chain(older);
    specs.filter_map(|spec| ingress_network(state, spec))
}

/// Returns the network with the default route, or otherwise the first external network.
pub fn ingress_network<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a NetworkId> {
    let NetworkMode::Attached(requested) = &spec.container.network else {
        return None;
    };
    let external = requested.iter().filter_map(|request| {
        let network = state.network_named(&request.network)?;
        let order = (gateway_order(network, request), request.priority);
        (network.spec.can_publish()).then_some((order, &network.id))
    });
    let mut networks: Vec<_> = external.collect();
    // The first network wins a tie.
    networks.reverse();
    let (_, network) = networks.into_iter().max_by_key(|(order, _)| *order)?;
    Some(network)
}
