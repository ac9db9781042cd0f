//! Checks the cluster's ports between new hosts and all other nodes, before any of them joins.
//!
//! A node that joins through a half-open firewall looks healthy, while its containers cannot reach
//! the others. So each host runs a [probe](super::probe), and real packets travel in each direction.

mod paths;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::{join_all, select_all};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::{Instant, timeout, timeout_at};
use wharfie_api_types::x::node::NodeView;
use wharfie_client::SshAddress;
use wharfie_model::node::NodeState;
use wharfie_output as output;

use self::paths::{Party, Verdict, are_peers, paths};
use super::address_of;
use super::host::Host;
use super::probe::{CLUSTER_PORT, Listening, Observation, Peers, TUNNEL_PORT};
use super::shell::{Privilege, Shell};
use crate::error::CliError;

/// Enough for TCP to repeat a lost SYN twice.
const PACKET_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a probe to start or to exit.
const PROBE_TIMEOUT: Duration = Duration::from_secs(40);

/// Checks that the first node of a cluster can have the tunnels' port. The node itself reports a
/// TCP port that is taken, but it would only notice this one with its first overlay network.
pub async fn check_alone(host: &Host) -> Result<(), CliError> {
    let started = Probe::start(host.address(), None).await;
    let (probe, listening) = started.map_err(|error| host.blame(error))?;
    probe.stop().await;
    if listening.is_tunnel_port_taken {
        return Err(host.blame(taken("UDP", TUNNEL_PORT)));
    }
    Ok(())
}

/// Checks the paths from and to new hosts. `advertise` overrides the address of a single new host.
pub async fn check_between(
    hosts: &[&Host],
    advertise: Option<IpAddr>,
    nodes: &[NodeView],
    manager: IpAddr,
) -> Result<(), CliError> {
    let new = join_all(
        hosts
            .iter()
            .map(|host| probe_host(host, advertise, manager)),
    );
    let ready = nodes.iter().filter(|node| node.status == NodeState::Ready);
    let old = join_all(ready.map(|node| probe_node(node, manager)));
    let (new, old) = tokio::join!(new, old);
    let new = new.into_iter().collect::<Result<Vec<_>, CliError>>()?;
    let (mut parties, mut probes): (Vec<Party>, Vec<Option<Probe>>) =
        new.into_iter().chain(old.into_iter().flatten()).unzip();
    let observed = observe(&mut parties, &mut probes).await;
    // The nodes need the ports next.
    join_all(probes.into_iter().flatten().map(Probe::stop)).await;
    observed?;
    let list = |verdict| -> String {
        let paths = paths(&parties, verdict);
        paths.iter().map(|path| format!("\n  {path}")).collect()
    };
    let (blocked, unknown) = (list(Verdict::Blocked), list(Verdict::Unknown));
    if !blocked.is_empty() {
        let error = CliError::new(format!("these ports cannot be reached:{blocked}"));
        return Err(error.hint(
            "Open them between all nodes, in the hosts' firewalls and in those of your provider. Then run this command again.",
        ));
    }
    if !unknown.is_empty() {
        output::note(format!(
            "These ports were not checked, because a node is using them or ssh cannot reach it. `wharfie node ls` warns if containers cannot reach each other.{unknown}"
        ));
    }
    Ok(())
}

async fn probe_host(
    host: &Host,
    advertise: Option<IpAddr>,
    manager: IpAddr,
) -> Result<(Party, Option<Probe>), CliError> {
    let started = Probe::start(host.address(), Some(manager)).await;
    let (probe, listening) = started.map_err(|error| host.blame(error))?;
    if listening.is_cluster_port_taken {
        return Err(host.blame(taken("TCP", CLUSTER_PORT)));
    }
    if listening.is_tunnel_port_taken {
        return Err(host.blame(taken("UDP", TUNNEL_PORT)));
    }
    let address = (advertise.or(listening.source))
        .ok_or_else(|| host.blame(CliError::new("the probe did not report an address")))?;
    let party = Party {
        name: host.address().to_string(),
        address: SocketAddr::new(address, CLUSTER_PORT),
        is_new: true,
        listening: Some(listening),
        observed: BTreeSet::new(),
    };
    Ok((party, Some(probe)))
}

/// A node that this user cannot log in to still takes connections from the new hosts.
async fn probe_node(node: &NodeView, manager: IpAddr) -> Option<(Party, Option<Probe>)> {
    let address = node.address?;
    let started = match address_of(node) {
        Some(ssh) => Probe::start(&ssh, Some(manager)).await.ok(),
        None => None,
    };
    let (probe, listening) = started.unzip();
    let party = Party {
        name: node.hostname.clone(),
        address,
        is_new: false,
        listening,
        observed: BTreeSet::new(),
    };
    Some((party, probe))
}

/// Collects observations until no path is blocked, or the time is up.
async fn observe(parties: &mut [Party], probes: &mut [Option<Probe>]) -> Result<(), CliError> {
    for (party, probe) in parties.iter().zip(probes.iter_mut()) {
        let Some(probe) = probe else { continue };
        let peers = parties.iter().filter(|other| are_peers(party, other));
        let peers = Peers {
            own: party.address.ip(),
            peers: peers.map(|peer| peer.address).collect(),
        };
        let sent = probe.send(&peers).await;
        sent.map_err(|error| error.context(party.name.clone()))?;
    }
    let deadline = Instant::now() + PACKET_TIMEOUT;
    // Only a party with a probe can be the source of a blocked path, so there is one to read from.
    while !paths(parties, Verdict::Blocked).is_empty() {
        let reads = probes.iter_mut().enumerate().filter_map(|(index, probe)| {
            let probe = probe.as_mut()?;
            Some(Box::pin(async move {
                (index, probe.read::<Observation>().await)
            }))
        });
        let Ok(((index, read), ..)) = timeout_at(deadline, select_all(reads)).await else {
            break;
        };
        let party = &mut parties[index];
        let observation = read.map_err(|error| error.context(party.name.clone()))?;
        party.observed.insert(observation);
    }
    Ok(())
}

fn taken(protocol: &str, port: u16) -> CliError {
    CliError::new(format!("{protocol} port {port} is in use")).hint(
        "Stop the program that uses it; `ss -tulpn` names it. Docker Swarm uses the same ports. A node that has just left a cluster can keep them for a minute.",
    )
}

/// A running `wharfie system probe-ports`.
struct Probe {
    ssh: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Probe {
    async fn start(
        address: &SshAddress,
        manager: Option<IpAddr>,
    ) -> Result<(Self, Listening), CliError> {
        let shell = Shell {
            address: address.clone(),
            privilege: Privilege::Login,
        };
        let manager = manager.map_or_else(String::new, |manager| format!(" {manager}"));
        let mut ssh = shell.spawn(&format!("wharfie system probe-ports{manager}"))?;
        let stdout = ssh.stdout.take();
        let stdout = stdout.ok_or_else(|| CliError::new("ssh has no standard output"))?;
        let output = BufReader::new(stdout).lines();
        let mut probe = Self { ssh, output };
        let started = async {
            match probe.read::<Listening>().await {
                Ok(listening) => Ok((probe, listening)),
                // Its own message is the better one.
                Err(error) => Err(shell.finish(probe.ssh).await.err().unwrap_or(error)),
            }
        };
        let started = timeout(PROBE_TIMEOUT, started).await;
        let started = started.unwrap_or_else(|elapsed| Err(elapsed.into()));
        started.map_err(|error: CliError| error.context("cannot check the ports"))
    }

    async fn send(&mut self, peers: &Peers) -> Result<(), CliError> {
        let input = self.ssh.stdin.as_mut();
        let input = input.ok_or_else(|| CliError::new("ssh has no standard input"))?;
        let line = format!("{}\n", serde_json::to_string(peers)?);
        Ok(input.write_all(line.as_bytes()).await?)
    }

    async fn read<T: DeserializeOwned>(&mut self) -> Result<T, CliError> {
        let line = self.output.next_line().await?;
        let line = line.ok_or_else(|| CliError::new("the probe has exited"))?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Closes the probe's input, and waits until it has released the ports.
    async fn stop(mut self) {
        // If it has not, the node reports the port that is taken.
        let _ = timeout(PROBE_TIMEOUT, self.ssh.wait()).await;
    }
}
