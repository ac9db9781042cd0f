//! Decides when a container without a health check can take connections.
//!
//! A declared port is no promise: a worker often shares its image with a server. So a container is held
//! back only for the ports on which another container of its service accepts connections. A service that
//! sleeps is always held back for the ports of its routes. If no other container is left, the ports on which the last one
//! was listening count.
//!
//! ```text
//! start ─► listens on all declared ports ─────────────────────────────────► ready
//!            └─ no ─► the others accept on none of the rest ──────────────► ready
//!                        └─ they do ─► `Starting` until it listens there ─► ready
//! ```

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use wharfie_model::container::Protocol;
use wharfie_model::id::TaskId;
use wharfie_model::interruption::WaitingClients;
use wharfie_model::virtual_address::VirtualAddress;
use wharfie_node::host::Run;
use wharfie_sys::namespace::NetworkNamespace;

use crate::connections::{HURRIED_INTERVAL, Listeners, listening_ports};
use crate::{LinuxHost, has_namespaces};

/// How long a start waits for a first port before the other containers are asked.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit for a container that replaces none: it may be a standby. An update has its own deadline.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for further ports that are not published: the new version may have dropped them.
const OTHER_PORTS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const MAX_ASKED_CONTAINERS: usize = 3;
const MAX_ASKED_PORTS: usize = 16;
/// The file with a task and the ports that it waits for, from which a restarted agent continues.
const RECORD: &str = "awaited_ports";

impl LinuxHost {
    /// Waits briefly for a container that has just started. Returns false if it needs [`Self::wait_until_ready`].
    pub(super) async fn is_ready_soon(
        &self,
        run: &Run,
        Listeners { pid, ports }: Listeners,
    ) -> bool {
        if let Some(clients) = waiting_clients(run) {
            // Undeclared ports may be random, or may have changed with the version: the first one will do.
            let recorded = self.record_awaited(run, &(&clients.ports & &ports)).await;
            if let Err(error) = &recorded {
                warn!(%error, "cannot wait for the ports of a container");
            }
            return recorded.is_err();
        }
        let others = other_containers(run);
        // The first container of a single-replica service takes no connections away from another one.
        let is_balanced = run.task.uses_ingress
            || run.task.must_listen
            || !others.is_empty()
            || own_services(run).any(|it| !it.is_single);
        if ports.is_empty() || !is_balanced || run.task.interfaces.is_empty() {
            return true;
        }
        let listening = wait_for(pid, LISTEN_TIMEOUT, POLL_INTERVAL, |listening| {
            !listening.is_empty()
        })
        .await;
        let missing = &ports - &listening;
        // A sidecar that serves the ports joins only a running container.
        let has_no_model = others.is_empty() && !run.task.must_listen;
        if missing.is_empty() || has_no_model || run.task.has_network_sidecars {
            return true;
        }
        let recorded = async {
            let former = |port: &u16| {
                (self.former_target(run, *port))
                    .or_else(|| self.former_routed_port(run, *port))
                    .unwrap_or(*port)
            };
            let mut accepted = accepted_ports(
                pid,
                &others,
                &missing
                    .iter()
                    .flat_map(|port| [*port, former(port)])
                    .collect(),
            )
            .await?;
            accepted.extend(
                run.task
                    .routed_ports
                    .iter()
                    .filter(|_| run.task.must_listen),
            );
            let awaited = BTreeSet::from_iter(
                missing
                    .iter()
                    .filter(|port| accepted.contains(port) || accepted.contains(&former(port)))
                    .copied(),
            );
            if !awaited.is_empty() {
                self.record_awaited(run, &awaited).await?;
            }
            io::Result::Ok(awaited.is_empty())
        };
        recorded.await.unwrap_or_else(|error| {
            if has_namespaces(pid) {
                warn!(%error, "cannot wait for the ports of a container");
            }
            true
        })
    }

    /// Returns the container port that the same host port leads to until this version takes it over.
    fn former_target(&self, run: &Run, target: u16) -> Option<u16> {
        let own = run
            .task
            .spec
            .ports
            .iter()
            .find(|it| it.target == target && it.protocol == Protocol::Tcp)?;
        let assignment = self.announced_tx.borrow();
        Some(
            assignment
                .published
                .iter()
                .find(|it| Some(it.port) == own.ingress_port() && it.protocol == Protocol::Tcp)?
                .target,
        )
    }

    /// Returns the port that the service's domains lead to until this version takes them over.
    fn former_routed_port(&self, run: &Run, port: u16) -> Option<u16> {
        let (assignment, others) = (self.announced_tx.borrow(), other_containers(run));
        let backends = assignment.http.routes.iter().flat_map(|it| &it.backends);
        let ports = backends
            .filter(|it| others.contains(&it.ip()))
            .map(SocketAddr::port);
        let mut former = ports.filter(|it| !run.task.routed_ports.contains(it));
        former
            .next()
            .filter(|_| run.task.routed_ports.contains(&port))
    }

    pub(super) async fn wait_until_ready(&self, run: &Run) {
        let pid = self.running().get(&run.task.container).map(|it| it.pid);
        let Some((pid, awaited)) = pid.zip(self.awaited_ports(run).await) else {
            return;
        };
        if let Some(clients) = waiting_clients(run) {
            let has_begun = |listening: &BTreeSet<u16>| !listening.is_empty();
            if has_begun(&wait_for(pid, clients.timeout, HURRIED_INTERVAL, has_begun).await) {
                // The new version may have dropped a port. The clients of the others must be served before their timeout.
                let limit = OTHER_PORTS_TIMEOUT.min(clients.timeout / 2);
                wait_for(pid, limit, HURRIED_INTERVAL, |it| it.is_superset(&awaited)).await;
            }
            return self.report_if_exiting(&run.task, pid).await;
        }
        let is_update = run.task.replaces.is_some() && run.task.restarts == 0;
        let limit = if is_update || run.task.must_listen {
            Duration::MAX
        } else {
            STANDBY_TIMEOUT
        };
        let targets = run.task.spec.ports.iter().map(|port| port.target);
        let published = &awaited & &targets.chain(run.task.routed_ports.clone()).collect();
        let has_begun =
            |listening: &BTreeSet<u16>| !listening.is_empty() && listening.is_superset(&published);
        if has_begun(&wait_for(pid, limit, POLL_INTERVAL, has_begun).await) {
            wait_for(pid, OTHER_PORTS_TIMEOUT, POLL_INTERVAL, |listening| {
                listening.is_superset(&awaited)
            })
            .await;
        }
    }

    pub(super) async fn awaited_ports(&self, run: &Run) -> Option<BTreeSet<u16>> {
        // Most runs have no record.
        let record = tokio::fs::read(self.record_path(run)).await.ok()?;
        let (task, ports): (TaskId, _) = serde_json::from_slice(&record).ok()?;
        (task == run.task.id).then_some(ports)
    }

    async fn record_awaited(&self, run: &Run, ports: &BTreeSet<u16>) -> io::Result<()> {
        let record = serde_json::to_vec(&(&run.task.id, ports))?;
        tokio::fs::write(self.record_path(run), record).await
    }

    fn record_path(&self, run: &Run) -> PathBuf {
        self.drivers
            .containers
            .directory(&run.task.container)
            .join(RECORD)
    }
}

/// Returns the clients that wait for a container to listen. A sidecar that serves the ports joins only a running container.
fn waiting_clients(run: &Run) -> Option<&WaitingClients> {
    let clients = run.task.waiting_clients.as_ref();
    clients.filter(|it| !it.ports.is_empty() && !run.task.has_network_sidecars)
}

fn own_services(run: &Run) -> impl Iterator<Item = &VirtualAddress> {
    let all = run
        .networks
        .iter()
        .flat_map(|network| &network.virtual_addresses);
    all.filter(|service| run.task.virtual_addresses.contains_key(&service.address))
}

fn other_containers(run: &Run) -> Vec<IpAddr> {
    let backends = own_services(run).flat_map(|service| &service.backends);
    let others = backends.filter(|backend| {
        !run.task
            .virtual_addresses
            .values()
            .any(|own| own == *backend)
    });
    others.take(MAX_ASKED_CONTAINERS).copied().collect()
}

/// Polls a container's ports until they are enough, the time is over, or it has exited. Returns them.
async fn wait_for(
    pid: u32,
    limit: Duration,
    max_interval: Duration,
    are_enough: impl Fn(&BTreeSet<u16>) -> bool,
) -> BTreeSet<u16> {
    let started_at = Instant::now();
    loop {
        let listening = listening_ports(pid).await;
        if are_enough(&listening) || started_at.elapsed() >= limit || !has_namespaces(pid) {
            return listening;
        }
        // A small program listens within a few milliseconds.
        sleep((started_at.elapsed() / 4).clamp(Duration::from_millis(2), max_interval)).await;
    }
}

/// Returns the ports on which one of the hosts accepts a connection from a container.
async fn accepted_ports(
    pid: u32,
    hosts: &[IpAddr],
    ports: &BTreeSet<u16>,
) -> io::Result<BTreeSet<u16>> {
    let ports = ports.iter().take(MAX_ASKED_PORTS);
    let targets = Vec::from_iter(
        ports.flat_map(|port| hosts.iter().map(|host| SocketAddr::new(*host, *port))),
    );
    let open = |target: SocketAddr| {
        Ok((
            if target.is_ipv4() {
                TcpSocket::new_v4()?
            } else {
                TcpSocket::new_v6()?
            },
            target,
        ))
    };
    let sockets: Vec<_> = NetworkNamespace::of(pid)?
        .run(move || targets.into_iter().map(open).collect())
        .await?;
    let attempts = sockets.into_iter().map(|(socket, target)| async move {
        matches!(
            timeout(CONNECT_TIMEOUT, socket.connect(target)).await,
            Ok(Ok(_))
        )
        .then_some(target.port())
    });
    Ok(join_all(attempts).await.into_iter().flatten().collect())
}
