//! `cluster lock`, `unlock` and `unlock-key`: make the managers' on-disk data unusable without a
//! key that the operators keep.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::x::cluster::{LockAnswer, LockRequest};
use wharfie_api_types::x::locked::UnlockRequest;
use wharfie_client::Client;
use wharfie_output as output;

use crate::commands::CommandResult;
use crate::commands::login::{Echo, ask};
use crate::error::CliError;

/// Lock the managers, so that each requires the unlock key after a reboot
#[derive(Debug, clap::Args)]
pub(super) struct LockArgs {
    /// Allow the managers to start without the unlock key again
    #[arg(long)]
    off: bool,
    /// Only display the unlock key
    #[arg(short, long)]
    quiet: bool,
}

/// Manage the unlock key
#[derive(Debug, clap::Args)]
pub(super) struct UnlockKeyArgs {
    /// Rotate unlock key
    #[arg(long)]
    rotate: bool,
    /// Only display the unlock key
    #[arg(short, long)]
    quiet: bool,
}

impl LockArgs {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        set_autolock(client, !self.off, self.quiet).await
    }
}

impl UnlockKeyArgs {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        let request = LockRequest {
            autolock: None,
            rotate: self.rotate,
        };
        let key = change(client, request).await?.unlock_key.ok_or_else(|| {
            CliError::new("no unlock key is set").hint("Create one with `wharfie cluster lock`.")
        })?;
        show(key.reveal(), self.quiet);
        Ok(ExitCode::SUCCESS)
    }
}

pub(super) async fn set_autolock(client: &Client, autolock: bool, quiet: bool) -> CommandResult {
    let request = LockRequest {
        autolock: Some(autolock),
        rotate: false,
    };
    match change(client, request).await?.unlock_key {
        Some(key) => show(key.reveal(), quiet),
        None if quiet => {}
        None => output::line("The managers now start without an unlock key."),
    }
    Ok(ExitCode::SUCCESS)
}

async fn change(client: &Client, request: LockRequest) -> Result<LockAnswer, CliError> {
    let answer = client.send_json(Method::POST, "/x/cluster/lock", &request);
    Ok(answer.await?)
}

fn show(key: &str, quiet: bool) {
    if quiet {
        return output::line(key);
    }
    output::line(format!(
        "To unlock a manager after a reboot, run `wharfie cluster unlock` on it, and enter this key:\n\n    {key}\n\n\
         Keep it in a password manager: without it, no manager can start again."
    ));
}

/// Reads the key from the terminal or from standard input, and waits until the node has started.
pub(super) async fn unlock(client: &Client) -> CommandResult {
    // A locked node does not serve this request.
    if client.call(Method::GET, "/x/cluster").await.is_ok() {
        return Err(CliError::new("this node is not locked"));
    }
    let unlock_key = if io::stdin().is_terminal() {
        ask("Enter unlock key: ", Echo::Off).await?
    } else {
        io::stdin().lines().next().transpose()?.unwrap_or_default()
    };
    if unlock_key.trim().is_empty() {
        return Err(CliError::new("no unlock key was given"));
    }
    let request = UnlockRequest { unlock_key };
    client.send(Method::POST, "/swarm/unlock", &request).await?;
    client.call(Method::GET, "/x/cluster").await?;
    Ok(ExitCode::SUCCESS)
}
