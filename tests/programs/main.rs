//! Checks the guarantees against real programs.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "../support.rs"]
mod support;
