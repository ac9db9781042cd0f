//! `wharfie`: one binary for the command line, the node daemon (`wharfie agent`), and the node's
//! helper processes.
//!
//! This crate only connects them: it never implements a command itself.

mod daemon;

use std::process::ExitCode;

use agent::daemon::allocator;
use tokio::runtime::Builder;
use wharfie_commands::Invocation;

use crate::daemon::LinuxDaemon;

fn main() -> ExitCode {
    // This must come first: a container's shim must not spawn threads, and has no command line.
    if wharfie_runtime::shim::is_shim() {
        return wharfie_runtime::shim::run();
    }
    if wharfie_dns::is_name_server() {
        return wharfie_dns::run(wharfie_runtime::confine_self);
    }
    if wharfie_ingress::is_ingress() {
        return wharfie_ingress::run(wharfie_runtime::confine_self);
    }
    if wharfie_network::wireguard::userspace::is_wireguard() {
        return wharfie_network::wireguard::userspace::run();
    }
    if let Some(code) = agent::daemon::rootless::run_helper() {
        return code;
    }
    if let Err(code) = wharfie_api::source_sync::sandbox::enter_if_requested() {
        return code;
    }
    // A program that was started through `/proc/self/exe`, as after `join`, would be listed as `exe`.
    let _ = nix::sys::prctl::set_name(c"wharfie");
    wharfie_sys::sandbox::set_seccomp_filter(wharfie_runtime::unprivileged_filter);
    let invocation = Invocation::parse(std::env::args_os());
    // A node handles many requests concurrently, whereas a command waits for one thing at a time.
    let mut runtime = if invocation.is_agent() {
        allocator::configure_for_daemon();
        let mut runtime = Builder::new_multi_thread();
        // Directories in an image may be nested two thousand levels deep.
        runtime.thread_stack_size(8 << 20);
        runtime
    } else {
        allocator::configure_for_command();
        Builder::new_current_thread()
    };
    runtime.thread_keep_alive(allocator::THREAD_KEEP_ALIVE);
    invocation.run(runtime, &LinuxDaemon)
}
