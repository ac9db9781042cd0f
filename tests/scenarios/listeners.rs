//! Tests listeners that untrusted clients can reach: deadlines, per-address limits, and an
//! unprivileged ingress.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::support::{Host, PATIENCE, eventually};

/// nginx echoes the body that it has received in `X-Body`. Port 81 accepts requests, and never responds.
const STACK: &str = r#"
services:
  web:
    image: nginx
    command: [nginx, -c, /echo.conf]
    configs: [{source: echo, target: /echo.conf}]
    x-wharfie: {ingress: [{host: app.test, port: 80}, {host: slow.test, port: 81}]}
configs:
  echo:
    content: |
      daemon off;
      user root;
      pid /tmp/pid;
      error_log stderr;
      events { worker_connections 1000; }
      http {
        access_log off;
        client_body_timeout 1h;
        limit_req_zone all zone=slow:1m rate=1r/m;
        server {
          listen 80;
          location / { add_header X-Body $$request_body always; proxy_pass http://127.0.0.1:82; }
        }
        server { listen 81; limit_req zone=slow burst=10000; }
        server { listen 82; return 200 "ok"; }
      }
"#;

fn host_with_ingress() -> Host {
    let host = Host::new();
    host.import("nginx", "nginx", &[]);
    host.compose("app", STACK, "up -d --wait").succeeds();
    ask_as_another_client(&host, "-H 'Host: app.test' http://127.0.0.1/");
    host
}

fn ingress_pid(host: &Host) -> String {
    let found = host.shell("pgrep -f '^wharfie-ingress' --ns $$ --nslist mnt");
    found.succeeds().stdout.trim().to_owned()
}

fn send(host: &Host, port: u16, bytes: &str) -> TcpStream {
    let mut socket = host.inside(move || TcpStream::connect(("127.0.0.1", port)).unwrap());
    socket.set_read_timeout(Some(PATIENCE * 2)).unwrap();
    socket.write_all(bytes.as_bytes()).unwrap();
    socket
}

/// Returns everything that the server sends before it closes the connection.
#[track_caller]
fn response(mut socket: TcpStream) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = socket.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    String::from_utf8_lossy(&bytes).to_lowercase()
}

#[track_caller]
fn ask_as_another_client(host: &Host, request: &str) {
    let line = format!("curl -sS --fail --max-time 20 --interface 127.0.0.2 {request}");
    host.shell(&line).succeeds();
}

#[test]
fn a_request_arrives_as_it_was_sent_or_is_refused_in_time() {
    let host = host_with_ingress();
    let request = |method: &str, rest: &str| {
        let head = format!("{method} / HTTP/1.1\r\nHost: app.test\r\nConnection: close\r\n");
        send(&host, 80, &format!("{head}{rest}"))
    };
    let first_byte = send(&host, 80, "P");
    let idle_http2 = send(&host, 80, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    let stalled_body = request("POST", "Content-Length: 9\r\n\r\nx");

    let body = "\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
    let cases = [
        (
            "GET",
            format!("Transfer-Encoding: chunked{body}"),
            "x-body: hello",
        ),
        (
            "DELETE",
            format!("Transfer-Encoding: chunked{body}"),
            "x-body: hello",
        ),
        (
            "POST",
            format!("Transfer-Encoding: gzip, chunked{body}"),
            "http/1.1 501",
        ),
        (
            "POST",
            "Transfer-Encoding: chunked\r\n\r\nno size\r\n".to_owned(),
            "http/1.1 400",
        ),
        ("GET", "Host: other.test\r\n\r\n".to_owned(), "http/1.1 400"),
        (
            "GET",
            format!("X-Long: {}\r\n\r\n", "x".repeat(70_000)),
            "http/1.1 431",
        ),
    ];
    for (method, rest, expected) in cases {
        let response = response(request(method, &rest));
        assert!(response.contains(expected), "{expected}: {response}");
    }

    assert_eq!(response(first_byte), "");
    response(idle_http2);
    assert!(response(stalled_body).starts_with("http/1.1 408"));
}

#[test]
fn the_ingress_retries_a_refused_request_and_then_gives_up() {
    let host = Host::new();
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'touch index.html; test $$SLOT = 2 || httpd; exec sleep 1000000'
    environment: {SLOT: '{{.Task.Slot}}'}
    scale: 2
    x-wharfie: {ingress: [{host: app.test, port: 80}]}
";
    host.compose("app", file, "up -d --wait").succeeds();
    let request =
        "POST / HTTP/1.1\r\nHost: app.test\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    // Only the first replica listens, and its server does not implement POST.
    for _ in 0..4 {
        let response = response(send(&host, 80, request));
        assert!(response.starts_with("http/1.1 501"), "{response}");
    }

    host.exec("app", "web", "killall httpd").succeeds();
    let start = Instant::now();
    let response = response(send(&host, 80, request));
    assert!(response.starts_with("http/1.1 503"), "{response}");
    assert!(start.elapsed() >= Duration::from_secs(9));
}

#[test]
fn one_client_cannot_exhaust_the_ingress() {
    let host = host_with_ingress();
    let pid = ingress_pid(&host);
    // Only a process of the same user may lower a limit without CAP_SYS_RESOURCE.
    let user = format!("$(stat -c '--reuid %u --regid %g' /proc/{pid})");
    host.shell(&format!(
        "setpriv {user} --clear-groups prlimit --nofile=256 --pid {pid}"
    ))
    .succeeds();
    let other = "-H 'Host: app.test' http://127.0.0.1/";

    let silent: Vec<TcpStream> = (0..300).map(|_| send(&host, 80, "G")).collect();
    ask_as_another_client(&host, other);
    drop(silent);

    // Each waiting stream holds a connection to the container. The frames are the preface, SETTINGS, and HEADERS
    // for `GET http://slow.test/` (RFC 9113, section 4.1; RFC 7541, appendix A).
    let streams = |_| {
        let mut socket = send(
            &host,
            80,
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        );
        let frame = |id| {
            [
                &[0, 0, 14, 1, 5, 0, 0, 0, id][..],
                b"\x82\x86\x84\x01\x09slow.test",
            ]
            .concat()
        };
        let frames: Vec<u8> = (1..100_u8).step_by(2).flat_map(frame).collect();
        // Waits for the server's SETTINGS. The streams of earlier connections may have evicted this one already.
        let _ = socket
            .write_all(&frames)
            .and_then(|()| socket.read(&mut [0]));
        socket
    };
    let _waiting: Vec<TcpStream> = (0..8).map(streams).collect();
    ask_as_another_client(&host, other);
}

#[test]
fn published_port_proxy_clients_cannot_exhaust_the_nodes_file_descriptors() {
    let host = Host::new();
    let limit = format!("prlimit --nofile=512 --pid {}", host.agent_pid());
    host.shell(&limit).succeeds();
    host.import("nginx", "nginx", &[]);
    let file = STACK.replace("    x-wharfie", "    ports: ['8081:81', '8082:82']\n    #");
    host.compose("app", &file, "up -d --wait").succeeds();
    // The network has no IPv6, so these connections go through the proxy.
    let connect = |_| host.inside(|| TcpStream::connect(("::1", 8081)).unwrap());
    let _idle: Vec<TcpStream> = (0..400).map(connect).collect();
    host.shell("curl -sS --fail --max-time 20 http://[::1]:8082/")
        .succeeds();
    host.exec("app", "web", "true").succeeds();
    assert!(!host.agent_log().contains("Too many open files"));
}

#[test]
fn the_ingress_has_no_privileges() {
    let host = host_with_ingress();
    let pid = ingress_pid(&host);
    for thread in fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap();
        let expected = [
            "Uid:\t65520\t65520\t65520\t65520",
            "CapPrm:\t0000000000000400",
            "CapBnd:\t0000000000000400",
            "NoNewPrivs:\t1",
            "Seccomp:\t2",
        ];
        for line in expected {
            assert!(status.contains(line), "{line}: {status}");
        }
    }
    let visible = host.shell(&format!("ls /proc/{pid}/root/")).succeeds();
    assert_eq!(visible.stdout, "access.log\n");
    eventually("the request is logged", || {
        let log = fs::read_to_string(host.path("data/ingress/access.log")).unwrap();
        log.contains("127.0.0.2").then_some(()).ok_or(log)
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn strangers_cannot_lock_others_out_of_the_web_ui_and_the_metrics() {
    let mut host = Host::bare();
    let settings = host.path("agent.yaml");
    let text = "ui: {address: '127.0.0.1:8080'}\nmetrics-addr: 127.0.0.1:9323\n";
    fs::write(&settings, text).unwrap();
    host.options = vec!["--config-file".to_owned(), settings.display().to_string()];
    host.start_agent();
    for (port, path, count) in [(8080, "ui", 260), (9323, "metrics", 70)] {
        let url = format!("http://127.0.0.1:{port}/{path}");
        eventually("the port is open", || host.get(&url));
        let _silent: Vec<TcpStream> = (0..count).map(|_| send(&host, port, "")).collect();
        ask_as_another_client(&host, &url);
    }
}
