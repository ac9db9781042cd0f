//! A managed plugin that dockerd has created and pushed.

use std::fs;

use serde_json::{Value, json};

use crate::alerts::alerts;
use crate::support::cluster::Cluster;
use crate::support::docker::{self, Dockerd};
use crate::support::storage::{Server, Storage};
use crate::support::{Host, eventually, root};

const NAME: &str = "127.0.0.1:5000/tools/rclone:1";
const FILE: &str = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000
    restart: always
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes:
  data: {driver: rclone, driver_opts: {type: local, path: /files}}
";

fn retry(host: &Host, script: &str) {
    eventually(script, || match host.shell(script) {
        ran if ran.code == 0 => Ok(()),
        ran => Err(ran.to_string()),
    });
}

/// All hosts serve the same repositories.
fn start_registry(host: &Host, storage: &Storage) -> Server {
    let config = json!({"version": 0.1, "http": {"addr": "127.0.0.1:5000"}, "storage": {"filesystem": {"rootdirectory": storage.path("registry")}}});
    fs::write(storage.path("registry.yml"), config.to_string()).unwrap();
    let server = Server::start(
        host,
        &format!("docker-registry serve {}", storage.path("registry.yml")),
    );
    retry(host, "curl -sf 127.0.0.1:5000/v2/");
    server
}

fn privileges(host: &Host, socket: &str) -> Value {
    let script = format!(
        "curl -s --unix-socket {} http://engine/plugins/privileges?remote={NAME}",
        host.path(socket).display()
    );
    serde_json::from_str(&host.shell(&script).stdout).unwrap()
}

/// Returns the privileges that dockerd asks for.
fn publish(storage: &Storage) -> Value {
    let (dockerd, directory) = (Dockerd::start(), storage.path("plugin"));
    let _registry = start_registry(&dockerd.host, storage);
    dockerd
        .host
        .shell(&format!(
            "sh {}/tests/scenarios/volume_plugins/rclone.sh {directory}",
            root().display()
        ))
        .succeeds();
    dockerd
        .docker(&["plugin", "create", NAME, &directory])
        .succeeds();
    dockerd.docker(&["plugin", "push", NAME]).succeeds();
    privileges(&dockerd.host, "docker.sock")
}

fn wait_for_data(host: &Host) {
    eventually("the volume is served", || {
        let ran = host.exec("app", "db", "cat /data/word");
        (ran.stdout == "kept\n")
            .then_some(())
            .ok_or_else(|| format!("{ran}{}", host.wharfie("-p app why db")))
    });
}

#[test]
fn a_plugin_runs_on_all_nodes_or_on_none_and_survives_their_crashes() {
    let storage = Storage::new();
    let (expected, mut cluster) = (publish(&storage), Cluster::of(1, 1));
    let host = cluster.host(0);
    let _registry = start_registry(host, &storage);
    assert_eq!(privileges(host, "run/wharfie.sock"), expected);
    host.wharfie(&format!("plugin install {NAME}"))
        .fails_with(1)
        .says("CAP_SYS_ADMIN");
    let install = format!(
        "plugin install --grant-all-permissions --alias rclone {NAME} files.source={}",
        storage.path("files")
    );
    host.wharfie(&install)
        .fails_with(1)
        .says("failed on node node1");
    assert_eq!(host.wharfie("plugin ls -q").stdout, "");

    let registry = start_registry(cluster.host(1), &storage);
    let docker = format!(
        "{} -H unix://{}",
        docker::client(),
        host.path("run/wharfie.sock").display()
    );
    host.shell(&format!("{docker} {install} args=--nonsense --disable"))
        .succeeds();
    drop(registry);
    host.compose("app", FILE, "up -d")
        .fails_with(1)
        .says("disabled");
    host.wharfie("plugin enable rclone")
        .fails_with(1)
        .says("it exited with code");
    host.wharfie("plugin set rclone FIXED=2")
        .fails_with(1)
        .says("not settable");
    host.wharfie("plugin set rclone args=--forget-state")
        .succeeds();
    host.wharfie("plugin upgrade --grant-all-permissions rclone")
        .succeeds();
    host.wharfie("plugin enable rclone").succeeds();
    host.shell(&format!("{docker} plugin ls"))
        .says("rclone:latest")
        .says("true");
    host.compose("app", FILE, "up -d").succeeds();
    host.exec("app", "db", "echo kept >/data/word").succeeds();
    host.wharfie("plugin rm rclone")
        .fails_with(1)
        .says("in use by volume app_data");

    let pid = cluster.pid_of(1, "app-db-1");
    cluster.kill(1);
    cluster.start(1);
    cluster.wait_until_ready();
    wait_for_data(cluster.host(0));
    assert_eq!(cluster.pid_of(1, "app-db-1"), pid);
    cluster.power_off(1);
    let (files, away) = (storage.path("files"), storage.path("away"));
    fs::rename(&files, &away).unwrap();
    cluster.boot(1);
    cluster.start(1);
    let host = cluster.host(0);
    alerts(host, &["Plugin rclone:latest has failed", "on node1"]);
    fs::rename(&away, &files).unwrap();
    wait_for_data(host);

    host.wharfie("plugin disable -f rclone").succeeds();
    host.wharfie("-p app down -v")
        .fails_with(1)
        .says("is disabled");
    host.wharfie("plugin rm -f rclone").succeeds();
    host.wharfie("-p app down -v").succeeds();
    assert!(fs::exists(storage.path("files/word")).unwrap());
}
