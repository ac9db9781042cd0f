//! The host's network driver: bridges, container interfaces, published ports, load balancing and
//! isolation.
//!
//! ```text
//!  container A            container B              outside
//! ┌───────────┐          ┌───────────┐               │
//! │ eth0      │          │ eth0      │               │ eth0
//! └──┬────────┘          └──┬────────┘          ┌────┴─────┐
//!    │ whv…                 │ whv…              │ forward, │
//! ───┴──────────────────────┴───── wh-… ────────┤ dnat,    │
//!             bridge (gateway address)          │ masquer. │
//!                                               └──────────┘
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | [`address`] | names of kernel objects, derived from identifiers |
//! | [`record`] | state on disk that the next agent process reads |
//! | [`bridge`], [`connect`] | bridges and container interfaces, through [`netlink`] |
//! | [`child`], [`source_route`] | interfaces of macvlan and ipvlan networks, which have no bridge; the return path for connections on a container's other interfaces |
//! | [`progress`] | the result of changing a running container's interfaces |
//! | [`interface_removal`] | deletes interfaces in batches, and makes conflicting operations wait for that |
//! | [`overlay`], [`wireguard`] | VXLAN tunnels to other nodes, and their encryption |
//! | [`firewall`], [`nftables`], [`table_monitor`] | rule text (pure), its writer, and notifications about changes by other programs |
//! | [`forwarding`] | enables IP forwarding for containers only |
//! | [`iptables`], [`firewall_conflict`] | other firewalls on this host: accepts our bridges, or warns |
//! | [`obstacles`] | what keeps traffic from containers, for the node's health reports |
//! | [`repair`], [`networkd`] | reverts changes made by other programs; keeps systemd-networkd away from our interfaces |
//! | [`ports`], [`bound_port`], [`port_owner`] | binds published ports, and identifies the process that holds a port |
//! | [`loopback_proxy`] | userland proxy for what the kernel cannot redirect: `::1`, and IPv6 to IPv4 |
//! | [`ingress`] | ports that every node serves for a service |
//! | [`balance`], [`host_balance`] | virtual addresses of services, in containers (pure) and on the host |
//! | [`unreachable`](mod@unreachable), [`conntrack`] | ends the connections to containers that are gone, or whose host is dead |
//! | [`uplink`] | MTU of the host's default route, and of the interface that carries the tunnels |
//! | [`probe`], [`sysctl`] | kernel features, and network settings under `/proc/sys` |
//! | [`traffic`] | the bytes that containers have received and sent |
//!
//! The driver operates in the calling thread's network namespace. A network has IPv4 addresses,
//! IPv6 addresses, or both. Without IPv6 addresses, IPv6 is disabled on the bridge and in its
//! containers, so that no packet bypasses the rules.
//!
//! This crate never allocates container addresses, which come with the assignment, and never
//! depends on another driver.
//!
//! # Example
//!
//! Each data root has its own [`Instance`], which keeps the interface and table names of nodes on one host distinct.
//!
//! ```
//! use std::path::Path;
//!
//! use wharfie_network::Instance;
//!
//! // The default data root uses names without a tag.
//! let default = Instance::of_root(Path::new("/var/lib/wharfie"));
//! assert_eq!(default, Instance::default());
//!
//! // Any other data root gets a tag that is derived from its path.
//! let second = Instance::of_root(Path::new("/srv/second"));
//! assert_ne!(second, default);
//! assert_eq!(second, Instance::of_root(Path::new("/srv/second")));
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use wharfie_model::assignment::{AssignedNetwork, AssignedOverlay};
use wharfie_model::container::PublishedPort;
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::namespace::NetworkNamespace;
use wharfie_sys::{nfnetlink, nft_batch, tasks};

pub use address::Instance;
pub use bound_port::BoundPort;
pub use bridge::ObservedNetwork;
pub use endpoint::Endpoint;
pub use error::NetworkError;
pub use firewall::HttpListener;
pub use nftables::{NftError, is_installed as has_nft};
pub use port_owner::PortOwner;
pub use probe::{InterfaceKind, preserves_client_ip, supports_interface};
pub use progress::{NetworkChange, NetworkChangeError};
pub use queue::{ConnectionQueue, QueueFilter};
pub use sysctl::has_ipv6;
pub use traffic::ContainerTraffic;
pub use unreachable::{Frontend, UnreachableBackends};

use balance::Balanced;
use bound_port::host_addresses;
use error::kernel;
use firewall::{Firewall, SourceAddress};
use forwarding::ForwardingGuard;
use ingress::IngressPorts;
use interface_removal::{InterfaceDeleter, InterfaceRemovals};
use netlink::Netlink;
use nftables::Nftables;
use overlay::AppliedOverlay;
use ports::HeldPort;
use progress::InterfaceChange;
use record::{ContainerRecord, HostBackends, NetworkRecord, Records};

mod address;
mod balance;
mod bound_port;
mod bridge;
mod child;
mod connect;
mod conntrack;
mod endpoint;
mod error;
mod firewall;
mod firewall_conflict;
mod forwarding;
mod host_balance;
mod ingress;
mod interface_removal;
mod iptables;
mod loopback_proxy;
mod netlink;
pub mod networkd;
mod nftables;
mod obstacles;
mod overlay;
mod port_owner;
mod ports;
mod probe;
mod progress;
mod queue;
mod record;
mod repair;
mod source_route;
mod sysctl;
mod table_monitor;
mod traffic;
mod unreachable;
mod uplink;
pub mod wireguard;

/// Timeout for a stopping container to release its ports. It may use most of its grace period.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
const PORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Configuration of the driver.
#[derive(Clone, Debug)]
pub struct NetworksConfig {
    /// Distinguishes multiple nodes on one machine.
    pub instance: Instance,
    /// Directory for the driver's records. A tmpfs is sufficient, since records are invalid after a
    /// reboot.
    pub state_dir: PathBuf,
    /// MTU of networks that do not set one, in bytes.
    pub mtu: Option<u32>,
}

/// The result of connecting a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connected {
    pub ports: Vec<BoundPort>,
}

/// The network driver.
pub struct Networks {
    instance: Instance,
    mtu: Option<u32>,
    records: Records,
    netlink: Netlink,
    deleter: InterfaceDeleter,
    nftables: Nftables,
    removals: InterfaceRemovals,
    state: Mutex<DriverState>,
    /// Held while binding ingress ports, so that a brief trial bind is not mistaken for a real
    /// owner.
    bind_lock: Mutex<()>,
    /// Read-locked while a network is created or removed. Write-locked by [`repair`], which would
    /// mistake a half-created network for a damaged one.
    change_lock: tokio::sync::RwLock<()>,
    /// Serializes changes to iptables.
    iptables_lock: tokio::sync::Mutex<()>,
    /// Keeps an older reading of the other firewalls from replacing a newer one.
    conflicts_lock: tokio::sync::Mutex<()>,
    /// Serializes changes to the WireGuard interface.
    wireguard_lock: tokio::sync::Mutex<()>,
    /// Socket of the process that serves the WireGuard interface on a kernel without WireGuard.
    wireguard_socket: PathBuf,
    /// Notified when containers have lost an interface because its parent host interface
    /// disappeared.
    lost_interface_tx: watch::Sender<()>,
}

/// This host's networks and containers as recorded on disk, plus in-memory state.
#[derive(Default)]
struct DriverState {
    networks: BTreeMap<NetworkId, NetworkRecord>,
    containers: BTreeMap<ContainerId, ContainerRecord>,
    /// The bound ports of each container.
    held: HashMap<ContainerId, Vec<HeldPort>>,
    /// The overlay that this process has written to each network's tunnel.
    applied_overlays: BTreeMap<NetworkId, AssignedOverlay>,
    /// This node's private keys, newest last.
    wireguard_keys: Vec<wireguard::Key>,
    ingress: IngressPorts,
    source_address: SourceAddress,
    forwarding_guard: ForwardingGuard,
    http_listener: HttpListener,
    conflicts: Arc<firewall_conflict::Conflicts>,
    /// A sentence about an interface that still did not forward after the last repair.
    not_forwarding: Option<String>,
    /// Warnings about other firewalls that have already been logged.
    logged_warnings: Vec<String>,
    /// The virtual addresses loaded in each container's namespace, with the PID of the run, because
    /// the next run has a new namespace.
    balanced: HashMap<ContainerId, (u32, Balanced)>,
    /// The virtual addresses of the host.
    host_backends: HostBackends,
    /// Interface changes that are pending or have failed.
    changes: HashMap<ContainerId, InterfaceChange>,
}

impl Networks {
    /// Opens the driver, adopts the networks of an earlier agent process, and loads the firewall.
    ///
    /// # Errors
    ///
    /// Fails if the state directory cannot be used, or if the kernel or `nft` rejects the rules.
    pub async fn open(config: NetworksConfig) -> Result<Arc<Self>, NetworkError> {
        let read = || {
            let records = Records::open(&config.state_dir)?;
            let networks = records.networks()?;
            let is_own_bridge =
                |interface: &str| networks.values().any(|network| network.bridge == interface);
            let state = DriverState {
                forwarding_guard: ForwardingGuard::detect(is_own_bridge),
                networks,
                containers: records.containers()?,
                host_backends: records.host_backends()?,
                ingress: IngressPorts::recorded(records.ingress_ports()?),
                source_address: if preserves_client_ip() {
                    SourceAddress::Preserved
                } else {
                    SourceAddress::Replaced
                },
                ..DriverState::default()
            };
            Ok((records, state))
        };
        let (records, state) = read().map_err(|source| NetworkError::Records {
            path: config.state_dir.clone(),
            source,
        })?;
        let netlink = Netlink::open().map_err(kernel("open a netlink socket"))?;
        if state.networks.is_empty() {
            // An earlier process may have died while removing the last network.
            forwarding::switch_off().map_err(kernel("disable forwarding"))?;
        }
        // Clients keep their access to services: ingress ports and virtual IPs stay in place during a restart.
        let published = state.ingress.wanted().to_vec();
        let firewall = Firewall::of(
            &state.networks,
            &state.containers,
            published.iter(),
            state.source_address,
            &state.forwarding_guard,
        )
        .with_virtual_addresses(&state.host_backends)
        .with_http_listener(state.http_listener);
        let nftables = Nftables::open(config.instance.table(), firewall).await?;
        let networks = Arc::new(Self {
            instance: config.instance,
            mtu: config.mtu,
            records,
            netlink,
            deleter: InterfaceDeleter::start(),
            nftables,
            removals: InterfaceRemovals::new(),
            state: Mutex::new(state),
            bind_lock: Mutex::default(),
            change_lock: tokio::sync::RwLock::default(),
            iptables_lock: tokio::sync::Mutex::default(),
            conflicts_lock: tokio::sync::Mutex::default(),
            wireguard_lock: tokio::sync::Mutex::default(),
            wireguard_socket: config.state_dir.with_file_name("wireguard.sock"),
            lost_interface_tx: watch::Sender::default(),
        });
        networks.bind_ingress(&published);
        let changes = repair::ChangeListener::open(networks.instance.table())
            .map_err(kernel("monitor interface and firewall changes"))?;
        tasks::spawn(repair::run(Arc::downgrade(&networks), changes));
        Ok(networks)
    }

    /// Lists this host's networks.
    pub async fn observe(&self) -> Result<Vec<ObservedNetwork>, NetworkError> {
        let mut found = bridge::observe(&self.netlink, &self.instance).await?;
        // An interrupted removal may have left the record and the rules.
        for record in self.state().networks.values() {
            if found.iter().all(|network| network.id != record.id) {
                found.push(ObservedNetwork {
                    id: record.id.clone(),
                    bridge: record.bridge.clone(),
                    address: None,
                });
            }
        }
        Ok(found)
    }

    /// Creates the network's bridge, address and rules, and repairs anything that is missing.
    ///
    /// # Errors
    ///
    /// Errors include [`NetworkError::BridgeTaken`] if the chosen bridge belongs to another
    /// program, and [`NetworkError::Overlap`] if the subnet overlaps another network's subnet on
    /// this host.
    pub async fn ensure(&self, network: &AssignedNetwork) -> Result<(), NetworkError> {
        if network.parent.is_some() {
            // The network's interfaces are created along with the containers.
            return Ok(());
        }
        let is_recorded = || self.state().networks.contains_key(&network.id);
        let is_new = !is_recorded();
        let outcome = self.create_or_repair(network).await;
        // The caller removes only the networks that it has seen succeed.
        if outcome.is_err()
            && is_new
            && is_recorded()
            && let Err(error) = self.remove(&network.id).await
        {
            tracing::warn!(error = %ErrorChain(&error), "cannot remove a half-created network");
        }
        outcome
    }

    async fn create_or_repair(&self, network: &AssignedNetwork) -> Result<(), NetworkError> {
        let _changing = self.change_lock.read().await;
        let mut record = self.check_network(network)?;
        if let Some(overlay) = &record.overlay {
            record.tunnel_mtu = Some(overlay::mtu(&self.netlink, overlay).await?);
            record.tunnel = Some(self.instance.tunnel(&network.id));
        }
        // The name of the bridge may have changed: the old bridge is deleted below.
        let before = self.state().networks.get(&network.id).cloned();
        // The MTU of an existing network never changes, because its containers use the same value.
        record.uplink_mtu = match &before {
            Some(before) => before.uplink_mtu,
            None => uplink::mtu(&self.netlink).await?,
        };
        if let Some(before) = before
            .as_ref()
            .filter(|before| before.bridge != record.bridge)
        {
            self.deleter
                .delete(&before.bridge)
                .await
                .map_err(kernel("delete an outdated bridge"))?;
        }
        // Load the rules first, so that the bridge never operates without them.
        self.write_network(&record)?;
        let forwarding_guard = self.forwarding_guard();
        self.update_and_commit(|state| {
            state.forwarding_guard = forwarding_guard;
            state.networks.insert(record.id.clone(), record.clone());
        })
        .await?;
        self.accept_in_iptables().await;
        forwarding::switch_on(record.has_ipv6()).map_err(kernel("enable forwarding"))?;
        bridge::ensure(&self.netlink, &self.instance, &record).await?;
        // Entries that an earlier process wrote may be incomplete, and outdated ones must be deleted as well.
        let applied = self.state().applied_overlays.get(&network.id).cloned();
        let applied = match (applied, before.and_then(|before| before.overlay)) {
            (Some(overlay), _) => AppliedOverlay::Complete(overlay),
            (None, Some(overlay)) => AppliedOverlay::Partial(overlay),
            (None, None) => AppliedOverlay::None,
        };
        let (netlink, deleter) = (&self.netlink, &self.deleter);
        overlay::ensure(netlink, deleter, &self.instance, &record, applied).await?;
        {
            let applied = &mut self.state().applied_overlays;
            applied.remove(&network.id);
            applied.extend(record.overlay.map(|overlay| (record.id, overlay)));
        }
        self.ensure_wireguard(Some(&network.id), None).await
    }

    /// Deletes the network's bridge and rules. Does nothing if they are already gone.
    pub async fn remove(&self, id: &NetworkId) -> Result<(), NetworkError> {
        self.removals.wait_for_network(id).await;
        let _changing = self.change_lock.read().await;
        let bridge = self
            .state()
            .networks
            .get(id)
            .map(|record| record.bridge.clone());
        bridge::remove(
            &self.netlink,
            &self.deleter,
            &self.instance,
            id,
            bridge.as_deref(),
        )
        .await?;
        overlay::delete(&self.deleter, &self.instance.tunnel(id)).await?;
        self.ensure_wireguard(None, Some(id)).await?;
        if self.state().networks.keys().all(|other| other == id) {
            // Do this before removing the rules that isolate the host's other networks.
            forwarding::switch_off().map_err(kernel("disable forwarding"))?;
        }
        self.update_and_commit(|state| {
            state.applied_overlays.remove(id);
            state.networks.remove(id)
        })
        .await?;
        self.accept_in_iptables().await;
        self.records
            .delete_network(id)
            .map_err(kernel("delete the record of a network"))
    }

    /// Returns the names of the networks on this host that are not `wanted`.
    pub fn names_except(&self, wanted: impl Fn(&NetworkId) -> bool) -> Vec<String> {
        let state = self.state();
        let records = state.networks.values();
        records
            .filter(|record| !wanted(&record.id))
            .map(|record| record.name.clone())
            .collect()
    }

    /// Gives the container in the namespace of `pid` exactly these interfaces, and binds its
    /// published ports.
    ///
    /// Called between `create` and `start`, and again when a running container's networks change.
    /// The networks must exist ([`Self::ensure`]). On error, a new connection is rolled back
    /// completely, and a running container keeps its existing interfaces that are still wanted.
    /// Ports that are already bound stay bound. They route to the interface with the default route,
    /// or else to the first interface that is not on an internal network. Without such an
    /// interface, no port is bound. Without endpoints, the container has only its loopback
    /// interface.
    pub async fn connect(
        self: &Arc<Self>,
        container: &ContainerId,
        pid: u32,
        endpoints: &[Endpoint<'_>],
        ports: &[PublishedPort],
    ) -> Result<Connected, NetworkError> {
        let namespace = namespace_of(pid)?;
        self.removals.wait_for_container(container).await;
        let addresses: Vec<_> = (endpoints.iter())
            .flat_map(|endpoint| {
                let addresses = endpoint.interface.addresses();
                addresses.map(|address| (endpoint.network.id.clone(), address))
            })
            .collect();
        self.removals.wait_for_addresses(&addresses).await;
        self.adopt(container).await?;
        let before = self.state().containers.get(container).cloned();
        let in_progress = InterfaceChange::InProgress;
        (self.state().changes).insert(container.clone(), in_progress);
        let result = self
            .connect_in_namespace(container, &namespace, endpoints, ports, before.as_ref())
            .await;
        match &result {
            Ok(_) => drop(self.state().changes.remove(container)),
            Err(error) => {
                let failed = InterfaceChange::failed(endpoints, error);
                self.state().changes.insert(container.clone(), failed);
            }
        }
        if result.is_err() && before.is_none() {
            for endpoint in endpoints {
                let veth = self.instance.veth(container, &endpoint.network.id);
                let _ = self.deleter.delete(&veth).await;
            }
            let _ = self.disconnect(container).await;
        }
        result
    }

    /// Removes the container's ports, rules and interfaces. The container may already have exited.
    ///
    /// The ports are free when this returns. The interfaces are deleted in the background: see
    /// [`interface_removal`].
    pub async fn disconnect(self: &Arc<Self>, container: &ContainerId) -> Result<(), NetworkError> {
        self.removals.wait_for_container(container).await;
        let record = self.state().containers.get(container).cloned();
        self.update(|state| {
            state.balanced.remove(container);
            state.held.remove(container);
            state.changes.remove(container);
            state.containers.remove(container)
        });
        // Rules for unused interfaces can wait for the next commit, but a published port must be
        // freed immediately.
        if record
            .as_ref()
            .is_some_and(|record| !record.ports.is_empty())
        {
            self.nftables.commit().await?;
        }
        self.removals.begin(container, record.as_ref());
        let (networks, container) = (Arc::clone(self), container.clone());
        tasks::spawn(async move {
            networks
                .remove_interfaces(&container, record.as_ref())
                .await
        });
        Ok(())
    }

    /// Deletes the interfaces of a container that was disconnected, and then its record.
    async fn remove_interfaces(&self, container: &ContainerId, record: Option<&ContainerRecord>) {
        let _guard = self.removals.guard(container);
        let (netlink, deleter) = (&self.netlink, &self.deleter);
        let (removed, committed) = tokio::join!(
            connect::delete_interfaces(netlink, deleter, &self.instance, container, record),
            self.nftables.commit()
        );
        // As long as the record exists, the next agent process and the container's next connection
        // will retry.
        let deleted = removed.and_then(|()| Ok(committed?)).and_then(|()| {
            let deleted = self.records.delete_container(container);
            deleted.map_err(kernel("delete the record of a container"))
        });
        if let Err(error) = deleted {
            tracing::warn!(container = container.short(), %error, "cannot delete the interfaces of a container yet");
        }
    }

    /// Loads the rules for the virtual addresses of these networks into the container's namespace.
    ///
    /// Does nothing when the rules have not changed since the last call.
    pub async fn balance(
        &self,
        container: &ContainerId,
        pid: u32,
        networks: &[&AssignedNetwork],
    ) -> Result<(), NetworkError> {
        let own: Vec<IpAddr> = (self.state().containers.get(container).into_iter())
            .flat_map(|record| &record.interfaces)
            .flat_map(|interface| interface.network_addresses())
            .collect();
        let before = match self.state().balanced.get(container) {
            Some((run, _)) if *run != pid => Balanced::default(),
            Some((_, balanced)) if balanced.is_current(networks, &own) => return Ok(()),
            Some((_, balanced)) => balanced.clone(),
            None => Balanced::default(),
        };
        let (next, stale) = before.next(networks, &own);
        if next == before {
            return Ok(());
        }
        let namespace = namespace_of(pid)?;
        let messages = before.messages(&next);
        // If this call fails or is canceled, the next one replaces all rules regardless of their state.
        self.state().balanced.remove(container);
        let apply = move || {
            let socket = nfnetlink::open()?;
            if !messages.is_empty() {
                nfnetlink::transact(&socket, nft_batch::SUBSYSTEM, &messages)?;
            }
            if !stale.udp.is_empty() {
                conntrack::drain_udp_flows(|flow| stale.is_withdrawn(flow));
            }
            if !stale.all.is_empty() {
                conntrack::delete_flows(|flow| stale.is_gone(flow));
            }
            Ok(socket)
        };
        // Closing the socket blocks for about 10 ms until the kernel has freed the old rules. The
        // new rules are already in effect.
        let close = |socket| drop(tasks::spawn_blocking(move || drop(socket)));
        let applied = (namespace.run(apply).await).map(close).map_err(kernel(
            "load the virtual IPs of services into the container",
        ));
        let mut state = self.state();
        if applied.is_ok() && state.containers.contains_key(container) {
            state.balanced.insert(container.clone(), (pid, next));
        }
        applied
    }

    /// Lowers the MTU of a running container's interfaces if its networks have gained a tunnel
    /// since it started.
    pub async fn adjust_mtu(&self, container: &ContainerId, pid: u32) -> Result<(), NetworkError> {
        let interfaces: Vec<(String, String, u32)> = {
            let state = self.state();
            let record = state.containers.get(container);
            let interfaces = record.into_iter().flat_map(|record| &record.interfaces);
            let with_mtu = interfaces.filter_map(|interface| {
                let network = state.networks.get(&interface.network)?;
                network.tunnel_mtu?;
                let mtu = network.effective_mtu()?;
                Some((interface.veth.clone(), interface.name.clone(), mtu))
            });
            with_mtu.collect()
        };
        if interfaces.is_empty() {
            return Ok(());
        }
        let namespace = namespace_of(pid)?;
        let inside = (namespace.run(Netlink::open).await)
            .map_err(kernel("enter the container's network namespace"))?;
        for (veth, name, mtu) in interfaces {
            for (netlink, name) in [(&self.netlink, veth), (&inside, name)] {
                let link = (netlink.link(&name).await)
                    .map_err(kernel(format!("look up interface `{name}`")))?;
                if let Some(link) = link.filter(|link| link.mtu != mtu) {
                    let set = netlink.set_mtu(link.index, mtu).await;
                    set.map_err(kernel(format!("set the MTU of `{name}`")))?;
                }
            }
        }
        Ok(())
    }

    /// Waits, up to a timeout, until no other container has one of these ports bound, and no
    /// service has one of the container's `own` ports bound. The scheduler assigns a port to one
    /// owner at a time, so any other owner that still holds it is about to release it.
    pub async fn wait_for_ports(
        &self,
        container: &ContainerId,
        ingress: &[PublishedPort],
        own: &[PublishedPort],
    ) {
        let started_at = Instant::now();
        while started_at.elapsed() < PORT_RELEASE_TIMEOUT
            && self.state().are_taken(container, ingress, own)
        {
            tokio::time::sleep(PORT_POLL_INTERVAL).await;
        }
    }

    /// Fails with [`NetworkError::PortInUse`] if one of the ports cannot be bound. Ports that are
    /// already published for their service are skipped.
    pub async fn check_ports_free(&self, ports: &[PublishedPort]) -> Result<(), NetworkError> {
        let _binding = self.bind_lock();
        let mut unbound = (ports.iter()).filter(|port| !self.state().ingress.is_bound(port));
        unbound.try_for_each(|port| {
            // Only the first address is tried: a host without IPv6 does not bind the port on `::`.
            let address = host_addresses(port.host_ip).into_iter().take(1);
            match self.hold(port, &address.collect::<Vec<_>>()) {
                // An update changes the address, and the node releases the old one first.
                Err(NetworkError::PortInUse { .. })
                    if self.state().ingress.is_bound_on_any_address(port) =>
                {
                    Ok(())
                }
                held => held.map(drop),
            }
        })
    }

    /// Adopts a running container that an earlier agent process connected, and rebinds its
    /// published ports.
    ///
    /// Returns `None` if there is no record of the container. If another program has bound a port
    /// in the meantime, that is logged, and the firewall rules still route the port to the
    /// container.
    pub async fn adopt(&self, container: &ContainerId) -> Result<Option<Connected>, NetworkError> {
        let mut state = self.state();
        let Some(record) = state.containers.get(container) else {
            return Ok(None);
        };
        let ports = record.ports.clone();
        if !state.held.contains_key(container) {
            let mut held = Vec::new();
            for port in &ports {
                match ports::hold_again(port) {
                    Ok(ports) => held.extend(ports),
                    Err(error) => {
                        tracing::warn!(container = container.short(), %error, "cannot bind a published port again")
                    }
                }
            }
            state.held.insert(container.clone(), held);
            state.update_proxies();
        }
        Ok(Some(Connected { ports }))
    }

    /// Returns the containers with interfaces or ports on this host. The caller disconnects any
    /// that are no longer running.
    pub fn containers(&self) -> Vec<ContainerId> {
        self.state().containers.keys().cloned().collect()
    }

    /// Returns the networks that a container is connected to.
    pub fn networks_of(&self, container: &ContainerId) -> Vec<NetworkId> {
        let state = self.state();
        let record = state.containers.get(container).into_iter();
        let interfaces = record.flat_map(|record| &record.interfaces);
        interfaces
            .map(|interface| interface.network.clone())
            .collect()
    }

    /// Returns a receiver that is notified when a container loses an interface without a call to
    /// [`Self::connect`] or [`Self::disconnect`].
    pub fn lost_interfaces(&self) -> watch::Receiver<()> {
        self.lost_interface_tx.subscribe()
    }

    fn bind_lock(&self) -> MutexGuard<'_, ()> {
        self.bind_lock.lock()
    }

    fn state(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock()
    }

    /// Changes the state, and waits until the firewall rules match it.
    async fn update_and_commit<T>(
        &self,
        change: impl FnOnce(&mut DriverState) -> T,
    ) -> Result<T, NetworkError> {
        let result = self.update(change);
        self.nftables.commit().await?;
        Ok(result)
    }

    /// Changes the state. The firewall rules follow with the next commit, by this caller or another.
    fn update<T>(&self, change: impl FnOnce(&mut DriverState) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state);
        state.update_proxies();
        self.nftables.set_wanted(state.firewall());
        result
    }

    /// Validates every part of a network that becomes rule text or a kernel object.
    fn check_network(&self, network: &AssignedNetwork) -> Result<NetworkRecord, NetworkError> {
        let bridge = match &network.bridge_name {
            Some(name) => name.clone(),
            None => self.instance.bridge(&network.id),
        };
        if !address::is_interface_name(&bridge) {
            return Err(NetworkError::InvalidName { name: bridge });
        }
        let mut record = NetworkRecord::new(network, bridge);
        record.mtu = record.mtu.or(self.mtu);
        if record.has_ipv6() && !has_ipv6() {
            return Err(NetworkError::NoIpv6 {
                network: record.name,
            });
        }
        for (gateway, subnet) in record.gateways().zip(record.subnets()) {
            if !subnet.contains(&gateway) {
                return Err(NetworkError::GatewayOutside { gateway, subnet });
            }
            if let Some(other) = self.state().overlapping(&record.id, subnet) {
                return Err(NetworkError::Overlap { subnet, other });
            }
        }
        Ok(record)
    }

    fn write_network(&self, record: &NetworkRecord) -> Result<(), NetworkError> {
        if self.state().networks.get(&record.id) == Some(record) {
            return Ok(());
        }
        self.records
            .write_network(record)
            .map_err(kernel("record a network"))
    }

    /// Binds a port. If one of our containers holds the port, the error names it.
    fn hold(
        &self,
        wanted: &PublishedPort,
        addresses: &[IpAddr],
    ) -> Result<Vec<HeldPort>, NetworkError> {
        let error = match ports::hold(wanted, addresses) {
            Err(NetworkError::PortInUse {
                host_ip,
                port,
                protocol,
                owner,
            }) => {
                let state = self.state();
                let ours = state.containers.values().find(|record| {
                    state.held.contains_key(&record.id)
                        && record
                            .ports
                            .iter()
                            .any(|bound| (bound.port, bound.protocol) == (port, protocol))
                });
                let owner = ours.map_or(owner, |record| PortOwner::Container(record.id.clone()));
                NetworkError::PortInUse {
                    host_ip,
                    port,
                    protocol,
                    owner,
                }
            }
            result => return result,
        };
        Err(error)
    }
}

impl DriverState {
    fn firewall(&self) -> Firewall {
        Firewall::of(
            &self.networks,
            &self.containers,
            self.ingress.ports(),
            self.source_address,
            &self.forwarding_guard,
        )
        .with_virtual_addresses(&self.host_backends)
        .with_http_listener(self.http_listener)
    }

    /// Replaces a container's record, and releases the ports that it no longer has.
    fn set_container(&mut self, record: ContainerRecord) {
        if let Some(held) = self.held.get_mut(&record.id) {
            held.retain(|held| record.ports.contains(&held.port));
        }
        self.containers.insert(record.id.clone(), record);
    }

    /// Updates the loopback proxies with the containers' current addresses.
    fn update_proxies(&mut self) {
        self.ingress.update_proxies();
        for (container, held) in &mut self.held {
            let targets = self.containers.get(container).map(ContainerRecord::targets);
            for port in held {
                port.proxy_to(targets.as_deref().unwrap_or_default(), &[]);
            }
        }
    }

    /// See [`Networks::wait_for_ports`].
    fn are_taken(
        &self,
        container: &ContainerId,
        ingress: &[PublishedPort],
        own: &[PublishedPort],
    ) -> bool {
        let others = self.held.iter().filter(|(id, _)| *id != container);
        let mut of_others = others.flat_map(|(_, held)| held).map(|held| &held.port);
        let is_wanted = |bound: &BoundPort| {
            let mut wanted = ingress.iter().chain(own);
            wanted.any(|port| ports::is_in_the_way(bound, port))
        };
        let is_own = |bound: &BoundPort| own.iter().any(|port| ports::is_in_the_way(bound, port));
        of_others.any(is_wanted) || self.ingress.bound().any(is_own)
    }

    /// Returns the name of another network on this host with an overlapping subnet.
    fn overlapping(&self, id: &NetworkId, subnet: IpNet) -> Option<String> {
        let overlaps = |other: IpNet| other.contains(&subnet) || subnet.contains(&other);
        let mut others = self.networks.values().filter(|other| other.id != *id);
        let other = others.find(|other| other.subnets().any(overlaps))?;
        Some(other.name.clone())
    }

    /// Returns the records of other containers that still list one of these ports, with those ports
    /// removed.
    ///
    /// A port belongs to the container that was able to bind it. Another record with the same port
    /// belongs to a container that exited while no agent was running. Together they would produce
    /// rules that the kernel rejects.
    fn without(&self, container: &ContainerId, ports: &[BoundPort]) -> Vec<ContainerRecord> {
        let same = |a: &BoundPort, b: &BoundPort| {
            (a.host_ip, a.port, a.protocol) == (b.host_ip, b.port, b.protocol)
        };
        let is_taken = |port: &BoundPort| ports.iter().any(|new| same(port, new));
        let others = self
            .containers
            .values()
            .filter(|other| other.id != *container);
        others
            .filter(|other| other.ports.iter().any(is_taken))
            .map(|other| {
                let mut other = other.clone();
                other.ports.retain(|port| !is_taken(port));
                other
            })
            .collect()
    }
}

/// Returns the network namespace of a container's process. Rejects the host's own namespace, since
/// connecting it would cut the host off.
fn namespace_of(pid: u32) -> Result<NetworkNamespace, NetworkError> {
    let namespace =
        NetworkNamespace::of(pid).map_err(|source| NetworkError::NoNamespace { pid, source })?;
    match namespace.is_ours() {
        Ok(false) => Ok(namespace),
        Ok(true) => Err(NetworkError::HostNamespace { pid }),
        Err(source) => Err(NetworkError::NoNamespace { pid, source }),
    }
}

#[cfg(test)]
mod tests;
