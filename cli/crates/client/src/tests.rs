use super::*;

#[track_caller]
fn check_demultiplexer(chunks: &[&[u8]], expected: &str) {
    let mut demultiplexer = Demultiplexer::default();
    let mut parts = Vec::new();
    for mut chunk in chunks.iter().copied() {
        while let Some((stream, part)) = demultiplexer.next_part(&mut chunk) {
            parts.push(format!("{stream:?} {}", String::from_utf8_lossy(part)));
        }
    }
    assert_eq!(parts.join(", "), expected);
}

#[test]
fn demultiplexes_chunks_of_any_size() {
    check_demultiplexer(
        &[b"\x01\0\0\0\0\0\0\x02hi\x02\0\0\0\0\0\0\x03err"],
        "Stdout hi, Stderr err",
    );
    check_demultiplexer(
        &[b"\x01\0\0", b"\0\0\0\0\x04ab", b"cd"],
        "Stdout ab, Stdout cd",
    );
    check_demultiplexer(&[b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\x01x"], "Stderr x");
}

#[test]
fn splits_chunks_of_any_size_into_lines() {
    let mut lines = ByteLines::default();
    let mut push = |text: &'static str| {
        let mut chunk = Bytes::from(text);
        std::iter::from_fn(|| lines.next_line(&mut chunk)).collect::<Vec<_>>()
    };
    assert_eq!(push("one\r\n\ntw"), ["one", ""]);
    assert_eq!(push("o\r"), [""; 0]);
    assert_eq!(push("\nthree"), ["two"]);
    assert_eq!(lines.finish(), Some(Bytes::from("three")));
    assert_eq!(lines.finish(), None);
}

#[track_caller]
fn check_endpoint(text: &str, expected: &str) {
    let parsed = match text.parse::<Endpoint>() {
        Ok(endpoint) => endpoint.to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(parsed, expected);
}

#[test]
fn an_endpoint_is_a_unix_socket_or_a_tcp_address() {
    check_endpoint("unix:///run/x.sock", "unix:///run/x.sock");
    check_endpoint("tcp://127.0.0.1:2375", "tcp://127.0.0.1:2375");
    check_endpoint(
        "x.sock",
        "invalid node address `x.sock`: use unix:///PATH, ssh://USER@HOST, tcp://HOST[:PORT] or https://HOST[:PORT]",
    );
}

#[test]
fn address_without_a_port_gets_dockers_default() {
    check_endpoint("tcp://node1", "tcp://node1");
    for (address, expected) in [
        ("node1", "node1:2376"),
        ("node1:99", "node1:99"),
        ("[fd00::1]", "[fd00::1]:2376"),
        ("[fd00::1]:99", "[fd00::1]:99"),
    ] {
        assert_eq!(with_port(address, TLS_PORT), expected);
    }
}

#[test]
fn queries_are_percent_encoded() {
    assert_eq!(
        url("/x", &[("a", "b c"), ("d", "{\"é\"}")]),
        "/x?a=b%20c&d=%7B%22%C3%A9%22%7D"
    );
}

#[test]
fn an_error_without_json_is_shown_as_text() {
    assert_eq!(
        refused(StatusCode::BAD_GATEWAY, b"oops\n").to_string(),
        "oops"
    );
    assert_eq!(
        refused(StatusCode::NOT_FOUND, b"").to_string(),
        "the node responded with 404 Not Found"
    );
}

#[tokio::test]
async fn a_failing_request_body_is_not_blamed_on_the_connection() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new(Endpoint::Tcp(listener.local_addr().unwrap().to_string()));
    let damaged = io::Error::other("the file is damaged");
    let frames = futures::stream::iter([Err::<hyper::body::Frame<Bytes>, _>(damaged)]);
    let body = BodyExt::boxed(http_body_util::StreamBody::new(frames));
    let error = client.upload("/x", body).await.unwrap_err();
    assert_eq!(ErrorChain(&error).to_string(), "the file is damaged");
}
