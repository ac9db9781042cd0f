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
//! The packet priority carries a fact across encapsulation. Unlike a mark, the priority has no effect on
//! routing; it is reset between network namespaces, and setting it above 6 takes a capability (socket(7), `SO_PRIORITY`).
//!
//! | priority | set | meaning |
//! |---|---|---|
//! | `7768:10` | when a frame enters a tunnel | the outer packet comes from the tunnel |
//! | [`Access`] and VNI | when an outer packet arrives | the sender has this access to that network |
//!
//! The bridge compares that VNI with the tunnel that the frame comes out of. On virtual links the kernel may split a packet
//! into several after the input chain (UDP segmentation offload), which has then seen only the first VXLAN header. The only
//! frames without a priority are the ARP and neighbour discovery replies that the tunnel interface makes itself.
//!
//! # Path MTU
//!
//! If the route to another node is too narrow for a frame, the tunnel interface turns the frame into an ICMP error. That error
//! keeps the frame's priority, and is admitted. It also keeps the conntrack entry, so for a translated connection it never
//! reaches the client (`findings/linux-vxlan-pmtu-error-follows-dnat.sh`). Clients of a port that leads into a tunnel are
//! therefore offered a segment size of 1160 bytes, which fits a path of 1280 bytes (RFC 8200, section 5).

use std::collections::BTreeSet;
use std::net::IpAddr;

use wharfie_model::assignment::AssignedOverlay;

use super::Firewall;
use super::set::Set;
use crate::address::Family;
use crate::{overlay, wireguard};

/// What a node may reach on a network.
#[derive(Clone, Copy)]
enum Access {
    Member = 0x78,
    IngressOnly = 0x79,
}

impl Access {
    /// Returns the packet priority in nft's notation: this byte followed by the 24 bits of the VNI.
    fn priority(self, vni: u32) -> String {
        format!("{:x}{:02x}:{:x}", self as u8, vni >> 16, vni & 0xffff)
    }
}

impl Firewall {
    /// Admits the frames that come out of a network's tunnel interface.
    pub(super) fn add_tunnel(&mut self, tunnel: &str, overlay: &AssignedOverlay) {
        self.add(Set::Tunnels, format!("\"{tunnel}\""));
        for (set, access) in [
            (Set::FromMembers, Access::Member),
            (Set::FromIngressNodes, Access::IngressOnly),
        ] {
            self.add(
                set,
                format!("\"{tunnel}\" . {}", access.priority(overlay.vni)),
            );
        }
    }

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
            let access = if with_containers.contains(&node) {
                Access::Member
            } else {
                Access::IngressOnly
            };
            let element = format!("{end} . {} : {}", overlay.vni, access.priority(overlay.vni));
            self.add(Set::TunnelPeers(Family::of(end)), element);
        }
        for target in &overlay.ingress_targets {
            let (address, protocol) = (target.address, target.protocol.as_str());
            let element = format!("{address} . {protocol} . {}", target.port);
            self.add(Set::IngressTargets(Family::of(address)), element);
        }
    }
}

/// Returns the tunnel addresses of the nodes that have endpoints other than their own address.
fn nodes_with_containers(overlay: &AssignedOverlay) -> BTreeSet<IpAddr> {
    let of_nodes: BTreeSet<IpAddr> = (overlay.ingress_addresses.iter())
        .flat_map(|own| std::iter::once(own.address).chain(own.ipv6.map(IpAddr::V6)))
        .collect();
    (overlay.remote.iter())
        .filter(|remote| !of_nodes.contains(&remote.address))
        .map(|remote| remote.node)
        .collect()
}
