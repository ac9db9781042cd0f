//! Tests the reading of listings. `tests::coexistence` compares it with what the kernel does.

use super::*;

fn of_chain(table: &str, chain: &str, hook: &str, policy: &str, rules: &str) -> Conflicts {
    let listing = format!(
        "table ip first {{\n}}\ntable {table} {{\n\tset s {{\n\t\ttype ifname\n\t}}\n\
         \tchain end {{\n\t\tdrop\n\t}}\n\n\tchain {chain} {{\n\
         \t\ttype filter hook {hook} priority filter; policy {policy};\n{rules}\n\t}}\n}}\n"
    );
    Conflicts {
        tables: parse::nftables(&listing, "wharfie"),
        uplinks: vec!["eth0".to_owned()],
    }
}

#[test]
fn warns_only_of_chains_that_drop_forwarded_packets() {
    let check = |table: &str, chain: &str, hook: &str, policy: &str, expected: &str| {
        let warnings = of_chain(table, chain, hook, policy, "").forwarding(Family::V4);
        assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{table}");
        assert!(
            warnings.iter().all(|it| it.contains(expected)),
            "{warnings:?}"
        );
    };
    let rule = "`nft insert rule inet my forward iifname \"wh-*\" accept`";
    check("inet my", "forward", "forward", "drop", rule);
    check("inet my", "forward", "forward", "accept", "");
    check("inet my", "input", "input", "drop", "");
    check("ip filter", "FORWARD", "forward", "drop", "");
    check("inet wharfie", "forward", "forward", "drop", "");
    check(
        "inet firewalld",
        "filter_FORWARD",
        "forward",
        "drop",
        "firewall-cmd",
    );
}

#[test]
fn a_firewall_that_drops_by_its_last_rule_is_named() {
    let check = |rules: &str, expected: usize| {
        let conflicts = of_chain("inet my", "base", "forward", "accept", rules);
        assert_eq!(conflicts.forwarding(Family::V4).len(), expected, "{rules}");
    };
    check("ct state established accept\ndrop", 1);
    check("reject with icmpx admin-prohibited", 1);
    check("counter log prefix \"a b\" level info drop", 1);
    check("jump end", 1);
    check("ct state invalid drop", 0);
    check("accept\ndrop", 0);
    check("iifname \"wh-*\" accept\ndrop", 1);
    check("iifname \"wh-*\" accept\nct status dnat accept\ndrop", 0);
    check(
        "ip saddr 172.16.0.0/12 accept\nip daddr 172.16.0.0/12 accept\ndrop",
        0,
    );
}

#[test]
fn a_port_that_is_open_to_chosen_clients_is_not_blocked() {
    let check = |rule: &str, ingress: &[u16], is_tunnel_blocked: bool| {
        let conflicts = of_chain("inet my", "base", "input", "drop", rule);
        assert_eq!(
            Vec::from_iter(conflicts.ingress_ports().into_keys()),
            ingress,
            "{rule}"
        );
        let tunnel = conflicts.tunnel(Family::V4, 4789);
        assert_eq!(tunnel.is_some(), is_tunnel_blocked, "{rule}");
    };
    check("ip saddr 10.0.0.0/8 tcp dport 443 accept", &[80], true);
    check("ip saddr 10.0.0.0/8 accept", &[80, 443], false);
    check("iifname \"wg0\" accept", &[80, 443], false);
    check("iifname \"eth*\" accept", &[], false);
    check("iifname \"lo\" accept", &[80, 443], true);
    check("ip saddr . tcp dport @allowed accept", &[], false);
    check("xt match \"unknown\" accept", &[], false);
}

#[test]
fn a_forward_chain_that_drops_one_published_port_is_named() {
    let bound = BoundPort {
        host_ip: [0, 0, 0, 0].into(),
        port: 8000,
        target: 80,
        protocol: Protocol::Tcp,
        source_ranges: Default::default(),
    };
    for (policy, rules, is_named) in [
        ("accept", "tcp dport 80 drop", true),
        ("drop", "tcp dport 443 accept", true),
        ("accept", "tcp dport 8000 drop", false),
        ("accept", "ip saddr 192.0.2.1 tcp dport 80 drop", false),
        (
            "drop",
            "oifname \"wh-*\" accept\niifname \"wh-*\" accept",
            false,
        ),
        // The warning about forwarding covers this one.
        ("drop", "", false),
    ] {
        let conflicts = of_chain("inet my", "base", "forward", policy, rules);
        assert_eq!(
            conflicts.published_port(&bound).is_some(),
            is_named,
            "{rules}"
        );
    }
}

#[test]
fn a_firewall_that_closes_a_published_port_for_ipv6_is_named() {
    let ports = BTreeSet::from([(8080, Protocol::Tcp)]);
    let warning = |rules| of_chain("inet my", "base", "input", "drop", rules).proxied_ports(&ports);
    assert!(warning("tcp dport 22 accept").is_some());
    assert!(warning("tcp dport { 22, 8000-8100 } accept").is_none());
    let legacy = |rules| Conflicts {
        tables: vec![parse::iptables(Family::V6, rules)],
        uplinks: Vec::new(),
    };
    let closed = legacy("-P INPUT DROP\n-A INPUT -p tcp --dport 80 -j ACCEPT");
    assert!(
        closed
            .proxied_ports(&ports)
            .unwrap()
            .contains("`ip6tables-legacy -I INPUT")
    );
    let open =
        legacy("-P INPUT DROP\n-A INPUT -p tcp -m multiport --dports 80,8000:8100 -j ACCEPT");
    assert!(open.proxied_ports(&ports).is_none());
}

/// The listings are those of ufw 0.36.2 and firewalld 1.3.3, with ports 22 and 80 open. firewalld
/// trusts our bridges.
#[test]
fn ufw_and_firewalld_are_understood() {
    let read = |listing: &str| Conflicts {
        tables: parse::nftables(listing, "wharfie"),
        uplinks: vec!["eth0".to_owned()],
    };
    let firewalld = include_str!("firewalld.nft");
    for (listing, command) in [
        (include_str!("ufw.nft"), "`ufw allow 443/tcp`"),
        (firewalld, "`firewall-cmd --permanent --add-port=443/tcp"),
    ] {
        let conflicts = read(listing);
        let blocked = conflicts.ingress_ports();
        assert!(
            blocked.len() == 1 && blocked[&443].contains(command),
            "{blocked:?}"
        );
        assert!(conflicts.tunnel(Family::V4, 4789).is_some(), "{command}");
        assert_eq!(conflicts.forwarding(Family::V4), [""; 0]);
    }
    let untrusted = read(&firewalld.replace("wh-*", "lo"));
    assert_eq!(untrusted.forwarding(Family::V4).len(), 1);
}

#[test]
fn no_part_of_a_rule_causes_a_panic() {
    let rule = "ip saddr != { 1, \"é {\" } tcp dport vmap { 80 : jump base, : } ! -p tcp -j";
    let ends = || (0..=rule.len()).filter(|at| rule.is_char_boundary(*at));
    for (start, end) in ends().flat_map(|start| ends().map(move |end| (start, end))) {
        let part = rule.get(start..end).unwrap_or_default();
        of_chain("inet my", "base", "input", "drop", part).ingress_ports();
        parse::iptables(Family::V4, &format!("-A INPUT {part}"));
    }
}
