//! Probes the overlay networks to check whether containers on this node can reach containers on
//! other nodes.
//!
//! ```text
//! assignment ─► [`probes`] ─► [`PeerHealth::next_round`] ─► a few probes per 5 s ──► [`PeerHealth::record`] ─┐
//!                                                         report, if the unreachable peers have changed ◄───┘
//! ```
//!
//! Managers see each node, but only the two nodes themselves can tell whether they can reach each
//! other. A probe follows the path of container traffic: from a local container's network
//! namespace, over the bridge and tunnel, it opens a TCP connection to the discard port of a
//! serving container on the other node. Whether the connection is refused or accepted, the path
//! works. A probe does not show that large packets get through or that a program responds there,
//! and a container that drops such packets itself looks unreachable.
//!
//! No container is moved because of a failed probe, since the probe does not show which of the two
//! nodes is at fault. The load balancers avoid the peer, though.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};
use wharfie_model::assignment::{AssignedNetwork, Assignment};
use wharfie_model::id::ContainerId;
use wharfie_model::task::DesiredState;
use wharfie_model::task_report::Report;
use wharfie_node::{ManagerLink, SessionReport};
use wharfie_runtime::Containers;
use wharfie_sys::namespace::NetworkNamespace;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Probe timeout. TCP retransmits a lost packet after one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of peers probed per round. In a cluster of a hundred nodes, each is probed about once a
/// minute.
const PEERS_PER_ROUND: usize = 8;
/// Maximum number of peers per round that are retried after failing to respond. The other peers
/// need their turn too.
const RETRIES_PER_ROUND: usize = PEERS_PER_ROUND / 2;
/// Number of consecutive failed probes after which a peer counts as unreachable. By then the
/// managers have noticed which containers went down with their node.
const UNREACHABLE_AFTER: u32 = 3;
/// The discard port (RFC 863). No program listens there, so the kernel itself refuses the
/// connection.
pub(super) const DISCARD_PORT: u16 = 9;

/// One connection attempt: from a container here to an address on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Probe {
    from: ContainerId,
    to: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    Reached,
    Lost,
}

/// The results so far. A peer is identified by the address of its tunnel.
#[derive(Debug, Default)]
struct PeerHealth {
    /// Consecutive failed probes per peer. Responsive peers have no entry.
    failures: BTreeMap<IpAddr, u32>,
    /// The most recently probed peer.
    last_probed: Option<IpAddr>,
}

impl PeerHealth {
    /// Chooses the peers to probe now, and forgets those that share no network with this node any more.
    fn next_round(&mut self, peers: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        self.failures.retain(|peer, _| peers.contains(peer));
        let mut round: BTreeSet<IpAddr> = self
            .failures
            .keys()
            .copied()
            .take(RETRIES_PER_ROUND)
            .collect();
        let last = self.last_probed;
        let (before, after): (Vec<&IpAddr>, Vec<&IpAddr>) =
            (peers.iter()).partition(|peer| last.is_some_and(|last| **peer <= last));
        for peer in after.into_iter().chain(before) {
            if round.len() == PEERS_PER_ROUND {
                break;
            }
            round.insert(*peer);
            self.last_probed = Some(*peer);
        }
        round
    }

    fn record(&mut self, peer: IpAddr, result: ProbeResult) {
        match result {
            ProbeResult::Reached => {
                self.failures.remove(&peer);
            }
            ProbeResult::Lost => {
                let failures = self.failures.entry(peer).or_default();
                *failures = failures.saturating_add(1);
            }
        }
    }

    fn unreachable_peers(&self) -> BTreeSet<IpAddr> {
        self.failures
            .iter()
            .filter(|(_, failures)| **failures >= UNREACHABLE_AFTER)
            .map(|(peer, _)| *peer)
            .collect()
    }
}

/// Returns all possible probes, keyed by peer.
fn probes(assignment: &Assignment) -> BTreeMap<IpAddr, Vec<Probe>> {
    let mut probes: BTreeMap<IpAddr, Vec<Probe>> = BTreeMap::new();
    for network in &assignment.networks {
        if !network.inter_container {
            continue;
        }
        let (Some(overlay), Some(from)) =
            (&network.overlay, running_container_on(assignment, network))
        else {
            continue;
        };
        let serving: BTreeSet<IpAddr> = network.names.values().flatten().copied().collect();
        for remote in &overlay.remote {
            if serving.contains(&remote.address) {
                probes.entry(remote.node).or_default().push(Probe {
                    from: from.clone(),
                    to: remote.address,
                });
            }
        }
    }
    probes
}

fn running_container_on<'a>(
    assignment: &'a Assignment,
    network: &AssignedNetwork,
) -> Option<&'a ContainerId> {
    let is_attached = |task: &wharfie_model::assignment::AssignedTask| {
        let mut interfaces = task.interfaces.iter();
        interfaces.any(|interface| interface.network == network.id)
    };
    assignment
        .tasks
        .iter()
        .find(|task| task.desired == DesiredState::Running && is_attached(task))
        .map(|task| &task.container)
}

/// The probe loop's channel endpoints, and the driver that knows the containers' processes.
pub struct ProbeChannels {
    pub assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub manager_link_rx: watch::Receiver<ManagerLink>,
    pub report_tx: mpsc::Sender<SessionReport>,
    pub containers: Arc<Containers>,
    /// The tunnel addresses of the unreachable peers, for [`peers`](super::peers).
    pub broken_tunnels_tx: watch::Sender<BTreeSet<IpAddr>>,
}

/// Probes peers until the node loop has ended, and reports changes of the set of unreachable ones.
pub async fn run(mut channels: ProbeChannels) {
    let mut health = PeerHealth::default();
    let mut rounds = interval(PROBE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = None;
    for round in 0.. {
        tokio::select! {
            _ = rounds.tick() => probe_peers(&mut health, &channels, round).await,
            changed = channels.manager_link_rx.changed() => if changed.is_err() {
                return;
            },
        }
        (channels.broken_tunnels_tx).send_replace(health.unreachable_peers());
        let ManagerLink::Connected { session } = *channels.manager_link_rx.borrow_and_update()
        else {
            continue;
        };
        let current = (session, health.unreachable_peers());
        if reported.as_ref() == Some(&current) {
            continue;
        }
        let report = Report {
            unreachable_peers: Some(current.1.clone()),
            ..Report::default()
        };
        let report = SessionReport { session, report };
        if channels.report_tx.send(report).await.is_err() {
            return;
        }
        reported = Some(current);
    }
}

async fn probe_peers(health: &mut PeerHealth, channels: &ProbeChannels, round: usize) {
    let probes = probes(&channels.assignment_rx.borrow().clone());
    let peers = health.next_round(&probes.keys().copied().collect());
    let attempts = peers.iter().filter_map(|peer| {
        // A different container each time: one of them may drop packets for reasons of its own.
        let probes = probes.get(peer)?;
        let probe = probes.get(round % probes.len())?;
        Some(async move { (*peer, connect(&channels.containers, probe).await) })
    });
    for (peer, result) in join_all(attempts).await {
        if let Some(result) = result {
            health.record(peer, result);
        }
    }
}

/// Runs one probe. Returns `None` if it was not possible, for example because the container is not
/// running yet.
async fn connect(containers: &Containers, probe: &Probe) -> Option<ProbeResult> {
    let pids = containers.pids(&probe.from).await.ok()?;
    let namespace = NetworkNamespace::of(*pids.first()?).ok()?;
    if namespace.is_ours().ok()? {
        return None;
    }
    let to = SocketAddr::new(probe.to, DISCARD_PORT);
    let connect = move || TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).map(drop);
    match namespace.run(connect).await.map_err(|error| error.kind()) {
        Ok(()) | Err(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => {
            Some(ProbeResult::Reached)
        }
        Err(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
            Some(ProbeResult::Lost)
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests;
