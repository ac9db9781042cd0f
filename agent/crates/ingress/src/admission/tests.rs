//! Sends requests through a proxy with rules to servers that echo them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use wharfie_model::assignment::HttpIngress;
use wharfie_model::canary::{CanaryRoute, Share};
use wharfie_sys::listener::{ConnectionPermits, PermitLimits};

use crate::access_log::AccessLog;
use crate::backend::Backends;
use crate::proxy::{Origin, Proxy};
use crate::rules::auth_server::Location;
use crate::table::RouteTable;
use crate::trusted_proxies::Peer;

const CLIENT: &str = "192.0.2.1";
const PROXY: &str = "10.0.0.1";

/// Responds with its address and the request's head, with the status and the type that the request asks for.
async fn echo(
    request: Request<Incoming>,
    own: SocketAddr,
) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let (parts, body) = request.into_parts();
    body.collect().await?;
    let wish = |name: &str, default: &'static str| {
        let value = parts.headers.get(name);
        value.map_or(default, |it| it.to_str().unwrap()).to_owned()
    };
    let mut text = format!("echo {own} {} {}\n", parts.method, parts.uri);
    for (name, value) in &parts.headers {
        text += &format!("got {name}: {}\n", value.to_str().unwrap());
    }
    let response = Response::builder()
        .status(wish("status", "200").as_str())
        .header("content-type", wish("type", "text/plain"))
        .header("etag", "\"1\"")
        .header("remote-user", "ann");
    Ok(response.body(Full::from(text + &".".repeat(2000))).unwrap())
}

async fn container() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service_fn(move |request| echo(request, own));
            tokio::spawn(Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    own
}

/// `target` is `SERVICE/PATH`. The service is in stack `s`, and its name is also its domain.
fn route(target: &str, backends: &[SocketAddr], rules: Value) -> Value {
    let (name, path) = target.split_once('/').unwrap();
    let hash = bcrypt::hash_with_salt("secret", 4, [7; 16]).unwrap();
    let rules = (!rules.is_null()).then(|| json!({"rules": rules, "users": format!("ann:{hash}")}));
    json!({
        "host": name, "path": format!("/{path}"), "service": format!("s_{name}"), "stack": "s",
        "https": "never", "backends": backends, "rules": rules,
    })
}

struct Site {
    table: watch::Sender<Arc<RouteTable>>,
    proxy: Arc<Proxy>,
}

impl Site {
    fn new(routes: &[Value]) -> Self {
        let (table, receiver) = watch::channel(Arc::default());
        let proxy = Proxy::new(receiver, AccessLog::default(), mpsc::channel(1).0);
        let proxy = Arc::new(proxy);
        let site = Self { table, proxy };
        site.configure(routes);
        site
    }

    fn configure(&self, routes: &[Value]) {
        let http = json!({
            "routes": routes,
            "challenges": {"token": "answer"},
            "trusted_proxies": {"networks": ["10.0.0.0/8"]},
        });
        let http: HttpIngress = serde_json::from_value(http).unwrap();
        let (table, _) = (self.table.borrow()).successor(&http, &mut Backends::default());
        self.table.send_replace(Arc::new(table));
    }

    async fn get(&self, path: &str, headers: &[&str]) -> Answer {
        self.send(CLIENT, &format!("GET {path}"), headers, "").await
    }

    async fn send(&self, from: &str, start: &str, headers: &[&str], body: &str) -> Answer {
        let address = from.parse().unwrap();
        let is_proxy = from == PROXY;
        let permit = ConnectionPermits::new(PermitLimits::shared(1)).take(address);
        let origin = Origin::new(Peer { address, is_proxy }, "http", permit);
        let shared = Arc::new((self.proxy.clone(), origin));
        let service = service_fn(move |request: Request<Incoming>| {
            let shared = shared.clone();
            async move { Ok::<_, Infallible>(shared.0.answer(request, &shared.1).await) }
        });
        let (mut client, server) = duplex(1 << 16);
        let mut request = format!("{start} HTTP/1.1\r\nHost: web\r\nConnection: close\r\n");
        for line in headers {
            request += &format!("{line}\r\n");
        }
        request += &format!("\r\n{body}");
        client.write_all(request.as_bytes()).await.unwrap();
        let served = Builder::new().serve_connection(TokioIo::new(server), service);
        let _ = served.await;
        let mut response = Vec::new();
        client.read_to_end(&mut response).await.unwrap();
        Answer(String::from_utf8_lossy(&response).into_owned())
    }
}

struct Answer(String);

impl Answer {
    #[track_caller]
    fn is(&self, status: u16) -> &Self {
        self.has(&format!("HTTP/1.1 {status} "))
    }

    #[track_caller]
    fn has(&self, text: &str) -> &Self {
        assert!(self.0.contains(text), "no {text:?} in\n{}", self.0);
        self
    }

    #[track_caller]
    fn lacks(&self, text: &str) -> &Self {
        assert!(!self.0.contains(text), "{text:?} in\n{}", self.0);
        self
    }

    fn after(&self, start: &str, end: char) -> &str {
        let (_, rest) = self.0.split_once(start).unwrap();
        rest.split(end).next().unwrap()
    }
}

fn url(host: &str, port: Option<u16>, path: &str) -> Value {
    json!({"is_https": false, "host": host, "port": port, "path": path})
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_past_a_password() {
    let web = [container().await];
    let site = Site::new(&[
        route("web/", &web, Value::Null),
        route("web/admin", &web, json!({"basic_auth": "users"})),
    ]);
    let login = format!("Authorization: Basic {}", STANDARD.encode("ann:secret"));
    let answer = site.get("/admin", &[]).await;
    answer.is(401).has("www-authenticate: Basic");
    let answer = site
        .get("/admin", &[&login, "X_Forwarded_User: root"])
        .await;
    answer.has("got x-forwarded-user: ann").lacks("root");
    answer.lacks("authorization");
    for path in ["/ADMIN", "/Admin/x", "/%41dmin", "//aDmin", "/a/../admin"] {
        site.get(path, &[]).await.is(400);
    }
    site.get("/Administration", &[]).await.is(200);
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_past_a_limit() {
    let web = [container().await];
    let rate = json!({"requests": 1, "period": {"secs": 1, "nanos": 0}, "burst": 1});
    for rules in [
        json!({"rate_limit": rate}),
        json!({"max_body_size": 1}),
        json!({"maintenance": {}}),
    ] {
        let open = route("web/", &web, Value::Null);
        let site = Site::new(&[open, route("web/login", &web, rules)]);
        site.get("/LOGIN", &[]).await.is(400);
    }
}

#[tokio::test]
async fn only_a_trusted_proxy_can_name_the_client() {
    let rules = json!({"source_ranges": ["198.51.100.0/24", "10.0.0.0/8"], "hsts": "max-age=1"});
    let site = Site::new(&[route("web/", &[container().await], rules)]);
    let allowed = [
        "X-Forwarded-For: 198.51.100.7",
        "X-Forwarded-Proto: https",
        "X-Forwarded-Port: 8443",
        "X-Forwarded-User: root",
        "X-Forwarded-Groups: root",
    ];
    let answer = site.get("/", &allowed).await;
    answer.is(403).lacks("strict-transport-security");
    let answer = site.send(PROXY, "GET /", &allowed, "").await;
    answer.has("got x-real-ip: 198.51.100.7");
    answer.has("got x-forwarded-port: 8443").lacks("root");
    answer.has("strict-transport-security: max-age=1");
    let forged = ["X-Forwarded-For: 198.51.100.7, 192.0.2.1"];
    site.send(PROXY, "GET /", &forged, "").await.is(403);
    let invalid = ["X-Forwarded-For: unknown"];
    site.send(PROXY, "GET /", &invalid, "").await.is(400);
    let answer = site.get("/.well-known/acme-challenge/token", &[]).await;
    answer.is(200).has("answer");
}

#[tokio::test]
async fn a_waiting_request_obeys_the_rules_of_the_container_that_it_reaches() {
    let web = [container().await];
    for (rules, status) in [
        (json!({"basic_auth": "users"}), 401),
        (json!({"compress": true}), 200),
    ] {
        let site = Site::new(&[route("web/", &[], Value::Null)]);
        let (answer, ()) = tokio::join!(site.get("/", &[]), async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            site.configure(&[route("web/", &web, rules)]);
        });
        answer.is(status);
    }
}

#[tokio::test]
async fn rules_that_cannot_be_applied_close_only_their_route() {
    let web = [container().await];
    let mut without_secret = route("web/a", &web, json!({"basic_auth": "users"}));
    without_secret["rules"]["users"] = Value::Null;
    let mut of_the_future = route("web/b", &web, json!({}));
    of_the_future["rules"]["required"] = json!(["captcha"]);
    let open = route("web/", &web, Value::Null);
    let site = Site::new(&[without_secret, of_the_future, open]);
    site.get("/a", &[]).await.is(503);
    site.get("/b", &[]).await.is(503);
    site.get("/c", &[]).await.is(200);
    assert_eq!(site.table.borrow().route_problems().len(), 2);
}

#[tokio::test]
async fn the_auth_service_decides_and_a_failure_refuses() {
    let (web, auth) = (container().await, container().await);
    let server = url("auth", Some(auth.port()), "/verify");
    let rule = json!({"url": server, "service": "auth", "headers": ["remote-user"]});
    let protected = route("web/", &[web], json!({"forward_auth": rule}));
    let private = route("auth/", &[auth], json!({"source_ranges": ["127.0.0.1/32"]}));
    let site = Site::new(&[protected.clone(), private]);
    let forged = ["Remote-User: root", "Remote_User: root"];
    let answer = site.get("/", &forged).await;
    answer.has(&format!("echo {web}")).lacks("root");
    answer.has("got remote-user: ann");

    let headers = [
        "Status: 302",
        "X-Forwarded-Uri: /public",
        "If-Match: *",
        "Content-Length: 2",
    ];
    let answer = site.send(PROXY, "POST /a?b", &headers, "hi").await;
    answer.is(302).has(&format!("echo {auth} GET /verify"));
    answer.has("got x-forwarded-uri: /a?b").lacks("/public");
    answer.has("got x-forwarded-method: POST").lacks("if-match");
    site.get("/public/../a", &[]).await.is(400);

    let problems = || site.table.borrow().route_problems();
    assert!(problems().is_empty());
    site.get("/", &["Status: 500"]).await.is(503).lacks("echo");
    assert!(problems()[0].reason.contains("responds with 500"));
    site.configure(&[protected]);
    site.get("/", &[]).await.is(503);
}

#[tokio::test]
async fn an_auth_service_is_never_one_of_another_stack() {
    let (web, api) = (container().await, container().await);
    let rule =
        json!({"url": url("db_api", Some(api.port()), "/"), "service": "db_api", "headers": []});
    let protected = route("web/", &[web], json!({"forward_auth": rule}));
    let mut namesake = route("db_api/", &[api], Value::Null);
    for (stack, status) in [("s", 200), ("s_db", 503)] {
        namesake["stack"] = json!(stack);
        let site = Site::new(&[protected.clone(), namesake.clone()]);
        site.get("/", &[]).await.is(status);
    }
}

#[tokio::test]
async fn a_route_cannot_be_its_own_auth_server() {
    let rule = json!({"url": url("web", None, "/verify?a"), "headers": []});
    let site = Site::new(&[route("web/", &[], json!({"forward_auth": rule}))]);
    site.get("/", &[]).await.is(503);
    let problems = site.table.borrow().route_problems();
    assert!(problems[0].reason.contains("own route"), "{problems:?}");
}

#[tokio::test]
async fn an_auth_server_may_have_a_name_below_a_protected_wildcard() {
    let web = [container().await];
    let rule = json!({"url": url("sso.a.test", None, "/verify"), "headers": []});
    let rules = json!({"forward_auth": rule});
    let site = Site::new(&[
        route("web/", &web, rules.clone()),
        route("*.a.test/", &web, rules),
    ]);
    let location = Location {
        addresses: Ok(vec![container().await]),
        tls: None,
    };
    let table = site.table.borrow().clone();
    for server in table.auth_servers() {
        server.set_location(location.clone());
    }
    site.get("/", &[]).await.is(200);
    site.get("/", &["X-Wharfie-Forward-Auth: 1"]).await.is(503);
}

#[tokio::test]
async fn limits_count_chunks_and_survive_a_new_table() {
    let hour = json!({"secs": 3600, "nanos": 0});
    let rate = json!({"requests": 1, "period": hour, "burst": 4});
    let rules = json!({"max_body_size": 4, "rate_limit": rate});
    let site = Site::new(&[route("web/", &[container().await], rules.clone())]);
    let chunked = "Transfer-Encoding: chunked";
    for (header, body, status) in [
        ("Content-Length: 4", "1234", 200),
        ("Content-Length: 5", "12345", 413),
        (chunked, "2\r\n12\r\n2\r\n34\r\n0\r\n\r\n", 200),
        (chunked, "2\r\n12\r\n3\r\n345\r\n0\r\n\r\n", 413),
    ] {
        site.send(CLIENT, "PUT /", &[header], body).await.is(status);
    }
    site.configure(&[route("web/", &[container().await], rules)]);
    site.get("/", &[]).await.is(429).has("retry-after: ");
    site.send("192.0.2.2", "GET /", &[], "").await.is(200);
}

#[tokio::test]
async fn redirects_and_prefixes_keep_the_rest_of_the_url() {
    let redirect = |path| json!({"redirect": {"url": url("b.test", None, path), "status": 301}});
    let site = Site::new(&[
        route("web/", &[], redirect("/")),
        route("web/old", &[], redirect("/new")),
        route(
            "web/api",
            &[container().await],
            json!({"strip_prefix": "/api"}),
        ),
    ]);
    for (path, expected) in [
        ("/", "location: http://b.test/\r"),
        ("/a/?b", "location: http://b.test/a/?b\r"),
        ("/old", "location: http://b.test/new\r"),
        ("/old/a", "location: http://b.test/new/a\r"),
        ("/api?a", " GET /?a\n"),
        ("/api/api/", " GET /api/\n"),
        ("/api//a/b", " GET /a/b\n"),
        ("/api/", "got x-forwarded-prefix: /api\n"),
    ] {
        site.get(path, &[]).await.has(expected);
    }
}

#[tokio::test]
async fn responses_get_their_headers_and_documents_are_compressed() {
    let headers = json!({"x-frame-options": "DENY", "remote-user": ""});
    let rules = json!({"compress": true, "headers": headers});
    let site = Site::new(&[route("web/", &[container().await], rules)]);
    let gzip = "Accept-Encoding: gzip";
    let answer = site.get("/", &[gzip]).await;
    answer.has("content-encoding: gzip").has("etag: W/\"1\"");
    answer.has("x-frame-options: DENY").lacks("remote-user");
    assert!(answer.0.len() < 1500 && answer.0.ends_with("0\r\n\r\n"));
    let answer = site.get("/", &[]).await;
    answer.has("echo").has("vary: accept-encoding");
    let answer = site.get("/", &[gzip, "Type: text/event-stream"]).await;
    answer.lacks("content-encoding");
}

#[tokio::test]
async fn a_client_stays_on_its_container_until_that_is_gone() {
    let all = [container().await, container().await, container().await];
    let rules = json!({"sticky": "id"});
    let site = Site::new(&[route("web/", &all, rules.clone())]);
    let first = site.get("/", &[]).await;
    let cookie = format!("Cookie: {}", first.after("set-cookie: ", ';'));
    let own = first.after("echo ", ' ');
    for _ in 0..3 {
        let answer = site.get("/", &[&cookie]).await;
        answer.has(own).lacks("set-cookie");
    }
    let others = Vec::from_iter(all.into_iter().filter(|it| it.to_string() != own));
    site.configure(&[route("web/", &others, rules)]);
    let answer = site.get("/", &[&cookie]).await;
    answer.is(200).has("set-cookie: id=");
}

#[tokio::test]
async fn a_cookie_overrides_the_share_of_canaries_but_not_a_request_for_them() {
    let (old, new) = (container().await, container().await);
    let with_share = |share: Share| {
        let mut route = route("web/", &[old, new], json!({"sticky": "id"}));
        let canary = CanaryRoute {
            backends: vec![new],
            share,
            header: Some(("x-canary".into(), "yes".into())),
            ..CanaryRoute::default()
        };
        route["canary"] = json!(canary);
        [route]
    };
    let cookie = |answer: Answer| format!("Cookie: {}", answer.after("set-cookie: ", ';'));
    let site = Site::new(&with_share(Share::NONE));
    let on_old = cookie(site.get("/", &[]).await);
    let on_new = cookie(site.get("/", &[&on_old, "X-Canary: yes"]).await);
    let (old, new) = (format!("echo {old} "), format!("echo {new} "));
    site.get("/", &[&on_new]).await.has(&old);
    site.configure(&with_share(Share(Share::ALL.0 / 2)));
    for _ in 0..4 {
        site.get("/", &[&on_old]).await.has(&old);
        site.get("/", &[&on_new]).await.has(&new);
    }
}
