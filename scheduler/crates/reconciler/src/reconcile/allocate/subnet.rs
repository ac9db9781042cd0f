//! Chooses subnets for new networks: Docker's defaults, unless hosts or other networks use them.
//!
//! A manager may have other address pools ([`AddressPool`]). The defaults are
//!
//! ```text
//! 172.17/16 (the network `bridge`), 172.18/16 … 172.31/16, then 10.64.0/24 … 10.127.255/24
//!
//! fd 0123456789 abcd::/64      unique local addresses (RFC 4193): 40 random bits of the
//!    cluster    network        cluster, then 16 bits of the network
//! ```

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use wharfie_model::id::NetworkId;
use wharfie_model::node::{AddressPool, Role};
use wharfie_model::sha256::Sha256;

use super::lease;
use crate::state::State;

/// The network that is created with the first node of every cluster.
pub(super) const FIRST: &str = "bridge";

/// Returns the subnet of the network's leases, or otherwise the first candidate that overlaps
/// nothing known. The subnets of other leases come last.
pub fn choose(state: &State, name: &str) -> Option<Ipv4Net> {
    let taken = taken(state);
    let free = || candidates(state).filter(|subnet| !overlaps_any((*subnet).into(), &taken));
    let own = (leased_subnets(state, name).iter())
        .find_map(|leased| free().find(|subnet| IpNet::V4(*subnet) == *leased));
    let leased: BTreeSet<IpNet> = (lease::all(state).flat_map(|lease| &lease.subnets))
        .copied()
        .collect();
    own.or_else(|| free().find(|subnet| !leased.contains(&IpNet::V4(*subnet))))
        .or_else(|| free().next())
}

/// Returns Docker's usual subnet for the `bridge` network, or another one if it is in use.
pub fn choose_for_bridge(state: &State) -> Option<Ipv4Net> {
    let usual = Ipv4Net::new(Ipv4Addr::new(172, 17, 0, 0), 16).ok()?;
    let taken = taken(state);
    if !pools(state).is_empty() || overlaps_any(usual.into(), &taken) {
        return choose(state, FIRST);
    }
    Some(usual)
}

/// Returns the subnet of the network's leases, or otherwise one of the cluster's 65536 IPv6
/// subnets, derived from the network's id.
pub fn choose_ipv6(state: &State, network: &NetworkId, name: &str) -> Option<Ipv6Net> {
    // Ids are random, and the first network exists as long as the cluster.
    let first = state.network_named(FIRST).map(|network| &network.id);
    let cluster = Sha256::digest(first.unwrap_or(network).as_str());
    let own = Sha256::digest(network.as_str());
    let taken = taken(state);
    let start = u16::from_be_bytes([own[0], own[1]]);
    let candidate = |turn: u16| {
        let [c0, c1, c2, c3, c4] = [cluster[0], cluster[1], cluster[2], cluster[3], cluster[4]];
        let [n0, n1] = start.wrapping_add(turn).to_be_bytes();
        let octets = [0xfd, c0, c1, c2, c3, c4, n0, n1, 0, 0, 0, 0, 0, 0, 0, 0];
        Ipv6Net::new(Ipv6Addr::from(octets), 64).ok()
    };
    let leased = (leased_subnets(state, name).iter()).filter_map(|subnet| match subnet {
        IpNet::V4(_) => None,
        IpNet::V6(subnet) => Some(*subnet),
    });
    let mut candidates = leased.chain((0..=u16::MAX).filter_map(candidate));
    candidates.find(|subnet| !overlaps_any((*subnet).into(), &taken))
}

/// Returns the first usable host address. The address before it is the network address (IPv4) or
/// the subnet-router anycast address (IPv6, RFC 4291).
pub fn first(subnet: IpNet) -> IpAddr {
    match subnet {
        IpNet::V4(subnet) => subnet.hosts().next().unwrap_or(subnet.network()).into(),
        IpNet::V6(subnet) => subnet.hosts().nth(1).unwrap_or(subnet.network()).into(),
    }
}

/// Returns whether both networks have an address in common.
pub fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

fn overlaps_any(subnet: IpNet, others: &[IpNet]) -> bool {
    others.iter().any(|other| overlap(&subnet, other))
}

/// Returns the subnets of the latest lease on a network with this name.
fn leased_subnets<'a>(state: &'a State, name: &str) -> &'a [IpNet] {
    let leases = lease::all(state).filter(|lease| lease.network == name);
    let latest = leases.max_by_key(|lease| lease.released_at);
    latest.map_or(&[], |lease| &lease.subnets)
}

/// Returns the subnets in use. Default routes are ignored, since they overlap everything.
fn taken(state: &State) -> Vec<IpNet> {
    let routes = state
        .nodes
        .values()
        .flat_map(|node| &node.description.host_routes)
        .filter(|route| route.prefix_len() > 0)
        .map(|route| IpNet::V4(*route));
    let networks = state.networks.values();
    routes
        .chain(networks.flat_map(|network| network.reserved_subnets()))
        .collect()
}

/// Returns the cluster's address pools, or otherwise the pools of the first manager that has any.
fn pools(state: &State) -> &[AddressPool] {
    let cluster = state.cluster.as_ref();
    let of_cluster = cluster.map_or([].as_slice(), |cluster| &cluster.settings.address_pools);
    if !of_cluster.is_empty() {
        return of_cluster;
    }
    let mut managers = state
        .nodes
        .values()
        .filter(|node| node.role == Role::Manager);
    let pools = managers.find_map(|node| {
        let pools = node.description.address_pools.as_slice();
        (!pools.is_empty()).then_some(pools)
    });
    pools.unwrap_or_default()
}

fn candidates(state: &State) -> impl Iterator<Item = Ipv4Net> {
    let pools = effective_pools(state).into_iter();
    pools
        .filter_map(|pool| pool.base.subnets(pool.size).ok())
        .flatten()
}

/// Returns the pools that automatic subnets come from: the configured ones, or the defaults.
pub fn effective_pools(state: &State) -> Vec<AddressPool> {
    let configured = pools(state);
    if !configured.is_empty() {
        return configured.to_vec();
    }
    let large = (18..=31u8).map(|second| (Ipv4Addr::new(172, second, 0, 0), 16, 16));
    large
        .chain([(Ipv4Addr::new(10, 64, 0, 0), 10, 24)])
        .filter_map(|(address, prefix, size)| {
            let base = Ipv4Net::new(address, prefix).ok()?;
            Some(AddressPool { base, size })
        })
        .collect()
}
