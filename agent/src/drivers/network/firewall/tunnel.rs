//! Decides who may send into an overlay network.
//!
//! VXLAN has no authentication: the receiver sees only a source address, which the sending node shares with its users and,
//! through masquerading, with its containers. So both ends filter.
//!
//! | where | rule |
//! |---|---|
//! | sender | only the tunnels themselves may send to a tunnel port from the node's address, or into the WireGuard interface |
//! | receiver | a network's VNI is accepted only from the nodes that have an endpoint on it |
//! | receiver | a node without containers on the network reaches only the ports that are published through it |
//!
//! Two values of the packet priority carry a fact across encapsulation. Unlike a mark, the priority has no effect on
//! routing; it is reset between network namespaces, and setting it above 6 takes a capability (socket(7), `SO_PRIORITY`).
//!
//! | priority | set | means |
//! |---|---|---|
//! | `7768:10` | when a frame enters a tunnel | the outer packet comes from the tunnel |
//! | `7768:20` | when an outer packet arrives | the frame comes from a node without containers on the network |

use std::collections::BTreeSet;
use std::net::IpAddr;

use scheduler::assignment::AssignedOverlay;

use super::Firewall;
use super::set::Set;
use crate::drivers::network::address::Family;
use crate::drivers::network::{overlay, wireguard};

impl Firewall {
    /// Opens the tunnel of a network to the nodes that are on it.
    pub(super) fn add_tunnel_peers(&mut self, overlay: &AssignedOverlay) {
        match overlay.encryption {
            Some(_) => self.add(Set::EncryptedPorts, wireguard::INNER_PORT.to_string()),
            None => self.add(Set::TunnelPorts, overlay::VXLAN_PORT.to_string()),
        }
        let with_containers = nodes_with_containers(overlay);
        let nodes: BTreeSet<IpAddr> = overlay.remote.iter().map(|remote| remote.node).collect();
        for node in nodes {
            let end = overlay::tunnel_end(overlay, node);
            let set = if overlay.ingress_targets.is_none() || with_containers.contains(&node) {
                Set::TunnelPeers(Family::of(end))
            } else {
                Set::IngressPeers(Family::of(end))
            };
            self.add(set, format!("{end} . {}", overlay.vni));
        }
        for target in overlay.ingress_targets.iter().flatten() {
            let (address, protocol) = (target.address, target.protocol.as_str());
            let element = format!("{address} . {protocol} . {}", target.port);
            self.add(Set::IngressTargets(Family::of(address)), element);
        }
    }
}

/// The tunnel addresses of the nodes that have other endpoints than their own address.
fn nodes_with_containers(overlay: &AssignedOverlay) -> BTreeSet<IpAddr> {
    let of_nodes: BTreeSet<IpAddr> = (overlay.ingress_addresses.iter())
        .flat_map(|own| std::iter::once(own.address).chain(own.ipv6.map(IpAddr::V6)))
        .collect();
    (overlay.remote.iter())
        .filter(|remote| !of_nodes.contains(&remote.address))
        .map(|remote| remote.node)
        .collect()
}
