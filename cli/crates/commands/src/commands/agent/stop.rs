//! `agent stop`: stops the daemon, whether or not it runs as a service, and optionally its
//! containers.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use tokio::time::timeout;
use wharfie_client::Endpoint;
use wharfie_output as output;

use super::install;
use super::pre_stop::stop_containers_in_order;
use crate::commands::CommandResult;
use crate::contexts::DEFAULT;
use crate::contexts::selection::Target;
use crate::daemon::{Daemon, DaemonOptions};
use crate::error::CliError;
use crate::project::Context;

/// Grace period for containers that no daemon has stopped. Matches Docker's default.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// Stop the daemon; containers keep running
#[derive(Debug, clap::Args)]
pub(crate) struct Stop {
    /// Also stop all containers on this host, in dependency order; they are restarted according to
    /// their restart policies when the daemon next starts
    #[arg(long)]
    pub(super) containers: bool,
    /// Seconds to wait before killing the containers [default: each container's
    /// `stop_grace_period`]
    #[arg(short, long, value_name = "SECONDS", requires = "containers")]
    timeout: Option<u64>,
}

impl Stop {
    pub(super) async fn run(
        &self,
        context: &Context,
        daemon: &dyn Daemon,
        options: DaemonOptions,
    ) -> CommandResult {
        let sockets = self.sockets(context, &options).await?;
        context.unless_dry_run(if self.containers {
            "stop the daemon and all containers"
        } else {
            "stop the daemon"
        })?;
        let grace = if self.containers {
            self.stop_in_order(&options).await
        } else {
            DEFAULT_GRACE
        };
        for socket in &sockets {
            install::stop_daemon(socket)?;
        }
        if !self.containers {
            output::line("The daemon is stopped. Containers keep running.");
            return Ok(ExitCode::SUCCESS);
        }
        daemon.stop_containers(options, grace).await?;
        output::line(
            "The daemon and its containers are stopped. Images, volumes and state are kept.",
        );
        Ok(ExitCode::SUCCESS)
    }

    /// Asks a running daemon to stop the containers. Returns the grace period for any remaining
    /// containers.
    async fn stop_in_order(&self, options: &DaemonOptions) -> Duration {
        let started = Instant::now();
        let limit = self.timeout.map(Duration::from_secs);
        let stopped = stop_containers_in_order(&options.sockets);
        if let Ok(Err(error)) = timeout(limit.unwrap_or(Duration::MAX), stopped).await {
            output::note(format!(
                "warning: cannot stop the containers in order: {error}"
            ));
        }
        limit.map_or(DEFAULT_GRACE, |limit| {
            limit.saturating_sub(started.elapsed())
        })
    }

    /// Returns the sockets of the daemon to stop: the socket named by `--host` or `WHARFIE_HOST`,
    /// or else the configured sockets.
    async fn sockets(
        &self,
        context: &Context,
        options: &DaemonOptions,
    ) -> Result<Vec<PathBuf>, CliError> {
        if let Some(Target::Context(name)) = context.chosen_target()
            && name != DEFAULT
        {
            return Err(CliError::new(format!(
                "cannot stop the daemon of context `{name}` from here"
            ))
            .hint("Run `wharfie agent stop` on its host, without --context and WHARFIE_CONTEXT."));
        }
        let endpoint = match &context.global.host {
            None => return Ok(options.sockets.clone()),
            Some(Endpoint::Unix(socket)) if options.sockets.contains(socket) => {
                return Ok(options.sockets.clone());
            }
            Some(endpoint) => endpoint,
        };
        let Endpoint::Unix(socket) = endpoint else {
            return Err(
                CliError::new(format!("cannot stop the daemon at {endpoint} from here"))
                    .hint("Run `wharfie agent stop` on its host, without --host and WHARFIE_HOST."),
            );
        };
        if self.containers {
            return Err(CliError::new(format!(
                "cannot stop the containers of the daemon at {endpoint}: its directories are unknown"
            ))
            .hint("Set WHARFIE_DATA_ROOT and WHARFIE_EXEC_ROOT to its directories, and unset WHARFIE_HOST."));
        }
        context.connect(endpoint.clone()).probe().await?;
        Ok(vec![socket.clone()])
    }
}
