//! Checks the rules for given services, as `nft` lists them in a namespace of the test.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::NetworkId;
use wharfie_model::virtual_address::VirtualAddress;
use wharfie_sys::nfnetlink::{open, transact};
use wharfie_sys::nft_batch::SUBSYSTEM;

use super::{Balanced, Flow, StaleTargets};

type Services<'a> = &'a [(&'a str, &'a [&'a str])];

fn network(services: Services<'_>) -> AssignedNetwork {
    AssignedNetwork {
        parent: None,
        overlay: None,
        id: NetworkId::new("front"),
        name: "front".to_owned(),
        subnet: "10.1.0.0/24".parse().unwrap(),
        gateway: [10, 1, 0, 1].into(),
        ipv6: None,
        internal: false,
        mtu: None,
        bridge_name: None,
        inter_container: true,
        masquerade: true,
        names: Default::default(),
        fallback_names: Default::default(),
        queues: Vec::new(),
        virtual_addresses: services
            .iter()
            .map(|(address, backends)| {
                let backends = Vec::from_iter(backends.iter().map(|it| it.parse().unwrap()));
                VirtualAddress {
                    senders: backends.iter().take(1).copied().collect(),
                    ..VirtualAddress::new("", address.parse().unwrap(), backends)
                }
            })
            .collect(),
    }
}

fn balanced(services: Services<'_>) -> Balanced {
    Balanced::default().next(&[&network(services)], &[]).0
}

/// Applies each change in a new namespace. Returns its chains with their rules, one per line and in
/// order.
fn after(changes: &[(Services<'_>, Services<'_>)]) -> Vec<String> {
    let list = || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        for (from, to) in changes {
            let messages = balanced(from).messages(&balanced(to));
            transact(&open().unwrap(), SUBSYSTEM, &messages).unwrap();
        }
        Command::new("nft").arg("list ruleset").output().unwrap()
    };
    let listed = std::thread::scope(|scope| scope.spawn(list).join().unwrap());
    let text = String::from_utf8(listed.stdout).unwrap();
    let one_line = |chain: &str| {
        let lines = chain.lines().map(str::trim);
        let rules = lines.take_while(|line| *line != "}");
        let rules: Vec<&str> = rules.filter(|line| !line.starts_with("type ")).collect();
        rules.join("; ").replace(" {;", ":").replace(" {", ":")
    };
    let mut chains: Vec<String> = text.split("\tchain ").skip(1).map(one_line).collect();
    chains.sort();
    chains
}

const BALANCE: &str = "balance: goto services";
const FORWARDED: &str = "forwarded: goto services";
const HAIRPIN: &str = "hairpin: ct status dnat oif \"lo\" masquerade";

#[test]
fn without_virtual_addresses_there_are_no_rules() {
    assert!(balanced(&[]).messages(&balanced(&[])).is_empty());
    let services: Services<'_> = &[("10.1.0.9", &["10.1.0.2"]), ("fd00:1::9", &[])];
    assert!(after(&[(&[], services), (services, &[])]).is_empty());
}

#[test]
fn connections_are_distributed_round_robin() {
    let services: Services<'_> = &[
        ("10.1.0.9", &["10.1.0.2", "10.1.0.3", "10.1.0.4"]),
        ("10.1.0.10", &["10.1.0.5"]),
    ];
    assert_eq!(
        after(&[(&[], services)]),
        [
            BALANCE,
            FORWARDED,
            HAIRPIN,
            "refuse:",
            "services: ip daddr 10.1.0.9 goto to_10_1_0_9; ip daddr 10.1.0.10 dnat to 10.1.0.5",
            "sources: ip saddr 10.1.0.2 snat to 10.1.0.9; ip saddr 10.1.0.5 snat to 10.1.0.10",
            "to_10_1_0_9: numgen inc mod 3 0 dnat to 10.1.0.2; numgen inc mod 2 0 dnat to 10.1.0.3; dnat to 10.1.0.4",
        ]
    );
}

#[test]
fn a_service_without_backends_refuses() {
    let chains = after(&[(&[], &[("10.1.0.9", &[])])]);
    let refuse = "refuse: ip daddr 10.1.0.9 reject with tcp reset; ip daddr 10.1.0.9 reject";
    assert_eq!(
        chains,
        [BALANCE, FORWARDED, HAIRPIN, refuse, "services:", "sources:"]
    );
}

/// Checks the last octets of the addresses whose flows are deleted (UDP only, and all), given the
/// running containers and the ones that service 10.1.0.9 routes to.
#[track_caller]
fn check_stale(balanced: &mut Balanced, running: &[u8], backends: &[u8], expected: (&[u8], &[u8])) {
    let address = |last: &u8| IpAddr::from([10, 1, 0, *last]);
    let mut network = network(&[("10.1.0.9", &[])]);
    network.names = [("web".to_owned(), running.iter().map(address).collect())].into();
    network.virtual_addresses[0].backends = backends.iter().map(address).collect();
    let (next, stale) = balanced.next(&[&network], &[]);
    *balanced = next;
    let addresses = |expected: &[u8]| expected.iter().map(address).collect();
    let expected = StaleTargets {
        udp: (expected.0.iter().map(|it| (address(&9), address(it)))).collect(),
        all: addresses(expected.1),
        moved: stale.moved.clone(),
    };
    assert_eq!(stale, expected, "{running:?} {backends:?}");
}

#[test]
fn connections_stay_with_a_container_until_it_has_ended() {
    let mut balanced = Balanced::default();
    check_stale(&mut balanced, &[2, 3], &[2, 3], (&[], &[9]));
    check_stale(&mut balanced, &[2, 3], &[3], (&[2], &[]));
    check_stale(&mut balanced, &[2, 3, 4], &[3, 4], (&[], &[]));
    check_stale(&mut balanced, &[3, 4], &[3, 4], (&[], &[2]));
    check_stale(&mut balanced, &[3, 4], &[3, 4], (&[], &[]));
    // It crashes; then a container is briefly unhealthy.
    check_stale(&mut balanced, &[4], &[4], (&[], &[3]));
    check_stale(&mut balanced, &[4], &[], (&[4], &[]));
    check_stale(&mut balanced, &[4], &[4], (&[], &[]));
}

#[test]
fn udp_flows_leave_a_container_reachable_only_through_its_former_address() {
    let former = ("10.1.0.7", &["10.1.0.2"][..]);
    let before = balanced(&[("10.1.0.9", &["10.1.0.2", "10.1.0.3"]), former]);
    let after = network(&[("10.1.0.9", &["10.1.0.3"]), former]);
    let (_, stale) = before.next(&[&after], &[]);
    assert_eq!(
        stale.udp,
        [([10, 1, 0, 9].into(), [10, 1, 0, 2].into())].into()
    );
    assert!(stale.all.is_empty());
}

#[test]
fn gossip_gets_its_port_back_after_a_peer_has_been_replaced() {
    let before = balanced(&[("10.1.0.9", &["10.1.0.2"]), ("10.1.0.8", &["10.1.0.5"])]);
    let after = network(&[("10.1.0.9", &["10.1.0.3"]), ("10.1.0.8", &["10.1.0.5"])]);
    let (_, stale) = before.next(&[&after], &[]);
    let is_deleted = |source: &str, seen: &str, is_udp| {
        let own = "10.1.0.7:7946".parse().unwrap();
        stale.is_gone(&Flow {
            source: source.parse().unwrap(),
            destination: own,
            reply_source: own,
            reply_destination: seen.parse().unwrap(),
            is_udp,
        })
    };
    assert!(is_deleted("10.1.0.2:7946", "10.1.0.9:7946", true));
    assert!(is_deleted("10.1.0.3:7946", "10.1.0.9:50000", true));
    assert!(!is_deleted("10.1.0.3:7946", "10.1.0.9:50000", false));
    assert!(!is_deleted("10.1.0.3:7946", "10.1.0.9:7946", true));
    assert!(!is_deleted("10.1.0.5:7946", "10.1.0.8:50000", true));
}

#[test]
fn a_flow_that_began_while_the_service_was_removed_reaches_it_again() {
    let mut balanced = Balanced::default();
    check_stale(&mut balanced, &[2], &[2], (&[], &[9]));
    balanced = balanced.next(&[&network(&[])], &[]).0;
    check_stale(&mut balanced, &[2], &[2], (&[], &[9]));
    check_stale(&mut balanced, &[2], &[2], (&[], &[]));
}

#[test]
fn an_incremental_change_gives_the_same_rules_as_a_fresh_start() {
    let states: [Services<'_>; 5] = [
        &[("10.1.0.9", &["10.1.0.2"])],
        &[
            ("10.1.0.9", &["10.1.0.2"]),
            ("10.1.0.10", &[]),
            ("10.1.0.11", &["10.1.0.4", "10.1.0.5"]),
        ],
        &[("10.1.0.9", &["10.1.0.2"]), ("10.1.0.10", &["10.1.0.4"])],
        &[("10.1.0.9", &["10.1.0.3", "10.1.0.2"]), ("10.1.0.10", &[])],
        &[("10.1.0.9", &["10.1.0.2"]), ("fd00:1::9", &["fd00:1::2"])],
    ];
    for from in states {
        for to in states.into_iter().filter(|to| *to != from) {
            let changed = after(&[(&[], from), (from, to)]);
            assert_eq!(changed, after(&[(&[], to)]), "{from:?} to {to:?}");
        }
    }
    // The next agent process does not know the existing rules.
    let adopted = after(&[(&[], states[0]), (&[], states[1])]);
    assert_eq!(adopted, after(&[(&[], states[1])]));
}

/// Returns the shares in the chain of 10.1.0.9 in their order, and its backends and all other chains without an order.
fn shares_and_targets(mut chains: Vec<String>) -> (Vec<String>, BTreeSet<String>) {
    let own = chains.extract_if(.., |chain| chain.starts_with("to_10_1_0_9"));
    let own = String::from_iter(own);
    let rules = own.split("; ").filter_map(|it| it.split_once("dnat to "));
    let (shares, mut targets): (Vec<String>, BTreeSet<String>) = rules
        .map(|(share, backend)| (share.to_owned(), backend.to_owned()))
        .unzip();
    let sources = String::from_iter(chains.extract_if(.., |chain| chain.starts_with("sources")));
    targets.extend(sources.split([':', ';']).map(str::to_owned));
    targets.extend(chains);
    (shares, targets)
}

#[test]
fn scaling_gives_each_backend_the_same_share_as_a_fresh_start() {
    let (a, b, c, d) = ("10.1.0.2", "10.1.0.3", "10.1.0.4", "10.1.0.5");
    let states: [Services<'_>; 7] = [
        &[("10.1.0.9", &[])],
        &[("10.1.0.9", &[b])],
        &[("10.1.0.9", &[b, c])],
        &[("10.1.0.9", &[a, b, c, d])],
        &[("10.1.0.9", &[a, b, d])],
        &[("10.1.0.9", &[b, c, d]), ("10.1.0.10", &[a])],
        &[("10.1.0.9", &[b, c]), ("10.1.0.10", &[])],
    ];
    for from in states {
        for to in states.into_iter().filter(|to| *to != from) {
            let changed = shares_and_targets(after(&[(&[], from), (from, to)]));
            let fresh = shares_and_targets(after(&[(&[], to)]));
            assert_eq!(changed, fresh, "{from:?} to {to:?}");
        }
    }
    let more = balanced(&[("10.1.0.9", &[b, c, a, d])]);
    assert_eq!(balanced(states[2]).messages(&more).len(), 2);
}

#[test]
fn ipv6_has_a_table_of_its_own() {
    let services: Services<'_> = &[("fd00:1::9", &["fd00:1::2"]), ("fd00:1::a", &[])];
    assert_eq!(
        after(&[(&[], services)]),
        [
            BALANCE,
            FORWARDED,
            HAIRPIN,
            "refuse: ip6 daddr fd00:1::a reject with tcp reset; ip6 daddr fd00:1::a reject",
            "services: ip6 daddr fd00:1::9 dnat to fd00:1::2",
            "sources: ip6 saddr fd00:1::2 snat to fd00:1::9",
        ]
    );
}

#[test]
fn a_service_may_have_thousands_of_backends() {
    let backends: Vec<String> = (0..3000)
        .map(|number| format!("10.2.{}.{}", number / 256, number % 256))
        .collect();
    let backends: Vec<&str> = backends.iter().map(String::as_str).collect();
    let chains = after(&[(&[], &[("10.1.0.9", &backends)])]);
    assert_eq!(chains[6].matches("dnat to").count(), 3000);
}

#[test]
fn the_shortcut_agrees_with_the_full_comparison() {
    let cases: [Services<'_>; 5] = [
        &[],
        &[("10.1.0.9", &[])],
        &[("10.1.0.9", &["10.1.0.2"])],
        &[("10.1.0.9", &["10.1.0.2", "10.1.0.3"])],
        &[("10.1.0.9", &["10.1.0.2"]), ("10.1.0.8", &["10.1.0.3"])],
    ];
    let own: [IpAddr; 1] = [[10, 1, 0, 8].into()];
    for (from, to) in cases.iter().flat_map(|from| cases.map(|to| (from, to))) {
        let mut with_leaving = balanced(from);
        with_leaving.leaving.insert([10, 1, 0, 4].into());
        for before in [balanced(from), with_leaving] {
            for own in [&[][..], &own] {
                let networks = [&network(to)];
                let is_same = before.next(&networks, own).0 == before;
                assert_eq!(before.is_current(&networks, own), is_same, "{before:?}");
            }
        }
    }
}
