//! Parses the listings of `nft` and `iptables`. Pure. What is not understood becomes [`Field::Other`].
//!
//! The JSON output of `nft` is no alternative: it omits the matches of iptables, which the text translates.

use std::collections::BTreeMap;

use super::ruleset::{Chain, Condition, Field, Hook, Rule, Table, Tool, Verdict};
use crate::address::Family;

/// Parses the output of `nft list ruleset`, without the tables named `own`.
pub(super) fn nftables(listing: &str, own: &str) -> Vec<Table> {
    let tables = listing.split("\n}").filter_map(nft_table);
    let filters = |table: &Table| table.chains.values().any(|chain| chain.hook.is_some());
    tables.filter(|it| it.name != own && filters(it)).collect()
}

/// Parses the output of `nft list set`.
pub(super) fn elements(listing: &str) -> Option<Vec<String>> {
    match listing.split_once("elements = {") {
        Some((_, rest)) => Some(values(rest.split_once('}')?.0)),
        None => listing.contains("\tset ").then(Vec::new),
    }
}

/// Parses the output of `iptables-legacy -S`.
pub(super) fn iptables(family: Family, listing: &str) -> Table {
    let mut chains: BTreeMap<String, Chain> = BTreeMap::new();
    for line in listing.lines() {
        let words = words(line);
        let [option, name, rest @ ..] = &words[..] else {
            continue;
        };
        let chain = chains.entry((*name).to_owned()).or_default();
        match *option {
            "-P" => {
                chain.hook = hook(&name.to_ascii_lowercase(), &[]);
                chain.drops_by_policy = rest == ["DROP"];
            }
            "-A" => chain.rules.extend(iptables_rule(rest)),
            _ => {}
        }
    }
    let (family, program) = match family {
        Family::V4 => ("ip", "iptables-legacy"),
        Family::V6 => ("ip6", "ip6tables-legacy"),
    };
    Table {
        family: family.to_owned(),
        name: "filter".to_owned(),
        tool: iptables_tool(&chains, program),
        chains,
    }
}

fn iptables_tool(chains: &BTreeMap<String, Chain>, program: &'static str) -> Tool {
    // A disabled ufw leaves its outermost chains behind.
    if chains.contains_key("ufw-user-input") || chains.contains_key("ufw6-user-input") {
        Tool::Ufw(program)
    } else {
        Tool::Iptables(program)
    }
}

fn hook(name: &str, options: &[&str]) -> Option<Hook> {
    match name {
        "prerouting" => priority(options).map(Hook::Prerouting),
        "input" => Some(Hook::Input),
        "forward" => Some(Hook::Forward),
        "output" => Some(Hook::Output),
        _ => None,
    }
}

/// Reads `priority -500;`, `priority raw;` or `priority dstnat - 1;`.
fn priority(options: &[&str]) -> Option<i32> {
    let text = options.concat();
    let (text, _) = text.strip_prefix("priority")?.split_once(';')?;
    let (name, offset) = text.split_at(text.find(['+', '-']).unwrap_or(text.len()));
    let base: i32 = match name {
        "raw" => -300,
        "mangle" => -150,
        "dstnat" => -100,
        "filter" | "" => 0,
        "security" => 50,
        number => number.parse().ok()?,
    };
    match offset {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?),
    }
}

fn nft_table(text: &str) -> Option<Table> {
    let header = text.lines().find(|line| line.starts_with("table "))?;
    let [_, family @ ("ip" | "ip6" | "inet"), name, ..] = Vec::from_iter(header.split(' '))[..]
    else {
        return None;
    };
    if text.contains("\n\tflags dormant") {
        return None;
    }
    let chains: BTreeMap<_, _> = text
        .split("\n\tchain ")
        .skip(1)
        .filter_map(nft_chain)
        .collect();
    let is_iptables = matches!(name, "filter" | "raw" | "mangle")
        && ["PREROUTING", "INPUT", "FORWARD", "OUTPUT"]
            .into_iter()
            .any(|it| chains.contains_key(it));
    let tool = match (family, name) {
        (_, "firewalld") => Tool::Firewalld,
        ("ip", _) if is_iptables => iptables_tool(&chains, "iptables"),
        ("ip6", _) if is_iptables => iptables_tool(&chains, "ip6tables"),
        _ => Tool::Nft,
    };
    Some(Table {
        family: family.to_owned(),
        name: name.to_owned(),
        tool,
        chains,
    })
}

fn nft_chain(text: &str) -> Option<(String, Chain)> {
    let (name, body) = text.split_once(" {")?;
    let mut chain = Chain::default();
    for line in body.lines().take_while(|line| *line != "\t}") {
        match &words(line)[..] {
            ["type", kind, "hook", name, rest @ ..] => {
                chain.hook = hook(name, rest).filter(|_| *kind != "nat");
                chain.drops_by_policy = rest.contains(&"drop;");
            }
            words => chain.rules.extend(nft_rules(words)),
        }
    }
    Some((name.to_owned(), chain))
}

/// Returns one rule, or one for each entry of a verdict map.
fn nft_rules(line: &[&str]) -> Vec<Rule> {
    let Some(at) = line.iter().position(|word| *word == "vmap") else {
        return Vec::from_iter(nft_rule(line));
    };
    let (key, map) = (&line[..at], line.get(at + 1).copied().unwrap_or_default());
    if map.starts_with('@') {
        return Vec::from_iter(nft_rule(&[key, &["@", "accept"]].concat()));
    }
    let entries = map.trim_matches(['{', '}']).split(',');
    let rule = |entry: &str| nft_rule(&[key, &words(&entry.replace(" : ", " "))].concat());
    entries.filter_map(rule).collect()
}

/// Returns `None` for a rule without a verdict.
fn nft_rule(line: &[&str]) -> Option<Rule> {
    let (mut conditions, mut words) = (Vec::new(), line);
    let verdict = loop {
        // A header's name implies a condition of its own.
        conditions.extend(match *words.first()? {
            family @ ("ip" | "ip6") => Some(condition(Field::Family, false, family)),
            protocol @ ("tcp" | "udp" | "sctp" | "icmp" | "icmpv6" | "igmp" | "esp" | "ah") => {
                Some(condition(Field::Protocol, false, protocol))
            }
            _ => None,
        });
        let (field, rest) = match words {
            ["accept" | "queue", ..] => break Verdict::Accept,
            ["drop" | "reject", ..] | ["xt", "target", "REJECT" | "\"REJECT\"", ..] => {
                break Verdict::Drop;
            }
            ["return", ..] => break Verdict::Return,
            ["jump", chain, ..] => break Verdict::Jump((*chain).to_owned()),
            ["goto", chain, ..] => break Verdict::Goto((*chain).to_owned()),
            ["counter" | "log" | "meta", rest @ ..]
            | [
                "name" | "prefix" | "level" | "flags" | "group" | "comment",
                _,
                rest @ ..,
            ] => {
                words = rest;
                continue;
            }
            ["nfproto" | "protocol", rest @ ..] => (Field::Family, rest),
            ["l4proto", rest @ ..]
            | ["ip", "protocol", rest @ ..]
            | ["ip6", "nexthdr", rest @ ..] => (Field::Protocol, rest),
            ["iif" | "iifname", rest @ ..] => (Field::InputInterface, rest),
            ["oif" | "oifname", rest @ ..] => (Field::OutputInterface, rest),
            ["ct", "state" | "status", rest @ ..] => (Field::State, rest),
            ["pkttype", rest @ ..] | ["fib", "daddr", "type", rest @ ..] => {
                (Field::DestinationType, rest)
            }
            ["tcp" | "udp" | "sctp" | "th", "dport", rest @ ..] => (Field::DestinationPort, rest),
            ["ip" | "ip6", "daddr", rest @ ..] => (Field::DestinationAddress, rest),
            ["ip" | "ip6" | "ether", "saddr", rest @ ..]
            | ["tcp" | "udp" | "th", "sport", rest @ ..] => (Field::Source, rest),
            _ => (Field::Other, words),
        };
        let (is_negated, [value, rest @ ..]) = (
            rest.first() == Some(&"!="),
            rest.strip_prefix(&["!="]).unwrap_or(rest),
        ) else {
            return None;
        };
        let is_operator = value.starts_with(['&', '!', '<', '>', '=']);
        conditions.push(condition(
            field,
            is_negated,
            if is_operator { "@" } else { value },
        ));
        words = rest;
    };
    // A concatenation may involve the port.
    if line.contains(&".") {
        conditions = vec![condition(Field::DestinationPort, false, "@")];
    }
    Some(Rule {
        conditions,
        verdict,
    })
}

/// Returns `None` for a rule without a target.
fn iptables_rule(mut words: &[&str]) -> Option<Rule> {
    let mut conditions = Vec::new();
    let verdict = loop {
        let is_negated = words.first() == Some(&"!");
        let [option, value, rest @ ..] = words.strip_prefix(&["!"]).unwrap_or(words) else {
            return None;
        };
        let field = match (*option, *value) {
            ("-j", "ACCEPT" | "NFQUEUE") => break Verdict::Accept,
            ("-j", "DROP" | "REJECT") => break Verdict::Drop,
            ("-j", "RETURN") => break Verdict::Return,
            // A target such as `LOG` acts like an empty chain.
            ("-j", chain) => break Verdict::Jump(chain.to_owned()),
            ("-g", chain) => break Verdict::Goto(chain.to_owned()),
            ("-m" | "--comment", _) => None,
            ("-p", _) => Some(Field::Protocol),
            ("--dport" | "--dports", _) => Some(Field::DestinationPort),
            ("-d", _) => Some(Field::DestinationAddress),
            ("--dst-type" | "--pkt-type", _) => Some(Field::DestinationType),
            ("-s" | "--src-range" | "--sport" | "--sports", _) => Some(Field::Source),
            ("-i", _) => Some(Field::InputInterface),
            ("-o", _) => Some(Field::OutputInterface),
            ("--state" | "--ctstate", _) => Some(Field::State),
            _ => Some(Field::Other),
        };
        conditions.extend(field.map(|field| condition(field, is_negated, value)));
        // An unknown option may have no value.
        words = if field == Some(Field::Other) {
            &words[1..]
        } else {
            rest
        };
    };
    Some(Rule {
        conditions,
        verdict,
    })
}

fn condition(field: Field, is_negated: bool, text: &str) -> Condition {
    Condition {
        field,
        is_negated,
        values: values(text),
    }
}

/// Splits `{ 80, 443 }` or `80,443`.
fn values(text: &str) -> Vec<String> {
    let is_padding = |it: char| it.is_whitespace() || "{}\"".contains(it);
    let values = text.split(',');
    values
        .map(|it| it.trim_matches(is_padding).to_owned())
        .collect()
}

/// Splits at the white space outside of quotes and braces.
fn words(line: &str) -> Vec<&str> {
    let (mut is_quoted, mut depth) = (false, 0_usize);
    let words = line.split(|character: char| {
        match character {
            '"' => is_quoted = !is_quoted,
            '{' if !is_quoted => depth += 1,
            '}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        character.is_whitespace() && !is_quoted && depth == 0
    });
    words.filter(|word| !word.is_empty()).collect()
}
