//! Tests `port-forward` through a manager, to a container on a worker.

use crate::support::cluster::Cluster;
use crate::support::{binary, eventually};

/// Port 80 is open only on localhost, and port 81 only on the container's address. Port 82 answers after its input ends.
const STACK: &str = r#"
services:
  db:
    image: busybox:1.35
    init: true
    command:
      - sh
      - -c
      - |
        mkdir -p /w && echo v1 >/w/index.html
        httpd -p 127.0.0.1:80 -h /w
        httpd -p $$(hostname -i):81 -h /w
        exec nc -ll -p 82 -e md5sum
    healthcheck: {test: "netstat -ltn | grep -q :82", interval: 200ms, retries: 100}
    deploy: {placement: {constraints: ["node.hostname == node1"]}}
networks:
  default: {internal: true}
"#;

#[test]
fn an_unpublished_port_on_another_node_is_reached_before_and_after_an_update() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.compose("app", STACK, "up -d --wait").succeeds();
    host.wharfie("-p app port-forward bd 80")
        .fails_with(1)
        .says("is not running");

    let words = "-p app port-forward db 9080:80 9081:81 9082:82 83";
    let forwarder = host.spawn(binary(), &Vec::from_iter(words.split(' ')));
    let serves = |port: u16, version: &str| {
        let body = eventually("the port is forwarded", || {
            host.get(&format!("http://127.0.0.1:{port}/"))
        });
        assert_eq!(body.trim(), version);
    };
    serves(9080, "v1");
    serves(9081, "v1");
    assert!(
        host.get(&format!("http://{}:9080/", cluster.address(0)))
            .is_err()
    );
    host.wharfie("-p app port-forward db 9080:80")
        .fails_with(1)
        .says("cannot listen on 127.0.0.1:9080");

    let expected = host.shell("seq 500000 | md5sum").succeeds().stdout;
    let answer = host.shell("seq 500000 | socat -t 30 - TCP:127.0.0.1:9082");
    assert_eq!(answer.succeeds().stdout, expected);

    // A closed port resets its connection, and the others keep working.
    host.shell("curl -sS --max-time 10 http://127.0.0.1:83/")
        .says("reset by peer");
    host.compose("app", &STACK.replace("v1", "v2"), "up -d --wait")
        .succeeds();
    serves(9080, "v2");

    drop(forwarder);
    host.wharfie("-p app down").succeeds();
}
