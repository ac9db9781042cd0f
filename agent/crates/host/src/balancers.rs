//! Applies the routing of new connections: an assignment's names, virtual addresses, ingress ports
//! and domains.
//!
//! ```text
//! announce ─► DNS ─┬─► ingress ports and domains of this host ────┬─► BalancersApplied
//!                  └─► virtual addresses: host and containers ────┘
//! ```
//!
//! Only the latest assignment matters; one that arrives in the meantime is applied next. A starting
//! container gets the latest assignment's virtual addresses before its program runs. Containers
//! that this node cannot reach are left out: see [`routing`](super::routing). Connections in the [`queues`](super::queues) go
//! on only after these changes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;
use wharfie_model::assignment::{AssignedNetwork, Assignment, IngressPort, PeerState};
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_network::{HttpListener, NetworkError};
use wharfie_node::host::HostEvent;
use wharfie_sys::error_chain::ErrorChain;

use super::queues::Change;
use super::routing::Routing;
use super::{LinuxHost, has_namespaces};

/// Retry interval after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Retry interval while another program holds a published port.
const PORT_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How long a start waits for the rules of the other containers.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Applies each announced assignment until the host is dropped.
pub(super) async fn run(host: Weak<LinuxHost>, mut announced: watch::Receiver<Arc<Routing>>) {
    // Start with the ports that an earlier process published, since some may have to be closed.
    let mut published = host
        .upgrade()
        .map_or_else(Vec::new, |host| host.drivers.networks.ingress_ports());
    let mut ended = Arc::default();
    let mut timeout_at = None;
    while (next_assignment(&host, &mut announced, timeout_at).await).is_some() {
        let routing = announced.borrow_and_update().clone();
        let assignment = &routing.assignment;
        let Some(host) = host.upgrade() else { return };
        host.queue_all(assignment, Change::Extend).await;
        let (is_published, is_routed, is_host_balanced, is_balanced) = tokio::join!(
            host.publish(&mut published, &assignment.published),
            host.route(assignment),
            host.balance_host(&assignment.networks),
            async {
                let is_balanced = host.balance_all().await;
                host.balanced_tx.send_replace(assignment.number());
                is_balanced
            },
        );
        timeout_at = host.queues.next_deadline(Instant::now());
        host.queue_all(assignment, Change::Replace).await;
        let has_rules = is_published && is_host_balanced && is_balanced;
        let is_applied = has_rules && is_routed;
        if has_rules && ended != routing.unreachable {
            ended = routing.unreachable.clone();
            host.end_flows(&routing).await;
        }
        if is_applied {
            host.applied_tx.send_replace(assignment.clone());
            let number = assignment.number();
            let event = HostEvent::BalancersApplied { number };
            if host.event_tx.send(event).await.is_err() {
                return;
            }
        } else {
            drop(host);
            announced.mark_changed();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Waits for an assignment or for the timeout of a queue, and in the meantime binds the ports that other programs release.
/// Returns `None` if the host is dropped.
async fn next_assignment(
    host: &Weak<LinuxHost>,
    announced: &mut watch::Receiver<Arc<Routing>>,
    timeout_at: Option<Instant>,
) -> Option<()> {
    let networks = host.upgrade()?.drivers.networks.clone();
    loop {
        let must_retry = !networks.unpublished_ports().is_empty();
        tokio::select! {
            changed = announced.changed() => return changed.ok(),
            () = sleep_until(timeout_at.unwrap_or_else(Instant::now)), if timeout_at.is_some() => return Some(()),
            () = tokio::time::sleep(PORT_RETRY_INTERVAL), if must_retry => {}
        }
        if let Err(error) = networks.retry_unpublished_ports().await {
            warn!(%error, "cannot publish the ports of services");
        }
    }
}

impl LinuxHost {
    /// Hands the last assignment to the load balancers.
    pub(super) fn follow_assignment(&self) {
        self.routing_tx.send_modify(|routing| {
            let states = routing.unreachable.states.clone();
            *routing = Arc::new(Routing::of(self.announced_tx.borrow().clone(), states));
        });
    }

    /// Returns a future that ends when this node's containers have the rules of the assignment that is the last one now.
    /// They would otherwise see the first connections of a new container under its own address.
    pub(super) fn until_balanced(&self) -> impl Future<Output = ()> + use<> {
        let number = self.announced_tx.borrow().number();
        let mut balanced = self.balanced_tx.subscribe();
        async move {
            // A start must not depend on a load balancer that is stuck.
            let _ = timeout(BALANCE_TIMEOUT, balanced.wait_for(|it| *it >= number)).await;
        }
    }

    /// Tells the load balancers which containers this node cannot reach.
    pub(super) fn set_unreachable(&self, states: BTreeMap<IpAddr, PeerState>) {
        self.routing_tx.send_if_modified(|routing| {
            let has_changed = routing.unreachable.states != states;
            if has_changed {
                *routing = Arc::new(Routing::of(self.announced_tx.borrow().clone(), states));
            }
            has_changed
        });
    }

    /// Ends the connections to unreachable containers, on the host and in its containers.
    async fn end_flows(&self, routing: &Routing) {
        let (networks, unreachable) = (&self.drivers.networks, &routing.unreachable);
        // Each container takes a walk through the kernel's conntrack table, which delays the others.
        let affected = routing.affected_networks();
        let clients: Vec<u32> = (self.running().values())
            .filter(|container| container.networks.iter().any(|it| affected.contains(&it)))
            .map(|container| container.pid)
            .collect();
        let in_container = |pid| async move {
            if let Err(error) = networks.end_container_flows(pid, unreachable.clone()).await
                && has_namespaces(pid)
            {
                warn!(%error, pid, "cannot reset the connections of a container to a dead host");
            }
        };
        tokio::join!(
            networks.end_host_flows(unreachable.clone()),
            join_all(clients.into_iter().map(in_container)),
        );
    }

    /// Publishes the ingress ports if they have changed. Returns false after an error.
    async fn publish(&self, published: &mut Vec<IngressPort>, ports: &[IngressPort]) -> bool {
        if published == ports && self.drivers.networks.unpublished_ports().is_empty() {
            return true;
        }
        match self.drivers.networks.publish_ingress(ports).await {
            Ok(()) => {
                *published = ports.to_vec();
                true
            }
            Err(error) => {
                warn!(%error, "cannot publish the ports of services; retrying");
                false
            }
        }
    }

    /// Applies the domains. Returns `false` on error.
    async fn route(&self, assignment: &Assignment) -> bool {
        let listener = if assignment.http.routes.is_empty() {
            HttpListener::Host
        } else {
            HttpListener::Ingress
        };
        if let Err(error) = self.drivers.networks.set_http_listener(listener).await {
            warn!(%error, "cannot update the firewall for the HTTP ingress; retrying");
            return false;
        }
        match self.drivers.http_ingress.apply(assignment).await {
            Ok(()) => true,
            Err(error) => {
                let error = ErrorChain(&error);
                warn!(%error, "cannot apply the domains of services; retrying");
                false
            }
        }
    }

    /// Updates the virtual addresses on the host. Returns false after an error.
    async fn balance_host(&self, networks: &[AssignedNetwork]) -> bool {
        let balanced = self.drivers.networks.balance_host(networks).await;
        if let Err(error) = &balanced {
            warn!(%error, "cannot update the virtual IPs of services on the host; retrying");
        }
        balanced.is_ok()
    }

    /// Updates the virtual addresses in all running containers. Returns false after an error.
    async fn balance_all(&self) -> bool {
        let running: Vec<(ContainerId, u32, Vec<NetworkId>)> = (self.running().iter())
            .map(|(id, container)| (id.clone(), container.pid, container.networks.clone()))
            .collect();
        let balance = |(container, pid, networks): (ContainerId, u32, Vec<NetworkId>)| async move {
            match self.balance(&container, pid, &networks).await {
                // A container that has exited meanwhile needs none.
                Err(error) if has_namespaces(pid) => {
                    warn!(%container, %error, "cannot update the virtual IPs of services in a container; retrying");
                    false
                }
                Ok(()) | Err(_) => true,
            }
        };
        // Most of the time is spent waiting for the kernel. The locks limit how many containers are
        // changed concurrently.
        let results = join_all(running.into_iter().map(balance)).await;
        results.into_iter().all(|is_applied| is_applied)
    }

    /// Loads the last announced virtual addresses into the namespace of a container on these networks.
    pub(super) async fn balance(
        &self,
        container: &ContainerId,
        pid: u32,
        networks: &[NetworkId],
    ) -> Result<(), NetworkError> {
        let sum: usize = container.as_str().bytes().map(usize::from).sum();
        let _balancing = self.balance_locks[sum % self.balance_locks.len()]
            .lock()
            .await;
        let announced = self.routing_tx.borrow().assignment.clone();
        let networks: Vec<&AssignedNetwork> = (announced.networks.iter())
            .filter(|network| networks.contains(&network.id))
            .collect();
        self.drivers
            .networks
            .balance(container, pid, &networks)
            .await
    }
}
