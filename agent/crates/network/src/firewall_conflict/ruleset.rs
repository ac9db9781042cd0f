//! Another firewall's rules, reduced to what decides about a new connection.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
pub(super) struct Table {
    /// `ip`, `ip6` or `inet`.
    pub(super) family: String,
    pub(super) name: String,
    pub(super) tool: Tool,
    pub(super) chains: BTreeMap<String, Chain>,
}

/// The program with which an administrator changes a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    Nft,
    Firewalld,
    /// With the name of the program.
    Iptables(&'static str),
    /// With the name of the iptables program below it.
    Ufw(&'static str),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    /// Set for a base chain that can drop packets at one of the traced hooks.
    pub(super) hook: Option<Hook>,
    pub(super) drops_by_policy: bool,
    pub(super) rules: Vec<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    /// With the chain's priority, which decides what has happened to the packet before.
    Prerouting(i32),
    Input,
    Forward,
    Output,
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) conditions: Vec<Condition>,
    pub(super) verdict: Verdict,
}

#[derive(Clone, Debug)]
pub(super) enum Verdict {
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

/// A field of the packet must have one of the values, or none of them.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) field: Field,
    pub(super) is_negated: bool,
    /// A named set, whose elements are unknown, begins with `@`.
    pub(super) values: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Family,
    Protocol,
    DestinationPort,
    DestinationAddress,
    DestinationType,
    /// The client's address or port.
    Source,
    InputInterface,
    OutputInterface,
    /// The state or status of the connection.
    State,
    Other,
}

impl Table {
    /// Returns the names of the sets that destination ports are compared with.
    pub(super) fn port_sets(&self) -> BTreeSet<String> {
        let ports = self
            .conditions()
            .filter(|it| it.field == Field::DestinationPort);
        (ports.filter_map(|it| Some(it.values.first()?.strip_prefix('@')?.to_owned()))).collect()
    }

    pub(super) fn fill_port_set(&mut self, name: &str, ports: &[String]) {
        let reference = [format!("@{name}")];
        let rules = self.chains.values_mut().flat_map(|it| &mut it.rules);
        for condition in rules.flat_map(|rule| &mut rule.conditions) {
            if condition.field == Field::DestinationPort && condition.values == reference {
                condition.values = ports.to_vec();
            }
        }
    }

    pub(super) fn names_our_bridges(&self) -> bool {
        let mut values = self.conditions().flat_map(|it| &it.values);
        values.any(|value| value.starts_with("wh-"))
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        let rules = self.chains.values().flat_map(|chain| &chain.rules);
        rules.flat_map(|rule| &rule.conditions)
    }
}
