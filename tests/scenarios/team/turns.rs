//! Four deployers take turns on one stack, in an order that a seed determines.
//!
//! After each turn, the containers must have what the last accepted command meant. A turn that means what is already running
//! must replace none of them.

use super::job;
use crate::contexts::Laptop;
use crate::sources::Origin;
use crate::support::cluster::Cluster;
use crate::support::random::Random;
use crate::support::{Ran, eventually, soak};

const STACK: &str = "
name: app
services:
  migrate: {build: ., command: cat /version}
  web:
    build: .
    init: true
    command: sleep 100000
    depends_on: {migrate: {condition: service_completed_successfully}}
    environment: {VALUE: '${VALUE:?}'}
    volumes: ['./version:/mounted:ro']
    x-wharfie: {min_healthy: 0s}
";
/// Builds that share no cache give different images.
const DOCKERFILE: &str = "FROM busybox:1.35\nRUN head -c 8 /dev/urandom >/built\nCOPY version /\n";
const URL: &str = "git://10.77.0.254/app.git";
const GRANTS: &str = "--allow image=busybox";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deployer {
    Ann,
    Bob,
    Token,
    Source,
}

const LAPTOPS: [Deployer; 2] = [Deployer::Ann, Deployer::Bob];
const CLIENTS: [Deployer; 3] = [Deployer::Ann, Deployer::Bob, Deployer::Token];
const ALL: [Deployer; 4] = [
    Deployer::Ann,
    Deployer::Bob,
    Deployer::Token,
    Deployer::Source,
];

#[derive(Clone, Copy, Debug)]
enum Turn {
    Push,
    SetVariable,
    /// `up --build`, or `source sync`.
    Deploy(Deployer),
    /// `up` without `--build`.
    Up(Deployer),
    /// `up --build` in a checkout of the first commit.
    DeployOld(Deployer),
    /// The first deployer builds the first commit, and the second one runs `up` without `--build`.
    BuildOld(Deployer, Deployer),
    Run(Deployer),
    Scale(Deployer),
    /// Goes back by so many deployments.
    RollBack(Deployer, usize),
    /// The first deployer is killed after so many milliseconds, and the second one deploys the same commit.
    Interrupt(Deployer, u64, Deployer),
    ChangeLeader,
}

/// Each deployer follows another one, and the source's build follows a laptop's.
const SLICE: [Turn; 12] = [
    Turn::Deploy(Deployer::Bob),
    Turn::Push,
    Turn::Deploy(Deployer::Source),
    Turn::Up(Deployer::Ann),
    Turn::Run(Deployer::Bob),
    Turn::Deploy(Deployer::Token),
    Turn::Deploy(Deployer::Ann),
    Turn::DeployOld(Deployer::Token),
    Turn::BuildOld(Deployer::Bob, Deployer::Ann),
    Turn::RollBack(Deployer::Bob, 1),
    Turn::Push,
    Turn::Up(Deployer::Ann),
];

fn generate(seed: u64) -> Vec<Turn> {
    let random = &mut Random::new(seed);
    let mut turn = || match random.index(17) {
        0..=2 => Turn::Push,
        3 => Turn::SetVariable,
        4..=8 => Turn::Deploy(*random.pick(&ALL)),
        9 => Turn::Up(*random.pick(&CLIENTS)),
        10 => Turn::DeployOld(*random.pick(&CLIENTS)),
        11 => Turn::Run(*random.pick(&LAPTOPS)),
        12 => Turn::Scale(*random.pick(&LAPTOPS)),
        13 => Turn::RollBack(*random.pick(&CLIENTS), 1 + random.index(3)),
        14 => {
            let first = *random.pick(&CLIENTS);
            Turn::Interrupt(first, random.between(200, 3000), *random.pick(&ALL))
        }
        15 => Turn::BuildOld(*random.pick(&LAPTOPS), *random.pick(&CLIENTS)),
        _ => Turn::ChangeLeader,
    };
    (0..30).map(|_| turn()).collect()
}

/// What the containers have. Commits and values are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Release {
    built_from: usize,
    mounted_from: usize,
    value: usize,
}

struct Team<'a> {
    cluster: &'a Cluster,
    laptop: Laptop<'a>,
    origin: Origin<'a>,
    /// The command that runs `wharfie` with the token.
    job: String,
    commits: Vec<String>,
    value: usize,
    /// The commit of the latest build that was deployed, even if a rollback has followed.
    built_from: usize,
    running: Release,
    /// The numbers of the deployments that have completed.
    history: Vec<(u64, Release)>,
}

impl<'a> Team<'a> {
    fn on(cluster: &'a Cluster) -> Self {
        // Each import gives another image, and so another base.
        cluster.host(0).import("busybox", "busybox:1.35", &[]);
        let (laptop, origin) = (Laptop::of(cluster), Origin::on(cluster.switch()));
        let files = [
            ("compose.yaml", STACK),
            ("Dockerfile", DOCKERFILE),
            ("version", "0\n"),
        ];
        let commits = vec![origin.push(&files)];
        let job = job(&laptop, &format!("ci --stack app {GRANTS}"));
        let team = Self {
            cluster,
            laptop,
            origin,
            job,
            commits,
            value: 0,
            built_from: 0,
            running: Release::default(),
            history: Vec::new(),
        };
        for deployer in CLIENTS {
            let clone = format!("git clone -q {URL} {}", directory(deployer));
            team.laptop.run(&clone).succeeds();
        }
        team.admin("env set VALUE=value-0").succeeds();
        team
    }

    fn admin(&self, words: &str) -> Ran {
        self.cluster.host(0).wharfie(&format!("-p app {words}"))
    }

    /// Runs a client in its checkout of a commit. `wrapper` comes before the program.
    fn run_at(&self, deployer: Deployer, commit: usize, wrapper: &str, words: &str) -> Ran {
        let program = match deployer {
            Deployer::Token => &self.job,
            _ => "wharfie --context prod",
        };
        let (directory, commit) = (directory(deployer), &self.commits[commit]);
        self.laptop.run(&format!(
            "cd {directory} && git fetch -q && git checkout -q {commit} && {wrapper} {program} {words}"
        ))
    }

    fn run(&self, deployer: Deployer, words: &str) -> Ran {
        self.run_at(deployer, self.head(), "", words)
    }

    fn head(&self) -> usize {
        self.commits.len() - 1
    }

    fn deploy(&mut self, deployer: Deployer) {
        let (head, value) = (self.head(), self.value);
        let wanted = Release {
            built_from: head,
            mounted_from: head,
            value,
        };
        if deployer != Deployer::Source {
            if self.running == wanted && !self.history.is_empty() {
                self.run(deployer, "plan --build")
                    .succeeds()
                    .says("Nothing to do");
            }
            self.run(deployer, "up -d --build --wait").succeeds();
        } else if self.admin("source ls -q").stdout.is_empty() {
            self.admin(&format!("source add app {URL} --interval 0 {GRANTS}"))
                .succeeds();
        } else {
            self.admin("source sync app").succeeds();
        }
        (self.running, self.built_from) = (wanted, head);
    }

    fn take(&mut self, turn: Turn) {
        let (before, containers) = (self.running, self.containers());
        match turn {
            Turn::Push => {
                let version = format!("{}\n", self.commits.len());
                self.commits
                    .push(self.origin.push(&[("version", &version)]));
            }
            Turn::SetVariable => {
                self.value += 1;
                self.admin(&format!("env set VALUE=value-{}", self.value))
                    .succeeds();
            }
            Turn::Deploy(deployer) => self.deploy(deployer),
            // A rollback has withdrawn the latest build, and the checkout has moved on.
            Turn::Up(deployer)
                if before.built_from != self.built_from && self.built_from != self.head() =>
            {
                self.run(deployer, "up -d")
                    .fails_with(1)
                    .says("Add --build");
            }
            Turn::Up(deployer) if before.built_from != self.built_from => self.deploy(deployer),
            Turn::Run(_) if before.built_from != self.built_from => {}
            Turn::Up(deployer) => {
                self.run(deployer, "up -d --wait").succeeds();
                self.running = Release {
                    built_from: self.built_from,
                    mounted_from: self.head(),
                    value: self.value,
                };
            }
            Turn::DeployOld(deployer) if before.mounted_from > 0 => {
                let refused = self.run_at(deployer, 0, "", "up -d --build");
                refused.fails_with(1).says("is older than commit");
            }
            Turn::BuildOld(first, second)
                if self.built_from > 0 && before.built_from == self.built_from =>
            {
                self.run_at(first, 0, "", "build").succeeds();
                self.run(second, "up -d").fails_with(1).says("Add --build");
                self.deploy(second);
            }
            Turn::DeployOld(_) | Turn::BuildOld(..) => {}
            Turn::Run(deployer) => {
                let ran = self
                    .run(deployer, "run --rm -T --no-deps migrate")
                    .succeeds();
                assert_eq!(ran.stdout, format!("{}\n", self.built_from));
            }
            Turn::Scale(deployer) => {
                self.run(deployer, "scale web=2").succeeds();
                self.check(2);
                self.run(deployer, "scale web=1").succeeds();
            }
            Turn::RollBack(deployer, steps) => {
                if let Some(&(number, release)) = self.history.iter().rev().nth(steps) {
                    self.run(deployer, &format!("rollback --to {number}"))
                        .succeeds();
                    self.running = release;
                }
            }
            Turn::Interrupt(first, millis, second) => {
                let wrapper = format!("timeout -s KILL {}", millis as f64 / 1000.0);
                self.run_at(first, self.head(), &wrapper, "up -d --build --wait");
                self.deploy(second);
            }
            Turn::ChangeLeader => self.change_leader(),
        }
        self.check(1);
        if self.running == before && !containers.is_empty() {
            assert_eq!(
                self.containers(),
                containers,
                "equal input has replaced containers"
            );
        }
        let history = self.admin("rollout history").succeeds().stdout;
        let numbers = history
            .lines()
            .filter_map(|line| line.split(' ').next()?.parse().ok());
        let number = numbers.max().unwrap();
        if self.history.last().is_none_or(|(last, _)| *last != number) {
            self.history.push((number, self.running));
        }
    }

    /// Freezes the leader until the others have elected a new one.
    fn change_leader(&self) {
        let cluster = self.cluster;
        let old = eventually("there is a leader", || {
            cluster.leader().ok_or_else(String::new)
        });
        cluster.freeze(old);
        eventually("another manager leads", || {
            let new = cluster.leader_seen_by((old + 1) % 3);
            new.filter(|new| *new != old).ok_or_else(String::new)
        });
        cluster.thaw(old);
        cluster.wait_until_ready();
    }

    fn containers(&self) -> String {
        self.admin("ps -aq").stdout
    }

    fn check(&self, replicas: usize) {
        let Release {
            built_from,
            mounted_from,
            value,
        } = self.running;
        for index in 1..=replicas {
            let show = format!("--index {index} web sh -c 'cat /version /mounted; echo $VALUE'");
            let shown = self
                .laptop
                .run(&format!("wharfie --context prod -p app exec -T {show}"));
            let expected = format!("{built_from}\n{mounted_from}\nvalue-{value}\n");
            assert_eq!(shown.succeeds().stdout, expected);
        }
    }
}

/// No two checkouts have the same path, or even the same name.
fn directory(deployer: Deployer) -> &'static str {
    match deployer {
        Deployer::Ann => "../ann/app",
        Deployer::Bob => "../bob/src/checkout",
        Deployer::Token | Deployer::Source => "../builds/1",
    }
}

#[test]
fn the_stack_is_what_the_last_command_meant() {
    soak::run("team", 0..1, |seed| {
        let (cluster, first, turns) = if soak::is_soak() {
            (
                Cluster::without_images(3, 1),
                *Random::new(!seed).pick(&ALL),
                generate(seed),
            )
        } else {
            (Cluster::without_images(1, 1), Deployer::Ann, SLICE.to_vec())
        };
        let mut team = Team::on(&cluster);
        for turn in [Turn::Deploy(first)].into_iter().chain(turns) {
            soak::report(&format!("team: {turn:?}"));
            team.take(turn);
        }
        Ok(())
    });
}
