use std::collections::BTreeMap;

use wharfie_model::virtual_address::{AssignedSlotAddress, VirtualAddress};

use super::*;
use crate::zones::tests::networks;

const SHOP: &[&str] = &[
    "front: web=10.1.1.2,10.1.1.3 shop-web-1=10.1.1.2 my_db.v1=10.1.1.4 six=10.1.1.6,fd00:1::6",
    "back: db=10.1.2.2",
];

fn query(name: &str, record_type: RecordType) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), record_type));
    message.to_vec().unwrap()
}

/// Returns the view of a container on network `front` that has its own alias for `web`.
fn front() -> DnsView {
    DnsView {
        networks: vec![wharfie_model::id::NetworkId::new("front")],
        links: BTreeMap::from([("linked".to_owned(), "web".to_owned())]),
        own_names: ["broker", "web"]
            .map(|name| (name.to_owned(), vec![[10, 1, 1, 9].into()]))
            .into(),
        virtual_addresses: BTreeMap::new(),
        upstream: crate::Upstream::Host,
    }
}

#[test]
fn a_link_resolves_to_the_current_address() {
    let answer = |name: &str| {
        let shown = show(send(&query(name, RecordType::A), 0));
        shown.to_lowercase()
    };
    assert_eq!(answer("Linked."), answer("web."));
}

#[test]
fn a_container_knows_its_own_names_before_the_zones_do() {
    check("Broker.", RecordType::A, "No Error 2 10.1.1.9");
    check("web.", RecordType::A, "No Error 2 10.1.1.2 2 10.1.1.3");
}

#[test]
fn a_containers_service_name_resolves_to_its_own_address_first() {
    let (address, own) = (IpAddr::from([10, 1, 1, 254]), IpAddr::from([10, 1, 1, 9]));
    let answer = |replicas: &[u8]| {
        let mut networks = networks(&["front: web=10.1.1.254"]);
        networks[0].virtual_addresses = vec![VirtualAddress {
            replicas: replicas.iter().map(|it| [10, 1, 1, *it].into()).collect(),
            slots: vec![slot(253, true)],
            ..VirtualAddress::new("web", address, Vec::new())
        }];
        let view = DnsView {
            virtual_addresses: [(address, own)].into(),
            ..front()
        };
        let (query, zones) = (query("web.", RecordType::A), Zones::new(&networks));
        show(respond(&query, Transport::Udp, &zones, &view, 1))
    };
    assert_eq!(answer(&[]), "No Error 2 10.1.1.9");
    assert_eq!(
        answer(&[8, 9, 10]),
        "No Error 2 10.1.1.9 2 10.1.1.8 2 10.1.1.10"
    );
}

fn slot(last: u8, is_listed: bool) -> AssignedSlotAddress {
    AssignedSlotAddress {
        address: [10, 1, 1, last].into(),
        is_listed,
        senders: Vec::new(),
        own_backends: None,
    }
}

#[test]
fn the_slot_addresses_follow_the_virtual_ip_and_resolve_back() {
    let mut networks = networks(&["front: web=10.1.1.254"]);
    networks[0].virtual_addresses = vec![VirtualAddress {
        slots: vec![slot(253, true), slot(252, true), slot(251, false)],
        ..VirtualAddress::new("web", [10, 1, 1, 254].into(), Vec::new())
    }];
    let zones = Zones::new(&networks);
    let answer = |name: &str, kind| {
        show(respond(
            &query(name, kind),
            Transport::Udp,
            &zones,
            &front(),
            1,
        ))
    };
    assert_eq!(
        answer("web.", RecordType::A),
        "No Error 2 10.1.1.254 2 10.1.1.252 2 10.1.1.253"
    );
    assert_eq!(
        answer("252.1.1.10.in-addr.arpa.", RecordType::PTR),
        "No Error 2 web.shop_front."
    );
}

#[test]
fn the_name_of_an_only_replica_has_its_source_address_too() {
    let mut networks = networks(&["front: web=10.1.1.254 shop-web-1=10.1.1.2 tasks.web=10.1.1.2"]);
    networks[0].virtual_addresses = vec![VirtualAddress {
        senders: vec![[10, 1, 1, 2].into()],
        ..VirtualAddress::new("web", [10, 1, 1, 254].into(), Vec::new())
    }];
    let zones = Zones::new(&networks);
    for (name, kind, expected) in [
        ("shop-web-1.", RecordType::A, "10.1.1.2 2 10.1.1.254"),
        ("tasks.web.", RecordType::A, "10.1.1.2"),
        ("web.", RecordType::A, "10.1.1.254"),
        (
            "254.1.1.10.in-addr.arpa.",
            RecordType::PTR,
            "shop-web-1.shop_front.",
        ),
    ] {
        let answer = respond(&query(name, kind), Transport::Udp, &zones, &front(), 1);
        assert_eq!(show(answer), format!("No Error 2 {expected}"), "{name}");
    }
}

/// Sends a query from a container on the network `front`.
fn send(query: &[u8], rotation: usize) -> Reaction {
    let zones = Zones::new(&networks(SHOP));
    respond(query, Transport::Udp, &zones, &front(), rotation)
}

/// Formats the response code and each record's TTL and data.
fn show(reaction: Reaction) -> String {
    let bytes = match reaction {
        Reaction::Respond(bytes) => bytes,
        Reaction::Forward => return "forward".to_owned(),
        Reaction::Drop => return "drop".to_owned(),
    };
    let message = Message::from_vec(&bytes).unwrap();
    assert_eq!(message.metadata.id, 7);
    let records = message
        .answers
        .iter()
        .map(|record| format!(" {} {}", record.ttl, record.data));
    format!(
        "{}{}",
        message.metadata.response_code,
        records.collect::<String>()
    )
}

#[track_caller]
fn check(name: &str, record_type: RecordType, expected: &str) {
    assert_eq!(show(send(&query(name, record_type), 0)), expected);
}

#[test]
fn names_on_the_containers_networks_are_answered_and_others_forwarded() {
    check("six.", RecordType::A, "No Error 2 10.1.1.6");
    check("six.", RecordType::AAAA, "No Error 2 fd00:1::6");
    check(
        "6.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.1.0.0.0.0.0.d.f.ip6.arpa.",
        RecordType::PTR,
        "No Error 2 six.shop_front.",
    );
    check("6.ip6.arpa.", RecordType::PTR, "forward");
    check("web.", RecordType::A, "No Error 2 10.1.1.2 2 10.1.1.3");
    check("WeB.", RecordType::A, "No Error 2 10.1.1.2 2 10.1.1.3");
    check("My_DB.v1.", RecordType::A, "No Error 2 10.1.1.4");
    check("web.", RecordType::AAAA, "No Error");
    check("web.", RecordType::MX, "No Error");
    check("db.", RecordType::A, "forward");
    check("example.com.", RecordType::A, "forward");
    check(".", RecordType::NS, "forward");
}

#[test]
fn the_order_of_addresses_rotates() {
    assert_eq!(
        show(send(&query("web.", RecordType::A), 1)),
        "No Error 2 10.1.1.3 2 10.1.1.2"
    );
    assert_eq!(
        show(send(&query("web.", RecordType::A), usize::MAX)),
        "No Error 2 10.1.1.3 2 10.1.1.2"
    );
}

#[test]
fn reverse_lookups_return_container_names() {
    check(
        "2.1.1.10.in-addr.arpa.",
        RecordType::PTR,
        "No Error 2 shop-web-1.shop_front.",
    );
    check(
        "9.1.1.10.in-addr.arpa.",
        RecordType::PTR,
        "Non-Existent Domain",
    );
    check("1.2.0.192.in-addr.arpa.", RecordType::PTR, "forward");
    check("x.1.1.10.in-addr.arpa.", RecordType::PTR, "forward");
}

#[test]
fn localhost_is_the_container_itself() {
    check("localhost.", RecordType::A, "No Error 2 127.0.0.1");
    check("a.localhost.", RecordType::AAAA, "No Error 2 ::1");
    check("localhost.", RecordType::TXT, "No Error");
}

#[test]
fn invalid_queries_get_an_error_and_responses_are_dropped() {
    assert_eq!(show(send(b"", 0)), "drop");
    assert_eq!(
        show(send(&[0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0], 0)),
        "Form Error"
    );
    let mut response = query("web.", RecordType::A);
    response[2] |= 0x80;
    assert_eq!(show(send(&response, 0)), "drop");
    let mut two = Message::new(7, MessageType::Query, OpCode::Query);
    for _ in 0..2 {
        two.add_query(Query::query(
            Name::from_utf8("web.").unwrap(),
            RecordType::A,
        ));
    }
    assert_eq!(show(send(&two.to_vec().unwrap(), 0)), "Form Error");
}

#[test]
fn long_responses_are_truncated_over_udp_only() {
    let many: Vec<String> = (2..=101).map(|last| format!("10.1.1.{last}")).collect();
    let zones = Zones::new(&networks(&[&format!("front: web={}", many.join(","))]));
    let front = front();
    let query = query("web.", RecordType::A);
    let size = |transport| match respond(&query, transport, &zones, &front, 0) {
        Reaction::Respond(bytes) => {
            let message = Message::from_vec(&bytes).unwrap();
            (
                bytes.len() <= 512,
                message.metadata.truncation,
                message.answers.len(),
            )
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(size(Transport::Udp), (true, true, 0));
    assert_eq!(size(Transport::Tcp), (false, false, 100));
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..600)) {
        send(&bytes, 3);
    }

    #[test]
    fn corrupt_queries_never_panic(index in 0usize..30, value: u8) {
        let mut bytes = query("web.example.", RecordType::A);
        let index = index % bytes.len();
        bytes[index] = value;
        send(&bytes, 3);
    }
}
