//! `agent pre-stop`: the step that the systemd unit runs before the daemon receives SIGTERM.
//!
//! systemd runs it for every stop and restart of the service. It stops containers only if the host
//! itself is shutting down.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use hyper::Method;
use wharfie_client::node::is_not_listening;
use wharfie_client::{ApiError, Client, Endpoint};
use wharfie_output as output;

use crate::commands::CommandResult;
use crate::error::CliError;

pub(super) async fn run(sockets: &[PathBuf]) -> CommandResult {
    if is_host_shutting_down()? {
        stop_containers_in_order(sockets).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks the daemon to move and stop its containers, and waits until it is done. Does nothing if no
/// daemon is running.
pub(super) async fn stop_containers_in_order(sockets: &[PathBuf]) -> Result<(), ApiError> {
    for socket in sockets {
        let client = Client::new(Endpoint::Unix(socket.clone()));
        match client
            .call_json::<Vec<String>>(Method::POST, "/x/host/shutdown")
            .await
        {
            Err(ApiError::Unreachable { cause, .. }) if is_not_listening(&cause) => {}
            problems => {
                for problem in problems? {
                    output::note(format!("warning: {problem}"));
                }
                break;
            }
        }
    }
    Ok(())
}

/// Source: systemctl(1), "is-system-running". The exit code is an error for every state but `running`.
fn is_host_shutting_down() -> Result<bool, CliError> {
    let output = Command::new("systemctl").arg("is-system-running").output();
    let output = output.map_err(|error| {
        CliError::new(format!("cannot run `systemctl is-system-running`: {error}"))
    })?;
    Ok(output.stdout.trim_ascii() == b"stopping")
}
