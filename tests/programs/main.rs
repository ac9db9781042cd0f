//! Checks the guarantees against real programs, each with the behavior that it is known for.
//!
//! ```text
//! programs ─► table ─► Cell ─► plan ─► Steps ─► trial ─► the client's journal ─► judge
//! (the rows)  (a seed)         (what the docs   (on the hosts
//!                               promise)         of the lab)
//! ```
//!
//! To add a program, add its row to `programs.rs`, its Compose file to `stacks/`, and its image to
//! `images.sh`. With `--nocapture` or in a soak, each cell prints its steps and their promises.
//!
//! There are two separate suites: [`bystanders`] for the containers next to such a program, and
//! [`clusters`] for programs that consist of several services.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod bystanders;
mod clusters;
mod judge;
mod lab;
mod plan;
mod programs;
mod stack;
#[path = "../support.rs"]
mod support;
mod table;
mod trial;

use std::time::Instant;

use lab::Lab;
use plan::Plan;
use support::soak;
use table::{Cell, Hosts};

/// The first cells of the programs whose images the other suites need as well.
const SLICE: std::ops::Range<u64> = 0..6;

#[test]
fn guarantees_hold() {
    let say = |line: &str| {
        if soak::is_soak() {
            soak::report(line);
        } else {
            eprintln!("{line}");
        }
    };
    say(&table::drawing());
    let (mut one, mut several) = (None, None);
    soak::run("programs", SLICE, |seed| {
        let started = Instant::now();
        let plan = Plan::new(Cell::of_seed(seed), seed);
        let hosts = plan.cell.hosts;
        let spare = match hosts {
            Hosts::One => &mut one,
            Hosts::Several => &mut several,
        };
        // After a failure, the hosts are in an unknown state, and are not used again.
        let mut lab = spare.take().unwrap_or_else(|| Lab::new(hosts));
        let account =
            trial::run(&mut lab, &plan, seed).map_err(|fault| format!("{plan}\n{fault}"))?;
        *spare = Some(lab);
        let seconds = started.elapsed().as_secs();
        say(&format!("seed {seed} ({seconds} s): {plan}{account}"));
        Ok(())
    });
}
