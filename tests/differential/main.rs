//! Runs generated input with wharfie and with Docker, and compares what a user can observe.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

mod intended;
mod probe;
#[path = "../support.rs"]
mod support;
