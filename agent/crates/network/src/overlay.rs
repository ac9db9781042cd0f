//! Overlay networks: a VXLAN tunnel (RFC 7348) on each node's bridge, with static forwarding
//! entries.
//!
//! ```text
//!  container A     wh-…      whx…                       whx…     wh-…     container B
//!  10.1.0.3 ──────┤bridge├──┤tunnel├══ UDP 4789 ══════┤tunnel├──┤bridge├────── 10.1.0.4
//!                  gateway    10.1.0.4 is at           10.1.0.3 is at     gateway
//!                  10.1.0.1   02:42:0a:01:00:04,       02:42:0a:01:00:03, 10.1.0.1
//!                             behind node 192.0.2.2    behind node 192.0.2.1
//! ```
//!
//! The managers send the entries with the assignment. The tunnel neither learns from packets nor
//! floods, and packets to unknown addresses never leave the node. Every node's bridge has the same
//! gateway address. ARP requests for it never reach the tunnel, so DNS and the default route are
//! local on every node.
//!
//! On a network with published ports, a node also has its own address, with a MAC address derived
//! from it. The node uses it as the source address when forwarding to containers on other nodes,
//! and they reply to it.
//!
//! The tunnels of an encrypted network use different addresses and ports: see [`wireguard`].

use std::collections::BTreeSet;
use std::net::IpAddr;

use wharfie_model::assignment::{AssignedOverlay, RemoteEndpoint};
use wharfie_model::network::mac_of;

use super::address::{Instance, parse_mac};
use super::interface_removal::InterfaceDeleter;
use super::netlink::{ForwardingEntry, Link, Netlink, Tunnel};
use super::record::NetworkRecord;
use super::uplink::outer_mtu;
use super::{NetworkError, kernel, wireguard};

/// The UDP port of the tunnels (IANA `vxlan`).
pub(super) const VXLAN_PORT: u16 = 4789;

/// Returns the per-packet overhead of the IP, UDP, VXLAN and inner Ethernet headers, in bytes.
fn overhead(node: IpAddr) -> u32 {
    match node {
        IpAddr::V4(_) => 50,
        IpAddr::V6(_) => 70,
    }
}

/// Returns the MTU of this node's tunnels.
///
/// # Errors
///
/// Fails if the kernel rejects a request.
pub(super) async fn mtu(netlink: &Netlink, overlay: &AssignedOverlay) -> Result<u32, NetworkError> {
    let mut outer = outer_mtu(netlink, overlay.local).await?;
    if overlay.encryption.is_some() {
        outer = wireguard::mtu(outer, overlay.local);
    }
    Ok(outer.saturating_sub(overhead(tunnel_end(overlay, overlay.local))))
}

/// Returns the endpoint address of a network's tunnel on the node with this tunnel address.
pub(super) fn tunnel_end(overlay: &AssignedOverlay, node: IpAddr) -> IpAddr {
    match overlay.encryption {
        Some(_) => wireguard::inner_address(node).into(),
        None => node,
    }
}

/// The overlay whose entries a tunnel may already have.
pub(super) enum AppliedOverlay {
    None,
    /// Recorded by an earlier process, which may have died before it wrote all entries.
    Partial(AssignedOverlay),
    Complete(AssignedOverlay),
}

impl AppliedOverlay {
    fn overlay(&self) -> Option<&AssignedOverlay> {
        match self {
            Self::None => None,
            Self::Partial(overlay) | Self::Complete(overlay) => Some(overlay),
        }
    }
}

/// Creates the tunnel of a network and updates its forwarding entries; without an overlay, deletes the tunnel.
pub(super) async fn ensure(
    netlink: &Netlink,
    deleter: &InterfaceDeleter,
    instance: &Instance,
    network: &NetworkRecord,
    mut applied: AppliedOverlay,
) -> Result<(), NetworkError> {
    let name = instance.tunnel(&network.id);
    let Some(overlay) = &network.overlay else {
        return match applied {
            AppliedOverlay::None => Ok(()),
            AppliedOverlay::Partial(_) | AppliedOverlay::Complete(_) => {
                delete(deleter, &name).await
            }
        };
    };
    let mut link = find(netlink, &name).await?;
    let has_changed = applied
        .overlay()
        .is_some_and(|applied| !is_same_tunnel(applied, overlay));
    if link.is_some() && has_changed {
        delete(deleter, &name).await?;
        link = None;
    }
    let link = match link {
        Some(link) => link,
        None => {
            applied = AppliedOverlay::None;
            create(netlink, instance, network, overlay, &name).await?
        }
    };
    if let Some(mtu) = network.effective_mtu().filter(|mtu| *mtu != link.mtu) {
        let set = netlink.set_mtu(link.index, mtu).await;
        set.map_err(kernel(format!("set the MTU of `{name}`")))?;
    }
    sync_entries(netlink, &link, overlay, &applied).await?;
    accept_own_mac(netlink, network, overlay).await
}

pub(super) async fn delete(deleter: &InterfaceDeleter, name: &str) -> Result<(), NetworkError> {
    let deleted = deleter.delete(name).await;
    deleted.map_err(kernel(format!("delete tunnel `{name}`")))
}

fn is_same_tunnel(one: &AssignedOverlay, other: &AssignedOverlay) -> bool {
    let identity = |overlay: &AssignedOverlay| (overlay.vni, tunnel_end(overlay, overlay.local));
    identity(one) == identity(other)
}

async fn create(
    netlink: &Netlink,
    instance: &Instance,
    network: &NetworkRecord,
    overlay: &AssignedOverlay,
    name: &str,
) -> Result<Link, NetworkError> {
    let unknown = || NetworkError::UnknownNetwork {
        network: network.name.clone(),
    };
    let bridge = find(netlink, &network.bridge).await?.ok_or_else(unknown)?;
    let tunnel = Tunnel {
        name,
        alias: instance.alias(network.id.as_str()),
        vni: overlay.vni,
        port: match overlay.encryption {
            Some(_) => wireguard::INNER_PORT,
            None => VXLAN_PORT,
        },
        local: tunnel_end(overlay, overlay.local),
        bridge: bridge.index,
        isolation: network.isolation(),
        mtu: network.effective_mtu().unwrap_or(1450),
    };
    let created = netlink.add_tunnel(&tunnel).await;
    created.map_err(|source| match source.raw_os_error() {
        Some(libc::EEXIST) => NetworkError::TunnelTaken { vni: overlay.vni },
        _ => kernel(format!("create tunnel `{name}` (VXLAN)"))(source),
    })?;
    find(netlink, name).await?.ok_or_else(unknown)
}

/// Adds new forwarding entries and deletes outdated ones.
async fn sync_entries(
    netlink: &Netlink,
    link: &Link,
    overlay: &AssignedOverlay,
    applied: &AppliedOverlay,
) -> Result<(), NetworkError> {
    let wanted = entries(overlay);
    let before = applied.overlay().map(entries).unwrap_or_default();
    let outdated: Vec<&ForwardingEntry> = before.difference(&wanted).collect();
    for entry in &outdated {
        let deleted = netlink.delete_forwarding_entry(link.index, entry).await;
        deleted.map_err(kernel(format!(
            "delete the forwarding entry of {}",
            entry.address
        )))?;
    }
    let is_applied = |entry: &&ForwardingEntry| {
        // The kernel keeps one entry per IP address and one per MAC address.
        let was_deleted =
            (outdated.iter()).any(|old| old.address == entry.address || old.mac == entry.mac);
        matches!(applied, AppliedOverlay::Complete(_)) && before.contains(entry) && !was_deleted
    };
    for entry in wanted.iter().filter(|entry| !is_applied(entry)) {
        let added = netlink.add_forwarding_entry(link.index, entry).await;
        added.map_err(kernel(format!(
            "add the forwarding entry of {}",
            entry.address
        )))?;
    }
    Ok(())
}

fn entries(overlay: &AssignedOverlay) -> BTreeSet<ForwardingEntry> {
    let entry = |endpoint: &RemoteEndpoint| {
        Some(ForwardingEntry {
            address: endpoint.address,
            mac: parse_mac(&endpoint.mac)?,
            node: tunnel_end(overlay, endpoint.node),
        })
    };
    overlay.remote.iter().filter_map(entry).collect()
}

/// Makes the bridge accept packets to this node's own MAC address on the network.
async fn accept_own_mac(
    netlink: &Netlink,
    network: &NetworkRecord,
    overlay: &AssignedOverlay,
) -> Result<(), NetworkError> {
    let mac = overlay
        .address
        .and_then(|address| parse_mac(&mac_of(address)));
    let (Some(mac), Some(bridge)) = (mac, find(netlink, &network.bridge).await?) else {
        return Ok(());
    };
    let added = netlink.add_own_mac(bridge.index, mac).await;
    added.map_err(kernel("accept packets to this node's own MAC address"))
}

async fn find(netlink: &Netlink, name: &str) -> Result<Option<Link>, NetworkError> {
    let link = netlink.link(name).await;
    link.map_err(kernel(format!("look up interface `{name}`")))
}
