//! `logs`: prints the output of the stack's current and former containers, merged by time.
//! As in Docker Compose, the containers of `run` are left out.

use std::process::ExitCode;
use std::time::Duration;

use jiff::Timestamp;
use scheduler::status::ContainerStatus;
use wharfie_client::Client;
use wharfie_model::id::ContainerId;
use wharfie_syntax::diagnostic::Color;

use super::CommandResult;
use crate::converge;
use crate::docker::{self, container_label};
use crate::error::{CliError, INTERRUPTED};
use crate::log::{
    self, Backlogs, LogEvent, LogFollower, LogPosition, LogPrinter, LogQuery, LogStyle, Prefix,
    Timestamps, UnfinishedLine,
};
use crate::project::Context;

/// Delay before reopening a broken watch.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Maximum number of former containers' logs to read. Each log needs a connection, and a process
/// may be limited to 1024 open files.
const MAX_FORMER_LOGS: usize = 300;

/// View output from containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Follow log output
    #[arg(short, long)]
    follow: bool,
    /// Number of lines to show from the end of the logs for each container
    #[arg(short = 'n', long, default_value = "all", value_parser = parse_tail)]
    tail: Tail,
    /// Show logs since timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show logs before a timestamp (e.g. 2026-01-02T13:23:37Z) or relative (e.g. 42m for 42 minutes)
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// Produce monochrome output
    #[arg(long)]
    no_color: bool,
    /// Don't print prefix in logs
    #[arg(long)]
    no_log_prefix: bool,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    /// Services to show [default: all]
    services: Vec<String>,
}

/// Number of lines to show from the end, or `None` for all.
pub(super) type Tail = Option<u64>;

pub(super) fn parse_tail(text: &str) -> Result<Tail, String> {
    match text {
        "all" => Ok(None),
        number => number
            .parse()
            .map(Some)
            .map_err(|_| "expected a number or `all`".to_owned()),
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_names()?;
        let now = Timestamp::now();
        let time = |text: &Option<String>| {
            text.as_deref()
                .map(|text| log::parse_time(text, now))
                .transpose()
        };
        let query = LogQuery {
            since: time(&self.since)?,
            until: time(&self.until)?,
            tail: self.tail,
            ..LogQuery::default()
        };
        let Some(client) = context.existing_node().await? else {
            return Ok(ExitCode::SUCCESS);
        };
        let mut containers = docker::list_containers(&client, &project.name).await?;
        let mut former = log::former(&client, &project.name).await?;
        project.check(&self.services, |name| {
            containers
                .iter()
                .any(|container| container.service() == name)
                || former.iter().any(|log| log.container.service == name)
        })?;
        containers.retain(|container| {
            !container.is_one_off() && self.selects(container.service(), container.number())
        });
        former.retain(|log| self.selects(&log.container.service, log.container.slot));
        former.drain(..former.len().saturating_sub(MAX_FORMER_LOGS));
        let is_former = |id: &str| former.iter().any(|log| log.container.id.as_str() == id);
        // A container is in both lists while it is being removed.
        containers.retain(|container| !is_former(&container.id));
        if let Some(index) = self.index
            && let [service] = &self.services[..]
            && containers.is_empty()
            && former.is_empty()
        {
            let title = format!("service \"{service}\" is not running container #{index}");
            return Err(CliError::new(title));
        }
        let mut printer = LogPrinter::new(self.style(context));
        let follows = self.follow && query.until.is_none_or(|until| until > now);
        let named = containers.iter().map(|container| {
            let id = ContainerId::new(container.id.clone());
            (id, docker::log_name(container))
        });
        let named_former = former.iter().map(|log| {
            let name = container_label(&project.name, &log.container.name);
            (log.container.id.clone(), name)
        });
        let named: Vec<_> = named_former.chain(named).collect();
        for (_, name) in &named {
            printer.expect(name);
        }
        let wanted = named.len();
        let logs = Backlogs::open(&client, &former, named, &query).await?;
        if !follows {
            // A replacement without a node has an empty log, which must not hide an unreadable one.
            if logs.opened() < wanted && logs.has_no_lines() {
                let unread = wanted - logs.opened();
                let title = format!(
                    "cannot read {unread} of {wanted} logs of project \"{}\", and the others have no lines to show",
                    project.name
                );
                return Err(CliError::new(title).hint("The warnings above name the containers."));
            }
            logs.print(&mut printer, UnfinishedLine::Print).await?;
            return Ok(ExitCode::SUCCESS);
        }
        let mut positions = logs.print(&mut printer, UnfinishedLine::Leave).await?;
        positions.retain(|(id, _)| !is_former(id.as_str()));
        if self.tail.is_some() {
            for (id, position) in &mut positions {
                *position = position.recounted(&client, id).await?;
            }
        }
        let followed = self.follow(&client, &project.name, printer, positions, now);
        match query.until {
            // The conversion fails for a time that has just passed.
            Some(until) => {
                let left = until.duration_since(now).try_into().unwrap_or_default();
                let followed = tokio::time::timeout(left, followed).await;
                followed.unwrap_or(Ok(ExitCode::SUCCESS))
            }
            None => followed.await,
        }
    }

    fn selects(&self, service: &str, number: u32) -> bool {
        (self.services.is_empty() || self.services.iter().any(|name| name == service))
            && self.index.is_none_or(|index| index == number)
    }

    fn style(&self, context: &Context) -> LogStyle {
        LogStyle {
            color: if self.no_color {
                Color::Plain
            } else {
                context.color()
            },
            prefix: if self.no_log_prefix {
                Prefix::Hidden
            } else {
                Prefix::Shown
            },
            timestamps: if self.timestamps {
                Timestamps::Shown
            } else {
                Timestamps::Hidden
            },
        }
    }

    /// Prints new output until the selected containers have exited, as Docker Compose does.
    async fn follow(
        &self,
        client: &Client,
        project: &str,
        mut printer: LogPrinter,
        positions: Vec<(ContainerId, LogPosition)>,
        now: Timestamp,
    ) -> CommandResult {
        let mut follower = LogFollower::new(client.clone(), Some(now), now);
        for (id, position) in positions {
            follower.printed_until(id, position);
        }
        let mut names = std::collections::BTreeMap::new();
        let mut statuses = converge::watch(client, project).await?;
        let mut is_over = false;
        loop {
            tokio::select! {
                status = statuses.next() => match status? {
                    Some(status) => {
                        let is_selected = |service: &str, container: &ContainerStatus| {
                            !container.one_off && self.selects(service, container.slot)
                        };
                        let containers = || {
                            status.services.iter().flat_map(|service| {
                                let all = service.containers.iter();
                                all.filter(|container| is_selected(&service.name, container))
                            })
                        };
                        names.extend(containers().map(|container| {
                            (container.id.clone(), container_label(project, &container.name))
                        }));
                        follower.update(&status, is_selected);
                        is_over = containers().all(|container| container.state.is_terminal());
                    }
                    None => {
                        tokio::time::sleep(RETRY_BACKOFF).await;
                        statuses = converge::watch(client, project).await?;
                    }
                },
                Some(event) = follower.next() => {
                    if let LogEvent::Output { container, lines } = event {
                        let name = names.get(&container).map_or_else(|| container.short(), String::as_str);
                        printer.print(name, &lines);
                    }
                }
                _ = tokio::signal::ctrl_c() => return Err(CliError::silent(INTERRUPTED)),
            }
            if is_over && names.keys().all(|container| follower.is_drained(container)) {
                follower.check_complete()?;
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
}
