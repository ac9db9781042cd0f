//! `container exec`: runs a command in a running container.

use std::fs;
use std::io;
use std::path::PathBuf;

use hyper::Method;
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::config::CommandLine;
use wharfie_api_types::docker::exec::ExecCreate;
use wharfie_client::escape;
use wharfie_output::terminal;

use super::options::{ClientEnv, variables};
use super::run::check_terminal;
use crate::args::NameAndCommand;
use crate::commands::exec::{start, start_detached};
use crate::error::{CliError, CommandResult};
use crate::exec_session::{DetachKeys, StdinMode, TtyMode};
use crate::project::Context;

/// Execute a command in a running container
#[derive(Debug, clap::Args)]
#[command(override_usage = "wharfie container exec [OPTIONS] CONTAINER COMMAND [ARG...]")]
pub(super) struct Args {
    /// Detached mode: run command in the background
    #[arg(short, long)]
    detach: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    detach_keys: DetachKeys,
    /// Set environment variables; may be repeated
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Read in a file of environment variables; may be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    interactive: bool,
    /// Give extended privileges to the command
    #[arg(long)]
    privileged: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    tty: bool,
    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    #[command(flatten)]
    target: NameAndCommand<1>,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let is_attached = !self.detach;
        let env = ClientEnv {
            directory: &std::env::current_dir()?,
            variable: &|name| std::env::var(name).ok(),
            read: &|path| fs::read_to_string(path),
        };
        let size = terminal::size(io::stdout()).filter(|_| self.tty);
        let create = ExecCreate {
            attach_stdin: is_attached && self.interactive,
            attach_stdout: is_attached,
            attach_stderr: is_attached,
            tty: self.tty,
            privileged: self.privileged,
            user: self.user.unwrap_or_default(),
            working_dir: self.workdir.unwrap_or_default(),
            env: variables(&self.env_file, &self.env, &env).map_err(CliError::new)?,
            cmd: CommandLine(self.target.command),
            console_size: size.map(|size| (size.rows, size.columns)),
            detach_keys: self.detach_keys.to_string(),
            // On a terminal the user may detach, and the command keeps running.
            hang_up_on_disconnect: is_attached && !self.tty,
        };
        let client = context.client().await?;
        let path = format!("/containers/{}/exec", escape(&self.target.name));
        let created: IdResponse = client.send_json(Method::POST, &path, &create).await?;
        if self.detach {
            return start_detached(&client, &created).await;
        }
        check_terminal(create.attach_stdin, create.tty)?;
        let tty = if create.tty {
            TtyMode::Interactive
        } else {
            TtyMode::None
        };
        let stdin = if create.attach_stdin {
            StdinMode::Forwarded(self.detach_keys)
        } else {
            StdinMode::Closed
        };
        start(&client, &created, tty, stdin).await
    }
}
