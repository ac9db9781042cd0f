//! Checks that clustered programs keep their data, written as people write them for Compose.
//!
//! ```text
//! up ─► update ─► move to the workers ─► each worker loses power ─► back up ─► restore ─► down
//! ```
//!
//! After each step, the program's own client must be served, report all members as working, and
//! find every key that the program has acknowledged. Each member is a service of its own, which the
//! table of replicas cannot express. The files are in `stacks/clusters`.
//!
//! A case takes minutes, so CI runs none. A soak runs them in turn. To run some by name:
//!
//! ```sh
//! WHARFIE_CLUSTERS=sentinel,nats cargo test --workspace --test programs clusters -- --ignored
//! ```

mod cases;
mod trial;

use std::process::Command;

use crate::support::soak;
use cases::{CASES, Case};

#[test]
#[ignore = "takes too long for CI: run `cargo xtask soak --only clusters`"]
fn keep_their_data() {
    let cases = selected();
    let count = cases.len() as u64;
    soak::run("clusters", 0..count, |seed| {
        // A soak's first seed is a multiple of 1000, which alone would never select some cases.
        let case = cases[((seed + seed / 1000) % count) as usize];
        if case.needs_micromamba
            && Command::new("micromamba")
                .arg("--version")
                .output()
                .is_err()
        {
            soak::report(&format!("skipped {}: micromamba is missing", case.name));
            return Ok(());
        }
        trial::run(case).map_err(|fault| format!("{}: {fault}", case.name))
    });
}

/// Returns the cases that `WHARFIE_CLUSTERS` names, or else all.
fn selected() -> Vec<&'static Case> {
    let Ok(names) = std::env::var("WHARFIE_CLUSTERS") else {
        return CASES.iter().collect();
    };
    let find = |name| {
        let case = CASES.iter().find(|case| case.name == name);
        case.unwrap_or_else(|| panic!("WHARFIE_CLUSTERS: there is no case `{name}`"))
    };
    names.split(',').map(find).collect()
}
