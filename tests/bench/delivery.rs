//! Measures the deployment of changes: `cargo xtask bench delivery [GROUP...]`.
//!
//! Each figure is the median of three runs, in which the contenders take turns. The peers are dockerd, Docker
//! Compose, and Swarm with Debian's registry. `WHARFIE_BASELINE` names the binary of an earlier release as a
//! further contender. The group `packages` needs pip, and `connections` needs wrk.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

#[path = "delivery/one_host.rs"]
mod one_host;
mod results;
#[path = "../support.rs"]
mod support;
#[path = "delivery/swarm.rs"]
mod swarm;
#[path = "delivery/transfers.rs"]
mod transfers;

use std::path::Path;
use std::process::Command;

use results::Results;
use support::cluster::Cluster;
use support::{binary, finish, image};

const RUNS: usize = 3;

/// Takes one sample of some rows. The directory keeps files between runs, and has a large tree in `copy`.
type Group = fn(&Path, &mut Results);

const GROUPS: [(&str, Group); 7] = [
    ("copy", transfers::copy),
    ("packages", transfers::packages),
    ("versions", transfers::versions),
    ("import", one_host::import),
    ("variable", one_host::variable),
    ("stack", one_host::stack),
    ("connections", one_host::connections),
];

fn main() {
    let words = Vec::from_iter(std::env::args().skip(1).filter(|it| !it.starts_with('-')));
    let names = GROUPS.map(|(name, _)| name);
    let are_known = words.iter().all(|word| names.contains(&word.as_str()));
    assert!(are_known, "the groups are {names:?}");

    let (scratch, mut results) = (tempfile::tempdir().unwrap(), Results::default());
    let archive = image("postgres").display().to_string();
    let unpack = format!("mkdir copy && tar -C copy -xf {archive} && rm -rf copy/dev");
    let mut shell = Command::new("sh");
    finish(shell.args(["-ec", &unpack]).current_dir(&scratch), &unpack).succeeds();
    for (name, group) in GROUPS {
        if words.is_empty() || words.iter().any(|it| it == name) {
            (0..RUNS).for_each(|_| group(scratch.path(), &mut results));
            results.print();
        }
    }
}

/// Returns the name and the binary of each release of wharfie to measure.
fn releases() -> impl Iterator<Item = (&'static str, String)> {
    let baseline = std::env::var("WHARFIE_BASELINE").ok();
    let own = ("wharfie", binary().to_owned());
    [own].into_iter().chain(baseline.map(|it| ("baseline", it)))
}

/// Starts one manager, which has busybox, and some workers.
fn cluster(program: &str, workers: usize) -> Cluster {
    let cluster = Cluster::of_program(program, 1, workers);
    cluster.host(0).import("busybox", "busybox:1.35", &[]);
    cluster
}
