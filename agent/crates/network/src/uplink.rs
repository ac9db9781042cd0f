//! The MTU of the host's default route, and of the interface that carries the tunnels. A network
//! with a larger MTU would silently lose packets where a VPN or cloud network does not report that
//! they are too large.
//!
//! Source: `fib_route_seq_show` in Linux (`/proc/net/route`).

use std::net::IpAddr;

use tracing::warn;
use wharfie_sys::proc::routes;

use super::netlink::Netlink;
use super::{NetworkError, kernel};

const ETHERNET_MTU: u32 = 1500;

/// Returns the MTU of the default route's interface, or `None` if there is no default route.
pub(super) async fn mtu(netlink: &Netlink) -> Result<Option<u32>, NetworkError> {
    let interfaces = routes::default_interfaces().map_err(kernel("read the route table"))?;
    let Some(name) = interfaces.first() else {
        return Ok(None);
    };
    let link = (netlink.link(name).await).map_err(kernel(format!("look up interface `{name}`")))?;
    // The loopback interface's MTU is larger than a bridge accepts.
    Ok(link.map(|link| link.mtu.min(u16::MAX.into())))
}

/// Returns the MTU of the interface that has this node's tunnel address.
///
/// A host may boot with another address, or with none, while no manager can assign it new tunnels. Its containers must still
/// start and reach each other, so the default route stands in.
pub(super) async fn outer_mtu(netlink: &Netlink, address: IpAddr) -> Result<u32, NetworkError> {
    let own = netlink.mtu_at(address).await;
    if let Some(mtu) = own.map_err(kernel("look up the interface of the tunnels"))? {
        return Ok(mtu);
    }
    warn!(%address, "this host does not have its advertised address: its containers cannot reach other nodes");
    Ok(mtu(netlink).await?.unwrap_or(ETHERNET_MTU))
}
