//! Runs generated input with wharfie and with Docker, and compares what a user can observe.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod build;
mod compose;
mod container;
mod engine;
mod filters;
mod intended;
mod mounts;
mod probe;
mod sessions;
#[path = "../support.rs"]
mod support;
