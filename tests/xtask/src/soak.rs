//! `cargo xtask soak`: runs the generated suites on new seeds, one suite after another.
//!
//! CI runs each suite on a fixed slice of seeds. A soak selects other seeds through the variables
//! that `tests/support/soak.rs` reads. Suites do not run concurrently, because a busy machine would
//! make their deadlines meaningless.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use clap::ValueEnum;

use crate::{cargo, fuzz, run};

/// How long a suite may exceed its share, in seconds. The last case has to finish, and a failing
/// case is shrunk.
const GRACE_SECONDS: u64 = 30 * 60;

#[derive(Debug, clap::Args)]
pub(crate) struct Soak {
    /// Time for all suites together, not counting installation and compilation
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// First seed of each suite [default: derived from the current time]
    #[arg(long)]
    seed: Option<u64>,
    /// Run only this suite; may be repeated
    #[arg(long, value_name = "SUITE")]
    only: Vec<Suite>,
    /// Run only the case with this seed, to reproduce a failure
    #[arg(long, requires_all = ["seed", "only"], conflicts_with = "minutes")]
    once: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// Projects and commands, compared with Docker Compose
    Compose,
    /// Compose files, compared with how Docker Compose loads them
    ComposeFiles,
    /// One container through a file, the command line, the Engine API and dockerd
    Container,
    /// Builds, compared with each other and with BuildKit
    Build,
    /// A cluster under faults, judged by its history
    Chaos,
    /// Databases on local, shared and backed-up volumes, while their hosts fail
    Storage,
    /// Changing images, while the nodes that send and receive them fail
    Delivery,
    /// Requests during canaries, failures of hosts, scaling and overload
    Traffic,
    /// Real programs during updates, moves, restarts and backups
    Programs,
    /// Completed jobs, borrowed volumes and published ports during maintenance
    Bystanders,
    /// RabbitMQ, Redis Sentinel, NATS, MongoDB and Traefik on three hosts
    Clusters,
    /// Two laptops, a token and a Git source that take turns on one stack
    Team,
    /// Simulated clusters
    Simulation,
    /// Simulated failovers of a container with a lease
    Leases,
    /// Simulated canaries and autoscaling under faults
    Requests,
    /// Coverage-guided fuzzing of the parsers
    Fuzz,
}

impl Suite {
    /// Returns the suite's part of the time, relative to the others.
    fn weight(self) -> u64 {
        match self {
            Self::ComposeFiles | Self::Container | Self::Leases | Self::Requests => 1,
            Self::Build | Self::Delivery | Self::Bystanders | Self::Fuzz => 2,
            Self::Compose | Self::Programs | Self::Storage | Self::Traffic | Self::Team => 3,
            Self::Chaos | Self::Clusters | Self::Simulation => 5,
        }
    }

    /// Returns the test program and the name of the test. Fuzzing has a program of its own.
    fn test(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::Compose => ("differential", "compose::agrees_with_docker_compose"),
            Self::ComposeFiles => ("differential", "compose::loads_files_like_docker_compose"),
            Self::Container => ("differential", "container::is_the_same_by_every_route"),
            Self::Build => ("differential", "build::agrees_with_buildkit"),
            Self::Chaos => ("chaos", "history_is_consistent"),
            Self::Storage => ("chaos", "storage::databases_survive_their_hosts"),
            Self::Delivery => ("chaos", "delivery::images_arrive_unchanged"),
            Self::Traffic => ("chaos", "traffic::visitors_are_answered"),
            Self::Programs => ("programs", "guarantees_hold"),
            Self::Bystanders => ("programs", "bystanders::are_left_alone"),
            Self::Clusters => ("programs", "clusters::keep_their_data"),
            Self::Team => (
                "scenarios",
                "team::turns::the_stack_is_what_the_last_command_meant",
            ),
            Self::Simulation => ("simulation", "all_invariants_hold_under_faults"),
            Self::Leases => (
                "simulation",
                "world::leases::a_writer_with_a_lease_never_runs_twice",
            ),
            Self::Requests => (
                "simulation",
                "world::traffic::decisions_follow_the_requests_under_faults",
            ),
            Self::Fuzz => return None,
        })
    }

    fn runs_the_binary(self) -> bool {
        !matches!(
            self,
            Self::Simulation | Self::Leases | Self::Requests | Self::Fuzz
        )
    }

    fn needs_docker_compose(self) -> bool {
        matches!(self, Self::Compose | Self::ComposeFiles)
    }
}

impl Soak {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let suites: Vec<Suite> = (Suite::value_variants().iter().copied())
            .filter(|suite| self.only.is_empty() || self.only.contains(suite))
            .collect();
        ensure!(
            !(self.once && suites.contains(&Suite::Fuzz)),
            "a seed does not reproduce a fuzzer's finding; use the command that the fuzzer printed"
        );
        if suites.iter().any(|suite| suite.needs_docker_compose()) {
            let named = std::env::var_os("DOCKER_COMPOSE").map(PathBuf::from);
            let is_installed = Path::new("target/conda/bin/docker-compose").exists();
            check_docker_compose(named.as_deref(), is_installed, prints_version)?;
        }
        let seed = self.seed.map_or_else(seed_from_clock, Ok)?;
        run(Command::new("tests/install.sh").arg("soak"))?;
        let binary = (suites.iter().any(|suite| suite.runs_the_binary()))
            .then(binary)
            .transpose()?;

        let weights: u64 = suites.iter().map(|suite| suite.weight()).sum();
        let mut summary = Vec::new();
        for suite in suites {
            let seconds = u64::from(self.minutes) * 60 * suite.weight() / weights;
            let start = Instant::now();
            let result = match suite.test() {
                Some(test) => run_test(
                    test,
                    seed,
                    (!self.once).then_some(seconds),
                    binary.as_deref(),
                ),
                None => fuzz::run(seconds, seed, None),
            };
            summary.push((suite, start.elapsed().as_secs(), result));
        }

        eprintln!("\nSoak from seed {seed}:");
        for (suite, seconds, result) in &summary {
            let value = suite.to_possible_value().context("a suite has no name")?;
            let name = value.get_name();
            let verdict = if result.is_ok() { "quiet" } else { "FAILED" };
            eprintln!("  {name:<15}{verdict:<8}{seconds:>6} s");
        }
        summary.into_iter().try_for_each(|(_, _, result)| result)
    }
}

/// Fails unless Docker Compose is where `tests/support/docker.rs` looks for it, or
/// `tests/install.sh` can install it. `named` is the value of `DOCKER_COMPOSE`.
fn check_docker_compose(
    named: Option<&Path>,
    is_installed: bool,
    can_run: impl Fn(&Path) -> bool,
) -> anyhow::Result<()> {
    if let Some(program) = named {
        ensure!(
            can_run(program),
            "cannot run `{}`, which DOCKER_COMPOSE names. Correct or unset the variable.",
            program.display()
        );
        return Ok(());
    }
    ensure!(
        is_installed || can_run(Path::new("micromamba")),
        "the suites `compose` and `compose-files` need Docker Compose, which is not installed. \
         Install micromamba, set DOCKER_COMPOSE, or select other suites with --only."
    );
    Ok(())
}

fn prints_version(program: &Path) -> bool {
    let output = Command::new(program).arg("--version").output();
    output.is_ok_and(|output| output.status.success())
}

/// Returns a seed that leaves room for a thousand cases per second before the next soak's.
fn seed_from_clock() -> anyhow::Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Ok(now.context("the clock is set before 1970")?.as_secs() * 1000)
}

/// Returns the program under test: the one that `WHARFIE` names, or a new release build.
fn binary() -> anyhow::Result<PathBuf> {
    let path = match std::env::var_os("WHARFIE") {
        Some(path) => PathBuf::from(path),
        None => {
            run(&mut cargo("build --locked --release --bin wharfie"))?;
            let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
            Path::new(&target).join("release/wharfie")
        }
    };
    path.canonicalize()
        .with_context(|| format!("cannot find {}", path.display()))
}

/// Runs a test for `seconds`, or on a single seed.
fn run_test(
    (program, name): (&str, &str),
    seed: u64,
    seconds: Option<u64>,
    binary: Option<&Path>,
) -> anyhow::Result<()> {
    // Only the simulation spends its time in the test program itself.
    let selection = match program {
        "simulation" => "--package wharfie-simulation --profile simulation",
        _ => "--workspace",
    };
    let words = format!("test --locked {selection} --test {program} -- --exact {name}");
    let test = cargo(&words);
    // This compiles the test. A filter that matches nothing would otherwise pass.
    let listed = cargo(&words)
        .arg("--list")
        .stderr(std::process::Stdio::inherit())
        .output()
        .context("cannot run Cargo")?;
    ensure!(
        String::from_utf8_lossy(&listed.stdout).contains(&format!("{name}: test")),
        "cannot build the test `{name}` of `{program}`"
    );

    // The shell is process 1 of a PID namespace: it reaps orphans, and nothing outlives it.
    let mut bounded = Command::new("timeout");
    bounded
        .args(["--foreground", "--signal=KILL"])
        .arg((seconds.unwrap_or(0) + GRACE_SECONDS).to_string())
        .args(["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .args(["sh", "-c", r#""$@"; exit $?"#, "sh"])
        .arg(test.get_program())
        .args(test.get_args())
        .args(["--nocapture", "--include-ignored"])
        .env("WHARFIE_SOAK_SEED", seed.to_string())
        .env_remove("WHARFIE_SOAK_SECONDS")
        .envs(seconds.map(|seconds| ("WHARFIE_SOAK_SECONDS", seconds.to_string())))
        .envs(binary.map(|binary| ("WHARFIE", binary)));
    // `cargo` only removes variables.
    for (name, _) in test.get_envs() {
        bounded.env_remove(name);
    }
    run(&mut bounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_compose_must_be_named_installed_or_installable() {
        let passes = |named: Option<&str>, is_installed: bool, working: &str| {
            let can_run = |program: &Path| program == Path::new(working);
            check_docker_compose(named.map(Path::new), is_installed, can_run).is_ok()
        };
        assert!(passes(Some("mine"), false, "mine"));
        assert!(passes(None, true, "nothing"));
        assert!(passes(None, false, "micromamba"));
        assert!(!passes(None, false, "nothing"));
        // The suites use the named program, so nothing else makes up for it.
        assert!(!passes(Some("mine"), true, "micromamba"));
    }
}
