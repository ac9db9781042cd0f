//! Anonymous volumes and the directories of bind mounts move like named volumes.

use super::data::{SLEEP, has_data, hide_project};
use crate::support::cluster::Cluster;
use crate::support::eventually;

#[test]
fn anonymous_volumes_move_with_their_container_and_free_their_node() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.import("busybox", "box:1", &["--change", "VOLUME /data"]);
    let up = |version: u32| {
        let file = format!(
            "services: {{cache: {{image: 'box:1', {SLEEP}, volumes: [/more], environment: {{V: v{version}}}}}}}"
        );
        host.compose("app", &file, "up -d").succeeds();
    };
    let node = || host.wharfie("-p app ps -a --format {{.Node}}").stdout;
    let append = || host.exec("app", "cache", "echo $V >>/data/log").succeeds();
    let volumes = |index| cluster.host(index).wharfie("volume ls -q").stdout;
    up(1);
    append();
    host.exec("app", "cache", "hostname >/more/name").succeeds();
    if node() == "node1\n" {
        host.wharfie("volume move app-cache-1 node0").succeeds();
    }
    let names = volumes(0);
    assert_eq!(names.lines().count(), 2, "{names}");

    // One name from `volume ls` moves them all, and the source is deleted.
    let first = names.lines().next().unwrap();
    host.wharfie(&format!("volume move {first} node1"))
        .succeeds();
    assert_eq!((&*node(), volumes(1)), ("node1\n", names.clone()));
    eventually("the source is deleted", || {
        volumes(0)
            .is_empty()
            .then_some(())
            .ok_or_else(|| volumes(0))
    });
    up(2);
    append();

    // The successor of a container that has never existed on the node finds them too.
    host.wharfie("-p app stop").succeeds();
    host.wharfie("volume move app-cache-1 node0").succeeds();
    host.wharfie("volume prune -f").succeeds();
    up(3);
    append();
    host.wharfie("volume move app-cache-1 node1").succeeds();

    let worker = cluster.host(1);
    worker.wharfie("leave").fails_with(1).says("volume move");
    host.wharfie("node drain --wait --move-volumes node1")
        .succeeds()
        .says("app-cache-1 to node0");
    worker.wharfie("leave").succeeds();
    has_data(&cluster, 0, "cache", "v1\nv2\nv3\n");
    host.exec("app", "cache", "test $(hostname) = $(cat /more/name)")
        .succeeds();
    assert_eq!(volumes(0), names);
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(volumes(0), "");
}

#[test]
fn a_directory_moves_and_no_other_files_are_lost() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    let directory = hide_project(&cluster);
    let path = format!("{directory}/state/db");
    let on = |index, script: &str| {
        let script = script.replace("PATH", &path);
        cluster.host(index).shell(&script).succeeds().stdout
    };
    let up = |version: u32| {
        let file = format!(
            "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['./state/db:/data'], environment: {{V: v{version}}}}}}}"
        );
        host.compose("app", &file, "up -d").succeeds();
        host.exec("app", "db", "echo $V >>/data/log").succeeds();
    };
    let node = || host.wharfie("-p app ps --format {{.Node}}").stdout;
    let relocate = |words: &str| host.wharfie(&format!("volume move {path} {words}"));
    on(
        0,
        "mkdir -p PATH && touch PATH/log && chown 70:71 PATH && chmod 750 PATH",
    );
    up(1);

    on(1, "mkdir -p PATH && touch PATH/other");
    relocate("node1").fails_with(1).says("--overwrite");
    assert_eq!((&*node(), &*on(1, "ls PATH")), ("node0\n", "other\n"));
    relocate("node1 --overwrite").succeeds();
    assert_eq!(on(1, "ls PATH; stat -c %u:%g:%a PATH"), "log\n70:71:750\n");
    // The files on the deploying host do not draw the service back.
    up(2);
    assert_eq!(node(), "node1\n");
    relocate("node0").fails_with(1).says("--overwrite");

    host.wharfie("node drain --wait --move-volumes node1")
        .succeeds()
        .says(&format!("{path} to node2"));
    host.exec("app", "db", "echo moved >>/data/log").succeeds();
    let logs = [0, 1, 2].map(|index| on(index, "cat PATH/log"));
    assert_eq!(logs, ["v1\n", "v1\nv2\n", "v1\nv2\nmoved\n"]);
    eventually("nothing is left beside the directory", || {
        let found = [1, 2].map(|index| on(index, "ls -A PATH/..")).concat();
        (found == "db\ndb\n").then_some(()).ok_or(found)
    });
    host.wharfie("volume move /dev/shm node0")
        .fails_with(1)
        .says("no stack has data");
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(on(1, "cat PATH/log"), "v1\nv2\n");

    // Only files are in the way, not the memory of them.
    on(0, "rm -r PATH");
    relocate("node0").succeeds();
    relocate("node2 --overwrite").succeeds();

    // After a loss, no container starts on an earlier copy unless it is adopted.
    cluster.host(2).wharfie("leave --force").succeeds();
    let discard = || host.wharfie(&format!("volume discard {path}"));
    discard()
        .fails_with(1)
        .says("an earlier copy")
        .says("node1");
    for index in [0, 1] {
        on(index, "rm -r PATH");
    }
    discard().succeeds();
}
