//! Checks that data stays with its container across several hosts, and that no command discards it
//! as a side effect.

use std::fs;
use std::io::Read as _;
use std::process::Stdio;

use crate::support::cluster::{Cluster, Role, secs};
use crate::support::{Host, binary, eventually};

pub(super) const SLEEP: &str = "init: true, command: sleep 1000000";

/// Hides the project directory from all but the first host, since the hosts of a test share a disk.
pub(super) fn hide_project(cluster: &Cluster) -> String {
    let file = cluster.host(0).project("app", "");
    let directory = file.parent().unwrap().display().to_string();
    for index in 1..cluster.count() {
        let hide = format!("mount -t tmpfs hidden {directory}");
        cluster.host(index).shell(&hide).succeeds();
    }
    directory
}

#[track_caller]
pub(super) fn has_data(cluster: &Cluster, manager: usize, service: &str, expected: &str) {
    cluster.within(secs(90), "the container runs with its data", || {
        let ran = cluster.host(manager).exec("app", service, "cat /data/log");
        let is_there = ran.code == 0 && ran.stdout == expected;
        let why = || {
            cluster
                .host(manager)
                .wharfie(&format!("-p app why {service}"))
        };
        is_there
            .then_some(())
            .ok_or_else(|| format!("{ran}\n{}", why()))
    });
}

#[test]
fn updates_on_two_hosts_keep_bind_mounts_and_anonymous_volumes() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    first.import("busybox", "box:1", &["--change", "VOLUME /data"]);
    let directory = hide_project(&cluster);
    let seed = format!("mkdir {directory}/big && head -c 2000000 /dev/zero >{directory}/big/file");
    first.shell(&seed).succeeds();
    let file = |version: u32| {
        let common = format!("{SLEEP}, environment: {{V: v{version}}}");
        format!(
            "services:
  anonymous: {{image: busybox:1.35, {common}, volumes: [/data]}}
  bound: {{image: busybox:1.35, {common}, volumes: ['./data:/data']}}
  declared: {{image: 'box:1', {common}}}
  reader: {{image: busybox:1.35, {common}, volumes: ['./big:/big:ro'], scale: 2}}
"
        )
    };
    let writers = ["anonymous", "bound", "declared"];
    for version in 1..=3 {
        first.compose("app", &file(version), "up -d").succeeds();
        for service in writers {
            first.exec("app", service, "echo $V >>/data/log").succeeds();
        }
    }
    for service in writers {
        has_data(&cluster, 0, service, "v1\nv2\nv3\n");
    }
    let readers = first.wharfie("-p app ps reader --format {{.Node}}");
    assert_eq!(readers.stdout, "node0\nnode0\n");
    let why = first.wharfie("-p app why bound");
    why.says("/data` is on node");

    let backup = format!("cluster backup --volumes {directory}/backup");
    let saved = first.wharfie(&backup).succeeds();
    saved.says("does not contain the anonymous volumes of `app-declared-1`");

    first.wharfie("-p app down -t 0").succeeds();
    first.compose("app", &file(3), "up -d bound").succeeds();
    has_data(&cluster, 0, "bound", "v1\nv2\nv3\n");
    first.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn postgresql_keeps_its_rows_through_updates_and_a_drain_on_two_hosts() {
    const DATA: &str = "/var/lib/postgresql/data";
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    first.import(
        "postgres",
        "postgres:15",
        &["--change", &format!("VOLUME {DATA}")],
    );
    hide_project(&cluster);
    let file = |version: u32| {
        format!(
            "x-db: &db
  image: postgres:15
  command: sh -c 'chown postgres $$PGDATA && chmod 700 $$PGDATA &&
    exec start-stop-daemon -S -c postgres -x /usr/bin/docker-entrypoint.sh postgres'
  environment: {{PGDATA: {DATA}, POSTGRES_PASSWORD: x, V: v{version}, PATH: '/usr/lib/postgresql/15/bin:/bin:/sbin'}}
  stop_signal: SIGINT
  healthcheck: {{test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 3m}}
services:
  declared: *db
  bound: {{<<: *db, volumes: ['./data:{DATA}']}}
"
        )
    };
    let services = ["declared", "bound"];
    let sql = |service: &str, text: &str| {
        let line = format!("psql -U postgres -qAtc \"{text}\"");
        first.exec("app", service, &line).succeeds().stdout
    };
    for version in 1..=3 {
        first
            .compose("app", &file(version), "up -d --wait")
            .succeeds();
        for service in services {
            sql(
                service,
                "create table if not exists log (version text); insert into log values ('$V')",
            );
        }
    }
    for availability in ["drain", "active"] {
        for node in ["node0", "node1"] {
            first
                .wharfie(&format!("node update --availability {availability} {node}"))
                .succeeds();
        }
    }
    first.compose("app", &file(4), "up -d --wait").succeeds();
    for service in services {
        assert_eq!(sql(service, "select * from log order by 1"), "v1\nv2\nv3\n");
    }
    first.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_backup_does_not_stop_containers_that_could_not_start_again() {
    let cluster = Cluster::with_small_disks(1, 1);
    let first = cluster.host(0);
    let common = format!("image: busybox:1.35, {SLEEP}");
    let file = format!(
        "services:
  db: {{{common}, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.hostname == node1]}}}}}}
  each: {{{common}, volumes: ['own:/data'], deploy: {{mode: global}}}}
volumes: {{data: , own: }}
"
    );
    first.compose("app", &file, "up -d").succeeds();
    let target = first.path("backup").display().to_string();
    for line in [
        format!("backup app_own {target}"),
        "move app_own node1".to_owned(),
    ] {
        let refused = first.wharfie(&format!("volume {line}"));
        refused
            .fails_with(1)
            .says("several nodes have their own data");
    }
    let all = first.wharfie(&format!("cluster backup --volumes {target}"));
    all.succeeds()
        .says("not contain the data of volume `app_own` on node");

    let pid = cluster.pid_of(1, "app-db-1");
    cluster.fill_disk(1);
    cluster.within(secs(60), "the node reports its disk", || {
        let ran = first.wharfie("node ls");
        ran.stdout
            .contains("disk pressure")
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
    let refused = first.wharfie(&format!("volume backup app_data {target}"));
    refused.fails_with(1).says("--pause");
    first
        .wharfie(&format!("volume backup --pause app_data {target}"))
        .succeeds();
    assert_eq!(cluster.pid_of(1, "app-db-1"), pid);
    cluster.free_disk(1);
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn an_anonymous_volume_survives_an_update_whose_container_cannot_be_created() {
    let host = Host::new();
    let up = |user: &str| {
        let service = format!("image: busybox:1.35, {SLEEP}, user: '{user}', volumes: [/data]");
        host.compose("app", &format!("services: {{db: {{{service}}}}}"), "up -d")
    };
    up("root").succeeds();
    host.exec("app", "db", "echo kept >/data/log").succeeds();
    for missing in ["nosuch", "neither"] {
        up(missing).fails_with(1);
    }
    up("0").succeeds();
    assert_eq!(host.exec("app", "db", "cat /data/log").stdout, "kept\n");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_failed_renewal_of_anonymous_volumes_does_not_affect_the_next_update() {
    let host = Host::new();
    let file = |command: &str| {
        format!(
            "services: {{db: {{image: busybox:1.35, init: true, command: {command}, volumes: [/data]}}}}"
        )
    };
    host.compose("app", &file("sleep 1000"), "up -d").succeeds();
    host.exec("app", "db", "echo kept >/data/log").succeeds();
    host.compose("app", &file("sh -c 'exit 3'"), "up -d -V")
        .fails_with(1);
    host.compose("app", &file("sleep 2000"), "up -d").succeeds();
    assert_eq!(host.exec("app", "db", "cat /data/log").stdout, "kept\n");
    host.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn a_failed_renewal_of_anonymous_volumes_does_not_resume_on_its_own() {
    let host = Host::new();
    let flags = host.path("flags");
    fs::create_dir(&flags).unwrap();
    let file = format!(
        "services:
  db:
    {{image: busybox:1.35, {SLEEP}, volumes: [/data, '{}:/flags:ro'],
     healthcheck: {{test: 'test -e /data/log -o ! -e /flags/slow', interval: 200ms, retries: 2}}}}
",
        flags.display()
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    host.exec("app", "db", "echo kept >/data/log").succeeds();
    for next in ["up -d --wait", "rollout resume db", "rollback db", "start"] {
        fs::write(flags.join("slow"), "").unwrap();
        host.compose("app", &file, "up -d -V").fails_with(1);
        fs::remove_file(flags.join("slow")).unwrap();
        eventually("only the old container is left", || {
            let containers = host.wharfie("container ls -aq").stdout;
            (containers.lines().count() == 1)
                .then_some(())
                .ok_or(containers)
        });
        host.compose("app", &file, next).succeeds();
        if next.contains("resume") {
            host.compose("app", &file, "up -d --wait").succeeds();
        }
        let log = host.exec("app", "db", "cat /data/log");
        assert_eq!(log.stdout, "kept\n", "{next}");
    }
    host.compose("app", &file, "up -d -V").succeeds();
    host.exec("app", "db", "test -e /data/log").fails_with(1);
    host.wharfie("-p app down -v -t 0").succeeds();
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
}

#[test]
fn a_rollback_finds_the_anonymous_volume_that_later_versions_did_not_mount() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    first.import("busybox", "box:1", &["--change", "VOLUME /data"]);
    let up = |rest: &str| {
        let file = format!("services: {{db: {{{SLEEP}, {rest}}}}}");
        first.compose("app", &file, "up -d").succeeds();
    };
    up("image: 'box:1'");
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    up("image: busybox:1.35");
    first.exec("app", "db", "test -e /data/log").fails_with(1);
    first.wharfie("-p app rollback db").succeeds();
    has_data(&cluster, 0, "db", "kept\n");

    up("image: 'box:1', tmpfs: [/data]");
    up("image: busybox:1.35");
    up("image: busybox:1.35, volumes: [/data/]");
    has_data(&cluster, 0, "db", "kept\n");
    up("image: busybox:1.35");
    first.wharfie("-p app down -v -t 0").succeeds();
    for index in 0..2 {
        assert_eq!(cluster.host(index).wharfie("volume ls -q").stdout, "");
    }
}

#[test]
fn up_warns_about_data_that_a_nested_mount_hides() {
    let host = Host::new();
    host.import(
        "busybox",
        "box:1",
        &["--change", "VOLUME /data/db /data/new"],
    );
    let run = |image: &str, nested: &str, command: &str| {
        let file = format!(
            "services: {{db: {{image: '{image}', {SLEEP}, volumes: ['data:/data', {nested}]}}}}\nvolumes: {{data: }}"
        );
        host.compose("app", &file, command).succeeds()
    };
    run("busybox:1.35", "", "up -d");
    (host.exec("app", "db", "mkdir /data/db && touch /data/db/file")).succeeds();
    run("busybox:1.35", "/data/db", "plan").says("the new mount at /data/db hides");
    run("busybox:1.35", "/database", "plan").never_says("hides");
    run("box:1", "", "up -d")
        .says("`VOLUME /data/db` hides files of the mount at /data")
        .never_says("/data/new");
}

#[test]
fn up_and_rollback_warn_about_anonymous_volumes_that_they_do_not_keep() {
    let host = Host::new();
    let file = |name: &str, volume: &str| {
        format!(
            "services: {{{name}: {{image: busybox:1.35, {SLEEP}, volumes: ['{volume}']}}}}\nvolumes: {{data: }}"
        )
    };
    host.compose("app", &file("db", "/data"), "up -d")
        .succeeds();
    for command in ["plan", "up -d"] {
        (host
            .compose("app", &file("db", "data:/data"), command)
            .succeeds())
        .says("the data in the anonymous volume at /data is left behind");
    }
    (host.compose("app", &file("web", "data:/data"), "up -d --remove-orphans")).succeeds();
    (host.wharfie("-p app rollback --to 1").succeeds())
        .says("db: the service had been removed, so its anonymous volumes start without");
}

#[test]
fn data_on_a_worker_is_found_by_run_and_by_another_project_and_is_reported_when_missing() {
    let cluster = Cluster::of(1, 1);
    let (first, worker) = (cluster.host(0), cluster.host(1));
    let directory = hide_project(&cluster);
    let seed = |host: &Host, files: &str| {
        let script = format!("mkdir -p {directory}/data && cd {directory} && {files}");
        host.shell(&script).succeeds();
    };
    seed(worker, "echo kept >data/log");
    first
        .shell(&format!("echo set >{directory}/conf"))
        .succeeds();
    let mounts = "volumes: ['./data:/data', './conf:/conf:ro']";
    let file = format!("services: {{db: {{image: busybox:1.35, {SLEEP}, {mounts}}}}}");
    first.compose("app", &file, "up -d").succeeds();
    let read = "run --rm -T db cat /data/log /conf";
    assert_eq!(
        first.compose("app", &file, read).succeeds().stdout,
        "kept\nset\n"
    );
    let export = format!("run --rm -T -v {directory}/out:/out db true");
    first
        .compose("app", &file, &export)
        .says("runs on node node1");
    let alone = format!("container run --rm -v {directory}/data:/data busybox:1.35 true");
    first.wharfie(&alone).succeeds().says("on node node1");
    first.wharfie("-p app down -t 0").succeeds();

    seed(first, "touch data/.gitkeep");
    let other = |line: &str| first.wharfie(&format!("-f {directory}/compose.yaml -p other {line}"));
    other("up -d").succeeds().says("is on node node1");
    assert_eq!(other("exec -T db cat /data/log").stdout, "kept\n");
    other("down -t 0").succeeds();

    worker.shell(&format!("rm -r {directory}/data")).succeeds();
    let refused = first.compose("app", &file, "up -d");
    refused.fails_with(1).says("no longer exists on node node1");
    first
        .wharfie(&format!("volume discard {directory}/data"))
        .succeeds();
    first.compose("app", &file, "up -d").succeeds();
    first.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn volumes_from_follows_the_mounts_of_a_replaced_container() {
    let mut host = Host::new();
    let file = |directory: &str| {
        format!(
            "services:
  files: {{image: busybox:1.35, command: sh -c 'echo {directory} >/data/log', volumes: ['./{directory}:/data']}}
  direct: {{image: busybox:1.35, {SLEEP}, volumes_from: [files]}}
  indirect: {{image: busybox:1.35, {SLEEP}, volumes_from: [direct]}}
"
        )
    };
    for directory in ["one", "two"] {
        host.compose("app", &file(directory), "up -d").succeeds();
        for service in ["direct", "indirect"] {
            eventually("it has the new directory", || {
                let ran = host.exec("app", service, "cat /data/log");
                (ran.stdout.trim() == directory)
                    .then_some(())
                    .ok_or_else(|| ran.to_string())
            });
        }
    }
    let pids = |host: &Host| {
        ["app-direct-1", "app-indirect-1"].map(|name| host.inspect(name)["State"]["Pid"].clone())
    };
    let before = pids(&host);
    host.kill_agent();
    host.start_agent();
    host.compose("app", &file("two"), "up -d").succeeds();
    assert_eq!(pids(&host), before);
    host.wharfie("-p app down -t 0").succeeds();
}

/// Source: Docker Compose 5.5.1 on dockerd 20.10.24.
#[test]
fn a_container_never_starts_without_the_mounts_of_volumes_from() {
    let host = Host::new();
    let file = "services:
  db: {image: busybox:1.35, command: sleep 1000, init: true, volumes: [/data]}
  web: {image: busybox:1.35, command: sleep 1000, init: true, volumes_from: [db]}
";
    let run = "run --rm --no-deps web true";
    (host.compose("app", file, run).fails_with(125)).says("`db`, which has no container");
    host.compose("app", file, "up -d").succeeds();
    host.exec("app", "db", "touch /data/kept").succeeds();
    host.wharfie("-p app rm -sfv db").succeeds();
    (host.compose("app", file, run).fails_with(125)).says("`db`, which has no container");
    host.wharfie("container restart app-web-1").succeeds();
    (host.exec("app", "web", "ls /data").succeeds()).says("kept");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_volume_is_not_deleted_while_a_container_has_it_through_volumes_from() {
    let host = Host::new();
    let run = |words: &str| host.wharfie(&format!("container {words}")).succeeds();
    run("run --name owner -v /anonymous -v named:/named busybox:1.35 touch /anonymous/f /named/f");
    run("run -d --init --name user --volumes-from owner busybox:1.35 sleep 1000");
    run("rm -v owner");
    host.wharfie("volume prune -af").succeeds();
    host.wharfie("volume rm named").fails_with(1).says("in use");
    run("exec user cat /anonymous/f /named/f");
    run("rm -f user");
    host.wharfie("volume prune -af").succeeds();
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
}

#[test]
fn a_volume_is_not_deleted_while_a_container_has_a_subpath_through_volumes_from() {
    let host = Host::new();
    let run = |words: &str| host.wharfie(&format!("container {words}")).succeeds();
    run("run --name maker -v named:/named busybox:1.35 mkdir -p /named/sub/kept");
    run(
        "run --name owner --mount type=volume,src=named,dst=/sub,volume-subpath=sub busybox:1.35 true",
    );
    run("run -d --init --name user --volumes-from owner busybox:1.35 sleep 1000");
    run("rm maker owner");
    host.wharfie("volume rm named").fails_with(1).says("in use");
    run("exec user ls /sub/kept");
    run("rm -f user");
    host.wharfie("volume rm named").succeeds();
}

#[test]
fn a_restore_restarts_containers_that_borrow_from_a_removed_container() {
    let host = Host::new();
    let run = |words: &str| host.wharfie(&format!("container {words}")).succeeds();
    run("run --name maker -v named:/named busybox:1.35 mkdir -p /named/sub/kept");
    run(
        "run --name owner --mount type=volume,src=named,dst=/sub,volume-subpath=sub busybox:1.35 true",
    );
    run("run --name middle --volumes-from owner busybox:1.35 true");
    run("run -d --init --restart always --name user --volumes-from middle busybox:1.35 sleep 1000");
    run("rm maker owner middle");
    let backup = host.path("named.tar").display().to_string();
    host.wharfie(&format!("volume backup named {backup}"))
        .succeeds();
    run("exec user rmdir /sub/kept");
    host.wharfie(&format!("volume restore -y named {backup}"))
        .succeeds();
    run("exec user ls /sub/kept");
    run("rm -f user");
    host.wharfie("volume rm named").succeeds();
}

#[test]
fn volumes_from_mounts_the_driver_opts_of_a_stopped_source() {
    let host = Host::new();
    let device = host.path("device");
    fs::create_dir_all(device.join("kept")).unwrap();
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}
  web: {{image: busybox:1.35, {SLEEP}, volumes_from: [db]}}
volumes: {{data: {{driver_opts: {{type: none, o: bind, device: {}}}}}}}
",
        device.display()
    );
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("-p app stop").succeeds();
    host.wharfie("container start app-web-1").succeeds();
    host.exec("app", "web", "ls /data/kept").succeeds();
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn volumes_from_ignores_a_new_container_with_the_name_of_its_source() {
    let host = Host::new();
    let run = |words: &str| host.wharfie(&format!("container {words}")).succeeds();
    run("run --name owner -v /data busybox:1.35 touch /data/kept");
    run("run -d --init --name user --volumes-from owner busybox:1.35 sleep 1000");
    run("rm owner");
    run("run --name owner -v /data busybox:1.35 true");
    run("restart user");
    run("exec user ls /data/kept");
    run("rm -f user owner");
}

#[test]
fn a_restart_or_a_renamed_project_does_not_lose_track_of_the_data_on_a_worker() {
    let cluster = Cluster::of(1, 1);
    let (first, worker) = (cluster.host(0), cluster.host(1));
    let directory = hide_project(&cluster);
    let on_worker = |line: &str| {
        worker
            .shell(&format!("cd {directory} && {line}"))
            .succeeds()
    };
    on_worker("mkdir data && echo kept >data/log");
    let file =
        format!("services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['./data:/data']}}}}");
    first.compose("app", &file, "up -d").succeeds();
    on_worker("mv data aside");
    first
        .wharfie("-p app restart")
        .fails_with(1)
        .says("no longer exists");
    on_worker("test ! -e data && mv aside data");
    first.compose("app", &file, "up -d").succeeds();
    has_data(&cluster, 0, "db", "kept\n");
    first.wharfie("-p app down -t 0").succeeds();

    first
        .shell(&format!(
            "cp -r {directory} {directory}2 && rm -r {directory}"
        ))
        .succeeds();
    let renamed = first.wharfie(&format!("-f {directory}2/compose.yaml plan"));
    renamed.succeeds().says("/app/data on node node1");
}

#[test]
fn in_a_cluster_only_up_on_its_host_creates_a_vanished_directory_again() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let directory = hide_project(&cluster);
    let shell = |line: &str| first.shell(&format!("cd {directory} && {line}")).succeeds();
    shell("mkdir data && echo kept >data/log");
    let file =
        format!("services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['./data:/data']}}}}");
    let compose = |words: &str| first.compose("app", &file, words);
    compose("up -d").succeeds();
    shell("mv data aside");
    for words in ["run --rm db true", "restart"] {
        compose(words).says("no longer exists");
        shell("test ! -e data");
    }
    shell("mv aside data");
    compose("up -d").succeeds();
    has_data(&cluster, 0, "db", "kept\n");

    for (before, after) in [("stop", ""), ("ps", "--force-recreate")] {
        compose(before).succeeds();
        shell("rm -r data");
        compose(&format!("up -d {after}")).succeeds();
        first.exec("app", "db", "touch /data/new").succeeds();
        shell("test -e data/new");
    }
    shell("rm -r data");
    compose("restart").fails_with(1).says("no longer exists");
    compose("down -t 0").succeeds();
}

#[test]
fn two_projects_on_one_empty_directory_run_on_one_node() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let directory = hide_project(&cluster);
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['{directory}/data:/data']}}}}"
    );
    for project in ["other", "app"] {
        first.compose(project, &file, "up -d").succeeds();
    }
    first.exec("other", "db", "echo kept >/data/log").succeeds();
    has_data(&cluster, 0, "db", "kept\n");
    for project in ["other", "app"] {
        first.compose(project, &file, "down -t 0").succeeds();
    }
}

#[test]
fn another_manager_does_not_delete_a_volume_that_a_container_has_through_volumes_from() {
    let cluster = Cluster::of(2, 0);
    let (first, second) = (cluster.host(0), cluster.host(1));
    let run = |words: &str| first.wharfie(&format!("container {words}")).succeeds();
    run("run --name owner -v named:/named busybox:1.35 touch /named/f");
    run("run -d --init --name user --volumes-from owner busybox:1.35 sleep 1000");
    run("rm owner");
    second.wharfie("volume rm named").fails_with(1).says("user");
    run("exec user cat /named/f");
    run("rm -f user");
    second.wharfie("volume rm named").succeeds();
}

#[test]
fn containers_wait_for_the_data_of_a_removed_node() {
    let mut cluster = Cluster::of(1, 1);
    let file = format!(
        "services:
  cache: {{image: busybox:1.35, {SLEEP}, volumes: [/data]}}
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}
volumes: {{data: }}
"
    );
    let first = cluster.host(0);
    let availability = |word: &str| format!("node update --availability {word} node0");
    first.wharfie(&availability("drain")).succeeds();
    first.compose("app", &file, "up -d").succeeds();
    first.wharfie(&availability("active")).succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    let backup = first.path("data.tar.gz").display().to_string();
    let save = format!("volume backup app_data {backup}");
    first.wharfie(&save).succeeds();
    let refused = cluster.host(1).wharfie("leave");
    refused.fails_with(1).says("app_data").says("--force");
    let refused = first.wharfie("node rm node1").fails_with(1);
    refused.says("is not down").says("app_data");

    cluster.power_off(1);
    let first = cluster.host(0);
    cluster.within(secs(60), "`node rm` names the data", || {
        let ran = first.wharfie("node rm node1");
        let refusal = "`node1` has the only copy of the data of volume `app_data`";
        let is_refused = ran.code == 1 && ran.stderr.contains(refusal);
        is_refused.then_some(()).ok_or_else(|| ran.to_string())
    });
    let other = first.path("other").display().to_string();
    for line in [
        format!("volume backup app_data {other}"),
        format!("volume backup --pause app_data {other}"),
        format!("cluster backup --volumes {other}"),
        "volume move app_data node0".to_owned(),
    ] {
        first.wharfie(&line).fails_with(1).says("down");
    }
    let removed = first.wharfie("node rm --force node1").succeeds();
    removed.says("app_data").says("app-cache-1");
    let why = first.wharfie("-p app why db");
    why.says("was lost on node node1");
    let restore = format!("volume restore -y app_data {backup}");
    first.wharfie(&restore).succeeds();
    has_data(&cluster, 0, "db", "kept\n");
    first.wharfie("volume discard app_data").fails_with(1);
    first.wharfie("volume discard app-cache-1").succeeds();
    cluster.within(secs(60), "the cache starts empty", || {
        let ran = first.exec("app", "cache", "true");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_cluster_restored_at_a_new_address_finds_its_workers_and_a_volume_that_has_moved() {
    let mut cluster = Cluster::nodes(4);
    cluster.init(0);
    for worker in [1, 2] {
        cluster.join(worker, 0, Role::Worker);
        let busybox = ["--change", r#"CMD ["sh"]"#];
        (cluster.host(worker)).import("busybox", "busybox:1.35", &busybox);
    }
    let first = cluster.host(0);
    cluster.within(secs(60), "the workers are ready", || {
        let shown = first.wharfie("node ls --format {{.Status}}").stdout;
        (shown == "Ready\n".repeat(3)).then_some(()).ok_or(shown)
    });
    let availability = |node: &str, word: &str| {
        let update = format!("node update --availability {word} {node}");
        first.wharfie(&update).succeeds();
    };
    availability("node0", "drain");
    availability("node2", "drain");
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    first.compose("app", &file, "up -d").succeeds();
    availability("node2", "active");
    first.exec("app", "db", "echo old >/data/log").succeeds();
    let backup = first.path("cluster.backup").display().to_string();
    let save = format!("cluster backup --volumes {backup}");
    first.wharfie(&save).succeeds();
    first.wharfie("volume move app_data node2").succeeds();
    has_data(&cluster, 0, "db", "old\n");
    first.exec("app", "db", "echo new >>/data/log").succeeds();
    cluster.power_off(0);

    let address = cluster.address(3);
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    cluster.host(3).wharfie(&restore).succeeds();
    has_data(&cluster, 3, "db", "old\nnew\n");
    let shown = cluster.host(3).wharfie("-p app ps --format {{.Node}}");
    assert_eq!(shown.stdout, "node2\n");
    cluster.host(3).wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_restored_volume_waits_for_a_late_worker_and_is_removed_with_all_its_copies() {
    let mut cluster = Cluster::nodes(3);
    cluster.init(0);
    let busybox = ["--change", r#"CMD ["sh"]"#];
    for host in 0..3 {
        (cluster.host(host)).import("busybox", "busybox:1.35", &busybox);
    }
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, restart: always, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    cluster.host(0).compose("app", &file, "up -d").succeeds();
    cluster.join(1, 0, Role::Worker);
    let first = cluster.host(0);
    cluster.within(secs(60), "the worker is ready", || {
        let shown = first.wharfie("node ls --format {{.Status}}").stdout;
        (shown == "Ready\n".repeat(2)).then_some(()).ok_or(shown)
    });
    first.exec("app", "db", "echo old >/data/log").succeeds();
    let backup = first.path("cluster.backup").display().to_string();
    let save = format!("cluster backup --volumes {backup}");
    first.wharfie(&save).succeeds();
    first.wharfie("volume move app_data node1").succeeds();
    has_data(&cluster, 0, "db", "old\n");
    first.exec("app", "db", "echo new >>/data/log").succeeds();
    cluster.power_off(0);
    cluster.power_off(1);

    let address = cluster.address(2);
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    cluster.host(2).wharfie(&restore).succeeds();
    cluster.within(secs(60), "the container waits", || {
        let why = cluster.host(2).wharfie("-p app why db").to_string();
        let waits = why.contains("node1 may have newer data");
        waits.then_some(()).ok_or(why)
    });
    assert_ne!(cluster.host(2).exec("app", "db", "true").code, 0);
    let refused = cluster.host(2).compose("later", &file, "up -d");
    refused.fails_with(1).says("node rm --force node1");
    let refused = (cluster.host(2)).wharfie(&format!("volume restore -y app_data {backup}"));
    refused.fails_with(1).says("node rm --force node1");
    cluster.power_on(1);
    has_data(&cluster, 2, "db", "old\nnew\n");

    let restored = cluster.host(2);
    assert!(restored.path("data/volumes/app_data").exists());
    restored.wharfie("-p app down -v -t 0").succeeds();
    assert!(!restored.path("data/volumes/app_data").exists());
}

#[test]
fn a_move_does_not_overwrite_data_that_it_did_not_put_there() {
    let mut cluster = Cluster::of(1, 1);
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    let first = cluster.host(0);
    let availability = |word: &str| format!("node update --availability {word} node1");
    first.wharfie(&availability("drain")).succeeds();
    first.compose("app", &file, "up -d").succeeds();
    first.wharfie(&availability("active")).succeeds();
    first.exec("app", "db", "echo first >/data/log").succeeds();
    let (own, other) = (
        first.path("data/volumes/app_data"),
        cluster.host(1).path("data/volumes/app_data"),
    );
    cluster.kill(1);
    let copy = format!("cp -a {} {}", own.display(), other.display());
    cluster.host(1).shell(&copy).succeeds();
    fs::write(other.join("_data/log"), "other\n").unwrap();
    cluster.start(1);
    cluster.wait_until_ready();

    let first = cluster.host(0);
    cluster.within(secs(60), "the manager knows the copy", || {
        let why = first.wharfie("-p app why db").to_string();
        why.contains("node1 has an unused copy")
            .then_some(())
            .ok_or(why)
    });
    let refused = first.wharfie("volume move app_data node1");
    refused.fails_with(1).says("--overwrite");
    first.wharfie("-p app stop -t 0").succeeds();
    first.wharfie("volume adopt app_data node1").succeeds();
    first.wharfie("-p app start").succeeds();
    has_data(&cluster, 0, "db", "other\n");
    let moved = first.wharfie("volume move --overwrite app_data node0");
    moved.succeeds();
    has_data(&cluster, 0, "db", "other\n");
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_prune_deletes_no_data_on_other_nodes() {
    let cluster = Cluster::of(2, 0);
    let (first, second) = (cluster.host(0), cluster.host(1));
    second
        .wharfie("container run --name old -v solo:/data busybox:1.35 touch /data/file")
        .succeeds();
    first.wharfie("container prune -f").succeeds();
    second.wharfie("container rm old").succeeds();
    first
        .wharfie("volume prune -af")
        .succeeds()
        .never_says("solo");
    assert!(second.path("data/volumes/solo/_data/file").exists());
    second.wharfie("volume prune -af").succeeds().says("solo");
}

#[test]
fn down_names_the_nodes_that_have_not_removed_their_containers() {
    let mut cluster = Cluster::of(1, 1);
    cluster
        .host(0)
        .wharfie("node update --availability drain node0")
        .succeeds();
    let file = format!("services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: [/data]}}}}");
    cluster.host(0).compose("app", &file, "up -d").succeeds();
    cluster.power_off(1);
    cluster.within(secs(90), "the node is down", || {
        let shown = cluster
            .host(0)
            .wharfie("node ls --format {{.Status}}")
            .stdout;
        shown.contains("Down").then_some(()).ok_or(shown)
    });
    let ran = cluster.host(0).wharfie("-p app down -v").succeeds();
    ran.says("node1 is not responding")
        .says("anonymous volumes are kept");
}

#[test]
fn a_copy_warns_about_the_containers_that_it_has_killed() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let common = "image: busybox:1.35, command: sleep 1000000, volumes: ['data:/data']";
    let file = format!(
        "services: {{quick: {{{common}, init: true}}, slow: {{{common}, stop_grace_period: 1s}}}}\nvolumes: {{data: }}"
    );
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("volume move app_data node0").succeeds();
    let backup = host.path("backup").display().to_string();
    for line in [
        "volume move app_data node1".to_owned(),
        format!("volume backup app_data {backup}-1"),
        format!("cluster backup --volumes {backup}-2"),
    ] {
        let ran = host.wharfie(&line).succeeds();
        assert_eq!(ran.stderr.matches("was killed").count(), 1, "{ran}");
        ran.says("app-slow-1 was killed");
    }
}

#[test]
fn a_backup_fails_if_redis_rewrites_its_log_meanwhile() {
    let host = Host::new();
    host.import("redis", "redis:7", &["--change", "WORKDIR /data"]);
    let file = "
services:
  cache:
    image: redis:7
    command: redis-server --appendonly yes
    healthcheck: {test: [CMD, redis-cli, ping], interval: 200ms, retries: 100}
    volumes: ['data:/data']
    x-wharfie: {backup: {before: redis-cli -e save}}
volumes: {data: }
";
    host.compose("app", file, "up -d --wait").succeeds();
    let redis = |command: &str| {
        let ran = host.wharfie(&format!("-p app exec -T cache redis-cli {command}"));
        ran.succeeds().stdout
    };
    // More than all the buffers along the way can hold, so the backup stalls in the middle of the
    // volume.
    let volume = host.path("data/volumes/app_data/_data");
    let fill = format!("head -c 30000000 /dev/urandom >{}/blob", volume.display());
    host.shell(&fill).succeeds();
    let mut backup = host.command(binary());
    backup.args(["volume", "backup", "app_data", "-"]);
    backup.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut backup = backup.spawn().unwrap();
    let stdout = backup.stdout.as_mut().unwrap();
    stdout.read_exact(&mut vec![0; 1 << 20]).unwrap();
    redis("bgrewriteaof");
    eventually("Redis has a new log", || {
        let info = redis("info persistence");
        let is_done = info.contains("aof_rewrites:1") && info.contains("aof_rewrite_in_progress:0");
        is_done.then_some(()).ok_or(info)
    });
    let output = backup.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{error}");
    assert!(error.contains("/appendonlydir changed while"), "{error}");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_restart_warns_that_other_nodes_have_an_earlier_copy_of_a_file() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let directory = hide_project(&cluster);
    let write = |text: &str| {
        first
            .shell(&format!("echo {text} >{directory}/log"))
            .succeeds()
    };
    let file = format!(
        "services: {{web: {{image: busybox:1.35, {SLEEP}, volumes: ['./log:/data/log:ro'], deploy: {{placement: {{constraints: [node.role == worker]}}}}}}}}"
    );
    let compose = |words: &str| first.compose("app", &file, words).succeeds();
    write("one");
    compose("up -d");
    assert!(!compose("restart -t 0").stderr.contains("warning"));
    write("two");
    compose("restart -t 0").says("Run `wharfie up -d web`");
    compose("up -d web");
    has_data(&cluster, 0, "web", "two\n");
    compose("down -t 0");
}

#[test]
fn up_and_rollback_name_a_node_whose_own_files_differ_from_the_deployed_ones() {
    let cluster = Cluster::of(1, 1);
    let directory = hide_project(&cluster);
    let write = |host: usize, text: &str| {
        (cluster
            .host(host)
            .shell(&format!("echo {text} >{directory}/log")))
        .succeeds();
    };
    let file = format!(
        "services: {{web: {{image: busybox:1.35, {SLEEP}, volumes: ['./log:/data/log:ro'], deploy: {{mode: global}}}}}}"
    );
    let compose = |words: &str| cluster.host(0).compose("app", &file, words).succeeds();
    write(0, "one");
    write(1, "one");
    compose("up -d").never_says("differs");
    write(0, "two");
    (compose("up -d").says("log on node1 differs")).never_says("on node0 differs");
    (compose("rollback web").says("log on node0 differs")).never_says("on node1 differs");
    compose("down -t 0");
}

#[test]
fn all_replicas_see_a_read_only_directory_as_it_fills_and_outgrows_its_copy() {
    let cluster = Cluster::of(1, 1);
    let (first, directory) = (cluster.host(0), hide_project(&cluster));
    let file = format!(
        "services: {{web: {{image: busybox:1.35, {SLEEP}, volumes: ['./html:/data:ro'], deploy: {{replicas: 2}}}}}}"
    );
    let compose = |words: &str| first.compose("app", &file, words).succeeds();
    let change = |line: &str| first.shell(&format!("cd {directory} && {line}")).succeeds();
    let all_see = |expected: &str| {
        for replica in 1..=2 {
            let listed = first.wharfie(&format!("container exec app-web-{replica} ls /data"));
            assert_eq!(listed.succeeds().stdout, expected, "replica {replica}");
        }
    };
    change("mkdir html");
    compose("up -d");
    compose("ps").says("node0").says("node1");
    change("touch html/index");
    compose("up -d");
    all_see("index\n");
    change("head -c 2000000 /dev/zero >html/large");
    compose("up -d").says("is now too large to be copied");
    all_see("index\nlarge\n");
    compose("restart -t 0");
    all_see("index\nlarge\n");
    compose("down -t 0");
}

#[test]
fn run_on_another_node_reads_the_current_files_or_fails() {
    let cluster = Cluster::of(1, 1);
    let directory = hide_project(&cluster);
    let write = |host: usize, text: &str| {
        (cluster
            .host(host)
            .shell(&format!("echo {text} >{directory}/log")))
        .succeeds();
    };
    let file = format!(
        "services: {{web: {{image: busybox:1.35, {SLEEP}, volumes: ['./log:/data/log:ro'], deploy: {{placement: {{constraints: [node.role == worker]}}}}}}}}"
    );
    let compose = |words: &str| cluster.host(0).compose("app", &file, words);
    let read = || compose("run --rm -T web cat /data/log");
    write(0, "one");
    assert_eq!(read().succeeds().stdout, "one\n");
    compose("up -d").succeeds();
    write(0, "two");
    assert_eq!(read().succeeds().stdout, "two\n");
    // The service keeps its version until the next `up`.
    compose("restart -t 0").succeeds();
    has_data(&cluster, 0, "web", "one\n");
    compose("up -d").succeeds();
    has_data(&cluster, 0, "web", "two\n");
    write(1, "old");
    let refused = read().says("log on node1 differs");
    assert!(refused.code != 0 && refused.stdout.is_empty(), "{refused}");
    compose("down -t 0").succeeds();
}

#[test]
fn run_fails_while_the_node_of_a_dependency_is_down_and_does_not_run_later() {
    let mut cluster = Cluster::of(1, 1);
    let directory = hide_project(&cluster);
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: [/data], deploy: {{placement: {{constraints: [node.role == worker]}}}}}}
  migrate: {{image: busybox:1.35, profiles: [tools], depends_on: [db], volumes: ['./out:/out']}}"
    );
    cluster.host(0).compose("app", &file, "up -d").succeeds();
    cluster.kill(1);
    cluster.within(secs(60), "the node is down", || {
        let nodes = cluster.host(0).wharfie("node ls").stdout;
        nodes.contains("Down").then_some(()).ok_or(nodes)
    });
    let first = cluster.host(0);
    (first.compose("app", &file, "run --rm -T migrate touch /out/early"))
        .fails_with(1)
        .says("node1");
    cluster.start(1);
    cluster.wait_until_ready();
    let first = cluster.host(0);
    (first.compose("app", &file, "run --rm -T migrate touch /out/late")).succeeds();
    assert_eq!(first.shell(&format!("ls {directory}/out")).stdout, "late\n");
    first.compose("app", &file, "down -v -t 0").succeeds();
}

#[test]
fn a_stop_cancels_a_start_that_is_pending() {
    let host = Host::new();
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}}}
  web: {{image: busybox:1.35, {SLEEP}, depends_on: {{db: {{condition: service_completed_successfully}}}}}}"
    );
    let path = host.project("app", &file);
    host.compose("app", &file, "create").succeeds();
    // The start of `web` waits forever.
    let (wharfie, path) = (binary(), path.display());
    let started = host.shell(&format!(
        "{wharfie} -f {path} start >/dev/null 2>&1 & echo $!"
    ));
    eventually("db is running", || {
        let names = host.wharfie("container ls").stdout;
        names.contains("app-db-1").then_some(()).ok_or(names)
    });
    host.shell(&format!("kill -KILL {}", started.stdout))
        .succeeds();
    host.wharfie("container stop app-web-1").succeeds();
    let why = host.compose("app", &file, "why web");
    why.says("web: stopped");
    host.compose("app", &file, "down -t 0").succeeds();
}

#[test]
fn a_volume_that_binds_a_directory_is_placed_with_its_files() {
    let cluster = Cluster::of(1, 2);
    let first = cluster.host(0);
    let directory = hide_project(&cluster);
    for index in 0..3 {
        let host = cluster.host(index);
        host.shell(&format!("cd {directory} && mkdir a b c"))
            .succeeds();
        let name = ["a", "b", "c"][(index + 1) % 3];
        host.shell(&format!("echo {name} >{directory}/{name}/log"))
            .succeeds();
    }
    let mut file = "services:\n".to_owned();
    let mut volumes = "volumes:\n".to_owned();
    for name in ["a", "b", "c"] {
        file += &format!("  {name}: {{image: busybox:1.35, {SLEEP}, volumes: ['{name}:/data']}}\n");
        volumes += &format!(
            "  {name}: {{driver_opts: {{type: none, o: bind, device: {directory}/{name}}}}}\n"
        );
    }
    file += &volumes;
    let compose = |words: &str| first.compose("app", &file, words).succeeds();
    assert_eq!(compose("run --rm -T a cat /data/log").stdout, "a\n");
    compose("up -d");
    for name in ["a", "b", "c"] {
        has_data(&cluster, 0, name, &format!("{name}\n"));
    }

    let (backup, node) = (first.path("a.tar.gz"), cluster.name(1));
    let volume = |words: &str| first.wharfie(&format!("volume {words}"));
    (volume(&format!("backup app_a {}", backup.display())).succeeds()).says("unpack it");
    (volume(&format!("restore -y app_a {}", backup.display())).fails_with(1)).says("volume adopt");
    volume("move app_a nowhere --dry-run").fails_with(1);
    (volume(&format!("adopt app_a {node}")).fails_with(1)).says("has no files at");
    let unpack = format!("tar -xf {} -C {directory}/a", backup.display());
    cluster.host(1).shell(&unpack).succeeds();
    compose("exec -T a sh -c echo>/data/log");
    (volume(&format!("adopt app_a {node}")).fails_with(1)).says("stop them first");
    compose("stop -t 0 a");
    volume(&format!("adopt app_a {node}")).succeeds();
    compose("up -d");
    has_data(&cluster, 0, "a", "a\n");
    compose("down -v -t 0");
}

#[test]
fn a_discarded_volume_that_binds_a_directory_goes_to_a_node_with_that_directory() {
    let mut cluster = Cluster::of(1, 2);
    let directory = hide_project(&cluster);
    let lines = [
        (
            1,
            format!("mkdir {directory}/db && echo old >{directory}/db/log"),
        ),
        (2, format!("mkdir {directory}/db")),
    ];
    for (index, line) in lines {
        cluster.host(index).shell(&line).succeeds();
    }
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['db:/data']}}}}
volumes: {{db: {{driver_opts: {{type: none, o: bind, device: {directory}/db}}}}}}"
    );
    cluster.host(0).compose("app", &file, "up -d").succeeds();
    has_data(&cluster, 0, "db", "old\n");
    cluster.power_off(1);
    let first = cluster.host(0);
    first.wharfie("node rm --force node1").succeeds();
    first.wharfie("volume discard app_db").succeeds();
    first.compose("app", &file, "up -d").succeeds();
    first.exec("app", "db", "echo new >/data/log").succeeds();
    let log = cluster.host(2).shell(&format!("cat {directory}/db/log"));
    assert_eq!(log.stdout, "new\n");
}

#[test]
fn a_cluster_refuses_to_share_a_directory_through_a_symbolic_link() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let directory = hide_project(&cluster);
    first
        .shell(&format!("cd {directory} && mkdir data && ln -s data link"))
        .succeeds();
    let file = |path: &str| {
        format!(
            "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['./data:/data']}}
  reader: {{image: busybox:1.35, {SLEEP}, volumes: ['./{path}:/data:ro']}}
"
        )
    };
    first
        .compose("app", &file("link"), "up -d")
        .fails_with(1)
        .says("symbolic link");
    first.compose("app", &file("data"), "up -d").succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    has_data(&cluster, 0, "reader", "kept\n");
    first.wharfie("-p app down -t 0").succeeds();
}
