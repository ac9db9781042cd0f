//! Drops the packets of clients that are outside a published port's source ranges.
//!
//! ```text
//! packet ─► conntrack ─► restricted port? ─► from the host, or from a listed network? ─► redirect or proxy
//! ```
//!
//! The check runs on the node that the client connects to, before any address is translated, and
//! in the same transaction as the redirect. It sees every packet, so a narrower list also ends open
//! connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use wharfie_model::assignment::IngressPort;
use wharfie_model::container::Protocol;
use wharfie_model::sha256::Sha256;
use wharfie_model::source_ranges::SourceRanges;

use super::Firewall;
use super::set::Set;
use crate::address::Family;
use crate::bound_port::{BoundPort, host_addresses};

impl Firewall {
    /// Adds the source ranges of all ports. A host without networks still gets no rules.
    pub(super) fn filter_sources<'a>(
        &mut self,
        bound: impl Iterator<Item = &'a BoundPort>,
        ingress: &[&IngressPort],
    ) {
        if self.is_empty() {
            return;
        }
        // While a port changes hands, a container and a service can both have it.
        let mut ports: BTreeMap<(IpAddr, Protocol, u16), SourceRanges> = BTreeMap::new();
        let mut restrict = |key: (IpAddr, Protocol, u16), ranges: &SourceRanges| {
            let known = ports.entry(key).or_default();
            *known = known.intersection(ranges);
        };
        for port in bound {
            restrict(
                (port.host_ip, port.protocol, port.port),
                &port.source_ranges,
            );
        }
        for port in ingress {
            for address in host_addresses(port.host_ip) {
                restrict((address, port.protocol, port.port), &port.source_ranges);
            }
        }
        for ((address, protocol, port), ranges) in ports {
            let Some(networks) = ranges.networks() else {
                continue;
            };
            let family = Family::of(address);
            let chain = self.add_filter_chain(family, networks);
            let element = format!("{} . {port} : jump {chain}", protocol.as_str());
            if address.is_unspecified() {
                self.add(Set::Restricted(family), element);
            } else {
                let element = format!("{address} . {element}");
                self.add(Set::RestrictedOnAddress(family), element);
            }
        }
    }

    /// Adds a chain that all ports with these networks share, and returns its name.
    fn add_filter_chain(&mut self, family: Family, networks: &[IpNet]) -> String {
        let mut rules = vec![
            "iifname \"lo\" return".to_owned(),
            // The packet is only passing through, to the same port of another machine or container.
            "fib daddr type != local return".to_owned(),
        ];
        // One rule each, because packets can miss an anonymous set: see `round_robin`.
        let own = networks.iter().filter(|it| Family::of(it.addr()) == family);
        rules.extend(own.map(|it| format!("{} saddr {it} return", family.keyword())));
        rules.push("drop".to_owned());
        let digest = Sha256::digest(rules.join("\n"));
        let name = format!("from_{}", hex::encode(&digest[..12]));
        self.chains.insert(name.clone(), rules);
        name
    }
}
