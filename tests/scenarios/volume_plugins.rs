//! Docker's volume plugins, tested with `rclone serve docker`.

mod managed;

use std::fs;

use crate::support::cluster::Cluster;
use crate::support::machine::Part;
use crate::support::storage::{Server, Storage};
use crate::support::{Host, eventually, root};

const SOCKET: &str = "/run/docker/plugins/rclone.sock";

fn volumes(host: &Host) -> String {
    host.shell(&format!(
        "curl -s --unix-socket {SOCKET} -d '{{}}' http://plugin/VolumeDriver.List"
    ))
    .stdout
}

fn start_plugin(host: &Host, storage: &Storage) -> Server {
    let (base, cache) = (storage.path("mount"), storage.path("cache"));
    let server = Server::start(
        host,
        &format!(
            "rclone serve docker --base-dir {base} --cache-dir {cache} --socket-addr {SOCKET} --no-spec"
        ),
    );
    eventually("the plugin answers", || {
        volumes(host)
            .contains("Volumes")
            .then_some(())
            .ok_or_else(String::new)
    });
    server
}

#[test]
fn a_plugin_keeps_no_mount_after_a_crash_of_the_node() {
    let (storage, mut host) = (Storage::new(), Host::new());
    let (files, mount) = (storage.path("files"), storage.path("mount/app_data"));
    host.shell("mount -t tmpfs none /run && mkdir -p /run/docker/plugins")
        .succeeds();
    host.may_change(Part::Mounts, &mount);
    let file = format!(
        "
services:
  db: {{image: 'busybox:1.35', init: true, command: sleep 1000, volumes: ['data:/data']}}
volumes:
  data: {{driver: rclone, driver_opts: {{type: local, path: {files}}}}}
"
    );
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("plugin \"rclone\" not found");
    let plugin = start_plugin(&host, &storage);
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "db", "echo kept >/data/word").succeeds();
    host.wharfie("volume ls").says("rclone");

    let pid = host.state("app-db-1").pid;
    host.kill_agent();
    host.shell(&format!("kill -9 {pid}")).succeeds();
    host.start_agent();
    // Looking at the mount itself, as mountpoint(1) does, could make the unmount fail as busy.
    eventually("the plugin has unmounted it", || {
        (!host.shell("cat /proc/self/mounts").stdout.contains(&mount))
            .then_some(())
            .ok_or_else(|| volumes(&host))
    });

    drop(plugin);
    host.wharfie("-p app start")
        .fails_with(1)
        .says("cannot reach plugin");
    let _plugin = start_plugin(&host, &storage);
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "db", "cat /data/word").says("kept");
    host.wharfie("-p app down -v").succeeds();
    assert!(!volumes(&host).contains("app_data"));
    assert_eq!(
        fs::read_to_string(format!("{files}/word")).unwrap(),
        "kept\n"
    );
}

#[test]
fn a_disk_is_unmounted_on_one_node_before_it_is_mounted_on_the_next() {
    let (storage, mut cluster) = (Storage::new(), Cluster::of(1, 2));
    let _plugins = [0, 1, 2].map(|index| {
        let host = cluster.host(index);
        host.shell("mount -t tmpfs none /run && mkdir -p /run/docker/plugins")
            .succeeds();
        let server = Server::start(
            host,
            &format!(
                "python3 {}/tests/scenarios/volume_plugins/disk.py {}",
                root().display(),
                storage.path("")
            ),
        );
        host.shell("until test -S /run/docker/plugins/disk.sock; do sleep 0.1; done")
            .succeeds();
        server
    });
    let file = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000
    volumes: ['data:/data', {type: volume, source: data, target: /part, volume: {subpath: part}}]
    deploy: {placement: {constraints: [node.hostname == NODE]}}
volumes:
  data: {driver: disk}
";
    let (host, exists) = (cluster.host(0), |name| {
        fs::exists(storage.path(name)).unwrap()
    });
    fs::create_dir(storage.path("files/part")).unwrap();
    for node in ["node1", "node2"] {
        host.compose("app", &file.replace("NODE", node), "up -d")
            .succeeds();
        host.exec("app", "db", &format!("echo {node} >>/part/log"))
            .succeeds();
    }
    host.exec("app", "db", "cat /data/part/log")
        .says("node1\nnode2");
    assert!(!exists("conflict"));

    fs::write(storage.path("busy"), "").unwrap();
    host.wharfie("-p app down").succeeds();
    fs::remove_file(storage.path("busy")).unwrap();
    eventually("the unmount is retried", || {
        (!exists("holder")).then_some(()).ok_or_else(String::new)
    });
    cluster.kill(1);
    eventually("the node is down", || {
        cluster
            .host(0)
            .wharfie("node ls")
            .stdout
            .contains("Down")
            .then_some(())
            .ok_or_else(String::new)
    });
    cluster.host(0).wharfie("volume rm app_data").succeeds();
}
