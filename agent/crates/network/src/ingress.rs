//! Ingress: every node serves a service's published ports, wherever its containers run.
//!
//! ```text
//! client ── node:80 ──► a container of this node
//!                  └──► a container of another node, which replies through this node
//! ```
//!
//! The ports are bound like container ports (see [`ports`](super::ports)). While the service has no
//! running container, connections are refused.

use std::collections::BTreeMap;
use std::net::IpAddr;

use wharfie_model::assignment::IngressPort;
use wharfie_model::container::{Protocol, PublishMode, PublishedPort};
use wharfie_model::node_health::UnpublishedPort;

use super::ports::{HeldPort, addresses_to_bind};
use super::{BoundPort, HttpListener, NetworkError, Networks, PortOwner, kernel};

/// Identifies a published port of the host.
type PortKey = (Option<IpAddr>, u16, Protocol);

/// The assignment's ingress ports, and the subset that this node was able to bind.
#[derive(Default)]
pub(super) struct IngressPorts {
    ports: Vec<IngressPort>,
    held: BTreeMap<PortKey, Vec<HeldPort>>,
    unpublished: BTreeMap<PortKey, UnpublishedPort>,
}

impl IngressPorts {
    /// Creates the state for ports that an earlier agent process had published. They are not bound
    /// yet.
    pub(super) fn recorded(ports: Vec<IngressPort>) -> Self {
        Self {
            ports,
            ..Self::default()
        }
    }

    /// Returns all of the assignment's ports.
    pub(super) fn wanted(&self) -> &[IngressPort] {
        &self.ports
    }

    /// Returns the ports that this node has bound.
    pub(super) fn ports(&self) -> impl Iterator<Item = &IngressPort> {
        self.ports
            .iter()
            .filter(|port| self.held.contains_key(&key(port)))
    }

    /// Returns the host ports that are bound for services.
    pub(super) fn bound(&self) -> impl Iterator<Item = &BoundPort> {
        self.held().map(|held| &held.port)
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &HeldPort> {
        self.held.values().flatten()
    }

    /// Updates the loopback proxies with the services' current containers.
    pub(super) fn update_proxies(&mut self) {
        for port in &self.ports {
            for held in self.held.get_mut(&key(port)).into_iter().flatten() {
                // An update may have changed these since the port was bound.
                held.port.target = port.target;
                held.port.source_ranges.clone_from(&port.source_ranges);
                held.proxy_to(&port.backends, &port.other_backends);
            }
        }
    }

    /// Returns whether the port is bound on exactly these addresses.
    fn holds(&self, port: &IngressPort, addresses: &[IpAddr]) -> bool {
        let held = self.held.get(&key(port));
        held.is_some_and(|held| {
            held.iter()
                .map(|held| held.port.host_ip)
                .eq(addresses.iter().copied())
        })
    }

    pub(super) fn is_bound_on_any_address(&self, port: &PublishedPort) -> bool {
        (self.held.keys()).any(|(_, number, protocol)| {
            port.ingress_port() == Some(*number) && port.protocol == *protocol
        })
    }

    pub(super) fn is_bound(&self, port: &PublishedPort) -> bool {
        let Some(number) = port.ingress_port() else {
            return false;
        };
        self.held
            .contains_key(&(port.host_ip, number, port.protocol))
    }
}

impl Networks {
    /// Returns the most recently published ingress ports.
    pub fn ingress_ports(&self) -> Vec<IngressPort> {
        self.state().ingress.wanted().to_vec()
    }

    /// Publishes exactly these ports. A port that another program has bound is skipped: see
    /// [`Self::unpublished_ports`].
    ///
    /// # Errors
    ///
    /// Fails if the record cannot be written or the rules cannot be loaded.
    pub async fn publish_ingress(&self, ports: &[IngressPort]) -> Result<(), NetworkError> {
        if self.state().ingress.ports == ports && self.has_bound_all(ports) {
            return Ok(());
        }
        self.bind_ingress(ports);
        self.records
            .write_ingress_ports(ports)
            .map_err(kernel("record the ports of services"))?;
        self.update_and_commit(|state| state.ingress.ports = ports.to_vec())
            .await
    }

    /// Returns the ingress ports that this node failed to bind on the last attempt.
    pub fn unpublished_ports(&self) -> Vec<UnpublishedPort> {
        self.state().ingress.unpublished.values().cloned().collect()
    }

    /// Publishes any of the [`Self::unpublished_ports`] that have become free.
    ///
    /// # Errors
    ///
    /// Fails if the rules cannot be loaded.
    pub async fn retry_unpublished_ports(&self) -> Result<(), NetworkError> {
        self.bind_ingress(&self.ingress_ports());
        self.update_and_commit(|_| ()).await
    }

    /// Tells the firewall who listens on the host's HTTP ports.
    ///
    /// # Errors
    ///
    /// Fails if the rules cannot be loaded.
    pub async fn set_http_listener(&self, listener: HttpListener) -> Result<(), NetworkError> {
        if self.state().http_listener == listener {
            return Ok(());
        }
        self.update_and_commit(|state| state.http_listener = listener)
            .await
    }

    /// Binds these ports where they are free, and releases all others.
    pub(super) fn bind_ingress(&self, ports: &[IngressPort]) {
        let _binding = self.bind_lock();
        let is_wanted = |held: &PortKey| ports.iter().any(|port| key(port) == *held);
        self.state().ingress.held.retain(|held, _| is_wanted(held));
        let mut unpublished = BTreeMap::new();
        for port in ports {
            let addresses = addresses_to_bind(port.host_ip);
            if self.state().ingress.holds(port, &addresses) {
                continue;
            }
            // The port's own sockets would conflict with the new bind.
            self.state().ingress.held.remove(&key(port));
            match self.hold(&as_published(port), &addresses) {
                Ok(sockets) => {
                    self.state().ingress.held.insert(key(port), sockets);
                }
                // One of the service's containers bound the port while it was the only container.
                // Its own rule is kept.
                Err(NetworkError::PortInUse {
                    owner: PortOwner::Container(_),
                    ..
                }) => {}
                Err(error) => {
                    if !self.state().ingress.unpublished.contains_key(&key(port)) {
                        tracing::warn!(service = port.service, %error, "cannot publish the port of a service on this node");
                    }
                    let problem = UnpublishedPort {
                        service: port.service.clone(),
                        port: port.port,
                        protocol: port.protocol,
                        error: error.to_string(),
                    };
                    unpublished.insert(key(port), problem);
                }
            }
        }
        self.state().ingress.unpublished = unpublished;
    }

    fn has_bound_all(&self, ports: &[IngressPort]) -> bool {
        let has = |port: &IngressPort| {
            let addresses = addresses_to_bind(port.host_ip);
            self.state().ingress.holds(port, &addresses)
        };
        ports.iter().all(has)
    }
}

fn key(port: &IngressPort) -> PortKey {
    (port.host_ip, port.port, port.protocol)
}

fn as_published(port: &IngressPort) -> PublishedPort {
    PublishedPort {
        host_ip: port.host_ip,
        published: Some((port.port, port.port)),
        target: port.target,
        protocol: port.protocol,
        mode: PublishMode::Ingress,
        source_ranges: port.source_ranges.clone(),
    }
}
