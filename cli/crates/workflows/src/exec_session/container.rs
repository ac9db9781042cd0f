//! Sessions with the main process of a container.
//!
//! ```text
//! start:  attach ─► wait ─► start ─► session ─► exit code
//! join:   wait ─► attach ─► session ─► exit code
//! ```

use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::docker::container::WaitResponse;
use wharfie_client::{Attached, Client, JsonLines, escape, url};
use wharfie_output as output;

use super::{DetachKeys, SessionEnd, StdinMode, TtyMode, exec_error, exit_code};
use super::{forward_signals, redraw, termination_signal};
use crate::error::{CliError, CommandResult};

/// The streams, terminal and signals between this process and the main process of a container.
pub struct ContainerSession<'a> {
    pub client: &'a Client,
    /// Name or id.
    pub container: &'a str,
    pub tty: TtyMode,
    pub stdin: StdinMode,
    pub outputs: AttachedOutputs,
    pub signals: SignalTarget,
}

/// Which of the process's output streams are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttachedOutputs {
    pub stdout: bool,
    pub stderr: bool,
}

impl AttachedOutputs {
    pub const ALL: Self = Self {
        stdout: true,
        stderr: true,
    };
}

/// The target of signals that this process receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalTarget {
    Container,
    /// This process exits, and the container keeps running.
    Client,
}

impl SignalTarget {
    /// Converts the value of `--sig-proxy`.
    pub fn of_flag(sig_proxy: bool) -> Self {
        if sig_proxy {
            Self::Container
        } else {
            Self::Client
        }
    }

    /// Handles the signals that arrive before the session ends.
    async fn receive_during(
        self,
        client: &Client,
        container: &str,
        session: impl Future<Output = CommandResult>,
    ) -> CommandResult {
        match self {
            Self::Container => tokio::select! {
                code = session => code,
                failure = forward_signals(client, container) => Err(failure),
            },
            Self::Client => tokio::select! {
                code = session => code,
                code = termination_signal() => Err(CliError::silent(code)),
            },
        }
    }
}

/// What happens to a container after it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterExit {
    Kept,
    Removed,
}

impl AfterExit {
    /// Converts the value of `--rm`.
    pub fn of_flag(rm: bool) -> Self {
        if rm { Self::Removed } else { Self::Kept }
    }
}

impl ContainerSession<'_> {
    /// Starts the container, and returns its exit code, or zero if the user detaches.
    pub async fn start(self, after_exit: AfterExit) -> CommandResult {
        let (client, container, signals) = (self.client, self.container, self.signals);
        let session = async {
            let connection = self.attach().await?;
            let condition = match after_exit {
                AfterExit::Kept => "next-exit",
                AfterExit::Removed => "removed",
            };
            // Begin waiting before the start, or the exit of a short-lived program would be missed.
            let exit = self.wait(&[("condition", condition)]).await?;
            client
                .call(Method::POST, &self.path("/start"))
                .await
                .map_err(exec_error)?;
            let code = self.run(connection, exit).await?;
            Ok(code.unwrap_or(ExitCode::SUCCESS))
        };
        signals.receive_during(client, container, session).await
    }

    /// Attaches to a running container, and returns its exit code, or zero if the user detaches.
    pub async fn join(self) -> CommandResult {
        let (client, container, signals) = (self.client, self.container, self.signals);
        let session = async {
            // Begin waiting before attaching. A wait that begins after the exit would wait for the
            // next exit.
            let exit = self.wait(&[]).await?;
            let connection = self.attach().await?;
            if self.tty == TtyMode::Interactive {
                redraw(client, &self.path("/resize")).await;
            }
            if let Some(code) = self.run(connection, exit).await? {
                return Ok(code);
            }
            output::note("read escape sequence");
            Ok(ExitCode::SUCCESS)
        };
        signals.receive_during(client, container, session).await
    }

    fn path(&self, below: &str) -> String {
        format!("/containers/{}{below}", escape(self.container))
    }

    async fn attach(&self) -> Result<Attached, CliError> {
        let flag = |is_set: bool| if is_set { "1" } else { "0" };
        // The node also scans for the detach keys. If none were sent, it would detach on its
        // default keys.
        let keys = match &self.stdin {
            StdinMode::Forwarded(keys) => keys.clone(),
            StdinMode::Closed => DetachKeys::default(),
        };
        let query = [
            ("stream", "1"),
            ("stdin", flag(self.stdin != StdinMode::Closed)),
            ("stdout", flag(self.outputs.stdout)),
            ("stderr", flag(self.outputs.stderr)),
            ("detachKeys", &keys.to_string()),
        ];
        let path = url(&self.path("/attach"), &query);
        Ok(self.client.attach(&path, &serde_json::Value::Null).await?)
    }

    async fn wait(&self, query: &[(&str, &str)]) -> Result<JsonLines<WaitResponse>, CliError> {
        let path = url(&self.path("/wait"), query);
        Ok(self.client.post_lines(&path, &[], None).await?)
    }

    /// Returns the exit code, or `None` if the user detaches.
    async fn run(
        self,
        connection: Attached,
        exit: JsonLines<WaitResponse>,
    ) -> Result<Option<ExitCode>, CliError> {
        let resize = self.path("/resize");
        let ended = super::run(self.client, connection, self.tty, self.stdin, &resize).await?;
        if ended == SessionEnd::Detached {
            return Ok(None);
        }
        let code = crate::docker::awaited_exit_code(exit).await?;
        Ok(Some(exit_code(i32::try_from(code).unwrap_or(1))))
    }
}
