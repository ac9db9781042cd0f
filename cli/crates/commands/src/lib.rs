//! The commands of `wharfie`.
//!
//! | module | what it does |
//! |---|---|
//! | [`cli`], [`commands`] | parses the command line; each command has a file |
//! | [`backup`] | backup files |
//! | [`daemon`] | the code of this host's node |
//!
//! The steps that several commands share are in [`wharfie_workflows`].
//!
//! This crate never depends on the node. It uses the API, and the binary provides the [`Daemon`].
//!
//! # Example
//!
//! This example parses a command line.
//!
//! ```
//! use wharfie_commands::Invocation;
//!
//! let invocation = Invocation::parse(["wharfie", "compose", "up", "-d"].map(Into::into));
//!
//! assert!(!invocation.is_agent());
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backup;
mod cli;
mod commands;
mod daemon;
mod volume_move;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use clap::CommandFactory as _;
use tokio::runtime::Builder;
use wharfie_output::{self as output, terminal};
use wharfie_workflows::{
    args, build, consent, contexts, converge, deploy, docker, docker_config, download, error,
    exec_session, hosts, image_pull, log, nodes, operation, plan, progress, project, settings,
    systemd, tls, unclean_stops,
};

use crate::cli::Cli;
use crate::commands::Command;
pub use crate::daemon::{Daemon, DaemonFuture, DaemonOptions};
pub use crate::error::CliError;
use crate::error::CommandResult;
use crate::project::Context;

/// A parsed command line.
pub struct Invocation(Cli);

impl Invocation {
    /// Parses the arguments, starting with the program's name. Exits the process if they are
    /// invalid or request help.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Self {
        let mut cli = Cli::parse_with_dotenv(without_compose(args.into_iter()));
        if cli.global.no_ansi {
            cli.global.ansi = args::Ansi::Never;
        }
        Self(cli)
    }

    /// Returns whether the command is `agent` or one of its subcommands.
    pub fn is_agent(&self) -> bool {
        matches!(self.0.command, Command::Agent(_))
    }

    /// Runs the command on a new runtime, prints its error, and returns the exit code. The process
    /// must not have spawned a thread yet.
    pub fn run(self, runtime: Builder, daemon: &dyn Daemon) -> ExitCode {
        let color = project::color(self.0.global.ansi, output::stderr_is_terminal());
        let outcome = run(self.0, runtime, daemon);
        terminal::restore();
        let code = outcome.unwrap_or_else(|failure| ExitCode::from(failure.report(color)));
        if code == ExitCode::SUCCESS && output::has_lost_results() {
            return ExitCode::FAILURE;
        }
        code
    }
}

fn run(Cli { global, command }: Cli, mut runtime: Builder, daemon: &dyn Daemon) -> CommandResult {
    if global.compatibility {
        output::note("warning: --compatibility has no effect: containers are named with `-`");
    }
    if matches!(command, Command::Agent(_)) && !daemon.is_available() {
        return Err(CliError::client_only());
    }
    if let Command::Agent(args) = &command
        && !global.dry_run
    {
        args.enter_namespaces(daemon)?;
    }
    let runtime = runtime.enable_all().build()?;
    // Boxed, so that the commands are compiled once instead of for each kind of runtime.
    let work: Pin<Box<dyn Future<Output = CommandResult>>> = Box::pin(async {
        let mut context = Context::new(global)?;
        context.can_start_node = daemon.is_available();
        let result = command.run(&context, daemon, Cli::command).await;
        context.stops.finish(result).await
    });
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
