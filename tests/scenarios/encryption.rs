//! Tests encrypted networks: what an eavesdropper sees on the wire, and what keeps working when
//! keys, processes and addresses change.

use crate::support::cluster::{Cluster, Role, secs};
use crate::support::{Host, eventually};

const SECRET: &str = "attack-at-dawn";

/// A server on the second host, and a client on the first.
fn stack(network: &str) -> String {
    format!(
        "services:
  server:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /www; yes {SECRET} | head -5000 >/www/index.html; exec httpd -f -h /www'
    deploy: {{placement: {{constraints: [node.hostname==node1]}}}}
  client:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    deploy: {{placement: {{constraints: [node.hostname==node0]}}}}
networks:
  default: {{{network}}}
"
    )
}

const ENCRYPTED: &str = "driver_opts: {encrypted: 'true'}";

/// Fetches the page, which takes many full-size packets, from the client's namespace. This does not
/// need a running node.
fn fetch(host: &Host, client: u64) -> Result<(), String> {
    let line = format!(
        "nsenter -a -t {client} /bin/timeout 3 /bin/wget -qO- http://server/ | grep -c {SECRET}"
    );
    let ran = host.shell(&line);
    (ran.stdout.trim() == "5000")
        .then_some(())
        .ok_or(ran.to_string())
}

/// Returns whether a capture at the switch contains the page's text while the client fetches it.
fn is_readable_on_the_wire(cluster: &Cluster, client: u64) -> bool {
    eventually("the server answers", || fetch(cluster.host(0), client));
    let switch = cluster.switch();
    let (capture, log) = (switch.path("capture"), switch.path("capture.log"));
    let (capture, log) = (capture.display(), log.display());
    let line =
        format!("exec tcpdump -Z root -U --immediate-mode -i port0 -c 60 -w {capture} udp 2>{log}");
    let _ = std::fs::remove_file(switch.path("capture.log"));
    let mut tcpdump = switch.command("sh").args(["-c", &line]).spawn().unwrap();
    eventually("the capture has its packets", || {
        let _ = fetch(cluster.host(0), client);
        tcpdump.try_wait().unwrap().ok_or_else(String::new)
    });
    switch
        .shell(&format!("grep -q '60 packets captured' {log}"))
        .succeeds();
    switch.shell(&format!("grep -qa {SECRET} {capture}")).code == 0
}

fn deploy(cluster: &Cluster, network: &str) -> u64 {
    cluster
        .host(0)
        .compose("app", &stack(network), "up -d")
        .succeeds();
    cluster.pid_of(0, "app-client-1").expect("the client runs")
}

fn remove(cluster: &Cluster) {
    cluster.host(0).wharfie("-p app down -t0").succeeds();
    for index in 0..cluster.count() {
        cluster.host(index).leaves_nothing();
    }
}

#[test]
fn a_capture_of_an_encrypted_network_holds_no_plain_text() {
    let mut cluster = Cluster::of(1, 1);
    let client = deploy(&cluster, ENCRYPTED);
    assert!(!is_readable_on_the_wire(&cluster, client));

    // The node processes are not in the data path. The manager goes first, so that it cannot mark the worker as down.
    cluster.kill(0);
    cluster.kill(1);
    assert!(!is_readable_on_the_wire(&cluster, client));

    // Without its interface a node sends nothing, even where a default route would take it.
    let host = cluster.host(0);
    let interface = "$(ip -o link | grep -o 'whxg[0-9a-f]*')";
    host.shell(&format!(
        "ip -6 route add default dev cable0 && ip link del {interface}"
    ))
    .succeeds();
    assert!(fetch(host, client).is_err());
    host.shell("ip -6 neighbour | grep fd77:").fails_with(1);
    cluster.start(1);
    cluster.start(0);
    cluster.wait_until_ready();
    assert!(!is_readable_on_the_wire(&cluster, client));

    // Each node gets a new key with its next certificate. The command waits only for the certificates.
    let key_file = || std::fs::read(cluster.host(1).path("data/cluster/wireguard")).unwrap();
    let before = key_file();
    cluster.host(0).wharfie("cluster ca --rotate").succeeds();
    eventually("the worker has a new key", || {
        (key_file() != before).then_some(()).ok_or_else(String::new)
    });
    assert!(!is_readable_on_the_wire(&cluster, client));
    remove(&cluster);
}

#[test]
fn a_cluster_setting_encrypts_networks_that_are_in_use() {
    let cluster = Cluster::of(1, 1);
    let client = deploy(&cluster, "");
    assert!(is_readable_on_the_wire(&cluster, client));
    for (value, is_readable) in [(true, false), (false, true)] {
        let update = format!("cluster update --encrypt-networks={value}");
        cluster.host(0).wharfie(&update).succeeds();
        eventually("the nodes have changed their tunnels", || {
            let found = is_readable_on_the_wire(&cluster, client);
            (found == is_readable).then_some(()).ok_or_else(String::new)
        });
    }
    remove(&cluster);
}

#[test]
fn a_worker_behind_a_nat_is_on_an_encrypted_network() {
    let cluster = Cluster::nodes(2);
    // The switch becomes the second host's router, and masquerades its address.
    (cluster.switch().shell(
        "ip link set port1 nomaster && ip addr add 192.168.9.1/24 dev port1 && sysctl -qw net.ipv4.ip_forward=1 \
         && nft 'table ip nat { chain out { type nat hook postrouting priority 100; ip saddr 192.168.9.2 masquerade random; }; \
         chain in { type filter hook forward priority 0; oifname port1 ct state new drop; }; }'",
    ))
    .succeeds();
    let hidden = cluster.host(1);
    (hidden.shell("ip addr flush dev cable0 && ip addr add 192.168.9.2/24 dev cable0 && ip route add default via 192.168.9.1"))
        .succeeds();
    cluster.init(0);
    cluster.join_from(1, "192.168.9.2", 0, Role::Worker);
    cluster.wait_until_ready();
    for host in [cluster.host(0), hidden] {
        host.import("busybox", "busybox:1.35", &[]);
    }
    let client = deploy(&cluster, ENCRYPTED);
    cluster.within(secs(60), "the server answers", || {
        fetch(cluster.host(0), client)
    });
    remove(&cluster);
}

#[test]
fn a_cluster_on_ipv6_encrypts_and_a_removed_node_learns_of_it() {
    let cluster = Cluster::nodes(2);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    for (host, number) in [(manager, 1), (worker, 2)] {
        host.shell(&format!(
            "ip address add fd77::{number}/64 dev cable0 nodad"
        ))
        .succeeds();
    }
    manager
        .wharfie("cluster init --advertise-addr fd77::1")
        .succeeds();
    let token = manager
        .wharfie("cluster join-token -q worker")
        .succeeds()
        .stdout;
    worker
        .wharfie(&format!("join --token {} [fd77::1]:2377", token.trim()))
        .succeeds();
    cluster.wait_until_ready();
    let image = crate::support::image("busybox");
    manager
        .wharfie(&format!("image import {} busybox:1.35", image.display()))
        .succeeds();
    let client = deploy(&cluster, ENCRYPTED);
    eventually("the server answers", || fetch(manager, client));
    remove(&cluster);

    manager.wharfie("node rm --force node1").succeeds();
    eventually("the worker knows why it has no session", || {
        let log = worker.agent_log();
        log.contains("was removed from the cluster")
            .then_some(())
            .ok_or(log)
    });
}
