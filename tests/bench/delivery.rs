//! Measures the deployment of changes: `cargo xtask bench delivery [copy] [packages] [disk] [variable]`.
//!
//! Each figure is the median of three runs, in which the contenders take turns. `WHARFIE_BASELINE` names
//! the binary of an earlier release to compare with. `packages` needs pip, and `variable` needs Docker Compose.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[path = "../support.rs"]
mod support;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use support::cluster::{Cluster, secs};
use support::docker::{self, Dockerd};
use support::{Host, binary, finish, image};

const FIVE_REPLICAS: &str = "services:
  web:
    image: app:1
    init: true
    command: httpd -f -h /etc
    healthcheck: {test: wget -qO- 127.0.0.1/hostname, interval: 1s}
    deploy: {replicas: 5}";
const PACKAGES: &str = "django==5.1.4 numpy==2.2.1 psycopg2-binary==2.9.10";

/// The samples of each row, by contender.
#[derive(Default)]
struct Results(BTreeMap<String, BTreeMap<&'static str, Vec<f64>>>);

impl Results {
    fn add(&mut self, row: &str, contender: &'static str, value: f64) {
        self.0
            .entry(row.to_owned())
            .or_default()
            .entry(contender)
            .or_default()
            .push(value);
    }

    fn print(&mut self) {
        for (row, contenders) in std::mem::take(&mut self.0) {
            let cells = Vec::from_iter(contenders.into_iter().map(|(name, mut values)| {
                values.sort_by(f64::total_cmp);
                format!("{name} {:.2}", values[values.len() / 2])
            }));
            println!("| {row} | {} |", cells.join(" | "));
        }
    }
}

fn main() {
    let words = Vec::from_iter(std::env::args().skip(1).filter(|it| !it.starts_with('-')));
    let (scratch, mut results) = (tempfile::tempdir().unwrap(), Results::default());
    let files = scratch.path();
    shell(
        files,
        &format!(
            "mkdir copy && tar -C copy -xf {} && rm -rf copy/dev",
            image("postgres").display()
        ),
    );
    let groups: [fn(&Path, &mut Results); 4] = [copy, packages, disk, variable];
    for (name, group) in ["copy", "packages", "disk", "variable"]
        .into_iter()
        .zip(groups)
    {
        if words.is_empty() || words.iter().any(|it| it == name) {
            (0..3).for_each(|_| group(files, &mut results));
            results.print();
        }
    }
}

fn releases() -> impl Iterator<Item = (&'static str, String)> {
    let baseline = std::env::var("WHARFIE_BASELINE")
        .ok()
        .map(|it| ("baseline", it));
    [("wharfie", binary().to_owned())]
        .into_iter()
        .chain(baseline)
}

fn cluster(program: &str, workers: usize) -> Cluster {
    let cluster = Cluster::of_program(program, 1, workers);
    cluster.host(0).import("busybox", "busybox:1.35", &[]);
    cluster
}

fn shell(directory: &Path, line: &str) -> String {
    finish(
        Command::new("sh")
            .args(["-ec", line])
            .current_dir(directory),
        line,
    )
    .succeeds()
    .stdout
}

fn build(host: &Host, context: &Path, version: u32) {
    fs::write(
        context.join("Dockerfile"),
        "FROM busybox:1.35\nCOPY . /app\n",
    )
    .unwrap();
    fs::write(context.join("version"), format!("{version:03}")).unwrap();
    host.wharfie(&format!("image build -q -t app:1 {}", context.display()))
        .succeeds();
}

fn time<T>(action: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    action();
    start.elapsed().as_secs_f64()
}

/// Returns the seconds of `up`, and the megabytes that a worker has received and the manager has sent.
fn deploy(cluster: &Cluster, file: &str) -> [f64; 3] {
    let mut seconds = 0.0;
    let traffic = cluster.traffic(|| {
        seconds = time(|| {
            cluster
                .host(0)
                .compose("app", file, "up -d --wait")
                .succeeds()
        })
    });
    let received = traffic[1..].iter().map(|it| it.0).max().unwrap();
    [seconds, received as f64 / 1e6, traffic[0].1 as f64 / 1e6]
}

fn copy(files: &Path, results: &mut Results) {
    for (name, program) in releases() {
        let cluster = cluster(&program, 4);
        let on_all =
            |line: &str| (0..5).for_each(|index| drop(cluster.host(index).shell(line).succeeds()));
        let mut measure = |version: u32, row: &str| {
            build(cluster.host(0), &files.join("copy"), version);
            for (unit, value) in ["s", "MB to each node", "MB from the source"]
                .into_iter()
                .zip(deploy(&cluster, FIVE_REPLICAS))
            {
                results.add(&format!("{row}, {unit}"), name, value);
            }
        };
        on_all("tc qdisc add dev cable0 root tbf rate 200mbit burst 256kb latency 50ms");
        measure(0, "first deployment at 200 Mbit/s");
        measure(111, "3 bytes change at 200 Mbit/s");
        on_all("tc qdisc del dev cable0 root");
        measure(222, "3 bytes change");
        cluster.host(0).wharfie("-p app down").succeeds();
    }
}

fn packages(files: &Path, results: &mut Results) {
    let file = FIVE_REPLICAS.replace("replicas: 5", "mode: global");
    for (row, others, versions) in [
        (
            "one Python package changes",
            PACKAGES,
            ["requests==2.32.2", "requests==2.32.3"],
        ),
        (
            "a compiled program gets a patch release",
            "",
            ["ruff==0.8.5", "ruff==0.8.6"],
        ),
    ] {
        let row = format!("{row}, MB to each node");
        for version in versions {
            // Compiled modules contain their path, which `--root` leaves the same.
            shell(
                files,
                &format!(
                    "[ -d {version} ] || {{ pip install -qI --root root {others} {version}; mv root {version}; }}"
                ),
            );
        }
        let gzipped = shell(files, &format!("tar -czf - {} | wc -c", versions[1]));
        results.add(
            &row,
            "gzip of the layer",
            gzipped.trim().parse::<f64>().unwrap() / 1e6,
        );
        for (name, program) in releases() {
            let cluster = cluster(&program, 1);
            let received = versions.map(|version| {
                build(cluster.host(0), &files.join(version), 0);
                deploy(&cluster, &file)[1]
            });
            results.add(&row, name, received[1]);
            cluster.host(0).wharfie("-p app down").succeeds();
        }
    }
}

fn disk(files: &Path, results: &mut Results) {
    let (dockerd, archive) = (Dockerd::start(), image("postgres"));
    results.add(
        "import, s",
        "dockerd",
        time(|| {
            dockerd
                .docker(&["import", archive.to_str().unwrap()])
                .succeeds()
        }),
    );
    results.add(
        "disk after the import, MB",
        "dockerd",
        dockerd.host.disk_usage("docker") as f64 / 1e6,
    );
    for (name, program) in releases() {
        let cluster = cluster(&program, 1);
        let used = |index| cluster.host(index).disk_usage("data/images") as f64 / 1e6;
        results.add(
            "import, s",
            name,
            time(|| cluster.host(0).import("postgres", "postgres:15", &[])),
        );
        results.add("disk after the import, MB", name, used(0));
        for version in 0..10 {
            build(cluster.host(0), &files.join("copy"), version);
            deploy(
                &cluster,
                &FIVE_REPLICAS.replace("replicas: 5", "mode: global"),
            );
            if version == 0 {
                results.add("a worker's disk with one version, MB", name, used(1));
            }
        }
        std::thread::sleep(secs(15));
        results.add("a worker's disk with ten versions, MB", name, used(1));
        cluster.host(0).wharfie("-p app down").succeeds();
    }
}

fn variable(files: &Path, results: &mut Results) {
    let (dockerd, compose) = (Dockerd::start(), docker::compose().expect("Docker Compose"));
    let clusters = Vec::from_iter(releases().map(|(name, program)| (name, cluster(&program, 0))));
    let own = clusters
        .iter()
        .map(|(name, cluster)| (*name, cluster.host(0)));
    let path = files.join("compose.yaml");
    for (name, host) in own.chain([("Compose", &dockerd.host)]) {
        let run = |words: &str| {
            let mut command = if name == "Compose" {
                dockerd.command(&compose)
            } else {
                host.command(binary())
            };
            finish(
                command
                    .args(["-p", "app", "-f"])
                    .arg(&path)
                    .args(words.split(' ')),
                words,
            )
            .succeeds()
        };
        for (row, more) in [
            (
                "health check",
                "healthcheck: {test: wget -qO- 127.0.0.1/hostname}",
            ),
            ("no health check", ""),
            ("idle connection", ""),
        ] {
            let up = |version: u32| {
                let service = format!(
                    "image: 'busybox:1.35', init: true, command: httpd -f -h /etc, ports: ['8080:80'], environment: [V={version}], {more}"
                );
                fs::write(&path, format!("services: {{web: {{{service}}}}}")).unwrap();
                time(|| run("up -d"))
            };
            up(1);
            std::thread::sleep(secs(1));
            let _idle = (row == "idle connection").then(|| {
                let connection = host.inside(|| TcpStream::connect("127.0.0.1:8080").unwrap());
                std::thread::sleep(secs(5));
                connection
            });
            results.add(&format!("a variable changes, {row}, s"), name, up(2));
            run("down");
        }
    }
}
