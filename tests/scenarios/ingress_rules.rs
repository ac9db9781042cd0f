//! Tests the rules of routes from the file to the response. The ingress crate tests each rule in detail.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, eventually};

/// The user `ann`, with the password `secret`, and with the password `other`.
const USERS: [&str; 2] = [
    "ann:$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n",
    "ann:$2b$04$abcdefghijklmnopqrstuu0HtfOlPbTiymk5tcV.3TsFPDd3SYZqu\n",
];

/// Serves its host name at `/`.
const WEB: &str = "image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; hostname > /w/index.html; exec httpd -f -h /w'";

/// Waits for a response whose head or body has this text, and returns it.
#[track_caller]
fn expect(host: &Host, options: &str, text: &str) -> String {
    eventually(&format!("curl {options} says {text}"), || {
        let ran = host.shell(&format!(
            "curl -sSik --max-time 20 --connect-to ::127.0.0.1: {options}"
        ));
        if ran.stdout.contains(text) {
            Ok(ran.stdout)
        } else {
            Err(ran.to_string())
        }
    })
}

fn host_with(settings: &str) -> Host {
    let mut host = Host::bare();
    let path = host.path("agent.yaml");
    fs::write(&path, settings).unwrap();
    host.options = vec!["--config-file".into(), path.display().to_string()];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    host
}

/// Creates `tls.pem` and `tls.key`.
fn create_certificate(host: &Host, name: &str) {
    host.shell(&format!(
        "cd {} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
         -subj /CN={name} -addext subjectAltName=DNS:{name} -keyout tls.key -out tls.pem",
        host.path("").display()
    ))
    .succeeds();
}

#[test]
fn rules_and_their_secrets_change_without_a_restart() {
    let host = Host::new();
    let users = host.path("users");
    let file = |rules: &str| {
        format!(
            "services:
  web:
    {WEB}
    x-wharfie:
      ingress:
        - {{host: web.test, port: 80, {rules}}}
        - {{host: www.web.test, redirect: 'https://web.test'}}
secrets: {{users: {{file: {}}}}}
",
            users.display()
        )
    };
    let containers = || host.wharfie("-p app ps -q").succeeds().stdout;
    fs::write(&users, USERS[0]).unwrap();
    let protected = file("basic_auth: users");
    host.compose("app", &protected, "up -d --wait").succeeds();
    let first = containers();
    expect(&host, "-u ann:secret http://web.test/", " 200 OK");
    expect(&host, "http://web.test/", " 401 ");
    expect(&host, "http://www.web.test/a?b", "https://web.test/a?b\r");
    host.wharfie("ingress ls").succeeds().says("basic_auth");

    fs::write(&users, USERS[1]).unwrap();
    (host.compose("app", &file("compress: true"), "scale web=1")).succeeds();
    host.compose("app", &protected, "plan").says("users");
    expect(&host, "http://web.test/", " 401 ");
    host.compose("app", &protected, "up -d --wait").succeeds();
    expect(&host, "-u ann:secret http://web.test/", " 401 ");
    expect(&host, "-u ann:other http://web.test/", " 200 OK");

    let closed = file("maintenance: {page: '<h1>Back soon</h1>'}");
    host.compose("app", &closed, "plan")
        .says("maintenance: page");
    host.compose("app", &closed, "up -d --wait").succeeds();
    expect(&host, "http://web.test/", "<h1>Back soon</h1>");
    host.wharfie("-p app rollback").succeeds();
    expect(&host, "-u ann:other http://web.test/", " 200 OK");
    expect(&host, "http://web.test/", " 401 ");
    (host.wharfie("-p app rollback --to 1 web").succeeds()).says("accepts the earlier passwords");
    assert_eq!(containers(), first);
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_failed_auth_server_closes_only_its_route_and_why_names_it() {
    let mut host = Host::new();
    let file = format!(
        "services:
  web:
    {WEB}
    x-wharfie:
      ingress:
        - {{host: open.test, port: 80}}
        - {{host: allowed.test, port: 80, forward_auth: 'http://auth/'}}
        - {{host: denied.test, port: 80, forward_auth: 'http://auth/nobody'}}
        - {{host: outside.test, port: 80, forward_auth: 'http://localhost:9000/'}}
  auth:
    {WEB}
    x-wharfie: {{ingress: {{host: auth.test, port: 80, source_ranges: 192.0.2.1}}}}
"
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    expect(&host, "http://allowed.test/", " 200 OK");
    expect(&host, "http://denied.test/", " 404 ");
    expect(&host, "http://auth.test/", " 403 ");
    expect(&host, "http://outside.test/", " 503 ");
    let failure = "outside.test refuses requests: on this host, `forward_auth` to http://localhost:9000/ has failed";
    host.wharfie("ingress ls").says(failure);
    host.wharfie("-p app why web").says(failure);

    // The ingress keeps the server's address while the node's process is down.
    host.kill_agent();
    let listener = host.tcp_listener("127.0.0.1:9000");
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            head.extend(byte);
        }
        stream.write_all(b"HTTP/1.1 204 OK\r\n\r\n").unwrap();
        String::from_utf8(head).unwrap()
    });
    expect(&host, "http://outside.test/?a", " 200 OK");
    assert!(server.join().unwrap().contains("x-forwarded-uri: /?a\r"));
    host.start_agent();
    host.wharfie("ingress ls").succeeds().never_says("refuses");

    host.wharfie("-p app stop auth").succeeds();
    host.wharfie("-p app why web").says(
        "allowed.test refuses requests: the `forward_auth` service `auth` has no healthy container",
    );
    expect(&host, "http://open.test/", " 200 OK");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_trusted_load_balancer_names_its_clients_with_the_proxy_protocol() {
    let host = host_with("trusted-proxies: [127.0.0.1]\nproxy-protocol: true\n");
    let file = format!(
        "services:
  web:
    {WEB}
    x-wharfie: {{ingress: {{host: web.test, port: 80, source_ranges: [192.0.2.7, 127.0.0.2]}}}}
"
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    // Other clients need no header, and cannot use one.
    expect(&host, "--interface 127.0.0.2 http://web.test/", " 200 OK");
    let untrusted = "--interface 127.0.0.2 --haproxy-protocol http://web.test/";
    expect(&host, untrusted, " 400 ");
    let ask = |header: &[u8]| {
        let mut stream = host.inside(|| TcpStream::connect("127.0.0.1:80").unwrap());
        stream.set_read_timeout(Some(secs(30))).unwrap();
        let request = b"GET / HTTP/1.1\r\nHost: web.test\r\nX-Forwarded-For: 192.0.2.7\r\nConnection: close\r\n\r\n";
        stream.write_all(&[header, &request[..]].concat()).unwrap();
        let mut response = String::new();
        // A refused connection may be reset.
        let _ = stream.read_to_string(&mut response);
        response.split(' ').nth(1).unwrap_or("closed").to_owned()
    };
    assert_eq!(ask(b"PROXY TCP4 192.0.2.7 127.0.0.1 5 80\r\n"), "200");
    assert_eq!(ask(b"PROXY TCP4 192.0.2.8 127.0.0.1 5 80\r\n"), "403");
    let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x7f\0\0\x01\0\x05\0\x50";
    assert_eq!(ask(binary), "200");
    assert_eq!(ask(b""), "closed");
    eventually("the log has the client", || {
        let log = fs::read_to_string(host.path("data/ingress/access.log")).unwrap();
        log.contains("192.0.2.8 - - ").then_some(()).ok_or(log)
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_container_is_a_trusted_proxy_only_if_its_service_is_named() {
    let mut cluster = Cluster::hosts(2);
    for index in 0..2 {
        let host = cluster.host_mut(index);
        let path = host.path("agent.yaml");
        fs::write(&path, "trusted-proxies: [0.0.0.0/0, service:app/edge]").unwrap();
        host.options
            .push(format!("--config-file={}", path.display()));
        host.start_agent();
        host.import("busybox", "busybox:1.35", &[]);
    }
    cluster.found(1);
    let (first, second) = (cluster.host(0), cluster.host(1));
    let on = |role: &str| format!("deploy: {{placement: {{constraints: [node.role == {role}]}}}}");
    let (manager, worker) = (on("manager"), on("worker"));
    let file = format!(
        "services:
  web:
    {WEB}
    {manager}
    x-wharfie: {{ingress: {{host: web.test, port: 80, source_ranges: [192.0.2.7, 127.0.0.1]}}}}
  edge:
    {WEB}
    {manager}
  far:
    {WEB}
    {worker}
"
    );
    first.compose("app", &file, "up -d --wait").succeeds();
    let ask = |client: &str| {
        let headers = format!("--header Host:web.test --header X-Forwarded-For:{client}");
        format!("wget -q -O- {headers} http://{}/", cluster.address(0))
    };
    let from_outside = |client| cluster.switch().shell(&format!("busybox {}", ask(client)));
    from_outside("192.0.2.7").succeeds();
    from_outside("127.0.0.1").says(" 403 ");
    first.exec("app", "edge", &ask("192.0.2.7")).succeeds();
    for service in ["web", "far"] {
        first.exec("app", service, &ask("192.0.2.7")).says(" 403 ");
    }

    // Containers can also be masqueraded as an address that their node does not advertise.
    let own = "10.77.0.102";
    second
        .shell(&format!("ip addr add {own}/24 dev cable0"))
        .succeeds();
    cluster.kill(1);
    cluster.start(1);
    eventually("the manager knows the address", || {
        let headers = "-H Host:web.test -H X-Forwarded-For:192.0.2.7";
        let line = format!(
            "curl -si --interface {own} {headers} {}",
            cluster.address(0)
        );
        let ran = cluster.host(1).shell(&line);
        ran.stdout
            .contains(" 403 ")
            .then_some(())
            .ok_or(ran.to_string())
    });
    cluster.host(0).wharfie("-p app down -t0").succeeds();
}

#[test]
fn tls_is_passed_through_by_name_and_terminated_for_other_names() {
    let host = Host::new();
    host.import("python", "python", &[]);
    create_certificate(&host, "web.test");
    let (chain, key) = (host.path("tls.pem"), host.path("tls.key"));
    let file = format!(
        "services:
  web:
    {WEB}
    x-wharfie: {{ingress: {{host: web.test, port: 80, hsts: 1d, tls: {{certificate: chain, key: key}}}}}}
  vault:
    image: python
    init: true
    secrets: [chain, key]
    command:
      - python3
      - -c
      - |
        import http.server, ssl
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain('/run/secrets/chain', '/run/secrets/key')
        server = http.server.HTTPServer(('', 8443), http.server.SimpleHTTPRequestHandler)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.serve_forever()
    x-wharfie: {{ingress: {{host: vault.test, port: 8443, tls: passthrough, source_ranges: 127.0.0.1}}}}
secrets: {{chain: {{file: {}}}, key: {{file: {}}}}}
",
        chain.display(),
        key.display()
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    expect(&host, "https://vault.test/", "Server: SimpleHTTP");
    expect(&host, "http://vault.test/", "location: https://vault.test/");
    expect(&host, "https://web.test/", "max-age=86400");
    expect(&host, "-H 'Host: vault.test' https://web.test/", " 421");
    host.shell("curl -sk --interface 127.0.0.2 --connect-to ::127.0.0.1: https://vault.test/")
        .fails_with(35);
    let path = format!(
        "services:\n  web:\n    {WEB}\n    x-wharfie: {{ingress: {{host: vault.test, path: /a, port: 80}}}}"
    );
    host.compose("other", &path, "up -d")
        .fails_with(1)
        .says("vault.test/ is already routed to service `vault`");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_sticky_cookie_leads_to_the_same_container_through_every_node() {
    let cluster = Cluster::of(1, 1);
    let file = format!(
        "services:
  web:
    {WEB}
    deploy: {{replicas: 3}}
    x-wharfie: {{ingress: {{host: web.test, port: 80, sticky: true}}}}
"
    );
    let first = cluster.host(0);
    first.compose("app", &file, "up -d --wait").succeeds();
    let ask = |node: usize, options: &str| {
        let options = format!("{options} http://web.test/");
        expect(cluster.host(node), &options, " 200 OK")
    };
    let container = |response: &str| response.lines().last().unwrap().to_owned();
    for node in 0..2 {
        eventually("the node uses all containers", || {
            let seen: BTreeSet<String> = (0..3).map(|_| container(&ask(node, ""))).collect();
            (seen.len() == 3).then_some(()).ok_or(format!("{seen:?}"))
        });
    }
    let response = ask(0, "");
    let (_, cookie) = response.split_once("set-cookie: ").unwrap();
    let cookie = format!("-b {}", cookie.split(';').next().unwrap());
    for node in [1, 1, 1, 0, 0, 0] {
        assert_eq!(container(&ask(node, &cookie)), container(&response));
    }
    first.wharfie("-p app down").succeeds();
}
