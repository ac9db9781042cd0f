//! Measures backups, moves and failovers of PostgreSQL with 1 GB of data: `cargo xtask bench data`.
//!
//! Each row is the median of three runs. Set `TMPDIR` to measure another file system. The arguments `backups`,
//! `plain`, `failover` and `shared` select rows. `plain` needs no repository, so it also measures an earlier
//! release that `WHARFIE` names.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[path = "../support.rs"]
mod support;

use std::fs;
use std::time::{Duration, Instant};

use support::cluster::{Cluster, secs};
use support::storage::{Storage, import_images};
use support::{Host, eventually};

const FILE: &str = r#"
services:
  db:
    image: postgres:15
    command: postgres -c max_wal_size=128MB
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ['data:/var/lib/postgresql/data']
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, retries: 60}
    deploy: {placement: {constraints: [node.role == worker]}}
    x-wharfie: {POLICY}
  client:
    image: postgres:15
    init: true
    stop_signal: SIGKILL
    entrypoint: [sh, -c, 'while :; do pgbench -nN -R 200 -T 9999 >/dev/null 2>&1; sleep 0.05; done']
    environment: {PGHOST: db, PGPASSWORD: secret, PGCONNECT_TIMEOUT: 2}
    deploy: {placement: {constraints: [node.role == manager]}}
volumes:
  data: VOLUME
"#;
const SNAPSHOT: &str = "volume snapshot app_data";

fn main() {
    if ["backups", "failover"].into_iter().any(is_selected) {
        local_volume();
    }
    if is_selected("plain") {
        plain_volume();
    }
    if is_selected("shared") {
        shared_volume();
    }
}

fn is_selected(rows: &str) -> bool {
    let words = Vec::from_iter(std::env::args().skip(1).filter(|it| !it.starts_with('-')));
    words.is_empty() || words.iter().any(|it| it == rows)
}

fn local_volume() {
    let (storage, mut cluster) = (Storage::new(), Cluster::without_images(1, 2));
    let host = cluster.host(0);
    import_images(host, "postgres");
    storage.set_repository(host).succeeds();
    deploy(
        host,
        "on_node_loss: restore",
        "{x-wharfie: {backup: {every: 24h}}}",
    );
    if is_selected("backups") {
        backups(&cluster, &storage);
        row("pause without any action, s", || pause(host, "version"));
        row("pause in a snapshot, s", || pause(host, SNAPSHOT));
    }
    if is_selected("failover") {
        restores(&mut cluster, &storage);
    }
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

fn restores(cluster: &mut Cluster, storage: &Storage) {
    let host = cluster.host(0);
    host.wharfie(SNAPSHOT).succeeds();
    row("restic restore alone, s", || {
        let target = tempfile::tempdir().unwrap();
        time(|| {
            storage
                .restic(
                    host,
                    &format!(
                        "restore latest --tag app_data --target {}",
                        target.path().display()
                    ),
                )
                .succeeds()
        })
    });
    row("failover from a snapshot, s", || failover(cluster, |_| ()));
}

fn shared_volume() {
    let (storage, mut cluster) = (Storage::new(), Cluster::without_images(1, 2));
    import_images(cluster.host(0), "postgres");
    let mut mounts = Vec::from([1, 2].map(|it| storage.mount(cluster.host(it))));
    let shared = format!(
        "{{driver_opts: {{type: none, o: bind, device: {}}}, x-wharfie: {{shared: true}}}}",
        storage.path("mount")
    );
    deploy(cluster.host(0), "on_node_loss: replace", &shared);
    row("failover on shared storage, s", || {
        failover(&mut cluster, |host| mounts.push(storage.mount(host)))
    });
    cluster.host(0).wharfie("-p app down -v").succeeds();
}

fn deploy(host: &Host, policy: &str, volume: &str) {
    let file = FILE.replace("POLICY", policy).replace("VOLUME", volume);
    host.compose("app", &file, "up -d --wait db").succeeds();
    host.exec("app", "db", "pgbench -iq -s 60").succeeds();
    sql(host, "checkpoint");
    host.compose("app", &file, "up -d").succeeds();
}

fn backups(cluster: &Cluster, storage: &Storage) {
    let host = cluster.host(0);
    let agent = cluster.host(node(host)).agent_pid();
    let megabytes =
        |name: &str| number(&host.shell(&format!("du -sb {}", storage.path(name))).stdout) / 1e6;
    let memory = |field: &str| {
        number(
            fs::read_to_string(format!("/proc/{agent}/status"))
                .unwrap()
                .split(field)
                .nth(1)
                .unwrap(),
        ) / 1e3
    };
    host.wharfie("-p app stop client").succeeds();
    sql(host, "checkpoint");
    // This resets the peak. Source: proc_pid_clear_refs(5).
    fs::write(format!("/proc/{agent}/clear_refs"), "5").unwrap();
    let before = memory("VmRSS:");
    host.wharfie(SNAPSHOT).succeeds();
    let mut sizes = Vec::new();
    row("snapshot after 100 appended rows, s", || {
        sql(
            host,
            "insert into pgbench_history (aid) select generate_series(1, 100)",
        );
        let (before, seconds) = (
            megabytes("repository"),
            time(|| host.wharfie(SNAPSHOT).succeeds()),
        );
        sizes.push(megabytes("repository") - before);
        seconds
    });
    row("its size, MB", || sizes.pop().unwrap());
    println!(
        "peak growth of the agent, MB: {:.2}",
        memory("VmHWM:") - before
    );
    host.wharfie("-p app start --wait").succeeds();
}

fn plain_volume() {
    let (storage, cluster) = (Storage::new(), Cluster::without_images(1, 2));
    let (host, file) = (cluster.host(0), storage.path("file"));
    import_images(host, "postgres");
    deploy(host, "", "{}");
    row("pause in a restart, s", || pause(host, "-p app restart db"));
    row("pause in a move, s", || {
        pause(
            host,
            &format!("volume move app_data node{}", 3 - node(host)),
        )
    });
    host.wharfie("-p app stop client").succeeds();
    sql(host, "checkpoint");
    row("backup file, s", || {
        time(|| {
            host.wharfie(&format!("volume backup app_data {file}"))
                .succeeds()
        })
    });
    println!(
        "its size, MB: {}",
        fs::metadata(file).unwrap().len() / 1_000_000
    );
    host.wharfie("-p app down -v").succeeds();
}

/// Returns the longest time between two transactions of the client around a command.
fn pause(host: &Host, words: &str) -> f64 {
    let since = sql(host, "select localtimestamp");
    std::thread::sleep(secs(3));
    host.wharfie(words).succeeds();
    std::thread::sleep(secs(4));
    let gaps = format!(
        "select lead(mtime, 1, localtimestamp) over (order by mtime) - mtime gap from pgbench_history where mtime > '{since}'"
    );
    number(&sql(
        host,
        &format!("select extract(epoch from max(gap)) from ({gaps}) gaps"),
    ))
}

/// Returns the time from a power failure to the first answer. `prepare` gets the host when it boots again.
fn failover(cluster: &mut Cluster, prepare: impl FnOnce(&Host)) -> f64 {
    let (lost, start) = (node(cluster.host(0)), Instant::now());
    cluster.power_off(lost);
    sql(cluster.host(0), "select 1");
    let seconds = start.elapsed().as_secs_f64();
    cluster.boot(lost);
    prepare(cluster.host(lost));
    cluster.start(lost);
    cluster.wait_until_ready();
    std::thread::sleep(secs(10));
    seconds
}

fn node(host: &Host) -> usize {
    let nodes = host.wharfie("-p app ps db --format {{.Node}}").stdout;
    nodes.trim().trim_start_matches("node").parse().unwrap()
}

/// Waits until the database answers.
fn sql(host: &Host, query: &str) -> String {
    eventually("the database answers", || {
        let ran = host.wharfie_with(&["-p", "app", "exec", "-T", "db", "psql", "-Atc", query]);
        if ran.code == 0 {
            return Ok(ran.stdout);
        }
        std::thread::sleep(Duration::from_millis(100));
        Err(ran.to_string())
    })
}

fn number(text: &str) -> f64 {
    text.split_whitespace().next().unwrap().parse().unwrap()
}

fn time<T>(action: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    action();
    start.elapsed().as_secs_f64()
}

fn row(title: &str, mut measure: impl FnMut() -> f64) {
    let mut values = [(); 3].map(|()| measure());
    values.sort_by(f64::total_cmp);
    println!(
        "{title}: {:.2} ({:.2} to {:.2})",
        values[1], values[0], values[2]
    );
}
