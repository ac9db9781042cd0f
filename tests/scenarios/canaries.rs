//! Tests canaries that get a share of the requests, and are judged by them.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, eventually};

/// Returns a file whose server answers with this status and its version. nginx closes the
/// connection for the status 444.
fn file(version: &str, status: u16, canary: &str) -> String {
    let text = if status == 444 { "" } else { version };
    format!(
        r#"
services:
  web:
    image: nginx
    command:
      - sh
      - -c
      - |
        echo 'server {{ return {status} {text}; }}' > /etc/nginx/conf.d/default.conf
        exec nginx -g 'daemon off;'
    ports: ['8080:80']
    deploy: {{replicas: 2}}
    x-wharfie:
      ingress: [{{host: app.test, port: 80}}]
      canary: {{{canary}}}
"#
    )
}

/// Returns the status and the body: `200 v1`.
fn ask(port: u16, header: &str) -> String {
    let exchange = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(secs(30)))?;
        let request = format!("GET / HTTP/1.0\r\nHost: app.test\r\n{header}\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().unwrap_or_else(|error| error.to_string());
    match (response.get(9..12), response.split_once("\r\n\r\n")) {
        (Some(status), Some((_, body))) => format!("{status} {body}"),
        _ => response.clone(),
    }
}

/// Sends 40 requests, and counts the answers: `20 × 200 v1, 20 × 200 v2`.
fn answers(host: &Host, port: u16, header: &'static str) -> String {
    host.inside(move || {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for _ in 0..40 {
            *counts.entry(ask(port, header)).or_default() += 1;
        }
        let counts = counts
            .iter()
            .map(|(text, count)| format!("{count} × {text}"));
        counts.collect::<Vec<_>>().join(", ")
    })
}

/// Sends up to 200 requests a second to the ingress.
struct Client {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<(Instant, String)>>,
}

impl Client {
    fn start(host: &Host) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let must_stop = is_over.clone();
        let send = move || {
            let mut answers = Vec::new();
            while !must_stop.load(Ordering::Relaxed) {
                let at = Instant::now();
                answers.push((at, ask(80, "")));
                thread::sleep(Duration::from_millis(5).saturating_sub(at.elapsed()));
            }
            answers
        };
        // A thread inherits the namespace of the thread that spawns it.
        let thread = host.inside(move || thread::spawn(send));
        Self { is_over, thread }
    }

    /// Returns the answers that are not from a working `v1`.
    fn stop(self) -> Vec<(Instant, String)> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut answers = self.thread.join().unwrap();
        answers.retain(|(_, answer)| answer != "200 v1");
        answers
    }
}

#[test]
fn a_bad_version_is_rolled_back_and_a_good_one_is_promoted_in_steps() {
    let mut host = Host::new();
    host.import("nginx", "nginx", &[]);
    let canary = "traffic: 10%, promote_after: 5m";
    host.compose("app", &file("v1", 200, canary), "up -d --wait")
        .succeeds();
    let client = Client::start(&host);
    host.compose(
        "app",
        &file("v2", 500, canary),
        "up -d --wait --wait-timeout 90",
    )
    .fails_with(1)
    .says("the canary's error rate is above 1% (new version: ")
    .says("100% errors");
    let seen = client.stop();
    assert!(seen.iter().all(|(_, it)| it == "500 v2"), "{seen:?}");
    let duration = seen[seen.len() - 1].0 - seen[0].0;
    let _ = writeln!(
        std::io::stdout(),
        "{} requests saw v2, in {duration:?}",
        seen.len()
    );
    assert_eq!(answers(&host, 80, ""), "40 × 200 v1");

    let canary = "traffic: [0%, 25%], max_error_rate: 20%, header: 'X-Canary: yes', cookie: a=b";
    host.compose("app", &file("v3", 200, canary), "up -d")
        .succeeds()
        .says("gets 0% of the requests")
        .says("raises its share to 25%");
    let expect = |host: &Host, port: u16, header: &'static str, expected: &str| {
        eventually(expected, || match answers(host, port, header) {
            seen if seen == expected => Ok(()),
            seen => Err(seen),
        });
    };
    expect(&host, 80, "X-Canary: yes\r\n", "40 × 200 v3");
    assert_eq!(answers(&host, 80, "Cookie: c=d; a=b\r\n"), "40 × 200 v3");
    assert_eq!(answers(&host, 80, ""), "40 × 200 v1");
    host.wharfie("-p app rollout promote").succeeds();
    expect(&host, 80, "", "30 × 200 v1, 10 × 200 v3");
    assert_eq!(answers(&host, 8080, ""), "40 × 200 v1");

    host.kill_agent();
    let client = Client::start(&host);
    host.start_agent();
    let canary = format!("{canary}, promote_after: 1s");
    host.compose(
        "app",
        &file("v3", 200, &canary),
        "up -d --wait --wait-timeout 90",
    )
    .succeeds();
    let seen = client.stop();
    assert!(seen.iter().all(|(_, it)| it == "200 v3"), "{seen:?}");
    assert_eq!(answers(&host, 8080, ""), "40 × 200 v3");
    host.wharfie("-p app rollout history")
        .says("failed: web: the canary's error rate")
        .says("web was promoted automatically at 25% of the requests (new version: ");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_canary_that_drops_connections_is_found_although_no_client_notices() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    manager.import("nginx", "nginx", &[]);
    let canary = "traffic: 10%, promote_after: 5m";
    manager
        .compose("app", &file("v1", 200, canary), "up -d --wait")
        .succeeds();
    eventually("the worker serves the domain", || {
        let seen = answers(worker, 80, "");
        (seen == "40 × 200 v1").then_some(()).ok_or(seen)
    });
    let client = Client::start(worker);
    manager
        .compose(
            "app",
            &file("v2", 444, canary),
            "up -d --wait --wait-timeout 90",
        )
        .fails_with(1)
        .says("100% errors");
    assert_eq!(client.stop(), []);

    let stats = manager.wharfie("-p app stats --routes --no-stream --format json");
    let row: serde_json::Value = serde_json::from_str(&stats.succeeds().stdout).unwrap();
    assert_eq!([&row["Route"], &row["Service"]], ["app.test", "web"]);
    assert!(row["Requests"].as_str().unwrap().parse::<u64>().unwrap() > 40);
    manager.wharfie("-p app down -t0").succeeds();
    for host in [manager, worker] {
        host.leaves_nothing();
    }
}
