//! The DNS server that each container has at 127.0.0.11.
//!
//! One process serves all containers ([`process`]) and keeps running while the node restarts. The
//! node sends it the names ([`client`]).
//!
//! ```text
//! container's namespace                    host's namespace
//! 127.0.0.11:53 ─► server ─► zones: names on the container's networks ─► response
//!                     └────► upstream: the host's DNS servers ─────────► response
//! ```
//!
//! | module | what it does | pure |
//! |---|---|---|
//! | [`zones`] | names and addresses of each network | yes |
//! | [`responder`] | answers a query from the zones | yes |
//! | [`handover`] | opens the sockets in one container's namespace, which only the node may enter | |
//! | [`server`] | serves these sockets | |
//! | [`redirect`] | redirects port 53 to these sockets, so that the container can use the port itself | |
//! | [`upstream`] | forwards queries to other DNS servers | |
//! | [`queries`] | counts queries | |
//! | [`resolv_conf`](mod@resolv_conf) | `/etc/resolv.conf` for the host and for containers | partly |
//!
//! The sockets are opened inside the container's namespace. They keep the namespace alive, so
//! [`NameServers::stop`] must be called when the container has exited.
//!
//! This crate never reads the cluster state: the host tells it which names each container may
//! resolve.
//!
//! # Example
//!
//! This example generates the `resolv.conf` of a container that uses the host network and its own name server.
//!
//! ```
//! use wharfie_dns::host_network_resolv_conf;
//! use wharfie_model::container::ContainerSpec;
//!
//! let host = "search example.org\nnameserver 192.0.2.1\n";
//! let spec = ContainerSpec { dns: vec!["192.0.2.53".parse()?], ..ContainerSpec::default() };
//!
//! let file = host_network_resolv_conf(host, &spec);
//! assert_eq!(file, "search example.org\nnameserver 192.0.2.53\n");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::{Deserialize, Serialize};
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::{ContainerId, NetworkId};

use handover::Sockets;
use queries::QueryCounters;
use resolv_conf::HostResolvers;
use server::Server;
use zones::Zones;

mod client;
mod handover;
mod process;
mod queries;
mod redirect;
mod resolv_conf;
mod responder;
mod server;
mod upstream;
mod zones;

pub use client::NameServers;
pub use process::run;
pub use queries::Queries;
pub use resolv_conf::{host_network_resolv_conf, resolv_conf};

/// What the targets in `tests/fuzz` call. No other crate should use it.
#[doc(hidden)]
pub mod internal {
    pub use crate::responder::{Reaction, Transport, respond};
    pub use crate::zones::Zones;
}

/// The `argv[0]` that tells the program to run as the DNS server.
const PROCESS: &str = "wharfie-dns";

/// Returns whether this process was started as the DNS server.
pub fn is_name_server() -> bool {
    std::env::args_os()
        .next()
        .is_some_and(|name| name == PROCESS)
}

/// The names that one container can resolve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsView {
    /// The container's networks. The first network that has a name provides the answer.
    pub networks: Vec<NetworkId>,
    /// Lowercase aliases that only this container has for other containers, e.g. `db` for
    /// `shop-db-1`.
    pub links: BTreeMap<String, String>,
    /// The container's own names, in lowercase. The zones get them only after the managers learn
    /// that it has started, but databases and brokers look them up earlier to find the address to
    /// listen on.
    #[serde(default)]
    pub own_names: BTreeMap<String, Vec<IpAddr>>,
    /// The virtual IPs of the container's service, each with the container's own address.
    #[serde(default)]
    pub virtual_addresses: BTreeMap<IpAddr, IpAddr>,
    pub upstream: Upstream,
}

/// The servers for names that none of the container's networks has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Upstream {
    /// The servers in the host's `/etc/resolv.conf`.
    Host,
    /// The servers of the service's `dns:`, queried from the host's namespace.
    Servers(Vec<IpAddr>),
    /// None, since every network of the container is internal.
    Disabled,
}

/// The DNS servers of all containers on this host, in this process.
struct Dns {
    zones: RwLock<Arc<Zones>>,
    servers: Mutex<HashMap<ContainerId, Server>>,
    host: HostResolvers,
    queries: QueryCounters,
}

impl Dns {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            zones: RwLock::default(),
            servers: Mutex::default(),
            host: HostResolvers::new("/etc/resolv.conf".into()),
            queries: QueryCounters::default(),
        })
    }

    /// Replaces the zones of all networks.
    fn update(&self, networks: &[AssignedNetwork]) {
        let zones = Arc::new(Zones::new(networks));
        *self.zones.write() = zones;
    }

    /// Serves a container's sockets.
    fn serve(
        self: &Arc<Self>,
        container: &ContainerId,
        sockets: Sockets,
        view: DnsView,
    ) -> io::Result<()> {
        let server = Server::start(sockets, view, Arc::clone(self))?;
        self.servers().insert(container.clone(), server);
        Ok(())
    }

    /// Replaces the view of a container that is served.
    fn set_view(&self, container: &ContainerId, view: DnsView) {
        if let Some(server) = self.servers().get(container) {
            server.set_view(view);
        }
    }

    /// Closes the container's sockets, which keep its namespace alive until then.
    async fn stop(&self, container: &ContainerId) {
        let server = self.servers().remove(container);
        if let Some(server) = server {
            server.stop().await;
        }
    }

    fn servers(&self) -> MutexGuard<'_, HashMap<ContainerId, Server>> {
        self.servers.lock()
    }

    fn zones(&self) -> Arc<Zones> {
        Arc::clone(&self.zones.read())
    }
}

/// An error while starting the DNS server of a container.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("cannot serve DNS on 127.0.0.11:53 in the network namespace of process {pid}")]
    Listen { pid: u32, source: io::Error },
}

#[cfg(test)]
mod tests;
