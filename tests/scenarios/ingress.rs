//! Tests domains in front of services: requests, certificates, and updates under load.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::monitoring::metric;
use crate::resolver::answer_everything_with;
use crate::support::cluster::{Cluster, secs};
use crate::support::load::{GRACEFUL_SERVER, Load};
use crate::support::{Host, eventually};

/// A server that responds with the request headers, or echoes what it receives after a protocol
/// upgrade. It rejects some uploads without reading them.
const ECHO: &str = r#"
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'
    def do_GET(self):
        if 'Upgrade' in self.headers:
            self.send_response(101)
            self.send_header('Connection', 'Upgrade')
            self.send_header('Upgrade', self.headers['Upgrade'])
            self.end_headers()
            while data := self.connection.recv(1000):
                self.connection.sendall(data)
            self.close_connection = True
            return
        self.answer(str(self.headers).encode())
    def do_POST(self):
        if self.path.endswith('/refused'):
            return self.send_error(413)
        left = length = int(self.headers['Content-Length'])
        while left:
            left -= len(self.rfile.read(min(left, 65536)))
        self.answer(b'got %d bytes' % length)
    def answer(self, text):
        self.send_response(200)
        self.send_header('Content-Length', str(len(text)))
        self.end_headers()
        self.wfile.write(text)
http.server.ThreadingHTTPServer(('', 8000), Handler).serve_forever()
"#;

fn python(script: &str) -> String {
    let script = script.replace('\n', "\n        ");
    format!(
        "    image: python\n    init: true\n    command:\n      - python3\n      - -c\n      - |{script}\n"
    )
}

#[test]
fn requests_are_routed_by_domain_and_path() {
    let host = Host::new();
    host.import("python", "python", &[]);
    // The port comes from the image.
    host.import("busybox", "web:1", &["--change", "EXPOSE 80"]);
    let file = format!(
        "services:
  web:
    image: web:1
    init: true
    command: sh -c 'mkdir -p /w/docs; echo page > /w/index.html; echo docs > /w/docs/index.html; exec httpd -f -h /w'
    x-wharfie: {{ingress: [app.test, '*.app.test']}}
  api:
{}    x-wharfie: {{ingress: [{{host: app.test, path: /api, port: 8000}}]}}
",
        python(ECHO)
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    let ask = |options: &str, path: &str| {
        let ran = host.shell(&format!(
            "curl -s --max-time 20 {options} http://127.0.0.1{path}"
        ));
        ran.succeeds().stdout
    };
    assert_eq!(ask("-H 'Host: app.test'", "/"), "page\n");
    assert_eq!(ask("-H 'Host: SHOP.app.test.:80'", "/docs/"), "docs\n");
    assert_eq!(
        ask("--http2-prior-knowledge -H 'Host: app.test'", "/"),
        "page\n"
    );
    let status = "-o /dev/null -w %{http_code}";
    // Servers read this path as `/api`.
    let ambiguous = format!("{status} --path-as-is -H 'Host: app.test'");
    assert_eq!(ask(&ambiguous, "/docs/../api"), "400");
    assert_eq!(ask(&format!("{status} -H 'Host: other.test'"), "/"), "404");
    assert_eq!(
        ask(&format!("{status} -H 'Host: app.test'"), "/nosuch"),
        "404"
    );

    let seen = ask(
        "-H 'Host: app.test' -H 'X-Forwarded-For: 203.0.113.1' -H 'Connection: X-Secret' -H 'X-Secret: 1'",
        "/api/users",
    )
    .to_lowercase();
    assert!(seen.contains("x-forwarded-for: 127.0.0.1"), "{seen}");
    assert!(seen.contains("x-forwarded-proto: http"), "{seen}");
    assert!(seen.contains("host: app.test"), "{seen}");
    assert!(
        !seen.contains("203.0.113.1") && !seen.contains("x-secret"),
        "{seen}"
    );
    let upload = "head -c 30000000 /dev/zero | curl -s --max-time 60 -H 'Host: app.test' --data-binary @- http://127.0.0.1/api";
    assert_eq!(host.shell(upload).stdout, "got 30000000 bytes");
    // The container responds immediately, and closes the connection.
    let refused = upload.replace(
        "curl -s",
        "curl -s -o /dev/null -w %{http_code} -H 'Expect:'",
    );
    assert_eq!(host.shell(&format!("{refused}/refused")).stdout, "413");

    let requests = |labels: &str| metric(&host, &format!("wharfie_ingress_requests_total{labels}"));
    let of_web = r#"{stack="app",service="web",route="app.test",code="2xx"}"#;
    assert!(requests(of_web).unwrap() >= 2.0);
    assert_eq!(requests(r#"{code="4xx"}"#), Ok(1.0));

    // An upgraded connection outlives the node's process.
    let mut socket = host.inside(|| {
        let socket = TcpStream::connect("127.0.0.1:80").unwrap();
        socket.set_read_timeout(Some(secs(10))).unwrap();
        socket
    });
    let request =
        "GET /api HTTP/1.1\r\nHost: app.test\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    assert!(
        head.starts_with(b"HTTP/1.1 101"),
        "{}",
        String::from_utf8_lossy(&head)
    );
    let mut echo = |word: &[u8; 4]| {
        socket.write_all(word).unwrap();
        let mut answer = [0; 4];
        socket.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, word);
    };
    echo(b"ping");
    let mut host = host;
    host.kill_agent();
    echo(b"pong");
    host.start_agent();
    echo(b"last");

    host.wharfie("-p app pause api").succeeds();
    host.wharfie("ingress ls").says(" paused)");
    host.wharfie("ingress ls --format json")
        .succeeds()
        .says(r#""Path":"/api","Service":"app_api","Port":8000,"Serving":0"#);
    host.wharfie("-p app unpause api").succeeds();
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn no_request_is_lost_while_services_and_the_node_change() {
    let mut host = Host::new();
    host.import("python", "python", &[]);
    let file = |version: u32| {
        format!(
            "services:
  web:
{}    environment: {{VERSION: '{version}'}}
    deploy: {{replicas: 3}}
    healthcheck: {{test: wget -q -O /dev/null localhost, interval: 1s, start_interval: 100ms, start_period: 10s}}
    x-wharfie: {{ingress: [{{host: web, port: 80}}]}}
",
            python(GRACEFUL_SERVER)
        )
    };
    host.compose("app", &file(1), "up -d --wait").succeeds();
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:80", 6);
    host.compose("app", &file(2), "up -d --wait").succeeds();
    host.compose("app", &file(2), "up -d --scale web=2")
        .succeeds();
    host.compose("app", &file(2), "restart").succeeds();
    host.kill_agent();
    std::thread::sleep(Duration::from_millis(500));
    host.start_agent();
    host.compose("app", &file(3), "up -d --wait").succeeds();
    let result = load.stop();
    assert_eq!(result.lost, Vec::<String>::new());
    assert!(result.requests > 500, "{} requests", result.requests);

    // The ingress comes back with its configuration after being killed.
    host.shell("kill -9 $(pgrep -f '^wharfie-ingress' --ns $$ --nslist mnt)")
        .succeeds();
    eventually("the ingress is back", || {
        match host.shell("curl -sf --max-time 5 -H 'Host: web' http://127.0.0.1/") {
            ran if ran.code == 0 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_domain_and_its_ports_have_one_owner() {
    let host = Host::new();
    let service = "{image: 'busybox:1.35', command: sleep 1000000, init: true";
    let routed = format!(
        "services: {{web: {service}, x-wharfie: {{ingress: [{{host: a.test, port: 80}}]}}}}}}"
    );
    let publisher = format!("services: {{web: {service}, ports: ['80:80']}}}}");
    host.compose("one", &routed, "up -d").succeeds();
    host.compose("two", &routed, "up -d")
        .fails_with(1)
        .says("a.test/ is already routed to service `web` of stack `one`");
    host.compose("two", &publisher, "up -d")
        .fails_with(1)
        .says("port 80/tcp is already published by the HTTP ingress");
    host.compose("one", &routed, "up -d").succeeds();
    host.wharfie("-p one down").succeeds();
    host.compose("two", &publisher, "up -d").succeeds();
    host.compose("one", &routed, "up -d")
        .fails_with(1)
        .says("port 80/tcp is already published by service `web` of stack `two`");
    host.wharfie("-p two down").succeeds();
    host.leaves_nothing();
}

#[test]
fn every_node_serves_containers_on_other_nodes() {
    let cluster = Cluster::of(1, 2);
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; hostname > /w/index.html; exec httpd -f -h /w'
    deploy: {placement: {constraints: [node.role == manager]}}
    x-wharfie: {ingress: [{host: web, port: 80}]}
";
    let first = cluster.host(0);
    first.compose("app", file, "up -d --wait").succeeds();
    for node in 0..cluster.count() {
        eventually("the node answers", || {
            let ran = cluster
                .host(node)
                .shell("curl -sf --max-time 5 -H 'Host: web' http://127.0.0.1/");
            if ran.code == 0 {
                Ok(())
            } else {
                Err(ran.to_string())
            }
        });
    }
    first.wharfie("-p app down").succeeds();
}

/// Let's Encrypt's test server.
pub(crate) struct Authority(Child);

impl Authority {
    /// Starts the server, which resolves names through the host's own name server.
    pub(crate) fn start(host: &Host) -> Self {
        let directory = host.path("");
        let directory = directory.display();
        host.shell(&format!(
            "cd {directory} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
             -subj /CN=localhost -addext subjectAltName=DNS:localhost -addext basicConstraints=critical,CA:FALSE \
             -keyout acme.key -out acme.pem"
        ))
        .succeeds();
        let config = serde_json::json!({"pebble": {
            "listenAddress": "127.0.0.1:14000",
            "managementListenAddress": "127.0.0.1:15000",
            "certificate": host.path("acme.pem"),
            "privateKey": host.path("acme.key"),
            "httpPort": 80,
            "tlsPort": 443,
        }});
        fs::write(host.path("pebble.json"), config.to_string()).unwrap();
        let process = host
            .command("pebble")
            .arg("-config")
            .arg(host.path("pebble.json"))
            .args(["-dnsserver", "127.0.0.1:53"])
            .env("PEBBLE_VA_NOSLEEP", "1")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        eventually("the authority answers", || {
            match host.shell("curl -sk https://localhost:14000/dir") {
                ran if ran.code == 0 => Ok(()),
                ran => Err(ran.to_string()),
            }
        });
        Self(process)
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_domain_gets_a_certificate_and_https() {
    let mut host = Host::bare();
    host.resolv_conf("nameserver 127.0.0.1\n");
    answer_everything_with(&host, [127, 0, 0, 1]);
    let _authority = Authority::start(&host);
    let settings = host.path("agent.yaml");
    let ca = host.path("acme.pem");
    fs::write(
        &settings,
        format!(
            "acme: {{directory: 'https://localhost:14000/dir', ca: {}, email: ops@example.org}}\n",
            ca.display()
        ),
    )
    .unwrap();
    host.options = vec!["--config-file".into(), settings.display().to_string()];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; echo page > /w/index.html; exec httpd -f -h /w'
    x-wharfie: {ingress: [{host: app.example.org, port: 80}]}
";
    host.compose("app", file, "up -d").succeeds();
    host.shell(&format!(
        "curl -sk https://localhost:15000/roots/0 > {}",
        host.path("root.pem").display()
    ))
    .succeeds();
    let curl = format!(
        "curl -sf --max-time 20 --cacert {}",
        host.path("root.pem").display()
    );
    let page = eventually("the name has a certificate", || {
        let ran = host.shell(&format!("{curl} --http2 https://app.example.org/"));
        if ran.code == 0 {
            return Ok(ran.stdout);
        }
        let known = host.wharfie("ingress ls");
        Err(format!("{ran}\n{known}\n{}", host.agent_log()))
    });
    assert_eq!(page, "page\n");
    let redirected = host.shell(&format!(
        "{curl} -o /dev/null -w '%{{http_code}} %{{redirect_url}}' 'http://app.example.org/a?b=c'"
    ));
    assert_eq!(redirected.stdout, "308 https://app.example.org/a?b=c");
    host.wharfie("ingress ls").succeeds().says("valid for");
    // The next deployment reuses the certificate, because authorities rate-limit orders.
    let serial =
        format!("{curl} -v https://app.example.org/ 2>&1 >/dev/null | grep -i 'start date'");
    let before = host.shell(&serial).succeeds().stdout;
    host.wharfie("-p app down").succeeds();
    host.compose("app", file, "up -d").succeeds();
    let after = eventually("https is back", || match host.shell(&serial) {
        ran if ran.code == 0 => Ok(ran.stdout),
        ran => Err(ran.to_string()),
    });
    assert_eq!(before, after);
    // The issued certificate is no longer renewed, so it must not be served even in place of an
    // expired one.
    write_certificate(&host, "app", 2001);
    let own = file.replace("port: 80", "port: 80, tls: {certificate: cert, key: key}")
        + "secrets: {cert: {file: own.pem}, key: {file: own.key}}";
    host.compose("app", &own, "up -d").succeeds();
    serves(&host, "app.example.org", 2001);
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();

    host.shell("ip address add 10.77.0.1/32 dev lo").succeeds();
    (host.wharfie("cluster init --advertise-addr 10.77.0.1")).succeeds();
    (host.wharfie("cluster update --ui-domain ui.example.org")).succeeds();
    eventually("the web UI has a certificate", || {
        let ran = host.shell(&format!("{curl} https://ui.example.org/ui"));
        (ran.code == 0).then_some(()).ok_or(ran.to_string())
    });
}

#[test]
fn a_certificate_is_obtained_without_port_80() {
    let mut host = Host::bare();
    host.resolv_conf("nameserver 127.0.0.1\n");
    answer_everything_with(&host, [127, 0, 0, 1]);
    let _authority = Authority::start(&host);
    let settings = host.path("agent.yaml");
    let ca = host.path("acme.pem");
    let acme = format!(
        "acme: {{directory: 'https://localhost:14000/dir', ca: {}, challenge: tls-alpn-01}}\n",
        ca.display()
    );
    fs::write(&settings, acme).unwrap();
    host.options = vec!["--config-file".into(), settings.display().to_string()];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; echo page > /w/index.html; exec httpd -f -h /w'
    x-wharfie: {ingress: [{host: app.example.org, port: 80}]}
";
    host.compose("app", file, "up -d").succeeds();
    eventually("the name has a certificate", || {
        let ran = host.shell("curl -skf --max-time 5 https://app.example.org/");
        if ran.code == 0 {
            return Ok(());
        }
        let known = host.wharfie("ingress ls");
        Err(format!("{ran}\n{known}\n{}", host.agent_log()))
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// The server is the host's own, since HTTP/2 containers are hard to build from Debian packages.
#[test]
fn grpc_reaches_containers_that_speak_http_2() {
    let host = Host::new();
    let file = "services:
  api:
    image: busybox:1.35
    init: true
    command: [chroot, /host, nghttpd, --verbose, --no-tls, '--trailer=grpc-status: 0', -d, /etc, '50051']
    volumes: ['/:/host']
    x-wharfie: {ingress: [{host: api.test, port: 50051, protocol: h2c}]}
";
    host.compose("app", file, "up -d").succeeds();
    // curl(1) does not show trailers.
    let ask = "nghttp -nv -H ':authority: api.test' -H 'te: trailers' http://127.0.0.1/hostname";
    eventually("the server answers", || match host.shell(ask) {
        ran if ran.stdout.contains("grpc-status: 0") => Ok(()),
        ran => Err(format!("{ran}\n{}", host.wharfie("-p app logs"))),
    });
    let log = host.wharfie("-p app logs").succeeds().stdout;
    assert!(log.contains(":authority: api.test"), "{log}");
    assert!(log.contains("te: trailers"), "{log}");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_grpc_stream_whose_container_is_lost_ends_as_unavailable() {
    let host = Host::new();
    // The server sends empty settings, reads the request, sends the headers of a response, and closes.
    let file = r#"services:
  api:
    image: python
    init: true
    command:
      - python3
      - -c
      - |
        import socket, time
        headers = b'\x88\x0f\x10\x10application/grpc'
        server = socket.create_server(('', 50051))
        while client := server.accept()[0]:
            client.sendall(bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))
            received = b''
            while b'\x01\x05\x00\x00\x00\x01' not in received and (data := client.recv(9999)):
                received += data
            client.sendall(bytes([0, 0, len(headers), 1, 4, 0, 0, 0, 1]) + headers)
            time.sleep(1)
            client.close()
    x-wharfie: {ingress: [{host: api.test, port: 50051, protocol: h2c}]}
"#;
    host.import("python", "python", &[]);
    host.compose("app", file, "up -d --wait").succeeds();
    host.shell("nghttp -nv -H ':authority: api.test' -H 'te: trailers' http://127.0.0.1/")
        .says("grpc-status: 14");
    let errors =
        r#"wharfie_ingress_requests_total{stack="app",service="api",route="api.test",code="5xx"}"#;
    eventually("the call counts as an error", || {
        match metric(&host, errors) {
            Ok(1.0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_custom_certificate_comes_from_secrets() {
    let host = Host::new();
    let directory = host.project("app", "");
    let directory = directory.parent().unwrap().display().to_string();
    host.shell(&format!(
        "cd {directory} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
         -subj /CN=own.test -addext 'subjectAltName=DNS:*.own.test' -keyout own.key -out own.pem"
    ))
    .succeeds();
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; echo page > /w/index.html; exec httpd -f -h /w'
    x-wharfie: {ingress: [{host: '*.own.test', port: 80, tls: {certificate: cert, key: key}}]}
secrets: {cert: {file: own.pem}, key: {file: own.key}}
";
    let other = file.replace("own.key", "other.key");
    host.shell(&format!(
        "cd {directory} && openssl ecparam -name prime256v1 -genkey -noout -out other.key"
    ))
    .succeeds();
    host.compose("app", &other, "up -d")
        .fails_with(1)
        .says("the certificate of *.own.test cannot be used");
    let warning = "so clients will reject it";
    host.compose("app", &file.replace("*.own", "*.other"), "up -d")
        .succeeds()
        .says(warning);
    (host.compose("app", file, "up -d").succeeds()).never_says(warning);
    let page = eventually("https answers", || {
        let ran = host.shell(&format!(
            "curl -sf --cacert {directory}/own.pem --resolve a.own.test:443:127.0.0.1 https://a.own.test/"
        ));
        if ran.code == 0 {
            Ok(ran.stdout)
        } else {
            Err(format!("{ran}\n{}", host.agent_log()))
        }
    });
    assert_eq!(page, "page\n");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Writes `own.pem` and `own.key` for `z.test` to the directory of a project. Its subject is the year in which it expires.
fn write_certificate(host: &Host, project: &str, year: i32) {
    let mut params = rcgen::CertificateParams::new(["z.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    (params.distinguished_name).push(rcgen::DnType::CommonName, format!("until {year}"));
    let key = rcgen::KeyPair::generate().unwrap();
    let file = host.project(project, "");
    let certificate = params.self_signed(&key).unwrap();
    std::fs::write(file.with_file_name("own.pem"), certificate.pem()).unwrap();
    std::fs::write(file.with_file_name("own.key"), key.serialize_pem()).unwrap();
}

#[track_caller]
fn serves(host: &Host, name: &str, year: i32) {
    eventually("the certificate is served", || {
        let ran = host.shell(&format!(
            "curl -skv --resolve {name}:443:127.0.0.1 https://{name}/"
        ));
        let is_served = ran.stderr.contains(&format!("until {year}"));
        is_served.then_some(()).ok_or_else(|| ran.to_string())
    });
}

#[test]
fn a_name_with_several_certificates_gets_the_one_that_expires_last() {
    let host = Host::new();
    let up = |project: &str, year| {
        write_certificate(&host, project, year);
        let file = format!(
            "services:
  web:
    image: busybox:1.35
    init: true
    command: httpd -f
    x-wharfie: {{ingress: [{{host: z.test, path: /{project}, port: 80, tls: {{certificate: cert, key: key}}}}]}}
secrets: {{cert: {{file: own.pem}}, key: {{file: own.key}}}}"
        );
        host.compose(project, &file, "up -d").succeeds()
    };
    up("front", 2001).says("it has expired");
    up("front", 2101).never_says("warning");
    up("back", 2002).says("is not served: service front_web");
    serves(&host, "z.test", 2101);
    host.wharfie("ingress ls")
        .says("from the secrets of front_web");
    for (project, year) in [("back", 2102), ("front", 2103)] {
        up(project, year).never_says("warning");
        serves(&host, "z.test", year);
    }
    let back = host.wharfie("-p front rollback").succeeds();
    back.says("Rolling back")
        .says("is not served: service back_web");
    serves(&host, "z.test", 2102);
    for project in ["front", "back"] {
        host.wharfie(&format!("-p {project} down")).succeeds();
    }
    host.leaves_nothing();
}
