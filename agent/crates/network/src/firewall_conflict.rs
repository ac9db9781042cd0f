//! Detects other firewalls on this host that keep clients from containers and domains.
//!
//! ```text
//! nft list ruleset, iptables-legacy -S ─► [`parse`] ─► tables ─► [`trace`] of a packet ─► a sentence
//! ```
//!
//! In nftables a packet must pass every table, so one table can drop what another accepts. In
//! iptables our bridges are accepted automatically (see [`iptables`]). Other
//! tables are never modified. Instead, each sentence gives the command that the administrator can
//! run.
//!
//! A real probe would find nothing: from the host itself, it arrives on the loopback interface, which every
//! firewall accepts.

mod parse;
mod ruleset;
mod trace;

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::container::Protocol;
use wharfie_model::http_route::INGRESS_PORTS;
use wharfie_sys::if_exists;

use self::ruleset::{Hook, Table, Tool};
use self::trace::{Packet, Path};
use super::address::Family;
use super::{BoundPort, iptables, nftables};

/// The tables of other firewalls that filter packets.
#[derive(Clone, Default)]
pub(super) struct Conflicts {
    tables: Vec<Table>,
    /// The interfaces of the default routes, on which clients are assumed to arrive.
    pub(super) uplinks: Vec<String>,
}

impl Conflicts {
    /// Reads the other firewalls. `own` is the name of our tables.
    pub(super) async fn detect(own: &str) -> Self {
        // Omit set elements, since block lists have many thousands of them.
        let listing = nftables::run_query(&["--terse", "--stateless", "list", "ruleset"]).await;
        let mut tables = parse::nftables(&listing, own);
        for table in &mut tables {
            for set in table.port_sets() {
                let query = [
                    "--stateless",
                    "list",
                    "set",
                    &table.family,
                    &table.name,
                    &set,
                ];
                if let Some(ports) = parse::elements(&nftables::run_query(&query).await) {
                    table.fill_port_set(&set, &ports);
                }
            }
        }
        for (family, rules) in iptables::legacy_rules().await {
            tables.push(parse::iptables(family, &rules));
        }
        Self {
            tables,
            uplinks: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Returns a sentence for each chain that drops the packets of containers.
    pub(super) fn forwarding(&self, family: Family) -> Vec<String> {
        let paths = [Path::ToContainer, Path::FromContainer].into_iter();
        let chains = paths.flat_map(|path| self.dropping(family, path));
        let chains = chains.filter(DroppingChain::is_lasting);
        let sentences = BTreeSet::from_iter(chains.map(|chain| chain.forward_warning()));
        sentences.into_iter().collect()
    }

    /// Returns the ports of the HTTP ingress on which clients do not reach containers, each with a sentence.
    pub(super) fn ingress_ports(&self) -> BTreeMap<u16, String> {
        let blocked = |port| {
            let path = Path::ToHost(port, Protocol::Tcp);
            if let Some(chain) = self.dropping(Family::V4, path).next() {
                return Some((port, chain.input_warning(port, Protocol::Tcp)));
            }
            let chain = self.dropping(Family::V4, Path::FromIngress).next()?;
            let commands = chain.trusting_bridges();
            Some((
                port,
                format!(
                    "the host's firewall drops outgoing packets ({chain}), so requests to port {port} do not reach \
                 containers; accept them with {commands}"
                ),
            ))
        };
        INGRESS_PORTS.into_iter().filter_map(blocked).collect()
    }

    /// Returns a sentence if no IPv4 client on another host can reach a port that is published for them.
    pub(super) fn published_port(&self, bound: &BoundPort) -> Option<String> {
        if bound.host_ip.is_ipv6() || bound.host_ip.is_loopback() {
            return None;
        }
        let (port, target, protocol) = (bound.port, bound.target, bound.protocol);
        let path = Path::ToPublished {
            port,
            target,
            protocol,
        };
        let chain = (self.dropping(Family::V4, path)).find(DroppingChain::is_lasting)?;
        let command = match chain.hook {
            // One sentence already covers all ports.
            Hook::Forward if !self.forwarding(Family::V4).is_empty() => return None,
            Hook::Forward => chain.trusting_bridges(),
            hook => format!("`{}`", chain.opening(path.port_at(hook)?, protocol)),
        };
        let protocol = protocol.as_str();
        Some(format!(
            "the host's firewall blocks the published port {port}/{protocol} ({chain}); open it with {command}"
        ))
    }

    /// Returns a sentence if no other node can reach the UDP port of a tunnel.
    pub(super) fn tunnel(&self, family: Family, port: u16) -> Option<String> {
        let chain = self.dropping(family, Path::FromNode(port)).next()?;
        let warning = chain.input_warning(port, Protocol::Udp);
        Some(format!(
            "containers on other nodes are cut off, because {warning}"
        ))
    }

    /// Returns a sentence if IPv6 clients cannot reach one of the ports of the userland proxy.
    pub(super) fn proxied_ports(&self, ports: &BTreeSet<(u16, Protocol)>) -> Option<String> {
        let mut closed = ports.iter().filter_map(|&(port, protocol)| {
            let chain = self
                .dropping(Family::V6, Path::ToHost(port, protocol))
                .next()?;
            Some((chain, port, protocol))
        });
        let (chain, port, protocol) = closed.next()?;
        let others = match closed.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let (command, protocol) = (chain.opening(port, protocol), protocol.as_str());
        Some(format!(
            "the host's firewall drops incoming IPv6 packets ({chain}), so only IPv4 clients may reach the \
             published port {port}/{protocol}{others}; accept the others with `{command}`, or give the network \
             `enable_ipv6: true`"
        ))
    }

    fn dropping(&self, family: Family, path: Path) -> impl Iterator<Item = DroppingChain<'_>> {
        let packet = Packet {
            family,
            path,
            uplinks: &self.uplinks,
        };
        self.tables.iter().filter_map(move |table| {
            let (name, hook) = packet.dropped_by(table)?;
            Some(DroppingChain { table, name, hook })
        })
    }
}

/// Returns whether the host has a global-scope IPv6 address, other than on our bridges. If the addresses cannot be read, it may have one.
pub(super) fn is_reachable_by_ipv6() -> bool {
    // A kernel without IPv6 has no such file.
    let Ok(addresses) = if_exists::text("/proc/thread-self/net/if_inet6") else {
        return true;
    };
    addresses.lines().any(|line| {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        matches!(words[..], [_, _, _, "00", _, name] if !name.starts_with("wh-"))
    })
}

/// The base chain in which a packet is dropped.
struct DroppingChain<'a> {
    table: &'a Table,
    name: &'a str,
    hook: Hook,
}

impl DroppingChain<'_> {
    fn is_iptables_filter(&self) -> bool {
        self.table.name == "filter" && matches!(self.table.tool, Tool::Iptables(_) | Tool::Ufw(_))
    }

    /// Without our chain, iptables is about to get it, or the host has no containers.
    fn is_lasting(&self) -> bool {
        !self.is_iptables_filter() || self.table.names_our_bridges()
    }

    /// Returns the program for this chain. Our commands for ufw and firewalld only change `input` and `forward`.
    fn tool(&self) -> Tool {
        match (self.table.tool, self.hook) {
            (Tool::Firewalld, Hook::Prerouting(_) | Hook::Output) => Tool::Nft,
            (Tool::Ufw(program), Hook::Prerouting(_) | Hook::Output) => Tool::Iptables(program),
            (tool, _) => tool,
        }
    }

    /// Returns the start of an iptables command that inserts a rule.
    fn inserting(&self, program: &str) -> String {
        match self.table.name.as_str() {
            "filter" => format!("{program} -I {}", self.name),
            table => format!("{program} -t {table} -I {}", self.name),
        }
    }

    /// Returns the command that opens a port of the host.
    fn opening(&self, port: u16, protocol: Protocol) -> String {
        let (Table { family, name, .. }, chain) = (self.table, self.name);
        let protocol = protocol.as_str();
        match self.tool() {
            Tool::Firewalld => format!(
                "firewall-cmd --permanent --add-port={port}/{protocol} && firewall-cmd --reload"
            ),
            Tool::Ufw(_) => format!("ufw allow {port}/{protocol}"),
            Tool::Iptables(program) => {
                format!(
                    "{} -p {protocol} --dport {port} -j ACCEPT",
                    self.inserting(program)
                )
            }
            Tool::Nft => {
                format!("nft insert rule {family} {name} {chain} {protocol} dport {port} accept")
            }
        }
    }

    fn input_warning(&self, port: u16, protocol: Protocol) -> String {
        let (command, protocol) = (self.opening(port, protocol), protocol.as_str());
        format!(
            "the host's firewall blocks port {port}/{protocol} ({self}); open it with `{command}`"
        )
    }

    /// Returns the quoted commands that accept the traffic of our bridges.
    fn trusting_bridges(&self) -> String {
        let (Table { family, name, .. }, chain) = (self.table, self.name);
        let [incoming, outgoing] = match self.tool() {
            Tool::Firewalld => [
                "firewall-cmd --permanent --zone=trusted --add-interface=wh-+".to_owned(),
                "firewall-cmd --reload".to_owned(),
            ],
            Tool::Iptables(program) | Tool::Ufw(program) => ["-i", "-o"]
                .map(|option| format!("{} {option} wh-+ -j ACCEPT", self.inserting(program))),
            Tool::Nft => ["iifname", "oifname"].map(|key| {
                format!("nft insert rule {family} {name} {chain} {key} \"wh-*\" accept")
            }),
        };
        match self.hook {
            Hook::Prerouting(_) | Hook::Input => format!("`{incoming}`"),
            Hook::Forward => format!("`{incoming}` and `{outgoing}`"),
            Hook::Output => format!("`{outgoing}`"),
        }
    }

    fn forward_warning(&self) -> String {
        let commands = self.trusting_bridges();
        format!(
            "the host's firewall drops forwarded packets ({self}), so containers may not reach other hosts, and \
             other hosts may not reach published ports; accept them with {commands}"
        )
    }
}

impl std::fmt::Display for DroppingChain<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Table { family, name, .. } = self.table;
        write!(f, "table {family} {name}, chain {}", self.name)
    }
}

#[cfg(test)]
mod tests;
