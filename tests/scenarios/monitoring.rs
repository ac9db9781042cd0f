//! Tests a node's metrics, history, events and webhooks, including across a restart.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use crate::support::{Host, PATIENCE, eventually};

/// Returns the value of a series from the API socket.
pub(crate) fn metric(host: &Host, series: &str) -> Result<f64, String> {
    let socket = host.path("run/wharfie.sock");
    let ask = format!(
        "curl -sf --unix-socket {} http://node/metrics",
        socket.display()
    );
    value_of(&host.shell(&ask).succeeds().stdout, series)
}

fn value_of(page: &str, series: &str) -> Result<f64, String> {
    let line = page.lines().find_map(|line| line.strip_prefix(series));
    let value = line.and_then(|rest| rest.trim().parse().ok());
    value.ok_or_else(|| format!("{series} is missing:\n{page}"))
}

const SETTINGS: &str = "
metrics-addr: 0.0.0.0:9323
metrics-allow: [127.0.0.0/8]
webhooks:
  - url: http://127.0.0.1:8099/hook
    filters: [event=start, event=die]
    secret-file: secret
";

const STACK: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    # Busy enough to be seen.
    command: sh -c 'nslookup web; i=0; while :; do i=$$((i+1)); [ $$((i % 10000)) = 0 ] && sleep 0.1; done'
    healthcheck: {test: 'true', interval: 1s}
    mem_limit: 64m
    volumes: ['data:/data']
volumes: {data: {}}
";

/// Responds to webhooks, and forwards them as strings.
pub(crate) fn receive(listener: TcpListener) -> Receiver<String> {
    let (request_tx, request_rx) = channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let request = read_request(stream).unwrap_or_default();
            if request_tx.send(request).is_err() {
                return;
            }
        }
    });
    request_rx
}

fn read_request(mut stream: TcpStream) -> std::io::Result<String> {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    loop {
        let count = stream.read(&mut buffer)?;
        text.push_str(&String::from_utf8_lossy(&buffer[..count]));
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let mut lengths = head
            .lines()
            .filter_map(|line| line.strip_prefix("content-length: "));
        let length = lengths.next().and_then(|length| length.parse().ok());
        if count == 0 || length.is_none_or(|length: usize| body.len() >= length) {
            stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
            return Ok(text);
        }
    }
}

#[test]
fn a_node_reports_current_and_historical_container_state() {
    let mut host = Host::bare();
    host.shell("ip addr add 192.0.2.53/32 dev lo").succeeds();
    fs::write(host.path("secret"), "whsec_c2VjcmV0").unwrap();
    fs::write(host.path("agent.yaml"), SETTINGS).unwrap();
    let settings = host.path("agent.yaml").display().to_string();
    host.options = vec!["--config-file".to_owned(), settings];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    host.compose("app", STACK, "up -d --wait").succeeds();

    // A receiver that starts late gets everything.
    let requests = receive(host.tcp_listener("127.0.0.1:8099"));
    let request = requests.recv_timeout(PATIENCE).unwrap();
    assert!(request.contains(r#""Action":"start""#), "{request}");
    assert!(request.contains("webhook-signature: v1,"), "{request}");

    // Metrics are served on the port to allowed clients.
    let labels = r#"{container="app-web-1",stack="app",service="web"}"#;
    let page = eventually("the container is measured", || {
        let page = host.get("http://127.0.0.1:9323/metrics")?;
        let cpu = value_of(
            &page,
            &format!("wharfie_container_cpu_seconds_total{labels}"),
        )?;
        (cpu > 0.0).then_some(page).ok_or_else(|| cpu.to_string())
    });
    let check = |series: &str, expected: f64| assert_eq!(value_of(&page, series), Ok(expected));
    check(&format!("wharfie_container_running{labels}"), 1.0);
    check(&format!("wharfie_container_healthy{labels}"), 1.0);
    let limit = format!("wharfie_container_memory_limit_bytes{labels}");
    check(&limit, f64::from(64 << 20));
    check(
        r#"wharfie_service_replicas_running{stack="app",service="web"}"#,
        1.0,
    );
    check("wharfie_raft_leader", 1.0);
    eventually("the container has asked for a name", || {
        let page = host.get("http://127.0.0.1:9323/metrics")?;
        let asked = value_of(&page, r#"wharfie_dns_queries_total{result="own"}"#)?;
        (asked > 0.0).then_some(()).ok_or_else(|| asked.to_string())
    });
    let sent = format!("wharfie_container_network_sent_bytes_total{labels}");
    assert!(value_of(&page, &sent).is_ok());
    let refused = host.shell("curl -s http://192.0.2.53:9323/metrics");
    refused.says("not allowed by the metrics-allow setting");
    let wants = "-H 'Accept: application/openmetrics-text'";
    let page = host.shell(&format!("curl -s {wants} http://127.0.0.1:9323/metrics"));
    assert!(page.stdout.ends_with("# EOF\n"), "{page}");
    eventually("the volume is counted", || {
        metric(&host, r#"wharfie_volume_size_bytes{volume="app_data"}"#)
    });

    // History and events outlive the node's process.
    let history = |host: &Host| {
        eventually("there is a history", || {
            match host.wharfie("-p app stats --since 10m web") {
                ran if ran.code == 0 => Ok(ran.says("app-web-1").stdout),
                ran => Err(ran.to_string()),
            }
        })
    };
    history(&host);
    let events = "-p app events --json --until 0s --since";
    let told = host.wharfie(&format!("{events} 10m")).succeeds().stdout;
    let last: serde_json::Value = serde_json::from_str(told.lines().last().unwrap()).unwrap();
    let position = last["position"].as_str().unwrap();
    // Events are on disk after a second.
    thread::sleep(std::time::Duration::from_secs(2));
    host.kill_agent();
    host.start_agent();
    history(&host);
    host.wharfie("-p app stop -t 0").succeeds();
    let request = requests.recv_timeout(PATIENCE).unwrap();
    assert!(request.contains(r#""Action":"die""#), "{request}");
    let all = host.wharfie(&format!("{events} 10m")).succeeds();
    all.says(r#""action":"create""#).says(r#""action":"die""#);
    let later = host.wharfie(&format!("{events} {position}")).succeeds();
    later
        .says(r#""action":"die""#)
        .never_says(r#""action":"start""#);
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}
