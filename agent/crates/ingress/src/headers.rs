//! Header handling for requests and responses that pass through the ingress. Does no I/O.
//!
//! Hop-by-hop headers are not forwarded. The container gets the client's address, the scheme and
//! the host from `X-Forwarded-*`; values that a client sets there itself are dropped.
//!
//! Source: RFC 9110, sections 7.6.1 (Connection) and 7.8 (Upgrade).

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

/// Maximum number of headers in a request or response. Parsing one allocates memory for this many.
pub(super) const MAX_HEADERS: usize = 200;

/// Headers that belong to one connection.
const HOP_BY_HOP: [HeaderName; 7] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

const FORWARDED: [HeaderName; 4] = [
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-forwarded-host"),
];

/// Removes the hop-by-hop headers. Returns the protocol that they request an upgrade to.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let names: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    let upgrade = headers.get(header::UPGRADE).cloned();
    let upgrade = upgrade.filter(|protocol| names.contains(&header::UPGRADE) && !is_http(protocol));
    for name in HOP_BY_HOP.iter().chain(&names) {
        headers.remove(name);
    }
    upgrade
}

/// Returns whether the client accepts trailers, as gRPC clients do.
pub(super) fn takes_trailers(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::TE).iter();
    accepted
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|coding| coding.trim().eq_ignore_ascii_case("trailers"))
}

/// Returns whether the upgrade protocol is HTTP itself, whose requests would bypass the routes.
fn is_http(protocol: &HeaderValue) -> bool {
    let protocols = protocol.to_str().unwrap_or("http").to_ascii_lowercase();
    let mut protocols = protocols.split(',').map(str::trim);
    protocols.any(|protocol| protocol.starts_with("h2") || protocol.starts_with("http"))
}

/// Requests or confirms a protocol upgrade.
pub(super) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// Joins the cookies that HTTP/2 may send in several headers.
///
/// Source: RFC 9113, section 8.2.3.
pub(super) fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<&[u8]> = (headers.get_all(header::COOKIE).iter())
        .map(HeaderValue::as_bytes)
        .collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
}

/// Returns whether a header tells an application about its client. Many applications read `_` and
/// other punctuation as `-`.
fn is_about_client(name: &HeaderName) -> bool {
    let name = name.as_str().as_bytes();
    let begins_with = |known: &str| {
        let is_same = |(letter, known): (&u8, u8)| {
            *letter == known || known == b'-' && !letter.is_ascii_alphanumeric()
        };
        name.len() >= known.len() && name.iter().zip(known.bytes()).all(is_same)
    };
    let is = |known: &str| name.len() == known.len() && begins_with(known);
    begins_with("x-forwarded") || is("forwarded") || is("x-real-ip")
}

/// Tells the container about its client.
pub(super) fn set_forwarded(headers: &mut HeaderMap, client: &HeaderValue, scheme: &'static str) {
    let forged: Vec<HeaderName> = headers
        .keys()
        .filter(|name| is_about_client(name))
        .cloned()
        .collect();
    for name in forged {
        headers.remove(name);
    }
    let host = headers.get(header::HOST).cloned();
    let scheme = HeaderValue::from_static(scheme);
    let values = [
        Some(client.clone()),
        Some(client.clone()),
        Some(scheme),
        host,
    ];
    for (name, value) in FORWARDED.into_iter().zip(values) {
        if let Some(value) = value {
            headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        let lines = lines.iter();
        lines
            .map(|(name, value)| {
                (
                    HeaderName::from_static(name),
                    HeaderValue::from_static(value),
                )
            })
            .collect()
    }

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        let mut map = headers(&[
            ("connection", "keep-alive, X-Private"),
            ("x-private", "1"),
            ("upgrade", "h2c"),
            ("accept", "text/html"),
        ]);
        assert_eq!(remove_hop_by_hop(&mut map), None);
        assert_eq!(map, headers(&[("accept", "text/html")]));
    }

    #[test]
    fn a_websocket_passes() {
        let mut http = headers(&[("connection", "Upgrade"), ("upgrade", "h2c")]);
        assert_eq!(remove_hop_by_hop(&mut http), None);
        let mut map = headers(&[("connection", "Upgrade"), ("upgrade", "websocket")]);
        let protocol = remove_hop_by_hop(&mut map).unwrap();
        assert!(map.is_empty());
        set_upgrade(&mut map, protocol);
        assert_eq!(map["upgrade"], "websocket");
    }

    #[test]
    fn forged_addresses_are_dropped() {
        let mut map = headers(&[
            ("host", "app.test"),
            ("x-forwarded-for", "203.0.113.9"),
            ("forwarded", "for=203.0.113.9"),
            ("x_forwarded_proto", "https"),
            ("x-forwarded-user", "root"),
            ("x_real-ip", "203.0.113.9"),
            ("x-real-ipv6", "2001:db8::9"),
        ]);
        set_forwarded(&mut map, &HeaderValue::from_static("192.0.2.1"), "https");
        assert_eq!(map["x-forwarded-for"], "192.0.2.1");
        assert_eq!(map["x-forwarded-proto"], "https");
        assert_eq!(map.len(), 6, "{map:?}");
    }

    #[test]
    fn cookies_of_http_2_become_one_header() {
        let mut map = headers(&[("cookie", "sid=1"), ("cookie", "theme=2")]);
        join_cookies(&mut map);
        assert_eq!(map, headers(&[("cookie", "sid=1; theme=2")]));
    }
}
