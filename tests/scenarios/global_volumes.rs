//! Checks a database whose volume a global service mounts too, and thereby creates on every node.

use super::data::{SLEEP, has_data};
use crate::support::cluster::{Cluster, secs};

/// Returns a file in which the global service, if there is one, has this access to the volume.
fn file(access: Option<&str>) -> String {
    let shipper = access.map_or(String::new(), |access| {
        format!("shipper: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data:{access}'], deploy: {{mode: global}}}}")
    });
    format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}
  {shipper}
volumes: {{data: }}
"
    )
}

/// Returns a manager and a worker, which has the database.
fn deployed(access: &str) -> Cluster {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    for availability in ["drain", "active"] {
        let line = format!("node update --availability {availability} node0");
        first.wharfie(&line).succeeds();
        first
            .compose("app", &file(Some(access)), "up -d")
            .succeeds();
    }
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    cluster
}

#[test]
fn a_global_reader_does_not_hide_the_loss_of_a_volume() {
    let mut cluster = deployed("ro");
    let first = cluster.host(0);
    let backup = first.path("data.tar").display().to_string();
    let started_at = || first.inspect("app-shipper-2")["State"]["StartedAt"].clone();
    let before = started_at();
    first
        .wharfie(&format!("volume backup app_data {backup}"))
        .succeeds();
    assert!(before.is_string() && started_at() == before);

    cluster.power_off(1);
    let first = cluster.host(0);
    cluster.within(secs(90), "the node is down", || {
        let shown = first.wharfie("node ls --format {{.Status}}").stdout;
        shown.contains("Down").then_some(()).ok_or(shown)
    });
    first
        .wharfie("node rm --force node1")
        .succeeds()
        .says("app_data");
    first
        .compose("app", &file(Some("ro")), "up -d --force-recreate shipper")
        .succeeds();
    first
        .wharfie("-p app why db")
        .says("was lost on node node1");
    first
        .wharfie(&format!("volume restore -y app_data {backup}"))
        .succeeds();
    for service in ["db", "shipper"] {
        has_data(&cluster, 0, service, "kept\n");
    }
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_volume_can_move_after_its_global_service_is_removed() {
    for access in ["ro", "rw"] {
        let cluster = deployed(access);
        let first = cluster.host(0);
        let relocate = |flag: &str| first.wharfie(&format!("volume move {flag} app_data node0"));
        relocate("").fails_with(1).says("global service");
        first
            .compose("app", &file(None), "up -d --remove-orphans")
            .succeeds();
        if access == "rw" {
            relocate("").fails_with(1).says("volume adopt");
            first
                .wharfie("volume adopt app_data node0")
                .fails_with(1)
                .says("stop them first");
            first.wharfie("volume adopt app_data node1").succeeds();
            relocate("").fails_with(1).says("different data");
            relocate("--overwrite").succeeds();
        } else {
            relocate("").succeeds();
        }
        has_data(&cluster, 0, "db", "kept\n");
        first.wharfie("-p app ps --format {{.Node}}").says("node0");
        first.wharfie("-p app down -v -t 0").succeeds();
        for index in 0..2 {
            assert!(!cluster.host(index).path("data/volumes/app_data").exists());
        }
    }
}

#[test]
fn a_one_off_reader_does_not_hide_the_copies_of_other_nodes() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    // The volume gets the node on which `run` starts its container.
    for availability in ["drain", "active"] {
        let line = format!("node update --availability {availability} node1");
        first.wharfie(&line).succeeds();
        first
            .compose("app", &file(Some("ro")), "up -d shipper")
            .succeeds();
    }
    first
        .compose("app", &file(Some("ro")), "run --rm shipper true")
        .succeeds();
    let backup = first.path("data.tar").display().to_string();
    first
        .wharfie(&format!("volume backup app_data {backup}"))
        .fails_with(1)
        .says("several nodes have their own data");
    first.wharfie("-p app down -v -t 0").succeeds();
}
