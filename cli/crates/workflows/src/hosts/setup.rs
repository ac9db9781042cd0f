//! Installs a node on a host, and takes it back if the host does not get into the cluster.
//!
//! A setup is committed by the request that may put the node in a cluster. From then on the node
//! may have other people's data, so nothing is undone, and a second run finishes the job.

use std::cell::{Cell, RefCell};

use futures::future::{join_all, select_all};
use tokio::signal::unix::{SignalKind, signal};
use wharfie_api_types::x::cluster::ClusterInfo;
use wharfie_client::{ApiError, SshAddress};
use wharfie_output as output;

use super::host::Host;
use super::release::Programs;
use super::steps::{self, Action};
use crate::error::{CliError, INTERRUPTED};
use crate::project::Context;

/// How often a command that restores a host is tried. A closed terminal and timeout(1) each send two
/// signals, and the second one ends the ssh that the first one has caused to start.
const UNDO_ATTEMPTS: u32 = 3;

pub struct Setup {
    pub host: Host,
    /// The commands that restore the host, last one first.
    undo: RefCell<Vec<String>>,
    /// Whether the node was asked to enter the cluster.
    may_have_joined: Cell<bool>,
}

impl Setup {
    /// Checks a host, without changing it.
    pub async fn check(address: &SshAddress) -> Result<Self, CliError> {
        let host = Host::inspect(address).await?;
        let checked = host.facts.check_for_setup();
        checked.map_err(|reason| host.blame(reason.with_hint()))?;
        Ok(Self {
            host,
            undo: RefCell::default(),
            may_have_joined: Cell::new(false),
        })
    }

    /// Prints the steps, for a dry run.
    pub fn describe(&self) {
        for step in steps::plan(&self.host.facts) {
            output::would(format!("{} on {}", step.description, self.host.address()));
        }
    }

    /// Installs and starts what is missing. Returns what the node says about its cluster.
    pub async fn install(
        &self,
        context: &Context,
        programs: &Programs,
    ) -> Result<ClusterInfo, CliError> {
        for step in steps::plan(&self.host.facts) {
            let description = step.description;
            if !context.is_quiet() {
                output::note(format!("{}: {description}", self.host.address()));
            }
            self.undo.borrow_mut().extend(step.undo.into_iter().rev());
            let done = self.perform(&step.action, programs).await;
            done.map_err(|error| {
                self.host
                    .blame(error.context(format!("cannot {description}")))
            })?;
        }
        let info = self.host.client(context).get("/x/cluster").await;
        info.map_err(|error| self.host.blame(error))
    }

    /// Sends the request that puts the node in a cluster. The setup can still be undone only if the
    /// node has refused.
    pub async fn commit_with<T>(
        &self,
        request: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, CliError> {
        let undo = self.undo.take();
        self.may_have_joined.set(true);
        match request.await {
            Ok(response) => Ok(response),
            Err(error @ ApiError::Refused { .. }) => {
                self.undo.replace(undo);
                Err(self.host.blame(error))
            }
            Err(error) => Err(self.host.blame(error).hint(
                "The node is installed, and may be in the cluster. Run this command again to finish.",
            )),
        }
    }

    /// Keeps the setup of a node that is in the cluster already.
    pub fn commit(&self) {
        self.undo.borrow_mut().clear();
    }

    pub fn warn_about_boot(&self) {
        if !steps::starts_at_boot(&self.host.facts) {
            output::note(format!(
                "warning: {}: no systemd service starts the node at boot. Have the host's service manager run `wharfie agent`.",
                self.host.address()
            ));
        }
    }

    async fn perform(&self, action: &Action, programs: &Programs) -> Result<(), CliError> {
        let shell = &self.host.shell;
        match action {
            Action::Copy(command) => {
                self.host.stage(programs).await?;
                shell.run_in_turn(command).await?;
            }
            Action::Run(command) => {
                shell.run_in_turn(command).await?;
            }
            Action::RunAndLogOut(command) => {
                shell.run_in_turn(command).await?;
                shell.log_out().await;
            }
        }
        Ok(())
    }

    /// Restores the host, or prints the commands that remain to be run. It stops at the first
    /// failure, because the later commands remove what the earlier ones need.
    async fn undo(&self, context: &Context) {
        let mut commands = self.undo.take();
        if commands.is_empty() {
            return;
        }
        let (shell, address) = (&self.host.shell, self.host.address());
        let mut attempt = 1;
        while let Some(command) = commands.last() {
            match shell.run_in_turn(command).await {
                Ok(()) => {
                    commands.pop();
                    attempt = 1;
                }
                Err(_) if attempt < UNDO_ATTEMPTS => {
                    output::note(format!("{address}: trying again to undo the changes"));
                    attempt += 1;
                }
                Err(error) => {
                    commands.reverse();
                    let error = error.context(format!("cannot undo the changes to {address}"));
                    let hint = format!("Run as root on that host:\n  {}", commands.join("\n  "));
                    error.hint(hint).report(context.error_color());
                    return;
                }
            }
        }
        // The shared login may have a group that is gone.
        shell.log_out().await;
        output::note(format!("{address}: all changes were undone"));
    }
}

/// Runs `work`. If it fails or is interrupted, restores the hosts that are not committed.
pub async fn undo_on_failure<T>(
    context: &Context,
    setups: &[Setup],
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let signals = [&mut interrupt, &mut hangup, &mut terminate].map(|it| Box::pin(it.recv()));
    let outcome = tokio::select! {
        // Ctrl-C also makes ssh fail.
        biased;
        _ = select_all(signals) => {
            for setup in setups.iter().filter(|setup| setup.may_have_joined.get()) {
                let address = setup.host.address();
                output::note(format!("{address} may be in the cluster. Run this command again to finish."));
            }
            Err(CliError::silent(INTERRUPTED))
        }
        outcome = work => outcome,
    };
    if outcome.is_err() {
        join_all(setups.iter().map(|setup| setup.undo(context))).await;
    }
    outcome
}
