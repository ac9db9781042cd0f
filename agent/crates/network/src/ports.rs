//! Binds published ports, so that no other program takes them.
//!
//! Firewall rules redirect packets for a published port before they reach a socket. The driver
//! still binds a socket, without listening on it. That way another program that wants the port gets
//! the usual error, and so does the driver if the other program bound it first.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, Backlog, Shutdown, SockFlag, SockType, SockaddrStorage, bind, getsockname,
    listen, setsockopt, shutdown, socket, sockopt,
};
use wharfie_model::container::{Protocol, PublishedPort};
use wharfie_sys::host_network;

use super::bound_port::{BoundPort, host_addresses};
use super::port_owner::PortOwner;
use super::{NetworkError, has_ipv6};
use crate::loopback_proxy::{LoopbackProxy, ProxyRules};
use crate::port_owner;

/// A published port, bound until this value is dropped.
pub(super) struct HeldPort {
    pub(super) port: BoundPort,
    /// Bound, and usually not listening.
    socket: OwnedFd,
    proxy: Option<LoopbackProxy>,
}

impl HeldPort {
    /// Returns whether IPv6 clients on other hosts go through the proxy.
    pub(super) fn proxies_remote_ipv6(&self) -> bool {
        let address = self.port.host_ip;
        address.is_ipv6()
            && !address.is_loopback()
            && self
                .proxy
                .as_ref()
                .is_some_and(LoopbackProxy::has_ipv4_targets)
    }

    /// Proxies to these containers the connections that no firewall rule can redirect: connections
    /// to `::1`, and from IPv6 to an IPv4-only container or vice versa. On a rootless node, this
    /// covers all connections. Does nothing for a port without such connections.
    ///
    /// The containers in `kept` only keep their UDP flows.
    pub(super) fn proxy_to(&mut self, targets: &[IpAddr], kept: &[IpAddr]) {
        let BoundPort {
            host_ip,
            protocol,
            target,
            ..
        } = self.port;
        let mut same_family = targets.to_vec();
        same_family.retain(|address| address.is_ipv4() == host_ip.is_ipv4());
        let local = [Ipv6Addr::UNSPECIFIED, Ipv6Addr::LOCALHOST].map(IpAddr::V6);
        let is_redirected =
            !same_family.is_empty() && !local.contains(&host_ip) && !host_network::is_rootless();
        let is_refused = targets.is_empty() && self.proxy.is_none();
        if is_redirected || is_refused {
            return;
        }
        let chosen = if same_family.is_empty() {
            targets
        } else {
            &same_family
        };
        let with_port = |address: &IpAddr| SocketAddr::new(*address, target);
        let rules = ProxyRules {
            targets: chosen.iter().map(with_port).collect(),
            kept: kept.iter().map(with_port).collect(),
            source_ranges: self.port.source_ranges.clone(),
        };
        match &self.proxy {
            Some(proxy) => proxy.set_rules(rules),
            None => match LoopbackProxy::start(&self.socket, protocol, rules) {
                Ok(proxy) => self.proxy = Some(proxy),
                Err(error) => {
                    tracing::warn!(port = self.port.port, %host_ip, %error, "cannot proxy the published port");
                }
            },
        }
    }
}

/// Frees a TCP port immediately, even though copies of its socket may briefly survive in the
/// proxy's task, and in any child process between fork(2) and execve(2). [`bind_reusing`] can share
/// the port with those copies.
impl Drop for HeldPort {
    fn drop(&mut self) {
        // The proxy would otherwise report that it cannot accept from the closed socket.
        self.proxy = None;
        if self.port.protocol == Protocol::Tcp {
            // If these calls fail, the port is freed when the last copy is closed. A socket that is
            // not listening returns ENOTCONN.
            let _ = setsockopt(&self.socket, sockopt::ReuseAddr, &true);
            let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
        }
    }
}

/// Number of attempts to find a free port. The kernel chooses one for the first address only, and
/// the same number may be in use on the second.
const FREE_TRIES: usize = 64;

/// Binds the first free port of the published range, on each of these addresses of the host.
pub(super) fn hold(
    published: &PublishedPort,
    addresses: &[IpAddr],
) -> Result<Vec<HeldPort>, NetworkError> {
    let mut address_in_use = None;
    for number in candidates(published) {
        match hold_on(published, addresses, number) {
            Ok(held) => return Ok(held),
            Err((address, Errno::EADDRINUSE)) => address_in_use = Some(address),
            Err((address, Errno::EADDRNOTAVAIL | Errno::EAFNOSUPPORT)) => {
                return Err(NetworkError::NotOurAddress { address });
            }
            Err((_, Errno::EACCES)) if host_network::is_rootless() => {
                return Err(NetworkError::PrivilegedPort { port: number });
            }
            Err((address, errno)) => {
                let protocol = published.protocol.as_str();
                let action = format!("bind port {number}/{protocol} on {address}");
                return Err(NetworkError::Kernel {
                    action,
                    source: errno.into(),
                });
            }
        }
    }
    match address_in_use {
        Some(host_ip) => Err(in_use(published, host_ip)),
        None => Ok(Vec::new()),
    }
}

fn hold_on(
    published: &PublishedPort,
    addresses: &[IpAddr],
    number: u16,
) -> Result<Vec<HeldPort>, (IpAddr, Errno)> {
    let protocol = published.protocol;
    let mut held: Vec<HeldPort> = Vec::new();
    for host_ip in addresses.iter().copied() {
        let number = held.first().map_or(number, |first| first.port.port);
        let bound = bind_one(SocketAddr::new(host_ip, number), protocol);
        let (socket, port) = bound.map_err(|errno| (host_ip, errno))?;
        held.push(HeldPort {
            port: BoundPort {
                host_ip,
                port,
                target: published.target,
                protocol,
                source_ranges: published.source_ranges.clone(),
            },
            socket,
            proxy: None,
        });
    }
    Ok(held)
}

fn in_use(published: &PublishedPort, host_ip: IpAddr) -> NetworkError {
    let protocol = published.protocol;
    let (first, last) = published.published.unwrap_or_default();
    if first != last || published.published.is_none() {
        return NetworkError::RangeInUse {
            host_ip,
            first,
            last,
            protocol,
        };
    }
    let process = port_owner::find(host_ip, first, protocol);
    let owner = process.map_or(PortOwner::Unknown, |(pid, name)| PortOwner::Process {
        pid,
        name,
    });
    NetworkError::PortInUse {
        host_ip,
        port: first,
        protocol,
        owner,
    }
}

/// Rebinds a port that an earlier agent process had bound.
pub(super) fn hold_again(port: &BoundPort) -> Result<Vec<HeldPort>, NetworkError> {
    let published = PublishedPort {
        host_ip: Some(port.host_ip),
        published: Some((port.port, port.port)),
        target: port.target,
        protocol: port.protocol,
        mode: Default::default(),
        source_ranges: port.source_ranges.clone(),
    };
    hold(&published, &[port.host_ip])
}

/// Returns the host addresses to bind for a port. They do not depend on the container's addresses,
/// because the [`loopback_proxy`](super::loopback_proxy) forwards between IPv4 and IPv6.
pub(super) fn addresses_to_bind(host_ip: Option<IpAddr>) -> Vec<IpAddr> {
    let mut addresses = host_addresses(host_ip);
    if host_ip.is_none() && !has_ipv6() {
        addresses.retain(IpAddr::is_ipv4);
    }
    addresses
}

/// Returns whether the `bound` host port must be released before `wanted` can be bound. A range has
/// other ports to choose from.
pub(super) fn is_in_the_way(bound: &BoundPort, wanted: &PublishedPort) -> bool {
    let is_same_address = |address: IpAddr| {
        address.is_unspecified() || bound.host_ip.is_unspecified() || address == bound.host_ip
    };
    wanted.published == Some((bound.port, bound.port))
        && wanted.protocol == bound.protocol
        && wanted.host_ip.is_none_or(is_same_address)
}

/// Returns the ports to try, in order. 0 lets the kernel choose.
fn candidates(published: &PublishedPort) -> impl Iterator<Item = u16> {
    let (range, tries) = match published.published {
        None => (0..=0, FREE_TRIES),
        Some((first, last)) => (first..=last.max(first), 1),
    };
    range.flat_map(move |port| std::iter::repeat_n(port, tries))
}

fn bind_one(address: SocketAddr, protocol: Protocol) -> Result<(OwnedFd, u16), Errno> {
    match bind_plain(address, protocol) {
        // A closed connection of an earlier server blocks the port for a minute (TIME_WAIT). With SO_REUSEADDR
        // it does not, and listening keeps out other programs that use SO_REUSEADDR.
        Err(Errno::EADDRINUSE) if protocol == Protocol::Tcp => bind_reusing(address),
        result => result,
    }
}

fn bind_plain(address: SocketAddr, protocol: Protocol) -> Result<(OwnedFd, u16), Errno> {
    let kind = match protocol {
        Protocol::Tcp => SockType::Stream,
        Protocol::Udp => SockType::Datagram,
    };
    let socket = socket_for(address, kind)?;
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    let port = bound_port(&socket)?;
    Ok((socket, port))
}

fn bind_reusing(address: SocketAddr) -> Result<(OwnedFd, u16), Errno> {
    let socket = socket_for(address, SockType::Stream)?;
    setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    listen(&socket, Backlog::new(1)?)?;
    Ok((socket, address.port()))
}

fn socket_for(address: SocketAddr, kind: SockType) -> Result<OwnedFd, Errno> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let socket = host_network::call(move || socket(family, kind, SockFlag::SOCK_CLOEXEC, None))?;
    if address.is_ipv6() {
        // 0.0.0.0 is bound by a separate socket.
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    Ok(socket)
}

fn bound_port(socket: &OwnedFd) -> Result<u16, Errno> {
    let bound: SockaddrStorage = getsockname(socket.as_raw_fd())?;
    let four = bound.as_sockaddr_in().map(|address| address.port());
    let six = bound.as_sockaddr_in6().map(|address| address.port());
    Ok(four.or(six).unwrap_or_default())
}

#[cfg(test)]
mod tests;
