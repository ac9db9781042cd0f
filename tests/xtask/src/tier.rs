//! The tiers of tests, and the commands that run them.

use std::process::Command;

use clap::ValueEnum;

use crate::cargo;

/// Crates whose unit tests create mounts, namespaces, devices or files of other users.
const NEED_ROOT: [&str; 8] = [
    "wharfie-archive",
    "wharfie-backup",
    "wharfie-builder",
    "wharfie-dns",
    "wharfie-image",
    "wharfie-network",
    "wharfie-runtime",
    "wharfie-volume",
];
/// The other tests that need root: one changes the owner of a socket, and the others create namespaces.
const ROOT_TESTS: [&str; 3] = [
    "a_sandboxed_program",
    "listen::tests::replaces_a_dead_socket_but_not_a_live_one",
    "sandboxed_targets_hold_their_properties",
];

/// Returns the names of the tests that CI has no time for.
fn slow_tests() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../slow.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tier {
    /// The tests that need neither root nor other programs
    Unit,
    /// End-to-end tests on simulated hosts; needs root and one earlier run of tests/run.sh
    Scenarios,
    /// Every test except the slow ones, as in CI; needs root and one earlier run of tests/run.sh
    Regular,
    /// The tests in tests/slow.txt; needs root and one earlier run of tests/run.sh
    Slow,
    /// Every test; needs root and one earlier run of tests/run.sh
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runner {
    /// Runs each test in its own process, with the time limits of `.config/nextest.toml`.
    Nextest,
    Cargo,
}

impl Runner {
    pub(crate) fn detect() -> Self {
        match cargo("nextest --version").output() {
            Ok(output) if output.status.success() => Self::Nextest,
            _ => {
                eprintln!(
                    "cargo-nextest is not installed: tests run without individual time limits"
                );
                Self::Cargo
            }
        }
    }
}

impl Tier {
    pub(crate) fn commands(self, runner: Runner, filters: &[String]) -> Vec<Command> {
        let mut tests = cargo(match runner {
            Runner::Nextest => "nextest run --no-tests warn",
            Runner::Cargo => "test",
        });
        tests.args(["--locked", "--workspace", "--no-fail-fast"]);
        match self {
            Self::Unit => {
                tests.args(NEED_ROOT.iter().flat_map(|name| ["--exclude", name]));
                tests.args([
                    "--lib",
                    "--bins",
                    "--test=cli",
                    "--test=fuzz",
                    "--test=tidy",
                ])
            }
            Self::Scenarios => tests.arg("--test=scenarios"),
            Self::Regular | Self::Slow | Self::All => tests.arg("--tests"),
        };
        let mut commands = vec![tests];
        if !matches!(self, Self::Scenarios | Self::Slow) {
            commands.push(cargo("test --locked --workspace --no-fail-fast --doc"));
        }
        let mut selected = Vec::from_iter(filters.iter().map(String::as_str));
        let mut skipped = Vec::new();
        match self {
            Self::Unit => skipped.extend(ROOT_TESTS),
            Self::Regular => skipped.extend(slow_tests()),
            Self::Slow => {
                selected = slow_tests().collect();
                let differs = |name: &&str| !filters.iter().any(|it| name.contains(it));
                skipped.extend(slow_tests().filter(|name| !filters.is_empty() && differs(name)));
            }
            Self::Scenarios | Self::All => {}
        }
        for command in &mut commands {
            command.arg("--").args(&selected);
            command.args(skipped.iter().flat_map(|name| ["--skip", name]));
        }
        commands
    }
}
