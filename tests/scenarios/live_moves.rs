//! A volume is copied while its container runs, and a failure during that copy stops nothing.

use std::fs;
use std::process::Child;

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, binary, cgroups, eventually};

const FILE: &str = "\
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['data:/data']
volumes: {data: }
";
const MOVE: &str = "volume move app_data node2";

/// Runs the container on node1, with data that node2 needs minutes to receive.
fn with_slow_destination() -> Cluster {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    host.compose("app", FILE, "up -d").succeeds();
    host.wharfie("volume move app_data node1").succeeds();
    let fill = "dd if=/dev/urandom of=/data/blob bs=1M count=40; echo old >/data/a";
    host.exec("app", "db", fill).succeeds();
    slow_down(&cluster);
    cluster
}

/// The queue is short, so that the node's session does not wait behind the copy.
fn slow_down(cluster: &Cluster) {
    let line = "tc qdisc add dev port2 root tbf rate 2mbit burst 16kb latency 100ms";
    cluster.switch().shell(line).succeeds();
}

fn speed_up(cluster: &Cluster) {
    cluster
        .switch()
        .shell("tc qdisc del dev port2 root")
        .succeeds();
}

#[track_caller]
fn wait_for_copy(cluster: &Cluster, exists: bool) {
    let volumes = cluster.host(2).path("data/volumes");
    cluster.within(
        secs(60),
        "the unfinished copy appears or disappears",
        || {
            let mut copies = (fs::read_dir(&volumes).unwrap().flatten())
                .filter(|entry| entry.file_name().to_string_lossy().starts_with(".copy-"));
            // The second file in the pool is the large one.
            let found = copies.any(|copy| !exists || copy.path().join("_data/2").exists());
            (found == exists).then_some(()).ok_or_else(String::new)
        },
    );
}

#[test]
fn a_container_runs_and_writes_while_its_volume_is_copied() {
    let cluster = with_slow_destination();
    let host = cluster.host(0);
    let describe = "cd /data; ls; stat -c '%n %a %h %s' b new renamed; sha256sum b new renamed";
    let before = std::thread::scope(|scope| {
        let moving = scope.spawn(|| host.wharfie(MOVE));
        wait_for_copy(&cluster, true);
        let edit = "cd /data && echo x | dd of=blob conv=notrunc && mv blob renamed && rm a && echo 1 >new && ln new b && chmod 600 b";
        host.exec("app", "db", edit).succeeds();
        let before = host.exec("app", "db", describe).succeeds().stdout;
        speed_up(&cluster);
        moving.join().unwrap().succeeds();
        before
    });
    host.wharfie("-p app ps --format {{.Node}}").says("node2");
    assert_eq!(host.exec("app", "db", describe).stdout, before);
    wait_for_copy(&cluster, false);
    host.wharfie("-p app down -v").succeeds();
}

/// Starts the move, and returns when the large file is being copied.
fn begin_move(cluster: &Cluster) -> Child {
    let mut command = cluster.host(0).command(binary());
    let moving = command.args(MOVE.split(' ')).spawn().unwrap();
    wait_for_copy(cluster, true);
    moving
}

#[test]
fn a_move_that_is_canceled_or_fails_early_stops_no_container_and_leaves_no_copy() {
    let mut cluster = with_slow_destination();
    let pid = cluster.pid_of(1, "app-db-1").unwrap();
    let mut moving = begin_move(&cluster);
    // The timeout(1) wrapper would send the signal twice, and a second Ctrl-C does not wait for the cancellation.
    let interrupt = format!("pkill -INT -P {}", moving.id());
    cluster.host(0).shell(&interrupt).succeeds();
    assert_eq!(moving.wait().unwrap().code(), Some(130));
    speed_up(&cluster);
    wait_for_copy(&cluster, false);

    slow_down(&cluster);
    let mut moving = begin_move(&cluster);
    cluster.kill(1);
    speed_up(&cluster);
    assert_eq!(moving.wait().unwrap().code(), Some(1));
    wait_for_copy(&cluster, false);
    cluster.start(1);
    cluster.wait_until_ready();
    let known = || cluster.pid_of(1, "app-db-1").ok_or_else(String::new);
    assert_eq!(eventually("the node knows its container", known), pid);
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

#[test]
fn a_move_outlives_its_client_and_the_leader() {
    let mut cluster = with_slow_destination();
    let digest = |cluster: &Cluster| cluster.host(0).exec("app", "db", "sha256sum /data/*");
    let before = digest(&cluster).succeeds().stdout;
    let mut moving = begin_move(&cluster);
    (cluster.host(0).shell(&format!("kill {}", moving.id()))).succeeds();
    assert!(!moving.wait().unwrap().success());
    cluster.kill(0);
    speed_up(&cluster);
    wait_for_copy(&cluster, false);
    cluster.start(0);
    eventually("the container runs on its new node", || {
        let listed = cluster
            .host(0)
            .wharfie("-p app ps --format {{.Node}}:{{.State}}");
        (listed.stdout == "node2:running\n")
            .then_some(())
            .ok_or_else(|| listed.to_string())
    });
    assert_eq!(digest(&cluster).succeeds().stdout, before);
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

#[test]
fn a_move_does_not_finish_with_data_that_another_move_has_left_behind() {
    let cluster = with_slow_destination();
    let host = cluster.host(0);
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| host.wharfie(MOVE));
        wait_for_copy(&cluster, true);
        host.wharfie("volume move app_data node0").succeeds();
        host.exec("app", "db", "echo new >/data/a").succeeds();
        speed_up(&cluster);
        moving
            .join()
            .unwrap()
            .fails_with(1)
            .says("a later command has superseded the move");
    });
    assert_eq!(host.exec("app", "db", "cat /data/a").stdout, "new\n");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_move_fails_if_the_container_cannot_run_on_the_new_node() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let port = "    ports: [{target: 80, published: 8080, mode: host}]\n    init: true";
    let file = FILE.replace("    init: true", port);
    host.wharfie("node update --availability pause node1")
        .succeeds();
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    host.compose("rival", &file, "up -d").succeeds();
    let pid = cluster.pid_of(0, "app-db-1").unwrap();
    let relocate = || host.wharfie("volume move app_data node1").fails_with(1);
    relocate()
        .says("node node1 cannot run the containers")
        .says("8080");
    assert_eq!(cluster.pid_of(0, "app-db-1"), Some(pid));

    // The cluster does not know about this listener.
    host.wharfie("-p rival down -v").succeeds();
    let _listener = cluster.host(1).tcp_listener("0.0.0.0:8080");
    relocate().says("has moved, but a container has not started again");
    host.wharfie("-p app down -v").succeeds();
}

/// The nodes of `examples/cluster`, like these hosts, share one cgroup hierarchy.
#[test]
fn the_old_node_leaves_the_new_cgroup_of_a_moved_container_alone() {
    let host = Host::new();
    host.compose("app", FILE, "up -d").succeeds();
    let cgroup = cgroups(host.inspect("app-db-1")["Id"].as_str().unwrap()).remove(0);
    host.wharfie("-p app stop").succeeds();
    fs::create_dir_all(&cgroup).unwrap();
    host.wharfie("-p app down -v").succeeds();
    fs::remove_dir(&cgroup).unwrap();
}

#[test]
fn a_move_fails_if_a_healthy_container_becomes_unhealthy() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    // The file is outside the volume, and so it stays behind.
    let check = "    healthcheck: {test: 'test -e /ok || ! test -e /data/used', interval: 1s}\n    init: true";
    host.compose(
        "app",
        &FILE.replace("    init: true", check),
        "up -d --wait",
    )
    .succeeds();
    host.exec("app", "db", "touch /ok /data/used").succeeds();
    let node = host.wharfie("-p app ps --format {{.Node}}").stdout;
    host.wharfie(&format!("node drain --wait {node}"))
        .succeeds();
    let drained = host.wharfie(&format!("node drain --move-volumes {node}"));
    drained
        .fails_with(1)
        .says("container app-db-1 is not healthy");
    host.wharfie("-p app down -v").succeeds();
}
