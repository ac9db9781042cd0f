//! Tests services that are scaled by their load, and that sleep when they are idle.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, eventually};
use crate::swarm::docker;

/// A server that echoes uploads, and accepts protocol upgrades. The file `delay` has the seconds
/// before it listens.
const SERVER: &str = r#"
        import http.server, os, time
        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = 'HTTP/1.1'
            def do_GET(self):
                self.send_response(101)
                self.send_header('Connection', 'Upgrade')
                self.send_header('Upgrade', 'silence')
                self.end_headers()
                self.connection.recv(1)
                self.close_connection = True
            def do_POST(self):
                body = self.rfile.read(int(self.headers['Content-Length']))
                self.send_response(200)
                self.send_header('Content-Length', str(len(body)))
                self.end_headers()
                self.wfile.write(body)
        time.sleep(int(open('/project/delay').read()))
        http.server.ThreadingHTTPServer(('', 80), Handler).serve_forever()
"#;

/// Waits until `why` says something about `web`.
#[track_caller]
fn await_why(host: &Host, words: &str) {
    eventually(words, || {
        let why = host.wharfie("-p app why web").stdout;
        why.contains(words).then_some(()).ok_or(why)
    });
}

fn upgraded_connection(host: &Host) -> TcpStream {
    let mut socket = host.inside(|| TcpStream::connect("127.0.0.1:80").unwrap());
    socket.set_read_timeout(Some(secs(60))).unwrap();
    let request = "GET / HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: silence\r\n\r\n";
    socket.write_all(request.as_bytes()).unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).unwrap();
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 101");
    socket
}

#[test]
fn a_service_sleeps_wakes_and_grows_with_its_requests() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let file = format!(
        "services:
  web:
    image: python
    init: true
    volumes: ['.:/project:ro']
    x-wharfie:
      ingress: [{{host: web, port: 80}}]
      autoscale: {{min: 0, max: 2, requests: 2, scale_down_after: 2s}}
    command:
      - python3
      - -c
      - |{SERVER}"
    );
    let delay = host.project("app", &file).with_file_name("delay");
    std::fs::write(&delay, "0").unwrap();
    host.compose("app", &file, "up -d --wait").succeeds();
    await_why(&host, "web: asleep until the next request");
    host.compose("app", &file, "plan")
        .succeeds()
        .says("Nothing to do");
    host.compose("app", &file, "up -d --wait").succeeds();
    host.wharfie("-p app ps").says("web: asleep");
    host.wharfie("ls").says("asleep(1)");

    // The start takes longer than any other request waits for a container.
    std::fs::write(&delay, "11").unwrap();
    let post = "curl -sS --max-time 90 -H 'Host: web' -d hello http://127.0.0.1/";
    assert_eq!(host.shell(post).succeeds().stdout, "hello");
    let first = upgraded_connection(&host);
    std::fs::write(&delay, "0").unwrap();
    std::thread::sleep(secs(4));
    (host.wharfie("-p app why web").says("web: 1 of 1 running")).says("a request arrived");

    let others = [(); 3].map(|()| upgraded_connection(&host));
    await_why(&host, "web: 2 of 2 running");
    await_why(&host, "requests in flight per replica (target 2)");
    host.compose("app", &file, "up -d --wait").succeeds();
    host.wharfie("-p app why web").says("web: 2 of 2 running");
    let refused = host.compose("app", &file, "scale web=3").fails_with(1);
    refused.says("autoscaled from 0 to 2 replicas");
    drop((first, others));
    await_why(&host, "web: asleep");

    docker(&host, "service update --detach --env-add RELEASE=2 app_web").succeeds();
    docker(&host, "service inspect app_web").says("RELEASE=2");
    await_why(&host, "web: asleep");

    host.wharfie("-p app stop").succeeds();
    let unanswered = host.shell(&post.replace("90", "2"));
    unanswered.never_says("hello");
    host.wharfie("-p app ps -a").says("app-web-1");
    host.wharfie("ls -a").says("app");
    host.wharfie("-p app start").succeeds();
    assert_eq!(host.shell(post).succeeds().stdout, "hello");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn no_request_is_lost_while_a_service_falls_asleep_on_another_node() {
    let cluster = Cluster::of(1, 1);
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; echo page > /w/index.html; exec httpd -f -h /w'
    deploy: {placement: {constraints: [node.role == manager]}}
    x-wharfie:
      ingress: [{host: web, port: 80}]
      autoscale: {min: 0, max: 1, scale_down_after: 1s}
  tool: {image: 'busybox:1.35', profiles: [tools], depends_on: [web]}
";
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    manager.compose("app", file, "up -d --wait").succeeds();
    await_why(manager, "web: asleep");
    (manager
        .compose("app", file, "run --rm -T tool echo hello")
        .succeeds())
    .says("hello");
    // The pauses end before, while and after the container is removed.
    for millis in [0, 1000, 1400, 1700, 2000, 2300, 2600, 3000] {
        std::thread::sleep(Duration::from_millis(millis));
        let ran = worker
            .shell("curl -sS --max-time 60 -H 'Host: web' -w %{time_total} http://127.0.0.1/");
        eprintln!("after {millis} ms: {:?}", ran.stdout);
        assert!(ran.stdout.starts_with("page\n"), "{}", ran.stderr);
    }
    await_why(manager, "no request for 1 second");

    await_why(manager, "web: asleep");
    let deaf = (file.replace("exec httpd -f -h /w", "exec sleep 999")).replace(
        "      autoscale:",
        "      progress_deadline: 15s\n      autoscale:",
    );
    std::thread::scope(|scope| {
        let update = scope.spawn(|| manager.compose("app", &deaf, "up -d").fails_with(1));
        await_why(manager, "waiting for its ports");
        let request = "curl -sS --max-time 60 -H 'Host: web' http://127.0.0.1/";
        worker.shell(request).succeeds().says("page");
        assert!(
            !update.is_finished(),
            "the request has waited for the update"
        );
    });
    let refused = manager.compose("app", &deaf, "scale web=0").fails_with(1);
    refused.says("cannot go to sleep");
    manager.wharfie("-p app down").succeeds();
}

#[test]
fn replicas_follow_their_cpu_usage() {
    let host = Host::new();
    host.import("busybox", "busybox:1.35", &[]);
    let file = "services:
  web:
    image: busybox:1.35
    init: true
    cpus: 0.05
    command: sh -c 'while [ -e /project/busy ]; do :; done; exec sleep 600'
    volumes: ['.:/project:ro']
    x-wharfie: {autoscale: {max: 2, cpu: 30%, scale_down_after: 2s}}
";
    let busy = host.project("app", file).with_file_name("busy");
    std::fs::write(&busy, "").unwrap();
    host.compose("app", file, "up -d").succeeds();
    await_why(&host, "CPU per replica (target 30%)");
    std::fs::remove_file(busy).unwrap();
    await_why(&host, "2 → 1");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}
