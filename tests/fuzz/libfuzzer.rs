//! The instrumented program that `cargo xtask fuzz` runs. Its arguments are libFuzzer's.
//!
//! `WHARFIE_FUZZ_TARGET` selects the target. Without it, the program writes `seeds/TARGET/` and
//! `words/TARGET` for every target, and exits. All paths must be relative to the working directory,
//! which is the only one that the sandbox shares.

#![no_main]
#![allow(clippy::unwrap_used)]

mod allocation;
mod sandbox;
mod targets;

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use crate::targets::{ALL, Target};

static TARGET: LazyLock<Option<&Target>> = LazyLock::new(|| {
    let name = std::env::var("WHARFIE_FUZZ_TARGET").ok()?;
    let target = ALL.iter().find(|target| target.name == name);
    Some(target.unwrap_or_else(|| panic!("there is no target {name}")))
});

libfuzzer_sys::fuzz_target!(init: start(), |input: &[u8]| TARGET.unwrap().run(input));

fn start() {
    match *TARGET {
        Some(target) if target.needs_sandbox => sandbox::enter(Some(Path::new("."))),
        Some(_) => {}
        None => {
            ALL.iter().for_each(export);
            std::process::exit(0);
        }
    }
}

fn export(target: &Target) {
    let seeds = Path::new("seeds").join(target.name);
    fs::create_dir_all(&seeds).unwrap();
    for (number, seed) in (target.seeds)().iter().enumerate() {
        fs::write(seeds.join(number.to_string()), seed).unwrap();
    }
    let line = |word: &&str| {
        let escaped: String = word.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
        format!("\"{escaped}\"\n")
    };
    let dictionary: String = target.words.iter().map(line).collect();
    fs::create_dir_all("words").unwrap();
    fs::write(Path::new("words").join(target.name), dictionary).unwrap();
}
