//! Measures what clients see of a dead host, a bad version and a sleeping service:
//! `cargo xtask bench traffic [GROUP...]`.
//!
//! Clients open a connection every 5 ms, whatever has become of the earlier ones. Each time is the median of
//! three runs.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

mod results;
#[path = "../support.rs"]
mod support;

use std::thread;
use std::time::Instant;

use results::{Results, time};
use support::cluster::{Cluster, secs};
use support::requests::{Requests, request};
use support::{Host, eventually};

const RUNS: usize = 3;
const REQUESTS_PER_SECOND: u32 = 200;

type Group = fn(&mut Results);

/// Each group with the number of its runs.
const GROUPS: [(&str, Group, usize); 4] = [
    ("failover", failover, RUNS),
    ("canary", canary, RUNS),
    ("wake", wake, RUNS),
    ("alarms", alarms, 1),
];

fn visit(pid: u64, address: &str) -> Requests {
    Requests::start(pid, address, "web.localhost", REQUESTS_PER_SECOND)
}

/// Answers with this status after 50 ms, so that some requests are always in flight.
fn server(status: u16) -> String {
    format!(
        r#"    image: python
    init: true
    expose: [80]
    command:
      - python3
      - -c
      - |
        import asyncio
        async def answer(reader, writer):
            await reader.readuntil(b'\r\n\r\n')
            await asyncio.sleep(0.05)
            writer.write(b'HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n')
            writer.close()
        async def main():
            await (await asyncio.start_server(answer, port=80)).serve_forever()
        asyncio.run(main())
"#
    )
}

fn main() {
    let words = Vec::from_iter(std::env::args().skip(1).filter(|it| !it.starts_with('-')));
    let names = GROUPS.map(|(name, ..)| name);
    let are_known = words.iter().all(|word| names.contains(&word.as_str()));
    assert!(are_known, "the groups are {names:?}");
    let mut results = Results::default();
    for (name, group, runs) in GROUPS {
        if words.is_empty() || words.iter().any(|it| it == name) {
            (0..runs).for_each(|_| group(&mut results));
            results.print();
        }
    }
}

/// Measures one way at a time. Three times the requests would saturate two cores, and delay the nodes.
fn failover(results: &mut Results) {
    for way in ["ingress", "published port", "virtual IP"] {
        lose_worker(results, way);
    }
}

/// One of three workers loses power. Clients enter through the manager, which has no replica.
fn lose_worker(results: &mut Results, way: &str) {
    let mut cluster = Cluster::of(1, 3);
    cluster.host(0).import("python", "python", &[]);
    let file = format!(
        "services:
  web:
{}    ports: ['8080:80']
    deploy: {{replicas: 3, placement: {{constraints: [node.role == worker]}}}}
    x-wharfie: {{ingress: web.localhost}}
  client:
    image: busybox:1.35
    init: true
    command: sleep 9999
    deploy: {{placement: {{constraints: [node.role == manager]}}}}",
        server(200)
    );
    let manager = cluster.host(0);
    manager.compose("app", &file, "up -d --wait").succeeds();
    let resolve = "nslookup -type=a web | awk '/^Name/ {n = 1} n && /^Address/ {printf $2; exit}'";
    let service = manager.exec("app", "client", resolve).succeeds().stdout + ":80";
    let (outside, inside) = (cluster.switch().pid(), cluster.pid_of(0, "app-client-1"));
    let (pid, address) = match way {
        "ingress" => (outside, "10.77.0.1:80"),
        "published port" => (outside, "10.77.0.1:8080"),
        _ => (inside.unwrap(), service.as_str()),
    };
    thread::sleep(secs(2));
    let clients = visit(pid, address);
    thread::sleep(secs(2));
    // To the others, this is a power failure. Killing the host now would keep their shared kernel busy.
    cluster.unplug(3);
    thread::sleep(secs(3));
    cluster.power_off(3);
    let outcomes = clients.stop();
    let failed = outcomes.iter().filter(|it| !it.is_success()).count();
    let longest = outcomes.iter().map(|it| it.duration).max().unwrap();
    results.add(&format!("{way}: failed requests"), "wharfie", failed as f64);
    results.add(
        &format!("{way}: longest wait, s"),
        "wharfie",
        longest.as_secs_f64(),
    );
}

/// The new version answers only with errors.
fn canary(results: &mut Results) {
    let host = Host::new();
    host.import("python", "python", &[]);
    let up = |status| {
        let canary = "{replicas: 1, traffic: 10%, promote_after: 5m, max_error_rate: 1%}";
        let settings = format!("{{ingress: web.localhost, canary: {canary}}}");
        let file = format!(
            "services:\n  web:\n{}    deploy: {{replicas: 3}}\n    x-wharfie: {settings}",
            server(status)
        );
        host.compose("app", &file, "up -d --wait")
    };
    up(200).succeeds();
    thread::sleep(secs(2));
    let clients = visit(host.pid(), "127.0.0.1:80");
    up(500).fails_with(1);
    let ended_at = Instant::now();
    let mut failed = clients.stop();
    failed.retain(|it| !it.is_success());
    let seconds = (ended_at - failed[0].sent_at).as_secs_f64();
    results.add(
        "requests that see a bad canary",
        "wharfie",
        failed.len() as f64,
    );
    results.add(
        "from its first request to the end of `up`, s",
        "wharfie",
        seconds,
    );
    host.wharfie("-p app down -t0").succeeds();
}

/// Compares the first answer of a sleeping nginx with a new container's first answer.
fn wake(results: &mut Results) {
    let host = Host::new();
    let command = r#"CMD ["nginx","-g","daemon off;"]"#;
    host.import("nginx", "nginx", &["--change", command]);
    let file = "services: {web: {image: nginx, expose: [80], x-wharfie: {ingress: web.localhost,
        autoscale: {min: 0, max: 1, scale_down_after: 2s}}}}";
    host.compose("app", file, "up -d --wait").succeeds();
    eventually("the service sleeps", || {
        let running = host.wharfie("-p app ps -q").stdout;
        running.is_empty().then_some(()).ok_or(running)
    });
    thread::sleep(secs(1));
    let ask = |port: u16| {
        host.inside(move || request(([127, 0, 0, 1], port).into(), "Host: web.localhost\r\n"))
    };
    let row = "first answer of nginx, ms";
    results.add(
        row,
        "wharfie",
        1000.0 * time(|| assert!(ask(80).is_success())),
    );
    thread::sleep(secs(1));
    let run = time(|| {
        (host.wharfie("container run -d --name new -p 8080:80 nginx")).succeeds();
        assert!((0..100_000).any(|_| ask(8080).is_success()));
    });
    results.add(row, "container run", 1000.0 * run);
    host.wharfie("container rm -f new").succeeds();
    host.wharfie("-p app down -t0").succeeds();
}

/// Updates ten services ten times each. Every version fails one request in 200.
fn alarms(results: &mut Results) {
    let host = &Host::new();
    host.import("nginx", "nginx", &[]);
    let update_often = |number: usize| {
        let (name, domain) = (format!("app{number}"), format!("app{number}.localhost"));
        let up = |version: usize| {
            let file = format!(
                r#"services:
  web:
    image: nginx
    command: nginx -g 'daemon off;'
    environment: {{VERSION: {version}}}
    configs: [{{source: site, target: /etc/nginx/conf.d/default.conf}}]
    deploy: {{replicas: 2}}
    x-wharfie:
      ingress: [{{host: {domain}, port: 80}}]
      canary: {{traffic: 10%, promote_after: 15s, max_error_rate: 1%}}
configs:
  site:
    content: |
      split_clients $$request_id $$fails {{ 0.5% 1; * 0; }}
      server {{ access_log off; if ($$fails) {{ return 500; }} return 200; }}"#
            );
            host.compose(&name, &file, "up -d --wait")
        };
        up(0).succeeds();
        let clients = Requests::start(host.pid(), "127.0.0.1:80", &domain, REQUESTS_PER_SECOND);
        let failed = (1..=10).map(up).filter(|ran| ran.code != 0);
        let alarms = failed.inspect(|ran| println!("{ran}")).count();
        let outcomes = clients.stop();
        host.wharfie(&format!("-p {name} down -t0")).succeeds();
        let errors = outcomes.iter().filter(|it| !it.is_success()).count();
        [alarms, errors, outcomes.len()].map(|it| it as f64)
    };
    let counts = thread::scope(|scope| {
        let threads = Vec::from_iter((0..10).map(|it| scope.spawn(move || update_often(it))));
        Vec::from_iter(threads.into_iter().map(|it| it.join().unwrap()))
    });
    let [alarms, errors, requests] =
        [0, 1, 2].map(|it| counts.iter().map(|row| row[it]).sum::<f64>());
    results.add("failed updates of 100", "wharfie", alarms);
    results.add("failed requests, %", "wharfie", 100.0 * errors / requests);
}
