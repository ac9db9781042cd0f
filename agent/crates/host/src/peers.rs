//! Finds out, without the managers, which containers on other hosts this node cannot reach.
//!
//! ```text
//! assignment ─► [`Remotes`] ─► a probe per host in each round ─► [`Detector`] ─► [`routing`](super::routing)
//! ```
//!
//! A probe is half a TCP handshake, which the peer's kernel answers, whether or not a program
//! listens. So a host whose agent restarts, or whose CPUs are all busy, stays alive.
//!
//! A node that has lost the managers is not told when containers move. It then probes each
//! container behind its published ports and domains as well.

mod answered;
mod detector;
mod remotes;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use socket2::SockRef;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};
use wharfie_model::assignment::PeerState;
use wharfie_node::ManagerLink;

use self::answered::Answered;
use self::detector::Detector;
use self::remotes::{Remotes, Target};
use super::LinuxHost;
use super::reachability::DISCARD_PORT;

/// The length of a [`Detector`]'s round. A client repeats its SYN after a second, and the rules must
/// have changed by then, or it waits another one.
const PROBE_INTERVAL: Duration = Duration::from_millis(150);
/// A late answer still shows that the link is only slow.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Probes until the node shuts down. `broken_tunnels` has the result of [`reachability`](super::reachability).
/// The file `record` outlives the process, but not a reboot.
pub async fn run(
    host: Arc<LinuxHost>,
    manager_link: watch::Receiver<ManagerLink>,
    broken_tunnels: watch::Receiver<BTreeSet<IpAddr>>,
    record: PathBuf,
) {
    let mut answered = Answered::read(record);
    let mut announced = host.announced_tx.subscribe();
    announced.mark_changed();
    let (mut remotes, mut detectors) = (Remotes::default(), BTreeMap::<Target, Detector>::new());
    let mut probes = FuturesUnordered::new();
    let mut rounds = interval(PROBE_INTERVAL);
    // A node that was stalled itself has missed rounds, not answers.
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some((target, is_answered)) = probes.next() => {
                if is_answered && let Some(detector) = detectors.get_mut(&target) {
                    update(target, detector, Detector::record_answer);
                    answered.insert(target);
                }
                continue;
            }
            Ok(()) = announced.changed() => {
                let assignment = announced.borrow_and_update().clone();
                remotes.follow(&assignment, Instant::now());
            }
            _ = rounds.tick(), if !remotes.is_empty() || !detectors.is_empty() => {
                let is_alone = matches!(*manager_link.borrow(), ManagerLink::Lost);
                let targets = remotes.targets(is_alone);
                detectors.retain(|target, _| targets.contains(target));
                for target in targets {
                    let detector = detectors.entry(target).or_insert_with(|| Detector::of(target, answered.contains(target)));
                    // Without a socket, this round says nothing about the peer.
                    let Ok(sockets) = sockets(target, detector) else { continue };
                    update(target, detector, Detector::begin_round);
                    probes.extend(sockets.into_iter().map(|(socket, to)| probe(target, socket, to)));
                }
            }
            else => return,
        }
        let state_of = |target| detectors.get(&target).map(Detector::state);
        let states = remotes.states(state_of, &broken_tunnels.borrow(), Instant::now());
        host.set_unreachable(states);
    }
}

/// Changes a detector, and logs its new verdict.
fn update(target: Target, detector: &mut Detector, change: fn(&mut Detector)) {
    let before = detector.state();
    change(detector);
    let peer = target.address().ip();
    match (before, detector.state()) {
        (PeerState::Alive, PeerState::Suspect) => {
            warn!(%peer, "a peer does not respond; new connections go to other replicas");
        }
        (PeerState::Suspect, PeerState::Dead) => {
            warn!(%peer, "a peer still does not respond; its connections are reset");
        }
        (PeerState::Suspect | PeerState::Dead, PeerState::Alive) => {
            info!(%peer, "a peer responds again");
        }
        _ => {}
    }
}

/// Opens the sockets of one round. A host that is late is also asked on a second port, in case a
/// firewall has closed only the cluster's.
fn sockets(target: Target, detector: &Detector) -> io::Result<Vec<(TcpSocket, SocketAddr)>> {
    let mut addresses = vec![target.address()];
    if let Target::Host(address) = target
        && detector.is_late()
    {
        addresses.push(SocketAddr::new(address.ip(), DISCARD_PORT));
    }
    let open = |address: SocketAddr| {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // The reset overtakes the delayed ACK, so the listening program never sees a connection.
        // HAProxy's checks do the same.
        SockRef::from(&socket).set_tcp_quickack(false)?;
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        Ok((socket, address))
    };
    addresses.into_iter().map(open).collect()
}

/// Returns whether the target has answered.
async fn probe(target: Target, socket: TcpSocket, to: SocketAddr) -> (Target, bool) {
    let is_answered = match timeout(PROBE_TIMEOUT, socket.connect(to)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    };
    (target, is_answered)
}
