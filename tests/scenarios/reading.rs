//! Checks that every manager shows what one manager has confirmed, and that none presents stale
//! data as current. A read asks only the nodes that it concerns.

use serde_json::Value;

use crate::support::Host;
use crate::support::cluster::{Cluster, secs};

#[test]
fn a_confirmed_write_is_immediately_visible_on_every_manager() {
    let cluster = Cluster::of(3, 0);
    for round in 0..30 {
        let (by, other) = (round % 3, (round + 1) % 3);
        let change = format!("node update --label-add round=r{round}x node0");
        cluster.within(secs(90), "it is confirmed", || {
            let ran = cluster.host(by).wharfie(&change);
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
        let shown = cluster.host(other).wharfie("node inspect node0").succeeds();
        shown.never_says("warning").says(&format!("\"r{round}x\""));
    }
}

#[test]
fn a_partitioned_leader_says_that_its_data_is_stale() {
    let mut cluster = Cluster::of(3, 0);
    let label = |by: usize, value: &str| {
        let change = format!("node update --label-add value={value} node0");
        cluster.within(secs(90), "it is confirmed", || {
            let ran = cluster.host(by).wharfie(&change);
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
    };
    label(0, "before");
    let leader = cluster.leader().unwrap();
    let other = (leader + 1) % 3;
    // The leader is frozen while the others continue, and wakes up believing that it still leads.
    cluster.freeze(leader);
    cluster.isolate(leader);
    label(other, "after");
    cluster.thaw(leader);
    for _ in 0..5 {
        let shown = cluster.host(leader).wharfie("node inspect node0");
        if shown.code == 0 {
            shown
                .says("warning: the cluster has no quorum")
                .says("\"before\"");
        }
    }
    let docker = cluster.host(leader).shell(&format!(
        "curl -s --max-time 30 --unix-socket {} -o /dev/null -w '%{{http_code}}' http://node/containers/json",
        cluster.host(leader).path("run/wharfie.sock").display()
    ));
    assert_eq!(docker.stdout, "503", "{docker}");
    cluster.heal();
    cluster.within(secs(90), "it follows again", || {
        let shown = cluster.host(leader).wharfie("node inspect node0");
        let fresh = shown.stdout.contains("\"after\"") && !shown.stderr.contains("warning");
        fresh.then_some(()).ok_or_else(|| shown.to_string())
    });
    // Without a majority, the last known state can still be read.
    for host in (0..3).filter(|host| *host != leader) {
        cluster.kill(host);
    }
    let shown = cluster.within(secs(90), "what was known last is shown", || {
        let shown = cluster.host(leader).wharfie("node inspect node0");
        let old = shown.stdout.contains("\"after\"") && shown.stderr.contains("warning");
        old.then_some(shown.stderr.clone())
            .ok_or_else(|| shown.to_string())
    });
    assert_eq!(shown.0.matches("warning").count(), 1, "{}", shown.0);
}

/// Starts two projects on a worker each, and a container that only claims to be in the first.
fn two_projects() -> Cluster {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    for (project, node) in [("one", "node1"), ("two", "node2")] {
        host.compose(project, &service_on(node), "up -d").succeeds();
    }
    host.wharfie(
        "container create --name plain --label com.docker.compose.project=one busybox:1.35 true",
    )
    .succeeds();
    cluster
}

fn service_on(node: &str) -> String {
    format!(
        "services: {{web: {{image: 'busybox:1.35', init: true, command: sleep 9999, \
         deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}}}}}"
    )
}

fn get(host: &Host, path: &str, parameter: &str) -> Vec<Value> {
    let socket = host.path("run/wharfie.sock");
    let ran = host.shell(&format!(
        "curl -sfG --max-time 30 --unix-socket {} --data-urlencode '{parameter}' 'http://node{path}'",
        socket.display()
    ));
    serde_json::from_str(&ran.succeeds().stdout).unwrap()
}

#[test]
fn commands_for_one_project_leave_the_nodes_of_others_alone() {
    const ROUNDS: u64 = 20;
    let cluster = two_projects();
    let host = cluster.host(0);
    // tcpPassiveOpens of RFC 4022.
    let accepted = || -> u64 {
        let line = "awk '/^Tcp: [0-9]/ { print $7 }' /proc/net/snmp";
        let count = cluster.host(2).shell(line).succeeds().stdout;
        count.trim().parse().unwrap()
    };
    let before = accepted();
    for _ in 0..ROUNDS {
        for words in ["ps", "up -d"] {
            host.compose("one", &service_on("node1"), words).succeeds();
        }
        assert!(get(host, "/x/images/pulls", "stack=one").is_empty());
    }
    // The manager may still be handing out a copy of the image.
    let connections = accepted() - before;
    assert!(connections < ROUNDS, "{connections} connections");
}

#[test]
fn the_filter_for_a_project_agrees_with_the_labels_of_all_containers() {
    const LABEL: &str = "com.docker.compose.project";
    let cluster = two_projects();
    let list = |filters: &str| {
        let parameter = format!("filters={filters}");
        get(cluster.host(0), "/containers/json?all=1", &parameter)
    };
    let all = list("{}");
    for (project, count) in [("one", 2), ("two", 1), ("none", 0)] {
        let filtered = list(&format!(r#"{{"label":["{LABEL}={project}"]}}"#));
        let filtered = Vec::from_iter(filtered.iter().map(|row| &row["Id"]));
        let labeled = all.iter().filter(|row| row["Labels"][LABEL] == project);
        assert_eq!(filtered, Vec::from_iter(labeled.map(|row| &row["Id"])));
        assert_eq!(filtered.len(), count, "{project}");
    }
}
