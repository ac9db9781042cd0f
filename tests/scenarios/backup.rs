//! Tests restoring backups, moving volumes, and taking over a project from another engine.

use std::fs;
use std::path::Path;

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, binary, eventually};

const STACK: &str = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['data:/data']
    secrets: [word]
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
volumes: {data: }
secrets: {word: {file: ./word.txt}}
";

/// Starts the stack with a secret, and with a file that has a custom owner and mode.
fn up_with_data(host: &Host) {
    let folder = host.project("app", STACK);
    fs::write(folder.with_file_name("word.txt"), "hush").unwrap();
    host.compose("app", STACK, "up -d").succeeds();
    let write = "echo kept >/data/file && chown 70:71 /data/file && chmod 750 /data";
    host.exec("app", "db", write).succeeds();
}

const LOOK: &str = "cat /data/file && stat -c %u:%g:%a /data/file /data";
/// The output of [`LOOK`] after [`up_with_data`].
const DATA: &str = "kept\n70:71:644\n0:0:750\n";

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_cluster_continues_on_an_empty_host_at_another_address() {
    let mut cluster = Cluster::nodes(2);
    let busybox = ["--change", r#"CMD ["sh"]"#];
    cluster.host(0).import("busybox", "busybox:1.35", &busybox);
    cluster.init(0);
    up_with_data(cluster.host(0));
    let path = |name: &str| cluster.host(0).path(name);
    let (file, image, word) = (path("cluster.backup"), path("image.tar"), path("word"));
    fs::write(&word, "correct horse\n").unwrap();
    let passphrase = ["--passphrase-file", text(&word), text(&file)];
    let backup = [&["cluster", "backup", "--volumes"][..], &passphrase].concat();
    cluster.host(0).wharfie_with(&backup).succeeds();
    // No registry has the image.
    cluster
        .host(0)
        .wharfie_with(&["image", "save", "-o", text(&image), "busybox:1.35"])
        .succeeds();
    let own = cluster.address(1);
    let restore = ["cluster", "restore", "--advertise-addr", &own];
    let restore = [&restore[..], &passphrase].concat();
    let refused = cluster.host(0).wharfie_with(&restore);
    refused.fails_with(1).says("already part of cluster");
    cluster.power_off(0);

    cluster
        .host(1)
        .wharfie_with(&["image", "load", "-i", text(&image)])
        .succeeds();
    cluster.host(1).wharfie("volume create other").succeeds();
    let refused = cluster.host(1).wharfie_with(&restore);
    refused.fails_with(1).says("1 volume");
    cluster.host(1).wharfie("volume rm other").succeeds();
    let restored = cluster.host(1).wharfie_with(&restore).succeeds();
    restored.says("Volumes: app_data");
    cluster.within(secs(60), "the stack runs with its data", || {
        let look = format!("cat /run/secrets/word && {LOOK}");
        let ran = cluster.host(1).exec("app", "db", &look);
        (ran.stdout == format!("hush{DATA}"))
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
    let nodes = cluster.nodes_seen_by(1).unwrap();
    assert_eq!(nodes.len(), 1, "{nodes:?}");
    cluster.host(1).wharfie("-p app down -v").succeeds();
}

#[test]
fn a_restore_does_not_revive_revoked_tokens() {
    let mut cluster = Cluster::nodes(3);
    cluster.init(0);
    let first = cluster.host(0);
    first.wharfie("token create ann").succeeds();
    let join_tokens = ["worker", "manager"].map(|role| {
        let shown = first.wharfie(&format!("cluster join-token -q {role}"));
        shown.succeeds().stdout
    });
    let file = first.path("cluster.backup");
    let file = text(&file);
    first.wharfie(&format!("cluster backup {file}")).succeeds();
    cluster.power_off(0);

    let (restored, address) = (cluster.host(1), cluster.address(1));
    let restore = format!("cluster restore --advertise-addr {address} {file}");
    (restored.wharfie(&restore).succeeds())
        .says("The join tokens are new")
        .says("API tokens are not restored: ann");
    let listed = restored.wharfie("token ls").succeeds().stdout;
    assert!(!listed.contains("ann"), "{listed}");
    for token in join_tokens {
        let (own, token) = (cluster.address(2), token.trim());
        let join = format!("join --advertise-addr {own} --token {token} {address}");
        (cluster.host(2).wharfie(&join).fails_with(1)).says("token");
    }
    let token = restored.wharfie("cluster join-token -q worker").succeeds();
    let (own, token) = (cluster.address(2), token.stdout.trim());
    let join = format!("join --advertise-addr {own} --token {token} {address}");
    cluster.host(2).wharfie(&join).succeeds();
}

const WRITER: &str = "
services:
  writer:
    image: busybox:1.35
    init: true
    restart: always
    command: sh -c 'while sleep 0.1; do echo line >>/data/log; done'
    volumes: ['data:/data']
volumes: {data: }
";

#[test]
fn a_volume_moves_with_its_writer_and_a_crash_halfway_changes_nothing() {
    let mut cluster = Cluster::of(1, 1);
    let availability = |cluster: &Cluster, word: &str| {
        let update = format!("node update --availability {word} node1");
        cluster.host(0).wharfie(&update).succeeds();
    };
    availability(&cluster, "drain");
    cluster.host(0).compose("app", WRITER, "up -d").succeeds();
    availability(&cluster, "active");
    let fill = "dd if=/dev/urandom of=/data/blob bs=1M count=48 2>/dev/null";
    cluster.host(0).exec("app", "writer", fill).succeeds();
    let digest = "sha256sum /data/blob";
    let blob = cluster.host(0).exec("app", "writer", digest).succeeds();

    let runs_on = |cluster: &Cluster, node: &str| {
        let expected = format!("{node}:running\n");
        cluster.within(secs(90), "the writer runs", || {
            let list = "-p app ps --format {{.Node}}:{{.State}}";
            let shown = cluster.host(0).wharfie(list).stdout;
            (shown == expected).then_some(()).ok_or(shown)
        });
    };
    let volumes = cluster.host(1).path("data/volumes");
    let is_copying = || {
        let entries = fs::read_dir(&volumes).unwrap().flatten();
        let mut names = entries.map(|entry| entry.file_name());
        names.any(|name| name.to_string_lossy().starts_with(".copy-"))
    };
    // 48 MiB take about 20 seconds.
    cluster.slow_down(1, 20_000);
    let mut command = cluster.host(0).command(binary());
    command.args(["volume", "move", "app_data", "node1"]);
    let moving = std::thread::spawn(move || command.output().unwrap());
    cluster.within(secs(60), "the copy has begun", || {
        is_copying().then_some(()).ok_or_else(String::new)
    });
    cluster.kill(1);
    let output = moving.join().unwrap();
    assert!(!output.status.success(), "{output:?}");
    runs_on(&cluster, "node0");
    cluster.speed_up(1);
    cluster.start(1);
    cluster.wait_until_ready();
    assert!(!is_copying(), "the unfinished copy is deleted");

    let moved = cluster.host(0).wharfie("volume move app_data node1");
    moved.succeeds();
    runs_on(&cluster, "node1");
    let there = cluster.host(0).exec("app", "writer", digest).succeeds();
    assert_eq!(there.stdout, blob.stdout);
    let old = cluster.host(0).path("data/volumes/app_data");
    cluster.within(secs(60), "the old copy is deleted", || {
        (!old.exists()).then_some(()).ok_or_else(String::new)
    });
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

#[test]
fn backups_are_made_regularly_while_hooks_keep_the_container_running() {
    let mut host = Host::bare();
    let (settings, backups) = (host.path("agent.yaml"), host.path("backups"));
    let schedule = format!(
        "backup: {{directory: {}, interval: 2s, keep: 2, volumes: true}}",
        backups.display()
    );
    fs::write(&settings, schedule).unwrap();
    host.options = vec!["--config-file".into(), settings.display().to_string()];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let hooks =
        "    x-wharfie: {backup: {before: 'echo before >/data/state', after: [rm, /data/state]}}\n";
    let file = WRITER.replace("volumes: {data: }", &format!("{hooks}volumes: {{data: }}"));
    host.compose("app", &file, "up -d").succeeds();

    let copy = host.path("copy.backup");
    let state = format!("tar -xzOf {} volumes/app_data/state", copy.display());
    let first = eventually("the newest backup has the data", || {
        let entries = fs::read_dir(&backups).map_err(|error| error.to_string())?;
        let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        files.sort();
        let whole = files.iter().rfind(|file| text(file).ends_with(".backup"));
        let newest = whole.ok_or("there is none")?;
        fs::copy(newest, &copy).map_err(|error| error.to_string())?;
        let ran = host.shell(&state);
        let is_kept = ran.stdout == "before\n" && files.len() >= 2;
        let found = is_kept.then(|| newest.clone());
        found.ok_or_else(|| ran.to_string())
    });
    let started = host.state("app-writer-1").started_at;
    eventually("newer ones take its place", || {
        let is_gone = !first.exists();
        is_gone
            .then_some(())
            .ok_or_else(|| "it is there".to_owned())
    });
    let verified = host.wharfie_with(&["cluster", "restore", "--verify", text(&copy)]);
    verified.succeeds().says("Volumes: app_data");
    let now = host.state("app-writer-1").started_at;
    assert_eq!(now, started, "it was never stopped");
    let failing = file.replace("'echo before >/data/state'", "'echo locked; exit 3'");
    host.compose("app", &failing, "up -d").succeeds();
    let refused = host.wharfie_with(&["cluster", "backup", "--volumes", text(&copy)]);
    refused
        .fails_with(1)
        .says("service `writer` of stack `app`: backup.before command")
        .says("locked");
    // Two backups, plus the one in progress.
    assert!(fs::read_dir(&backups).unwrap().count() <= 4);
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_project_of_another_engine_is_taken_over_with_a_plan_first() {
    // Another node stands in for Docker, since it has the same API.
    let docker = Host::new();
    up_with_data(&docker);
    let stubborn = "--name stubborn --stop-timeout 1 --label com.docker.compose.project=app";
    (docker.wharfie(&format!(
        "container run -d {stubborn} --network none busybox:1.35 sleep 1000000"
    )))
    .succeeds();
    let host = Host::new();
    let engine = docker.socket();
    let migrate = ["migrate", "docker", "--docker-host", &engine, "app"];
    let plan = host.wharfie_with(&migrate).succeeds();
    plan.says("app_data").says("app-db-1").never_says("up -d");
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
    let migrate = [&migrate[..], &["--yes"]].concat();
    let migrated = host.wharfie_with(&migrate).succeeds();
    migrated
        .says("wharfie -p app")
        .says("stubborn was killed")
        .never_says("app-db-1 was killed");
    docker.wharfie("container rm stubborn").succeeds();

    let folder = host.project("app", STACK);
    fs::write(folder.with_file_name("word.txt"), "hush").unwrap();
    host.compose("app", STACK, "up -d").succeeds();
    assert_eq!(host.exec("app", "db", LOOK).stdout, DATA);
    assert_eq!(docker.wharfie("volume ls -q").stdout, "app_data\n");
    let running = docker.wharfie("-p app ps -q").stdout;
    assert_eq!(running, "", "they would keep the ports");

    // Copy the same volume again, through a file.
    let file = host.path("data.tar.gz");
    let backup = ["volume", "backup", "app_data", text(&file)];
    host.wharfie_with(&backup).succeeds();
    host.exec("app", "db", "rm /data/file").succeeds();
    host.wharfie_with(&["volume", "restore", "-y", "app_data", text(&file)])
        .succeeds();
    assert_eq!(host.exec("app", "db", LOOK).stdout, DATA);

    // A partial archive replaces nothing, and creates no volume.
    let other = host.path("other");
    for (content, volume, reason) in [
        ("", "app_data", "the backup is empty"),
        ("garbage", "new", "not a tar archive"),
    ] {
        fs::write(&other, content).unwrap();
        let refused = host.wharfie_with(&["volume", "restore", "-y", volume, text(&other)]);
        refused.fails_with(1).says(reason);
    }
    assert_eq!(host.exec("app", "db", LOOK).stdout, DATA);
    assert_eq!(host.wharfie("volume ls -q").stdout, "app_data\n");

    host.wharfie("-p app pause db").succeeds();
    host.wharfie_with(&backup).succeeds();
    assert!(host.state("app-db-1").paused);
    host.wharfie("-p app unpause db").succeeds();
    for host in [&host, &docker] {
        host.wharfie("-p app down -v").succeeds();
        host.leaves_nothing();
    }
}
