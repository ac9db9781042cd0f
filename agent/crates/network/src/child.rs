//! Container interfaces on the host's own network: macvlan and ipvlan.
//!
//! ```text
//! router ── LAN ── eth0 (parent) ─┬─ host
//!                                 ├─ eth0 of container A
//!                                 └─ eth0 of container B
//! ```
//!
//! Such an interface exists only in the container and disappears with its namespace. The kernel
//! isolates the host from the containers, so they cannot reach each other this way.
//!
//! Source: ip-link(8).

use std::os::fd::{AsFd, AsRawFd};

use wharfie_model::network::{ChildKind, ParentInterface};
use wharfie_sys::namespace::NetworkNamespace;

use super::endpoint::Endpoint;
use super::netlink::{ChildInterface, Netlink};
use super::record::InterfaceRecord;
use super::{NetworkError, address, kernel};

/// Returns the index of the host's interface.
///
/// # Errors
///
/// Returns [`NetworkError::NoParent`] if the host does not have the interface.
pub(super) async fn parent_index(
    netlink: &Netlink,
    parent: &ParentInterface,
) -> Result<u32, NetworkError> {
    let name = &parent.name;
    let link = netlink.link(name).await;
    let link = link.map_err(kernel(format!("look up interface `{name}`")))?;
    let missing = || NetworkError::NoParent { name: name.clone() };
    Ok(link.ok_or_else(missing)?.index)
}

/// Creates the container's interface in its namespace.
pub(super) async fn create(
    netlink: &Netlink,
    namespace: &NetworkNamespace,
    endpoint: &Endpoint<'_>,
    parent: &ParentInterface,
    interface: &InterfaceRecord,
) -> Result<(), NetworkError> {
    let mac = address::parse_mac(&interface.mac).ok_or_else(|| NetworkError::InvalidMac {
        mac: interface.mac.clone(),
    })?;
    let missing = || NetworkError::NoParent {
        name: parent.name.clone(),
    };
    let child = ChildInterface {
        parent: interface.parent.ok_or_else(missing)?,
        kind: parent.kind,
        name: &interface.name,
        mac,
        mtu: endpoint.network.mtu,
    };
    let created = netlink
        .add_child(&child, namespace.as_fd().as_raw_fd())
        .await;
    let network = &endpoint.network.name;
    match created {
        // This is how the kernel rejects a kind of link that it does not know.
        Err(source) if source.raw_os_error() == Some(libc::EOPNOTSUPP) => {
            Err(NetworkError::NoDriver {
                driver: match parent.kind {
                    ChildKind::Macvlan(_) => "macvlan",
                    ChildKind::Ipvlan => "ipvlan",
                },
                network: network.to_string(),
                source,
            })
        }
        created => created.map_err(kernel(format!(
            "connect to network `{network}` through `{}`",
            parent.name
        ))),
    }
}
