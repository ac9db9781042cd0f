//! `rebalance` spreads replicas over a node that has become available, without losing a request.

use crate::support::Host;
use crate::support::cluster::{Cluster, secs};
use crate::support::load::{GRACEFUL_SERVER, Load};

fn stack() -> String {
    let server = GRACEFUL_SERVER.replace('\n', "\n        ");
    format!(
        "services:
  web:
    image: python
    command:
      - python3
      - -c
      - |
        {server}
    ports: ['8080:80']
    healthcheck: {{test: wget -qO /dev/null http://127.0.0.1/, interval: 5s, start_interval: 500ms, start_period: 120s}}
    deploy: {{replicas: 2}}
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: [/data]
    deploy: {{replicas: 2}}
"
    )
}

/// Returns the nodes of a service's running containers.
fn nodes(host: &Host, service: &str) -> Vec<String> {
    let line = format!("-p app ps --status running --format {{{{.Node}}}} {service}");
    let shown = host.wharfie(&line).succeeds().stdout;
    let mut nodes: Vec<String> = shown.lines().map(str::to_owned).collect();
    nodes.sort();
    nodes
}

#[test]
fn replicas_spread_again_without_losing_a_request() {
    let cluster = Cluster::of(1, 1);
    for index in 0..cluster.count() {
        cluster.host(index).import("python", "python", &[]);
    }
    let host = cluster.host(0);
    let set = |availability: &str| {
        host.wharfie(&format!("node update --availability {availability} node1"))
            .succeeds();
    };
    let spreads = |expected: [&str; 2]| {
        cluster.within(secs(120), "web has its nodes", || {
            let found = nodes(host, "web");
            (found == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    };
    set("pause");
    host.compose("app", &stack(), "up -d --wait").succeeds();
    set("active");
    let mut load = Load::new();
    for index in 0..cluster.count() {
        let address = format!("{}:8080", cluster.address(index));
        let ask = format!("curl -sf --max-time 5 -o /dev/null http://{address}");
        cluster.within(secs(60), "the port is published", || {
            let ran = cluster.switch().shell(&ask);
            (ran.code == 0).then_some(()).ok_or(ran.to_string())
        });
        load.ask(cluster.switch(), &address, 2);
    }

    let planned = "app-web-2 from node0 to node1";
    // The first deployment ends a moment after `up` has returned.
    cluster.within(secs(60), "the move is planned", || {
        let ran = host.wharfie("rebalance --dry-run").succeeds().to_string();
        ran.contains(planned).then_some(()).ok_or(ran)
    });
    assert_eq!(nodes(host, "web"), ["node0"; 2]);
    host.wharfie("rebalance app/wev").fails_with(1).says("web");
    host.wharfie("rebalance")
        .succeeds()
        .says(&format!("Moved {planned}"))
        .says("app-db-2 stays on node0: it has anonymous volumes there");
    spreads(["node0", "node1"]);
    assert_eq!(nodes(host, "db"), ["node0"; 2]);

    host.wharfie("node drain --wait node1").succeeds();
    host.wharfie("cluster update --rebalance-after 2s")
        .succeeds();
    set("active");
    spreads(["node0", "node1"]);

    let result = load.stop();
    assert!(result.requests > 0);
    assert_eq!(result.lost, Vec::<String>::new());
    host.wharfie("-p app down -v -t0").succeeds();
}
