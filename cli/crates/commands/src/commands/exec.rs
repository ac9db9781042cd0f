//! `exec`: runs a command in a running container.

use std::collections::BTreeMap;
use std::io;
use std::process::ExitCode;

use hyper::{Method, StatusCode};
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::config::CommandLine;
use wharfie_api_types::docker::exec::{ExecCreate, ExecInspect, ExecStart};
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::Client;
use wharfie_model::notation::variable;
use wharfie_output as output;
use wharfie_output::terminal;

use super::CommandResult;
use crate::args::NameAndCommand;
use crate::docker;
use crate::error::CliError;
use crate::exec_session;
use crate::exec_session::{DetachKeys, SessionEnd, StdinMode, TtyMode, exec_error, exit_code};
use crate::project::Context;

/// Execute a command in a running container
#[derive(Debug, clap::Args)]
#[command(override_usage = "wharfie exec [OPTIONS] SERVICE COMMAND [ARG...]")]
pub(crate) struct Args {
    /// Detached mode: Run command in the background
    #[arg(short, long)]
    detach: bool,
    /// Set environment variables; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    /// Disable pseudo-TTY allocation
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
    /// Run the command as this user
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory for the command
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Override the key sequence for detaching from the command [default: none]
    #[arg(
        long,
        value_name = "KEYS",
        default_value = "",
        hide_default_value = true
    )]
    detach_keys: DetachKeys,
    /// Give extended privileges to the process
    #[arg(long)]
    privileged: bool,
    /// Keep STDIN open even if not attached
    #[arg(short, long, hide = true, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    interactive: bool,
    /// Allocate a pseudo-TTY if there is a terminal
    #[arg(short, long, hide = true, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    tty: bool,
    #[command(flatten)]
    target: NameAndCommand<1>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        let container =
            docker::running_container(&client, &project, &self.target.name, self.index).await?;
        let tty = if self.detach {
            TtyMode::None
        } else {
            exec_session::tty_mode(self.no_tty || !self.tty)
        };
        // Use the name, because the container may be in the middle of being replaced.
        let path = format!("/containers/{}/exec", container.name());
        let created: IdResponse = match client
            .send_json(
                Method::POST,
                &path,
                &self.create(tty, self.variables(context)?),
            )
            .await
        {
            Err(error) if container.is_paused() => return Err(error.into()),
            Err(error) if error.status() == Some(StatusCode::CONFLICT.as_u16()) => {
                // A backup may have paused a container that is listed as running.
                let path = format!("/containers/{}/json", container.name());
                let details = client.get_optional::<ContainerInspect>(&path).await?;
                if details.is_some_and(|details| details.state.running) {
                    return Err(exec_error(error));
                }
                let service = &self.target.name;
                return Err(CliError::new(format!(
                    "service \"{service}\" is not running"
                )));
            }
            created => created.map_err(exec_error)?,
        };
        if self.detach {
            return start_detached(&client, &created).await;
        }
        let stdin = if self.interactive {
            StdinMode::Forwarded(self.detach_keys)
        } else {
            StdinMode::Closed
        };
        start(&client, &created, tty, stdin).await
    }

    /// Returns the variables from `--env`. The project is loaded only if one of them has no value.
    fn variables(&self, context: &Context) -> Result<Vec<String>, CliError> {
        let environment = if self.env.iter().all(|text| text.contains('=')) {
            BTreeMap::new()
        } else {
            context.project_environment()?
        };
        let lookup = |name: &str| environment.get(name).cloned();
        Ok(variable::resolve_all(&self.env, &lookup)?)
    }

    fn create(&self, tty: TtyMode, env: Vec<String>) -> ExecCreate {
        let has_tty = tty == TtyMode::Interactive;
        let size = terminal::size(io::stdout()).filter(|_| has_tty);
        ExecCreate {
            attach_stdin: !self.detach && self.interactive,
            attach_stdout: !self.detach,
            attach_stderr: !self.detach,
            tty: has_tty,
            privileged: self.privileged,
            user: self.user.clone().unwrap_or_default(),
            working_dir: self.workdir.clone().unwrap_or_default(),
            env,
            cmd: CommandLine(self.target.command.clone()),
            console_size: size.map(|size| (size.rows, size.columns)),
            detach_keys: self.detach_keys.to_string(),
            // A client with detach keys may leave the command running.
            hang_up_on_disconnect: self.detach_keys == DetachKeys::default(),
        }
    }
}

/// Starts a created command, and returns its exit code, or zero if the user detaches.
pub(super) async fn start(
    client: &Client,
    created: &IdResponse,
    tty: TtyMode,
    stdin: StdinMode,
) -> CommandResult {
    let path = format!("/exec/{}", created.id);
    let start = ExecStart {
        detach: false,
        tty: tty != TtyMode::None,
        console_size: None,
    };
    let connection = client
        .attach(&format!("{path}/start"), &start)
        .await
        .map_err(exec_error)?;
    let resize = format!("{path}/resize");
    let ended = tokio::select! {
        ended = exec_session::run(client, connection, tty, stdin, &resize) => ended?,
        // Return instead of being killed by the signal, so that the terminal leaves raw mode.
        code = exec_session::termination_signal() => return Err(CliError::silent(code)),
    };
    if ended == SessionEnd::Detached {
        output::note("read escape sequence");
        return Ok(ExitCode::SUCCESS);
    }
    let state: ExecInspect = client.get(&format!("{path}/json")).await?;
    Ok(exit_code(state.exit_code.unwrap_or(1)))
}

/// Starts a created command without waiting for it to exit.
pub(super) async fn start_detached(client: &Client, created: &IdResponse) -> CommandResult {
    let path = format!("/exec/{}/start", created.id);
    let start = ExecStart {
        detach: true,
        tty: false,
        console_size: None,
    };
    client
        .send(Method::POST, &path, &start)
        .await
        .map_err(exec_error)?;
    Ok(ExitCode::SUCCESS)
}
