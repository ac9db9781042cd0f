//! `attach`: connects the terminal to the main process of a running container.

use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::{Client, escape};

use super::CommandResult;
use crate::docker;
use crate::error::CliError;
use crate::exec_session;
use crate::exec_session::{
    AttachedOutputs, ContainerSession, DetachKeys, SignalTarget, StdinMode, TtyMode,
};
use crate::project::Context;

/// Attach local standard input, output, and error streams to a service's running container
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: AttachOptions,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    service: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct AttachOptions {
    /// Override the key sequence for detaching from a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    detach_keys: DetachKeys,
    /// Do not attach STDIN
    #[arg(long)]
    no_stdin: bool,
    /// Proxy all received signals to the process
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    sig_proxy: bool,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        let container =
            docker::running_container(&client, &project, &self.service, self.index).await?;
        self.options.attach(&client, &container.id).await
    }
}

impl AttachOptions {
    /// Attaches to a container by its name or id, and returns its exit code.
    pub(super) async fn attach(self, client: &Client, container: &str) -> CommandResult {
        let path = format!("/containers/{}/json", escape(container));
        let inspected: ContainerInspect = client.get(&path).await?;
        if let Some(problem) = docker::attach_problem(&inspected.state) {
            return Err(CliError::new(problem));
        }
        let stdin = if inspected.config.open_stdin && !self.no_stdin {
            StdinMode::Forwarded(self.detach_keys)
        } else {
            StdinMode::Closed
        };
        let tty = if !inspected.config.tty {
            TtyMode::None
        } else if exec_session::tty_mode(false) == TtyMode::Interactive {
            TtyMode::Interactive
        } else {
            TtyMode::RemoteOnly
        };
        let session = ContainerSession {
            client,
            container: &inspected.id,
            tty,
            stdin,
            outputs: AttachedOutputs::ALL,
            signals: SignalTarget::of_flag(self.sig_proxy),
        };
        session.join().await
    }
}
