//! `wharfie-cli`: the command line without the node, for machines that only manage other hosts. It is
//! released under the name `wharfie`, and is the only binary that builds for macOS.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Builder;
use wharfie_client::Client;
use wharfie_commands::{CliError, Daemon, DaemonFuture, DaemonOptions, Invocation};

fn main() -> ExitCode {
    Invocation::parse(std::env::args_os()).run(Builder::new_current_thread(), &NoDaemon)
}

struct NoDaemon;

impl Daemon for NoDaemon {
    fn is_available(&self) -> bool {
        false
    }

    fn enter_namespaces(&self, _: &Path) -> Result<(), CliError> {
        Err(CliError::client_only())
    }

    fn validate(&self, _: DaemonOptions) -> Result<(), CliError> {
        Err(CliError::client_only())
    }

    fn run(&self, _: DaemonOptions) -> DaemonFuture<'_> {
        Box::pin(async { Err(CliError::client_only()) })
    }

    fn stop_containers(&self, _: DaemonOptions, _: Duration) -> DaemonFuture<'_> {
        Box::pin(async { Err(CliError::client_only()) })
    }

    fn serve_ui(&self, _: TcpListener, _: Client) -> DaemonFuture<'_> {
        Box::pin(async { Err(CliError::client_only()) })
    }
}
