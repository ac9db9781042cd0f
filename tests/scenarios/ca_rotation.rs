//! Tests rotating the certificate authority of a running cluster.

use wharfie_api_types::x::cluster::CaView;

use crate::support::cluster::{Cluster, Role, SeenNode, secs};

/// Returns the CA digest that the join tokens pin.
fn digest(cluster: &Cluster, by: usize) -> String {
    let info = cluster.host(by).wharfie("cluster info");
    let line = info
        .stdout
        .lines()
        .find_map(|line| line.strip_prefix("Authority:"));
    line.unwrap_or_default().trim().to_owned()
}

fn token(cluster: &Cluster, by: usize) -> String {
    let ran = cluster.host(by).wharfie("cluster join-token -q worker");
    ran.succeeds().stdout.trim().to_owned()
}

/// Waits until no old CA is trusted anymore.
#[track_caller]
fn is_done(cluster: &Cluster, by: usize) {
    let socket = cluster.host(by).path("run/wharfie.sock");
    cluster.within(secs(120), "the rotation comes to its end", || {
        let ran = cluster.host(by).shell(&format!(
            "curl -sf --max-time 30 --unix-socket {} http://node/x/cluster/ca",
            socket.display()
        ));
        let view: CaView = serde_json::from_str(&ran.stdout).map_err(|error| error.to_string())?;
        (!view.rotating)
            .then_some(())
            .ok_or_else(|| format!("{ran}\n{}", cluster.host(by).agent_log()))
    });
}

#[test]
fn ca_rotation_survives_a_leader_crash_and_the_old_ca_is_no_longer_trusted() {
    // Host 5 joins later, and host 4 is offline throughout.
    let mut cluster = Cluster::nodes(6);
    cluster.init(0);
    for index in 1..=4 {
        let role = if index < 3 {
            Role::Manager
        } else {
            Role::Worker
        };
        cluster.join(index, 0, role);
    }
    let up = |cluster: &Cluster, by: usize, expected: usize| {
        cluster.within(secs(120), "nodes are ready", || {
            let nodes = cluster.nodes_seen_by(by)?;
            let settled = |it: &&SeenNode| {
                it.status == "Ready" && matches!(it.manager.as_str(), "" | "Leader" | "Reachable")
            };
            (nodes.iter().filter(settled).count() == expected)
                .then_some(())
                .ok_or_else(|| format!("{nodes:?}\n{}", cluster.host(by).agent_log()))
        });
    };
    up(&cluster, 0, 5);
    let root = cluster.host(0).wharfie("cluster ca").succeeds().stdout;
    assert!(root.starts_with("-----BEGIN CERTIFICATE-----"), "{root}");
    let (before, old_token) = (digest(&cluster, 0), token(&cluster, 0));

    cluster.kill(4);
    up(&cluster, 0, 4);
    let leader = cluster.leader().unwrap();
    let asked = (leader + 1) % 3;
    // A node that cannot follow right now holds up the rotation.
    cluster.freeze(3);
    cluster
        .host(asked)
        .wharfie("cluster ca --rotate --detach")
        .succeeds();
    cluster.kill(leader);
    cluster.thaw(3);
    up(&cluster, asked, 3);
    cluster.start(leader);
    up(&cluster, asked, 4);
    is_done(&cluster, asked);

    let after = digest(&cluster, asked);
    assert_ne!(before, after);
    let new_root = cluster.host(asked).wharfie("cluster ca").succeeds().stdout;
    assert_ne!(root, new_root);

    // The old token is rejected with a reason; the new one works.
    let address = cluster.address(asked);
    let join = |host: usize, token: &str| {
        let own = cluster.address(host);
        cluster.host(host).wharfie(&format!(
            "join --advertise-addr {own} --token {token} {address}:2377"
        ))
    };
    let refused = join(5, &old_token);
    assert_ne!(refused.code, 0, "{refused}");
    refused.says("another CA").says("rotated");
    join(5, &token(&cluster, asked)).succeeds();
    up(&cluster, asked, 5);

    // The node that was offline has an untrusted certificate, and is readmitted by its key.
    cluster.start(4);
    up(&cluster, asked, 6);
    let log = cluster.host(4).agent_log();
    assert!(log.contains("reject this node's certificate"), "{log}");

    // Rotate again, this time waiting for completion and with a custom certificate lifetime.
    let ran = cluster
        .host(asked)
        .wharfie("cluster ca --rotate --cert-expiry 48h")
        .succeeds();
    ran.says("rotated certificates: 6 of 6 nodes")
        .says("-----BEGIN CERTIFICATE-----");
    is_done(&cluster, asked);
    up(&cluster, asked, 6);
    let refused = cluster
        .host(asked)
        .wharfie("cluster update --task-history-limit 3");
    assert_ne!(refused.code, 0);
    refused.says("--task-history-limit is not supported");
    cluster
        .host(asked)
        .wharfie("cluster update --dispatcher-heartbeat 2s")
        .succeeds();
}

/// Copies the second node's data root to the last host, rotates the CA, and starts the copy
/// alongside the original.
fn check_copy_after_rotation(role: Role) {
    let mut cluster = Cluster::nodes(4);
    cluster.kill(3);
    cluster.init(0);
    cluster.join(1, 0, role);
    cluster.join(2, 0, Role::Worker);
    let shows = |cluster: &Cluster, expected: &str| {
        cluster.within(secs(120), "the nodes have their statuses", || {
            let ls = "node ls --format {{.Hostname}}:{{.Status}}";
            let shown = cluster.host(0).wharfie(ls).stdout;
            (shown == expected).then_some(()).ok_or(shown)
        });
    };
    shows(&cluster, "node0:Ready\nnode1:Ready\nnode2:Ready\n");
    cluster.kill(2);
    shows(&cluster, "node0:Ready\nnode1:Ready\nnode2:Down\n");
    let [original, copy] = [1, 3].map(|host| cluster.host(host).path("data"));
    let (original, copy) = (original.display(), copy.display());
    cluster.freeze(1);
    let clone = format!("rm -rf {copy}/* && cp -a {original}/. {copy}");
    cluster.host(3).shell(&clone).succeeds();
    cluster.thaw(1);

    (cluster.host(0).wharfie("cluster ca --rotate").succeeds())
        .says("2 of 2 nodes")
        .says("worker node2 is down: its old key stays valid");
    cluster.start(3);
    cluster.within(secs(60), "the copy is refused", || {
        let log = cluster.host(3).agent_log();
        let is_refused = log.contains("the cluster has no node with this key");
        is_refused.then_some(()).ok_or(log)
    });
    let log = cluster.host(3).agent_log();
    assert!(!log.contains("renewed the node's certificate"), "{log}");

    // The new keys are on disk, and the node that was down gets one.
    cluster.kill(1);
    cluster.start(1);
    cluster.start(2);
    shows(&cluster, "node0:Ready\nnode1:Ready\nnode2:Ready\n");
    (cluster.host(0).wharfie("cluster ca --rotate").succeeds())
        .says("3 of 3 nodes")
        .never_says("is down");
}

#[test]
fn a_copy_of_a_manager_gets_no_certificate_after_a_rotation() {
    check_copy_after_rotation(Role::Manager);
}

#[test]
fn a_copy_of_a_worker_gets_no_certificate_after_a_rotation() {
    check_copy_after_rotation(Role::Worker);
}

#[test]
fn a_manager_that_misses_a_rotation_can_still_help_to_elect_a_leader() {
    let mut cluster = Cluster::of(3, 0);
    let rotate = |cluster: &Cluster| cluster.host(1).wharfie("cluster ca --rotate");
    let is_ready = |cluster: &Cluster, index: usize| {
        cluster.within(secs(120), "the node is ready", || {
            let node = cluster.nodes_seen_by(1)?.swap_remove(index);
            (node.status == "Ready").then_some(()).ok_or(node.status)
        });
    };
    cluster.freeze(2);
    (rotate(&cluster).fails_with(1)).says("`wharfie node demote node2`");
    (rotate(&cluster).fails_with(1)).says("while manager `node2` is down");
    cluster.kill(2);
    cluster.kill(0);
    cluster.start(2);
    is_ready(&cluster, 2);
    cluster.start(0);
    is_done(&cluster, 1);

    // The workaround for a manager that stays down.
    is_ready(&cluster, 0);
    cluster.kill(2);
    cluster.host(1).wharfie("node demote node2").succeeds();
    rotate(&cluster).succeeds().says("worker node2 is down");
    cluster.start(2);
    is_ready(&cluster, 2);
    rotate(&cluster).succeeds().says("3 of 3 nodes");
}
