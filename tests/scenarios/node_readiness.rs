//! Checks what a load balancer in front of the cluster learns from the nodes' readiness URLs.

use std::time::Instant;

use crate::host_shutdown::stop_unit;
use crate::support::cluster::{Cluster, secs};
use crate::support::eventually;

const STACK: &str = "
services:
  edge:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir -p /www; echo page >/www/index.html; exec httpd -f -h /www'
    ports: [{published: 8080, target: 80, mode: host}]
    deploy: {mode: global}
";
const DELAY_SECONDS: u64 = 4;
const READY: &str = "ready\n200";
const NOT_READY: &str = "not ready\n503";
const PAGE: &str = "page\n200";

/// Returns the body and the status of a response from a node.
fn get(cluster: &Cluster, node: usize, port_and_path: &str) -> String {
    let url = format!("http://{}:{port_and_path}", cluster.address(node));
    let arguments = ["-sm", "10", "-w", "%{http_code}", url.as_str()];
    cluster.switch().run("curl", &arguments).stdout
}

#[track_caller]
fn wait_for(cluster: &Cluster, node: usize, port_and_path: &str, expected: &str) {
    eventually(expected, || match get(cluster, node, port_and_path) {
        answer if answer == expected => Ok(()),
        answer => Err(answer),
    });
}

/// Checks that an action turns a node red, and closes its port no sooner than the delay allows.
#[track_caller]
fn check_warns_first(cluster: &Cluster, node: usize, action: impl FnOnce() + Send) {
    wait_for(cluster, node, "9324/readyz", READY);
    wait_for(cluster, node, "8080/", PAGE);
    let started_at = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(action);
        wait_for(cluster, node, "9324/readyz", NOT_READY);
        wait_for(cluster, node, "8080/", "000");
        assert!(started_at.elapsed() >= secs(DELAY_SECONDS));
    });
}

#[test]
fn a_node_is_not_ready_before_a_drain_or_a_shutdown_but_stays_ready_without_a_quorum() {
    let mut cluster = Cluster::hosts(2);
    for node in 0..2 {
        let host = cluster.host_mut(node);
        let file = host.path("agent.yaml");
        let settings = format!("readiness: {{address: ':9324', delay: {DELAY_SECONDS}s}}");
        std::fs::write(&file, settings).unwrap();
        host.options
            .push(format!("--config-file={}", file.display()));
        host.start_agent();
        host.import("busybox", "busybox:1.35", &[]);
        wait_for(&cluster, node, "9324/readyz", READY);
    }
    assert_eq!(get(&cluster, 0, "9324/metrics"), "not found\n404");
    cluster.found(1);
    let manager = cluster.host(0);
    manager.compose("app", STACK, "up -d --wait").succeeds();

    check_warns_first(&cluster, 1, || {
        manager.wharfie("node drain node1").succeeds();
    });
    assert_eq!(get(&cluster, 0, "9324/readyz"), READY);
    manager
        .wharfie("node update --availability active node1")
        .succeeds();
    wait_for(&cluster, 1, "9324/readyz", READY);
    wait_for(&cluster, 1, "8080/", PAGE);

    cluster.kill(0);
    eventually("the worker has given up on the manager", || {
        assert_eq!(get(&cluster, 1, "9324/readyz"), READY);
        let log = cluster.host(1).agent_log();
        log.contains("no manager is responding")
            .then_some(())
            .ok_or(log)
    });
    cluster.kill(1);
    cluster.start(1);
    wait_for(&cluster, 1, "9324/readyz", READY);

    cluster.start(0);
    cluster.wait_until_ready();
    let worker = cluster.host(1);
    check_warns_first(&cluster, 1, || drop(stop_unit(worker, "stopping")));
}
