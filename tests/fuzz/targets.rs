//! The fuzz targets: one for each reader of foreign bytes.
//!
//! A target is a function that panics if a property does not hold for its input. Where a format has
//! checksums, the input is a description from which the target builds the real bytes, so that
//! mutations reach the code behind the checksum.
//!
//! Fix a fault with a regression test next to the code. Never commit an input that crashes or hangs
//! a third-party library: guard against it, and test the guard with harmless input.

mod backup;
mod compose;
mod compression;
mod context_delta;
mod damage;
mod dns;
mod dockerfile;
mod image_archive;
mod ingress;
mod layer;
mod layer_delta;
mod manifest;
mod notation;
mod precopy;
mod raft_log;
mod raft_message;
mod reference;
mod session;
mod tarball;
mod tree;
mod unpack;

use std::path::{Path, PathBuf};

use crate::allocation;

pub(crate) static ALL: [Target; 18] = [
    backup::TARGET,
    compose::TARGET,
    compression::TARGET,
    context_delta::TARGET,
    dns::TARGET,
    dockerfile::TARGET,
    image_archive::TARGET,
    ingress::TARGET,
    layer::TARGET,
    layer_delta::TARGET,
    manifest::TARGET,
    precopy::TARGET,
    raft_log::TARGET,
    raft_message::TARGET,
    reference::TARGET,
    session::TARGET,
    tarball::TARGET,
    unpack::TARGET,
];

#[allow(dead_code, reason = "each of the two programs uses some fields")]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    check: fn(&[u8]),
    /// Returns valid inputs, from which mutations start.
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
    /// Fragments that mean something in the format.
    pub(crate) words: &'static [&'static str],
    /// Whether the target writes files or opens sockets.
    pub(crate) needs_sandbox: bool,
    /// The number of mutations that `cargo test` tries: about a second's worth.
    pub(crate) mutants: usize,
    /// The largest allocation that an input of a few kilobytes may cause, in bytes.
    max_allocation: usize,
}

impl Target {
    const DEFAULT: Self = Self {
        name: "",
        check: |_| {},
        seeds: Vec::new,
        words: &[],
        needs_sandbox: false,
        mutants: 1000,
        max_allocation: 16 << 20,
    };

    /// Panics if a property does not hold for this input.
    pub(crate) fn run(&self, input: &[u8]) {
        let largest = allocation::largest(|| (self.check)(input));
        assert!(largest <= self.max_allocation, "allocated {largest} bytes");
    }
}

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Returns the small files of the examples and tests whose names end in `suffix`.
fn repository_files(suffix: &str) -> Vec<Vec<u8>> {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let mut open = vec![root.join("examples"), root.join("tests")];
    let mut files: Vec<PathBuf> = Vec::new();
    while let Some(folder) = open.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if path.to_string_lossy().ends_with(suffix) {
                files.push(path);
            }
        }
    }
    assert!(!files.is_empty(), "no file ends in {suffix}");
    files.sort();
    let contents = files.iter().map(|path| std::fs::read(path).unwrap());
    contents.filter(|content| content.len() <= 4096).collect()
}

/// Runs a future on a new runtime, so that no task outlives its input.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(future)
}
