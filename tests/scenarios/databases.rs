//! Nothing that wharfie does takes a running database's files or its disk space.

use std::fs;

use crate::support::cluster::Cluster;
use crate::support::storage::Storage;
use crate::support::{Host, eventually};

const FILE: &str = "
services:
  db:
    image: postgres:15
    init: true
    stop_grace_period: 0s
    volumes: ['data:/var/lib/postgresql/data']
    # SETTINGS
volumes:
  data: {x-wharfie: {backup: {every: 1h}}}
";

/// Imports a program that has the name and the `VOLUME` of PostgreSQL.
fn import(host: &Host) {
    let changes = [
        "--change",
        r#"CMD ["sleep","1000"]"#,
        "--change",
        "VOLUME /var/lib/postgresql/data",
    ];
    host.import("busybox", "postgres:15", &changes);
}

#[test]
fn a_database_keeps_its_files_to_itself_and_in_its_volume() {
    let (storage, host) = (Storage::new(), Host::new());
    import(&host);
    storage.set_repository(&host).succeeds();
    let above = FILE.replace("postgresql/data", "postgresql");
    let restoring = above.replace("# SETTINGS", "x-wharfie: {on_node_loss: restore}");
    host.compose("app", &restoring, "up -d")
        .fails_with(1)
        .says("`VOLUME /var/lib/postgresql/data`");
    let warning = "the snapshots of volume app_data lack the data";
    host.compose("app", &above, "up -d")
        .succeeds()
        .says(warning);
    host.wharfie("volume ls").says(warning);
    let nested = above.replace("postgresql']", "postgresql', '/var/lib/postgresql/data']");
    host.compose("app", &nested, "plan")
        .says(warning)
        .says("because the service puts");
    let misspelled = FILE.replace("postgresql/data", "postgres/data");
    host.compose("app", &misspelled, "up -d")
        .succeeds()
        .says(warning);
    let elsewhere = FILE.replace("# SETTINGS", "environment: {PGDATA: /pg}\n    # SETTINGS");
    host.compose("app", &elsewhere, "plan")
        .says(&format!("{warning} in /pg,"));
    let restoring = elsewhere.replace("# SETTINGS", "x-wharfie: {on_node_loss: restore}");
    host.compose("app", &restoring, "up -d")
        .fails_with(1)
        .says("the database in /pg of service db cannot be restored");
    host.wharfie("-p app down -v").succeeds();

    host.compose("app", FILE, "up -d")
        .succeeds()
        .never_says(warning);
    let (refusal, pid) = (
        "would both write to the database in volume app_data",
        host.state("app-db-1").pid,
    );
    let start_first = FILE.replace(
        "# SETTINGS",
        "deploy: {update_config: {order: start-first}}",
    );
    let renamed = FILE.replace("db:", "renamed:");
    for (file, words) in [
        (start_first.as_str(), "plan"),
        (&start_first, "up -d"),
        (&renamed, "up -d"),
        (FILE, "scale db=2"),
        (FILE, "run --rm db"),
        (
            FILE,
            "container run --rm --volumes-from app-db-1 postgres:15",
        ),
    ] {
        let ran = host.compose("app", file, words);
        assert_ne!(ran.code, 0, "{ran}");
        ran.says(refusal);
    }
    let left = host.wharfie("container ls -aq").succeeds();
    assert_eq!(left.stdout.lines().count(), 1, "{left}");
    host.compose("app", FILE, "run --rm db true").succeeds();
    assert_eq!(host.state("app-db-1").pid, pid);
    host.compose("app", &renamed, "up -d --remove-orphans")
        .succeeds();
    host.wharfie("-p app down -v").succeeds();
}

/// The leader cannot see that these containers are servers, or that they have the same files.
#[test]
fn a_node_starts_no_second_server_under_another_name_or_path() {
    let mut host = Host::new();
    import(&host);
    let script = host.path("postgres").display().to_string();
    let link = host.path("link").display().to_string();
    let changes = ["--change", r#"CMD ["sh","-c","postgres"]"#];
    host.import("busybox", "mine:1", &changes);
    host.shell(&format!(
        "printf '#!/bin/sh\\nsleep 1000\\n' >{script} && chmod +x {script}"
    ))
    .succeeds();
    let run = |host: &Host, name: &str, source: &str, image: &str| {
        host.wharfie(&format!(
            "container run -d --name {name} -v {script}:/bin/postgres -v {source}:/var/lib/postgresql/data {image}"
        ))
    };
    run(&host, "first", "data", "postgres:15").succeeds();
    let inspected = host.wharfie("volume inspect -f {{.Mountpoint}} data");
    let directory = inspected.succeeds().stdout.trim().to_owned();
    host.shell(&format!("ln -s {directory} {link}")).succeeds();
    host.wharfie(&format!(
        "volume create -o type=none -o o=bind -o device={directory} alias"
    ))
    .succeeds();
    for (index, (source, image)) in [
        ("data", "mine:1"),
        (directory.as_str(), "postgres:15"),
        (link.as_str(), "mine:1"),
        ("alias", "postgres:15"),
    ]
    .into_iter()
    .enumerate()
    {
        let ran = run(&host, &format!("second{index}"), source, image);
        assert_ne!(ran.code, 0, "{ran}");
        ran.says("first and second").says("would both write");
    }
    host.kill_agent();
    host.start_agent();
    let later = run(&host, "later", &link, "mine:1");
    later.fails_with(125).says("first and later");
    run(&host, "apart", "other", "mine:1").succeeds();
    host.wharfie("container rm -f first").succeeds();
    run(&host, "next", &link, "mine:1").succeeds();
    let all = host.wharfie("container ls -aq").succeeds().stdout;
    host.wharfie(&format!("container rm -f {}", all.replace('\n', " ")))
        .succeeds();
    host.wharfie("volume rm alias data other").succeeds();
}

/// Redis 7.0 does not lock its files.
#[test]
fn a_second_server_that_no_command_shows_is_reported() {
    let host = Host::new();
    host.import("redis", "cache:1", &[]);
    let run = |name: &str, mount: &str, script: &str| {
        let words = format!("container run -d --init --name {name} -v {mount} cache:1 sh -c");
        let words = Vec::from_iter(words.split(' ').chain([script]));
        host.wharfie_with(&words)
    };
    run("a-first", "data:/x", "redis-server --dir /x").succeeds();
    (run("refused", "data:/y", "redis-server --dir /tmp/../y")).says("would both write");
    let hidden = "cd /y && timeout 600 redis-server";
    run("b-apart", "other:/y", hidden).succeeds();
    run("c-reader", "data:/y:ro", hidden).succeeds();
    run("d-second", "data:/y", hidden).succeeds();
    let has_alert = |expected: bool| {
        eventually("the alerts change", || {
            let ran = host.wharfie("alert ls").succeeds();
            let has_alert = ran.stdout.contains("Two servers write to one database");
            let text = ran.to_string();
            (has_alert == expected).then_some(ran).ok_or(text)
        })
    };
    (has_alert(true).says("containers a-first and d-second")).never_says(", and one of");
    host.wharfie("container rm -f d-second").succeeds();
    has_alert(false);
    let all = host.wharfie("container ls -aq").succeeds().stdout;
    host.wharfie(&format!("container rm -f {}", all.replace('\n', " ")))
        .succeeds();
    host.wharfie("volume rm data other").succeeds();
}

/// The disks have 24 MiB, of which 2.4 MiB are reserved.
#[test]
fn restores_moves_and_images_leave_the_reserve_free() {
    let (storage, cluster) = (Storage::new(), Cluster::with_small_disks(1, 1));
    let host = cluster.host(0);
    storage.set_repository(host).succeeds();
    let file = FILE
        .replace("postgres:15", "busybox:1.35\n    command: sleep 1000")
        .replace("/var/lib/postgresql/data", "/data");
    host.wharfie("node update --availability drain node1")
        .succeeds();
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    host.exec("app", "db", "head -c 4000000 /dev/urandom >/data/blob")
        .succeeds();
    let archive = storage.path("data.tar.gz");
    host.wharfie(&format!("volume backup app_data {archive}"))
        .succeeds();
    let id = eventually("a snapshot is taken", || {
        let ran = host.wharfie("volume snapshot app_data");
        (ran.code == 0)
            .then(|| ran.stdout.trim().to_owned())
            .ok_or(ran.to_string())
    });
    host.wharfie(&format!("volume restore app_data {archive}"))
        .fails_with(1)
        .says("replace all data");
    host.exec("app", "db", "touch /data/newer").succeeds();

    // Each of these would fit on the disk, but not beside the reserve.
    for host in [host, cluster.host(1)] {
        let data = host.path("data").display().to_string();
        let free = format!("$(df --output=avail -B1 {data} | tail -1)");
        host.shell(&format!("fallocate -l $(({free} - 5500000)) {data}/filler"))
            .succeeds();
    }
    let image = storage.path("image.tar");
    fs::write(storage.path("files/zeros"), vec![0; 4_000_000]).unwrap();
    host.shell(&format!("tar -czf {image} -C {} .", storage.path("files")))
        .succeeds();
    for words in [
        format!("volume restore --at {id} --into copy app_data"),
        format!("volume restore -y app_data {archive}"),
        "volume move app_data node1".to_owned(),
        format!("image import {image} large:1"),
    ] {
        host.wharfie(&words)
            .fails_with(1)
            .says("is reserved for running containers");
    }
    let step = "RUN head -c 4000000 /dev/zero >/zeros; sleep 30";
    fs::remove_file(storage.path("files/zeros")).unwrap();
    fs::write(
        storage.path("files/Dockerfile"),
        format!("FROM busybox:1.35\n{step}\n"),
    )
    .unwrap();
    host.wharfie(&format!("image build {}", storage.path("files")))
        .fails_with(1)
        .says("is reserved for running containers");
    host.exec("app", "db", "test -e /data/newer").succeeds();

    // The node's copy of the volume makes room.
    eventually("the snapshot is restored in place", || {
        let ran = host.wharfie(&format!("volume restore --at {id} -y app_data"));
        (ran.code == 0).then_some(()).ok_or(ran.to_string())
    });
    host.exec("app", "db", "test -s /data/blob -a ! -e /data/newer")
        .succeeds();
    host.wharfie("-p app down -v").succeeds();
}
