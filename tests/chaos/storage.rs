//! Runs PostgreSQL, Redis and SQLite with each value of `on_node_loss`, while their hosts fail.
//!
//! | `on_node_loss` | volume | keys that must survive a fault |
//! |---|---|---|
//! | `wait` | local | all that were acknowledged |
//! | `replace` | shared | all that were acknowledged |
//! | `restore` | local, with backups | all that the database had before a snapshot |
//!
//! Two runs of a database must never overlap. The hosts share a kernel, so a power failure loses no cached writes.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::support::cluster::{Cluster, secs};
use crate::support::random::Random;
use crate::support::soak;
use crate::support::storage::{Server, Storage, import_images};

const SCRIPT: &str = include_str!("database.sh");
/// The name, the image, and the data directory.
const PROGRAMS: [[&str; 3]; 3] = [
    ["postgres", "postgres:15", "/var/lib/postgresql/data"],
    ["redis", "redis:7", "/data"],
    ["sqlite", "python:3.11", "/data"],
];
const POLICIES: [&str; 3] = ["wait", "replace", "restore"];
const HOSTS: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerOff,
    Isolate,
    Freeze,
    Kill,
}

struct Lab {
    mounts: Vec<Server>,
    cluster: Cluster,
    storage: Storage,
    /// Each service is named after its policy.
    programs: Vec<(&'static str, [&'static str; 3])>,
}

#[test]
fn databases_survive_their_hosts() {
    soak::run("storage", 1..2, |seed| {
        let (mut lab, mut random) = (Lab::new(seed), Random::new(seed));
        for _ in 0..if soak::is_soak() { 10 } else { 1 } {
            lab.round(&mut random);
        }
        Ok(())
    });
}

impl Lab {
    fn new(seed: u64) -> Self {
        let (storage, cluster) = (Storage::new(), Cluster::without_images(HOSTS, 0));
        let mounts = (0..HOSTS)
            .map(|it| storage.mount(cluster.host(it)))
            .collect();
        let programs = POLICIES
            .into_iter()
            .zip(PROGRAMS.into_iter().cycle().skip((seed % 3) as usize))
            .collect();
        let lab = Self {
            mounts,
            cluster,
            storage,
            programs,
        };
        import_images(lab.cluster.host(0), "postgres redis python");
        let (host, files) = (lab.cluster.host(0), lab.storage.path("files"));
        host.shell(&format!(
            "cd {files} && mkdir -m 777 data {}",
            POLICIES.join(" ")
        ))
        .succeeds();
        lab.storage.set_repository(host).succeeds();
        host.compose("db", &lab.file().to_string(), "up -d")
            .succeeds();
        lab.check(&BTreeSet::new());
        lab
    }

    fn file(&self) -> Value {
        let (mount, shared) = (self.storage.path("mount"), json!({"shared": true}));
        let service = |(policy, [program, image, data]): &(&'static str, [&str; 3])| {
            let ledger = json!({"type": "bind", "source": format!("{mount}/{policy}"), "target": "/ledger", "x-wharfie": shared});
            let service = json!({
                "image": image, "init": true, "restart": "always", "x-wharfie": {"on_node_loss": policy},
                "entrypoint": ["sh", "-c", SCRIPT.replace('$', "$$"), "sh", program, "run"],
                "environment": {"POSTGRES_PASSWORD": "secret", "PGPASSWORD": "secret", "PGHOST": "127.0.0.1"},
                "volumes": [format!("{policy}:{data}"), ledger],
            });
            (*policy, service)
        };
        json!({
            "services": Value::from_iter(self.programs.iter().map(service)),
            "volumes": {
                "wait": {},
                "replace": {"driver_opts": {"type": "none", "o": "bind", "device": format!("{mount}/data")}, "x-wharfie": shared},
                "restore": {"x-wharfie": {"backup": {"every": "20s", "keep": {"last": 2}}}},
            },
        })
    }

    fn round(&mut self, random: &mut Random) {
        let saved = self.keys(2);
        self.retry(&["volume", "snapshot", "db_restore"]);
        let nodes = self.retry(&["-p", "db", "ps", "--format", "{{.Node}}"]);
        let host = random
            .pick(&Vec::from_iter(nodes.lines()))
            .trim_start_matches("node")
            .parse()
            .unwrap();
        let fault = *random.pick(&[Fault::PowerOff, Fault::Isolate, Fault::Freeze, Fault::Kill]);
        // The node returns before its leases expire, during the failover, or after it.
        let duration = secs(random.between(4, 28));
        match fault {
            Fault::PowerOff => self.cluster.power_off(host),
            Fault::Isolate => self.cluster.isolate(host),
            Fault::Freeze => self.cluster.freeze(host),
            Fault::Kill => self.cluster.kill(host),
        }
        std::thread::sleep(duration);
        eprintln!("fault: {fault:?} of node{host} for {duration:?}");
        match fault {
            Fault::PowerOff => {
                self.cluster.boot(host);
                self.mounts[host] = self.storage.mount(self.cluster.host(host));
                self.cluster.start(host);
            }
            Fault::Isolate => self.cluster.heal(),
            Fault::Freeze => self.cluster.thaw(host),
            Fault::Kill => self.cluster.start(host),
        }
        self.cluster.wait_until_ready();
        self.check(&saved);
    }

    fn check(&self, saved: &BTreeSet<u64>) {
        for (index, policy) in POLICIES.into_iter().enumerate() {
            let before = self.acknowledged(policy);
            let writes = || self.acknowledged(policy) != before;
            self.cluster
                .within(secs(120), "the database takes writes", || {
                    std::thread::sleep(secs(1) / 2);
                    writes().then_some(()).ok_or_else(|| {
                        format!(
                            "{}{}",
                            self.cluster.host(0).wharfie(&format!("-p db why {policy}")),
                            self.cluster
                                .host(0)
                                .wharfie(&format!("-p db logs --tail 10 {policy}"))
                        )
                    })
                });
            let lost = if policy == "restore" { saved } else { &before } - &self.keys(index);
            assert!(
                lost.is_empty(),
                "{:?} has lost {lost:?}",
                self.programs[index]
            );
        }
    }

    /// Also checks that no two runs have overlapped.
    fn acknowledged(&self, service: &str) -> BTreeSet<u64> {
        let files = fs::read_dir(self.storage.path(&format!("files/{service}")))
            .unwrap()
            .flatten();
        let runs =
            BTreeSet::from_iter(files.map(|it| numbers(&fs::read_to_string(it.path()).unwrap())));
        assert!(
            runs.iter().flatten().is_sorted(),
            "{service} has run twice: {runs:?}"
        );
        runs.into_iter().flatten().collect()
    }

    fn keys(&self, index: usize) -> BTreeSet<u64> {
        let (service, [program, ..]) = self.programs[index];
        numbers(&self.retry(&[
            "-p", "db", "exec", "-T", service, "sh", "-c", SCRIPT, "sh", program, "read",
        ]))
    }

    fn retry(&self, arguments: &[&str]) -> String {
        let attempt = || {
            let ran = self.cluster.host(0).wharfie_with(arguments);
            if ran.code == 0 {
                Ok(ran.stdout)
            } else {
                Err(ran.to_string())
            }
        };
        self.cluster
            .within(secs(120), "the command succeeds", attempt)
            .0
    }
}

/// Parses the complete lines.
fn numbers(text: &str) -> BTreeSet<u64> {
    text.split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n')?.parse().ok())
        .collect()
}
