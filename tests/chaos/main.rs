//! Runs a cluster under faults and user actions, and checks the recorded history.

#![allow(clippy::unwrap_used, clippy::print_stderr)]

#[path = "../support.rs"]
mod support;
