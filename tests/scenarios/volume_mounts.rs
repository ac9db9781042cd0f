//! Checks that a volume's `driver_opts` and subpaths are mounted only while they are used, and that
//! a container gets the directory that their path names when it starts.
//!
//! Source: dockerd 20.10, which mounts a volume for its first container, and unmounts it after the last.

use super::data::SLEEP;
use crate::support::cluster::Cluster;
use crate::support::{Host, eventually};

#[track_caller]
fn has_no_volume_mounts(host: &Host) {
    let directory = host.path("data/volumes");
    eventually("the volumes are unmounted", || {
        let mounts = host.shell(&format!("grep ' {}/' /proc/mounts", directory.display()));
        mounts.stdout.is_empty().then_some(()).ok_or(mounts.stdout)
    });
}

#[test]
fn a_container_gets_the_directory_that_has_replaced_a_device_or_a_subpath() {
    let host = Host::new();
    host.wharfie("volume create plain").succeeds();
    host.wharfie("container run --rm --network none -v plain:/v busybox:1.35 true")
        .succeeds();
    let device = host.path("device").display().to_string();
    let subpath = host
        .path("data/volumes/plain/_data/part")
        .display()
        .to_string();
    let file = format!(
        "services:
  web:
    {{image: busybox:1.35, {SLEEP}, volumes: ['bound:/a:ro', {{type: volume, source: plain, target: /b, read_only: true, volume: {{subpath: part}}}}]}}
volumes:
  plain: {{external: true}}
  bound: {{driver_opts: {{type: none, o: bind, device: {device}}}}}
"
    );
    let steps = [
        (None, "true", "up -d"),
        (Some("down"), "mv $d $d.1", "up -d"),
        (Some("stop"), "rm -r $d", "start"),
        (None, "mv $d $d.2", "up -d --force-recreate"),
        (None, "rm -r $d", "up -d --force-recreate"),
        (None, "rm -r $d", "restart"),
    ];
    for (number, (before, removal, after)) in steps.into_iter().enumerate() {
        if let Some(line) = before {
            host.compose("app", &file, line).succeeds();
            has_no_volume_mounts(&host);
        }
        let script = format!(
            "for d in {device} {subpath}; do {removal}; mkdir $d; echo {number} >$d/file; done"
        );
        host.shell(&script).succeeds();
        host.compose("app", &file, after).succeeds();
        let seen = host.exec("app", "web", "cat /a/file /b/file");
        assert_eq!(seen.stdout, format!("{number}\n{number}\n"), "{seen}");
    }
    let backup = host.path("backup.tar").display().to_string();
    for line in [
        "stop",
        "cp web:/a/file -",
        &format!("volume backup app_bound {backup}"),
        "create --force-recreate",
    ] {
        host.compose("app", &file, line).succeeds();
        has_no_volume_mounts(&host);
    }
    host.shell(&format!("tar -tf {backup}")).says("file");
    host.compose("app", &file, "down -v").succeeds();
    host.wharfie("volume rm plain").succeeds();
}

#[test]
fn a_tmpfs_volume_lives_as_long_as_a_container_uses_it() {
    let mut cluster = Cluster::of(1, 0);
    let file = format!(
        "services:
  owner: {{image: busybox:1.35, {SLEEP}, volumes: ['memory:/data']}}
  borrower: {{image: busybox:1.35, {SLEEP}, volumes_from: [owner]}}
volumes: {{memory: {{driver_opts: {{type: tmpfs, device: tmpfs}}}}}}
"
    );
    let host = cluster.host(0);
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "owner", "touch /data/file").succeeds();
    host.wharfie("container stop app-owner-1").succeeds();
    cluster.kill(0);
    cluster.start(0);
    let host = cluster.host(0);
    host.wharfie("container start app-owner-1").succeeds();
    let backup = host.path("backup.tar").display().to_string();
    host.wharfie(&format!("volume backup app_memory {backup}"))
        .succeeds();
    host.shell(&format!("tar -tf {backup}")).says("file");
    host.exec("app", "owner", "test -e /data/file").succeeds();

    host.wharfie("-p app stop").succeeds();
    let copy = |path: &str| host.wharfie(&format!("container cp /etc/group app-owner-1:{path}"));
    copy("/data/file")
        .fails_with(1)
        .says("volume app_memory is in memory");
    copy("/file").succeeds();
    has_no_volume_mounts(host);
    host.wharfie("-p app start").succeeds();
    host.exec("app", "owner", "test ! -e /data/file").succeeds();
    host.wharfie("-p app down -v").succeeds();
}
