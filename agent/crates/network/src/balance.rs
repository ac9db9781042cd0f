//! Rules that load-balance the virtual addresses of services, in each client container's namespace.
//! Does no I/O.
//!
//! The client's own namespace picks one of the service's containers on the first packet of a
//! connection, and conntrack remembers the choice. No other host has to respond for the virtual
//! address. In turn, the server's namespace replaces the client's address with [the one that its name resolves
//! to](wharfie_model::virtual_address). On the wire, both addresses are real.
//!
//! ```text
//! client ── connect 10.1.0.9 ──► output: 10.1.0.9 → one of {10.1.0.2, 10.1.0.3} ──► eth0
//! server ◄── from 10.1.0.8 ──── input:  10.1.0.4 → 10.1.0.8 ◄──────────────────── eth0
//! ```
//!
//! The same applies to packets that the container forwards for others, as a VPN gateway or a nested
//! container engine does.
//!
//! IPv4 and IPv6 each have a table, which exists only while it has services. A service with one
//! container is a single rule. Any other service has a chain with one rule per container: with
//! three containers, the first takes one in three connections, the second takes one in two of the
//! rest, and the last takes all that remain.
//!
//! A connection stays with its container even when that container no longer gets new ones because
//! it is about to stop or is briefly unhealthy. UDP has no connections, so its flows move to
//! another container immediately. Entries that point to a container that is no longer running are
//! deleted, so the client gets a reset instead of waiting.
//!
//! A service has a virtual address even with one replica, because clients such as nginx resolve a name only once.
//! Nothing here needs IPVS.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::virtual_address::VirtualAddress;
use wharfie_sys::nfnetlink::BatchMessage;
use wharfie_sys::nft_batch::{Hook, Rule, Table};

use super::address::Family;
use super::conntrack::Flow;

/// The chain that sends a connection's first packet to its service's chain.
const SERVICES: &str = "services";
/// The chain that sends the container's own connections to [`SERVICES`].
const BALANCE: &str = "balance";
/// The chain that does the same for connections that the container forwards.
const FORWARDED: &str = "forwarded";
/// The hairpin chain. A container that is redirected to itself would drop packets from its own
/// address.
const HAIRPIN: &str = "hairpin";
/// The chain that refuses connections to services without a container.
const REFUSE: &str = "refuse";
/// The chain that translates the addresses of clients.
const SOURCES: &str = "sources";

/// The base chains with their types, hooks and priorities.
const BASE_CHAINS: [(&str, &str, i32, i32); 5] = [
    (BALANCE, "nat", libc::NF_INET_LOCAL_OUT, -100),
    (FORWARDED, "nat", libc::NF_INET_PRE_ROUTING, -100),
    (HAIRPIN, "nat", libc::NF_INET_POST_ROUTING, 100),
    (REFUSE, "filter", libc::NF_INET_LOCAL_OUT, 0),
    (SOURCES, "nat", libc::NF_INET_LOCAL_IN, 100),
];

/// The containers behind each virtual address.
type Services = BTreeMap<IpAddr, Vec<IpAddr>>;
/// The address under which each container of another service is seen.
type Sources = BTreeMap<IpAddr, IpAddr>;

/// The balancing in a container's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Balanced {
    /// The services, each with the containers that get new connections.
    services: Services,
    sources: Sources,
    /// Running containers that only keep their existing connections.
    leaving: BTreeSet<IpAddr>,
}

/// Addresses whose conntrack entries must be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StaleTargets {
    /// Virtual addresses, each with a container that it no longer leads to. Their UDP flows are deleted, but the container
    /// may still have TCP connections.
    pub(super) udp: BTreeSet<(IpAddr, IpAddr)>,
    /// Addresses that no container has, because the container exited or the address is virtual.
    pub(super) all: BTreeSet<IpAddr>,
    /// The virtual addresses of the containers in the other two sets.
    pub(super) moved: BTreeSet<IpAddr>,
}

impl StaleTargets {
    pub(super) fn is_withdrawn(&self, flow: &Flow) -> bool {
        // A flow that the other container has begun also carries this container's packets to it.
        self.udp
            .contains(&(flow.destination.ip(), flow.reply_source.ip()))
            || self
                .udp
                .contains(&(flow.reply_destination.ip(), flow.source.ip()))
            || self.has_needless_port(flow)
    }

    pub(super) fn is_gone(&self, flow: &Flow) -> bool {
        let has_translated_source = flow.source.ip() != flow.reply_destination.ip();
        self.all.contains(&flow.reply_source.ip())
            || has_translated_source && self.all.contains(&flow.source.ip())
            || self.has_needless_port(flow)
    }

    /// While two containers send from one address and port, the kernel gives one of them another port. Peers that gossip
    /// would keep that flow alive after the first container has left.
    fn has_needless_port(&self, flow: &Flow) -> bool {
        let ends = [flow.destination.ip(), flow.reply_destination.ip()];
        flow.is_udp
            && flow.source.port() != flow.reply_destination.port()
            && ends.iter().any(|end| self.moved.contains(end))
    }
}

impl Balanced {
    /// Returns `true` only if [`Self::next`] would change nothing. It is much cheaper, and each assignment asks for
    /// every container.
    pub(super) fn is_current(&self, networks: &[&AssignedNetwork], own: &[IpAddr]) -> bool {
        let wanted = BTreeMap::from_iter(wanted(networks, own));
        let known = self.services.iter();
        self.leaving.is_empty()
            && known
                .map(|(address, all)| (*address, Cow::from(all)))
                .eq(wanted)
            && self.sources == sources(networks, own)
    }

    /// Returns the balancing for these networks, and the flows that must be deleted.
    pub(super) fn next(
        &self,
        networks: &[&AssignedNetwork],
        own: &[IpAddr],
    ) -> (Self, StaleTargets) {
        let services: Services = (wanted(networks, own))
            .map(|(address, backends)| (address, backends.into_owned()))
            .collect();
        let (old_backends, backends) = (backends(&self.services), backends(&services));
        let before = old_backends.union(&self.leaving).copied();
        // Every running container has names, even one that gets no new connections.
        let is_running = |target: &IpAddr| {
            let mut names = networks.iter().flat_map(|network| network.names.values());
            names.any(|addresses| addresses.contains(target))
        };
        let (leaving, gone): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) = before
            .filter(|target| !backends.contains(target))
            .partition(is_running);
        // A flow that began while a virtual address had no rule is not translated, and its own packets keep it alive.
        let appeared = (services.keys().copied())
            .filter(|address| !self.services.contains_key(address))
            .filter(|address| !backends.contains(address) && !leaving.contains(address));
        // Check each virtual address separately, because a replaced container's address still
        // routes to its successor.
        let changed = (self.services.iter()).filter(|(key, it)| services.get(key) != Some(it));
        let withdrawn = changed.flat_map(|(address, before)| {
            let after: BTreeSet<&IpAddr> = services.get(address).into_iter().flatten().collect();
            let left = before.iter().filter(move |target| !after.contains(target));
            left.map(|target| (*address, *target))
        });
        let sources = sources(networks, own);
        let renamed = (self.sources.iter())
            .filter(|(sender, seen)| sources.get(sender).is_some_and(|now| now != *seen))
            .map(|(sender, seen)| (*seen, *sender));
        let udp: BTreeSet<_> = (withdrawn.chain(renamed))
            .filter(|(_, target)| !gone.contains(target))
            .collect();
        let of_gone = gone.iter().filter_map(|it| self.sources.get(it));
        let stale = StaleTargets {
            moved: (udp
                .iter()
                .map(|(address, _)| address)
                .chain(of_gone)
                .copied())
            .collect(),
            udp,
            all: gone.into_iter().chain(appeared).collect(),
        };
        (
            Self {
                services,
                sources,
                leaving,
            },
            stale,
        )
    }

    /// Returns the transaction that changes the rules of `self` into the rules of `next`. It is
    /// empty if they are the same.
    pub(super) fn messages(&self, next: &Self) -> Vec<BatchMessage> {
        let of_family = |family: Family| {
            let (before, after) = (self.of_family(family), next.of_family(family));
            let mut messages = change_table(family, &before.services, &after.services);
            if !after.services.is_empty() {
                messages.extend(change_sources(
                    table(family),
                    &before.sources,
                    &after.sources,
                ));
            }
            messages
        };
        [of_family(Family::V4), of_family(Family::V6)].concat()
    }

    fn of_family(&self, family: Family) -> Self {
        let mut rules = self.clone();
        rules.services.retain(|it, _| Family::of(*it) == family);
        rules.sources.retain(|it, _| Family::of(*it) == family);
        rules
    }
}

/// Returns the virtual addresses that a container balances, each with its backends. The container's `own` addresses are
/// never redirected, because the address of a container that is being replaced may have become the virtual address.
fn wanted<'a>(
    networks: &'a [&AssignedNetwork],
    own: &'a [IpAddr],
) -> impl Iterator<Item = (IpAddr, Cow<'a, [IpAddr]>)> {
    (networks.iter())
        .flat_map(|network| &network.virtual_addresses)
        .filter(|service| !service.direct_clients.iter().any(|it| own.contains(it)))
        .flat_map(VirtualAddress::frontends)
        .filter(|(address, _)| !own.contains(address))
}

/// Returns the addresses that a container sees instead of its clients'. Replicas know each other by their own addresses.
fn sources(networks: &[&AssignedNetwork], own: &[IpAddr]) -> Sources {
    let is_own = |service: &VirtualAddress| {
        let senders = service.sources().map(|(sender, _)| sender);
        (senders.chain(service.replicas.iter().copied())).any(|it| own.contains(&it))
    };
    (networks.iter())
        .flat_map(|network| &network.virtual_addresses)
        .filter(|service| !is_own(service))
        .flat_map(VirtualAddress::sources)
        .filter(|(sender, seen)| sender != seen)
        .collect()
}

fn table(family: Family) -> Table {
    let family = match family {
        Family::V4 => libc::NFPROTO_IPV4,
        Family::V6 => libc::NFPROTO_IPV6,
    };
    Table {
        name: "wharfie",
        family,
    }
}

/// Updates the chain [`SOURCES`]. As long as clients only appear, their rules are appended.
fn change_sources(table: Table, before: &Sources, after: &Sources) -> Vec<BatchMessage> {
    let only_adds = (before.iter()).all(|(sender, seen)| after.get(sender) == Some(seen));
    let added = (after.iter()).filter(|(sender, _)| !only_adds || !before.contains_key(sender));
    let rules = added.map(|(sender, seen)| Rule::default().source_is(*sender).snat(*seen));
    let flush = (!only_adds).then(|| table.flush_chain(SOURCES));
    (flush
        .into_iter()
        .chain(rules.map(|rule| table.append(SOURCES, rule))))
    .collect()
}

fn backends(services: &Services) -> BTreeSet<IpAddr> {
    services.values().flatten().copied().collect()
}

/// Updates one table. Chains that remain are refilled in place, including chains left by an earlier
/// agent process. If a table were replaced while a packet passes through its hooks, the packet
/// might hit the old chains without their rules and then the new chains before they have theirs.
/// The connection would then go to the virtual address itself, where no container responds.
fn change_table(family: Family, before: &Services, after: &Services) -> Vec<BatchMessage> {
    // The code of "port unreachable" is from RFC 792 and RFC 4443.
    let port_unreachable = match family {
        Family::V4 => 3,
        Family::V6 => 4,
    };
    let table = table(family);
    if before == after {
        return Vec::new();
    }
    if after.is_empty() {
        return vec![table.add(), table.delete()];
    }
    // While a stack starts or scales up, services and backends only appear. The rules of new services are appended, since
    // no two match the same address.
    let only_adds = before.iter().all(|(address, old)| {
        (after.get(address)).is_some_and(|new| new == old || added_backends(old, new).is_some())
    });
    let mut messages = if before.is_empty() {
        empty_table(table)
    } else if only_adds {
        Vec::new()
    } else {
        vec![table.flush_chain(SERVICES), table.flush_chain(REFUSE)]
    };
    for (address, backends) in after {
        let old = before.get(address);
        if backends.len() > 1 && old != Some(backends) {
            let old = old.map_or(&[][..], Vec::as_slice);
            messages.extend(change_chain(table, &chain_of(*address), old, backends));
        }
        if only_adds && old.is_some() {
            continue;
        }
        let matching = Rule::default().destination_is(*address);
        match backends[..] {
            [] => {
                let tcp = matching.clone().protocol_is(libc::IPPROTO_TCP);
                messages.push(table.append(REFUSE, tcp.reject_with_reset()));
                messages.push(table.append(REFUSE, matching.reject_with_icmp(port_unreachable)));
            }
            [only] => messages.push(table.append(SERVICES, matching.dnat(only))),
            _ => messages.push(table.append(SERVICES, matching.goto(&chain_of(*address)))),
        }
    }
    let has_chain = |services: &Services, address: &IpAddr| {
        services.get(address).is_some_and(|all| all.len() > 1)
    };
    let removed =
        (before.keys()).filter(|address| has_chain(before, address) && !has_chain(after, address));
    messages.extend(removed.map(|address| table.delete_chain(&chain_of(*address))));
    messages
}

/// Builds the table with its base chains and no services.
fn empty_table(table: Table) -> Vec<BatchMessage> {
    let mut messages = vec![table.add(), table.flush()];
    for (chain, kind, number, priority) in BASE_CHAINS {
        let hook = Hook {
            kind,
            number,
            priority,
        };
        messages.push(table.add_chain(chain, Some(hook)));
    }
    messages.push(table.add_chain(SERVICES, None));
    for chain in [BALANCE, FORWARDED] {
        messages.push(table.append(chain, Rule::default().goto(SERVICES)));
    }
    let to_itself = Rule::default().has_dnat().leaves_by_loopback();
    messages.push(table.append(HAIRPIN, to_itself.masquerade()));
    messages
}

/// Returns the new backends of a service, or `None` unless it had a chain and keeps all of its backends.
fn added_backends(old: &[IpAddr], new: &[IpAddr]) -> Option<Vec<IpAddr>> {
    let known: BTreeSet<&IpAddr> = old.iter().collect();
    let added = Vec::from_iter(new.iter().filter(|it| !known.contains(it)).copied());
    (old.len() > 1 && old.len() + added.len() == new.len()).then_some(added)
}

/// Updates the chain of a service. New backends go to its head, where they leave the shares of the later rules correct.
fn change_chain(table: Table, chain: &str, old: &[IpAddr], new: &[IpAddr]) -> Vec<BatchMessage> {
    let Some(added) = added_backends(old, new) else {
        return round_robin(table, chain, new);
    };
    ((old.len() as u32 + 1..).zip(added))
        .map(|(count, backend)| table.insert(chain, Rule::default().one_in(count).dnat(backend)))
        .collect()
}

/// Builds a chain that picks the backends round-robin, starting with the first.
fn round_robin(table: Table, chain: &str, backends: &[IpAddr]) -> Vec<BatchMessage> {
    let mut messages = vec![table.add_chain(chain, None), table.flush_chain(chain)];
    for (left, backend) in (1..=backends.len() as u32).rev().zip(backends) {
        let share = match left {
            1 => Rule::default(),
            _ => Rule::default().one_in(left),
        };
        messages.push(table.append(chain, share.dnat(*backend)));
    }
    messages
}

fn chain_of(address: IpAddr) -> String {
    format!("to_{}", address.to_string().replace(['.', ':'], "_"))
}

#[cfg(test)]
mod tests;
