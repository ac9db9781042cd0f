//! Runs the targets of `tests/fuzz` under libFuzzer.
//!
//! Everything is kept in `target/fuzz`, so a later run continues from the corpus of an earlier one:
//!
//! | Path | Content |
//! |---|---|
//! | `seeds/TARGET/`, `words/TARGET` | What the target starts from; rewritten by every run |
//! | `corpus/TARGET/` | The inputs that reached new code |
//! | `failures/TARGET-…` | Inputs that crashed, hung or used too much memory |
//! | `logs/TARGET` | libFuzzer's output |

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::cargo;

/// The program, relative to the directory in which it runs.
const PROGRAM: &str = "../debug/examples/libfuzzer";
/// A time limit for one input, which even a loaded machine needs only for a hang.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=30", "-rss_limit_mb=2048"];

/// Runs every target, or `only` one, for its share of the time. A failure does not stop the others.
pub(crate) fn run(seconds_in_all: u64, seed: u64, only: Option<&str>) -> anyhow::Result<()> {
    let directory = build()?;
    let mut targets = export_seeds(&directory)?;
    if let Some(only) = only {
        let known = targets.join(", ");
        targets.retain(|target| target == only);
        ensure!(
            !targets.is_empty(),
            "there is no fuzz target `{only}`: choose from {known}"
        );
    }
    // To libFuzzer, zero means no time limit and a random seed.
    let seconds = (seconds_in_all / targets.len() as u64).max(1);
    let seed = (seed % u64::from(u32::MAX)).max(1);
    let mut failed = Vec::new();
    for target in targets {
        if !fuzz(&directory, &target, seconds, seed)? {
            failed.push(target);
        }
    }
    ensure!(
        failed.is_empty(),
        "fuzzing found faults in {}",
        failed.join(", ")
    );
    Ok(())
}

/// Builds the program, and returns the directory in which it runs.
fn build() -> anyhow::Result<PathBuf> {
    // `--workspace` selects the same features as the tests do, so their dependencies are reused.
    let mut build = cargo(
        "build --locked --workspace --example libfuzzer --features wharfie-fuzz/libfuzzer \
         --config profile.dev.package.libfuzzer-sys.opt-level=2",
    );
    let wrapper = std::path::absolute("tests/fuzz/instrument.sh")?;
    crate::run(build.env("RUSTC_WORKSPACE_WRAPPER", wrapper))?;
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let directory = std::path::absolute(target)?.join("fuzz");
    for name in ["failures", "logs"] {
        fs::create_dir_all(directory.join(name))?;
    }
    Ok(directory)
}

/// Has the program write the seeds. Returns the names of the targets.
fn export_seeds(directory: &Path) -> anyhow::Result<Vec<String>> {
    let seeds = directory.join("seeds");
    if seeds.exists() {
        fs::remove_dir_all(&seeds)?;
    }
    let export = program(directory)
        .env_remove("WHARFIE_FUZZ_TARGET")
        .output();
    let export = export.context("cannot run the fuzzer")?;
    let reason = String::from_utf8_lossy(&export.stderr);
    ensure!(export.status.success(), "cannot write the seeds: {reason}");
    let mut targets = Vec::new();
    for entry in fs::read_dir(seeds)? {
        targets.push(entry?.file_name().to_string_lossy().into_owned());
    }
    targets.sort();
    Ok(targets)
}

/// Runs one target and prints its result. Returns whether it found nothing.
fn fuzz(directory: &Path, target: &str, seconds: u64, seed: u64) -> anyhow::Result<bool> {
    let corpus = format!("corpus/{target}");
    fs::create_dir_all(directory.join(&corpus))?;
    let log_path = directory.join("logs").join(target);
    let mut command = program(directory);
    command
        .env("WHARFIE_FUZZ_TARGET", target)
        .args(LIMITS)
        .args([
            format!("-max_total_time={seconds}"),
            format!("-seed={seed}"),
            format!("-artifact_prefix=failures/{target}-"),
            corpus,
            format!("seeds/{target}"),
        ]);
    let words = format!("words/{target}");
    if fs::metadata(directory.join(&words))?.len() > 0 {
        command.arg(format!("-dict={words}"));
    }
    let status = command
        .arg("-print_funcs=0")
        .stderr(File::create(&log_path)?)
        .status();
    let status = status.context("cannot run the fuzzer")?;
    let log = String::from_utf8_lossy(&fs::read(&log_path)?).into_owned();
    let (runs, edges) = progress(&log).unwrap_or(("0", "0"));
    let verdict = if status.success() { "ok" } else { "FAILED" };
    eprintln!("fuzz: {target:<14}{runs:>10} runs {edges:>7} edges  {verdict}");
    if !status.success() {
        eprintln!("The report is at the end of {}.", log_path.display());
        if let Some(input) = failing_input(&log) {
            eprintln!(
                "Run it again with `cd {} && WHARFIE_FUZZ_TARGET={target} {PROGRAM} {input}`.",
                directory.display()
            );
        }
    }
    Ok(status.success())
}

fn program(directory: &Path) -> Command {
    let mut command = Command::new(directory.join(PROGRAM));
    command.current_dir(directory);
    command
}

/// Returns the numbers of runs and of covered edges from the last line like `#512 NEW cov: 80 …`.
fn progress(log: &str) -> Option<(&str, &str)> {
    log.lines().rev().find_map(|line| {
        let runs = line.strip_prefix('#')?.split_whitespace().next()?;
        let edges = line.split_once("cov: ")?.1.split_whitespace().next()?;
        Some((runs, edges))
    })
}

fn failing_input(log: &str) -> Option<&str> {
    log.rsplit_once("Test unit written to ")?.1.lines().next()
}
