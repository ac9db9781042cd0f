//! Routes a container's replies back over the network that the connection came from.
//!
//! ```text
//! client ── LAN ── published port ──► bridge ──► eth1 ┐
//!    ▲                                                container
//!    └────────── LAN, from another address ◄──── eth0 ┘   without these routes
//! ```
//!
//! A container on the host's own network (macvlan, ipvlan) reaches clients on that network
//! directly, and all other clients through its default route. Each of its source addresses
//! therefore gets its own routing table, which reaches neighbors directly and everything else
//! through that network's gateway. The published port then sees the replies, and the container sees
//! the client's address.
//!
//! UDP servers reply from an address that the kernel chooses based on the destination. Their
//! clients get the bridge's address instead: see [`firewall`](super::firewall).
//!
//! Source: ip-rule(8).

use std::net::IpAddr;

use ipnet::IpNet;

use super::endpoint::Endpoint;
use super::netlink::{Netlink, SourceRoute};

/// An interface's table number is this value plus the interface index. Numbers up to 255 are
/// reserved.
const FIRST_TABLE: u32 = 1000;
/// Maximum number of tables. A table's number is also its rule's priority, which must precede the
/// main table's priority of 32766.
const MAX_TABLES: u32 = 30_000;

/// Returns whether the container is on both the host's own network and other networks.
pub(super) fn is_needed(endpoints: &[Endpoint<'_>]) -> bool {
    endpoints.len() > 1 && (endpoints.iter()).any(|endpoint| endpoint.network.parent.is_some())
}

/// Adds the routes for the addresses of the interface with this index. Existing routes are kept.
pub(super) async fn add(inside: &Netlink, index: u32, endpoint: &Endpoint<'_>) {
    // An internal network receives no outside traffic.
    if endpoint.network.internal {
        return;
    }
    for (address, subnet, gateway) in addresses(endpoint) {
        let route = SourceRoute {
            address,
            subnet: subnet.trunc(),
            gateway,
            interface: index,
            table: FIRST_TABLE + index % MAX_TABLES,
        };
        if let Err(error) = inside.add_source_route(&route).await {
            // A kernel without CONFIG_IP_MULTIPLE_TABLES has only one table.
            tracing::warn!(network = endpoint.network.name, %address, %error, "published ports may not respond to clients in the host's own network");
        }
    }
}

/// Returns the interface's addresses on its network, each with its subnet and gateway.
fn addresses(endpoint: &Endpoint<'_>) -> impl Iterator<Item = (IpAddr, IpNet, IpAddr)> {
    let Endpoint { interface, network } = endpoint;
    let ipv6 = (interface.ipv6.zip(network.ipv6)).map(|(own, ipv6)| {
        let (subnet, gateway) = (IpNet::V6(ipv6.subnet), IpAddr::V6(ipv6.gateway));
        (IpAddr::V6(own.address), subnet, gateway)
    });
    std::iter::once((interface.address, network.subnet, network.gateway)).chain(ipv6)
}
