//! Names the containers that a command has stopped, and that had to be killed or whose `pre_stop` hook failed.
//!
//! A command says what it is about to stop. The report follows when the command ends, however it ends.

use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use scheduler::status::StackStatus;
use wharfie_api_types::x::container::UncleanStops;
use wharfie_client::{ApiError, Client};
use wharfie_model::unclean_stop::{StopProblem, UncleanStop};
use wharfie_output as output;

use crate::error::{CliError, CommandResult};

const PATH: &str = "/x/unclean-stops";

/// The node responds from memory. A command that was interrupted must not wait for one that hangs.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The containers that a command may stop.
#[derive(Debug)]
pub enum Stopped {
    Stack(String),
    /// By name, ID or ID prefix.
    Containers(Vec<String>),
    Any,
}

/// What a failed `pre_stop` hook means for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedHook {
    /// Stopping is the command's purpose, so it fails, as in Docker Compose.
    Fails,
    /// The command has still updated, moved or copied what it should.
    Warns,
}

/// Watches the stops of one command. Its first call decides which ones.
#[derive(Default)]
pub struct StopReport(OnceLock<Watch>);

struct Watch {
    client: Client,
    stopped: Stopped,
    failed_hook: FailedHook,
    /// The revision up to which everything has been printed.
    since: AtomicU64,
}

impl StopReport {
    /// Watches a stack, from its status before the command.
    pub fn watch_stack(&self, client: &Client, before: &StackStatus, hook: FailedHook) {
        let stack = Stopped::Stack(before.name.clone());
        self.begin(client, before.revision, stack, hook);
    }

    /// Watches containers from now on.
    pub async fn watch(
        &self,
        client: &Client,
        stopped: Stopped,
        hook: FailedHook,
    ) -> Result<(), ApiError> {
        if let Some(now) = client.get_optional::<UncleanStops>(PATH).await? {
            self.begin(client, now.revision, stopped, hook);
        }
        Ok(())
    }

    fn begin(&self, client: &Client, revision: u64, stopped: Stopped, failed_hook: FailedHook) {
        if !client.is_dry_run() {
            self.0.get_or_init(|| Watch {
                client: client.clone(),
                stopped,
                failed_hook,
                since: revision.into(),
            });
        }
    }

    /// Prints the stops so far, for a command that goes on running.
    pub async fn print(&self) -> Result<(), CliError> {
        if let Some(watch) = self.0.get() {
            warn(&watch.new_stops().await?);
        }
        Ok(())
    }

    /// Prints the remaining stops, and returns the final result of the command.
    pub async fn finish(&self, result: CommandResult) -> CommandResult {
        let Some(watch) = self.0.get() else {
            return result;
        };
        let has_succeeded = matches!(result, Ok(code) if code == ExitCode::SUCCESS);
        let stops = match watch.new_stops().await {
            Ok(stops) => stops,
            Err(_) if result.is_err() => return result,
            Err(error) => return Err(error.context("cannot check how the containers have stopped")),
        };
        let (errors, warnings): (Vec<_>, Vec<_>) = stops.into_iter().partition(|stop| {
            has_succeeded
                && watch.failed_hook == FailedHook::Fails
                && matches!(stop.problem, StopProblem::HookFailed { .. })
        });
        warn(&warnings);
        if errors.is_empty() {
            return result;
        }
        let lines = Vec::from_iter(errors.iter().map(ToString::to_string));
        Err(CliError::new(lines.join("\n")))
    }
}

impl Watch {
    async fn new_stops(&self) -> Result<Vec<UncleanStop>, CliError> {
        let path = format!("{PATH}?since={}", self.since.load(Ordering::Relaxed));
        let asking = tokio::time::timeout(TIMEOUT, self.client.get_optional(&path));
        let response = (asking.await).map_err(|_| CliError::new("the node does not respond"))??;
        // Docker Engine keeps no record.
        let Some(UncleanStops { revision, stops }) = response else {
            return Ok(Vec::new());
        };
        let printed = self.since.fetch_max(revision, Ordering::Relaxed);
        let is_new = |stop: &UncleanStop| stop.revision > printed && self.stopped.includes(stop);
        Ok(stops.into_iter().filter(is_new).collect())
    }
}

impl Stopped {
    fn includes(&self, stop: &UncleanStop) -> bool {
        match self {
            Self::Stack(name) => stop.stack.as_ref() == Some(name),
            Self::Containers(names) => names.iter().any(|name| {
                name.trim_start_matches('/') == stop.name
                    || stop.container.as_str().starts_with(name)
            }),
            Self::Any => true,
        }
    }
}

fn warn(stops: &[UncleanStop]) {
    for stop in stops {
        output::note(format!("warning: {stop}"));
    }
    if (stops.iter()).any(|stop| matches!(stop.problem, StopProblem::Killed { .. })) {
        output::note(
            "hint: A killed program loses the data that it has not saved. Increase its `stop_grace_period`, or set `init: true` if it ignores the stop signal.",
        );
    }
}
