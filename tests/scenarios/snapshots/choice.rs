//! A restore takes the data that the user means, or refuses.

use std::fs;

use super::{FILE, save, wait_for};
use crate::support::cluster::Cluster;
use crate::support::storage::Storage;
use crate::support::{Host, eventually};

fn cluster_id(host: &Host) -> String {
    let view = host.wharfie("repository inspect").succeeds().stdout;
    let view: serde_json::Value = serde_json::from_str(&view).unwrap();
    view["cluster"].as_str().unwrap().to_owned()
}

/// Reads the volume directly, because a new host lacks the image that was deployed.
fn word(host: &Host) -> String {
    fs::read_to_string(host.path("data/volumes/app_data/_data/word")).unwrap()
}

fn cluster_restore(storage: &Storage) -> String {
    let (repository, passphrase) = (storage.path("repository"), storage.path("passphrase"));
    format!("cluster restore --repository {repository} --passphrase-file {passphrase}")
}

#[test]
fn two_clusters_in_one_repository_are_never_confused() {
    let (storage, mut hosts) = (Storage::new(), Cluster::clones(3));
    let production = hosts.host(0);
    (storage.set_repository(production).succeeds()).never_says("other clusters");
    (production.compose("app", FILE, "up -d").succeeds()).never_says("earlier data");
    let (saved, id) = (save(production), cluster_id(production));
    hosts.kill(0);

    let (staging, empty) = (hosts.host(1), hosts.host(2));
    storage
        .set_repository(staging)
        .says("other clusters")
        .says(&id);
    (staging.compose("app", FILE, "up -d").succeeds())
        .says("volume app_data starts empty")
        .says(&saved);
    wait_for(staging, "volume ls", " ago");
    staging.wharfie("volume snapshot").succeeds();
    (staging
        .wharfie("--dry-run volume restore --at latest app_data app_log")
        .succeeds())
    .says("also has other data")
    .says(&saved);
    let format = "{{.ID}}/{{.Cluster}}/{{.Node}}/{{.Size}}";
    (staging.wharfie(&format!("volume snapshots --format {format} app_data")))
        .says(&format!("{saved}/{id}/debian/"))
        .never_says("N/A")
        .never_says(&format!("{id}/debian/0B"));

    let restore = cluster_restore(&storage);
    (empty.wharfie(&restore).fails_with(1))
        .says(&id)
        .says(&cluster_id(staging))
        .says("--cluster ID");
    empty
        .wharfie(&format!("{restore} --cluster {id}"))
        .succeeds();
    assert_eq!(word(empty), "saved\n");
    assert_ne!(cluster_id(empty), id);
}

#[test]
fn a_new_passphrase_a_forged_state_and_a_damaged_snapshot_are_reported() {
    let (storage, host) = (Storage::new(), Host::new());
    let (repository, restore) = (storage.path("repository"), cluster_restore(&storage));
    let restic = |words: &str| storage.restic(&host, words).succeeds();
    storage.set_repository(&host).succeeds();
    host.compose("app", FILE, "up -d").succeeds();
    save(&host);

    fs::write(storage.path("new"), "battery staple\n").unwrap();
    let passwd = format!("key passwd --new-password-file {}", storage.path("new"));
    eventually("no backup has a lock", || {
        let ran = storage.restic(&host, &passwd);
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    let ran = host.wharfie("volume snapshot").fails_with(1);
    ran.says("the passphrase no longer opens the repository");
    fs::rename(storage.path("new"), storage.path("passphrase")).unwrap();
    storage.set_repository(&host).succeeds();
    host.wharfie(&format!("{restore} --verify")).succeeds();

    host.exec("app", "db", "echo damaged >/data/word")
        .succeeds();
    let damaged = host.wharfie("volume snapshot app_data").succeeds().stdout;
    let damaged = damaged.trim();
    (host.shell(&format!("truncate -s 20 {repository}/snapshots/{damaged}*"))).succeeds();
    host.wharfie("volume snapshots")
        .says(&format!("cannot be read: {damaged}"));
    (host
        .wharfie("volume restore --at latest -y app_data app_log")
        .fails_with(1))
    .says(damaged);
    // The node's cache still has the file.
    host.compose("app", &FILE.replace("1h", "1h, verify: 1s"), "up -d")
        .succeeds();
    let failure =
        "trial restore of volume app_data failed: the repository has snapshots that cannot";
    wait_for(&host, "volume ls", failure);

    // A node stores a genuine state again, as if it were the latest one.
    let states = restic("snapshots --json --tag _cluster 2>/dev/null").stdout;
    let states: Vec<serde_json::Value> = serde_json::from_str(&states).unwrap();
    let state = states.iter().max_by_key(|it| it["time"].as_str()).unwrap();
    let tags = Vec::from_iter(
        state["tags"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it.as_str().unwrap()),
    );
    let copy = storage.path("state");
    restic(&format!(
        "dump {} /_cluster >{copy}",
        state["id"].as_str().unwrap()
    ));
    let forged = restic(&format!(
        "backup --json --quiet --force --stdin --stdin-filename _cluster --time '2200-01-01 00:00:00' --tag {} <{copy} | tail -n 1",
        tags.join(",")
    ));
    let forged: serde_json::Value = serde_json::from_str(&forged.stdout).unwrap();
    let forged = &forged["snapshot_id"].as_str().unwrap()[..8];

    let empty = Host::new();
    let skip = format!("--skip {damaged}");
    (empty.wharfie(&format!("{restore} --verify")).fails_with(1)).says(&skip);
    (empty.wharfie(&format!("{restore} {skip}")).fails_with(1))
        .says("may have forged it")
        .says(&format!("--skip {forged}"));
    empty
        .wharfie(&format!("{restore} {skip} --skip {forged}"))
        .succeeds();
    assert_eq!(word(&empty), "newer\n");
    empty.wharfie("volume snapshot").succeeds();
    empty.wharfie("-p app down -v").succeeds();
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_constraint_that_the_new_host_cannot_meet_is_predicted() {
    let (storage, lost) = (Storage::new(), Cluster::of(1, 1));
    let host = lost.host(0);
    let placement = "restore}\n    deploy: {placement: {constraints: [node.labels.db == yes]}}";
    storage.set_repository(host).succeeds();
    host.wharfie("node update --label-add db=yes node1")
        .succeeds();
    (host.compose("app", &FILE.replace("wait}", placement), "up -d")).succeeds();
    save(host);
    drop(lost);

    let (cluster, restore) = (Cluster::nodes(1), cluster_restore(&storage));
    let (host, reason) = (cluster.host(0), "does not match `node.labels.db");
    (host.wharfie(&format!("{restore} --verify")).succeeds()).never_says(reason);
    (host.wharfie(&format!("{restore} --verify --without-workers"))).says(reason);
    (host
        .wharfie(&format!(
            "{restore} --without-workers --advertise-addr 10.77.0.1"
        ))
        .fails_with(1))
    .says("--label-add")
    .says("restored automatically");
    host.wharfie("node update --label-add db=yes node0")
        .succeeds();
    wait_for(
        host,
        "-p app rollout history",
        "volume app_data was restored",
    );
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_volume_that_no_restore_writes_to_is_predicted() {
    let (storage, lost) = (Storage::new(), Cluster::of(1, 0));
    let (host, disk) = (lost.host(0), storage.path("disk"));
    fs::create_dir(&disk).unwrap();
    let options = format!("data: {{driver_opts: {{type: none, o: bind, device: '{disk}'}}, x-");
    storage.set_repository(host).succeeds();
    (host.compose("app", &FILE.replace("data: {x-", &options), "up -d")).succeeds();
    save(host);
    drop(lost);

    let (cluster, restore) = (Cluster::nodes(1), cluster_restore(&storage));
    let (host, verify) = (cluster.host(0), format!("{restore} --verify"));
    (host.wharfie(&verify).succeeds()).says("volume app_data is not restored from its snapshot");
    fs::rename(&disk, storage.path("away")).unwrap();
    (host.wharfie(&verify).fails_with(1))
        .never_says("complete and intact")
        .says("--into app_data-copy app_data");
    let failed = host
        .wharfie(&format!("{restore} --advertise-addr 10.77.0.1"))
        .fails_with(1);
    let mut quoted = failed.stderr.split('`');
    let hint = quoted
        .find(|it| it.contains("--into app_data-copy"))
        .unwrap();
    host.wharfie(hint.trim_start_matches("wharfie ")).succeeds();
    let copy = host.path("data/volumes/app_data-copy/_data/word");
    assert_eq!(fs::read_to_string(copy).unwrap(), "saved\n");
    fs::rename(storage.path("away"), &disk).unwrap();
    host.wharfie("volume adopt app_data node0").succeeds();
    host.wharfie("volume rm app_data-copy").succeeds();
    host.wharfie("-p app down -v").succeeds();
}
