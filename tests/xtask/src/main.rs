//! `cargo xtask`: the entry point for checks, tests, benchmarks, generated files and releases.
//!
//! Each task is a list of commands that run in the repository's root until one fails. Only `soak`
//! installs test dependencies; `tests/run.sh` does that before it runs `cargo xtask test`.
#![allow(clippy::print_stderr)]

mod fuzz;
mod release;
mod soak;
mod tier;

use std::ffi::OsStr;
use std::process::{Command, ExitCode};

use anyhow::{Context, ensure};
use clap::Parser;

use crate::release::Release;
use crate::soak::Soak;
use crate::tier::{Runner, Tier};

/// Run the checks, tests and benchmarks of wharfie
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Check licenses, spelling, formatting, lints and the API documentation
    Check,
    /// Run a tier of tests, with cargo-nextest if it is installed
    Test {
        tier: Tier,
        /// Run only the tests whose names contain one of these strings
        filters: Vec<String>,
    },
    /// Search for new faults with generated input; needs root
    Soak(Soak),
    /// Run a benchmark of docs/reference/benchmarks.md with the `dist` profile
    Bench {
        /// peers, cluster, fleet, encryption, placement, data, delivery, updates, traffic or ingress
        name: String,
        /// Arguments for the benchmark
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the targets of tests/fuzz under libFuzzer; needs root and a C++ compiler
    Fuzz {
        /// Run only this target
        target: Option<String>,
        /// The time for all targets together
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// The seed of libFuzzer's mutations
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Build the archives, Debian packages, checksums and notes of a release; needs micromamba
    Release(Release),
    /// Regenerate the files that are derived from the source code
    Generate,
}

fn main() -> ExitCode {
    match Task::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

impl Task {
    fn run(self) -> anyhow::Result<()> {
        std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
            .context("cannot enter the repository")?;
        match self {
            Self::Check => check(),
            Self::Test { tier, filters } => {
                // Every command runs, so that a failure does not hide later ones.
                let commands = tier.commands(Runner::detect(), &filters);
                let results: Vec<_> = commands
                    .into_iter()
                    .map(|mut test| run(&mut test))
                    .collect();
                results.into_iter().collect()
            }
            Self::Soak(soak) => soak.run(),
            Self::Bench { name, args } => run(cargo("bench --locked --profile dist --bench")
                .args([&name, "--"])
                .args(args)),
            Self::Fuzz {
                target,
                seconds,
                seed,
            } => fuzz::run(seconds, seed, target.as_deref()),
            Self::Release(release) => release.run(),
            Self::Generate => generate(),
        }
    }
}

fn check() -> anyhow::Result<()> {
    run(&mut Command::new("tests/licences.sh"))?;
    run(&mut Command::new("tests/spelling.sh"))?;
    run(&mut cargo("fmt --all --check"))?;
    run(&mut cargo(
        "clippy --locked --workspace --all-targets -- --deny warnings",
    ))?;
    run(
        cargo("doc --locked --workspace --no-deps --document-private-items --keep-going")
            .env("RUSTDOCFLAGS", "--deny warnings"),
    )
}

fn generate() -> anyhow::Result<()> {
    for test in [
        "wharfie-api-engine --lib openapi",
        "wharfie --test scenarios access::page",
    ] {
        run(cargo(&format!("test --locked --package {test}")).env("WHARFIE_GENERATE", "1"))?;
    }
    Ok(())
}

/// Returns a Cargo command with the given space-separated arguments.
fn cargo(args: &str) -> Command {
    let mut command = outside_of_cargo(env!("CARGO"));
    command.args(args.split_whitespace());
    command
}

/// Returns a command with the environment that it would have in the user's shell.
fn outside_of_cargo(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // `cargo run` describes this package in the environment. Build scripts watch these variables, so
    // passing them on would rebuild dependencies after every direct call of Cargo.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ");
    eprintln!("$ {line}");
    let status = command
        .status()
        .with_context(|| format!("cannot run `{line}`"))?;
    ensure!(status.success(), "`{line}` failed ({status})");
    Ok(())
}
