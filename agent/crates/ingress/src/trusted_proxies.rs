//! Finds the client behind the proxies that the node trusts. Does no I/O.
//!
//! Each proxy appends the address of its own client to `X-Forwarded-For`. The first address from the
//! right that is not a trusted proxy is therefore the client, and may have made up everything before it.
//!
//! A container connects from its own address, or from its node's if it calls another machine. No
//! network in the settings therefore covers either: a container is trusted only by its service's name.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};
use ipnet::IpNet;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::network::BUILD_SUBNETS;
use wharfie_model::route_rules::TrustedProxies;

const FOR: &str = "x-forwarded-for";
const PROTO: &str = "x-forwarded-proto";
/// These describe the URL. A proxy that does not know a header, such as `X-Forwarded-User`, passes on
/// its client's value.
const BELIEVED: [&str; 3] = ["x-forwarded-host", "x-forwarded-port", "x-forwarded-prefix"];

/// The other end of a connection, or the client that its PROXY header names.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// Whether its `X-Forwarded-*` headers are believed.
    pub(super) is_proxy: bool,
}

/// The sender of a request, as the rules see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Client {
    pub(super) address: IpAddr,
    /// `http` or `https`.
    pub(super) scheme: &'static str,
}

/// Completes a node's settings with the addresses of its assignment.
pub(super) fn resolve(settings: &TrustedProxies, assignment: &Assignment) -> TrustedProxies {
    let is_named = |task: &AssignedTask| {
        let mut services = settings.services.iter();
        !task.is_standalone
            && services
                .any(|(stack, name)| task.stack.as_ref() == Some(stack) && task.service == *name)
    };
    let (mut named, mut others) = (BTreeSet::new(), assignment.http.node_addresses.clone());
    for task in &assignment.tasks {
        let addresses = task.interfaces.iter().flat_map(|it| it.addresses());
        if is_named(task) {
            named.extend(addresses);
        } else {
            others.extend(addresses);
        }
    }
    let mut subnets = vec![IpNet::V4(BUILD_SUBNETS)];
    for network in &assignment.networks {
        let remote = network.overlay.iter().flat_map(|it| &it.remote);
        others.extend(remote.map(|endpoint| endpoint.address));
        // The subnet of a macvlan or ipvlan network also has other machines.
        if network.parent.is_none() {
            subnets.push(network.subnet);
            subnets.extend(network.ipv6.map(|it| IpNet::V6(it.subnet)));
        }
    }
    let is_covered = |part: &IpNet| {
        let mut networks = settings.networks.iter();
        networks.any(|network| network.contains(part) || part.contains(network))
    };
    let excluded = others.iter().map(|it| IpNet::from(*it)).chain(subnets);
    TrustedProxies {
        // Another container may have got the address of one that has ended.
        containers: &named - &others,
        excluded: excluded.filter(is_covered).collect(),
        ..settings.clone()
    }
}

/// Returns the networks of the settings in which no address is trusted.
pub(super) fn ignored(trusted: &TrustedProxies) -> Vec<IpNet> {
    let is_ignored = |network: &IpNet| trusted.excluded.iter().any(|it| it.contains(network));
    trusted
        .networks
        .iter()
        .copied()
        .filter(is_ignored)
        .collect()
}

/// Returns whether a proxy names a client on its own machine, which must not pass for one on this host.
pub(super) fn is_beside(proxy: IpAddr, client: IpAddr) -> bool {
    client.to_canonical().is_loopback() && !proxy.to_canonical().is_loopback()
}

/// Returns the client for which a trusted proxy has sent a request, or `None` if the proxy names no
/// valid address. The proxy's own address is no substitute: it may be allowed where the client is not.
pub(super) fn client_of(
    proxy: Client,
    headers: &HeaderMap,
    trusted: &TrustedProxies,
) -> Option<Client> {
    let mut address = proxy.address;
    for entry in entries(headers, FOR).into_iter().rev() {
        if !trusted.contains(address) {
            break;
        }
        let named = parse_address(entry)?.to_canonical();
        if is_beside(address, named) {
            break;
        }
        address = named;
    }
    let scheme = match entries(headers, PROTO).last() {
        None => proxy.scheme,
        Some(name) if name.eq_ignore_ascii_case(b"https") || *name == b"wss" => "https",
        Some(_) => "http",
    };
    Some(Client { address, scheme })
}

/// Returns the other headers of a trusted proxy that the containers get, such as `X-Forwarded-Port`.
pub(super) fn believed(headers: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    (headers.iter())
        .filter(|(name, _)| BELIEVED.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

fn entries<'a>(headers: &'a HeaderMap, name: &'static str) -> Vec<&'a [u8]> {
    let lines = headers.get_all(name).into_iter();
    let entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    entries.map(<[u8]>::trim_ascii).collect()
}

/// Some load balancers add the client's port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?;
    let with_port = || text.parse::<SocketAddr>().ok().map(|it| it.ip());
    text.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxies are in 10.0.0.0/8.
    #[track_caller]
    fn check(lines: &[&str], expected: Option<&str>) {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(FOR, line.parse().unwrap());
        }
        let trusted = TrustedProxies {
            networks: vec!["10.0.0.0/8".parse().unwrap()],
            ..TrustedProxies::default()
        };
        let proxy = Client {
            address: [10, 0, 0, 1].into(),
            scheme: "http",
        };
        let client = client_of(proxy, &headers, &trusted).map(|it| it.address.to_string());
        assert_eq!(client.as_deref(), expected);
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
        check(&[], Some("10.0.0.1"));
        check(&["192.0.2.1"], Some("192.0.2.1"));
        check(
            &["10.0.0.9, forged, 192.0.2.1, 10.0.0.2"],
            Some("192.0.2.1"),
        );
        check(&["10.0.0.9", "192.0.2.1:4711"], Some("192.0.2.1"));
        check(
            &["[2001:db8::1]:4711, ::ffff:10.0.0.2"],
            Some("2001:db8::1"),
        );
        check(&["10.0.0.3, 10.0.0.2"], Some("10.0.0.3"));
        check(&["192.0.2.1, unknown"], None);
        check(&[""], None);
    }

    #[test]
    fn no_entry_covers_a_node_or_a_build_step() {
        let networks = ["0.0.0.0/0", "10.0.0.2/32"].map(|it| it.parse().unwrap());
        let settings = TrustedProxies {
            networks: networks.to_vec(),
            ..TrustedProxies::default()
        };
        let mut assignment = Assignment::default();
        assignment.http.node_addresses.insert([10, 0, 0, 2].into());
        let trusted = resolve(&settings, &assignment);
        let addresses = ["10.0.0.3", "10.0.0.2", "::ffff:10.0.0.2", "198.19.255.2"];
        let are_trusted = addresses.map(|it| trusted.contains(it.parse().unwrap()));
        assert_eq!(are_trusted, [true, false, false, false]);
        assert_eq!(ignored(&trusted), networks[1..]);
    }

    #[test]
    fn a_loopback_address_stands_for_the_proxy_that_names_it() {
        check(&["127.0.0.1"], Some("10.0.0.1"));
        check(&["192.0.2.1, ::1, 10.0.0.2"], Some("10.0.0.2"));
        check(&["::ffff:127.0.0.9"], Some("10.0.0.1"));
    }
}
