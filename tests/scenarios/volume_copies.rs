//! A backup or a restore of a volume harms neither its data nor the containers that use it.

use std::fs;
use std::io::Read as _;
use std::process::Stdio;

use super::data::SLEEP;
use crate::support::cluster::{Cluster, secs};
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
    let restored = host.wharfie(&format!("volume restore -y app_data {backup}"));
    restored.fails_with(1).says("one-off container is using it");
    host.exec("app", "db", "touch /data/go").succeeds();
    log_becomes(&host, "start\nend\n");
    host.wharfie("-p app down -v -t 0 --remove-orphans")
        .succeeds();
}

/// Writes a small file, followed by more data than a backup can buffer.
const FILL: &str = "touch /data/a; dd if=/dev/urandom of=/data/blob bs=1M count=32";

/// Starts a backup that cannot finish until the returned function reads the rest of its archive.
fn stalled_backup(host: &Host, options: &[&str]) -> impl FnOnce() -> Result<(), String> + use<> {
    let mut backup = host.command(binary());
    backup
        .args(["volume", "backup", "app_data", "-"])
        .args(options);
    backup.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut backup = backup.spawn().unwrap();
    let archive = backup.stdout.as_mut().unwrap();
    archive.read_exact(&mut [0; 4096]).unwrap();
    move || {
        let output = backup.wait_with_output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        output.status.success().then_some(()).ok_or(error)
    }
}

#[test]
fn a_paused_backup_fails_if_a_container_runs_meanwhile() {
    let host = Host::new();
    let file = with_volume("");
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "db", FILL).succeeds();
    for (command, reason) in [
        ("restart -t 0", "did not stay paused"),
        ("up -d -t 0 --force-recreate", "did not stay paused"),
        ("run --rm db truncate -s 1 /data/a", "/a changed"),
    ] {
        let finish = stalled_backup(&host, &["--pause"]);
        host.compose("app", &file, command).succeeds();
        let error = finish().expect_err(command);
        assert!(error.contains(reason), "{command}: {error}");
    }
    // The second backup finds the container paused, and the first one resumes it.
    let finish_first = stalled_backup(&host, &["--pause"]);
    let listed = host.wharfie("container ls --format {{.State}}");
    assert_eq!(listed.stdout, "running\n");
    for (command, code) in [("pause", 1), ("exec db true", 125)] {
        let ran = host.compose("app", &file, command);
        ran.fails_with(code).says("while its files are copied");
    }
    let finish_second = stalled_backup(&host, &[]);
    finish_first().unwrap();
    let error = finish_second().unwrap_err();
    assert!(error.contains("did not stay paused"), "{error}");
    host.exec("app", "db", "true").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_backup_fails_if_files_are_copied_into_a_stopped_container() {
    let host = Host::new();
    host.compose("app", &with_volume(""), "up -d").succeeds();
    host.exec("app", "db", FILL).succeeds();
    let finish = stalled_backup(&host, &[]);
    host.wharfie("container cp /etc/group app-db-1:/data/a")
        .succeeds();
    let error = finish().unwrap_err();
    assert!(error.contains("/a changed"), "{error}");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_move_does_not_take_over_the_pause_of_a_backup() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.wharfie("node update --availability pause node1")
        .succeeds();
    host.compose("app", &with_volume(""), "up -d").succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    host.exec("app", "db", FILL).succeeds();
    let finish = stalled_backup(host, &["--pause"]);
    host.wharfie("volume move app_data node1").succeeds();
    finish().unwrap_err();
    host.exec("app", "db", "test -e /data/a").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn no_file_is_copied_into_a_container_that_is_moving() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    // The hook makes the stop long enough for a copy to hit it.
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, pre_stop: [{{command: sleep 3}}], volumes: ['data:/data', 'more:/more']}}}}\n\
         volumes: {{data: , more: }}"
    );
    host.wharfie("node update --availability pause node1")
        .succeeds();
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    host.exec("app", "db", FILL).succeeds();
    let (mut copied, mut refused) = (Vec::new(), 0);
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| host.wharfie("volume move app_data app_more node1"));
        for number in (0..10_000).take_while(|_| !moving.is_finished()) {
            let path = format!("/data/{number}");
            let ran = host.wharfie(&format!("container cp /etc/group app-db-1:{path}"));
            copied.extend((ran.code == 0).then_some(path));
            refused += usize::from(ran.stderr.contains("is moving to another node"));
        }
        // A copy that is under way when the move begins can make it fail.
        let moved = moving.join().unwrap();
        assert!(
            moved.code == 0 || moved.stderr.contains("changed"),
            "{}",
            moved.stderr
        );
    });
    assert_ne!(refused, 0);
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "db", &format!("ls {}", copied.join(" ")))
        .succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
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
        let restore = format!("volume restore -y app_data {directory}/damaged");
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
    host.exec("app", "db", "sleep 1; touch /data/go").succeeds();
    log_becomes(&host, "locking\nlocked\nunlocked\n");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn commands_that_would_separate_a_container_from_its_volume_are_rejected_immediately() {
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
            .says("not running container app-db-1");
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

#[test]
fn a_move_takes_along_the_containers_that_share_a_network() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let file = format!(
        "services:
  vpn: {{image: busybox:1.35, {SLEEP}}}
  db: {{image: busybox:1.35, {SLEEP}, network_mode: 'service:vpn', volumes: ['data:/data']}}
  side: {{image: busybox:1.35, {SLEEP}, network_mode: 'service:vpn', volumes: ['own:/data']}}
volumes: {{data: , own: }}"
    );
    first.compose("app", &file, "up -d").succeeds();
    for service in ["db", "side"] {
        first
            .exec("app", service, "echo kept >/data/log")
            .succeeds();
    }
    let nodes = || first.wharfie("-p app ps --format {{.Node}}").stdout;
    let other = if nodes().contains("node0") {
        "node1"
    } else {
        "node0"
    };
    let refused = first.wharfie(&format!("volume move app_data {other}"));
    refused.fails_with(1).says("app_own");
    (first.wharfie(&format!("volume move app_data app_own {other}"))).succeeds();
    for service in ["db", "side"] {
        super::data::has_data(&cluster, 0, service, "kept\n");
    }
    assert_eq!(nodes(), format!("{other}\n").repeat(3));
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn an_interrupted_backup_leaves_a_paused_container_paused() {
    let host = Host::new();
    let service = format!("{{image: 'busybox:1.35', {SLEEP}, volumes: ['data:/data']}}");
    let file = format!("services: {{db: {service}, idle: {service}}}\nvolumes: {{data: }}");
    host.compose("app", &file, "up -d").succeeds();
    host.exec("app", "db", FILL).succeeds();
    host.wharfie("-p app pause idle").succeeds();
    let first_start = host.state("app-idle-1").started_at;
    let backup = format!(
        "{} volume backup app_data - | head -c 1000 >/dev/null",
        binary()
    );
    host.shell(&backup).succeeds();
    eventually("the container is paused again", || {
        let state = host.state("app-idle-1");
        let is_back = state.paused && state.started_at != first_start;
        is_back.then_some(()).ok_or_else(|| format!("{state:?}"))
    });
    host.wharfie("-p app down -v -t 0").succeeds();
}

/// The lease of an abandoned copy lasts for a minute.
#[test]
fn a_backup_that_is_interrupted_at_its_beginning_releases_the_volume() {
    let cluster = Cluster::of(3, 0);
    let host = cluster.host(0);
    let file = with_volume("");
    host.compose("app", &file, "up -d").succeeds();
    let backup = format!("{} volume backup app_data - >/dev/null", binary());
    for milliseconds in (10..=150).step_by(10) {
        host.shell(&format!("timeout -s KILL {milliseconds}e-3 {backup}"));
        cluster.within(secs(45), "the next backup succeeds", || {
            let ran = host.shell(&backup);
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
    }
    host.compose("app", &file, "down -v -t 0").succeeds();
}

#[test]
fn a_manager_that_has_crashed_during_a_copy_ends_it_when_it_is_back() {
    let mut cluster = Cluster::of(1, 0);
    let host = cluster.host(0);
    let file = with_volume("");
    host.compose("app", &file, "up -d").succeeds();
    let fill = "dd if=/dev/urandom of=/data/blob bs=1M count=32";
    host.exec("app", "db", fill).succeeds();
    // Nothing reads the archive, so the copy does not finish.
    let mut backup = host.command(binary());
    backup.args(["volume", "backup", "app_data", "-"]);
    let mut backup = backup.stdout(Stdio::piped()).spawn().unwrap();
    let archive = backup.stdout.as_mut().unwrap();
    archive.read_exact(&mut [0; 4096]).unwrap();
    cluster.kill(0);
    backup.kill().unwrap();
    backup.wait().unwrap();

    cluster.start(0);
    let host = cluster.host(0);
    // Less than the lease, of which at least 50 s are left.
    cluster.within(secs(40), "the container runs again", || {
        let ran = host.exec("app", "db", "test -s /data/blob");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    host.compose("app", &file, "down -v -t 0").succeeds();
}

#[test]
fn a_backup_does_not_repeat_a_standalone_job() {
    let host = Host::new();
    let script =
        "echo start >>/data/log; until test -e /data/go; do sleep 0.1; done; echo end >>/data/log";
    let backup = host.path("data.tar.gz").display().to_string();
    let backup = format!("volume backup app_data {backup}");
    host.compose("app", &with_volume(""), "up -d").succeeds();
    for options in ["", "--pid container:app-db-1"] {
        let run = format!(
            "{} container run -d --name once -v app_data:/data {options} busybox:1.35 sh -c '{script}'",
            binary()
        );
        host.shell(&run).succeeds();
        log_becomes(&host, "start\n");
        host.wharfie(&backup).succeeds();
        host.exec("app", "db", "touch /data/go").succeeds();
        log_becomes(&host, "start\nend\n");
        host.wharfie("container rm -f once").succeeds();
        host.exec("app", "db", "rm /data/go /data/log").succeeds();
    }
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_created_container_stays_created_and_gets_the_restored_data() {
    let host = Host::new();
    host.compose("app", &with_volume(""), "up -d").succeeds();
    let write = "mkdir /data/sub; echo kept >/data/sub/log";
    host.exec("app", "db", write).succeeds();
    let mount = "type=volume,src=app_data,dst=/sub,volume-subpath=sub";
    let create = format!("container create --name later --mount {mount} busybox:1.35 cat /sub/log");
    host.wharfie(&create).succeeds();
    let backup = host.path("data.tar.gz").display().to_string();
    for command in ["backup", "restore -y"] {
        host.wharfie(&format!("volume {command} app_data {backup}"))
            .succeeds();
        let listed = host.wharfie("container ls -a").stdout;
        assert!(listed.contains("Created"), "{listed}");
    }
    assert_eq!(host.wharfie("container start -a later").stdout, "kept\n");
    host.wharfie("container rm later").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_log_continues_across_moves() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let file = r"
services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c 'echo >>/data/runs; wc -l </data/runs; exec sleep 600'
    volumes: [data:/data]
volumes: {data: }
";
    host.wharfie("node update --availability pause node1")
        .succeeds();
    host.compose("app", file, "up -d").succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    let wait_for_log = |expected: &str| {
        cluster.within(secs(30), "the log has each run once", || {
            let log = host.wharfie("-p app logs --no-log-prefix").stdout;
            (log == expected).then_some(()).ok_or(log)
        });
    };
    wait_for_log("1\n");
    for (node, log) in [
        ("node1", "1\n2\n"),
        ("node0", "1\n2\n3\n"),
        ("node1", "1\n2\n3\n4\n"),
    ] {
        host.wharfie(&format!("volume move app_data {node}"))
            .succeeds();
        wait_for_log(log);
    }
    host.wharfie("-p app down -v -t 0").succeeds();
}

/// Logs each start in both of its volumes.
const TWO_VOLUMES: &str = "\
services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c 'echo start | tee -a /data/log /wal/log; exec sleep 1000000'
    volumes: ['data:/data', 'wal:/wal']
    # HOOK
volumes: {data: , wal: }
";

#[test]
fn the_volumes_of_a_container_are_backed_up_at_the_same_moment() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.wharfie("node update --availability drain node0")
        .succeeds();
    let hook = "x-wharfie: {backup: {before: echo hook | tee -a /data/log /wal/log}}";
    for (hook, expected) in [("", "start\n"), (hook, "start\nhook\n")] {
        host.compose("app", &TWO_VOLUMES.replace("# HOOK", hook), "up -d")
            .succeeds();
        log_becomes(host, "start\n");
        let backup = host.path("backup").display().to_string();
        host.wharfie(&format!("cluster backup --volumes {backup}"))
            .succeeds();
        let logs =
            format!("tar -xOf {backup} volumes/app_data/log volumes/app_wal/log && rm {backup}");
        assert_eq!(host.shell(&logs).succeeds().stdout, expected.repeat(2));
        host.wharfie("-p app down -v").succeeds();
    }
}

#[test]
fn an_interrupted_move_keeps_the_volumes_of_a_container_together() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    host.wharfie("node update --availability drain node1")
        .succeeds();
    // Only what is written during the stop is left for the last pass. It takes about 20 seconds to copy.
    let hook = "pre_stop: [{command: dd if=/dev/urandom of=/wal/blob bs=1M count=48}]";
    host.compose("app", &TWO_VOLUMES.replace("# HOOK", hook), "up -d")
        .succeeds();
    host.wharfie("node update --availability active node1")
        .succeeds();
    cluster.slow_down(1, 20_000);
    let line = "volume move app_data app_wal node1";
    let mut moving = host
        .command(binary())
        .args(line.split(' '))
        .spawn()
        .unwrap();
    let volumes = cluster.host(1).path("data/volumes");
    cluster.within(secs(60), "the second volume is being copied", || {
        volumes
            .join("app_data")
            .exists()
            .then_some(())
            .ok_or_else(String::new)
    });
    host.shell(&format!("pkill -INT -P {}", moving.id()))
        .succeeds();
    assert!(!moving.wait().unwrap().success());
    cluster.speed_up(1);
    let node = || host.wharfie("-p app ps --format {{.Node}}").stdout;
    log_becomes(host, "start\nstart\n");
    assert_eq!(node(), "node0\n");
    cluster.within(secs(60), "the first volume's copy is deleted", || {
        (!volumes.join("app_data").exists())
            .then_some(())
            .ok_or_else(String::new)
    });

    host.wharfie(line).succeeds();
    log_becomes(host, "start\nstart\nstart\n");
    assert_eq!(node(), "node1\n");
    host.exec("app", "db", "test -s /wal/blob").succeeds();
}

#[test]
fn an_older_data_root_is_refused_untouched_and_its_volumes_can_be_taken_over() {
    let mut host = Host::bare();
    let root = host.path("data").display().to_string();
    let files = format!("{root}/volumes/app_data/_data");
    host.shell(&format!(
        "mkdir -p {files} {root}/containers && echo '1-1 0.1.0' >{root}/formats && cd {files} \
         && echo kept >file && ln file link && chown 70:71 . file && chmod 2750 . \
         && setfattr -n user.mark -v 1 file"
    ))
    .succeeds();
    let listing = format!("find {root} -printf '%p %m %U %C@\\n' -type f -exec sha256sum {{}} ';'");
    let before = host.shell(&listing).succeeds().stdout;
    let exec_root = host.path("run").display().to_string();
    let paths = format!("--data-root {root} --exec-root {exec_root}");
    let refused = host.wharfie(&format!("agent {paths} --host {}", host.socket()));
    let refused = refused.fails_with(1).says("a development build");
    assert_eq!(host.shell(&listing).stdout, before);

    let advice = |program: &str| {
        let mut quoted = refused.stderr.split('`');
        let command = quoted.find(|text| text.starts_with(program)).unwrap();
        let own = format!("| {}", crate::support::binary());
        command
            .replace("NAME", "app_data")
            .replace("| wharfie", &own)
    };
    host.shell(&advice("mv ")).succeeds();
    host.start_agent();
    host.shell(&advice("tar ")).succeeds();
    let show = format!(
        "cd {files} && stat -c '%u:%g %a' . && stat -c '%u %h' file && cat link && getfattr -d file"
    );
    let shown = host.shell(&show).succeeds();
    shown
        .says("70:71 2750\n70 2\nkept\n")
        .says("user.mark=\"1\"");
    host.wharfie("volume rm app_data").succeeds();
}

/// GNU tar 1.34 stores the second occurrence as a hard link to itself.
#[test]
fn an_archive_that_lists_a_file_twice_is_restored() {
    let host = Host::new();
    let archive = host.path("twice.tar").display().to_string();
    host.shell(&format!("tar -cf {archive} -C /etc group group"))
        .succeeds();
    host.wharfie(&format!("volume restore -y data {archive}"))
        .succeeds();
    let restored = host.path("data/volumes/data/_data/group");
    host.shell(&format!("cmp /etc/group {}", restored.display()))
        .succeeds();
    host.wharfie("volume rm data").succeeds();
}
