//! `rollback --with-data` undoes an update together with what it has done to a volume.

use std::fs;

use crate::support::cluster::Cluster;
use crate::support::{Host, binary, eventually};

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
        let start = host.wharfie("-p shop start");
        assert!(start.code <= 1, "{start}");
        assert!(!starts(&host).contains("v2"), "{damage}");
        host.wharfie("-p shop down -v").succeeds();
    }
}

/// Records each start. The hook keeps the stack stopping until the file `hold` is gone.
const SLOW_STOP: &str = "
services:
  app:
    image: busybox:1.35
    init: true
    command: sh -c 'printf VERSION >>/data/starts; exec sleep 1000'
    pre_stop: [{command: sh -c 'while test -e /data/hold; do test -e /data/stopping || touch /data/stopping; sleep 0.1; done'}]
    stop_grace_period: 2m
    volumes: ['data:/data']
volumes: {data: {x-wharfie: {snapshot: before-update}}}
";

#[test]
fn a_rollback_outlives_its_client_and_its_node_and_no_start_comes_between() {
    let mut host = Host::new();
    for version in ["v1", "v2"] {
        let file = SLOW_STOP.replace("VERSION", version);
        host.compose("shop", &file, "up -d --wait").succeeds();
    }
    let data = host.path("data/volumes/shop_data/_data");
    fs::write(data.join("hold"), "").unwrap();
    let spawn = |host: &Host, words: &str| {
        let mut command = host.command(binary());
        command.args(words.split(' ')).spawn().unwrap()
    };
    let mut rollback = spawn(&host, "-p shop rollback --with-data -y");
    eventually("the stack is stopping", || {
        fs::metadata(data.join("stopping")).map_err(|error| error.to_string())
    });
    host.compose(
        "shop",
        &SLOW_STOP.replace("VERSION", "v2"),
        "run --rm app true",
    )
    .says("is in progress");
    host.kill_agent();
    assert!(!rollback.wait().unwrap().success());
    host.start_agent();
    let mut start = spawn(&host, "-p shop start");
    // The new node may have stopped the container without its hook, and replaced the data already.
    let _ = fs::remove_file(data.join("hold"));
    eventually(
        "only the earlier version has run on the restored data",
        || match fs::read_to_string(data.join("starts")) {
            Ok(starts) if starts == "v1v1" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    start.wait().unwrap();
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn a_rollback_without_room_for_its_data_stops_nothing() {
    let mut host = Host::bare();
    host.mount_data_disk("300m");
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    let up = |version| {
        host.compose(
            "shop",
            &SLOW_STOP.replace("VERSION", version),
            "up -d --wait",
        )
    };
    up("v1").succeeds();
    host.exec(
        "shop",
        "app",
        "dd if=/dev/urandom of=/data/blob bs=1M count=60",
    )
    .succeeds();
    up("v2").succeeds();
    let (pid, filler) = (host.state("shop-app-1").pid, host.path("data/filler"));
    host.shell(&format!("fallocate -l 125M {}", filler.display()))
        .succeeds();
    host.wharfie("-p shop rollback --with-data -y")
        .fails_with(1)
        .says("space");
    assert_eq!(host.state("shop-app-1").pid, pid);
    host.shell(&format!("rm {}", filler.display())).succeeds();
    host.wharfie("-p shop rollback --with-data -y").succeeds();
    assert_eq!(host.exec("shop", "app", "cat /data/starts").stdout, "v1v1");
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn an_update_ends_a_rollback_that_is_still_stopping_the_stack() {
    let host = Host::new();
    let up = |version| {
        host.compose(
            "shop",
            &SLOW_STOP.replace("VERSION", version),
            "up -d --wait",
        )
    };
    up("v1").succeeds();
    up("v2").succeeds();
    let data = host.path("data/volumes/shop_data/_data");
    fs::write(data.join("hold"), "").unwrap();
    std::thread::scope(|scope| {
        let rollback = scope.spawn(|| host.wharfie("-p shop rollback --with-data -y"));
        eventually("the stack is stopping", || {
            fs::metadata(data.join("stopping")).map_err(|error| error.to_string())
        });
        let update = scope.spawn(|| up("v3"));
        eventually("the update has its deployment", || {
            let listed = host.wharfie("-p shop rollout history").succeeds().stdout;
            (listed.lines().count() == 4).then_some(()).ok_or(listed)
        });
        fs::remove_file(data.join("hold")).unwrap();
        update.join().unwrap().succeeds();
        rollback
            .join()
            .unwrap()
            .fails_with(1)
            .says("another command has canceled");
    });
    let starts = fs::read_to_string(data.join("starts")).unwrap();
    assert!(
        starts.starts_with("v1v2") && starts.ends_with("v3"),
        "{starts}"
    );
    host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn a_node_that_restarts_while_the_stack_stops_gets_its_snapshot_again() {
    let mut cluster = Cluster::of(1, 1);
    let other = "services:
  other:
    {image: 'busybox:1.35', init: true, volumes: ['more:/data'], deploy: {placement: {constraints: [node.role == worker]}},
    command: sh -c 'printf VERSION >>/data/starts; exec sleep 1000'}
  app:
    deploy: {placement: {constraints: [node.role == manager]}}";
    let file = (SLOW_STOP.replace("services:\n  app:", other)).replace(
        "volumes: {",
        "volumes: {more: {x-wharfie: {snapshot: before-update}}, ",
    );
    for version in ["v1", "v2"] {
        let file = file.replace("VERSION", version);
        cluster
            .host(0)
            .compose("shop", &file, "up -d --wait")
            .succeeds();
    }
    let data = cluster.host(0).path("data/volumes/shop_data/_data");
    fs::write(data.join("hold"), "").unwrap();
    let mut command = cluster.host(0).command(binary());
    let words = "-p shop rollback --with-data -y".split(' ');
    let mut rollback = command.args(words).spawn().unwrap();
    eventually("the stack is stopping", || {
        fs::metadata(data.join("stopping")).map_err(|error| error.to_string())
    });
    cluster.kill(1);
    cluster.start(1);
    cluster.wait_until_ready();
    fs::remove_file(data.join("hold")).unwrap();
    // On a busy machine, the node may have counted as down in between, which fails the rollback as a whole.
    let expected = if rollback.wait().unwrap().success() {
        "v1v1"
    } else {
        "v1v2v2"
    };
    for service in ["app", "other"] {
        eventually("both volumes have the data of one version", || {
            let ran = cluster.host(0).exec("shop", service, "cat /data/starts");
            let is_uninterrupted = expected == "v1v2v2" && ran.stdout == "v1v2";
            (ran.stdout == expected || is_uninterrupted)
                .then_some(())
                .ok_or_else(|| ran.to_string())
        });
    }
    cluster.host(0).wharfie("-p shop down -v").succeeds();
}
