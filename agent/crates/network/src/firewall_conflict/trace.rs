//! Follows the first packet of a connection through a table. Pure.
//!
//! | the rule applies | `drop` | `accept`, `return`, `jump` |
//! |---|---|---|
//! | always | taken | taken |
//! | possibly | skipped | taken |
//! | to some clients | skipped | taken if a rule on the way names the port |
//!
//! So a doubt never causes an alarm. A port that is open only to chosen clients counts as open, but an
//! exception for all traffic of an office or a VPN opens nothing.

use std::cmp::Ordering;

use wharfie_model::container::Protocol;

use super::ruleset::{Condition, Field, Hook, Table, Verdict};
use crate::address::Family;
use crate::forwarding::is_of_containers;

/// The kernel's limit on nested jumps between chains.
const MAX_JUMPS: usize = 16;

/// The priorities in `prerouting` at which a packet gets its connection state, and its new destination.
const CONNTRACK_PRIORITY: i32 = -200;
const DNAT_PRIORITY: i32 = -100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    pub(super) family: Family,
    pub(super) path: Path,
    pub(super) uplinks: &'a [String],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    /// From any client to a listener on the host.
    ToHost(u16, Protocol),
    /// From another node to a UDP port of the host.
    FromNode(u16),
    /// From any client to some published port.
    ToContainer,
    /// From a chosen client to this published port. Administrators restrict
    /// such ports on purpose, so a port counts as open if any client may reach it.
    ToPublished {
        port: u16,
        target: u16,
        protocol: Protocol,
    },
    FromContainer,
    /// From the HTTP ingress to some port of a container.
    FromIngress,
}

impl Path {
    fn passes(self, hook: Hook) -> bool {
        match self {
            Self::ToHost(..) | Self::FromNode(_) => {
                matches!(hook, Hook::Prerouting(_) | Hook::Input)
            }
            Self::ToContainer => hook == Hook::Forward,
            Self::ToPublished { .. } | Self::FromContainer => {
                matches!(hook, Hook::Prerouting(_) | Hook::Forward)
            }
            Self::FromIngress => hook == Hook::Output,
        }
    }

    /// Returns the destination port that a chain sees, if it is known.
    pub(super) fn port_at(self, hook: Hook) -> Option<u16> {
        match (self, hook) {
            (Self::ToHost(port, _) | Self::FromNode(port), _) => Some(port),
            (Self::ToPublished { port, target, .. }, Hook::Prerouting(priority)) => {
                match priority.cmp(&DNAT_PRIORITY) {
                    Ordering::Less => Some(port),
                    Ordering::Equal => None,
                    Ordering::Greater => Some(target),
                }
            }
            (Self::ToPublished { target, .. }, Hook::Forward) => Some(target),
            _ => None,
        }
    }

    fn protocol(self) -> Option<Protocol> {
        match self {
            Self::ToHost(_, protocol) | Self::ToPublished { protocol, .. } => Some(protocol),
            Self::FromNode(_) => Some(Protocol::Udp),
            Self::FromIngress => Some(Protocol::Tcp),
            Self::ToContainer | Self::FromContainer => None,
        }
    }
}

/// How likely a condition holds. A rule is as likely as its least likely condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Never,
    SomeClients,
    Possibly,
    Always,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Accepted,
    Dropped,
}

/// What the rules that lead to a chain have required.
#[derive(Clone, Copy, Debug, Default)]
struct Way {
    jumps: usize,
    is_for_some_clients: bool,
    names_port: bool,
}

impl Packet<'_> {
    /// Returns a base chain of the table that drops the packet.
    pub(super) fn dropped_by<'t>(&self, table: &'t Table) -> Option<(&'t str, Hook)> {
        if table.family != "inet" && !self.is_family(&table.family) {
            return None;
        }
        table.chains.iter().find_map(|(name, chain)| {
            let hook = chain.hook.filter(|hook| self.path.passes(*hook))?;
            let is_dropped = match self.follow(table, hook, name, Way::default()) {
                Some(fate) => fate == Fate::Dropped,
                None => chain.drops_by_policy,
            };
            is_dropped.then_some((name.as_str(), hook))
        })
    }

    /// Returns `None` if the chain returns without a decision.
    fn follow(&self, table: &Table, hook: Hook, chain: &str, before: Way) -> Option<Fate> {
        let chain = table
            .chains
            .get(chain)
            .filter(|_| before.jumps < MAX_JUMPS)?;
        for rule in &chain.rules {
            let matches = rule.conditions.iter().map(|it| self.matches(hook, it));
            let applies = matches.min().unwrap_or(Match::Always);
            let is_port = |it: &Condition| it.field == Field::DestinationPort && !it.is_negated;
            let way = Way {
                jumps: before.jumps + 1,
                is_for_some_clients: before.is_for_some_clients || applies == Match::SomeClients,
                names_port: before.names_port || rule.conditions.iter().any(is_port),
            };
            let counts = !way.is_for_some_clients || way.names_port;
            let is_certain = applies == Match::Always;
            match &rule.verdict {
                _ if applies == Match::Never => {}
                Verdict::Accept if counts => return Some(Fate::Accepted),
                Verdict::Return if counts || is_certain => return None,
                Verdict::Drop if is_certain => return Some(Fate::Dropped),
                Verdict::Accept | Verdict::Return | Verdict::Drop => {}
                Verdict::Goto(next) if is_certain => return self.follow(table, hook, next, way),
                Verdict::Jump(next) | Verdict::Goto(next) => {
                    match self.follow(table, hook, next, way) {
                        Some(fate) if is_certain || fate == Fate::Accepted => return Some(fate),
                        Some(_) | None => {}
                    }
                }
            }
        }
        None
    }

    fn matches(&self, hook: Hook, condition: &Condition) -> Match {
        let values = condition.values.iter();
        let best = values
            .map(|value| self.has(hook, condition.field, value))
            .max();
        match (best.unwrap_or(Match::Never), condition.is_negated) {
            (Match::Never, true) => Match::Always,
            (Match::Always, true) => Match::Never,
            // The exception is for the others.
            (Match::SomeClients, true) => Match::Possibly,
            (best, _) => best,
        }
    }

    fn has(&self, hook: Hook, field: Field, value: &str) -> Match {
        let is = |names: &[&str]| names.iter().any(|it| it.eq_ignore_ascii_case(value));
        let is_special = ["127.", "224.", "239.", "255.", "::1", "fe80:", "ff0"]
            .iter()
            .any(|prefix| value.starts_with(prefix));
        let is_untracked =
            matches!(hook, Hook::Prerouting(priority) if priority <= CONNTRACK_PRIORITY);
        let holds = match (field, self.path) {
            (Field::Source | Field::DestinationAddress, _) if is_special => Some(false),
            (Field::Source, Path::ToHost(..) | Path::ToContainer) => return Match::SomeClients,
            _ if value.starts_with('@') => None,
            (Field::Source | Field::DestinationAddress | Field::Other, _) => None,
            (Field::Family, _) => Some(self.is_family(value)),
            (Field::Protocol, path) => match path.protocol() {
                Some(Protocol::Tcp) => Some(is(&["tcp", "6"])),
                Some(Protocol::Udp) => Some(is(&["udp", "17"])),
                None => (!is(&["tcp", "6"])).then_some(false),
            },
            (Field::DestinationPort, path) => path
                .port_at(hook)
                .and_then(|port| includes_port(value, port)),
            // These depend on whether the destination has been translated yet.
            (Field::DestinationType, Path::ToPublished { .. }) if is(&["local", "unicast"]) => None,
            (Field::State, Path::ToPublished { .. }) if is(&["dnat"]) => None,
            (Field::State, _) if is_untracked => None,
            (Field::DestinationType, Path::ToHost(..) | Path::FromNode(_)) => {
                Some(is(&["local", "host", "unicast"]))
            }
            (Field::DestinationType, _) => Some(is(&["host", "unicast"])),
            (Field::State, path) => {
                Some(is(&["new"]) || path == Path::ToContainer && is(&["dnat"]))
            }
            (Field::InputInterface, Path::FromContainer)
            | (
                Field::OutputInterface,
                Path::ToContainer | Path::ToPublished { .. } | Path::FromIngress,
            ) => Some(value.starts_with("wh-") || includes_interface(value, "wh-")),
            (Field::InputInterface | Field::OutputInterface, _) => return self.has_uplink(value),
        };
        match holds {
            Some(true) => Match::Always,
            Some(false) => Match::Never,
            None => Match::Possibly,
        }
    }

    fn has_uplink(&self, pattern: &str) -> Match {
        match self.path {
            _ if pattern == "lo" || is_of_containers(pattern) => Match::Never,
            // Nodes often share a private network.
            Path::FromNode(_)
            | Path::FromContainer
            | Path::ToPublished { .. }
            | Path::FromIngress => Match::Possibly,
            // Without a default route, clients may arrive on any interface.
            _ if self.uplinks.is_empty() => Match::Possibly,
            _ if (self.uplinks.iter()).any(|it| includes_interface(pattern, it)) => Match::Always,
            Path::ToHost(..) | Path::ToContainer => Match::SomeClients,
        }
    }

    fn is_family(&self, name: &str) -> bool {
        match self.family {
            Family::V4 => matches!(name, "ip" | "ipv4"),
            Family::V6 => matches!(name, "ip6" | "ipv6"),
        }
    }
}

/// Reads `80`, `80-90` or `80:90`. Returns `None` for anything else.
fn includes_port(range: &str, port: u16) -> Option<bool> {
    let (first, last) = range.split_once(['-', ':']).unwrap_or((range, range));
    Some((first.parse().ok()?..=last.parse().ok()?).contains(&port))
}

fn includes_interface(pattern: &str, name: &str) -> bool {
    (pattern.strip_suffix(['*', '+'])).map_or(pattern == name, |prefix| name.starts_with(prefix))
}
