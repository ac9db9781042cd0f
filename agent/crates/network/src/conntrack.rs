//! Deletes or drains conntrack entries that would keep redirecting a flow to an outdated
//! destination.
//!
//! The kernel chooses a flow's destination on its first packet and keeps it for as long as the flow
//! is active. A UDP client that sends continuously would keep reaching a dead container forever, or
//! no container at all if it started before the port was published. A TCP entry can outlive its
//! connection, and then redirects the next connection from the same source port.
//!
//! Source: `include/uapi/linux/netfilter/nfnetlink_conntrack.h`; filtered dumps since Linux 5.8.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv, send};
use wharfie_sys::nfnetlink::{attribute, find, nested, open, request, split_message};

mod draining;
mod tickle;

const SUBSYSTEM_CONNTRACK: u16 = 1 << 8;
const MESSAGE_NEW: u16 = SUBSYSTEM_CONNTRACK;
const MESSAGE_GET: u16 = SUBSYSTEM_CONNTRACK | 1;
const MESSAGE_DELETE: u16 = SUBSYSTEM_CONNTRACK | 2;

const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const PROTOCOL_INFO_TCP: u16 = 1;
const TCP_STATE: u16 = 1;
const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const ID: u16 = 12;
const FILTER: u16 = 25;
const FILTER_ORIGINAL_FLAGS: u16 = 1;
const FILTER_PROTOCOL: u32 = 1 << 3;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const IP_V4_SOURCE: u16 = 1;
const IP_V4_TARGET: u16 = 2;
const IP_V6_SOURCE: u16 = 3;
const IP_V6_TARGET: u16 = 4;
const PROTOCOL_NUMBER: u16 = 1;
const PROTOCOL_SOURCE: u16 = 2;
const PROTOCOL_TARGET: u16 = 3;

const UDP: u8 = 17;
/// The bit of an entry's status that says that the other side has responded (`nf_conntrack_common.h`).
const SEEN_REPLY: u32 = 1 << 1;
/// The states of a connection whose client may be waiting: established, and closed for sending.
const TCP_WAITING: [u8; 3] = [3, 4, 5];
/// The state of a connection that both sides have closed (`nf_conntrack_tcp.h`).
const TCP_TIME_WAIT: u8 = 7;

/// Buffer for a message with its attributes; the kernel splits dumps into parts of at most this size.
const BUFFER_LEN: usize = 32 * 1024;

/// The flows to search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlowKind {
    All,
    Udp,
}

/// The addresses of a conntrack entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flow {
    pub(super) source: SocketAddr,
    /// The destination of the client's packets, before redirection.
    pub(super) destination: SocketAddr,
    /// The source of the replies: the container that was chosen.
    pub(super) reply_source: SocketAddr,
    /// The client's address as the container sees it.
    pub(super) reply_destination: SocketAddr,
    pub(super) is_udp: bool,
}

/// Deletes stale entries in the calling thread's namespace. Errors are only logged, since the
/// entries expire once their flows are idle.
///
/// May take 10 ms or more, because the kernel walks its whole table. Returns immediately if the
/// namespace has no entries. The clients of open, redirected connections get a reset: see [`tickle`].
pub(super) fn delete_flows(is_stale: impl Fn(&Flow) -> bool) {
    let deleted = change_stale(FlowKind::All, is_stale, Entry::delete_request);
    for Entry { flow, .. } in deleted.iter().filter(|entry| entry.is_waiting) {
        if flow.destination != flow.reply_source
            && let Err(error) = tickle::send(flow.destination, flow.source)
        {
            tracing::debug!(%error, client = %flow.source, "cannot reset a connection");
        }
    }
}

/// Like [`delete_flows`], but only for flows that have had no reply, and so lose nothing.
pub(super) fn delete_unanswered_flows(is_stale: impl Fn(&Flow) -> bool) {
    change_stale(FlowKind::All, is_stale, |entry| {
        match entry.status & SEEN_REPLY {
            0 => entry.delete_request(),
            _ => Vec::new(),
        }
    });
}

/// Like [`delete_flows`], but for UDP flows whose container may still reply. See [`draining`].
pub(super) fn drain_udp_flows(is_stale: impl Fn(&Flow) -> bool) {
    change_stale(FlowKind::Udp, is_stale, draining::requests);
}

/// Deletes the entry that a UDP client's packets match, whichever side has sent the first packet. An error is only
/// logged, as there may be no entry.
pub(super) fn delete_udp_flow(client: SocketAddr, destination: SocketAddr) {
    let family = match destination {
        SocketAddr::V4(_) => libc::AF_INET,
        SocketAddr::V6(_) => libc::AF_INET6,
    };
    let mut attributes = Vec::new();
    // The kernel finds an entry by the tuple of either direction.
    nested(
        &mut attributes,
        TUPLE_ORIGINAL,
        &udp_tuple(client, destination),
    );
    let request = request(MESSAGE_DELETE, 0, family as u8, 0, &attributes);
    let sent = open().and_then(|socket| Ok(send(socket.as_raw_fd(), &request, MsgFlags::empty())?));
    if let Err(error) = sent {
        tracing::debug!(%error, %client, "cannot delete a conntrack entry");
    }
}

fn udp_tuple(source: SocketAddr, target: SocketAddr) -> Vec<u8> {
    let (mut ip, mut protocol, mut tuple) = (Vec::new(), Vec::new(), Vec::new());
    for (address, four, six) in [
        (source.ip(), IP_V4_SOURCE, IP_V6_SOURCE),
        (target.ip(), IP_V4_TARGET, IP_V6_TARGET),
    ] {
        match address {
            IpAddr::V4(address) => attribute(&mut ip, four, &address.octets()),
            IpAddr::V6(address) => attribute(&mut ip, six, &address.octets()),
        }
    }
    attribute(&mut protocol, PROTOCOL_NUMBER, &[UDP]);
    attribute(&mut protocol, PROTOCOL_SOURCE, &source.port().to_be_bytes());
    attribute(&mut protocol, PROTOCOL_TARGET, &target.port().to_be_bytes());
    nested(&mut tuple, TUPLE_IP, &ip);
    nested(&mut tuple, TUPLE_PROTOCOL, &protocol);
    tuple
}

/// Returns whether the namespace has no entries. The kernel counts entries per namespace, although
/// all namespaces share the table.
fn is_empty() -> bool {
    let count = std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count");
    count.is_ok_and(|count| count.trim() == "0")
}

/// Sends `requests` for each stale entry, and returns those entries.
fn change_stale(
    kind: FlowKind,
    is_stale: impl Fn(&Flow) -> bool,
    requests: fn(&Entry) -> Vec<u8>,
) -> Vec<Entry> {
    let mut stale = Vec::new();
    if is_empty() {
        return stale;
    }
    let changed = open().and_then(|socket| {
        // Each dump walks the kernel's whole table. Only a filtered one needs an address family.
        let families: &[i32] = match kind {
            FlowKind::All => &[libc::AF_UNSPEC],
            FlowKind::Udp => &[libc::AF_INET, libc::AF_INET6],
        };
        for family in families {
            let query = dump_request(kind, *family as u8);
            send(socket.as_raw_fd(), &query, MsgFlags::empty())?;
            stale.extend(read_dump(&socket, &is_stale)?);
        }
        let mut deleted = Ok(());
        for requests in stale.iter().map(requests).filter(|bytes| !bytes.is_empty()) {
            send(socket.as_raw_fd(), &requests, MsgFlags::empty())?;
            deleted = deleted.and(check_deletion(&socket));
        }
        deleted
    });
    if let Err(error) = changed {
        tracing::warn!(%error, "cannot delete conntrack entries: their flows keep their old destinations until they are idle");
    }
    stale
}

/// Reads the responses to the requests for one entry. The kernel has handled them by the time `send` returns, and
/// responds only to those that failed.
fn check_deletion(socket: &OwnedFd) -> io::Result<()> {
    let mut buffer = [0; 4096];
    let mut deleted = Ok(());
    loop {
        let length = match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
            Ok(0) | Err(Errno::EAGAIN) => return deleted,
            length => length?,
        };
        if let Some(error) = buffer.get(..length).and_then(deletion_error) {
            deleted = Err(error);
        }
    }
}

/// Returns the error in a response, if it is about a deletion and the entry has not simply expired.
fn deletion_error(response: &[u8]) -> Option<io::Error> {
    let (kind, body, _) = split_message(response)?;
    // The error code is followed by the request.
    let (request, _, _) = split_message(body.get(4..)?)?;
    let error = netlink_error(body);
    let is_failure = i32::from(kind) == libc::NLMSG_ERROR
        && request == MESSAGE_DELETE
        && error.kind() != io::ErrorKind::NotFound;
    is_failure.then_some(error)
}

/// A conntrack entry from a dump.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    family: u8,
    flow: Flow,
    /// The raw tuple, by which the kernel finds the entry again.
    original: Vec<u8>,
    /// The entry's ID. Since the dump, a client may have reused the same port for a new connection,
    /// which must not be deleted.
    id: Vec<u8>,
    mark: Option<Vec<u8>>,
    /// `IPS_*` of `nf_conntrack_common.h`.
    status: u32,
    /// Whether this is a TCP connection whose client may be waiting for data.
    is_waiting: bool,
}

impl Entry {
    fn delete_request(&self) -> Vec<u8> {
        let mut attributes = Vec::new();
        nested(&mut attributes, TUPLE_ORIGINAL, &self.original);
        attribute(&mut attributes, ID, &self.id);
        request(MESSAGE_DELETE, 0, self.family, 0, &attributes)
    }
}

fn read_dump(socket: &OwnedFd, is_stale: impl Fn(&Flow) -> bool) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut buffer = vec![0; BUFFER_LEN];
    loop {
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = buffer.get(..length).unwrap_or(&[]);
        if rest.is_empty() {
            return Ok(entries);
        }
        while let Some((kind, body, next)) = split_message(rest) {
            match i32::from(kind) {
                libc::NLMSG_DONE => return Ok(entries),
                libc::NLMSG_ERROR => return Err(netlink_error(body)),
                _ if kind == MESSAGE_NEW => {
                    entries.extend(read(body).filter(|entry| is_stale(&entry.flow)));
                }
                _ => {}
            }
            rest = next;
        }
    }
}

fn netlink_error(body: &[u8]) -> io::Error {
    let code = body.first_chunk().copied().map_or(0, i32::from_ne_bytes);
    io::Error::from_raw_os_error(-code)
}

fn dump_request(kind: FlowKind, family: u8) -> Vec<u8> {
    let mut attributes = Vec::new();
    if kind == FlowKind::Udp {
        let (mut protocol, mut tuple, mut filter) = (Vec::new(), Vec::new(), Vec::new());
        attribute(&mut protocol, PROTOCOL_NUMBER, &[UDP]);
        nested(&mut tuple, TUPLE_PROTOCOL, &protocol);
        nested(&mut attributes, TUPLE_ORIGINAL, &tuple);
        let flags = FILTER_PROTOCOL.to_ne_bytes();
        attribute(&mut filter, FILTER_ORIGINAL_FLAGS, &flags);
        nested(&mut attributes, FILTER, &filter);
    }
    request(MESSAGE_GET, libc::NLM_F_DUMP, family, 0, &attributes)
}

/// Parses an entry. Protocols without ports, such as ICMP, have port 0. Returns `None` for
/// connections in `TIME_WAIT`, because a busy client has thousands and the kernel replaces them when
/// the client reuses a port. It does not replace the entry of a connection that the server has reset.
fn read(body: &[u8]) -> Option<Entry> {
    // Family, version, resource.
    let attributes = body.get(4..)?;
    let original = find(attributes, TUPLE_ORIGINAL)?;
    let reply = find(attributes, TUPLE_REPLY)?;
    let tcp = find(attributes, PROTOCOL_INFO).and_then(|info| find(info, PROTOCOL_INFO_TCP));
    let state = tcp.and_then(|tcp| find(tcp, TCP_STATE)?.first());
    if state == Some(&TCP_TIME_WAIT) {
        return None;
    }
    let status = find(attributes, STATUS).and_then(<[u8]>::first_chunk);
    let source = |tuple| endpoint(tuple, (IP_V4_SOURCE, IP_V6_SOURCE), PROTOCOL_SOURCE);
    let target = |tuple| endpoint(tuple, (IP_V4_TARGET, IP_V6_TARGET), PROTOCOL_TARGET);
    Some(Entry {
        family: *body.first()?,
        flow: Flow {
            source: source(original)?,
            destination: target(original)?,
            reply_source: source(reply)?,
            reply_destination: target(reply)?,
            is_udp: find(find(original, TUPLE_PROTOCOL)?, PROTOCOL_NUMBER) == Some(&[UDP]),
        },
        original: original.to_vec(),
        id: find(attributes, ID)?.to_vec(),
        mark: find(attributes, MARK).map(<[u8]>::to_vec),
        status: status.copied().map_or(0, u32::from_be_bytes),
        is_waiting: state.is_some_and(|state| TCP_WAITING.contains(state)),
    })
}

fn endpoint(tuple: &[u8], (four, six): (u16, u16), port: u16) -> Option<SocketAddr> {
    let (ip, protocol) = (find(tuple, TUPLE_IP)?, find(tuple, TUPLE_PROTOCOL)?);
    let address = match (find(ip, four), find(ip, six)) {
        (Some(octets), _) => IpAddr::from(<[u8; 4]>::try_from(octets).ok()?),
        (None, octets) => IpAddr::from(<[u8; 16]>::try_from(octets?).ok()?),
    };
    let port = find(protocol, port).map_or(Some(&[0; 2]), <[u8]>::first_chunk)?;
    Some(SocketAddr::new(address, u16::from_be_bytes(*port)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    #[test]
    fn only_a_refused_deletion_is_an_error() {
        let error = |kind: u16, code: i32| {
            let body = [&(-code).to_ne_bytes()[..], &request(kind, 0, 0, 0, &[])[..]].concat();
            let mut response = u32::try_from(16 + body.len())
                .unwrap()
                .to_ne_bytes()
                .to_vec();
            response.extend(u16::try_from(libc::NLMSG_ERROR).unwrap().to_ne_bytes());
            response.resize(16, 0);
            response.extend(body);
            deletion_error(&response).and_then(|error| error.raw_os_error())
        };
        assert_eq!(error(MESSAGE_DELETE, libc::EPERM), Some(libc::EPERM));
        assert_eq!(error(MESSAGE_DELETE, libc::ENOENT), None);
        assert_eq!(error(MESSAGE_NEW, libc::EOPNOTSUPP), None);
    }

    /// Adds an entry for a UDP flow that `source` initiated.
    pub(crate) fn insert_udp_flow(source: SocketAddr, target: SocketAddr) {
        let mut attributes = Vec::new();
        nested(&mut attributes, TUPLE_ORIGINAL, &udp_tuple(source, target));
        nested(&mut attributes, TUPLE_REPLY, &udp_tuple(target, source));
        attribute(&mut attributes, TIMEOUT, &60_u32.to_be_bytes());
        let flags = libc::NLM_F_CREATE | libc::NLM_F_EXCL | libc::NLM_F_ACK;
        let request = request(MESSAGE_NEW, flags, libc::AF_INET6 as u8, 0, &attributes);
        let socket = open().unwrap();
        send(socket.as_raw_fd(), &request, MsgFlags::empty()).unwrap();
        let mut answer = [0; 1024];
        let length = recv(socket.as_raw_fd(), &mut answer, MsgFlags::empty()).unwrap();
        let (_, body, _) = split_message(&answer[..length]).unwrap();
        assert_eq!(netlink_error(body).raw_os_error(), Some(0));
    }

    #[test]
    fn parses_the_destination_of_a_flow() {
        let (client, host, container) = ([192, 0, 2, 2], [192, 0, 2, 1], [10, 1, 0, 2]);
        let original = udp_tuple((client, 4000).into(), (host, 8053).into());
        let mut entry = vec![2, 0, 0, 0];
        nested(&mut entry, TUPLE_ORIGINAL, &original);
        nested(
            &mut entry,
            TUPLE_REPLY,
            &udp_tuple((container, 53).into(), (client, 4000).into()),
        );
        attribute(&mut entry, ID, &[1, 2, 3, 4]);
        let expected = Entry {
            family: 2,
            flow: Flow {
                is_udp: true,
                source: (client, 4000).into(),
                destination: (host, 8053).into(),
                reply_source: (container, 53).into(),
                reply_destination: (client, 4000).into(),
            },
            original,
            id: vec![1, 2, 3, 4],
            mark: None,
            status: 0,
            is_waiting: false,
        };
        assert_eq!(read(&entry), Some(expected));
        let with_state = |state: u8| {
            let (mut tcp, mut info, mut entry) = (Vec::new(), Vec::new(), entry.clone());
            attribute(&mut tcp, TCP_STATE, &[state]);
            nested(&mut info, PROTOCOL_INFO_TCP, &tcp);
            nested(&mut entry, PROTOCOL_INFO, &info);
            read(&entry).is_some()
        };
        let (established, time_wait, reset) = (3, 7, 8);
        assert!(with_state(established) && with_state(reset) && !with_state(time_wait));
        for length in 0..entry.len() {
            read(&entry[..length]);
            split_message(&entry[..length]);
        }
    }
}
