//! Tests address changes, as when leases expire or machines are moved. A node's identity comes from
//! its certificate.

use std::fmt::Write as _;

use crate::support::cluster::{Cluster, Role, SeenNode, secs};

/// Returns a service for each host, `at0`, `at1`, …, which responds with its name.
fn one_on_each(hosts: usize) -> String {
    let mut file = String::from("services:\n");
    for host in 0..hosts {
        let _ = write!(
            file,
            "  at{host}:\n    image: busybox:1.35\n    init: true\n    restart: always\n    \
             command: sh -c 'mkdir -p /www && echo at{host} >/www/index.html && exec httpd -f -p 80 -h /www'\n    \
             deploy:\n      placement:\n        constraints: [node.hostname == node{host}]\n"
        );
    }
    file
}

/// Replaces the host's address with another one.
fn readdress(cluster: &Cluster, host: usize, from: &str, to: &str) {
    cluster
        .host(host)
        .shell(&format!(
            "ip addr del {from}/24 dev cable0 && ip addr add {to}/24 dev cable0 \
             && ip route replace default via 10.77.0.254"
        ))
        .succeeds();
}

/// Waits until a manager sees all nodes as ready, and the host at this address.
#[track_caller]
fn settles(cluster: &Cluster, by: usize, host: usize, address: &str) {
    let name = cluster.name(host);
    cluster.within(secs(120), "the cluster heals", || {
        let shown = cluster.host(by).wharfie(&format!("node inspect {name}"));
        let nodes = cluster.nodes_seen_by(by)?;
        let votes = |manager: &str| matches!(manager, "" | "Leader" | "Reachable");
        let well = nodes
            .iter()
            .all(|it| it.status == "Ready" && votes(&it.manager));
        (shown.stdout.contains(&format!("{address}:2377")) && well)
            .then_some(())
            .ok_or_else(|| format!("{nodes:?}\n{shown}\n{}", cluster.host(host).agent_log()))
    });
}

/// Waits until the managers agree and know these hosts' addresses.
#[track_caller]
fn agree(cluster: &Cluster, by: usize, addresses: &[(usize, &str)]) {
    cluster.within(secs(120), "the managers agree again", || {
        for (host, address) in addresses {
            let name = cluster.name(*host);
            let shown = cluster.host(by).wharfie(&format!("node inspect {name}"));
            if shown.stderr.contains("warning") || !shown.stdout.contains(address) {
                return Err(format!("{shown}\n{}", cluster.host(by).agent_log()));
            }
        }
        let nodes = cluster.nodes_seen_by(by)?;
        let votes = |it: &&SeenNode| {
            matches!(it.manager.as_str(), "Leader" | "Reachable") && it.status == "Ready"
        };
        (nodes.iter().filter(votes).count() == 3)
            .then_some(())
            .ok_or_else(|| format!("{nodes:?}\n{}", cluster.host(by).agent_log()))
    });
}

/// Checks that packets flow both ways between the containers of two hosts.
#[track_caller]
fn talk(cluster: &Cluster, by: usize, one: usize, other: usize) {
    for (from, to) in [(one, other), (other, one)] {
        cluster.within(secs(120), "a container is reached over the network", || {
            let asked = cluster.host(by).wharfie(&format!(
                "-p app exec -T at{from} timeout 10 wget -qO- http://at{to}/"
            ));
            (asked.stdout == format!("at{to}\n"))
                .then_some(())
                .ok_or_else(|| asked.to_string())
        });
    }
}

#[test]
fn managers_and_workers_come_back_with_other_addresses() {
    let mut cluster = Cluster::of(3, 1);
    let stack = one_on_each(4);
    cluster.host(0).compose("app", &stack, "up -d").succeeds();
    talk(&cluster, 0, 2, 3);

    // A manager changes its address while it is down.
    let leader = cluster.leader().unwrap();
    let follower = (0..3).find(|host| *host != leader).unwrap();
    let asked = (0..3)
        .find(|host| *host != leader && *host != follower)
        .unwrap();
    let before = cluster.address(follower);
    cluster.kill(follower);
    readdress(&cluster, follower, &before, "10.77.0.101");
    cluster.start(follower);
    settles(&cluster, asked, follower, "10.77.0.101");
    talk(&cluster, asked, follower, 3);

    // The leader changes its address.
    let before = cluster.address(leader);
    cluster.kill(leader);
    readdress(&cluster, leader, &before, "10.77.0.102");
    cluster.start(leader);
    settles(&cluster, asked, leader, "10.77.0.102");
    talk(&cluster, asked, leader, follower);

    // A worker changes its address while its process keeps running.
    readdress(&cluster, 3, "10.77.0.4", "10.77.0.103");
    settles(&cluster, asked, 3, "10.77.0.103");
    talk(&cluster, asked, 3, asked);

    // The nodes' fallback list of managers has been updated: the one manager that did not move goes
    // away, and the others are found at their new addresses.
    cluster.kill(asked);
    cluster.kill(3);
    cluster.start(3);
    cluster.within(secs(90), "the worker finds the others", || {
        let nodes = cluster.nodes_seen_by(leader)?;
        let ready = |it: &SeenNode| it.hostname == "node3" && it.status == "Ready";
        (nodes.iter().any(ready))
            .then_some(())
            .ok_or_else(|| format!("{nodes:?}\n{}", cluster.host(3).agent_log()))
    });
    cluster.start(asked);
    settles(&cluster, leader, 3, "10.77.0.103");
    cluster.host(leader).wharfie("-p app down").succeeds();
}

#[test]
fn most_managers_move_at_the_same_time_and_an_offline_worker_is_found() {
    let mut cluster = Cluster::of(3, 1);
    cluster.kill(3);
    for host in 0..2 {
        cluster.kill(host);
        let before = cluster.address(host);
        readdress(&cluster, host, &before, &format!("10.77.0.20{host}"));
    }
    for host in 0..2 {
        cluster.start(host);
    }
    let moved = &[(0, "10.77.0.200"), (1, "10.77.0.201")];
    for by in 0..3 {
        agree(&cluster, by, moved);
    }
    // The last manager that the worker knows moves as well, while the worker is offline.
    cluster.kill(2);
    readdress(&cluster, 2, "10.77.0.3", "10.77.0.202");
    cluster.start(2);
    agree(&cluster, 0, &[(2, "10.77.0.202")]);
    cluster.start(3);
    settles(&cluster, 0, 2, "10.77.0.202");
}

#[test]
fn a_worker_runs_its_containers_in_a_new_subnet_and_can_be_told_where_its_manager_is() {
    let mut cluster = Cluster::of(1, 1);
    let stack = one_on_each(2);
    cluster.host(0).compose("app", &stack, "up -d").succeeds();
    cluster.kill(0);
    cluster.power_off(1);
    cluster.boot(1);
    readdress(&cluster, 0, "10.77.0.1", "10.77.0.101");
    readdress(&cluster, 1, "10.77.0.2", "10.77.0.102");
    cluster.start(1);
    cluster.within(secs(60), "the container runs without a manager", || {
        (cluster.pid_of(1, "app-at1-1")).ok_or_else(|| cluster.host(1).agent_log())
    });

    cluster.start(0);
    let worker = cluster.host(1);
    (worker.wharfie("join 10.77.0.102").fails_with(1)).says("no manager of this node's cluster");
    worker.wharfie("join 10.77.0.101").succeeds();
    settles(&cluster, 0, 1, "10.77.0.102");
    talk(&cluster, 0, 0, 1);
    cluster.host(0).wharfie("-p app down").succeeds();
}

/// The manager that both hints name has missed a commit, so it cannot win the election. Nobody tells it where the others
/// are, and it finds the leader only through Raft.
#[test]
fn managers_that_have_all_moved_find_each_other_after_one_hint_each() {
    let mut cluster = Cluster::of(3, 0);
    cluster.kill(0);
    cluster.within(secs(60), "the others commit a change", || {
        let updated = cluster.host(1).wharfie("node update --label-add a=b node1");
        (updated.code == 0)
            .then_some(())
            .ok_or_else(|| updated.to_string())
    });
    cluster.kill(1);
    cluster.kill(2);
    for host in 0..3 {
        let before = cluster.address(host);
        readdress(&cluster, host, &before, &format!("10.77.0.20{host}"));
        cluster.start(host);
    }
    for host in 1..3 {
        cluster.host(host).wharfie("join 10.77.0.200").succeeds();
    }
    agree(&cluster, 2, &[(0, "10.77.0.200"), (1, "10.77.0.201")]);
}

#[test]
fn a_node_keeps_the_unique_name_that_it_got_when_it_joined() {
    let mut cluster = Cluster::hosts(2);
    cluster.host(1).shell("hostname node0").succeeds();
    cluster.start(0);
    cluster.start(1);
    (cluster.host(1).wharfie("join 10.77.0.1").fails_with(1)).says("needs a token");
    cluster.init(0).succeeds();
    (cluster.join(1, 0, Role::Worker).succeeds()).says("the node is named node0-2");
    let has_names = |cluster: &Cluster, expected: [&str; 2]| {
        cluster.within(secs(60), "the nodes are ready", || {
            let nodes = cluster.nodes_seen_by(0)?;
            let is_ready =
                |name| (nodes.iter()).any(|it| it.hostname == name && it.status == "Ready");
            (expected.into_iter().all(is_ready))
                .then_some(())
                .ok_or_else(|| format!("{nodes:?}"))
        });
    };
    has_names(&cluster, ["node0", "node0-2"]);
    let process = format!("cat /proc/{}/comm", cluster.host(1).agent_pid());
    assert_eq!(cluster.host(1).shell(&process).stdout, "wharfie\n");

    let manager = cluster.host(0);
    let id_of = |name: &str| {
        let shown = manager.wharfie(&format!("node inspect {name}")).succeeds();
        let nodes: serde_json::Value = serde_json::from_str(&shown.stdout).unwrap();
        nodes[0]["id"].as_str().unwrap().to_owned()
    };
    let (manager_id, worker_id) = (id_of("node0"), id_of("node0-2"));
    let rename = |name: &str| manager.wharfie(&format!("node update --name {name} {worker_id}"));
    rename("NODE0").fails_with(1).says("already in use");
    // This name also abbreviates the manager's ID.
    rename(&manager_id[..6]).succeeds();
    rename("db").succeeds();
    cluster.kill(1);
    cluster.within(secs(60), "the worker is down", || {
        let nodes = cluster.nodes_seen_by(0)?;
        (nodes.iter().any(|it| it.status == "Down"))
            .then_some(())
            .ok_or_else(|| format!("{nodes:?}"))
    });
    cluster.start(1);
    has_names(&cluster, ["node0", "db"]);
}
