//! Moves a UDP flow to another container while still delivering the old container's outstanding
//! replies.
//!
//! A conntrack entry translates both directions, so deleting it loses every reply in flight.
//! Instead, the entry is replaced by a copy whose original direction is in another conntrack zone.
//! No packet is in that zone, so the client's next datagram finds no entry and follows the new
//! rules, while the old container's replies find the copy.
//!
//! ```text
//! client ──► host:5353 ── new entry ──► new container
//! client ◄── host:5353 ◄── the copy ─── old container
//! ```
//!
//! Both requests are sent in one system call, which leaves a brief moment without an entry. A
//! kernel without `CONFIG_NF_CONNTRACK_ZONES` rejects the copy, but the flow still moves.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};

use wharfie_sys::nfnetlink::{attribute, nested, request};

use super::{
    Entry, Flow, MARK, MESSAGE_NEW, SEEN_REPLY, STATUS, TIMEOUT, TUPLE_ORIGINAL, TUPLE_REPLY,
    udp_tuple,
};

/// The lifetime of a copy, the same as the default `drain_timeout`. Replies do not extend it.
const LIFETIME_SECONDS: u32 = 5;

const TUPLE_ZONE: u16 = 3;
const NAT_SOURCE: u16 = 6;
const NAT_DESTINATION: u16 = 13;
const NAT_V4_ADDRESS: u16 = 1;
const NAT_PROTOCOL: u16 = 3;
const NAT_V6_ADDRESS: u16 = 4;
const NAT_PORT: u16 = 1;

const CONFIRMED: u32 = 1 << 3;
/// No packet sets this bit, so it distinguishes a copy from other entries.
const FIXED_TIMEOUT: u32 = 1 << 10;

/// Returns the requests that drain a stale entry, or none if it is already a copy.
pub(super) fn requests(entry: &Entry) -> Vec<u8> {
    if entry.status & FIXED_TIMEOUT != 0 {
        return Vec::new();
    }
    let mut requests = entry.delete_request();
    let is_redirected = entry.flow.destination != entry.flow.reply_source;
    if is_redirected {
        requests.extend(copy_request(entry));
    }
    requests
}

/// Builds the request that creates the copy. The kernel expects the untranslated tuples, with the
/// translations given separately.
fn copy_request(entry: &Entry) -> Vec<u8> {
    let Flow {
        source,
        destination,
        reply_source,
        reply_destination,
        ..
    } = entry.flow;
    let mut original = udp_tuple(source, destination);
    attribute(&mut original, TUPLE_ZONE, &zone(entry).to_be_bytes());
    let mut copy = Vec::new();
    nested(&mut copy, TUPLE_ORIGINAL, &original);
    nested(&mut copy, TUPLE_REPLY, &udp_tuple(destination, source));
    nested(&mut copy, NAT_DESTINATION, &translation(reply_source));
    nested(&mut copy, NAT_SOURCE, &translation(reply_destination));
    let status = SEEN_REPLY | CONFIRMED | FIXED_TIMEOUT;
    attribute(&mut copy, STATUS, &status.to_be_bytes());
    attribute(&mut copy, TIMEOUT, &LIFETIME_SECONDS.to_be_bytes());
    if let Some(mark) = &entry.mark {
        attribute(&mut copy, MARK, mark);
    }
    let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL;
    request(MESSAGE_NEW, flags, entry.family, 0, &copy)
}

/// Returns the zone for an entry's copy. A flow that moves twice in a short time has two copies,
/// which must be in different zones. An entry's ID is not enough: it is a hash of the original tuple
/// and of the entry's memory, which the next entry may reuse (`nf_ct_get_id` in the kernel).
fn zone(entry: &Entry) -> u16 {
    let mut hasher = DefaultHasher::new();
    (&entry.id, entry.flow.reply_source).hash(&mut hasher);
    let [high, low, ..] = hasher.finish().to_be_bytes();
    // Zone 0 is the zone that all packets are in.
    u16::from_be_bytes([high, low]).max(1)
}

fn translation(to: SocketAddr) -> Vec<u8> {
    let (mut translation, mut protocol) = (Vec::new(), Vec::new());
    match to.ip() {
        IpAddr::V4(address) => attribute(&mut translation, NAT_V4_ADDRESS, &address.octets()),
        IpAddr::V6(address) => attribute(&mut translation, NAT_V6_ADDRESS, &address.octets()),
    }
    attribute(&mut protocol, NAT_PORT, &to.port().to_be_bytes());
    nested(&mut translation, NAT_PROTOCOL, &protocol);
    translation
}
