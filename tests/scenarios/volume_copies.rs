//! A backup or a restore of a volume harms neither its data nor the containers that use it.

use std::fs;
use std::process::Stdio;

use super::data::SLEEP;
use crate::support::{Host, binary, eventually};

fn with_volume(more: &str) -> String {
    format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data'], {more}}}}}\nvolumes: {{data: }}"
    )
}

#[track_caller]
fn log_becomes(host: &Host, expected: &str) {
    eventually("the log is complete", || {
        let log = host.exec("app", "db", "cat /data/log").stdout;
        (log == expected).then_some(()).ok_or(log)
    });
}

#[test]
fn a_backup_does_not_run_a_one_off_command_a_second_time() {
    let host = Host::new();
    let file = with_volume("");
    host.compose("app", &file, "up -d").succeeds();
    let script =
        "echo start >>/data/log; until test -e /data/go; do sleep 0.1; done; echo end >>/data/log";
    let project = host.project("app", &file);
    fs::write(project.with_file_name("migrate"), script).unwrap();
    let script = project.with_file_name("migrate").display().to_string();
    let migrate = format!("run -d -v {script}:/migrate:ro db sh /migrate");
    host.compose("app", &file, &migrate).succeeds();
    log_becomes(&host, "start\n");

    let backup = host.path("data.tar.gz").display().to_string();
    host.wharfie(&format!("volume backup app_data {backup}"))
        .succeeds();
    let restored = host.wharfie(&format!("volume restore app_data {backup}"));
    restored.fails_with(1).says("one-off container is using it");
    host.exec("app", "db", "touch /data/go").succeeds();
    log_becomes(&host, "start\nend\n");
    host.wharfie("-p app down -v -t 0 --remove-orphans")
        .succeeds();
}

#[test]
fn an_archive_with_zeroed_blocks_is_not_restored() {
    let host = Host::new();
    host.compose("app", &with_volume(""), "up -d").succeeds();
    host.exec("app", "db", "echo kept >/data/log").succeeds();
    let directory = host.path("files").display().to_string();
    let pack = format!(
        "mkdir {directory} && cd {directory} && echo 1 >a && echo 2 >b && echo 3 >c && tar cf whole a b c"
    );
    host.shell(&pack).succeeds();
    let whole = fs::read(host.path("files/whole")).unwrap();
    // Each file takes two blocks of 512 bytes.
    for zeroed in [0..1024, 1024..2048, 0..whole.len()] {
        let mut damaged = whole.clone();
        damaged[zeroed].fill(0);
        fs::write(host.path("files/damaged"), damaged).unwrap();
        let restore = format!("volume restore app_data {directory}/damaged");
        host.wharfie(&restore).fails_with(1);
        log_becomes(&host, "kept\n");
    }
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn the_command_after_a_backup_runs_last_and_its_failure_is_shown() {
    let mut host = Host::new();
    let before =
        "echo locking >>/data/log; until rm /data/go; do sleep 0.1; done; echo locked >>/data/log";
    let after = "echo unlocked >>/data/log; echo stuck; exit 3";
    let file = with_volume(&format!(
        "x-wharfie: {{backup: {{before: '{before}', after: '{after}'}}}}"
    ));
    host.compose("app", &file, "up -d").succeeds();
    let backup = host.path("data.tar.gz").display().to_string();
    host.exec("app", "db", "touch /data/go").succeeds();
    let failed = host.wharfie(&format!("volume backup app_data {backup}"));
    failed.fails_with(1).says("exited with code 3: stuck");

    let interrupt = |host: &Host| {
        host.exec("app", "db", "rm /data/log").succeeds();
        let mut command = host.command(binary());
        command.args(["volume", "backup", "app_data", &backup]);
        let mut client = command.stderr(Stdio::null()).spawn().unwrap();
        log_becomes(host, "locking\n");
        client.kill().unwrap();
        client.wait().unwrap();
    };
    interrupt(&host);
    host.exec("app", "db", "sleep 1; touch /data/go").succeeds();
    log_becomes(&host, "locking\nlocked\nunlocked\n");

    interrupt(&host);
    host.kill_agent();
    host.start_agent();
    log_becomes(&host, "locking\nunlocked\n");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn commands_that_would_part_a_container_from_its_volume_are_refused_at_once() {
    let cluster = crate::support::cluster::Cluster::of(1, 1);
    let first = cluster.host(0);
    let file = |role: &str| {
        format!(
            "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.role == {role}]}}}}}}}}\nvolumes: {{data: }}"
        )
    };
    first.compose("app", &file("worker"), "up -d").succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    let run =
        |options: &str| first.wharfie(&format!("container run --rm {options} busybox:1.35 true"));
    for options in ["-v app_data:/v", "-d -v app_data:/v"] {
        run(options).fails_with(125).says("is on node node1");
    }
    for options in ["--volumes-from app-db-1", "--network container:app-db-1"] {
        run(options)
            .fails_with(125)
            .says("without container app-db-1");
    }
    assert_eq!(first.wharfie("container ls -aq").stdout.lines().count(), 1);

    let relocate = || first.wharfie("volume move app_data node0");
    relocate().fails_with(1).says("placement constraints");
    first
        .compose("app", &file("manager"), "up -d")
        .says("volume move");
    relocate().succeeds();
    first.compose("app", &file("manager"), "up -d").succeeds();
    super::data::has_data(&cluster, 0, "db", "kept\n");
    first.wharfie("-p app down -v -t 0").succeeds();
}
