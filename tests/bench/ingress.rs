//! Benchmarks the HTTP ingress against nginx: `cargo bench --profile dist --bench ingress`.
//!
//! ```text
//! wrk ─┬─► wharfie-ingress ─┬─► one nginx that responds with 100 bytes
//!      └─► nginx as proxy ──┘
//! ```
//!
//! All processes share this machine's CPUs, and the proxies take turns. Clients and proxies use
//! keep-alive connections. Both proxies write an access log. The benchmark prints medians of
//! requests per second and of the proxy's CPU time for them, and how `POST` compares with `GET`.
//! A ratio is the median of the ratios within each round, because the machine's speed drifts.
//!
//! Needs `wrk` and `openssl`; nginx comes from the examples' images. `RUNS=n` sets how often each
//! is measured (5), `CLIENTS=n` the connections (32), `SECONDS=n` the length of a run (5).

#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[path = "../support.rs"]
mod support;

#[allow(dead_code, reason = "the other benchmarks need all of it")]
mod dockerd;

use std::fs;

use dockerd::installed;
use support::{Host, eventually};

const STACK: &str = r#"
services:
  upstream:
    image: nginx
    configs: [{source: upstream, target: /etc/nginx/conf.d/default.conf}]
    networks: {default: {ipv4_address: 10.99.0.10}}
    x-wharfie:
      ingress:
        - {host: plain.test, port: 80}
        - {host: tls.test, port: 80, tls: {certificate: cert, key: key}}
  proxy:
    image: nginx
    network_mode: host
    configs: [{source: proxy, target: /etc/nginx/conf.d/default.conf}]
    secrets: [cert, key]
configs:
  upstream:
    content: |
      server {
        listen 80;
        access_log off;
        keepalive_requests 100000000;
        location / { return 200 "TEXT"; }
      }
  proxy:
    content: |
      upstream app { server 10.99.0.10:80; keepalive 64; keepalive_requests 100000000; }
      server {
        listen 8080;
        listen 8443 ssl;
        ssl_certificate /run/secrets/cert;
        ssl_certificate_key /run/secrets/key;
        access_log /tmp/access.log combined;
        keepalive_requests 100000000;
        location / {
          proxy_pass http://app;
          proxy_http_version 1.1;
          proxy_set_header Connection "";
          proxy_set_header Host $$host;
          proxy_set_header X-Forwarded-For $$remote_addr;
          proxy_set_header X-Forwarded-Proto $$scheme;
        }
      }
secrets: {cert: {file: cert.pem}, key: {file: key.pem}}
networks: {default: {ipam: {config: [{subnet: 10.99.0.0/24}]}}}
"#;

/// Clock ticks per second in `/proc` (proc_pid_stat(5)); 100 on all common platforms.
const TICKS: f64 = 100.0;

fn main() {
    if !installed("wrk") || !installed("openssl") {
        println!("install wrk and openssl first");
        return;
    }
    let runs: usize = variable("RUNS", "5").parse().expect("a number");
    let host = Host::new();
    host.import(
        "nginx",
        "nginx",
        &["--change", r#"CMD ["nginx","-g","daemon off;"]"#],
    );
    let file = host.project("bench", &STACK.replace("TEXT", &"x".repeat(100)));
    let directory = file.parent().unwrap().display().to_string();
    // wrk asks for the certificate by the name in the address.
    host.shell(&format!(
        "cd {directory} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
         -subj /CN=tls.test -addext subjectAltName=DNS:tls.test -keyout key.pem -out cert.pem 2>&1 \
         && echo '127.0.0.1 localhost plain.test tls.test' > hosts && mount --bind hosts /etc/hosts"
    ))
    .succeeds();
    let file = file.to_str().unwrap();
    host.wharfie_with(&["-f", file, "up", "-d", "--wait"])
        .succeeds();
    for address in ["http://plain.test", "http://plain.test:8080"] {
        eventually(address, || host.get(address));
    }
    let proxy = host.inspect("bench-proxy-1")["State"]["Pid"]
        .as_u64()
        .unwrap();
    let ingress = host.shell("pgrep -f '^wharfie-ingress' --ns $$ --nslist mnt");
    let ingress = ingress.succeeds().stdout.trim().parse().unwrap();

    let title = "requests a second (proxy's processor time for each)";
    println!("median of {runs} runs, {title}\n");
    let script = format!("{directory}/post.lua");
    fs::write(&script, "wrk.method = 'POST'; wrk.body = '{}'").unwrap();
    let post = format!("-s {script}");
    for (name, own, other) in [
        ("HTTP/1.1", "http://plain.test", "http://plain.test:8080"),
        ("HTTPS", "https://tls.test", "https://tls.test:8443"),
    ] {
        let contenders = [
            (own.to_owned(), ingress),
            (other.to_owned(), proxy),
            (format!("{post} {own}"), ingress),
            (format!("{post} {other}"), proxy),
        ];
        let mut results = [const { Vec::new() }; 4];
        for _ in 0..runs {
            for ((target, pid), results) in contenders.iter().zip(&mut results) {
                results.push(measure(&host, target, *pid));
            }
        }
        let [own_get, other_get, own_post, other_post] = &results;
        compare(name, ("GET", own_get), ("nginx", other_get));
        compare(name, ("POST", own_post), ("nginx", other_post));
        compare(name, ("POST", own_post), ("GET", own_get));
    }
    host.wharfie_with(&["-f", file, "down", "-t", "0"])
        .succeeds();
}

#[derive(Clone, Copy)]
struct Measured {
    /// Requests per second.
    rate: f64,
    /// Microseconds of CPU time per request.
    cost: f64,
}

/// Prints a figure of the ingress next to another one.
fn compare(protocol: &str, (method, own): (&str, &[Measured]), (name, other): (&str, &[Measured])) {
    let rounds = || own.iter().zip(other);
    println!(
        "{protocol:<9} {method:<4} {:>7.0} ({:.0} µs)   {name:<5} {:>7.0} ({:.0} µs)   ratio {:.2}, by processor time {:.2}",
        median(own.iter().map(|run| run.rate)),
        median(own.iter().map(|run| run.cost)),
        median(other.iter().map(|run| run.rate)),
        median(other.iter().map(|run| run.cost)),
        median(rounds().map(|(own, other)| own.rate / other.rate)),
        median(rounds().map(|(own, other)| other.cost / own.cost)),
    );
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// `target` is wrk's options for the request, and the URL without its path.
fn measure(host: &Host, target: &str, proxy: u64) -> Measured {
    let (clients, seconds) = (variable("CLIENTS", "32"), variable("SECONDS", "5"));
    let before = processor_seconds(proxy);
    let ran = host.shell(&format!("wrk -t2 -c{clients} -d{seconds}s {target}/"));
    let used = processor_seconds(proxy) - before;
    let text = ran.succeeds().stdout;
    assert!(
        !text.contains("Non-2xx") && !text.contains("Socket errors"),
        "{text}"
    );
    // `  123456 requests in 5.00s, 20.11MB read`, `Requests/sec:  24691.20`
    let number = |name: &str, word: usize| -> f64 {
        let line = text.lines().find(|line| line.contains(name));
        let word = line.and_then(|line| line.split_whitespace().nth(word));
        word.and_then(|word| word.parse().ok()).expect(&text)
    };
    Measured {
        rate: number("Requests/sec:", 1),
        cost: used * 1_000_000.0 / number("requests in", 0),
    }
}

/// Returns the CPU time of a process and its children, in seconds.
fn processor_seconds(pid: u64) -> f64 {
    let read = |path: String| fs::read_to_string(path).unwrap_or_default();
    let stat = read(format!("/proc/{pid}/stat"));
    // The name in parentheses may contain anything. Field 14 is user time, and field 15 is system
    // time.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let ticks = fields.split(' ').skip(11).take(2);
    let ticks: f64 = ticks.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();
    let children = read(format!("/proc/{pid}/task/{pid}/children"));
    let children = children
        .split_whitespace()
        .filter_map(|pid| pid.parse().ok());
    ticks / TICKS + children.map(processor_seconds).sum::<f64>()
}

fn variable(name: &str, default: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| default.to_owned())
}
