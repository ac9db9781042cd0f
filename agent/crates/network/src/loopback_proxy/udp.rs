//! The proxy for UDP ports. Each client gets its own socket to the container, so that replies reach
//! the right client.
//!
//! ```text
//! client ── [::1]:5353 ──► proxy ── client's socket ──► 10.1.0.2:53 container
//! ```
//!
//! A reply is sent from the address that the client sent to, since a host may have many.
//!
//! The kernel redirects flows from other machines to a container with IPv6. A flow that began
//! before the port was published still arrives here, and each reply from the proxy would keep it
//! here until the client pauses. The proxy therefore deletes the conntrack entry of such a flow, so
//! that a later datagram goes to the container.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, getsockname, recvmsg, sendmsg,
    setsockopt, sockopt,
};
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use wharfie_sys::listener::ConnectionPermits;
use wharfie_sys::{host_network, tasks};

use super::ProxyRules;
use crate::conntrack;

/// The kernel's own timeout for a UDP flow (`nf_conntrack_udp_timeout_stream`).
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a container can still reply after it stops receiving a client's datagrams.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of flows per port.
const MAX_FLOWS: usize = 1024;

/// Delay after a socket error.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Flow budget shared by all ports. Datagram source addresses can be spoofed, so flows must not
/// evict TCP connections.
static FLOWS: LazyLock<ConnectionPermits> = LazyLock::new(super::permits);

/// Maximum size of a UDP datagram.
const MAX_DATAGRAM_BYTES: usize = 65_536;

/// The socket that has bound the published port.
pub(super) struct HostSocket {
    socket: AsyncFd<OwnedFd>,
    port: u16,
}

/// A client, and the host address that it sends to.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct UdpClient {
    source: SocketAddr,
    destination: SocketAddr,
}

impl UdpClient {
    /// Deletes the flow's conntrack entry if the kernel should have redirected it to `target`.
    fn release_to_kernel(&self, target: SocketAddr) {
        let is_same_family = target.is_ipv6() == self.destination.is_ipv6();
        if is_same_family && !self.destination.ip().is_loopback() && !host_network::is_rootless() {
            conntrack::delete_udp_flow(self.source, self.destination);
        }
    }
}

struct Flow {
    socket: Arc<UdpSocket>,
    target: SocketAddr,
    /// Time of the client's last datagram.
    used: Instant,
    /// The task that forwards replies.
    answers: AbortHandle,
}

/// The flows of all clients, at most [`MAX_FLOWS`]. At the limit, the least recently used flow is
/// evicted, because many clients, such as resolvers, use a new port for each datagram.
#[derive(Default)]
struct Flows {
    flows: HashMap<UdpClient, Flow>,
    answering: JoinSet<(UdpClient, Arc<UdpSocket>)>,
    /// Selects the container for the next flow.
    next: usize,
}

impl Flows {
    /// Returns the socket for a client's datagram, with its container, or `None` if no container is
    /// reachable.
    async fn socket(
        &mut self,
        port: &Arc<HostSocket>,
        client: UdpClient,
        ProxyRules { targets, kept, .. }: &ProxyRules,
    ) -> Option<(Arc<UdpSocket>, SocketAddr)> {
        if let Some(flow) = self.flows.get_mut(&client)
            && (targets.contains(&flow.target) || kept.contains(&flow.target))
        {
            flow.used = Instant::now();
            return Some((flow.socket.clone(), flow.target));
        }
        self.next = self.next.wrapping_add(1);
        let target = *targets.get(self.next % targets.len().max(1))?;
        self.make_room();
        let socket = connect_to(target).await.ok()?;
        let answers = forward_answers(port.clone(), client, socket.clone(), target);
        let (permit, own) = (FLOWS.take(client.source.ip()), socket.clone());
        let answers = async move {
            let ended = permit.evicted.run_until_cancelled(answers).await;
            ended.unwrap_or((client, own))
        };
        let flow = Flow {
            socket: socket.clone(),
            target,
            used: Instant::now(),
            answers: self.answering.spawn(answers.boxed()),
        };
        if let Some(former) = self.flows.insert(client, flow) {
            // The flow's container is leaving, but may still reply.
            tasks::spawn(async move {
                sleep(LAST_ANSWER_TIMEOUT).await;
                former.answers.abort();
            });
        }
        Some((socket, target))
    }

    fn make_room(&mut self) {
        while let Some(ended) = self.answering.try_join_next() {
            self.forget(ended);
        }
        if self.flows.len() < MAX_FLOWS {
            return;
        }
        let oldest = self.flows.iter().min_by_key(|(_, flow)| flow.used);
        let oldest = oldest.map(|(client, _)| *client);
        if let Some(flow) = oldest.and_then(|client| self.flows.remove(&client)) {
            flow.answers.abort();
        }
    }

    /// Removes an idle flow. An aborted flow has already been removed.
    fn forget(&mut self, ended: Result<(UdpClient, Arc<UdpSocket>), JoinError>) {
        if let Ok((client, socket)) = ended
            && let Some(flow) = self.flows.get(&client)
            && Arc::ptr_eq(&flow.socket, &socket)
        {
            self.flows.remove(&client);
        }
    }
}

pub(super) fn open(socket: &OwnedFd) -> io::Result<HostSocket> {
    let socket = socket.try_clone()?;
    let bound = address_of(getsockname(socket.as_raw_fd())?)?;
    match bound {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
    }
    let port = bound.port();
    // SAFETY: the `AsyncFd` owns the descriptor, so it stays open as long as it is registered.
    #[allow(unsafe_code)]
    let socket = unsafe { AsyncFd::register(socket) }?;
    Ok(HostSocket { socket, port })
}

pub(super) async fn serve(port: HostSocket, rules_rx: watch::Receiver<Arc<ProxyRules>>) {
    let port = Arc::new(port);
    let mut flows = Flows::default();
    loop {
        tokio::select! {
            received = receive(&port) => {
                let Ok((datagram, client)) = received else {
                    sleep(RETRY_DELAY).await;
                    continue;
                };
                let rules = rules_rx.borrow().clone();
                if !rules.allows(client.source.ip(), client.destination.ip()) {
                    continue;
                }
                let Some((socket, target)) = flows.socket(&port, client, &rules).await else {
                    continue;
                };
                client.release_to_kernel(target);
                // An error means that no program is listening in the container.
                let _ = socket.send(&datagram).await;
            }
            Some(ended) = flows.answering.join_next() => flows.forget(ended),
        }
    }
}

async fn connect_to(target: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let any: SocketAddr = match target {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(target).await?;
    Ok(Arc::new(socket))
}

/// Forwards replies until the flow is idle.
async fn forward_answers(
    port: Arc<HostSocket>,
    client: UdpClient,
    socket: Arc<UdpSocket>,
    target: SocketAddr,
) -> (UdpClient, Arc<UdpSocket>) {
    loop {
        let readable = timeout(IDLE_TIMEOUT, socket.readable()).await;
        if !matches!(readable, Ok(Ok(()))) {
            return (client, socket);
        }
        // Allocated lazily, since idle clients need no buffer.
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        if let Ok(length) = socket.try_recv(&mut buffer) {
            let datagram = buffer.get(..length).unwrap_or_default();
            let _ = send(&port, datagram, &client).await;
            client.release_to_kernel(target);
        }
    }
}

async fn receive(port: &HostSocket) -> io::Result<(Vec<u8>, UdpClient)> {
    loop {
        let mut ready = port.socket.readable().await?;
        match ready.try_io(|socket| receive_now(socket.get_ref(), port.port)) {
            Ok(received) => return received,
            Err(_would_block) => {}
        }
    }
}

fn receive_now(socket: &OwnedFd, port: u16) -> io::Result<(Vec<u8>, UdpClient)> {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let mut space = cmsg_space!(in6_pktinfo);
    let mut parts = [IoSliceMut::new(&mut buffer)];
    let flags = MsgFlags::MSG_DONTWAIT;
    let message = recvmsg(socket.as_raw_fd(), &mut parts, Some(&mut space), flags)?;
    let destination = message.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()))
        }
        _ => None,
    });
    let destination = destination.ok_or(io::ErrorKind::InvalidData)?;
    let client = UdpClient {
        source: address_of(message.address.ok_or(io::ErrorKind::InvalidData)?)?,
        destination: SocketAddr::new(destination, port),
    };
    let length = message.bytes;
    buffer.truncate(length);
    Ok((buffer, client))
}

fn address_of(address: SockaddrStorage) -> io::Result<SocketAddr> {
    let four = address.as_sockaddr_in().map(|address| (*address).into());
    let six = || address.as_sockaddr_in6().map(|address| (*address).into());
    Ok(four.or_else(six).ok_or(io::ErrorKind::InvalidData)?)
}

/// The source address of a reply, in the format of ip(7) or ipv6(7).
enum PacketInfo {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl PacketInfo {
    fn from_source(source: IpAddr) -> Self {
        match source {
            IpAddr::V4(source) => Self::V4(in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr {
                    s_addr: u32::from_ne_bytes(source.octets()),
                },
                ipi_addr: in_addr { s_addr: 0 },
            }),
            IpAddr::V6(source) => Self::V6(in6_pktinfo {
                ipi6_addr: in6_addr {
                    s6_addr: source.octets(),
                },
                ipi6_ifindex: 0,
            }),
        }
    }

    fn message(&self) -> ControlMessage<'_> {
        match self {
            Self::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            Self::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        }
    }
}

async fn send(port: &HostSocket, datagram: &[u8], client: &UdpClient) -> io::Result<()> {
    let info = PacketInfo::from_source(client.destination.ip());
    let to = SockaddrStorage::from(client.source);
    loop {
        let mut ready = port.socket.writable().await?;
        let sent = ready.try_io(|socket| {
            let source = [info.message()];
            let parts = [IoSlice::new(datagram)];
            let flags = MsgFlags::MSG_DONTWAIT;
            Ok(sendmsg(
                socket.as_raw_fd(),
                &parts,
                &source,
                flags,
                Some(&to),
            )?)
        });
        match sent {
            Ok(sent) => return sent.map(drop),
            Err(_would_block) => {}
        }
    }
}
