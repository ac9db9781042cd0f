//! Whatever a client sends to the HTTP ingress on one connection, in HTTP/1.1 or HTTP/2.
//!
//! A real ingress forwards to two real servers, and every request that arrives there:
//!
//! - is well formed, and has only one way of framing its body;
//! - belongs to that server by its host and path, also if the server normalizes the path;
//! - has the ingress's own `X-Forwarded-*` headers, and no hop-by-hop header of the client;
//! - was not meant for a route whose rules refuse it.
//!
//! The same bytes also go to the parsers of PROXY headers, htpasswd files and URLs.

use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{self, UnboundedSender};
use wharfie_ingress::internal::{ProxyHeader, serve_on_this_thread};
use wharfie_model::assignment::{AssignedRoute, AssignedRules, HttpIngress, HttpsPolicy};
use wharfie_model::cluster::Secret;
use wharfie_model::htpasswd;
use wharfie_model::http_route::BackendProtocol;
use wharfie_model::http_url::HttpUrl;
use wharfie_model::route_rules::{RouteRules, TrustedProxies};

use super::{Target, block_on, texts};

pub(super) const TARGET: Target = Target {
    name: "ingress",
    check,
    seeds,
    words: &[
        "\r\n",
        "/admin",
        "/..",
        "/.",
        "//",
        "%2f",
        "%2e",
        "%61",
        ";",
        "\\",
        "?",
        "#",
        "@",
        "app.test",
        "secure.test",
        "grpc.test",
        "http://",
        "HTTP/1.0",
        "OPTIONS *",
        "CONNECT ",
        "Host: ",
        "Content-Length: 1\r\n",
        "Transfer-Encoding: chunked\r\n",
        "Connection: ",
        "Upgrade: ",
        "TE: trailers\r\n",
        "Keep-Alive: 1\r\n",
        "X-Forwarded-For: ",
        "X_Real_IP: ",
        "Forwarded: ",
        "Expect: 100-continue\r\n",
        "Cookie: a\r\n",
        "/private",
        "/PRIVATE",
        "/short",
        "Authorization: Basic ",
        "Accept-Encoding: gzip;q=0.5\r\n",
        "PROXY ",
        "TCP6 ",
        "UNKNOWN",
    ],
    needs_sandbox: true,
    mutants: 300,
    ..Target::DEFAULT
};

const INGRESS: &str = "127.0.0.1:80";
/// The server of `app.test/admin`.
const ADMIN: &str = "127.0.0.1:81";
/// The server of everything else.
const PUBLIC: &str = "127.0.0.1:82";
/// An ingress that trusts its client, and forwards nothing.
const TRUSTING: &str = "127.0.0.1:83";
/// No password has this hash.
const USERS: &str = "ann:$2y$04$.....................................................";
/// Each turn of the runtime moves the bytes one hop, so this many without an event mean the end.
const QUIET_TURNS: usize = 24;

/// A request that a server has received, or the error that it got instead.
type Arrival = (&'static str, Result<Parts, String>);

pub(super) fn routes() -> HttpIngress {
    let route = |host: &str, path: &str, backend: &str| AssignedRoute {
        host: host.to_owned(),
        path: path.to_owned(),
        service: "service".to_owned(),
        stack: None,
        protocol: BackendProtocol::Http,
        https: HttpsPolicy::Never,
        rules: None,
        backends: vec![backend.parse::<SocketAddr>().unwrap()],
        measured: None,
        queue_timeout: None,
        canary: None,
    };
    let with_rules = |path: &str, rules: RouteRules| AssignedRoute {
        rules: Some(Arc::new(AssignedRules {
            users: Some(Secret::new(USERS)),
            ..AssignedRules::new(rules)
        })),
        ..route("app.test", path, PUBLIC)
    };
    let private = RouteRules {
        basic_auth: Some("users".to_owned()),
        ..RouteRules::default()
    };
    let short = RouteRules {
        max_body_size: Some(4),
        sticky: Some("a".to_owned()),
        compress: true,
        ..RouteRules::default()
    };
    let routes = vec![
        with_rules("/private", private),
        with_rules("/short", short),
        route("app.test", "/", PUBLIC),
        route("app.test", "/admin", ADMIN),
        AssignedRoute {
            protocol: BackendProtocol::H2c,
            ..route("grpc.test", "/", PUBLIC)
        },
        AssignedRoute {
            https: HttpsPolicy::Always,
            ..route("secure.test", "/", PUBLIC)
        },
    ];
    HttpIngress {
        routes,
        challenges: [("token".to_owned(), "answer".to_owned())].into(),
        ..HttpIngress::default()
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = texts(&[
        "GET /a/b?c HTTP/1.1\r\nHost: app.test\r\n\r\nGET /admin/x HTTP/1.1\r\nHost: App.test.:80\r\n\r\n",
        "POST /admin HTTP/1.1\r\nHost: app.test\r\nContent-Length: 4\r\nX-Forwarded-For: 192.0.2.1\r\n\r\nbody",
        "PUT /%61 HTTP/1.1\r\nHost: app.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nA: b\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: app.test\r\nConnection: upgrade, a\r\nUpgrade: websocket\r\nA: b\r\n\r\n",
        "POST http://grpc.test/a HTTP/1.1\r\nTE: trailers\r\nContent-Length: 1\r\n\r\nx",
        "GET /private/a HTTP/1.1\r\nHost: app.test\r\nAuthorization: Basic YW5uOmE=\r\n\r\n",
        "PUT /short HTTP/1.1\r\nHost: app.test\r\nCookie: a=1; b\r\nContent-Length: 4\r\n\r\nbody",
        "GET / HTTP/1.1\r\nHost: app.test\r\nX-Forwarded-For: [::1]:5, 127.0.0.2\r\nX-Forwarded-Proto: https\r\n\r\n",
        "PROXY TCP4 192.0.2.1 127.0.0.1 5 80\r\nGET /",
        "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0cfromtargportGET /",
        "https://[::1]:8443/a?b",
        USERS,
        "GET /a HTTP/1.1\r\nHost: secure.test\r\n\r\n",
        "GET /.well-known/acme-challenge/token HTTP/1.0\r\nHost: other.test\r\n\r\n",
    ]);
    seeds.extend(["app.test", "grpc.test"].map(http2_request));
    seeds
}

/// Encodes a POST request with a body. Source: RFC 9113, section 4.1; RFC 7541, section 6.2.2.
fn http2_request(host: &str) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [
            &[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    };
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let field = |(name, value)| [vec![0], text(name), text(value)].concat();
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", host),
        (":path", "/admin/a"),
        ("cookie", "a=b"),
        ("cookie", "c=d"),
    ];
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let (settings, headers) = (
        frame(4, 0, 0, b""),
        frame(1, 4, 1, &fields.map(field).concat()),
    );
    [preface, settings, headers, frame(0, 1, 1, b"body")].concat()
}

fn check(input: &[u8]) {
    check_parsers(input);
    for (server, request) in block_on(send(input)) {
        let request = request.unwrap();
        check_route(server, &request);
        check_headers(&request);
    }
}

fn check_parsers(input: &[u8]) {
    // The result must not depend on how the bytes arrive.
    if let header @ ProxyHeader::Complete { len, .. } = ProxyHeader::parse(input) {
        assert_eq!(ProxyHeader::parse(&input[..len]), header);
        for end in 0..len {
            assert_eq!(ProxyHeader::parse(&input[..end]), ProxyHeader::Incomplete);
        }
    }
    for (user, hash) in htpasswd::parse(input).unwrap_or_default() {
        assert!(!user.is_empty() && hash.len() == 60);
    }
    if let Ok(url) = String::from_utf8_lossy(input).parse::<HttpUrl>() {
        assert_eq!(url.to_string().parse::<HttpUrl>(), Ok(url));
    }
}

async fn send(input: &[u8]) -> Vec<Arrival> {
    let (arrival_tx, mut arrival_rx) = mpsc::unbounded_channel();
    for server in [ADMIN, PUBLIC] {
        let listener = TcpListener::bind(server).await.unwrap();
        tokio::spawn(serve(listener, server, arrival_tx.clone()));
    }
    let listener = TcpListener::bind(INGRESS).await.unwrap();
    tokio::spawn(async { serve_on_this_thread(listener, &routes()).await.unwrap() });
    let mut client = TcpStream::connect(INGRESS).await.unwrap();
    client.write_all(input).await.unwrap();
    let trusting = HttpIngress {
        trusted_proxies: TrustedProxies {
            networks: vec!["127.0.0.0/8".parse().unwrap()],
            proxy_protocol: input.starts_with(b"PROXY") || input.starts_with(b"\r\n\r\n"),
            ..TrustedProxies::default()
        },
        ..HttpIngress::default()
    };
    let listener = TcpListener::bind(TRUSTING).await.unwrap();
    tokio::spawn(async move { serve_on_this_thread(listener, &trusting).await.unwrap() });
    let mut proxy = TcpStream::connect(TRUSTING).await.unwrap();
    proxy.write_all(input).await.unwrap();
    let (mut arrivals, mut quiet_turns) = (Vec::new(), 0);
    while quiet_turns < QUIET_TURNS {
        tokio::task::yield_now().await;
        quiet_turns += 1;
        if let Ok(arrival) = arrival_rx.try_recv() {
            arrivals.push(arrival);
            quiet_turns = 0;
        }
    }
    arrivals
}

async fn serve(listener: TcpListener, server: &'static str, arrival_tx: UnboundedSender<Arrival>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (request_tx, error_tx) = (arrival_tx.clone(), arrival_tx.clone());
        let answer = service_fn(move |request: Request<Incoming>| {
            let (parts, body) = request.into_parts();
            let _ = request_tx.send((server, Ok(parts)));
            async {
                let body = body.collect().await;
                body.map(|_| Response::new(Empty::<Bytes>::new()))
            }
        });
        tokio::spawn(async move {
            let builder = Builder::new(TokioExecutor::new());
            if let Err(error) = builder.serve_connection(TokioIo::new(stream), answer).await
                && error.downcast_ref().is_some_and(is_malformed)
            {
                let _ = error_tx.send((server, Err(error.to_string())));
            }
        });
    }
}

/// The ingress accepts more headers than hyper does by default.
fn is_malformed(error: &hyper::Error) -> bool {
    error.is_parse() && !error.is_parse_too_large()
}

fn check_route(server: &str, request: &Parts) {
    let host = authority(request).to_ascii_lowercase();
    let host = host.split(':').next().unwrap().trim_end_matches('.');
    assert!(["app.test", "grpc.test"].contains(&host), "{request:?}");
    let path = request.uri.path();
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    let mut normalized = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(normalized.pop()),
            name => normalized.push(name),
        }
    }
    for first in [path.split('/').nth(1), normalized.first().copied()] {
        let is_admin = host == "app.test" && first == Some("admin");
        assert_eq!(server == ADMIN, is_admin, "{request:?}");
        let is_private = first.is_some_and(|it| it.eq_ignore_ascii_case("private"));
        assert!(!(host == "app.test" && is_private), "{request:?}");
    }
}

fn check_headers(request: &Parts) {
    let headers = &request.headers;
    assert!(headers.get_all("host").iter().count() <= 1);
    assert!(!(headers.contains_key("content-length") && headers.contains_key("transfer-encoding")));
    for required in ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-host"] {
        assert!(headers.contains_key(required), "{request:?}");
    }
    for (name, value) in headers {
        let expected = match name.as_str().replace('_', "-").as_str() {
            "x-forwarded-for" | "x-real-ip" => Some("127.0.0.1"),
            "x-forwarded-proto" => Some("http"),
            "x-forwarded-host" => Some(authority(request)),
            other if other == "forwarded" || other.starts_with("x-forwarded") => None,
            _ => match name.as_str() {
                "connection" => Some("upgrade"),
                "te" => Some("trailers"),
                "transfer-encoding" => Some("chunked"),
                "keep-alive" | "proxy-authorization" => None,
                _ => continue,
            },
        };
        assert_eq!(
            Some(value.as_bytes()),
            expected.map(str::as_bytes),
            "{request:?}"
        );
    }
}

fn authority(request: &Parts) -> &str {
    match request.uri.authority() {
        Some(authority) => authority.as_str(),
        None => request.headers["host"].to_str().unwrap(),
    }
}
