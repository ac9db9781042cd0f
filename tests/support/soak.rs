//! What the generated tests share: which seeds run, and how a failing case is made smaller.
//!
//! Without any variables, a test runs a fixed slice of seeds, as in CI. `cargo xtask soak` sets:
//!
//! | Variable | Meaning |
//! |---|---|
//! | `WHARFIE_SOAK_SEED` | The first seed. Without `WHARFIE_SOAK_SECONDS`, only this seed runs. |
//! | `WHARFIE_SOAK_SECONDS` | Consecutive seeds run, and no new one starts after this time. |

use std::ops::Range;
use std::time::{Duration, Instant};

/// Returns whether this run is a soak or the reproduction of a seed, rather than the fixed slice.
pub(crate) fn is_soak() -> bool {
    number("WHARFIE_SOAK_SEED").is_some() || number("WHARFIE_SOAK_SECONDS").is_some()
}

/// Returns the seeds to run: `slice`, unless the environment selects other seeds.
pub(crate) fn seeds(slice: Range<u64>) -> impl Iterator<Item = u64> {
    let limit = number("WHARFIE_SOAK_SECONDS").map(Duration::from_secs);
    let seeds = match (number("WHARFIE_SOAK_SEED"), limit) {
        (None, None) => slice,
        (Some(seed), None) => seed..seed.saturating_add(1),
        (seed, Some(_)) => seed.unwrap_or(slice.start)..u64::MAX,
    };
    let (first, start) = (seeds.start, Instant::now());
    seeds
        .take_while(move |seed| *seed == first || limit.is_none_or(|limit| start.elapsed() < limit))
}

/// Runs `case` for each of the [`seeds`], and fails if a case did. An error describes the fault.
///
/// A failure does not stop the run, so that one fault does not hide the others. `name` is the
/// suite's name in `cargo xtask soak --only`.
#[track_caller]
pub(crate) fn run(name: &str, slice: Range<u64>, case: impl FnMut(u64) -> Result<(), String>) {
    let failed = failures(name, slice, case);
    assert!(failed.is_empty(), "{name}: seeds {failed:?} failed");
}

/// Like [`run`], but returns the seeds that failed.
pub(crate) fn failures(
    name: &str,
    slice: Range<u64>,
    mut case: impl FnMut(u64) -> Result<(), String>,
) -> Vec<u64> {
    let start = Instant::now();
    let (mut count, mut failed) = (0, Vec::new());
    for seed in seeds(slice) {
        count += 1;
        // A failed assertion in the test support counts against the seed as well.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| case(seed)));
        if let Err(fault) = outcome.unwrap_or_else(|_| Err("the test panicked".to_owned())) {
            report(&format!(
                "{name}: seed {seed} failed after {} s\n{fault}\n\
                 Run it again with `cargo xtask soak --only {name} --seed {seed} --once`.\n",
                start.elapsed().as_secs()
            ));
            failed.push(seed);
        }
    }
    report(&format!(
        "{name}: {count} cases in {} s, {} failed",
        start.elapsed().as_secs(),
        failed.len()
    ));
    failed
}

/// Removes parts of a failing case for as long as it still `fails`, and returns the rest.
///
/// This is delta debugging (Zeller and Hildebrandt, 2002): it tries to remove halves, then quarters,
/// and finally single parts. It calls `fails` at most `attempts` times, unless
/// `WHARFIE_SHRINK_ATTEMPTS` sets another limit.
pub(crate) fn shrink<T: Clone>(
    mut parts: Vec<T>,
    attempts: u64,
    mut fails: impl FnMut(&[T]) -> bool,
) -> Vec<T> {
    let mut attempts = number("WHARFIE_SHRINK_ATTEMPTS").unwrap_or(attempts);
    let mut size = parts.len().div_ceil(2);
    while size > 0 {
        // Later parts depend on earlier ones, so they are the easier ones to remove.
        let mut end = parts.len();
        while end > 0 {
            let Some(left) = attempts.checked_sub(1) else {
                return parts;
            };
            attempts = left;
            let start = end.saturating_sub(size);
            let smaller = [&parts[..start], &parts[end..]].concat();
            if fails(&smaller) {
                parts = smaller;
            }
            end = start;
        }
        size /= 2;
    }
    parts
}

/// Writes a line that appears even if the test harness captures the output.
pub(crate) fn report(line: &str) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("{line}\n").as_bytes());
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let parsed = text.parse();
    Some(parsed.unwrap_or_else(|error| panic!("{variable}={text} is not a number: {error}")))
}
