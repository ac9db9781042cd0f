//! Prepares networks for several nodes: VXLAN identifiers, and an ingress address for each node, from which
//! it forwards published ports.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::{NetworkId, NodeId};
use wharfie_model::network::Network;
use wharfie_model::sha256::Sha256;

use super::Pool;
use crate::state::ingress::{ingress_networks, is_published, spans_nodes};
use crate::state::{Change, Draft, State};

/// Smaller numbers are left to the user: VLANs end at 4096.
const FIRST: u32 = 4097;
/// VXLAN identifiers have 24 bits.
const LAST: u32 = (1 << 24) - 1;

pub(super) fn pass(draft: &mut Draft<'_>, pool: &mut Pool) {
    if !spans_nodes(draft.state()) {
        return;
    }
    let outward = forwarding(draft.state());
    let may_change = |network: &&Arc<Network>| {
        let has_addresses =
            !network.node_addresses.is_empty() || !network.node_addresses_ipv6.is_empty();
        network.spec.driver.has_bridge()
            && (network.vni == 0 || has_addresses || outward.contains(&network.id))
    };
    let networks: Vec<Arc<Network>> = draft
        .state()
        .networks
        .values()
        .filter(may_change)
        .cloned()
        .collect();
    for network in networks {
        let mut changed = (*network).clone();
        if changed.vni == 0 {
            changed.vni = free_number(draft.state(), &network.id);
        }
        addresses(
            draft.state(),
            pool,
            &mut changed,
            outward.contains(&network.id),
        );
        if changed != *network {
            draft.push(Change::SetNetwork(Arc::new(changed)));
        }
    }
}

/// Returns the networks that ingress ports are forwarded on.
fn forwarding(state: &State) -> BTreeSet<NetworkId> {
    state
        .services
        .values()
        .filter(|service| is_published(service))
        .flat_map(|service| ingress_networks(state, service).cloned())
        .collect()
}

fn addresses(state: &State, pool: &mut Pool, network: &mut Network, wanted: bool) {
    let nodes = &state.nodes;
    let stays = |node: &NodeId| wanted && nodes.contains_key(node);
    network.node_addresses.retain(|node, _| stays(node));
    network.node_addresses_ipv6.retain(|node, _| stays(node));
    if !wanted || network.removing {
        return;
    }
    let missing: Vec<NodeId> = nodes
        .values()
        .filter(|node| node.address.is_some())
        .map(|node| node.id.clone())
        .filter(|node| !network.node_addresses.contains_key(node))
        .collect();
    for node in missing {
        // Without a free address the node does not forward to other nodes.
        if let Ok((address, ipv6)) = pool.allocate_next(state, network) {
            network
                .node_addresses_ipv6
                .extend(ipv6.map(|ipv6| (node.clone(), ipv6)));
            network.node_addresses.insert(node, address);
        }
    }
}

/// Returns a free identifier derived from the network's id. The lowest free one may belong to a
/// network that was just removed, whose tunnel may still exist on a node.
fn free_number(state: &State, network: &NetworkId) -> u32 {
    let taken: BTreeSet<u32> = state.networks.values().map(|network| network.vni).collect();
    let [a, b, c, d, ..] = Sha256::digest(network.as_str());
    let start = FIRST + u32::from_be_bytes([a, b, c, d]) % (LAST - FIRST);
    // There are more numbers than networks that fit into memory.
    ((start..=LAST).chain(FIRST..start))
        .find(|vni| !taken.contains(vni))
        .unwrap_or(LAST)
}
