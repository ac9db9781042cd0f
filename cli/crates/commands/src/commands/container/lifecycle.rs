//! Commands that change the state of existing containers.
//!
//! Each takes names or IDs, prints the containers it changed in argument order, and reports errors
//! at the end.

use std::process::ExitCode;

use futures::StreamExt as _;
use hyper::Method;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::{ApiError, Client, escape, url};
use wharfie_output as output;

use crate::commands::resource::success_unless;
use crate::consent::Consent;
use crate::error::{CliError, CommandResult};
use crate::exec_session::{
    AfterExit, AttachedOutputs, ContainerSession, DetachKeys, SignalTarget, StdinMode, TtyMode,
};
use crate::project::Context;
use crate::unclean_stops::{FailedHook, Stopped};

use super::run::check_terminal;

/// Maximum number of concurrent requests, as in the Docker CLI.
const MAX_PARALLEL: usize = 50;

/// Start one or more stopped containers
#[derive(Debug, clap::Args)]
pub(super) struct StartArgs {
    /// Attach STDOUT/STDERR and forward signals
    #[arg(short, long)]
    attach: bool,
    /// Attach container's STDIN
    #[arg(short, long)]
    interactive: bool,
    /// Override the key sequence for detaching a container
    #[arg(long, value_name = "KEYS", default_value = "ctrl-p,ctrl-q")]
    detach_keys: DetachKeys,
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Options of `stop` and `restart`.
#[derive(Debug, clap::Args)]
pub(super) struct StopArgs {
    /// Signal to send to the container
    #[arg(short, long)]
    signal: Option<String>,
    /// Seconds to wait before killing the container
    #[arg(
        short,
        long,
        alias = "time",
        value_name = "SECONDS",
        allow_negative_numbers = true
    )]
    timeout: Option<i64>,
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Kill one or more running containers
#[derive(Debug, clap::Args)]
pub(super) struct KillArgs {
    /// Signal to send to the container
    #[arg(short, long, default_value = "SIGKILL")]
    signal: String,
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Remove one or more containers
#[derive(Debug, clap::Args)]
pub(super) struct RmArgs {
    /// Force the removal of a running container (uses SIGKILL)
    #[arg(short, long)]
    force: bool,
    /// Remove anonymous volumes associated with the container
    #[arg(short, long)]
    volumes: bool,
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

/// Container arguments for a command that has no options.
#[derive(Debug, clap::Args)]
pub(super) struct Containers {
    #[arg(required = true, value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl StartArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        if !self.attach && !self.interactive {
            return post_each(&client, &self.containers, "start", &[]).await;
        }
        let [container] = self.containers.as_slice() else {
            return Err(CliError::new(
                "you cannot start and attach multiple containers at once",
            ));
        };
        let path = path(container, "/json");
        let ContainerInspect {
            id,
            config,
            host_config,
            ..
        } = client.get(&path).await?;
        let stdin = if self.interactive && config.open_stdin {
            StdinMode::Forwarded(self.detach_keys)
        } else {
            StdinMode::Closed
        };
        check_terminal(stdin != StdinMode::Closed, config.tty)?;
        let (tty, signals) = if config.tty {
            (TtyMode::Interactive, SignalTarget::Client)
        } else {
            (TtyMode::None, SignalTarget::Container)
        };
        let session = ContainerSession {
            client: &client,
            container: &id,
            tty,
            stdin,
            outputs: AttachedOutputs::ALL,
            signals,
        };
        let ended = session
            .start(AfterExit::of_flag(host_config.auto_remove))
            .await;
        // As in Docker, exit codes 125 to 127 are reserved for `run`.
        ended.map_err(|error| error.unless_silent(1))
    }
}

impl StopArgs {
    /// Runs `action`, which is `stop` or `restart`.
    pub(super) async fn run(self, context: &Context, action: &str) -> CommandResult {
        let timeout = self.timeout.map(|seconds| seconds.to_string());
        let signal = self.signal.iter().map(|signal| ("signal", signal.as_str()));
        let seconds = timeout.iter().map(|seconds| ("t", seconds.as_str()));
        let query: Vec<_> = signal.chain(seconds).collect();
        let client = context.client().await?;
        let stopped = Stopped::Containers(self.containers.clone());
        (context.stops)
            .watch(&client, stopped, FailedHook::Fails)
            .await?;
        post_each(&client, &self.containers, action, &query).await
    }
}

impl KillArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let query = [("signal", self.signal.as_str())];
        post_each(&context.client().await?, &self.containers, "kill", &query).await
    }
}

impl RmArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        if self.volumes {
            let data = format!("the anonymous volumes of {}", self.containers.join(", "));
            Consent::of(self.force, "--force").require_for_deleting(context, &data)?;
        }
        let flag = |is_set: bool| if is_set { "1" } else { "0" };
        let query = [("force", flag(self.force)), ("v", flag(self.volumes))];
        let remove = async |container: &str| {
            let path = url(&path(container, ""), &query);
            match client.call(Method::DELETE, &path).await {
                // The container is already gone, which satisfies `-f`.
                Err(error) if self.force && error.status() == Some(404) => {
                    output::note(format!("warning: {error}"));
                    Ok(Outcome::Unchanged)
                }
                removed => removed.map(|()| Outcome::Changed),
            }
        };
        for_each(&self.containers, remove).await
    }
}

impl Containers {
    /// Runs `action`, which is `pause` or `unpause`.
    pub(super) async fn run(self, context: &Context, action: &str) -> CommandResult {
        post_each(&context.client().await?, &self.containers, action, &[]).await
    }

    /// Blocks until the containers stop, and prints their exit codes.
    pub(super) async fn wait(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let wait = async |container: &str| {
            let path = path(container, "/wait");
            crate::docker::awaited_exit_code(client.post_lines(&path, &[], None).await?).await
        };
        let mut errors = Vec::new();
        let waits = self.containers.iter().map(|container| wait(container));
        let mut codes = futures::stream::iter(waits).buffered(MAX_PARALLEL);
        while let Some(response) = codes.next().await {
            match response {
                Ok(code) => output::line(code.to_string()),
                Err(error) => errors.push(error.to_string()),
            }
        }
        success_unless(&errors)
    }
}

/// Renames a container.
pub(super) async fn rename(context: &Context, container: &str, name: &str) -> CommandResult {
    let path = url(&path(container, "/rename"), &[("name", name)]);
    context.client().await?.call(Method::POST, &path).await?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn path(container: &str, below: &str) -> String {
    format!("/containers/{}{below}", escape(container))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Changed,
    Unchanged,
}

async fn post_each(
    client: &Client,
    containers: &[String],
    action: &str,
    query: &[(&str, &str)],
) -> CommandResult {
    let post = async |container: &str| {
        let path = url(&path(container, &format!("/{action}")), query);
        client.call(Method::POST, &path).await?;
        Ok(Outcome::Changed)
    };
    for_each(containers, post).await
}

/// Applies `change` to all containers concurrently.
pub(super) async fn for_each(
    containers: &[String],
    change: impl AsyncFn(&str) -> Result<Outcome, ApiError>,
) -> CommandResult {
    let changes = containers.iter().map(|container| change(container));
    let mut outcomes = futures::stream::iter(changes).buffered(MAX_PARALLEL);
    let mut errors = Vec::new();
    for container in containers {
        match outcomes.next().await {
            Some(Ok(Outcome::Changed)) => output::line(container),
            Some(Ok(Outcome::Unchanged)) | None => {}
            Some(Err(error)) => errors.extend(error.failure()),
        }
    }
    success_unless(&errors)
}
