//! Measures the time and the bytes in which an image reaches the hosts of a cluster.

use std::fs;
use std::path::Path;

use crate::results::{Results, time};
use crate::support::cluster::{Cluster, secs};
use crate::support::finish;
use crate::swarm::Swarm;
use crate::{cluster, releases};

const PACKAGES: &str = "django==5.1.4 numpy==2.2.1 psycopg2-binary==2.9.10";

/// A cluster with one replica on each host. The first host builds the image.
struct Contender<'a> {
    name: &'static str,
    cluster: &'a Cluster,
    /// `None` if the cluster runs wharfie.
    swarm: Option<Swarm<'a>>,
}

/// The cost of one deployment, without its build.
struct Cost {
    seconds: f64,
    /// The most that one worker has received.
    megabytes_received: f64,
    megabytes_from_source: f64,
}

impl Contender<'_> {
    fn deploy(&self, context: &Path, version: u32) -> Cost {
        let dockerfile = "FROM busybox:1.35\nCOPY . /app\n";
        fs::write(context.join("Dockerfile"), dockerfile).unwrap();
        fs::write(context.join("version"), format!("{version:03}")).unwrap();
        let build = format!("image build -q -t app:1 {}", context.display());
        match &self.swarm {
            Some(swarm) => swarm.build(context),
            None => drop(self.cluster.host(0).wharfie(&build).succeeds()),
        }
        let mut seconds = 0.0;
        let traffic = self.cluster.traffic(|| seconds = time(|| self.up()));
        let received = traffic[1..].iter().map(|it| it.0).max().unwrap();
        Cost {
            seconds,
            megabytes_received: received as f64 / 1e6,
            megabytes_from_source: traffic[0].1 as f64 / 1e6,
        }
    }

    fn up(&self) {
        if let Some(swarm) = &self.swarm {
            return swarm.deploy();
        }
        let file = format!(
            "services:
  web:
    image: app:1
    init: true
    command: httpd -f -h /etc
    healthcheck: {{test: wget -qO- 127.0.0.1/hostname, interval: 1s}}
    deploy: {{replicas: {}}}",
            self.cluster.count()
        );
        (self.cluster.host(0).compose("app", &file, "up -d --wait")).succeeds();
    }

    fn on_all_hosts(&self, line: &str) {
        for index in 0..self.cluster.count() {
            self.cluster.host(index).shell(line).succeeds();
        }
    }
}

fn with_each_release(hosts: usize, mut measure: impl FnMut(&Contender<'_>)) {
    for (name, program) in releases() {
        let cluster = &cluster(&program, hosts - 1);
        measure(&Contender {
            name,
            cluster,
            swarm: None,
        });
        cluster.host(0).wharfie("-p app down").succeeds();
    }
}

fn with_each_contender(hosts: usize, mut measure: impl FnMut(&Contender<'_>)) {
    with_each_release(hosts, &mut measure);
    let cluster = &Cluster::hosts(hosts);
    let swarm = Some(Swarm::start(cluster));
    measure(&Contender {
        name: "Swarm",
        cluster,
        swarm,
    });
}

/// Deploys a large `COPY` layer to five hosts, and then changes three bytes in it.
pub(crate) fn copy(files: &Path, results: &mut Results) {
    with_each_contender(5, |contender| {
        let mut measure = |version: u32, row: &str| {
            let cost = contender.deploy(&files.join("copy"), version);
            for (unit, value) in [
                ("s", cost.seconds),
                ("MB to each node", cost.megabytes_received),
                ("MB from the source", cost.megabytes_from_source),
            ] {
                results.add(&format!("{row}, {unit}"), contender.name, value);
            }
        };
        contender
            .on_all_hosts("tc qdisc add dev cable0 root tbf rate 200mbit burst 256kb latency 50ms");
        measure(0, "first deployment at 200 Mbit/s");
        measure(111, "3 bytes change at 200 Mbit/s");
        contender.on_all_hosts("tc qdisc del dev cable0 root");
        measure(222, "3 bytes change");
    });
}

/// Deploys two installations of Python packages that differ in one version.
pub(crate) fn packages(files: &Path, results: &mut Results) {
    let library = ["requests==2.32.2", "requests==2.32.3"];
    let program = ["ruff==0.8.5", "ruff==0.8.6"];
    for (row, others, versions) in [
        ("one Python package changes", PACKAGES, library),
        ("a compiled program gets a patch release", "", program),
    ] {
        for version in versions.iter().filter(|it| !files.join(it).exists()) {
            // Compiled modules contain their path, which `--root` leaves the same.
            let line = format!("pip install -qI --root root {others} {version}; mv root {version}");
            let mut shell = std::process::Command::new("sh");
            finish(shell.args(["-ec", &line]).current_dir(files), &line).succeeds();
        }
        with_each_contender(2, |contender| {
            let [_, cost] = versions.map(|version| contender.deploy(&files.join(version), 0));
            let row = format!("{row}, MB to each node");
            results.add(&row, contender.name, cost.megabytes_received);
        });
    }
}

/// Measures a worker's image store after one version of a layer, and after ten.
pub(crate) fn versions(files: &Path, results: &mut Results) {
    with_each_release(2, |contender| {
        let used = || contender.cluster.host(1).disk_usage("data/images");
        let mut measure = |row: &str| results.add(row, contender.name, used() as f64 / 1e6);
        contender.deploy(&files.join("copy"), 0);
        measure("a worker's disk with one version, MB");
        for version in 1..10 {
            contender.deploy(&files.join("copy"), version);
        }
        // Unused layers give up their files in rounds, which are ten seconds apart.
        for _ in 0..10 {
            let before = used();
            std::thread::sleep(secs(20));
            if used() == before {
                break;
            }
        }
        measure("a worker's disk with ten versions, MB");
    });
}
