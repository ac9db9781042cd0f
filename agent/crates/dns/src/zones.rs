//! The DNS zones of this host's networks: one for each network, visible to its containers only. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use ipnet::IpNet;
use wharfie_model::assignment::{AssignedNetwork, TASKS_PREFIX};
use wharfie_model::id::NetworkId;
use wharfie_model::virtual_address::VirtualAddress;

/// The zones of all networks on this host.
#[derive(Debug, Default)]
pub struct Zones(HashMap<NetworkId, Zone>);

/// The names and addresses on one network.
#[derive(Debug)]
struct Zone {
    /// The network's name, in lower case.
    name: String,
    subnets: Vec<IpNet>,
    names: BTreeMap<String, Vec<IpAddr>>,
    /// See [`AssignedNetwork::fallback_names`].
    fallback_names: BTreeSet<String>,
    /// The name of the container or service of each address, for reverse lookups.
    reverse: HashMap<IpAddr, String>,
    /// The containers of each virtual IP that has several replicas.
    replicas: HashMap<IpAddr, Vec<IpAddr>>,
    /// For a virtual IP or a container: the virtual IP of its service, and the other addresses that it is seen under.
    sources: HashMap<IpAddr, (IpAddr, Vec<IpAddr>)>,
}

/// The result of a lookup in the zones of some networks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Lookup<T> {
    Found(T),
    /// The zones are authoritative, and have no such record.
    NotFound,
    /// Another server may have the record.
    NotAuthoritative,
}

impl Zones {
    pub fn new(networks: &[AssignedNetwork]) -> Self {
        Self(
            networks
                .iter()
                .map(|network| (network.id.clone(), Zone::new(network)))
                .collect(),
        )
    }

    /// Looks up a name, given in lowercase and without a trailing dot. The first network that has
    /// the name provides the answer, both for `web` and for `web.shop_default`, which ends in the
    /// network's name.
    pub(super) fn addresses(&self, networks: &[NetworkId], name: &str) -> Lookup<&[IpAddr]> {
        let zones = || networks.iter().filter_map(|id| self.0.get(id));
        let by_qualified_name = || {
            zones().find_map(|zone| {
                let short = name.strip_suffix(zone.name.as_str())?.strip_suffix('.')?;
                zone.names.get(short)
            })
        };
        zones()
            .filter(|zone| zone.names.contains_key(name))
            .min_by_key(|zone| zone.fallback_names.contains(name))
            .and_then(|zone| zone.names.get(name))
            .or_else(by_qualified_name)
            .map_or(Lookup::NotAuthoritative, |addresses| {
                Lookup::Found(addresses)
            })
    }

    /// Returns the containers of a virtual IP on one of these networks, if it has several replicas.
    pub(super) fn replicas(&self, networks: &[NetworkId], address: IpAddr) -> &[IpAddr] {
        let mut zones = networks.iter().filter_map(|id| self.0.get(id));
        (zones.find_map(|zone| zone.replicas.get(&address))).map_or(&[], Vec::as_slice)
    }

    /// Returns the source addresses that a name has besides this address, unless `is_own` accepts their service's virtual IP.
    pub(super) fn sources(
        &self,
        networks: &[NetworkId],
        name: &str,
        address: IpAddr,
        is_own: impl Fn(&IpAddr) -> bool,
    ) -> &[IpAddr] {
        let mut zones = networks.iter().filter_map(|id| self.0.get(id));
        (zones.find_map(|zone| zone.sources.get(&address)))
            .filter(|(service, _)| !is_own(service) && !lists_interfaces(name))
            .map_or(&[], |(_, sources)| sources)
    }

    /// Looks up the name of an address on one of these networks.
    pub(super) fn name(&self, networks: &[NetworkId], address: IpAddr) -> Lookup<String> {
        let zone = (networks.iter())
            .filter_map(|id| self.0.get(id))
            .find(|zone| zone.subnets.iter().any(|subnet| subnet.contains(&address)));
        let Some(zone) = zone else {
            return Lookup::NotAuthoritative;
        };
        // Append the network's name, as Docker does, so that the name resolves back to the same
        // address.
        match zone.reverse.get(&address) {
            Some(name) => Lookup::Found(format!("{name}.{}", zone.name)),
            None => Lookup::NotFound,
        }
    }
}

impl Zone {
    fn new(network: &AssignedNetwork) -> Self {
        let mut reverse: HashMap<IpAddr, String> = HashMap::new();
        for (name, addresses) in &network.names {
            // A name with only one address of a family belongs to one container, not to a service
            // with replicas. Among several names, the longest is the most specific: `shop-web-1`,
            // not `web`.
            let is_only_one = |address: &&IpAddr| {
                let same_family = |other: &&IpAddr| other.is_ipv4() == address.is_ipv4();
                addresses.iter().filter(same_family).count() == 1
            };
            for address in addresses.iter().filter(is_only_one) {
                let longest = reverse.entry(*address).or_default();
                if name.len() > longest.len() && !lists_interfaces(name) {
                    longest.clone_from(name);
                }
            }
        }
        reverse.retain(|_, name| !name.is_empty());
        let mut sources: HashMap<IpAddr, (IpAddr, Vec<IpAddr>)> = HashMap::new();
        for service in &network.virtual_addresses {
            for (address, seen) in further_addresses(service) {
                let (_, all) = sources
                    .entry(address)
                    .or_insert((service.address, Vec::new()));
                all.push(seen);
                let name = reverse.get(&address).cloned();
                reverse.extend(name.map(|name| (seen, name)));
            }
        }
        Self {
            name: network.name.to_lowercase(),
            subnets: (std::iter::once(network.subnet))
                .chain(network.ipv6.map(|ipv6| IpNet::V6(ipv6.subnet)))
                .collect(),
            names: network.names.clone(),
            fallback_names: network.fallback_names.clone(),
            reverse,
            sources,
            replicas: (network.virtual_addresses.iter())
                .filter(|service| !service.replicas.is_empty())
                .map(|service| (service.address, service.replicas.clone()))
                .collect(),
        }
    }
}

/// Pairs a virtual IP with its slot addresses, and then each container with its source address, if that leads to no other
/// replica.
fn further_addresses(service: &VirtualAddress) -> impl Iterator<Item = (IpAddr, IpAddr)> {
    let listed = || service.slots.iter().filter(|slot| slot.is_listed);
    let with_data = listed().filter(|slot| slot.own_backends.is_some());
    let exclusive = (with_data.map(|slot| (&slot.senders, slot.address)))
        .chain([(&service.senders, service.address)])
        .flat_map(|(senders, seen)| senders.iter().map(move |own| (*own, seen)));
    (listed().map(|slot| (service.address, slot.address)))
        .chain(exclusive.filter(|(own, seen)| own != seen))
}

/// Returns whether a name stands for particular containers, and not for a service or a slot.
fn lists_interfaces(name: &str) -> bool {
    name.starts_with(TASKS_PREFIX) || name.split('.').next().is_some_and(is_short_id)
}

/// Returns whether a name is a short container ID. These also resolve, but are not useful to people
/// as the name of an address.
fn is_short_id(name: &str) -> bool {
    name.len() == 12 && name.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
pub(super) mod tests;
