//! Finds the client behind the proxies that the node trusts. Does no I/O.
//!
//! Each proxy appends the address of its own client to `X-Forwarded-For`. The first address from the
//! right that is not a trusted proxy is therefore the client, and may have made up everything before it.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};
use wharfie_model::route_rules::TrustedProxies;

const FOR: &str = "x-forwarded-for";
const PROTO: &str = "x-forwarded-proto";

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
        address = parse_address(entry)?.to_canonical();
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
    let is_believed = |name: &str| {
        name.starts_with("x-forwarded-") && !name.contains('_') && name != FOR && name != PROTO
    };
    (headers.iter())
        .filter(|(name, _)| is_believed(name.as_str()))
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
            proxy_protocol: false,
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
}
