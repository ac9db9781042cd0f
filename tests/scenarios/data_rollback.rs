//! `rollback --with-data` undoes an update together with what it has done to a volume.

use std::fs;

use crate::support::Host;

/// The migration records its version, and the server refuses any other.
const FILE: &str = r#"
services:
  migrate:
    image: busybox:1.35
    command: [sh, -c, 'grep -qs VERSION /data/schema || echo VERSION >>/data/schema; case VERSION in bad*) false; esac']
    volumes: ['data:/data']
  app:
    image: busybox:1.35
    init: true
    command: [sh, -c, 'test $$(tail -n 1 /data/schema) = VERSION && exec sleep 1000']
    volumes: ['data:/data']
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes:
  data: {x-wharfie: {snapshot: before-update}}
"#;

#[test]
fn an_update_is_undone_with_its_data_even_after_failed_repairs() {
    let host = Host::new();
    let up = |version: &str| host.compose("shop", &FILE.replace("VERSION", version), "up -d");
    let content = || {
        host.exec("shop", "app", "cat /data/schema /data/rows")
            .succeeds()
            .stdout
    };
    up("v1").succeeds();
    host.exec("shop", "app", "echo old >/data/rows").succeeds();
    up("v1").succeeds().never_says("snapshot");
    up("v2").succeeds().says("snapshot");
    host.exec("shop", "app", "echo new >/data/rows").succeeds();
    host.wharfie("-p shop rollback --with-data")
        .fails_with(1)
        .says("discard all later changes");
    host.wharfie("-p shop --dry-run rollback --with-data -y")
        .succeeds();
    assert_eq!(content(), "v1\nv2\nnew\n");
    host.wharfie("-p shop rollback --with-data -y").succeeds();
    assert_eq!(content(), "v1\nold\n");

    host.exec("shop", "app", "echo later >/data/rows")
        .succeeds();
    for version in ["bad1", "bad2", "bad3", "bad4"] {
        up(version).fails_with(1).says("also restores shop_data");
    }
    assert_eq!(
        fs::read_dir(host.path("data/snapshots/local/shop_data"))
            .unwrap()
            .count(),
        3
    );
    host.wharfie("-p shop rollback --with-data -y --to 1")
        .fails_with(1)
        .says("no snapshot");
    host.wharfie("-p shop rollback --with-data -y").succeeds();
    assert_eq!(content(), "v1\nlater\n");
    host.wharfie("-p shop rollback --with-data -y")
        .fails_with(1)
        .says("already been rolled back");
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn a_service_that_the_file_no_longer_has_comes_back() {
    let host = Host::new();
    let extra = "services:\n  extra: {image: 'busybox:1.35', init: true, command: sleep 1000, depends_on: [app]}";
    host.compose(
        "shop",
        &FILE.replace("VERSION", "v1").replace("services:", extra),
        "up -d",
    )
    .succeeds();
    let run = |words| host.compose("shop", &FILE.replace("VERSION", "v2"), words);
    run("up -d --remove-orphans").succeeds();
    run("run -d --no-deps --name shell app").succeeds();
    run("rollback --with-data -y")
        .fails_with(1)
        .says("container shell")
        .never_says("Stopped");
    host.wharfie("container rm -f shell").succeeds();
    run("rollback --with-data -y")
        .succeeds()
        .never_says("does not start");
    host.exec("shop", "extra", "true").succeeds();
    assert_eq!(host.exec("shop", "app", "cat /data/schema").stdout, "v1\n");
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn a_replica_without_a_snapshot_prevents_the_rollback() {
    let host = Host::new();
    let file = "
services:
  db: {image: 'busybox:1.35', init: true, command: sleep 100COUNT, scale: COUNT, volumes: ['data:/data']}
volumes:
  data: {name: 'data{{.Task.Slot}}', x-wharfie: {snapshot: before-update}}
";
    for count in ["1", "2"] {
        host.compose("shop", &file.replace("COUNT", count), "up -d")
            .succeeds();
    }
    host.wharfie("-p shop rollback --with-data -y")
        .fails_with(1)
        .says("volume data2 has no snapshot");
    host.compose("shop", &file.replace("COUNT", "2"), "scale db=1")
        .succeeds();
    host.wharfie("-p shop rollback --with-data -y")
        .succeeds()
        .says("Restored volume data1");
    host.wharfie("-p shop down -v").succeeds();
}

/// Deploys two versions that record their starts. The first needs the directory `first`, without a file `broken`.
fn deploy_two_versions(host: &Host, more: &str) {
    let directory = host.path("first");
    fs::create_dir_all(&directory).unwrap();
    let bind = format!(
        "{{type: bind, source: {}, target: /first, read_only: true, bind: {{create_host_path: false}}}}",
        directory.display()
    );
    for (version, bind) in [("v1", bind.as_str()), ("v2", "")] {
        host.import_with("127.0.0.1:1/app", &[("etc/version", "0:0 755", version)]);
        let file = format!(
            "services:
  app: {{image: '127.0.0.1:1/app', init: true, volumes: ['data:/data', {bind}], {more}
    command: sh -c 'cat /etc/version >>/data/starts; test ! -e /first/broken && sleep 1000'}}
volumes: {{data: {{x-wharfie: {{snapshot: before-update}}}}}}"
        );
        host.compose("shop", &file, "up -d --wait").succeeds();
    }
}

fn starts(host: &Host) -> String {
    host.wharfie("container run --rm -v shop_data:/data busybox:1.35 cat /data/starts")
        .succeeds()
        .stdout
}

#[test]
fn no_data_is_discarded_for_a_version_whose_image_is_gone() {
    let host = Host::new();
    deploy_two_versions(&host, "");
    host.wharfie("image prune -af").succeeds();
    host.wharfie("-p shop rollback --with-data -y")
        .fails_with(1)
        .says("load it first")
        .never_says("Stopped");
    host.exec("shop", "app", "cat /data/starts").says("v1v2");
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn the_undone_version_never_runs_on_the_restored_data() {
    let host = Host::new();
    let automatic = "deploy: {update_config: {failure_action: rollback, monitor: 3s}},";
    for (more, damage) in [("", "rmdir first"), (automatic, "touch first/broken")] {
        deploy_two_versions(&host, more);
        host.shell(&format!("cd {} && {damage}", host.path("").display()))
            .succeeds();
        host.wharfie("-p shop rollback --with-data -y")
            .fails_with(1)
            .says("Restored");
        host.wharfie("-p shop start");
        assert!(!starts(&host).contains("v2"), "{damage}");
        host.wharfie("-p shop down -v").succeeds();
    }
}
