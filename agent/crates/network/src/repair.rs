//! Restores settings of our networks that other programs change while containers run.
//!
//! ```text
//! interfaces, addresses, forwarding ──┐
//! tables of other firewalls ──────────┴──► debounce ──► check, and repair
//! ```
//!
//! | another program | the driver |
//! |---|---|
//! | removes a bridge's address, its route or its ports (systemd-networkd) | adds them again |
//! | enables IP forwarding | no longer blocks forwarding between the host's other networks: see [`forwarding`] |
//! | disables IP forwarding (`sysctl -p` on a hardened host), or on one interface | enables it again |
//! | creates or flushes iptables rules (ufw, Docker) | accepts our bridges again: see [`iptables`] |
//! | drops packets in its own table | reports it: see [`obstacles`](super::obstacles) |
//! | deletes the WireGuard interface, or kills the process that serves it | sets it up again |
//! | deletes the parent of container interfaces (macvlan) | notifies the node, which reconnects the containers |

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Weak;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket,
};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use wharfie_sys::error_chain::ErrorChain;

use super::netlink::{BridgePortKind, Isolation, Link};
use super::record::{ContainerRecord, InterfaceRecord, NetworkRecord};
use super::table_monitor::{self, table_names};
use super::{NetworkError, Networks, bridge, forwarding, iptables, kernel};

/// Time to wait for further changes before checking, because a starting stack changes many
/// interfaces.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(200);

/// Polling interval for legacy iptables, for which the kernel sends no notifications.
const LEGACY_IPTABLES_INTERVAL: Duration = Duration::from_secs(30);

/// `RTNLGRP_LINK`, `_IPV4_IFADDR`, `_IPV4_ROUTE`, `_IPV6_IFADDR`, `_IPV4_NETCONF` and
/// `_IPV6_NETCONF` from `include/uapi/linux/rtnetlink.h`. Groups are bits, numbered from 1.
const GROUPS: u32 = 1 | 1 << 4 | 1 << 6 | 1 << 8 | 1 << 23 | 1 << 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HostChange {
    /// Interfaces, addresses, routes, or forwarding.
    Interfaces,
    /// Tables of other firewalls, and possibly interfaces.
    Tables,
}

/// Netlink sockets that receive notifications about changes in their network namespace.
pub(super) struct ChangeListener {
    interfaces: AsyncFd<OwnedFd>,
    tables: AsyncFd<OwnedFd>,
    /// The name of our own tables, whose changes are ignored.
    own_table: String,
}

impl ChangeListener {
    pub(super) fn open(own_table: String) -> io::Result<Self> {
        Ok(Self {
            interfaces: listen(SockProtocol::NetlinkRoute, GROUPS)?,
            tables: listen(SockProtocol::NetlinkNetFilter, table_monitor::GROUPS)?,
            own_table,
        })
    }

    /// Waits for a change that may affect our networks.
    async fn next(&self) -> HostChange {
        loop {
            let (is_relevant, change) = tokio::select! {
                ready = self.interfaces.readable() => {
                    let Ok(mut ready) = ready else { return std::future::pending().await };
                    ready.clear_ready();
                    (self.drain_interfaces(), HostChange::Interfaces)
                }
                ready = self.tables.readable() => {
                    let Ok(mut ready) = ready else { return std::future::pending().await };
                    ready.clear_ready();
                    (self.drain_tables(), HostChange::Tables)
                }
            };
            if is_relevant {
                return change;
            }
        }
    }

    fn drain_interfaces(&self) -> bool {
        drain(&self.interfaces, |_| true)
    }

    fn drain_tables(&self) -> bool {
        let is_foreign = |name: &[u8]| name != self.own_table.as_bytes();
        drain(&self.tables, |messages| {
            table_names(messages).any(is_foreign)
        })
    }
}

fn listen(protocol: SockProtocol, groups: u32) -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    // SAFETY: the `AsyncFd` owns the descriptor, so it stays open as long as it is registered.
    #[allow(unsafe_code)]
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Reads all pending messages. Returns whether any of them was, or may have been, relevant.
fn drain(socket: &AsyncFd<OwnedFd>, is_relevant: impl Fn(&[u8]) -> bool) -> bool {
    let (mut has_relevant, mut buffer) = (false, vec![0; 64 * 1024]);
    loop {
        match recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
            Ok(0) => return has_relevant,
            Ok(length) => has_relevant |= is_relevant(buffer.get(..length).unwrap_or_default()),
            Err(Errno::EINTR) => {}
            // Messages were lost because the socket's buffer was full.
            Err(Errno::ENOBUFS) => has_relevant = true,
            Err(_) => return has_relevant,
        }
    }
}

/// Runs until the networks are dropped. Begins with a check for changes from before this process started.
pub(super) async fn run(networks: Weak<Networks>, changes: ChangeListener) {
    let mut change = HostChange::Tables;
    let first_poll = Instant::now() + LEGACY_IPTABLES_INTERVAL;
    let mut polls = interval_at(first_poll, LEGACY_IPTABLES_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let Some(networks) = networks.upgrade() else {
            return;
        };
        if let Err(error) = networks.repair(change).await {
            tracing::warn!(%error, "cannot check the networks for changes by other programs");
            sleep(Duration::from_secs(1)).await;
        }
        drop(networks);
        change = tokio::select! {
            change = changes.next() => change,
            () = legacy_poll(&mut polls) => HostChange::Tables,
        };
        sleep(DEBOUNCE_INTERVAL).await;
        changes.drain_interfaces();
        if changes.drain_tables() {
            change = HostChange::Tables;
        }
    }
}

/// Waits for a tick at which legacy iptables is in use. It may come into use at any time.
async fn legacy_poll(polls: &mut Interval) {
    polls.tick().await;
    while !iptables::is_legacy_in_use() {
        polls.tick().await;
    }
}

impl Networks {
    /// Checks the networks and restores their settings.
    async fn repair(&self, change: HostChange) -> Result<(), NetworkError> {
        match change {
            HostChange::Tables => self.read_firewalls().await,
            HostChange::Interfaces => self.read_uplinks(),
        }
        self.log_conflicts();
        self.forget_lost_interfaces().await?;
        // Block network creation and removal during the repair, since a half-created network would
        // look damaged.
        let _all = self.change_lock.write().await;
        let (networks, containers) = {
            let state = self.state();
            (state.networks.clone(), state.containers.clone())
        };
        if let Err(error) = self.ensure_wireguard(None, None).await {
            tracing::warn!(error = %ErrorChain(&error), "encrypted networks cannot reach other nodes");
        }
        if networks.is_empty() {
            return Ok(());
        }
        let forwarding_guard = self.forwarding_guard();
        if self.state().forwarding_guard != forwarding_guard {
            self.update_and_commit(|state| state.forwarding_guard = forwarding_guard)
                .await?;
        }
        let has_ipv6 = networks.values().any(NetworkRecord::has_ipv6);
        let switched = forwarding::switch_on(has_ipv6);
        self.read_forwarding();
        switched.map_err(kernel("enable forwarding"))?;
        let links = self
            .netlink
            .links()
            .await
            .map_err(kernel("list interfaces"))?;
        // One network that cannot be repaired must not keep the others broken.
        let mut outcome = Ok(());
        for network in networks.values() {
            let repaired = async {
                if bridge::is_intact(&self.netlink, &links, network).await? {
                    return bridge::restore_route(&self.netlink, &links, network).await;
                }
                let bridge = &network.bridge;
                tracing::warn!(bridge, "another program changed a bridge; restoring it");
                bridge::ensure(&self.netlink, &self.instance, network).await
            };
            outcome = outcome.and(repaired.await);
        }
        self.reattach_interfaces(
            &networks.into_values().collect::<Vec<_>>(),
            containers.values(),
        )
        .await?;
        if change == HostChange::Tables {
            self.accept_in_iptables().await;
        }
        outcome
    }

    /// Drops the records of container interfaces that disappeared along with their parent host
    /// interface. The node then reconnects the containers as soon as the parent is back.
    async fn forget_lost_interfaces(&self) -> Result<(), NetworkError> {
        let has_parent = |container: &ContainerRecord| {
            let mut interfaces = container.interfaces.iter();
            interfaces.any(|interface| interface.parent.is_some())
        };
        if !self.state().containers.values().any(has_parent) {
            return Ok(());
        }
        let links = self.netlink.links().await;
        let links = links.map_err(kernel("list interfaces"))?;
        let is_lost = |interface: &InterfaceRecord| {
            let exists = |parent: u32| links.iter().any(|link| link.index == parent);
            interface.parent.is_some_and(|parent| !exists(parent))
        };
        let changed: Vec<ContainerRecord> = self.update(|state| {
            let containers = state.containers.values_mut();
            let losing = containers.filter(|container| container.interfaces.iter().any(is_lost));
            losing
                .map(|container| {
                    container.interfaces.retain(|interface| !is_lost(interface));
                    container.clone()
                })
                .collect()
        });
        for container in &changed {
            tracing::warn!(
                container = container.id.short(),
                "a container has lost an interface, because its parent interface on the host no longer exists"
            );
            let written = self.records.write_container(container);
            written.map_err(kernel("record a container"))?;
        }
        if !changed.is_empty() {
            self.nftables.commit().await?;
            self.lost_interface_tx.send_replace(());
        }
        Ok(())
    }

    /// Reattaches veth and VXLAN interfaces to their bridges.
    async fn reattach_interfaces(
        &self,
        networks: &[NetworkRecord],
        containers: impl Iterator<Item = &ContainerRecord>,
    ) -> Result<(), NetworkError> {
        let links = self
            .netlink
            .links()
            .await
            .map_err(kernel("list interfaces"))?;
        let link = |name: &str| links.iter().find(|link| link.name == name);
        let interfaces = containers.flat_map(|container| &container.interfaces);
        let veths = interfaces.map(|interface| {
            (
                &interface.network,
                interface.veth.as_str(),
                BridgePortKind::Container,
            )
        });
        let tunnels = networks.iter().filter_map(|network| {
            let name = network.tunnel.as_deref()?;
            Some((&network.id, name, BridgePortKind::Tunnel))
        });
        for (id, name, port) in veths.chain(tunnels) {
            let network = networks.iter().find(|network| network.id == *id);
            let bridge = network.and_then(|network| link(&network.bridge));
            let (Some(interface), Some(bridge)) = (link(name), bridge) else {
                continue;
            };
            if !is_attached(interface, bridge) {
                tracing::warn!(
                    interface = name,
                    bridge = bridge.name,
                    "attached the interface to its bridge again"
                );
                let isolation = network.map_or(Isolation::Isolated, NetworkRecord::isolation);
                let attached = self
                    .netlink
                    .attach(interface, bridge, port, isolation)
                    .await;
                attached.map_err(kernel(format!("attach `{name}` to its bridge")))?;
            }
        }
        Ok(())
    }

    /// Accepts traffic on all our bridges in iptables, if iptables is in use.
    pub(super) async fn accept_in_iptables(&self) {
        let _one = self.iptables_lock.lock().await;
        let bridges: BTreeSet<String> = {
            let state = self.state();
            state
                .networks
                .values()
                .map(|network| network.bridge.clone())
                .collect()
        };
        iptables::accept_bridges(&self.instance.chain(), &bridges).await;
    }

    /// Logs each conflict with another firewall once.
    fn log_conflicts(&self) {
        let warnings = self.warnings();
        let before = std::mem::replace(&mut self.state().logged_warnings, warnings.clone());
        for warning in warnings.iter().filter(|warning| !before.contains(warning)) {
            tracing::warn!("{warning}");
        }
    }

    /// Returns the interfaces that forward only because containers need forwarding.
    pub(super) fn forwarding_guard(&self) -> forwarding::ForwardingGuard {
        let bridges: BTreeSet<String> = {
            let state = self.state();
            state
                .networks
                .values()
                .map(|network| network.bridge.clone())
                .collect()
        };
        forwarding::ForwardingGuard::detect(|interface| bridges.contains(interface))
    }
}

fn is_attached(interface: &Link, bridge: &Link) -> bool {
    interface.controller == Some(bridge.index) && interface.is_up
}
