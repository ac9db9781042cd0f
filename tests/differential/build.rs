//! Checks that a Dockerfile and its context determine the image, however it is built.
//!
//! ```text
//! round 0:      build ══ what its last step saw
//! edit, round:  build with the cache ══ build with --no-cache
//! at the end:   the image ══ the image loaded on another node ══ dockerd's build
//! ```
//!
//! Images are compared by every property of the files that a container sees, and by their
//! configuration. If dockerd cannot build a case, it loads wharfie's image instead. If one of two
//! builds fails, the other must fail too.

mod case;
mod generate;
mod judge;
mod lab;
mod tree;

use self::case::Case;
use self::judge::Check;
use self::lab::{Built, Cache, Lab};
use crate::intended::intended;
use crate::probe::Difference;
use crate::support::soak;

const SHRINK_ATTEMPTS: u64 = 80;

struct Fault {
    check: Check,
    round: usize,
    details: Vec<String>,
}

#[test]
fn agrees_with_buildkit() {
    let lab = Lab::start();
    soak::run("build", 0..6, |seed| {
        let case = generate::case(seed);
        let Err(fault) = run(&lab, &case, None) else {
            return Ok(());
        };
        let (case, fault) = shrink(&lab, case, fault);
        let Fault { check, round, .. } = fault;
        let details = fault.details[..fault.details.len().min(12)].join("\n");
        Err(format!("{case}--- {check:?}, round {round}\n{details}"))
    });
    lab.leaves_no_sandbox();
}

/// Runs the rounds of a case. With `only`, it skips the work that the other checks need.
fn run(lab: &Lab, case: &Case, only: Option<Check>) -> Result<(), Fault> {
    let wants = |check| only.is_none_or(|only| only == check);
    lab.reset();
    let rounds = case.rounds();
    for &round in &rounds {
        lab.prepare(case, round);
        let mut built = lab.build(case, round, Cache::Used);
        if round > 0 && wants(Check::Cache) {
            let fresh = lab.build(case, round, Cache::Unused);
            compare(Check::Cache, round, &fresh, &built)?;
            built = fresh;
        }
        if let (Ok(image), true) = (&built, wants(Check::Step)) {
            expect_none(Check::Step, round, &image.differences_from_step())?;
        }
        if Some(&round) != rounds.last() {
            continue;
        }
        if built.is_ok() && wants(Check::Transfer) {
            compare(Check::Transfer, round, &built, &lab.load_on_other_node())?;
        }
        if built.is_ok() && !case.suits_dockerd && wants(Check::Export) {
            compare(Check::Export, round, &built, &lab.load_into_dockerd())?;
        }
        if case.suits_dockerd && wants(Check::Dockerd) {
            if only.is_some() && round > 0 {
                // A cached step may have the times of an earlier round.
                built = lab.build(case, round, Cache::Unused);
            }
            let theirs = lab.build_with_dockerd(case, round);
            if !has_misread_wildcard(&theirs) && !has_refused_link(case, &built) {
                compare(Check::Dockerd, round, &theirs, &built)?;
            }
        }
    }
    Ok(())
}

/// Returns whether Docker's client has tried to list a file of the context as a directory.
fn has_misread_wildcard(theirs: &Built) -> bool {
    let is_misread =
        |error: &String| error.contains("sender: readdir") && error.contains("not a directory");
    theirs.as_ref().is_err_and(is_misread) && intended("build-wildcard-file")
}

/// Returns whether wharfie has refused to copy a link to a file whose target ends with a slash.
fn has_refused_link(case: &Case, ours: &Built) -> bool {
    let is_refusal =
        |error: &String| error.contains("cannot read") && error.contains("Not a directory");
    ours.as_ref().is_err_and(is_refusal)
        && case.to_string().contains("ln -s './/")
        && intended("build-link-slash")
}

fn compare(check: Check, round: usize, expected: &Built, found: &Built) -> Result<(), Fault> {
    let detail = match (expected, found) {
        (Ok(expected), Ok(found)) => {
            return expect_none(check, round, &expected.differences(found, check));
        }
        (Err(_), Err(_)) => return Ok(()),
        (Ok(_), Err(error)) => format!("expected an image, found:\n{error}"),
        (Err(error), Ok(_)) => format!("found an image, expected:\n{error}"),
    };
    Err(Fault {
        check,
        round,
        details: vec![detail],
    })
}

fn expect_none(check: Check, round: usize, differences: &[Difference]) -> Result<(), Fault> {
    if differences.is_empty() {
        return Ok(());
    }
    Err(Fault {
        check,
        round,
        details: differences.iter().map(Difference::to_string).collect(),
    })
}

/// Returns the smallest case found that fails the same check, and its fault.
fn shrink(lab: &Lab, case: Case, mut fault: Fault) -> (Case, Fault) {
    let mut parts = case.parts.clone();
    parts.retain(|part| !part.rounds.is_empty() && part.rounds.start <= fault.round);
    let parts = soak::shrink(parts, SHRINK_ATTEMPTS, |parts| {
        let smaller = Case {
            parts: parts.to_vec(),
            ..case
        };
        let result = run(lab, &smaller, Some(fault.check));
        result.map_err(|found| fault = found).is_err()
    });
    (Case { parts, ..case }, fault)
}
