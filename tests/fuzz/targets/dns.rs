//! Queries from a container to its DNS server.
//!
//! - A response is never answered.
//! - An answer is well formed, repeats the query's ID and questions, and fits its transport.
//! - It reveals nothing about a network that the container is not on.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use serde_json::json;
use wharfie_dns::internal::{Reaction, Transport, Zones, respond};
use wharfie_dns::{DnsView, Upstream};
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::NetworkId;

use super::Target;

pub(super) const TARGET: Target = Target {
    name: "dns",
    check,
    seeds,
    words: &[
        "\x03web",
        "\x02db",
        "\x04back",
        "\x05front",
        "\x09localhost",
        "\x07in-addr",
        "\x03ip6",
    ],
    mutants: 3000,
    ..Target::DEFAULT
};

static ZONES: LazyLock<Zones> = LazyLock::new(|| Zones::new(&networks()));

/// The container is on `front`, but not on `back`.
pub(super) fn networks() -> Vec<AssignedNetwork> {
    let many: Vec<String> = (10..45).map(|host| format!("10.1.1.{host}")).collect();
    let front = json!({"web": ["10.1.1.2", "fd00::2"], "many": many});
    let back = json!({"web": ["10.1.2.2"], "db": ["10.1.2.3"]});
    let network = |(name, subnet, names)| {
        serde_json::from_value(json!({
            "id": name, "name": name, "subnet": subnet, "gateway": "10.1.0.1", "names": names,
            "internal": false, "inter_container": true, "masquerade": true, "virtual_addresses": [],
        }))
        .unwrap()
    };
    let networks = [
        ("front", "10.1.1.0/24", front),
        ("back", "10.1.2.0/24", back),
    ];
    networks.map(network).into()
}

fn seeds() -> Vec<Vec<u8>> {
    let reverse_ipv6 = format!("2.{}d.f.ip6.arpa.", "0.".repeat(29));
    let questions = [
        ("web.", RecordType::A),
        ("Web.front.", RecordType::AAAA),
        ("many.", RecordType::ANY),
        ("db.back.", RecordType::A),
        ("link.", RecordType::A),
        ("a.localhost.", RecordType::A),
        ("2.1.1.10.in-addr.arpa.", RecordType::PTR),
        ("3.2.1.10.in-addr.arpa.", RecordType::PTR),
        (&reverse_ipv6, RecordType::PTR),
    ];
    let queries = |(name, record_type)| {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), record_type));
        let plain = message.to_vec().unwrap();
        message.set_edns(Edns::new());
        [plain, message.to_vec().unwrap()]
    };
    questions.into_iter().flat_map(queries).collect()
}

fn check(input: &[u8]) {
    let view = DnsView {
        networks: vec![NetworkId::new("front")],
        links: [("link".to_owned(), "db".to_owned())].into(),
        own_names: BTreeMap::new(),
        virtual_addresses: BTreeMap::new(),
        upstream: Upstream::Host,
    };
    let query = Message::from_vec(input).ok();
    for transport in [Transport::Udp, Transport::Tcp] {
        let reaction = respond(input, transport, &ZONES, &view, input.len());
        if input.get(2).is_none_or(|flags| flags & 0x80 != 0) {
            assert!(matches!(reaction, Reaction::Drop), "{reaction:?}");
        }
        let Reaction::Respond(bytes) = reaction else {
            continue;
        };
        if transport == Transport::Udp {
            let accepted = query.as_ref().map_or(512, Message::max_payload);
            assert!(bytes.len() <= accepted.into(), "{} bytes", bytes.len());
        }
        assert_eq!(bytes[..2], input[..2]);
        check_response(&Message::from_vec(&bytes).unwrap(), query.as_ref());
    }
}

fn check_response(response: &Message, query: Option<&Message>) {
    assert_eq!(response.metadata.message_type, MessageType::Response);
    if let Some(query) = query.filter(|query| query.queries.len() == 1) {
        assert_eq!(response.queries, query.queries);
    }
    for record in &response.answers {
        assert_eq!(&record.name, response.queries[0].name());
        let data = record.data.to_string();
        assert!(
            !data.starts_with("10.1.2.") && !data.contains("back"),
            "{data}"
        );
    }
}
