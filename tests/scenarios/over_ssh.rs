//! Tests setting up and upgrading empty servers from a laptop, through a real sshd.

mod project_files;
mod servers;

use std::time::Instant;

use self::servers::Servers;
use crate::support::load::Load;
use crate::support::{docker, eventually, soak};

const STACK: &str = "
services:
  web:
    build:
      dockerfile_inline: |
        FROM scratch
        COPY . /
    init: true
    command: [/busybox, httpd, -f]
    deploy: {replicas: 3}
    x-wharfie: {ingress: [{host: web, port: 80}]}
";

/// Deploys the stack from the laptop, and waits until its domain answers on these servers.
fn deploy(servers: &Servers, count: usize) {
    servers.laptop().project("app", STACK);
    servers
        .run("cp /bin/busybox . && echo page >index.html && wharfie up -d")
        .succeeds();
    for number in 1..=count {
        eventually("the domain answers", || {
            let ran = servers.run(&format!("curl -sf -m 5 -H 'Host: web' 10.77.0.{number}"));
            (ran.stdout == "page\n")
                .then_some(())
                .ok_or(ran.to_string())
        });
    }
}

/// Runs `action` while clients request the domain from these servers, and checks that none of their
/// requests fails and no container is replaced.
fn under_load(servers: &Servers, count: usize, action: impl FnOnce()) {
    let containers = || servers.run("wharfie ps -q").succeeds().stdout;
    let before = containers();
    let mut load = Load::new();
    for number in 1..=count {
        load.ask(servers.laptop(), &format!("10.77.0.{number}:80"), 1);
    }
    action();
    let result = load.stop();
    assert!(result.requests > 100, "{}", result.requests);
    assert_eq!(result.lost, Vec::<String>::new());
    assert_eq!(result.server_errors, 0);
    assert_eq!(containers(), before);
}

#[test]
fn three_commands_lead_from_empty_servers_to_an_answering_domain() {
    let servers = Servers::new(3);
    let (init, add) = (
        "wharfie cluster init root@10.77.0.1",
        "wharfie node add root@10.77.0.2 third",
    );
    let started = Instant::now();
    servers.run(init).succeeds().says("no systemd service");
    servers.run(add).succeeds();
    deploy(&servers, 3);
    soak::report(&format!("three commands took {:.1?}", started.elapsed()));
    let nodes = servers.run("wharfie ps --format '{{.Node}}' | sort | xargs");
    assert_eq!(nodes.stdout, "node0 node1 node2\n");

    let programs = || [0, 1, 2].map(|index| servers.program(index));
    let before = programs();
    servers.run(init).succeeds().says("already a manager");
    let moved = servers.run(&format!("{init} --advertise-addr 10.77.0.9"));
    moved.fails_with(1).says("advertises 10.77.0.1:2377");
    servers.run(add).succeeds().says("already a worker");
    assert_eq!(programs(), before);

    // Another alias of the account does not get the login that is open.
    let shared =
        "wharfie -H ssh://third ps && ls ../.ssh/* && wharfie -H ssh://third-without-key ps";
    servers
        .run(shared)
        .fails_with(1)
        .says("ssh could not log in");

    let docker = docker::client();
    servers
        .run(&format!("{docker} -H ssh://root@10.77.0.1 node ls"))
        .succeeds()
        .says("node2");
}

#[test]
fn a_failure_leaves_the_server_as_it_was_and_says_what_to_do() {
    let servers = Servers::new(2);
    let empty = servers.traces(1);
    let unchanged = || assert_eq!(servers.traces(1), empty);
    servers
        .run("wharfie cluster init ann@10.77.0.2")
        .fails_with(1)
        .says("NOPASSWD");
    servers
        .run("wharfie cluster init --dry-run root@10.77.0.2")
        .succeeds()
        .says("would install /usr/local/bin/wharfie");
    unchanged();

    // The port is taken, so a signal that comes late cannot find a cluster. The second signal goes
    // to the process group, as from a closed terminal, and ends the ssh that is undoing.
    let interrupted = "{ timeout 300 wharfie cluster init --listen-addr 10.77.0.2:22 root@10.77.0.2 2>../init.log & init=$!
        for try in $(seq 6000); do grep -qs 'start the node' ../init.log && break; sleep 0.02; done
        sleep 0.1; kill -HUP $init; sleep 0.05; kill -HUP -$init; wait $init; cat ../init.log; }";
    servers.run(interrupted).says("all changes were undone");
    unchanged();

    servers
        .run("wharfie cluster init root@10.77.0.1")
        .succeeds();
    servers
        .run("wharfie node add root@10.77.0.2 root@10.77.0.2:2222")
        .fails_with(1)
        .says("ssh://root@10.77.0.2:2222");
    unchanged();

    let firewall = "nft 'add table inet own; \
        add chain inet own in { type filter hook input priority 0; }; \
        add rule inet own in udp dport 4789 drop'";
    servers.on(1, firewall).succeeds();
    let add = "wharfie node add --manager root@10.77.0.2";
    servers
        .run(add)
        .fails_with(1)
        .says("UDP 4789 from 10.77.0.1 (node0) to 10.77.0.2")
        .never_says("TCP")
        .says("all changes were undone");
    servers.on(1, "nft delete table inet own").succeeds();
    unchanged();

    servers.run(add).succeeds().says("as a manager");
    servers
        .run("wharfie context ls")
        .says("ssh://root@10.77.0.1")
        .says("ssh://root@10.77.0.2");
}

#[test]
fn an_upgrade_under_load_loses_no_request() {
    let servers = Servers::new(3);
    let cluster = "wharfie cluster init root@10.77.0.1 \
        && wharfie node add --manager root@10.77.0.2 root@10.77.0.3";
    servers.run(cluster).succeeds();
    deploy(&servers, 3);
    // A program ignores what is appended to it.
    let release = "mkdir ../next && cd ../next && cp ../bin/wharfie . && echo next >>wharfie \
        && tar -c wharfie | gzip -1 >wharfie-0.1.0-linux-amd64.tar.gz && sha256sum *.gz >SHA256SUMS";
    servers.run(release).succeeds();

    under_load(&servers, 3, || {
        servers
            .run("wharfie cluster upgrade --from ../next --monitor 1s")
            .succeeds()
            .says("3 upgraded");
    });
    for index in 0..3 {
        assert_eq!(servers.program(index).lines().count(), 1);
        let end = servers.on(index, "tail -c 5 /usr/local/bin/wharfie");
        assert_eq!(end.stdout, "next\n");
    }
}

#[test]
fn an_upgrade_goes_back_at_the_first_node_that_fails() {
    let servers = Servers::new(2);
    let cluster = "wharfie cluster init root@10.77.0.1 && wharfie node add root@10.77.0.2";
    servers.run(cluster).succeeds();
    deploy(&servers, 2);
    // The next version reads another settings file, with which only the manager cannot start.
    let next = "LC_ALL=C sed s,/etc/wharfie/agent.yaml,/etc/wharfie/later.yaml,g ../bin/wharfie \
        >../next && chmod +x ../next";
    servers.run(next).succeeds();
    let settings = "mkdir /etc/wharfie && echo 'exec-root: /proc/none' >/etc/wharfie/later.yaml";
    servers.on(0, settings).succeeds();
    let programs = || [0, 1].map(|index| servers.program(index));
    let before = programs();

    under_load(&servers, 2, || {
        // The first run upgrades the worker, keeps a second run out, and is interrupted.
        let interrupted = "timeout 300 ../next cluster upgrade --monitor 5m 2>../first.log & first=$!
            for try in $(seq 600); do ssh root@10.77.0.2 'test -S /run/wharfie/wharfie.sock && ! pgrep -f wharfi[e].previous \\
                && grep -qs later.yaml /usr/local/bin/wharfie' && break; sleep 0.2; done
            ../next cluster upgrade
            kill -INT $first; wait $first; cat ../first.log";
        let ran = servers.run(&format!("{{ {interrupted}; }}"));
        ran.says("another upgrade is running")
            .says("Run this command again");
        eventually("the worker is back", || {
            let ran = servers.run("wharfie -H ssh://root@10.77.0.2 version && wharfie node ls");
            (ran.stdout.matches("Ready").count() == 2)
                .then_some(())
                .ok_or(ran.to_string())
        });
        servers
            .run("../next cluster upgrade --monitor 1s")
            .fails_with(1)
            .says("the upgrade of node node0 failed")
            .says("/proc/none")
            .says("node1: going back");
    });
    assert_eq!(programs(), before);
    servers.run("wharfie node ls").succeeds().never_says("Down");
}
