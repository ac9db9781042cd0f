//! Tests what happens to traffic when a node cannot reach a replica, and the leader does not know.
//!
//! Clients enter through `node2`. The managers' node is `node0`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread::{Scope, ScopedJoinHandle};

use crate::support::cluster::{Cluster, Direction, secs};
use crate::support::{Ran, eventually};

/// `web` responds with its node's name and the request body. On `node1`, `/cgi-bin/hang` never does.
const FILE: &str = r#"
x-base: &base {image: "busybox:1.35", init: true, hostname: "{{.Node.Hostname}}"}
services:
  web:
    <<: *base
    command:
      - sh
      - -c
      - |
        mkdir -p /www/cgi-bin /waiting; hostname > /www/index.html
        cat > /www/cgi-bin/hang <<'END'
        #!/bin/sh
        body=$$(head -c $${CONTENT_LENGTH:-0})
        [ $$(hostname) = node1 ] && touch /waiting/$$$$ && sleep 999
        printf 'Content-Type: text/plain\r\n\r\n%s %s' $$(hostname) "$$body"
        END
        chmod +x /www/cgi-bin/hang; exec httpd -f -h /www
    ports: ["8080:80"]
    deploy: {replicas: 2, placement: {constraints: [node.hostname != node2], max_replicas_per_node: 1}}
    x-wharfie: {ingress: web.localhost}
  lone:
    <<: *base
    command: httpd -f -h /etc
    ports: ["8081:80"]
    deploy: {placement: {constraints: [node.hostname == node1]}}
  client:
    <<: *base
    command: sleep 9999
    deploy: {placement: {constraints: [node.hostname == node2]}}
"#;

const INGRESS: &str = "-H Host:web.localhost http://10.77.0.3";
const PORT: &str = "http://10.77.0.3:8080";

fn curl(cluster: &Cluster, arguments: &str) -> Ran {
    (cluster.switch()).shell(&format!("curl -sS --fail --max-time 40 {arguments}"))
}

/// Waits until both ways in lead to the replica on this node.
fn serves(cluster: &Cluster, node: &str) {
    for way in [INGRESS, PORT] {
        eventually(&format!("{way} leads to {node}"), || {
            let ran = curl(cluster, &format!("--max-time 2 {way}/"));
            (ran.stdout.trim() == node)
                .then_some(())
                .ok_or(ran.to_string())
        });
    }
}

/// Repeats a request until it is waiting on `node1`, whose replica has the process `pid`.
fn hanging<'scope>(
    scope: &'scope Scope<'scope, '_>,
    pid: u64,
    request: impl Fn() -> Ran + Copy + Send + 'scope,
) -> ScopedJoinHandle<'scope, Ran> {
    let waiting = || {
        fs::read_dir(format!("/proc/{pid}/root/waiting"))
            .unwrap()
            .count()
    };
    let (before, mut thread) = (waiting(), scope.spawn(request));
    eventually("a request waits on node1", || {
        if waiting() > before {
            return Ok(());
        }
        if !thread.is_finished() {
            return Err("it has not arrived".to_owned());
        }
        let ended = std::mem::replace(&mut thread, scope.spawn(request));
        Err(ended.join().unwrap().to_string())
    });
    thread
}

#[test]
fn a_broken_link_ends_the_waiting_on_every_way_in() {
    let mut owned = Cluster::of(1, 2);
    let cluster = &owned;
    (cluster.host(0).compose("app", FILE, "up -d --wait")).succeeds();
    serves(cluster, "node0");
    serves(cluster, "node1");
    let replicas = ["app-web-1", "app-web-2"].into_iter();
    let mut pids = replicas.filter_map(|name| cluster.pid_of(1, name));
    let is_on_node1 = |pid: &u64| {
        fs::read_to_string(format!("/proc/{pid}/root/www/index.html"))
            .is_ok_and(|it| it == "node1\n")
    };
    let pid = pids.find(is_on_node1).unwrap();
    let connect = || TcpStream::connect("10.77.0.3:8081").unwrap();
    let mut only_replica = cluster.switch().inside(connect);

    // A host whose agent is stalled still serves.
    cluster.freeze(1);
    std::thread::sleep(secs(2));
    cluster.thaw(1);
    let log = cluster.host(2).agent_log();
    assert!(!log.contains("a peer does not respond"), "{log}");

    std::thread::scope(|scope| {
        let ask = |options: &'static str, way: &'static str| {
            hanging(scope, pid, move || {
                curl(cluster, &format!("{options} {way}/cgi-bin/hang"))
            })
        };
        let get = ask("", INGRESS);
        let idempotent = ask("-H Idempotency-Key:1 -d order", INGRESS);
        let post = ask("-d order", INGRESS);
        let port = ask("", PORT);
        let wget = "timeout 40 wget -O- web/cgi-bin/hang";
        let by_name = hanging(scope, pid, move || {
            cluster.host(0).exec("app", "client", wget)
        });

        cluster.cut(2, 1, Direction::Both);
        get.join().unwrap().succeeds().says("node0");
        idempotent.join().unwrap().succeeds().says("node0 order");
        post.join().unwrap().says("502");
        port.join().unwrap().says("reset by peer");
        by_name.join().unwrap().says("reset by peer");
    });
    // The agent must not take the silence for a firewall that has always been there.
    owned.kill(2);
    owned.start(2);
    let cluster = &owned;
    eventually("the new agent suspects the peer", || {
        let log = cluster.host(2).agent_log();
        (log.matches("a peer still does not respond").count() > 1)
            .then_some(())
            .ok_or(log)
    });
    for way in [INGRESS, PORT].repeat(3) {
        curl(cluster, &format!("{way}/")).succeeds().says("node0");
    }

    cluster.heal();
    serves(cluster, "node1");
    // There was no other replica to go to, so the connection has waited for the link.
    only_replica
        .write_all(b"GET /hostname HTTP/1.0\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    only_replica.read_to_string(&mut response).unwrap();
    assert!(response.contains("200 OK"), "{response}");
}

#[test]
fn a_node_without_managers_stops_sending_to_containers_that_are_gone() {
    let cluster = &Cluster::of(1, 2);
    let file = r#"
services:
  web:
    image: busybox:1.35
    init: true
    command: httpd -f -h /etc
    ports: ["8080:80"]
    deploy: {replicas: 2, placement: {constraints: [node.hostname == node1]}}
"#;
    (cluster.host(0).compose("app", file, "up -d --wait")).succeeds();
    let all_answer = || {
        let asked = (0..6).map(|_| curl(cluster, &format!("--max-time 1 {PORT}/hostname")));
        let mut failed = asked.filter(|ran| ran.code != 0);
        failed.next().map_or(Ok(()), |ran| Err(ran.to_string()))
    };
    eventually("both replicas serve", all_answer);
    cluster.cut(2, 0, Direction::Both);
    (cluster.host(0).compose("app", file, "up -d --scale web=1")).succeeds();
    eventually("one container is left", || {
        let all = cluster.host(0).wharfie("-p app ps -aq").stdout;
        (all.lines().count() == 1).then_some(()).ok_or(all)
    });
    eventually("the other one gets no connections", all_answer);
}
