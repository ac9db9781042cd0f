//! Volumes are backed up to a restic repository, and come back from it on any host.

mod choice;
mod confinement;

use std::fs;
use std::process::Stdio;

use wharfie_sys::formats::Program;

use crate::support::cluster::Cluster;
use crate::support::storage::Storage;
use crate::support::{Host, binary, eventually};

/// Appends each line first to one volume, then to the other.
const FILE: &str = r#"
services:
  db:
    image: busybox:1.35
    init: true
    command: [sh, -c, 'while :; do echo >>/log/lines; echo >>/data/lines; usleep 5000; done']
    volumes: ['data:/data', 'log:/log']
    x-wharfie: {on_node_loss: wait}
volumes:
  data: {x-wharfie: {backup: {every: 1h}}}
  log: {x-wharfie: {backup: {every: 1h}}}
"#;

#[track_caller]
fn wait_for(host: &Host, words: &str, text: &str) {
    eventually(text, || {
        let ran = host.wharfie(words);
        (ran.stdout.contains(text) || ran.stderr.contains(text))
            .then_some(())
            .ok_or_else(|| format!("{ran}{}", host.wharfie("-p app why db")))
    });
}

/// Leaves the word `saved` in the latest snapshot, and `newer` in the volume. Returns the snapshot's ID.
fn save(host: &Host) -> String {
    wait_for(host, "volume ls", " ago");
    host.exec("app", "db", "echo saved >/data/word").succeeds();
    let ids = host.wharfie("volume snapshot").succeeds().stdout;
    host.exec("app", "db", "echo newer >/data/word").succeeds();
    ids.lines().next().unwrap().to_owned()
}

fn on_worker(storage: &Storage, policy: &str) -> Cluster {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    storage.set_repository(host).succeeds();
    host.compose("app", &FILE.replace("wait", policy), "up -d")
        .succeeds();
    host.wharfie("volume move app_data app_log node1")
        .succeeds();
    save(host);
    cluster
}

const WORD: &str = "-p app exec -T db cat /data/word";

#[test]
fn a_snapshot_is_one_point_in_time_and_restic_alone_can_read_it() {
    let (storage, host) = (Storage::new(), Host::new());
    host.compose("app", FILE, "up -d")
        .fails_with(1)
        .says("wharfie repository set");
    storage.set_repository(&host).succeeds();
    host.compose("app", FILE, "up -d").succeeds();
    let files = "cd /data; head -c 9000000 /dev/urandom >blob; ln blob hard; ln -s /etc soft; mkfifo fifo; chown -h 7:8 . blob soft; chmod 4750 . blob";
    let describe = "cd /data; stat -c '%N %F %a %u:%g %h' . blob hard soft fifo; md5sum blob";
    let before = host
        .exec("app", "db", &format!("{files}; {describe}"))
        .succeeds()
        .stdout;
    let id = save(&host);
    storage
        .restic(
            &host,
            &format!("restore {id} --target {}", storage.path("out")),
        )
        .succeeds();
    let [log, data] = ["log", "data"].map(|it| {
        fs::metadata(storage.path(&format!("out/app_{it}/lines")))
            .unwrap()
            .len()
    });
    assert!((data..=data + 1).contains(&log), "{data} and {log} lines");

    let restore = format!("volume restore --at {id} app_data");
    host.wharfie(&restore)
        .fails_with(1)
        .says("discard all later changes")
        .says("may not match app_log");
    host.wharfie(&format!("--dry-run {restore} -y")).succeeds();
    host.wharfie(&format!("{restore} -y --fence"))
        .fails_with(1)
        .says("is available");
    host.wharfie("volume restore --at 48h -y app_data")
        .fails_with(1)
        .says("the oldest snapshot");
    host.wharfie(&format!("{restore} --into copy")).succeeds();
    assert_eq!(
        fs::read_to_string(host.path("data/volumes/copy/_data/word")).unwrap(),
        "saved\n"
    );
    host.wharfie(WORD).says("newer");
    host.wharfie(&format!("{restore} app_log -y")).succeeds();
    host.wharfie(WORD).says("saved");
    assert_eq!(host.exec("app", "db", describe).stdout, before);

    host.wharfie("-p app down -v").succeeds();
    host.wharfie("volume snapshots app_data").says(&id);
    eventually("the local copies are deleted", || {
        fs::read_dir(host.path("data/snapshots/mirrors"))
            .unwrap()
            .next()
            .map_or(Ok(()), |it| Err(format!("{it:?}")))
    });
}

#[test]
fn a_broken_repository_is_reported_and_changes_nothing() {
    let (storage, host) = (Storage::new(), Host::new());
    storage.set_repository(&host).succeeds();
    host.compose("app", &FILE.replace("1h", "1h, verify: 2s"), "up -d")
        .succeeds();
    save(&host);
    let pid = host.state("app-db-1").pid;
    host.wharfie(&format!(
        "cluster restore --verify --repository {} --passphrase-file {}",
        storage.path("repository"),
        storage.path("passphrase")
    ))
    .succeeds()
    .says("app_data");
    fs::write(storage.path("passphrase"), "wrong").unwrap();
    storage
        .set_repository(&host)
        .fails_with(1)
        .says("wrong password");
    fs::rename(storage.path("repository/data"), storage.path("away")).unwrap();
    host.wharfie("volume restore --at latest -y app_data app_log")
        .fails_with(1);
    fs::rename(storage.path("repository/config"), storage.path("config")).unwrap();
    host.wharfie("volume snapshot app_data").fails_with(1);
    host.wharfie("volume ls")
        .says("the last backup of volume app_data failed");
    wait_for(&host, "volume ls", "the last trial restore of volume");
    host.wharfie(WORD).says("newer");
    assert_eq!(host.state("app-db-1").pid, pid);
    fs::rename(storage.path("repository"), storage.path("unmounted")).unwrap();
    storage
        .set_repository(&host)
        .succeeds()
        .says("lacks its snapshots");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_lost_host_is_replaced_from_its_snapshot_and_keeps_its_newer_data() {
    let storage = Storage::new();
    let cluster = on_worker(&storage, "restore");
    let host = cluster.host(0);
    host.wharfie("-p app plan --without node1")
        .says("would be lost");
    let hostname = || host.exec("app", "db", "hostname").succeeds().stdout;
    let before = hostname();
    cluster.isolate(1);
    wait_for(
        host,
        "-p app rollout history",
        "volume app_data was restored",
    );
    assert_eq!(cluster.pid_of(1, "app-db-1"), None);
    for words in ["alert ls", "-p app why db"] {
        host.wharfie(words).says("app_data went back to a snapshot");
    }
    wait_for(host, WORD, "saved");
    assert_eq!(hostname(), before);
    host.wharfie(&format!("container inspect {}", before.trim()))
        .succeeds()
        .says("app-db-1");
    cluster.heal();
    let aside = host
        .wharfie("volume ls -q -f label=wharfie.set-aside-from=app_data")
        .stdout;
    let word = cluster
        .host(1)
        .path(&format!("data/volumes/{}/_data/word", aside.trim()));
    assert_eq!(
        eventually("the data is set aside", || fs::read_to_string(&word)
            .map_err(|it| it.to_string())),
        "newer\n"
    );
    host.wharfie(WORD).says("saved");
    host.wharfie("-p app down -v").succeeds();
    host.wharfie("volume prune -af").succeeds();
    host.wharfie("volume ls").says(aside.trim());
    assert!(word.exists());
}

#[test]
fn data_that_was_set_aside_can_be_adopted() {
    let storage = Storage::new();
    let cluster = on_worker(&storage, "restore");
    let host = cluster.host(0);
    cluster.isolate(1);
    wait_for(
        host,
        "-p app rollout history",
        "volume app_data was restored",
    );
    wait_for(host, WORD, "saved");
    cluster.heal();
    host.wharfie("-p app stop -t0").succeeds();
    for volume in ["app_data", "app_log"] {
        eventually("the node has reported its data", || {
            let ran = host.wharfie(&format!("volume adopt {volume} node1"));
            (ran.stdout.trim() == volume)
                .then_some(())
                .ok_or_else(|| ran.to_string())
        });
    }
    host.wharfie("-p app start").succeeds();
    wait_for(host, WORD, "newer");
    host.wharfie("-p app why db")
        .says("has an unused copy of volume `app_data`");
    assert_eq!(host.wharfie("volume ls -q").stdout, "app_data\napp_log\n");
}

#[test]
fn one_command_restores_the_volumes_of_a_dead_host() {
    let storage = Storage::new();
    let mut cluster = on_worker(&storage, "wait");
    cluster.power_off(1);
    let (host, restore) = (
        cluster.host(0),
        "volume restore --at latest --fence app_data app_log",
    );
    wait_for(host, "-p app why db", restore);
    host.wharfie(&restore.replace(" --fence", ""))
        .fails_with(1)
        .says("is not fenced");
    host.wharfie(restore).succeeds();
    wait_for(host, WORD, "saved");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn the_passphrase_brings_a_cluster_back_on_an_empty_host() {
    let storage = Storage::new();
    let images = storage.path("images.tar");
    let lost = on_worker(&storage, "restore");
    let host = lost.host(0);
    host.wharfie(&format!("image save -o {images} busybox:1.35"))
        .succeeds();
    let at = host.shell("printf %s $(date -u +%FT%TZ); sleep 1").stdout;
    host.wharfie("volume snapshot app_data").succeeds();
    drop(lost);
    let cluster = Cluster::nodes(1);
    let host = cluster.host(0);
    let (repository, passphrase) = (storage.path("repository"), storage.path("passphrase"));
    host.wharfie(&format!("cluster restore --repository {repository} --passphrase-file {passphrase} --at {at} --without-workers --advertise-addr 10.77.0.1")).succeeds();
    wait_for(host, "-p app why db", "no node has busybox");
    host.wharfie(&format!("image load -i {images}")).succeeds();
    wait_for(host, WORD, "saved");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_failover_does_not_bring_back_what_a_restore_has_discarded() {
    let storage = Storage::new();
    let mut cluster = on_worker(&storage, "wait");
    let host = cluster.host(0);
    let good = host.wharfie("volume snapshots -q app_data").stdout;
    host.wharfie("volume snapshot app_data").succeeds();
    // No snapshot succeeds on this node from now on.
    let repository = storage.path("repository");
    cluster
        .host(1)
        .shell(&format!("mount --bind -o ro {repository} {repository}"))
        .succeeds();
    host.wharfie(&format!(
        "volume restore -y --at {} app_data app_log",
        good.lines().next().unwrap()
    ))
    .succeeds();
    cluster.power_off(1);
    let (host, restore) = (
        cluster.host(0),
        "volume restore --at latest --fence app_data app_log",
    );
    wait_for(host, "-p app why db", restore);
    host.wharfie(restore).succeeds();
    wait_for(host, WORD, "saved");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_snapshot_of_a_host_directory_has_the_files_that_its_container_sees() {
    let (storage, host) = (Storage::new(), Host::new());
    storage.set_repository(&host).succeeds();
    let directory = storage.path("files");
    let volume = format!("data: {{driver_opts: {{type: none, o: bind, device: {directory}}}, ");
    host.compose("app", &FILE.replace("data: {", &volume), "up -d")
        .succeeds();
    fs::rename(&directory, storage.path("old")).unwrap();
    fs::create_dir(&directory).unwrap();
    storage
        .restic(&host, &format!("dump {} /app_data/word", save(&host)))
        .succeeds()
        .says("saved");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_bind_mount_is_backed_up_where_it_is() {
    let (storage, cluster) = (Storage::new(), Cluster::of(1, 1));
    let (host, files) = (cluster.host(0), storage.path("files"));
    // A worker knows only its own part of the state.
    host.wharfie("node update --availability drain node0")
        .succeeds();
    let plain = FILE.replace(
        "'data:/data'",
        &format!("{{type: bind, source: {files}, target: /data}}"),
    );
    let file = plain.replace(
        "target: /data",
        "target: /data, x-wharfie: {backup: {every: 1h}}",
    );
    storage.set_repository(host).succeeds();
    host.compose("app", &file.replace(&files, "/var/log"), "up -d")
        .fails_with(1)
        .says("system directory");
    host.compose(
        "app",
        &file.replace(&files, &storage.path("passphrase")),
        "up -d",
    )
    .says("is a file");
    host.compose("app", &plain, "up -d").succeeds();
    let container = host.wharfie("-p app ps -q").stdout;
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(host.wharfie("-p app ps -q").stdout, container);
    let (id, name) = (
        save(host),
        host.wharfie("volume ls -q -f name=app_files").stdout,
    );
    let dump = |path: &str| {
        storage
            .restic(host, &format!("dump {id} /{path}/lines"))
            .succeeds()
            .stdout
            .len()
    };
    assert!(dump("app_log") - dump(name.trim()) <= 1);
    let broken = file
        .replace(&files, &storage.path("other"))
        .replace("busybox:1.35", "nowhere.invalid/box:1");
    host.compose("app", &broken, "up -d").fails_with(1);
    host.wharfie(&format!("volume snapshot {name}")).succeeds();
    host.compose("app", &file, "up -d").succeeds();
    fs::rename(&files, storage.path("away")).unwrap();
    fs::create_dir(&files).unwrap();
    host.wharfie(&format!("volume snapshot {name}"))
        .fails_with(1)
        .says("was replaced");
    fs::rename(storage.path("away"), &files).unwrap();
    host.wharfie(&format!("volume rm {name}")).fails_with(1);
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(
        fs::read_to_string(storage.path("files/word")).unwrap(),
        "newer\n"
    );
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
    host.wharfie("node update --availability active node0")
        .succeeds();
    host.wharfie(&format!("volume restore --at {id} {name}"))
        .fails_with(1)
        .says("--into");
    host.wharfie(&format!("volume restore --at {id} --into copy {name}"))
        .succeeds();
    assert_eq!(
        fs::read_to_string(host.path("data/volumes/copy/_data/word")).unwrap(),
        "saved\n"
    );
}

#[test]
fn a_node_keeps_the_repository_for_the_others() {
    let (storage, mut cluster) = (Storage::new(), Cluster::of(1, 2));
    let (host, passphrase) = (cluster.host(0), storage.path("passphrase"));
    host.wharfie(&format!(
        "repository set --passphrase-file {passphrase} node:node2"
    ))
    .succeeds();
    host.shell("curl -s $(ss -Hltn src 127.0.0.1 | awk '{print $4 \"/peer/repository/config\"}')")
        .says("wrong token");
    host.compose("app", &FILE.replace("wait", "restore"), "up -d")
        .succeeds();
    host.wharfie("volume move app_data app_log node2")
        .succeeds();
    host.wharfie("volume ls")
        .says("both would be lost together");
    host.wharfie("-p app plan --without node2")
        .says("could not be restored");
    host.wharfie("volume move app_data app_log node1")
        .succeeds();
    save(host);

    // A worker has the token, and uses it with its own certificate.
    let (keeper, identity) = (
        cluster.host(2).path("data"),
        cluster.host(1).export_identity(),
    );
    let curl = format!(
        "curl -sk --cert {} -u wharfie:$(cat {}/repository.token) -H 'wharfie-program: {}' -w ' %{{http_code}}'",
        identity.display(),
        keeper.display(),
        Program::own()
    );
    let url = "https://10.77.0.3:2377/peer/repository";
    let list = format!("{curl} {url}/snapshots/");
    cluster.switch().shell(&list).says(" 200");
    for kind in ["snapshots", "index", "keys"] {
        let file = format!(
            "{url}/{kind}/$(ls {}/repository/{kind} | head -n 1)",
            keeper.display()
        );
        (cluster.switch().shell(&format!("{curl} -X DELETE {file}"))).says("can only add");
    }
    eventually("the worker has removed its locks", || {
        let mut locks = fs::read_dir(keeper.join("repository/locks")).unwrap();
        locks.next().map_or(Ok(()), |it| Err(format!("{it:?}")))
    });
    cluster.power_off(1);
    wait_for(cluster.host(0), WORD, "saved");
    cluster.host(0).wharfie("node rm --force node1").succeeds();
    cluster
        .switch()
        .shell(&list)
        .says("was removed")
        .says(" 403");

    cluster.kill(2);
    let (host, directory) = (cluster.host(0), cluster.host(2).path("data/repository"));
    wait_for(host, "node ls -f name=node2", "Down");
    host.wharfie("node rm node2")
        .fails_with(1)
        .says("has the backup repository");
    host.wharfie("volume ls").says("nothing can be backed up");
    host.wharfie("volume snapshot")
        .fails_with(1)
        .says("node:node2 is down");
    host.shell(&format!(
        "restic --no-cache --no-lock -r {} -p {passphrase} check --read-data",
        directory.display()
    ))
    .succeeds();
    cluster.start(2);
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

#[test]
fn an_automatic_rollback_keeps_the_backups_of_a_directory() {
    let (storage, host) = (Storage::new(), Host::new());
    storage.set_repository(&host).succeeds();
    let file = |directory: &str, command: &str| {
        let source = storage.path(directory);
        format!(
            "
services:
  db:
    image: busybox:1.35
    init: true
    command: {command}
    volumes: [{{type: bind, source: {source}, target: /data, x-wharfie: {{backup: {{every: 1h}}}}}}]
    deploy: {{update_config: {{failure_action: rollback}}}}
"
        )
    };
    host.compose("app", &file("files", "sleep 1000"), "up -d")
        .succeeds();
    let names = host.wharfie("volume ls -q").says("app_files").stdout;
    host.compose("app", &file("mount", "/missing"), "up -d")
        .fails_with(1);
    wait_for(&host, "-p app exec -T db echo back-again", "back-again");
    host.wharfie(&format!("volume snapshot {names}")).succeeds();
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn an_image_without_a_registry_survives_its_host() {
    let (storage, mut cluster) = (Storage::new(), Cluster::without_images(1, 2));
    let (host, source) = (cluster.host(0), cluster.host(1));
    source.import("busybox", "busybox:1.35", &[]);
    let id = source.wharfie("image ls -q").succeeds().stdout;
    storage.set_repository(host).succeeds();
    for node in ["node0", "node2"] {
        host.wharfie(&format!("node update --availability drain {node}"))
            .succeeds();
    }
    host.compose("app", &FILE.replace("wait", "restore"), "up -d")
        .succeeds();
    host.wharfie("node update --availability active node2")
        .succeeds();
    save(host);
    wait_for(host, "image ls -aq", id.trim());

    // A move stops nothing if the other node cannot store the image.
    let (pid, unfinished) = (
        cluster.pid_of(1, "app-db-1"),
        cluster.host(2).path("data/images/tmp"),
    );
    fs::remove_dir(&unfinished).unwrap();
    host.wharfie("volume move app_data app_log node2")
        .fails_with(1)
        .says("cannot get image");
    assert_eq!(cluster.pid_of(1, "app-db-1"), pid);
    fs::create_dir(&unfinished).unwrap();

    cluster.power_off(1);
    wait_for(cluster.host(0), WORD, "saved");
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

#[test]
fn the_advice_for_a_lost_bind_mount_brings_its_service_back() {
    let (storage, mut cluster) = (Storage::new(), Cluster::of(1, 1));
    let (host, files) = (cluster.host(0), storage.path("files"));
    let bind = format!(
        "{{type: bind, source: {files}, target: /data, x-wharfie: {{backup: {{every: 1h}}}}}}"
    );
    let file = FILE.replace("'data:/data'", &bind);
    storage.set_repository(host).succeeds();
    host.wharfie("node update --availability drain node0")
        .succeeds();
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("node update --availability active node0")
        .succeeds();
    save(host);
    cluster.power_off(1);

    let host = cluster.host(0);
    let name = host.wharfie("volume ls -q -f name=app_files").stdout;
    let restore = format!("volume restore --at latest --into copy {}", name.trim());
    wait_for(host, "-p app why db", &restore);
    host.wharfie("volume restore --at latest --fence app_log")
        .fails_with(1)
        .says(&restore);
    host.wharfie(&restore).succeeds();
    fs::copy(
        host.path("data/volumes/copy/_data/word"),
        storage.path("files/word"),
    )
    .unwrap();
    for step in [
        "node fence node1",
        "node rm --force node1",
        &format!("volume adopt {files} node0"),
        "volume restore --at latest app_log",
    ] {
        host.wharfie(step).succeeds();
    }
    wait_for(host, WORD, "saved");
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_snapshot_outlives_its_client_and_its_node_unless_it_is_interrupted() {
    let (storage, mut host) = (Storage::new(), Host::new());
    storage.set_repository(&host).succeeds();
    let hook = "backup: {before: [sh, -c, 'touch /tmp/begun; while test -e /tmp/slow; do usleep 50000; done']}";
    host.compose("app", &FILE.replace("on_node_loss: wait", hook), "up -d")
        .succeeds();
    wait_for(&host, "volume ls", " ago");
    let count = |host: &Host| {
        let ids = host.wharfie("volume snapshots -q app_data").succeeds();
        ids.stdout.lines().count()
    };
    for signal in ["INT", "KILL"] {
        host.exec("app", "db", "rm -f /tmp/begun; touch /tmp/slow")
            .succeeds();
        let mut command = host.command(binary());
        command.args(["volume", "snapshot", "app_data"]);
        let client = command.stderr(Stdio::piped()).spawn().unwrap();
        wait_for(&host, "-p app exec -T db ls /tmp", "begun");
        // The process itself is `timeout`, which would pass SIGINT on twice, and SIGKILL not at all.
        host.shell(&format!("pkill -{signal} -P {}", client.id()))
            .succeeds();
        let notes = String::from_utf8(client.wait_with_output().unwrap().stderr).unwrap();
        let is_canceled = notes.contains("Canceled the backup of app_data, app_log");
        assert_eq!(is_canceled, signal == "INT", "{notes}");
        if is_canceled {
            host.exec("app", "db", "rm /tmp/slow").succeeds();
            // It waits for what the node had begun.
            host.wharfie("volume snapshot app_data").succeeds();
        }
        assert_eq!(count(&host), 2);
    }
    host.kill_agent();
    host.start_agent();
    host.exec("app", "db", "rm /tmp/slow").succeeds();
    eventually("the snapshot is taken", || {
        let found = count(&host);
        (found == 3).then_some(()).ok_or(found.to_string())
    });
    host.wharfie("volume ls").never_says("failed");
    host.wharfie("-p app down -v").succeeds();
}
