//! `wharfie`: the command line of wharfie, and the node daemon itself (`wharfie agent`).
//!
//! | module | what it does |
//! |---|---|
//! | [`cli`], [`args`], [`commands`] | parses the command line; each command has a file |
//! | [`project`] | finds the Compose files, variables and name of a project |
//! | [`disk`], [`remote`] | reads Compose files, and fetches remote ones |
//! | [`connect`], [`docker`], [`nodes`] | sends requests to the node, and decodes its responses |
//! | [`deploy`], [`converge`], [`progress`] | requests a change, waits until it is done, shows its progress |
//! | [`backup`] | backup files |
//! | [`log`], [`exec_session`], [`terminal`] | prints logs, and runs interactive sessions |
//! | [`settings`] | finds the files of this host's node, and reads its settings |
//! | [`output`], [`error`] | writes results, messages and errors |
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod args;
mod backup;
mod build;
mod cli;
mod commands;
mod connect;
mod converge;
mod daemon;
mod deploy;
mod disk;
mod docker;
mod docker_config;
mod download;
mod error;
mod exec_session;
mod log;
mod nodes;
mod output;
mod plan;
mod progress;
mod project;
mod remote;
mod settings;
mod systemd;
mod terminal;
mod tls;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use crate::cli::Cli;
use crate::commands::Command;
use crate::error::{CliError, CommandResult};
use crate::project::Context;

fn main() -> ExitCode {
    // This must come first: a container's shim must not spawn threads, and has no command line.
    if wharfie_runtime::shim::is_shim() {
        return wharfie_runtime::shim::run();
    }
    if wharfie_dns::is_name_server() {
        return wharfie_dns::run();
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
    let Cli {
        mut global,
        command,
    } = Cli::parse_with_dotenv(without_compose(std::env::args_os()));
    if global.no_ansi {
        global.ansi = args::Ansi::Never;
    }
    let color = project::color(global.ansi, output::stderr_is_terminal());
    let outcome = run(global, command);
    terminal::restore();
    let code = outcome.unwrap_or_else(|failure| ExitCode::from(failure.report(color)));
    if code == ExitCode::SUCCESS && output::has_lost_results() {
        return ExitCode::FAILURE;
    }
    code
}

fn run(global: args::Global, command: Command) -> CommandResult {
    if global.compatibility {
        output::note("warning: --compatibility has no effect: containers are named with `-`");
    }
    let mut builder = match &command {
        // A node handles many requests concurrently, whereas a command waits for one thing at a
        // time.
        Command::Agent(args) => {
            agent::daemon::allocator::configure_for_daemon();
            if !global.dry_run {
                args.enter_namespaces()?;
            }
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            // Directories in an image may be nested two thousand levels deep.
            builder.thread_stack_size(8 << 20);
            builder
        }
        _ => {
            agent::daemon::allocator::configure_for_command();
            tokio::runtime::Builder::new_current_thread()
        }
    };
    builder.thread_keep_alive(agent::daemon::allocator::THREAD_KEEP_ALIVE);
    let runtime = builder.enable_all().build().map_err(CliError::from)?;
    // Boxed, so that the commands are compiled once instead of for each kind of runtime.
    let work: Pin<Box<dyn Future<Output = CommandResult>>> =
        Box::pin(async { command.run(&Context::new(global)?).await });
    let outcome = runtime.block_on(work);
    // Do not wait for a thread that is still reading standard input.
    runtime.shutdown_background();
    outcome
}

/// Removes the word `compose` from command lines such as `wharfie compose up`, which Docker Compose
/// users tend to type.
fn without_compose(args: impl Iterator<Item = OsString>) -> impl Iterator<Item = OsString> {
    args.enumerate()
        .filter(|(index, arg)| *index != 1 || arg != "compose")
        .map(|(_, arg)| arg)
}
