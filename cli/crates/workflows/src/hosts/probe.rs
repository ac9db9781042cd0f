//! A host's side of the check of the ports: `system probe-ports`, which a client runs over ssh on
//! several hosts at once.
//!
//! ```text
//! probe ── Listening ──► client        one JSON line each
//!       ◄── Peers ──────
//!       ── Observation ─► …            until standard input ends
//! ```
//!
//! Datagrams are not answered, just as VXLAN packets are not: the receiver reports them. A firewall
//! that admits only the port itself therefore passes.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::future::{join_all, join3};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};
use wharfie_model::sorted_json;
use wharfie_output as output;

use crate::error::CliError;

/// The TCP port on which a node listens for other nodes by default, and the UDP port of VXLAN.
pub(super) const CLUSTER_PORT: u16 = 2377;
pub(super) const TUNNEL_PORT: u16 = 4789;
/// Precedes the sender's address in a datagram.
const GREETING: &str = "wharfie probe from ";
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A probe whose client has vanished must not keep the ports.
const LIFETIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Listening {
    /// The address from which the host reaches the manager, and which it would advertise.
    pub(super) source: Option<IpAddr>,
    pub(super) is_cluster_port_taken: bool,
    pub(super) is_tunnel_port_taken: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Peers {
    /// The address by which the peers know this host.
    pub(super) own: IpAddr,
    pub(super) peers: Vec<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Observation {
    ConnectedTo(IpAddr),
    ReceivedFrom(IpAddr),
    /// This host's own firewall rejects the datagram.
    CannotSendTo(IpAddr),
}

/// Runs the probe.
pub async fn run(manager: Option<IpAddr>) -> Result<(), CliError> {
    let any: IpAddr = match manager {
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        Some(IpAddr::V4(_)) | None => Ipv4Addr::UNSPECIFIED.into(),
    };
    // The kernel completes connections, so none needs to be accepted.
    let listener = unless_taken(TcpListener::bind((any, CLUSTER_PORT)).await)?;
    let receiver = unless_taken(UdpSocket::bind((any, TUNNEL_PORT)).await)?;
    let sender = UdpSocket::bind((any, 0)).await?;
    let source = match manager {
        Some(manager) => Some(source_address(any, manager).await.map_err(|error| {
            CliError::from(error).context(format!("cannot reach the manager {manager}"))
        })?),
        None => None,
    };
    report(&Listening {
        source,
        is_cluster_port_taken: listener.is_none(),
        is_tunnel_port_taken: receiver.is_none(),
    });
    timeout(LIFETIME, observe(&sender, receiver.as_ref())).await?
}

async fn observe(sender: &UdpSocket, receiver: Option<&UdpSocket>) -> Result<(), CliError> {
    let mut input = BufReader::new(stdin()).lines();
    let Some(line) = input.next_line().await? else {
        return Ok(());
    };
    let Peers { own, peers } = serde_json::from_str(&line)?;
    let observing = join3(
        join_all(peers.iter().map(|peer| connect(*peer))),
        join_all(peers.iter().map(|peer| send(sender, own, peer.ip()))),
        receive(receiver, &peers),
    );
    tokio::select! {
        _ = observing => {}
        _ = input.next_line() => {}
    }
    Ok(())
}

async fn connect(peer: SocketAddr) {
    while TcpStream::connect(peer).await.is_err() {
        sleep(RETRY_INTERVAL).await;
    }
    report(&Observation::ConnectedTo(peer.ip()));
}

async fn send(socket: &UdpSocket, own: IpAddr, peer: IpAddr) {
    let (datagram, target) = (format!("{GREETING}{own}"), (peer, TUNNEL_PORT));
    while socket.send_to(datagram.as_bytes(), target).await.is_ok() {
        sleep(RETRY_INTERVAL).await;
    }
    report(&Observation::CannotSendTo(peer));
}

/// Never returns, since the peers need the ports until the client has heard enough.
async fn receive(socket: Option<&UdpSocket>, peers: &[SocketAddr]) {
    let mut unheard: BTreeSet<IpAddr> = peers.iter().map(SocketAddr::ip).collect();
    let mut buffer = [0; 128];
    while let Some(socket) = socket
        && let Ok(length) = socket.recv(&mut buffer).await
    {
        let text = String::from_utf8_lossy(&buffer[..length]);
        let sender = (text.strip_prefix(GREETING)).and_then(|text| text.parse::<IpAddr>().ok());
        if let Some(sender) = sender.filter(|sender| unheard.remove(sender)) {
            report(&Observation::ReceivedFrom(sender));
        }
    }
    std::future::pending::<()>().await;
}

/// Asks the routing table, without sending anything.
async fn source_address(any: IpAddr, manager: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((manager, CLUSTER_PORT)).await?;
    Ok(socket.local_addr()?.ip())
}

fn unless_taken<T>(bound: io::Result<T>) -> io::Result<Option<T>> {
    match bound {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
        bound => bound.map(Some),
    }
}

fn report(message: &impl Serialize) {
    output::stream_line(sorted_json::to_value(message).to_string());
}
