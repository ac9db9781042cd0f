//! `container run`: creates a container, starts it, and attaches to it.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use hyper::Method;
use wharfie_output as output;
use wharfie_output::terminal;

use super::create::CreateOptions;
use crate::error::{CliError, CommandResult};
use crate::exec_session::{
    AfterExit, AttachedOutputs, ContainerSession, DetachKeys, SignalTarget, StdinMode, TtyMode,
    exec_error,
};
use crate::project::Context;

/// Create and run a new container from an image
#[derive(Debug, clap::Args)]
#[command(
    disable_help_flag = true,
    override_usage = "wharfie container run [OPTIONS] IMAGE [COMMAND] [ARG...]"
)]
pub(super) struct Args {
    /// Run container in background and print container ID
    #[arg(short, long)]
    detach: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    detach_keys: DetachKeys,
    /// Proxy received signals to the process
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    sig_proxy: bool,
    #[command(flatten)]
    create: CreateOptions,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let mut body = self.create.request(context)?;
        let config = &mut body.config;
        if self.detach {
            if self.create.container.names_streams() {
                return Err(CliError::new(
                    "conflicting options: cannot specify both --attach and --detach",
                ));
            }
            config.attach_stdin = false;
            config.attach_stdout = false;
            config.attach_stderr = false;
            config.stdin_once = false;
        }
        check_terminal(config.attach_stdin, config.tty)?;
        let (stdin, outputs) = (
            config.attach_stdin,
            AttachedOutputs {
                stdout: config.attach_stdout,
                stderr: config.attach_stderr,
            },
        );
        if let Some(size) = terminal::size(io::stdout()).filter(|_| config.tty) {
            body.host_config.console_size = (size.rows, size.columns);
        }
        let client = context.node().await?;
        let id = self.create.create(context, &client, &body).await?;
        if self.detach {
            let path = format!("/containers/{id}/start");
            output::line(&id);
            let started = client.call(Method::POST, &path).await;
            return started.map(|()| ExitCode::SUCCESS).map_err(exec_error);
        }
        let session = ContainerSession {
            client: &client,
            container: &id,
            tty: if body.config.tty {
                TtyMode::Interactive
            } else {
                TtyMode::None
            },
            stdin: if stdin {
                StdinMode::Forwarded(self.detach_keys)
            } else {
                StdinMode::Closed
            },
            outputs,
            signals: SignalTarget::of_flag(self.sig_proxy),
        };
        session
            .start(AfterExit::of_flag(body.host_config.auto_remove))
            .await
    }
}

/// Fails if a container's TTY would be attached to an input that is not a terminal.
pub(super) fn check_terminal(attaches_stdin: bool, has_tty: bool) -> Result<(), CliError> {
    if !attaches_stdin || !has_tty || io::stdin().is_terminal() {
        return Ok(());
    }
    Err(CliError::new("the input device is not a TTY")
        .hint("Omit `-t`, because standard input is not a terminal."))
}
