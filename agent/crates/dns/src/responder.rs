//! Answers DNS queries from the zones of a container's networks. Pure: messages are bytes.
//!
//! Source: RFC 1035, RFC 6891 (EDNS), RFC 6761 (`localhost`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use super::DnsView;
use super::zones::{Lookup, Zones};

/// Short, since clients must soon notice that a container has stopped.
const TTL_SECONDS: u32 = 2;

/// The longest UDP response to a client without EDNS (RFC 1035).
const UDP_DEFAULT_LEN: usize = 512;
/// The maximum UDP response size, which crosses any link unfragmented (DNS flag day 2020).
const UDP_MAX_LEN: usize = 1232;

/// The server's reaction to a query.
#[derive(Debug)]
pub enum Reaction {
    Respond(Vec<u8>),
    /// The zones do not have the name: an upstream server is asked.
    Forward,
    /// The message is not a query.
    Drop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Answers a query from the zones of these networks. `rotation` selects the address that comes first.
pub fn respond(
    query: &[u8],
    transport: Transport,
    zones: &Zones,
    view: &DnsView,
    rotation: usize,
) -> Reaction {
    let Ok(message) = Message::from_vec(query) else {
        return respond_error(query, ResponseCode::FormErr);
    };
    if message.metadata.message_type != MessageType::Query {
        // Two servers that answer responses would never stop.
        return Reaction::Drop;
    }
    if message.metadata.op_code != OpCode::Query {
        return respond_error(query, ResponseCode::NotImp);
    }
    let [question] = message.queries.as_slice() else {
        return respond_error(query, ResponseCode::FormErr);
    };
    if question.query_class() != DNSClass::IN {
        return Reaction::Forward;
    }
    match records(question, zones, view, rotation) {
        Lookup::Found(records) => {
            respond_records(&message, ResponseCode::NoError, records, transport)
        }
        Lookup::NotFound => {
            respond_records(&message, ResponseCode::NXDomain, Vec::new(), transport)
        }
        Lookup::NotAuthoritative => Reaction::Forward,
    }
}

/// Responds with an error code and no records. A message without a readable header is dropped.
pub(super) fn respond_error(query: &[u8], code: ResponseCode) -> Reaction {
    let Some(header) = query.get(..12) else {
        return Reaction::Drop;
    };
    let is_response = header[2] & 0x80 != 0;
    if is_response {
        return Reaction::Drop;
    }
    let id = u16::from_be_bytes([header[0], header[1]]);
    let mut response = match Message::from_vec(query) {
        Ok(query) => {
            let mut response = Message::response(id, query.metadata.op_code);
            response.metadata.recursion_desired = query.metadata.recursion_desired;
            response.add_queries(query.queries);
            response
        }
        Err(_) => Message::response(id, OpCode::Query),
    };
    response.metadata.recursion_available = true;
    response.metadata.response_code = code;
    response.to_vec().map_or(Reaction::Drop, Reaction::Respond)
}

/// Returns the records for a question. An empty list means that the name exists but has no records
/// of this type.
fn records(
    question: &Query,
    zones: &Zones,
    view: &DnsView,
    rotation: usize,
) -> Lookup<Vec<Record>> {
    let name = question.name();
    let text = lowercase(name);
    let record_type = question.query_type();
    let address_records = |addresses: &[IpAddr]| -> Vec<Record> {
        addresses
            .iter()
            .filter_map(|address| address_record(name, record_type, *address))
            .collect()
    };
    if text == "localhost" || text.ends_with(".localhost") {
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        return Lookup::Found(address_records(&loopback));
    }
    if record_type == RecordType::PTR
        && let Some(address) = parse_reverse_name(&text)
    {
        return match zones.name(&view.networks, address) {
            Lookup::Found(host) => ptr_record(name, &host),
            Lookup::NotFound => Lookup::NotFound,
            Lookup::NotAuthoritative => Lookup::NotAuthoritative,
        };
    }
    let linked = view.links.get(&text).unwrap_or(&text);
    match zones.addresses(&view.networks, linked) {
        Lookup::Found(addresses) => {
            let mut records = match own_first(addresses, zones, view) {
                Some(addresses) => address_records(&addresses),
                None => rotated(address_records(addresses), rotation),
            };
            // Most clients use the first address, and the virtual IP balances better than any order could.
            let is_own = |service: &IpAddr| view.virtual_addresses.contains_key(service);
            for address in addresses {
                let sources = zones.sources(&view.networks, linked, *address, is_own);
                records.extend(rotated(address_records(sources), rotation));
            }
            Lookup::Found(records)
        }
        Lookup::NotFound => Lookup::NotFound,
        Lookup::NotAuthoritative => match view.own_names.get(&text) {
            Some(addresses) => Lookup::Found(address_records(addresses)),
            None => Lookup::NotAuthoritative,
        },
    }
}

fn rotated(mut records: Vec<Record>, rotation: usize) -> Vec<Record> {
    let first = rotation.checked_rem(records.len()).unwrap_or(0);
    records.rotate_left(first);
    records
}

/// Returns the answer for a name of the container's own service, or `None` for other names.
///
/// The containers take the place of the virtual IP, as in Docker Compose: a server cannot bind to it, and a replica that
/// looks for its peers could end up calling itself. The container's own address comes first.
fn own_first(addresses: &[IpAddr], zones: &Zones, view: &DnsView) -> Option<Vec<IpAddr>> {
    let own = |address: &IpAddr| view.virtual_addresses.get(address).copied();
    let mut answer: Vec<IpAddr> = addresses.iter().filter_map(own).collect();
    if answer.is_empty() {
        return None;
    }
    for address in addresses {
        match own(address) {
            Some(own) => {
                let replicas = zones.replicas(&view.networks, *address).iter();
                answer.extend(replicas.filter(|other| **other != own));
            }
            None => answer.push(*address),
        }
    }
    Some(answer)
}

/// Normalizes a name as the zones store it: lowercase, without the trailing dot.
fn lowercase(name: &Name) -> String {
    let mut text = name.to_string();
    text.make_ascii_lowercase();
    if text.len() > 1 && text.ends_with('.') {
        text.pop();
    }
    text
}

/// Returns the record of this type for an address, or `None` for an address of the other family.
fn address_record(name: &Name, record_type: RecordType, address: IpAddr) -> Option<Record> {
    let data = match (record_type, address) {
        (RecordType::A | RecordType::ANY, IpAddr::V4(address)) => RData::A(A(address)),
        (RecordType::AAAA | RecordType::ANY, IpAddr::V6(address)) => RData::AAAA(AAAA(address)),
        _ => return None,
    };
    Some(Record::from_rdata(name.clone(), TTL_SECONDS, data))
}

fn ptr_record(name: &Name, host: &str) -> Lookup<Vec<Record>> {
    // Build the name from raw labels, because parsing rejects `_`, which is invalid in hostnames
    // but common here.
    match Name::from_labels(host.split('.').map(str::as_bytes)) {
        Ok(host) => {
            let data = RData::PTR(PTR(host));
            Lookup::Found(vec![Record::from_rdata(name.clone(), TTL_SECONDS, data)])
        }
        Err(_) => Lookup::NotFound,
    }
}

/// Parses `2.1.1.10.in-addr.arpa`, and 32 hexadecimal digits under `ip6.arpa` (RFC 3596).
fn parse_reverse_name(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".ip6.arpa") {
        return parse_reverse_ipv6(digits).map(IpAddr::V6);
    }
    let mut octets = [0; 4];
    let mut labels = name.strip_suffix(".in-addr.arpa")?.split('.').rev();
    for octet in &mut octets {
        *octet = labels.next()?.parse().ok()?;
    }
    labels.next().is_none().then_some(octets.into())
}

fn parse_reverse_ipv6(digits: &str) -> Option<Ipv6Addr> {
    let mut bits: u128 = 0;
    let mut labels = digits.split('.').rev();
    for _ in 0..32 {
        let digit = labels.next().filter(|label| label.len() == 1)?;
        bits = bits << 4 | u128::from_str_radix(digit, 16).ok()?;
    }
    labels.next().is_none().then(|| Ipv6Addr::from_bits(bits))
}

fn respond_records(
    query: &Message,
    code: ResponseCode,
    records: Vec<Record>,
    transport: Transport,
) -> Reaction {
    let mut response = Message::response(query.metadata.id, OpCode::Query);
    response.metadata.recursion_desired = query.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.metadata.authoritative = true;
    response.metadata.response_code = code;
    response.add_queries(query.queries.iter().cloned());
    response.add_answers(records);
    if query.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_MAX_LEN as u16);
        response.set_edns(edns);
    }
    let Ok(bytes) = response.to_vec() else {
        return Reaction::Drop;
    };
    let max_len = match transport {
        Transport::Tcp => usize::from(u16::MAX),
        Transport::Udp if query.edns.is_some() => {
            usize::from(query.max_payload()).clamp(UDP_DEFAULT_LEN, UDP_MAX_LEN)
        }
        Transport::Udp => UDP_DEFAULT_LEN,
    };
    if bytes.len() <= max_len {
        return Reaction::Respond(bytes);
    }
    // The client retries over TCP after a truncated response.
    response
        .truncate()
        .to_vec()
        .map_or(Reaction::Drop, Reaction::Respond)
}

#[cfg(test)]
mod tests;
