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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tier {
    /// The tests that need neither root nor other programs
    Unit,
    /// End-to-end tests on simulated hosts; needs root and one earlier run of tests/run.sh
    Scenarios,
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
            Self::All => tests.arg("--tests"),
        };
        let mut commands = vec![tests];
        if self != Self::Scenarios {
            commands.push(cargo("test --locked --workspace --no-fail-fast --doc"));
        }
        for command in &mut commands {
            command.arg("--").args(filters);
            if self == Self::Unit {
                command.args(ROOT_TESTS.iter().flat_map(|name| ["--skip", name]));
            }
        }
        commands
    }
}
