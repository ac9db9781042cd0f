//! New connections wait while wharfie replaces the last container of a service.

use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::load::{GRACEFUL_SERVER, Load};
use crate::support::{Host, eventually};

/// `web` has a volume, so its old container stops first. It takes a moment to listen.
fn file(release: u32, more: &str) -> String {
    let program = format!("import time; time.sleep(0.3)\n{GRACEFUL_SERVER}");
    format!(
        "services:
  client: {{image: 'busybox:1.35', init: true, command: sleep 1000000}}
  web:
    image: python
    command: [python3, -c, {program:?}]
    environment: {{RELEASE: '{release}'}}
    ports: ['8080:80']
    volumes: ['uploads:/uploads']
    {more}
volumes: {{uploads: }}
"
    )
}

/// Returns the address to which the client resolves `web`, with the port.
fn service_address(host: &Host) -> String {
    let answer = host
        .exec("shop", "client", "nslookup -type=a web.")
        .succeeds()
        .stdout;
    let address = answer
        .lines()
        .find_map(|line| line.strip_prefix("Address: "));
    format!("{}:80", address.unwrap())
}

fn wait_until_serving(host: &Host) {
    eventually("web to answer", || {
        let ran = host.run(
            "curl",
            &["--silent", "--max-time", "3", "http://127.0.0.1:8080/"],
        );
        (!ran.stdout.is_empty())
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
}

#[test]
fn no_connection_is_refused_during_an_update_a_restart_or_a_move() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.import("python", "python", &[]);
    let named = "container_name: web\n    x-wharfie: {drain_timeout: 200ms}";
    host.compose("shop", &file(1, named), "up -d --wait")
        .succeeds();
    wait_until_serving(host);
    let client = (0..2).find_map(|node| cluster.pid_of(node, "shop-client-1"));
    let mut load = Load::new();
    // One client each, which opens a connection for every request.
    load.ask(host, "127.0.0.1:8080", 1);
    load.ask(cluster.switch(), &format!("{}:8080", cluster.address(1)), 1);
    load.ask_from(client.unwrap(), &service_address(host), 1);

    let plan = host.compose("shop", &file(2, named), "plan").succeeds();
    assert!(plan.stdout.contains("while clients wait"), "{plan}");
    let update = host
        .compose("shop", &file(2, named), "up -d --wait")
        .succeeds();
    assert!(
        update.stderr.contains("cannot run without node0 (web)"),
        "{update}"
    );
    host.wharfie("-p shop restart web").succeeds();
    host.wharfie("volume move shop_uploads node1").succeeds();
    wait_until_serving(host);

    let result = load.stop();
    assert_eq!(result.lost.len() - result.crossed, 0, "{:?}", result.lost);
    assert!(
        result.slowest >= Duration::from_millis(300),
        "{:?}",
        result.slowest
    );
    let history = host.wharfie("-p shop rollout history").succeeds();
    assert!(
        history.stdout.contains("new connections waited up to"),
        "{history}"
    );
    host.wharfie("-p shop down -v -t0").succeeds();
    host.leaves_nothing();
    cluster.host(1).leaves_nothing();
}

#[test]
fn the_wait_ends_at_its_timeout_and_does_not_begin_with_a_stop() {
    let host = Host::new();
    host.import("python", "python", &[]);
    // curl exits with 7 if it is refused, and with 28 at its own timeout.
    let connect = || {
        host.run(
            "curl",
            &["--silent", "--max-time", "20", "http://127.0.0.1:8080/"],
        )
    };
    host.compose("shop", &file(1, ""), "up -d --wait")
        .succeeds();
    host.wharfie("-p shop stop web").succeeds();
    assert_eq!(connect().code, 7);
    host.wharfie("-p shop start web").succeeds();
    wait_until_serving(&host);

    let silent = file(2, "x-wharfie: {queue_timeout: 2s}").replace("sleep(0.3)", "sleep(1000)");
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:8080", 1);
    host.compose("shop", &silent, "up -d").succeeds();
    assert_eq!(connect().code, 7);
    assert_eq!(load.stop().hung, 0);
    host.wharfie("-p shop down -v -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_failed_successor_refuses_the_connections_that_wait_for_a_containers_own_address() {
    let host = Host::new();
    let file = |command: &str| {
        format!(
            "services:
  client: {{image: 'busybox:1.35', init: true, command: sleep 1000000}}
  web: {{image: 'busybox:1.35', init: true, container_name: web, command: {command}}}
"
        )
    };
    let serving = file("httpd -f -p 80");
    host.compose("shop", &serving, "up -d --wait").succeeds();
    let client = host.inspect("shop-client-1")["State"]["Pid"].as_u64();
    let mut load = Load::new();
    load.ask_from(client.unwrap(), &service_address(&host), 1);
    let failing = file("sh -c 'sleep 2; exit 1'");
    assert_eq!(host.compose("shop", &failing, "up -d --wait").code, 1);
    let is_refused = |line: &&String| line.contains("refused");
    let mut lost = Vec::new();
    eventually("the waiting connection to be refused", || {
        lost.extend(load.take().lost);
        (lost.iter().find(is_refused).map(drop)).ok_or_else(|| format!("{lost:?}"))
    });
    host.wharfie("-p shop down -t0").succeeds();
    load.stop();
    host.leaves_nothing();
}

#[test]
fn a_port_that_the_new_version_has_dropped_does_not_cost_the_others_their_clients() {
    let host = Host::new();
    let file = |first: &str| {
        format!(
            "services:
  web:
    image: busybox:1.35
    init: true
    container_name: web
    command: sh -c '{first}; exec httpd -f -p 80'
    ports: ['8080:80', '8081:81']
    x-wharfie: {{queue_timeout: 14s}}
"
        )
    };
    host.compose("shop", &file("httpd -p 81"), "up -d --wait")
        .succeeds();
    wait_until_serving(&host);
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:8080", 1);
    host.compose("shop", &file("true"), "up -d --wait")
        .succeeds();
    assert_eq!(load.stop().lost, Vec::<String>::new());
    host.wharfie("-p shop down -t0").succeeds();
}

/// The client repeats its SYN. If the first one waited on the old container's node, a move would answer the two separately.
#[test]
fn a_connection_through_a_node_that_lags_behind_still_reaches_the_old_container() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let file = "services:
  web: {image: 'busybox:1.35', init: true, command: httpd -f -p 80, ports: ['8080:80'], volumes: ['uploads:/uploads']}
volumes: {uploads: }
";
    host.compose("shop", file, "up -d --wait").succeeds();
    let curl = format!("curl -s --max-time 2 http://{}:8080/", cluster.address(1));
    eventually("web to answer through the other node", || {
        let ran = cluster.switch().shell(&curl);
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    cluster.freeze(1);
    std::thread::scope(|scope| {
        scope.spawn(|| host.wharfie("-p shop restart web").succeeds());
        let queue = "/proc/net/netfilter/nfnetlink_queue";
        eventually("the first node to have a queue", || {
            let ran = host.run("grep", &["-q", ".", queue]);
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
        let ran = cluster.switch().shell(&curl);
        cluster.thaw(1);
        ran.succeeds();
    });
    host.wharfie("-p shop down -v -t0").succeeds();
}
