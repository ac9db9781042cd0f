//! `node drain` empties a node, and maintenance keeps a quorum of a service's replicas.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use super::data::SLEEP;
use crate::support::cluster::Cluster;
use crate::support::{Host, binary, eventually};

const MEMBERS: &str = "\
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['data:/data', 'wal:/wal']
    deploy: {replicas: 3}
volumes:
  data: {name: 'data-{{.Task.Slot}}'}
  wal: {name: 'wal-{{.Task.Slot}}'}
";

/// Returns the names and nodes of the running containers.
fn running(host: &Host) -> Vec<(String, String)> {
    let shown = host
        .wharfie("-p app ps --status running --format {{.Name}},{{.Node}}")
        .succeeds();
    let rows = shown
        .stdout
        .lines()
        .map(|line| line.split_once(',').unwrap());
    rows.map(|(name, node)| (name.to_owned(), node.to_owned()))
        .collect()
}

#[test]
fn a_drain_takes_the_volumes_along() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.compose("app", MEMBERS, "up -d").succeeds();
    let in_each = |script: &str| {
        let run = |slot| {
            host.wharfie_with(&[
                "container",
                "exec",
                &format!("app-db-{slot}"),
                "sh",
                "-c",
                script,
            ])
        };
        [1, 2, 3].map(|slot| run(slot).succeeds().stdout)
    };
    in_each("head -c 99999 /dev/urandom | tee /data/file >/wal/file");
    let before = in_each("sha256sum /data/file /wal/file");
    for (from, to) in [("node0", "node1"), ("node1", "node0")] {
        let line = format!("node drain --wait --move-volumes {from}");
        let placed = running(host);
        host.wharfie(&format!("--dry-run {line}"))
            .succeeds()
            .says(&format!(" to {to}"));
        assert_eq!(running(host), placed);
        host.wharfie(&line).succeeds().never_says("is not running");
        assert_eq!(
            Vec::from_iter(running(host).into_iter().map(|it| it.1)),
            [to; 3]
        );
        assert_eq!(in_each("sha256sum /data/file /wal/file"), before);
        host.wharfie(&format!("node update --availability active {from}"))
            .succeeds();
    }
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_drain_says_what_it_cannot_move() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let file =
        format!("services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: [/data], scale: 2}}}}");
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie(
        "container run -d --init --network none -v /data --name alone busybox:1.35 sleep 1000000",
    )
    .succeeds();
    let refused = host.wharfie("node drain --move-volumes node0");
    refused
        .fails_with(1)
        .says("the anonymous volumes of `alone`");
    assert_eq!(
        host.wharfie("node ls --format {{.Availability}}").stdout,
        "Active\nActive\n"
    );
    let drained = host.wharfie("node drain --wait node0").fails_with(1);
    drained
        .says("is not running: its node cannot run it: drained")
        .says("still running on node node0: alone");
    host.wharfie("container rm -fv alone").succeeds();
    host.wharfie("node drain --wait node0").succeeds();
    host.wharfie("container prune -f").succeeds();
    for list in ["-p app ps", "container ls"] {
        let listed = host.wharfie(list);
        listed.says("ago (held)").never_says("Restarting");
    }
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn maintenance_waits_for_a_member_that_is_away() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    host.compose("app", MEMBERS, "up -d").succeeds();
    let placed = running(host);
    let [first, second, third] = [0, 1, 2].map(|index| &placed[index].1);
    let waiting = "waiting for app-db-1 to be available";
    host.wharfie(&format!("node drain --wait {first}"))
        .succeeds();
    let blocked = host.wharfie(&format!("node drain --wait --wait-timeout 5 {second}"));
    blocked
        .fails_with(1)
        .says(waiting)
        .says("is not empty after 5 seconds");
    host.wharfie("-p app why db").says(waiting);

    let mut command = host.command(binary());
    command.args(["volume", "move", "data-2", "wal-2", third]);
    let mut moving = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(moving.stderr.take().unwrap()).lines();
    let note = notes.next().unwrap().unwrap();
    assert!(note.contains(waiting), "{note}");
    assert_eq!(running(host), placed[1..]);
    for node in [second, first] {
        host.wharfie(&format!("node update --availability active {node}"))
            .succeeds();
    }
    assert!(moving.wait().unwrap().success());
    assert_eq!(&running(host)[1].1, third);

    let together = host.wharfie(&format!("volume move data-2 wal-2 data-3 wal-3 {second}"));
    together.fails_with(1).says("would stop together");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn concurrent_backups_of_members_take_turns() {
    let host = Host::new();
    let hook = "    pre_stop: [{command: sleep 1}]\n    init: true";
    host.compose("app", &MEMBERS.replace("    init: true", hook), "up -d")
        .succeeds();
    std::thread::scope(|scope| {
        let backups = [1, 2, 3].map(|slot| {
            let (host, file) = (&host, host.path(&format!("backup{slot}")));
            scope.spawn(move || {
                host.wharfie(&format!("volume backup data-{slot} {}", file.display()))
                    .succeeds()
            })
        });
        while !backups.iter().all(|it| it.is_finished()) {
            let members = running(&host);
            assert!(members.len() >= 2, "{members:?}");
        }
    });
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn making_a_node_active_cancels_the_moves_of_its_drain() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    host.compose("app", MEMBERS, "up -d").succeeds();
    let node = &running(host)[1].1;
    host.wharfie("container stop app-db-1").succeeds();
    let availability = || host.wharfie("node ls --format {{.Availability}}").stdout;
    std::thread::scope(|scope| {
        let draining = scope.spawn(|| host.wharfie(&format!("node drain --move-volumes {node}")));
        eventually("the node is paused", || {
            availability().find("Pause").ok_or_else(String::new)
        });
        host.wharfie(&format!("node update --availability active {node}"))
            .succeeds();
        draining
            .join()
            .unwrap()
            .fails_with(1)
            .says("a later command has superseded the drain");
    });
    assert_eq!(availability(), "Active\n".repeat(3));
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_drain_outlives_its_client_unless_that_is_interrupted() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    host.compose("app", MEMBERS, "up -d").succeeds();
    let node = &running(host)[1].1;
    // The drain has to wait for this member.
    host.wharfie("container stop app-db-1").succeeds();
    let availability = || host.wharfie("node ls --format {{.Availability}}").stdout;
    for (signal, is_paused) in [("INT", false), ("KILL", true)] {
        let mut command = host.command(binary());
        command.args(["node", "drain", "--move-volumes", node]);
        let mut client = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut notes = BufReader::new(client.stderr.take().unwrap()).lines();
        let note = notes.next().unwrap().unwrap();
        assert!(
            note.contains("waiting for app-db-1 to be available"),
            "{note}"
        );
        // The process itself is `timeout`, which would pass SIGINT on twice, and SIGKILL not at all.
        host.shell(&format!("pkill -{signal} -P {}", client.id()))
            .succeeds();
        assert!(!client.wait().unwrap().success());
        assert_eq!(availability().contains("Pause"), is_paused, "{signal}");
    }
    host.wharfie("container start app-db-1").succeeds();
    eventually("the node is drained", || {
        availability().find("Drain").ok_or_else(availability)
    });
    let placed = running(host);
    assert_eq!(placed.len(), 3);
    assert!(placed.iter().all(|(_, other)| other != node), "{placed:?}");
    host.wharfie("-p app down -v").succeeds();
}
