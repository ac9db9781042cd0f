//! Errors of the network driver.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use wharfie_model::container::Protocol;

use super::nftables::NftError;
use super::port_owner::PortOwner;

/// An error from a network or from a container's connection to it.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("port {port}/{} on {host_ip} is already in use on the host{}", protocol.as_str(), describe(owner))]
    PortInUse {
        host_ip: IpAddr,
        port: u16,
        protocol: Protocol,
        owner: PortOwner,
    },
    #[error("every port from {first} to {last}/{} on {host_ip} is in use", protocol.as_str())]
    RangeInUse {
        host_ip: IpAddr,
        first: u16,
        last: u16,
        protocol: Protocol,
    },
    #[error(
        "a rootless node may not bind port {port} (root can allow it with `sysctl net.ipv4.ip_unprivileged_port_start={port}`)"
    )]
    PrivilegedPort { port: u16 },
    #[error(
        "cannot publish on {address}: the host does not have this address; in a cluster, add a placement constraint for the node that has it"
    )]
    NotOurAddress { address: IpAddr },
    #[error(
        "network `{network}` needs IPv6, which is disabled on this host (net.ipv6.conf.all.disable_ipv6 is 1, or the kernel has no IPv6)"
    )]
    NoIpv6 { network: String },
    #[error("invalid interface name `{name}`: it needs 1 to 15 letters, digits, `-`, `_` or `.`")]
    InvalidName { name: String },
    #[error("invalid MAC address `{mac}`")]
    InvalidMac { mac: String },
    #[error("gateway {gateway} is not in subnet {subnet}")]
    GatewayOutside { gateway: IpAddr, subnet: IpNet },
    #[error("subnet {subnet} overlaps with the subnet of network `{other}`")]
    Overlap { subnet: IpNet, other: String },
    #[error("interface `{bridge}` exists and does not belong to this network")]
    BridgeTaken { bridge: String },
    #[error("this host has no interface `{name}`, which the network needs as its `parent`")]
    NoParent { name: String },
    #[error("the kernel of this host has no module `{driver}`, which network `{network}` needs")]
    NoDriver {
        driver: &'static str,
        network: String,
        source: io::Error,
    },
    #[error("another interface of this host uses the VXLAN identifier {vni}")]
    TunnelTaken { vni: u32 },
    #[error("network `{network}` is full on this host: a bridge supports at most 1023 interfaces")]
    BridgeFull { network: String },
    #[error("network `{network}` is not set up on this host")]
    UnknownNetwork { network: String },
    #[error("process {pid} has no network namespace to connect")]
    NoNamespace { pid: u32, source: io::Error },
    #[error("process {pid} is in the host's network namespace")]
    HostNamespace { pid: u32 },
    #[error("cannot use state directory {path}")]
    Records { path: PathBuf, source: io::Error },
    #[error(
        "cannot set up encryption to other nodes, which needs UDP port {port}, and a kernel with IPv6 and a WireGuard or TUN driver"
    )]
    WireGuard { port: u16, source: io::Error },
    #[error("cannot load firewall rules")]
    Firewall(#[from] NftError),
    #[error("cannot {action}")]
    Kernel { action: String, source: io::Error },
}

/// Wraps a kernel error with the action that failed.
pub(super) fn kernel(action: impl Into<String>) -> impl FnOnce(io::Error) -> NetworkError {
    let action = action.into();
    move |source| NetworkError::Kernel { action, source }
}

fn describe(owner: &PortOwner) -> String {
    match owner {
        PortOwner::Container(id) => format!(" by container {}", id.short()),
        PortOwner::Process { pid, name } => format!(" by process `{name}` (pid {pid})"),
        PortOwner::Unknown => String::new(),
    }
}
