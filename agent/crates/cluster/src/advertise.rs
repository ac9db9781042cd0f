//! Chooses the address at which other nodes reach this node, as Swarm does: the given address, or
//! the host's only address. It never guesses among several.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use super::ClusterError;
use crate::peer::DEFAULT_PORT;

/// An address of this host, with its interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostAddress {
    pub interface: String,
    pub address: IpAddr,
}

/// `--listen-addr` and `--advertise-addr`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressOptions {
    listen: SocketAddr,
    advertise: Option<AdvertiseOption>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AdvertiseOption {
    Address(IpAddr, Option<u16>),
    Interface(String, Option<u16>),
}

impl AddressOptions {
    /// # Errors
    ///
    /// Returns [`ClusterError::InvalidAddress`] for a string that is not an address.
    pub fn parse(listen: Option<&str>, advertise: Option<&str>) -> Result<Self, ClusterError> {
        let listen = match listen {
            None => SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT)),
            Some(text) => match parse_option(text)? {
                AdvertiseOption::Address(address, port) => {
                    SocketAddr::new(address, port.unwrap_or(DEFAULT_PORT))
                }
                AdvertiseOption::Interface(..) => {
                    return Err(invalid(text, "expected an IP address"));
                }
            },
        };
        let advertise = advertise.map(parse_option).transpose()?;
        if let Some(AdvertiseOption::Address(address, _)) = &advertise
            && address.is_unspecified()
        {
            let reason = "other nodes cannot reach it";
            return Err(invalid(&address.to_string(), reason));
        }
        Ok(Self { listen, advertise })
    }

    /// Returns the listen address for a node that advertises the given address. As in Swarm,
    /// `0.0.0.0` also covers IPv6.
    pub(crate) fn listen_for(&self, advertise: IpAddr) -> SocketAddr {
        if self.listen.ip().is_unspecified() && advertise.is_ipv6() {
            return SocketAddr::from((Ipv6Addr::UNSPECIFIED, self.listen.port()));
        }
        self.listen
    }

    /// Returns the address to listen on, and the one at which other nodes reach it.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::AmbiguousAddress`] if the host has several.
    pub fn resolve(&self, host: &[HostAddress]) -> Result<(SocketAddr, SocketAddr), ClusterError> {
        let listen_port = self.listen.port();
        let advertise = match &self.advertise {
            Some(AdvertiseOption::Address(address, port)) => {
                SocketAddr::new(*address, port.unwrap_or(listen_port))
            }
            Some(AdvertiseOption::Interface(name, port)) => {
                let addresses: Vec<IpAddr> = host
                    .iter()
                    .filter(|host| host.interface == *name)
                    .map(|host| host.address)
                    .collect();
                if addresses.is_empty() {
                    let reason =
                        "this host has no interface with this name that is up and has an address";
                    return Err(invalid(name, reason));
                }
                SocketAddr::new(only_address(addresses)?, port.unwrap_or(listen_port))
            }
            None if !self.listen.ip().is_unspecified() => self.listen,
            None => {
                let addresses = host.iter().map(|host| host.address).collect();
                SocketAddr::new(only_address(addresses)?, listen_port)
            }
        };
        Ok((self.listen_for(advertise.ip()), advertise))
    }

    /// Returns the address at which other nodes reach a node that joins. Without options it is `local`, the address from
    /// which the node has connected to the manager.
    ///
    /// # Errors
    ///
    /// As [`Self::resolve`].
    pub(crate) fn resolve_for_join(&self, local: IpAddr) -> Result<SocketAddr, ClusterError> {
        if self.advertise.is_none() && self.listen.ip().is_unspecified() {
            return Ok(SocketAddr::new(local, self.listen.port()));
        }
        Ok(self.resolve(&candidate_addresses())?.1)
    }
}

fn only_address(mut candidates: Vec<IpAddr>) -> Result<IpAddr, ClusterError> {
    candidates.dedup();
    // One IPv4 and one IPv6 address are not ambiguous: the nodes use IPv4.
    if candidates.iter().any(IpAddr::is_ipv4) {
        candidates.retain(IpAddr::is_ipv4);
    }
    match candidates.as_slice() {
        [address] => Ok(*address),
        [] => Err(ClusterError::NoUsableAddress),
        _ => Err(ClusterError::AmbiguousAddress { candidates }),
    }
}

/// Returns this host's addresses that other nodes may reach: addresses on interfaces that are up,
/// excluding loopback, link-local and container networks.
pub fn candidate_addresses() -> Vec<HostAddress> {
    addresses_if(|flags| flags.contains(InterfaceFlags::IFF_UP))
}

/// Like `candidate_addresses`, but includes interfaces that are currently down.
pub fn host_addresses() -> Vec<HostAddress> {
    addresses_if(|_| true)
}

fn addresses_if(matches: impl Fn(InterfaceFlags) -> bool) -> Vec<HostAddress> {
    const CONTAINER_INTERFACES: [&str; 7] =
        ["wh", "docker", "br-", "veth", "virbr", "cni", "podman"];
    let Ok(interfaces) = getifaddrs() else {
        return Vec::new();
    };
    interfaces
        .filter(|interface| {
            let name = &interface.interface_name;
            let mut prefixes = CONTAINER_INTERFACES.iter();
            matches(interface.flags)
                && !interface.flags.contains(InterfaceFlags::IFF_LOOPBACK)
                && !prefixes.any(|prefix| name.starts_with(prefix))
        })
        .filter_map(|interface| {
            let address = interface.address?;
            let ipv4 = address.as_sockaddr_in().map(|ipv4| IpAddr::V4(ipv4.ip()));
            let ipv6 = address.as_sockaddr_in6().map(|ipv6| IpAddr::V6(ipv6.ip()));
            Some(HostAddress {
                interface: interface.interface_name,
                address: ipv4.or(ipv6).filter(|address| !is_link_local(address))?,
            })
        })
        .collect()
}

fn is_link_local(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(ipv4) => ipv4.is_link_local(),
        IpAddr::V6(ipv6) => ipv6.is_unicast_link_local(),
    }
}

/// Resolves the managers that a user has given, `host` or `host:port`.
///
/// # Errors
///
/// Returns [`ClusterError`] if there is none, or a name cannot be resolved.
pub(crate) async fn resolve_managers(names: &[String]) -> Result<Vec<SocketAddr>, ClusterError> {
    let mut managers = Vec::new();
    for name in names {
        if let Ok(AdvertiseOption::Address(address, port)) = parse_option(name) {
            managers.push(SocketAddr::new(address, port.unwrap_or(DEFAULT_PORT)));
            continue;
        }
        let with_port = match name.rsplit_once(':') {
            Some((_, port)) if port.parse::<u16>().is_ok() => name.clone(),
            _ => format!("{name}:{DEFAULT_PORT}"),
        };
        let addresses = tokio::net::lookup_host(&with_port)
            .await
            .map_err(|source| ClusterError::Lookup {
                host: name.clone(),
                source,
            })?;
        managers.extend(addresses);
    }
    if managers.is_empty() {
        return Err(ClusterError::NoManagerGiven);
    }
    Ok(managers)
}

/// Parses `address`, `address:port`, `[v6]:port`, `interface` or `interface:port`.
fn parse_option(text: &str) -> Result<AdvertiseOption, ClusterError> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(AdvertiseOption::Address(address, None));
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(AdvertiseOption::Address(address.ip(), Some(address.port())));
    }
    let (name, port) = match text.split_once(':') {
        None => (text, None),
        Some((name, port)) => {
            let port = port
                .parse()
                .map_err(|_| invalid(text, "the port is not a number"))?;
            (name, Some(port))
        }
    };
    // IFNAMSIZ without the terminating zero.
    if name.is_empty() || name.len() > 15 {
        let reason = "expected an IP address or an interface name";
        return Err(invalid(text, reason));
    }
    Ok(AdvertiseOption::Interface(name.to_owned(), port))
}

fn invalid(text: &str, reason: &'static str) -> ClusterError {
    ClusterError::InvalidAddress {
        text: text.to_owned(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_address(interface: &str, address: &str) -> HostAddress {
        HostAddress {
            interface: interface.into(),
            address: address.parse().unwrap(),
        }
    }

    #[track_caller]
    fn check(listen: Option<&str>, advertise: Option<&str>, host: &[HostAddress], expected: &str) {
        let resolved =
            AddressOptions::parse(listen, advertise).and_then(|options| options.resolve(host));
        let text = match resolved {
            Ok((listen, advertise)) => format!("{listen} as {advertise}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(text, expected);
    }

    #[test]
    fn chooses_the_only_address_and_refuses_to_guess() {
        let one = [host_address("eth0", "10.0.0.1")];
        let two = [
            host_address("eth0", "10.0.0.1"),
            host_address("eth1", "192.168.1.2"),
        ];
        check(None, None, &one, "0.0.0.0:2377 as 10.0.0.1:2377");
        check(
            None,
            None,
            &two,
            "this host has several addresses: 10.0.0.1, 192.168.1.2",
        );
        check(
            None,
            None,
            &[],
            "this host has no address that other nodes can reach",
        );
        check(None, Some("eth1"), &two, "0.0.0.0:2377 as 192.168.1.2:2377");
        check(
            None,
            Some("eth1:99"),
            &two,
            "0.0.0.0:2377 as 192.168.1.2:99",
        );
        check(
            None,
            Some("eth9"),
            &two,
            "invalid address `eth9`: this host has no interface with this name that is up and has an address",
        );
        let mixed = [
            host_address("eth0", "10.0.0.1"),
            host_address("eth0", "2001:db8::1"),
        ];
        check(None, None, &mixed, "0.0.0.0:2377 as 10.0.0.1:2377");
    }

    #[test]
    fn uses_given_addresses() {
        check(None, Some("10.9.9.9"), &[], "0.0.0.0:2377 as 10.9.9.9:2377");
        check(Some("10.0.0.1:99"), None, &[], "10.0.0.1:99 as 10.0.0.1:99");
        check(
            Some("0.0.0.0:99"),
            Some("[2001:db8::1]:7"),
            &[],
            "[::]:99 as [2001:db8::1]:7",
        );
        check(
            Some("eth0"),
            None,
            &[],
            "invalid address `eth0`: expected an IP address",
        );
        check(
            None,
            Some("0.0.0.0"),
            &[],
            "invalid address `0.0.0.0`: other nodes cannot reach it",
        );
        check(
            None,
            Some("eth0:x"),
            &[],
            "invalid address `eth0:x`: the port is not a number",
        );
    }

    #[test]
    fn a_joining_node_advertises_the_address_that_it_connects_from() {
        let local = "10.0.0.7".parse().unwrap();
        let check = |listen, advertise, expected: &str| {
            let options = AddressOptions::parse(listen, advertise).unwrap();
            let address = options.resolve_for_join(local).unwrap();
            assert_eq!(address.to_string(), expected);
        };
        check(None, None, "10.0.0.7:2377");
        check(Some("0.0.0.0:99"), None, "10.0.0.7:99");
        check(None, Some("10.1.1.1"), "10.1.1.1:2377");
        check(Some("10.2.2.2:5"), None, "10.2.2.2:5");
    }
}
