//! The sets and maps of all tables: their names, and what their elements mean.

use wharfie_model::container::Protocol;

use crate::address::Family;

/// A set or map of the skeleton. In maps, the comment's arrow leads from the key to the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Set {
    /// Our bridges.
    Bridges,
    /// Our bridges with IPv6 addresses.
    BridgesV6,
    /// Bridges of internal networks, which have no way in or out.
    Internal,
    /// Each bridge paired with itself: matches packets that the host routes back to the same bridge.
    SameBridge,
    /// Like `SameBridge`, for bridges whose containers may reach all ports of each other.
    InterContainer,
    /// Interfaces that forward only because containers need forwarding; packets from here to
    /// `HostInterfaces` are dropped.
    ForwardBlocked(Family),
    /// The host's interfaces except ours.
    HostInterfaces,
    /// Each of `HostInterfaces` paired with itself. With `br_netfilter`, the frames that a bridge of the host switches
    /// between its ports pass the forward hook like that.
    SameHostInterface,
    /// Subnets whose packets leave with the host's address as their source.
    Masquerade(Family),
    /// Container address paired with itself: a container that reaches itself by a published port.
    Hairpin(Family),
    /// Bridge, and an address that a container on it has on another network. The container would
    /// reply directly to a client on that bridge, from the wrong address.
    OnTwoNetworks(Family),
    /// Address on our bridges of a container that is also on the host's own network. A UDP server
    /// there would reply directly to clients of published ports, from its other address.
    InHostNetwork(Family),
    /// Container address, protocol and port that are published.
    Published(Family),
    /// Port on any address of the host → container address and port.
    PortOfAnyAddress(Protocol, Family),
    /// Address and port of the host → container address and port.
    PortOfAddress(Protocol, Family),
    /// Ingress port on any address of the host → the chain that chooses a container.
    IngressPort(Protocol, Family),
    /// Address and ingress port of the host → the chain that chooses a container.
    IngressPortOfAddress(Protocol, Family),
    /// Protocol and port on any address of the host → the chain that checks the client.
    Restricted(Family),
    /// Address, protocol and port of the host → the chain that checks the client.
    RestrictedOnAddress(Family),
    /// Virtual IP of a service → the container for clients on the host.
    VirtualAddress(Family),
    /// Container address on another node → this node's own address on that overlay network.
    SourceOnOverlay(Family),
    /// Subnets of our networks. Packets from elsewhere come from external clients.
    Subnets(Family),
    /// Containers on nodes that support clients' own source addresses (see `source_address`).
    PreservingSource(Family),
    /// Bridge and MAC address of an entry node → the mark of its connections.
    EntryMark,
    /// Bridge and MAC address of an entry node → the conntrack zone of its connections.
    EntryZone,
    /// All values of `EntryMark`.
    Marks,
    /// UDP ports of tunnels, which accept packets of `TunnelPeers` only.
    TunnelPorts,
    /// UDP ports of tunnels whose packets may pass only the WireGuard interface.
    EncryptedPorts,
    /// Tunnel address and VNI of each other node on a network → the priority that represents its
    /// access (see `tunnel`).
    TunnelPeers(Family),
    /// Table `bridge`: our tunnels.
    Tunnels,
    /// Table `bridge`: tunnel, and the priority of frames from nodes with containers on its network.
    FromMembers,
    /// Table `bridge`: tunnel, and the priority of frames from other nodes, which may reach `IngressTargets` only.
    FromIngressNodes,
    /// Protocol and port on which a process of the node relays connections to containers; closed to `Internal`.
    RelayedPorts,
    /// Table `bridge`: container address, protocol and port that published ports and domains route
    /// to.
    IngressTargets(Family),
    /// Table `bridge`: the host's ends of containers' interfaces.
    Veths,
    /// Table `bridge`: interface, MAC address and IP address that a container may send from.
    Pinned(Family),
    /// Table `bridge`: interface, MAC address and IPv6 address (as a number) that a container may
    /// advertise through neighbor discovery.
    Advertisable,
    /// Table `bridge`: this node's own MAC addresses on overlay networks.
    NodeMacs,
    /// Table `bridge`: tunnel → this node's own MAC address on its network.
    TunnelMac,
    /// Table `bridge`: tunnel → the MAC address of its bridge.
    TunnelGatewayMac,
    /// Table `bridge`: tunnel and MAC address of an entry node.
    EntryNodes,
    /// Table `bridge`: same as `Subnets`.
    SubnetsOfBridgeTable(Family),
    /// Tables `ip` and `ip6`: same as `Marks`.
    MarksOfFamily(Family),
    /// Tables `ip` and `ip6`: mark → address of the entry node, to which replies are sent.
    EntryAddress(Family),
}

impl Set {
    /// Returns the family of the set's table.
    pub(super) fn family(self) -> &'static str {
        match self {
            Self::Veths | Self::Pinned(_) | Self::Advertisable | Self::NodeMacs => "bridge",
            Self::TunnelMac | Self::TunnelGatewayMac | Self::EntryNodes => "bridge",
            Self::Tunnels | Self::FromMembers | Self::FromIngressNodes => "bridge",
            Self::SubnetsOfBridgeTable(_) | Self::IngressTargets(_) => "bridge",
            Self::MarksOfFamily(family) | Self::EntryAddress(family) => family.keyword(),
            _ => "inet",
        }
    }

    pub(super) fn name(self) -> String {
        let suffix = |family: Family| match family {
            Family::V4 => "",
            Family::V6 => "6",
        };
        let port = |protocol: Protocol, kind: &str, family: Family| {
            format!("{}_{kind}{}", protocol.as_str(), suffix(family))
        };
        let (name, family) = match self {
            Self::PortOfAnyAddress(protocol, family) => return port(protocol, "any", family),
            Self::PortOfAddress(protocol, family) => return port(protocol, "on", family),
            Self::IngressPort(protocol, family) => return port(protocol, "ingress", family),
            Self::IngressPortOfAddress(protocol, family) => {
                return port(protocol, "ingress_on", family);
            }
            Self::Bridges => ("bridges", Family::V4),
            Self::BridgesV6 => ("bridges", Family::V6),
            Self::Internal => ("internal", Family::V4),
            Self::SameBridge => ("same_bridge", Family::V4),
            Self::InterContainer => ("inter_container", Family::V4),
            Self::ForwardBlocked(family) => ("forward_blocked", family),
            Self::HostInterfaces => ("host_interfaces", Family::V4),
            Self::SameHostInterface => ("same_host_interface", Family::V4),
            Self::Masquerade(family) => ("masquerade_from", family),
            Self::Hairpin(family) => ("hairpin", family),
            Self::OnTwoNetworks(family) => ("on_two_networks", family),
            Self::InHostNetwork(family) => ("in_host_network", family),
            Self::Restricted(family) => ("restricted", family),
            Self::RestrictedOnAddress(family) => ("restricted_on", family),
            Self::VirtualAddress(family) => ("virtual_address", family),
            Self::Published(family) => ("published", family),
            Self::SourceOnOverlay(family) => ("overlay_source", family),
            Self::Subnets(family) | Self::SubnetsOfBridgeTable(family) => {
                ("container_subnets", family)
            }
            Self::PreservingSource(family) => ("preserving_source", family),
            Self::EntryMark => ("entry_mark", Family::V4),
            Self::EntryZone => ("entry_zone", Family::V4),
            Self::Marks | Self::MarksOfFamily(_) => ("entry_marks", Family::V4),
            Self::TunnelPorts => ("tunnel_ports", Family::V4),
            Self::EncryptedPorts => ("encrypted_ports", Family::V4),
            Self::TunnelPeers(family) => ("tunnel_peers", family),
            Self::Tunnels => ("tunnels", Family::V4),
            Self::FromMembers => ("from_members", Family::V4),
            Self::FromIngressNodes => ("from_ingress_nodes", Family::V4),
            Self::RelayedPorts => ("relayed_ports", Family::V4),
            Self::IngressTargets(family) => ("ingress_targets", family),
            Self::Veths => ("veths", Family::V4),
            Self::Pinned(family) => ("pinned", family),
            Self::Advertisable => ("advertisable", Family::V4),
            Self::NodeMacs => ("node_macs", Family::V4),
            Self::TunnelMac => ("tunnel_mac", Family::V4),
            Self::TunnelGatewayMac => ("tunnel_gateway_mac", Family::V4),
            Self::EntryNodes => ("entry_nodes", Family::V4),
            Self::EntryAddress(_) => ("entry_address", Family::V4),
        };
        format!("{name}{}", suffix(family))
    }
}
