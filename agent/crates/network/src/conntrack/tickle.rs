//! Makes a TCP client that is only waiting send a packet, as CTDB's "tickle ACKs" do.
//!
//! Deleting a conntrack entry resets a connection at the client's next packet, which a client that
//! waits for a response never sends. A reset of our own would need the connection's sequence number.
//!
//! ```text
//! client ◄── SYN-ACK, from the address that it connected to ── this node
//! client ── ACK, with the right numbers ──► another container, or the rule that refuses
//! client ◄── RST
//! ```
//!
//! Unlike a plain ACK, the SYN-ACK creates no conntrack entry, so the client's answer is balanced anew.
//!
//! Source: RFC 5961, section 4.2 (challenge ACK), and RFC 9293, section 3.1 (header and checksum).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, socket,
};

const TCP: u8 = 6;
const TCP_HEADER_LEN: u8 = 20;
const SYN_ACK: u8 = 0x12;
const HOP_LIMIT: u8 = 64;

pub(super) fn send(server: SocketAddr, client: SocketAddr) -> io::Result<()> {
    let family = match client {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let raw = socket(family, SockType::Raw, flags, SockProtocol::Raw)?;
    let to = SockaddrStorage::from(SocketAddr::new(client.ip(), 0));
    let packet = packet(server, client);
    sendto(raw.as_raw_fd(), &packet, &to, MsgFlags::empty())?;
    Ok(())
}

/// Builds the IP packet. The kernel fills in the checksum of an IPv4 header (raw(7)).
fn packet(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let addresses = [octets(from.ip()), octets(to.ip())].concat();
    let mut segment = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    segment.resize(TCP_HEADER_LEN.into(), 0);
    (segment[12], segment[13]) = ((TCP_HEADER_LEN / 4) << 4, SYN_ACK);
    // The pseudo-headers of IPv4 and IPv6 have the same sum.
    let summed = [&addresses, &[0, TCP, 0, TCP_HEADER_LEN][..], &segment].concat();
    segment[16..18].copy_from_slice(&checksum(&summed).to_be_bytes());
    let header: &[u8] = match to {
        SocketAddr::V4(_) => &[0x45, 0, 0, 40, 0, 0, 0, 0, HOP_LIMIT, TCP, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, TCP_HEADER_LEN, TCP, HOP_LIMIT],
    };
    [header, &addresses, &segment].concat()
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// Source: RFC 1071.
fn checksum(bytes: &[u8]) -> u16 {
    let (words, _) = bytes.as_chunks();
    let add = |sum: u16, word: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    };
    !words.iter().fold(0, add)
}
