//! Tests name resolution inside containers: of neighbors on shared networks, and of external names.

use crate::resolver;
use crate::support::cluster::Cluster;
use crate::support::{Host, eventually};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

#[test]
fn names_resolve_on_shared_networks_only() {
    let host = Host::new();
    let file = format!(
        "services:
  web:
{SLEEP}    networks: {{front: {{aliases: [www]}}, back: }}
  db:
{SLEEP}    container_name: the-db
    hostname: broker
    networks: [back]
  other:
{SLEEP}    networks: [front]
networks: {{front: , back: }}
"
    );
    host.compose("app", &file, "up -d").succeeds();
    let knows = |from: &str, name: &str| {
        host.exec("app", from, &format!("nslookup -type=a {name}."))
            .code
            == 0
    };
    for (from, names) in [
        (
            "web",
            &["web", "db", "the-db", "broker", "app-web-1", "www"][..],
        ),
        ("db", &["web", "db", "the-db", "broker", "app-web-1"]),
        ("other", &["www", "web"]),
    ] {
        for name in names {
            assert!(knows(from, name), "{from} asks for {name}");
        }
    }
    assert!(!knows("db", "www"), "an alias is of one network");
    assert!(
        !knows("other", "db")
            && !knows("other", "the-db")
            && !knows("other", "broker")
            && !knows("db", "other")
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn external_names_are_forwarded_to_the_hosts_resolver() {
    let mut host = Host::bare();
    host.resolv_conf("nameserver 127.0.0.1\n");
    resolver::answer_everything_with(&host, [203, 0, 113, 7]);
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let file = format!(
        "services:\n  web:\n{SLEEP}  inner:\n{SLEEP}    networks: [closed]\nnetworks: {{closed: {{internal: true}}}}\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    eventually("it resolves", || {
        match host.exec("app", "web", "nslookup -type=a www.example.org.") {
            ran if ran.stdout.contains("203.0.113.7") => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    let inner = host.exec("app", "inner", "nslookup -type=a www.example.org.");
    assert!(
        inner.code != 0 && !inner.stdout.contains("203.0.113.7"),
        "{inner}"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn names_resolve_while_the_node_is_down() {
    let mut host = Host::new();
    let file = format!("services:\n  web:\n{SLEEP}  db:\n{SLEEP}");
    host.compose("app", &file, "up -d").succeeds();
    let pid = host.state("app-db-1").pid;
    // Avoid an exec, which would wait for the node as well.
    let ask = |host: &Host| {
        host.shell(&format!(
            "nsenter -t {pid} -n -m /bin/nslookup -type=a web. 127.0.0.11"
        ))
    };
    ask(&host).succeeds();
    host.kill_agent();
    ask(&host).succeeds();
    host.start_agent();
    ask(&host).succeeds();
    let status = host.shell("cat /proc/$(pgrep -f '^wharfie-dns' --ns $$ --nslist mnt)/status");
    (status.succeeds())
        .says("Uid:\t65522\t65522\t65522\t65522")
        .says("CapBnd:\t0000000000000000")
        .says("Seccomp:\t2");
    // The DNS process is restarted, too.
    host.shell("kill -9 $(pgrep -f '^wharfie-dns' --ns $$ --nslist mnt)")
        .succeeds();
    eventually("names are answered", || match ask(&host) {
        ran if ran.code == 0 => Ok(()),
        ran => Err(ran.to_string()),
    });
    assert_eq!(
        host.state("app-db-1").pid,
        pid,
        "the container was left alone"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// The DNS process is already running at that point, but has not served a container yet.
#[test]
fn the_first_container_on_a_node_finds_other_services_with_its_first_query() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let on = |node: &str| {
        format!("    deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}\n")
    };
    for name in ["one", "two"] {
        let file = format!(
            "services:
  {name}:
{SLEEP}{}  client:
    image: busybox:1.35
    command: nslookup -type=a {name}.
    depends_on: [{name}]
{}",
            on("node1"),
            on("node0")
        );
        host.compose("app", &file, "up --exit-code-from client")
            .succeeds();
        host.wharfie("-p app down -t0").succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn a_program_finds_its_own_names_with_its_first_query() {
    let host = Host::new();
    let file = "services:
  db: {image: 'busybox:1.35', command: nslookup -type=a db.}
  queue: {image: 'busybox:1.35', command: nslookup -type=a broker., networks: {default: {aliases: [broker]}}}
";
    host.compose("app", file, "up --abort-on-container-failure")
        .succeeds()
        .says("Name:\tdb")
        .says("Name:\tbroker");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}
