//! Runs every fuzz target on its seeds and on a fixed set of mutations, without instrumentation.
//!
//! This keeps the targets working, and catches shallow faults on every push. `cargo xtask fuzz`
//! runs the same targets under libFuzzer.

#![allow(clippy::unwrap_used)]

mod allocation;
mod mutate;
#[path = "../support/random.rs"]
mod random;
mod sandbox;
mod targets;

use std::panic::catch_unwind;

use crate::random::Random;
use crate::targets::{ALL, Target};

#[test]
fn parsers_hold_their_properties() {
    run_all(|target| !target.needs_sandbox);
}

#[test]
fn sandboxed_targets_hold_their_properties() {
    run_all(|target| target.needs_sandbox);
}

fn run_all(is_selected: fn(&Target) -> bool) {
    let selected = ALL.iter().filter(|target| is_selected(target));
    // Each target gets its own thread, because a thread cannot leave the sandbox.
    let failed: Vec<&str> = selected
        .filter(|target| std::thread::spawn(|| run(target)).join().is_err())
        .map(|target| target.name)
        .collect();
    assert!(failed.is_empty(), "these targets failed: {failed:?}");
}

fn run(target: &Target) {
    let seeds = (target.seeds)();
    if target.needs_sandbox {
        sandbox::enter(None);
    }
    let mut random = Random::new(1);
    let mutants = (0..target.mutants).map(|_| mutate::mutant(&seeds, target.words, &mut random));
    for input in seeds.iter().cloned().chain(mutants) {
        assert!(
            catch_unwind(|| target.run(&input)).is_ok(),
            "{} failed on b\"{}\"",
            target.name,
            input.escape_ascii()
        );
    }
}
