//! The firewall rules as nftables sets, and the text that loads them. Does no I/O.
//!
//! The rules rarely change: fixed chains (the skeleton) look up addresses and ports in sets and
//! maps. Only an ingress port with several containers has its own chain. A network or a published
//! port is just a few set elements, so a change is a small transaction.
//!
//! ```text
//! packet ─► raw ───────► prerouting ──────► forward ──────────────► postrouting
//!           forged       to a published     between our bridges     loopback, hairpin
//!           loopback     port: new target   and anything else:      and outbound: new
//!                                           only what is listed     source address
//! ```
//!
//! Traffic that touches none of our bridges is accepted, unless the host forwards it only because
//! containers need forwarding; see [`forwarding`](super::forwarding). What one table accepts,
//! another can still drop, so a host firewall keeps its veto; see [`iptables`](super::iptables).
//!
//! With `net.bridge.bridge-nf-call-iptables` (a host-wide setting that Docker and Kubernetes
//! enable), a redirected packet is bridged instead of routed, even back to the port that it came
//! from. On a network without inter-container traffic, containers then cannot reach their
//! neighbors' published ports.
//!
//! Packets from clients that come through another node are handled by [`source_address`].
//! [`tunnel`] decides who may send into an overlay network, and [`source_filter`] who may connect to
//! a published port.
//!
//! The second table (family `bridge`) prevents spoofing by pinning each container's bridge port to
//! the container's own MAC and IP addresses. A container can neither send from a neighbor's or the
//! gateway's address, nor advertise that address through IPv6 neighbor discovery. The table also
//! accepts packets from other nodes to this node's own address, which differs from the bridge's
//! address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use wharfie_model::assignment::{AssignedOverlay, IngressPort};
use wharfie_model::container::Protocol;
use wharfie_model::http_route::INGRESS_PORTS;
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_model::network::mac_of;

use super::address::{Family, mac_text, parse_mac};
use super::bound_port::host_addresses;
use super::conntrack::Flow;
use super::forwarding::ForwardingGuard;
use super::record::{ContainerRecord, HostBackends, InterfaceRecord, NetworkRecord};
use element::ElementChange;
use set::Set;
use skeleton::SKELETON;
pub(super) use source_address::SourceAddress;

mod element;
mod set;
mod skeleton;
mod source_address;
mod source_filter;
mod tunnel;

/// The elements of all sets, and the chains that balance or restrict ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Firewall {
    sets: BTreeMap<Set, BTreeSet<String>>,
    /// The rules of each chain, by the chain's name.
    chains: BTreeMap<String, Vec<String>>,
    source_address: SourceAddress,
    /// Published UDP ports and their containers. When these change, conntrack entries must be deleted.
    udp_ports: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
    /// The addresses of all containers that published ports could route to.
    containers: BTreeSet<IpAddr>,
    /// The addresses of the containers on other nodes.
    remote_containers: BTreeSet<IpAddr>,
    /// The addresses that published TCP ports route to.
    tcp_targets: BTreeSet<IpAddr>,
}

/// The program that may listen on the host's HTTP and HTTPS ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpListener {
    /// The HTTP ingress. It outlives the node's process, so this is assumed until an assignment says otherwise.
    #[default]
    Ingress,
    /// A service of the host, or none.
    Host,
}

/// Removes the rules that rewrite MAC addresses, which newer kernels reject in a user namespace.
/// Only tunnels to other nodes need them.
pub(super) fn without_rewriting(text: &str) -> String {
    let rewrites =
        |rule: &str| rule.contains("ether saddr set") || rule.contains("ether daddr set");
    text.split_inclusive('\n')
        .filter(|rule| !rewrites(rule))
        .collect()
}

impl Firewall {
    /// Builds the rules for these networks, containers and ingress ports.
    pub(super) fn of<'a>(
        networks: &BTreeMap<NetworkId, NetworkRecord>,
        containers: &BTreeMap<ContainerId, ContainerRecord>,
        ingress: impl Iterator<Item = &'a IngressPort>,
        source_address: SourceAddress,
        guard: &ForwardingGuard,
    ) -> Self {
        let mut firewall = Self {
            source_address,
            ..Self::default()
        };
        for network in networks.values() {
            firewall.add_network(network);
        }
        if !networks.is_empty() {
            firewall.block_forwarding(guard, networks.values().any(NetworkRecord::has_ipv6));
        }
        for container in containers.values() {
            firewall.add_container(container);
            firewall.add_connected_networks(container, networks);
        }
        let ingress: Vec<&IngressPort> = ingress.collect();
        for port in &ingress {
            firewall.add_ingress_port(port);
        }
        let bound = containers.values().flat_map(|container| &container.ports);
        firewall.filter_sources(bound, &ingress);
        firewall
    }

    /// Closes the ports of the HTTP ingress to internal networks, if it listens there.
    pub(super) fn with_http_listener(mut self, listener: HttpListener) -> Self {
        if listener == HttpListener::Ingress {
            for port in INGRESS_PORTS {
                self.close_to_internal(Ipv4Addr::UNSPECIFIED.into(), Protocol::Tcp, port);
            }
        }
        self
    }

    /// Closes a port of the host to internal networks. Connections that the HTTP ingress or the userland proxy relays do not
    /// pass the forward chain, and would be a way out. The networks must have been added.
    fn close_to_internal(&mut self, host: IpAddr, protocol: Protocol, port: u16) {
        if self.sets.contains_key(&Set::Internal) && !host.is_loopback() {
            self.add(Set::RelayedPorts, format!("{} . {port}", protocol.as_str()));
        }
    }

    /// Returns an empty firewall that uses every kernel feature that any firewall needs.
    pub(super) fn with_all_features() -> Self {
        Self {
            source_address: SourceAddress::Preserved,
            ..Self::default()
        }
    }

    /// Adds the virtual IPs for clients on the host. A host without networks still gets no rules.
    pub(super) fn with_virtual_addresses(mut self, backends: &HostBackends) -> Self {
        if self.is_empty() {
            return self;
        }
        for (address, backend) in backends {
            let set = Set::VirtualAddress(Family::of(*address));
            self.add(set, format!("{address} : {backend}"));
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    fn add(&mut self, set: Set, element: String) {
        self.sets.entry(set).or_default().insert(element);
    }

    /// Blocks forwarding between the host's other networks. IPv6 is forwarded only if a network has it.
    fn block_forwarding(&mut self, guard: &ForwardingGuard, has_ipv6: bool) {
        for interface in &guard.blocked_from {
            self.add(Set::ForwardBlocked(Family::V4), format!("\"{interface}\""));
        }
        for interface in guard.blocked_from_ipv6.iter().filter(|_| has_ipv6) {
            self.add(Set::ForwardBlocked(Family::V6), format!("\"{interface}\""));
        }
        for interface in &guard.host_interfaces {
            self.add(Set::HostInterfaces, format!("\"{interface}\""));
            let pair = format!("\"{interface}\" . \"{interface}\"");
            self.add(Set::SameHostInterface, pair);
        }
    }

    fn add_network(&mut self, network: &NetworkRecord) {
        let bridge = &network.bridge;
        self.add(Set::Bridges, format!("\"{bridge}\""));
        self.add(Set::SameBridge, format!("\"{bridge}\" . \"{bridge}\""));
        if network.inter_container {
            self.add(Set::InterContainer, format!("\"{bridge}\" . \"{bridge}\""));
        }
        if network.internal {
            self.add(Set::Internal, format!("\"{bridge}\""));
        }
        for subnet in network.subnets() {
            let family = Family::of(subnet.addr());
            self.add(Set::Subnets(family), subnet.to_string());
            self.add(Set::SubnetsOfBridgeTable(family), subnet.to_string());
            if family == Family::V6 {
                self.add(Set::BridgesV6, format!("\"{bridge}\""));
            }
            if network.masquerade && !network.internal {
                self.add(Set::Masquerade(family), subnet.to_string());
            }
        }
        if let Some(overlay) = &network.overlay {
            self.add_overlay(overlay);
            if let Some(tunnel) = &network.tunnel {
                self.add_tunnel(tunnel, overlay);
                self.add_source_preservation(network, overlay, tunnel);
            }
        }
    }

    fn add_overlay(&mut self, overlay: &AssignedOverlay) {
        self.add_tunnel_peers(overlay);
        for remote in &overlay.remote {
            self.remote_containers.insert(remote.address);
            if let Some(own) = overlay.address_like(remote.address) {
                let family = Family::of(own);
                self.add(
                    Set::SourceOnOverlay(family),
                    format!("{} : {own}", remote.address),
                );
            }
        }
        if let Some(own) = overlay.address {
            self.add(Set::NodeMacs, mac_of(own));
        }
    }

    fn add_ingress_port(&mut self, port: &IngressPort) {
        for address in host_addresses(port.host_ip) {
            self.close_to_internal(address, port.protocol, port.port);
            let family = Family::of(address);
            let backends: Vec<IpAddr> = (port.backends.iter().copied())
                .filter(|backend| Family::of(*backend) == family)
                .collect();
            if !backends.is_empty() {
                self.add_ingress_port_on(port, address, &backends);
            }
        }
    }

    fn add_ingress_port_on(&mut self, port: &IngressPort, address: IpAddr, backends: &[IpAddr]) {
        let IngressPort {
            port: number,
            protocol,
            target,
            ..
        } = *port;
        let family = Family::of(address);
        let mut chain = match family {
            Family::V4 => format!("to_{}_{number}", protocol.as_str()),
            Family::V6 => format!("to6_{}_{number}", protocol.as_str()),
        };
        if address.is_unspecified() {
            let element = format!("{number} : goto {chain}");
            self.add(Set::IngressPort(protocol, family), element);
        } else {
            chain = format!("{chain}_{}", address.to_string().replace(['.', ':'], "_"));
            let element = format!("{address} . {number} : goto {chain}");
            self.add(Set::IngressPortOfAddress(protocol, family), element);
        }
        let others = (port.other_backends.iter()).filter(|other| Family::of(**other) == family);
        for backend in backends.iter().chain(others) {
            self.allow_published((address, number), *backend, protocol, target);
        }
        let rules = round_robin(protocol, family, backends, target);
        self.chains.insert(chain, rules);
    }

    /// Accepts packets that were redirected from a port of the host to a port of a container.
    fn allow_published(
        &mut self,
        host: (IpAddr, u16),
        container: IpAddr,
        protocol: Protocol,
        port: u16,
    ) {
        if protocol == Protocol::Udp {
            let targets = self.udp_ports.entry(host.into()).or_default();
            targets.insert(SocketAddr::new(container, port));
        } else {
            self.tcp_targets.insert(container);
        }
        let hairpin = Set::Hairpin(Family::of(container));
        self.add(hairpin, format!("{container} . {container}"));
        let set = Set::Published(Family::of(container));
        self.add(set, format!("{container} . {} . {port}", protocol.as_str()));
    }

    fn add_container(&mut self, container: &ContainerRecord) {
        for interface in &container.interfaces {
            self.containers.extend(interface.network_addresses());
            // Validated when the interface was created; an invalid address means that the record was tampered
            // with.
            if let Some(mac) = parse_mac(&interface.mac) {
                self.pin(interface, mac);
            }
        }
        let mut interfaces = container.interfaces.iter();
        if interfaces.any(|interface| interface.parent.is_some()) {
            for target in container.targets() {
                self.add(Set::InHostNetwork(Family::of(target)), target.to_string());
            }
        }
        for port in &container.ports {
            self.close_to_internal(port.host_ip, port.protocol, port.port);
            let Some(target) = container.target(port.host_ip) else {
                continue;
            };
            let family = Family::of(target);
            let to = format!("{target} . {}", port.target);
            if port.host_ip.is_unspecified() {
                let element = format!("{} : {to}", port.port);
                self.add(Set::PortOfAnyAddress(port.protocol, family), element);
            } else {
                let element = format!("{} . {} : {to}", port.host_ip, port.port);
                self.add(Set::PortOfAddress(port.protocol, family), element);
            }
            let host = (port.host_ip, port.port);
            self.allow_published(host, target, port.protocol, port.target);
        }
    }

    /// Pairs the bridge of each of the container's networks with its addresses on the others.
    fn add_connected_networks(
        &mut self,
        container: &ContainerRecord,
        networks: &BTreeMap<NetworkId, NetworkRecord>,
    ) {
        for interface in &container.interfaces {
            let Some(network) = networks.get(&interface.network) else {
                continue;
            };
            let others = container.interfaces.iter();
            for other in others.filter(|other| other.network != interface.network) {
                for address in other.network_addresses() {
                    let element = format!("\"{}\" . {address}", network.bridge);
                    self.add(Set::OnTwoNetworks(Family::of(address)), element);
                }
            }
        }
    }

    /// Lets an interface send from its own addresses only.
    fn pin(&mut self, interface: &InterfaceRecord, mac: [u8; 6]) {
        let veth = &interface.veth;
        self.add(Set::Veths, format!("\"{veth}\""));
        let from = format!("\"{veth}\" . {}", mac_text(mac));
        for address in interface.addresses(mac) {
            let set = Set::Pinned(Family::of(address));
            self.add(set, format!("{from} . {address}"));
            if let IpAddr::V6(address) = address {
                self.add(
                    Set::Advertisable,
                    format!("{from} . {:#034x}", address.to_bits()),
                );
            }
        }
    }

    /// Returns the published UDP ports whose containers have changed.
    pub(super) fn moved_udp_ports(&self, before: &Self) -> MovedPorts {
        let ports = self.udp_ports.keys().chain(before.udp_ports.keys());
        let moved = ports.filter(|port| self.udp_ports.get(port) != before.udp_ports.get(port));
        let with_targets = moved.map(|port| {
            let targets = self.udp_ports.get(port).cloned();
            (*port, targets.unwrap_or_default())
        });
        // Without UDP ports, a stop need not pay for a search through all flows.
        let gone = before.containers.difference(&self.containers).copied();
        MovedPorts {
            ports: with_targets.collect(),
            gone: gone.filter(|_| !before.udp_ports.is_empty()).collect(),
        }
    }

    /// Returns the rule text that replaces all tables, whatever they contain.
    pub(super) fn create(&self, table: &str) -> String {
        self.destroy(table) + &self.contents(table)
    }

    /// Returns the rule text that empties the existing tables and fills them again. Unlike
    /// [`create`](Self::create), it loses no packet, but it fails if a table or a set is missing.
    pub(super) fn refill(&self, table: &str) -> String {
        let (mut text, mut family) = (String::new(), "");
        let skeleton = self.skeleton(table);
        for line in skeleton.lines() {
            let mut words = line.split_whitespace();
            match (words.next(), words.next()) {
                (Some("table"), Some(next)) => {
                    family = next;
                    let _ = writeln!(text, "flush table {family} {table}");
                }
                (Some(kind @ ("set" | "map")), Some(name)) => {
                    let _ = writeln!(text, "flush {kind} {family} {table} {name}");
                }
                _ => {}
            }
        }
        text + &self.contents(table)
    }

    fn skeleton(&self, table: &str) -> String {
        let optional = match self.source_address {
            SourceAddress::Preserved => source_address::SKELETON,
            SourceAddress::Replaced => "",
        };
        [SKELETON, optional].concat().replace("TABLE", table)
    }

    fn contents(&self, table: &str) -> String {
        let mut text = self.skeleton(table);
        for (chain, rules) in &self.chains {
            write_chain(&mut text, table, chain, rules);
        }
        for (set, elements) in &self.sets {
            write_elements(&mut text, "add", table, *set, elements.iter());
        }
        text
    }

    /// Returns the rule text that deletes all tables, whether they exist or not.
    pub(super) fn destroy(&self, table: &str) -> String {
        let families: &[&str] = match self.source_address {
            SourceAddress::Preserved => &["inet", "bridge", "ip", "ip6"],
            SourceAddress::Replaced => &["inet", "bridge"],
        };
        let mut text = String::new();
        for family in families {
            // Deleting a missing table is an error; adding an existing one is not.
            let _ = writeln!(
                text,
                "add table {family} {table}\ndelete table {family} {table}"
            );
        }
        text
    }

    /// Returns the rule text that changes these rules into `wanted`, or `None` if they are equal.
    pub(super) fn diff(&self, wanted: &Self, table: &str) -> Option<String> {
        let mut text = String::new();
        for (chain, rules) in &wanted.chains {
            if self.chains.get(chain) != Some(rules) {
                write_chain(&mut text, table, chain, rules);
            }
        }
        for (change, set, elements) in self.changed_elements(wanted) {
            write_elements(&mut text, change.verb(), table, set, elements.into_iter());
        }
        for chain in self
            .chains
            .keys()
            .filter(|chain| !wanted.chains.contains_key(*chain))
        {
            let _ = writeln!(
                text,
                "flush chain inet {table} {chain}\ndelete chain inet {table} {chain}"
            );
        }
        (!text.is_empty()).then_some(text)
    }

    /// Returns the elements to delete and add. Deletions come first, because an element may be
    /// re-added with another value.
    fn changed_elements<'a>(
        &'a self,
        wanted: &'a Self,
    ) -> Vec<(ElementChange, Set, Vec<&'a String>)> {
        let none = BTreeSet::new();
        let mut changes = Vec::new();
        for (change, from, to) in [
            (ElementChange::Delete, self, wanted),
            (ElementChange::Add, wanted, self),
        ] {
            for (set, elements) in &from.sets {
                let kept = to.sets.get(set).unwrap_or(&none);
                let changed: Vec<&String> = (elements.iter())
                    .filter(|element| !kept.contains(*element))
                    .collect();
                if !changed.is_empty() {
                    changes.push((change, *set, changed));
                }
            }
        }
        changes
    }
}

/// The containers that TCP connections to published ports may have been redirected to.
///
/// A container that no longer gets new connections still finishes its open ones, so it is tracked
/// for as long as it has its address.
#[derive(Debug, Default)]
pub(super) struct TcpTargets(BTreeSet<IpAddr>);

impl TcpTargets {
    /// Follows a change of the rules, and returns the addresses that their containers have released.
    pub(super) fn update(&mut self, firewall: &Firewall) -> BTreeSet<IpAddr> {
        let is_in_use = |address: &IpAddr| {
            firewall.containers.contains(address) || firewall.remote_containers.contains(address)
        };
        let (kept, released) = self.0.iter().copied().partition(is_in_use);
        self.0 = kept;
        (self.0).extend(firewall.tcp_targets.iter().copied().filter(is_in_use));
        released
    }
}

/// The changes after which UDP flows are routed to the wrong container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MovedPorts {
    /// Published ports whose containers have changed, with the current containers. `0.0.0.0` and `::` stand for every address
    /// of the host.
    ports: BTreeMap<SocketAddr, BTreeSet<SocketAddr>>,
    /// The addresses of containers that have exited.
    gone: BTreeSet<IpAddr>,
}

impl MovedPorts {
    pub(super) fn is_empty(&self) -> bool {
        self.ports.is_empty() && self.gone.is_empty()
    }

    /// Returns whether a client's datagrams to the host go to a container that no longer has the
    /// port, or to no container because the flow began before the port was published.
    ///
    /// A container may have sent the first datagram, such as a late reply. Its client's datagrams
    /// then count as replies and bypass all rules.
    pub(super) fn is_stale(&self, flow: &Flow, is_own_address: impl Fn(IpAddr) -> bool) -> bool {
        let has_moved = |port: SocketAddr, container: SocketAddr| {
            let any: IpAddr = match port {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            let targets = (self.ports.get(&port))
                .or_else(|| self.ports.get(&SocketAddr::new(any, port.port())));
            is_own_address(port.ip()) && targets.is_some_and(|all| !all.contains(&container))
        };
        has_moved(flow.destination, flow.reply_source)
            || has_moved(flow.reply_destination, flow.source)
            || self.gone.contains(&flow.source.ip())
    }
}

/// Builds the rules that redirect to the backends round-robin: with three backends, the first takes
/// one in three connections, the second one in two of the rest, and the last all that remain.
///
/// A single rule with an anonymous map would refuse connections while it is replaced: see
/// `findings/nftables-replaced-map-misses-packets.sh`.
fn round_robin(protocol: Protocol, family: Family, backends: &[IpAddr], port: u16) -> Vec<String> {
    let (protocol, family) = (protocol.as_str(), family.keyword());
    let rule = |(left, backend): (usize, &IpAddr)| {
        let share = match left {
            1 => String::new(),
            _ => format!(" numgen inc mod {left} 0"),
        };
        let target = SocketAddr::new(*backend, port);
        format!("meta l4proto {protocol}{share} dnat {family} to {target}")
    };
    (1..=backends.len()).rev().zip(backends).map(rule).collect()
}

fn write_chain(text: &mut String, table: &str, chain: &str, rules: &[String]) {
    let _ = writeln!(text, "add chain inet {table} {chain}");
    let _ = writeln!(text, "flush chain inet {table} {chain}");
    for rule in rules {
        let _ = writeln!(text, "add rule inet {table} {chain} {rule}");
    }
}

fn write_elements<'a>(
    text: &mut String,
    verb: &str,
    table: &str,
    set: Set,
    elements: impl Iterator<Item = &'a String>,
) {
    let elements: Vec<&str> = elements.map(String::as_str).collect();
    if !elements.is_empty() {
        let (family, name) = (set.family(), set.name());
        let _ = writeln!(
            text,
            "{verb} element {family} {table} {name} {{ {} }}",
            elements.join(", ")
        );
    }
}

#[cfg(test)]
mod tests;
