//! `job`: lists, starts and follows the runs of scheduled services.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use hyper::Method;
use scheduler::status::{ContainerStatus, ServiceStatus, StackStatus};
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::job::{JobRequested, JobSummary};
use wharfie_client::{Client, escape};
use wharfie_model::id::ContainerId;
use wharfie_model::schedule::{JobOutcome, JobResult, JobRun, JobState};
use wharfie_model::sorted_json;
use wharfie_model::time::Timestamp;
use wharfie_output as output;
use wharfie_output::template::RowFormat;

use super::CommandResult;
use crate::converge::{self, stack_path};
use crate::docker::container_label;
use crate::error::{CliError, INTERRUPTED};
use crate::log::{
    Backlogs, LogEvent, LogFollower, LogPrinter, LogQuery, LogStyle, Prefix, Timestamps,
    UnfinishedLine,
};
use crate::project::Context;

/// Delay before reopening a broken watch.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

const TITLES: [(&str, &str); 2] = [("LastRun", "LAST RUN"), ("NextRun", "NEXT RUN")];
const FIELDS: [&str; 5] = ["Service", "Schedule", "LastRun", "Outcome", "NextRun"];
const ALL_FIELDS: [&str; 6] = [
    "Project", "Service", "Schedule", "LastRun", "Outcome", "NextRun",
];

/// List and start runs of scheduled services
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List scheduled services with their last and next runs
    Ls(ListArgs),
    /// Run a service now, print its output, and exit with its exit code
    Run(RunArgs),
    /// View output from the last run of a service
    Logs(LogsArgs),
}

#[derive(Debug, clap::Args)]
struct ListArgs {
    /// Show the services of all projects
    #[arg(short, long)]
    all: bool,
    /// Only display names
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Service}}` or `table {{.Service}}\t{{.NextRun}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
}

#[derive(Debug, clap::Args)]
struct RunArgs {
    /// Do not wait for the run to finish
    #[arg(short, long)]
    detach: bool,
    service: String,
}

#[derive(Debug, clap::Args)]
struct LogsArgs {
    /// Follow log output until the run ends
    #[arg(short, long)]
    follow: bool,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    service: String,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Ls(args) => args.run(context).await,
            Command::Run(args) => args.run(context).await,
            Command::Logs(args) => args.run(context).await,
        }
    }
}

impl ListArgs {
    async fn run(self, context: &Context) -> CommandResult {
        let project = if self.all {
            None
        } else {
            Some(context.project_names()?.name)
        };
        let mut jobs: Vec<JobSummary> = match context.existing_node().await? {
            Some(client) => client.get("/x/jobs").await?,
            None => Vec::new(),
        };
        jobs.retain(|job| project.as_ref().is_none_or(|project| *project == job.stack));
        if self.quiet {
            jobs.iter().for_each(|job| output::line(&job.service));
            return Ok(ExitCode::SUCCESS);
        }
        let rows = jobs.iter().map(row).collect();
        let fields = if self.all { &ALL_FIELDS[..] } else { &FIELDS };
        output::result(self.format.list(&TITLES, fields, rows)?);
        Ok(ExitCode::SUCCESS)
    }
}

/// The fields of a job that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct JobFields<'a> {
    project: &'a str,
    service: &'a str,
    schedule: String,
    last_run: String,
    outcome: String,
    next_run: String,
}

fn row(summary: &JobSummary) -> Value {
    let job = &summary.job;
    sorted_json::to_value(&JobFields {
        project: &summary.stack,
        service: &summary.service,
        schedule: job.schedule.to_string(),
        last_run: last_run(job),
        outcome: outcome(job),
        next_run: next_run(job),
    })
}

fn last_run(job: &JobState) -> String {
    let run = job.runs.last();
    run.map_or_else(
        || "-".to_owned(),
        |run| job.schedule.local_time(run.started_at),
    )
}

/// Returns an outcome such as `failed: exit code 1, skipped 2 times since then`.
fn outcome(job: &JobState) -> String {
    let last = job.runs.last().map(|run| run.outcome.as_ref());
    let mut text = match last {
        None => "-".to_owned(),
        Some(None) => "running".to_owned(),
        Some(Some(JobOutcome { result, reason, .. })) => match result {
            JobResult::Completed => "completed".to_owned(),
            JobResult::Failed => format!("failed: {reason}"),
            JobResult::Stopped => "stopped".to_owned(),
        },
    };
    if job.waiting.is_some() {
        text += ", another run is queued";
    }
    match job.skipped {
        0 => {}
        1 => text += ", skipped once since then",
        times => text += &format!(", skipped {times} times since then"),
    }
    text
}

fn next_run(job: &JobState) -> String {
    match job.next_at {
        Some(at) => job.schedule.local_time(at),
        None if job.is_stopped => "stopped".to_owned(),
        None => "never".to_owned(),
    }
}

/// Returns a one-line description for `why`.
pub(super) fn describe(job: &JobState) -> String {
    let (schedule, next) = (&job.schedule, next_run(job));
    let last = match job.runs.last() {
        Some(_) => format!("last run {}: {}", last_run(job), outcome(job)),
        None => "no run yet".to_owned(),
    };
    format!("runs at `{schedule}`, next run {next}, {last}")
}

/// Returns whether the last run failed.
pub(super) fn has_failed(job: &JobState) -> bool {
    let last = job.runs.last().and_then(|run| run.outcome.as_ref());
    last.is_some_and(|outcome| outcome.result == JobResult::Failed)
}

impl RunArgs {
    async fn run(self, context: &Context) -> CommandResult {
        let service = self.service.as_str();
        let project = context.project_names()?;
        project.check(std::slice::from_ref(&self.service), |_| true)?;
        let client = context.client().await?;
        let path = stack_path(&project.name, &format!("/jobs/{}", escape(service)));
        let started = jiff::Timestamp::now();
        let requested: JobRequested = client.call_json(Method::POST, &path).await?;
        if self.detach {
            return Ok(ExitCode::SUCCESS);
        }
        let followed = FollowedRun {
            context,
            project: &project.name,
            service,
            due_at: requested.due_at,
            revision: requested.revision,
            started,
            timestamps: Timestamps::Hidden,
        };
        let EndedRun {
            outcome,
            start_error,
        } = followed.print(&client).await?;
        if outcome.result == JobResult::Completed {
            return Ok(ExitCode::SUCCESS);
        }
        let code = outcome.exit_code.filter(|code| *code != 0);
        let code = code.map(|code| u8::try_from(code).unwrap_or(u8::MAX));
        match (code, start_error) {
            (Some(code), None) => Ok(ExitCode::from(code)),
            // The container's log does not show the reason.
            (code, start_error) => {
                let reason = start_error.unwrap_or(outcome.reason);
                let error = CliError::new(format!("service {service}: {reason}"));
                Err(error.code(code.unwrap_or(1)))
            }
        }
    }
}

impl LogsArgs {
    async fn run(self, context: &Context) -> CommandResult {
        let service = self.service.as_str();
        let project = context.project_names()?;
        project.check(std::slice::from_ref(&self.service), |_| true)?;
        let client = context.client().await?;
        let status = converge::status(&client, &project.name).await?;
        let Some((found, job)) = find(&status, service) else {
            let message = format!("service {service} has no schedule, or is not deployed");
            let hint = format!("`wharfie logs {service}` shows the output of any service.");
            return Err(CliError::new(message).hint(hint));
        };
        let Some(run) = job.runs.last() else {
            let message = format!("service {service} has not run yet");
            let hint = format!("Start a run with `wharfie job run {service}`.");
            return Err(CliError::new(message).hint(hint));
        };
        let timestamps = if self.timestamps {
            Timestamps::Shown
        } else {
            Timestamps::Hidden
        };
        if self.follow {
            let followed = FollowedRun {
                context,
                project: &project.name,
                service,
                due_at: run.due_at,
                revision: status.revision,
                started: jiff::Timestamp::now(),
                timestamps,
            };
            let ended = followed.print(&client).await?;
            print_start_error(service, ended.start_error.as_deref());
            return Ok(ExitCode::SUCCESS);
        }
        let containers = containers(&project.name, found, run).collect();
        let logs = Backlogs::open(&client, &[], containers, &LogQuery::default()).await?;
        let mut printer = LogPrinter::new(style(context, run, timestamps));
        logs.print(&mut printer, UnfinishedLine::Print).await?;
        print_start_error(service, start_error(found, run));
        Ok(ExitCode::SUCCESS)
    }
}

fn find<'a>(stack: &'a StackStatus, service: &str) -> Option<(&'a ServiceStatus, &'a JobState)> {
    let mut services = stack.services.iter();
    let found = services.find(|found| found.name == service)?;
    Some((found, found.job.as_deref()?))
}

/// Returns whether the container belongs to the run itself, rather than to `wharfie run`.
fn is_of_run(run: &JobRun, container: &ContainerStatus) -> bool {
    !container.one_off && run.slots().contains(&container.slot)
}

/// Returns the reason why one of the run's containers failed to start, which is not in its log.
fn start_error<'a>(service: &'a ServiceStatus, run: &JobRun) -> Option<&'a str> {
    let mut containers = service.containers.iter();
    containers.find_map(|container| {
        let error = container.start_error.as_deref();
        error.filter(|_| is_of_run(run, container))
    })
}

fn print_start_error(service: &str, error: Option<&str>) {
    if let Some(error) = error {
        output::note(format!("service {service}: {error}"));
    }
}

/// Returns the containers of a run, with the names that prefix their output.
fn containers(
    project: &str,
    service: &ServiceStatus,
    run: &JobRun,
) -> impl Iterator<Item = (ContainerId, String)> {
    let containers = service.containers.iter();
    containers
        .filter(|container| is_of_run(run, container))
        .map(|container| {
            let label = container_label(project, &container.name);
            (container.id.clone(), label)
        })
}

/// Returns the log style. Lines are prefixed with names only if there are multiple containers.
fn style(context: &Context, run: &JobRun, timestamps: Timestamps) -> LogStyle {
    LogStyle {
        color: context.color(),
        prefix: if run.containers > 1 {
            Prefix::Shown
        } else {
            Prefix::Hidden
        },
        timestamps,
    }
}

/// A run whose output is printed until it ends.
struct FollowedRun<'a> {
    context: &'a Context,
    project: &'a str,
    service: &'a str,
    due_at: Timestamp,
    /// The first state revision that contains the run.
    revision: u64,
    /// The time from which missing output causes a warning.
    started: jiff::Timestamp,
    timestamps: Timestamps,
}

struct EndedRun {
    outcome: JobOutcome,
    /// See [`start_error`].
    start_error: Option<String>,
}

impl FollowedRun<'_> {
    async fn print(&self, client: &Client) -> Result<EndedRun, CliError> {
        let mut follower = LogFollower::new(client.clone(), None, self.started);
        let mut labels: BTreeMap<ContainerId, String> = BTreeMap::new();
        let mut printer = None;
        let mut ended = None;
        let mut statuses = converge::watch(client, self.project).await?;
        loop {
            tokio::select! {
                status = statuses.next() => match status? {
                    Some(status) if status.revision < self.revision => {}
                    Some(status) => if let Some((service, run)) = self.find(&status)? {
                        labels.extend(containers(self.project, service, run));
                        follower.update(&status, |name, container| {
                            name == self.service && is_of_run(run, container)
                        });
                        let style = style(self.context, run, self.timestamps);
                        printer.get_or_insert_with(|| LogPrinter::new(style).keeping_streams());
                        ended = run.outcome.clone().map(|outcome| EndedRun {
                            outcome,
                            start_error: start_error(service, run).map(str::to_owned),
                        });
                    },
                    None => {
                        tokio::time::sleep(RETRY_BACKOFF).await;
                        statuses = converge::watch(client, self.project).await?;
                    }
                },
                Some(event) = follower.next() => {
                    if let (LogEvent::Output { container, lines }, Some(printer)) = (event, &mut printer) {
                        let label = labels.get(&container).map_or("", String::as_str);
                        printer.print(label, &lines);
                    }
                }
                _ = tokio::signal::ctrl_c() => {
                    let service = self.service;
                    output::note(format!("\nThe run continues. To stop it, run `wharfie kill {service}`."));
                    return Err(CliError::silent(INTERRUPTED));
                }
            }
            if labels
                .keys()
                .all(|container| follower.is_drained(container))
                && let Some(ended) = ended.take()
            {
                follower.check_complete()?;
                return Ok(ended);
            }
        }
    }

    /// Returns the run, unless it is still waiting for the previous run.
    fn find<'a>(
        &self,
        status: &'a StackStatus,
    ) -> Result<Option<(&'a ServiceStatus, &'a JobRun)>, CliError> {
        let found = find(status, self.service);
        let run = found.and_then(|(service, job)| {
            let run = job.runs.iter().find(|run| run.due_at == self.due_at);
            Some((service, run?))
        });
        let waiting = found.and_then(|(_, job)| job.waiting);
        if run.is_none() && waiting.is_none_or(|waiting| waiting.due_at != self.due_at) {
            let service = self.service;
            let message = format!("service {service} was stopped, or has run again since");
            return Err(CliError::new(message));
        }
        Ok(run)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use wharfie_model::schedule::{MissedTimes, Overlap, RunCause, Schedule, Times};

    use super::*;

    /// Returns a job that ran 60 seconds after the epoch.
    fn job(result: JobResult) -> JobState {
        let at = Timestamp::from_nanos(60_000_000_000);
        let schedule = Schedule {
            text: "@every 1m".to_owned(),
            times: Times::Every(Duration::from_secs(60)),
            time_zone: "UTC".to_owned(),
            overlap: Overlap::Skip,
            missed: MissedTimes::Run,
        };
        let run = JobRun {
            due_at: at,
            cause: RunCause::Schedule,
            started_at: at,
            first_slot: 1,
            containers: 1,
            outcome: Some(JobOutcome {
                result,
                at,
                exit_code: None,
                reason: "exit code 3".to_owned(),
            }),
        };
        JobState {
            next_at: Some(at.plus(Duration::from_secs(120))),
            skipped: 1,
            runs: vec![run],
            ..JobState::new(Arc::new(schedule))
        }
    }

    #[test]
    fn the_last_run_and_the_next_one_are_described() {
        assert_eq!(
            describe(&job(JobResult::Failed)),
            "runs at `@every 1m`, next run 1970-01-01 00:03:00 UTC, \
             last run 1970-01-01 00:01:00 UTC: failed: exit code 3, skipped once since then"
        );
        let mut stopped = job(JobResult::Completed);
        stopped.stop();
        assert_eq!(outcome(&stopped), "completed, skipped once since then");
        assert_eq!(next_run(&stopped), "stopped");
        stopped.runs.clear();
        assert!(describe(&stopped).ends_with("next run stopped, no run yet"));
    }
}
