//! Compares wharfie with Docker Compose on dockerd, for generated projects and commands.
//!
//! ```text
//!                              ┌─► side: Docker Compose ─► observe ─┐
//! seed ─► project, commands ─► case                                 ├─► judge ─► shrink
//!                              └─► side: wharfie ────────► observe ─┘
//! ```
//!
//! `side` runs the commands, and `judge` is pure. One dockerd and one node serve all cases of a test.

mod attributes;
mod case;
mod commands;
mod definition;
mod exceptions;
mod help;
mod included;
mod judge;
mod observe;
mod order;
mod project;
mod reach;
mod side;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use crate::support::docker::{self, Dockerd};
use crate::support::random::Random;
use crate::support::{Host, binary, soak};
use case::Step;
use judge::Fault;
use reach::Upstream;
use side::Side;

/// How many smaller cases are tried, unless `WHARFIE_SHRINK_ATTEMPTS` says otherwise.
const SHRINK_ATTEMPTS: u64 = 60;

#[test]
fn agrees_with_docker_compose() {
    compare("compose", 0..8, commands::session);
}

/// Runs only `config`, so a case costs a fraction of one with containers.
#[test]
fn loads_files_like_docker_compose() {
    compare("compose-files", 0..40, commands::config_only);
}

fn compare(name: &str, slice: Range<u64>, generate: fn(&mut Random) -> Vec<Step>) {
    let Some(compose) = docker::compose() else {
        return;
    };
    let (dockerd, mut node) = (Dockerd::start(), Host::bare());
    let _name_servers = [&dockerd.host, &node].map(Upstream::serve);
    node.start_agent();
    let theirs = Side::new(&dockerd.host, &compose, dockerd.socket());
    let ours = Side::new(&node, binary(), node.socket());
    let play = |case: &[Step]| {
        let (expected, found) = thread::scope(|scope| {
            let expected = scope.spawn(|| theirs.play(case));
            let found = ours.play(case);
            (expected.join().unwrap(), found)
        });
        (judge::compare(case, &expected, &found), found)
    };
    let find_faults = |case: &[Step]| play(case).0.faults;
    let (mut forgiven, mut compared, mut commands) = (0, 0, 0);
    let failed = soak::failures(name, slice, |seed| {
        let case = generate(&mut Random::new(seed));
        let played = catch_unwind(AssertUnwindSafe(|| play(&case)));
        let panicked = |_| format!("{}The test panicked.", case::recipe(&case));
        let (verdict, found) = played.map_err(panicked)?;
        compared += verdict.compared;
        commands += found.len();
        let faults = verdict.faults;
        // Only Docker gets a second run. If that run panics, the faults stand.
        let ask_again = || judge::is_oracle_unstable(&case, &faults, &theirs.play(&case), &found);
        if !faults.is_empty() && catch_unwind(AssertUnwindSafe(ask_again)).unwrap_or(false) {
            forgiven += 1;
            soak::report(&format!(
                "{name}: seed {seed} is forgiven ({forgiven} so far): Docker agreed with wharfie \
                 in a second run. Its first run differed:"
            ));
            for fault in &faults {
                let command = case::recipe(&case[fault.step..=fault.step]);
                soak::report(&format!("{command}{fault}"));
            }
            return Ok(());
        }
        let mut faults = faults.into_iter();
        let Some(first) = faults.next() else {
            return Ok(());
        };
        let mut report = shrink(&case, first, find_faults);
        for later in faults {
            let command = case::recipe(&case[later.step..=later.step]);
            report += &format!("\nLater in the whole case:\n{command}{later}");
        }
        Err(report)
    });
    soak::report(&format!(
        "{name}: {compared} of {commands} commands compared, \
         {forgiven} cases forgiven because Docker was unstable"
    ));
    assert!(failed.is_empty(), "{name}: seeds {failed:?} failed");
    node.leaves_nothing();
}

/// Describes a small case that has the same fault.
fn shrink(case: &[Step], mut fault: Fault, find_faults: impl Fn(&[Step]) -> Vec<Fault>) -> String {
    let smallest = soak::shrink(case[..=fault.step].to_vec(), SHRINK_ATTEMPTS, |smaller| {
        let same = find_faults(smaller)
            .into_iter()
            .find(|found| found.is_like(&fault));
        same.map(|found| fault = found).is_some()
    });
    format!("{}{fault}", case::recipe(&smallest[..=fault.step]))
}
