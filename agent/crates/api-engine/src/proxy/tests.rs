use super::*;

#[test]
fn hop_by_hop_headers_are_not_forwarded() {
    let mut headers = HeaderMap::new();
    for name in [
        "transfer-encoding",
        "expect",
        "connection",
        "upgrade",
        "content-type",
    ] {
        headers.insert(HeaderName::from_static(name), "x".parse().unwrap());
    }
    let mut upgrading = headers.clone();
    remove_hop_by_hop_headers(&mut headers, StreamProtocol::Http);
    let left: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
    assert_eq!(left, ["content-type"]);
    remove_hop_by_hop_headers(&mut upgrading, StreamProtocol::Upgraded);
    assert_eq!(upgrading.len(), 3);
}
