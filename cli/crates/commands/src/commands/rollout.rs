//! `rollout`: shows updates and the history of deployments; pauses, resumes, promotes and aborts updates.

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use scheduler::status::{ServicePhase, ServiceStatus};
use wharfie_api_types::x::stack::{Accepted, DeploymentSummary, ServicesRequest};
use wharfie_model::commit::Commit;
use wharfie_model::deployment::{DeploymentCause, DeploymentOutcome};
use wharfie_output as output;
use wharfie_output::Table;

use super::CommandResult;
use super::resource::ListFormat;
use super::rollback::change_versions;
use crate::converge::{self, stack_path};
use crate::deploy;
use crate::error::CliError;
use crate::project::Context;

/// Show, pause, resume, promote and abort updates
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the progress of service updates
    Status {
        /// Services to show [default: all]
        services: Vec<String>,
    },
    /// List recent deployments with their author, changes, time and outcome
    History {
        /// Format the output
        #[arg(long, value_enum, default_value = "table")]
        format: ListFormat,
    },
    /// Pause updates; containers that already run the new version are kept
    Pause {
        /// Services to pause [default: all services being updated]
        services: Vec<String>,
    },
    /// Resume paused updates
    Resume {
        /// Services to resume [default: all paused services]
        services: Vec<String>,
    },
    /// Promote the canaries to their next share of the requests, or finish the rollout
    Promote {
        /// Services to promote [default: all services with canaries]
        services: Vec<String>,
    },
    /// Abort unfinished updates and revert to the previous version
    Abort {
        /// Services to revert [default: all services with an unfinished update]
        services: Vec<String>,
    },
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Status { services } => status(context, &services).await,
            Command::History { format } => history(context, format).await,
            Command::Pause { services } => change(context, "pause_rollout", services).await,
            Command::Resume { services } => change(context, "resume_rollout", services).await,
            Command::Promote { services } => {
                let request = of_services(services);
                change_versions(context, "promote_rollout", "Promoting", request).await
            }
            Command::Abort { services } => {
                let request = of_services(services);
                change_versions(context, "abort_rollout", "Rolling back", request).await
            }
        }
    }
}

fn of_services(services: Vec<String>) -> ServicesRequest {
    ServicesRequest {
        services,
        ..ServicesRequest::default()
    }
}

async fn change(context: &Context, verb: &str, services: Vec<String>) -> CommandResult {
    let project = context.project_names()?.name;
    let client = context.client().await?;
    let path = stack_path(&project, &format!("/{verb}"));
    let request = of_services(services);
    if context.global.dry_run {
        deploy::plan_action(&client, &project, verb, &request).await?;
    }
    let _: Accepted = deploy::send_request(&client, Method::POST, &path, &request).await?;
    Ok(ExitCode::SUCCESS)
}

async fn status(context: &Context, services: &[String]) -> CommandResult {
    let project = context.project_names()?;
    let client = context.client().await?;
    let status = converge::status(&client, &project.name).await?;
    project.check(services, |name| {
        status.services.iter().any(|service| service.name == name)
    })?;
    let mut table = Table::new(10, &["SERVICE", "STATUS"]);
    for service in &status.services {
        if services.is_empty() || services.contains(&service.name) {
            table.row(vec![service.name.clone(), describe(service)]);
        }
    }
    output::result(table.render());
    Ok(ExitCode::SUCCESS)
}

fn describe(service: &ServiceStatus) -> String {
    match (&service.rollout, service.phase) {
        (Some(rollout), _) => rollout.text.clone(),
        (None, _) if converge::was_stopped_in_update(service) => {
            "stopped during its update: `wharfie start` resumes it".to_owned()
        }
        (None, ServicePhase::Settled) if service.can_roll_back => {
            "not completed: waiting for the new containers to become healthy or finish".to_owned()
        }
        (None, ServicePhase::Settled) => "up to date".to_owned(),
        (None, _) => service.reason.clone(),
    }
}

async fn history(context: &Context, format: ListFormat) -> CommandResult {
    let project = context.project_names()?.name;
    let client = context.client().await?;
    let rows: Vec<DeploymentSummary> = client.get(&stack_path(&project, "/deployments")).await?;
    let is_pending = converge::status(&client, &project)
        .await?
        .has_pending_deployment;
    if is_pending {
        output::note(
            "A deployment is waiting for its images or snapshots. It is listed once it has been applied.",
        );
    }
    if rows.is_empty() && !is_pending {
        let message = format!("no deployments found for project \"{project}\"");
        return Err(CliError::new(message).hint("Start it with `wharfie up -d`."));
    }
    if format == ListFormat::Json {
        for row in &rows {
            output::line(serde_json::to_string(row)?);
        }
        return Ok(ExitCode::SUCCESS);
    }
    output::result(history_table(&rows, Timestamp::now()));
    Ok(ExitCode::SUCCESS)
}

/// Renders the deployment history, newest first.
fn history_table(rows: &[DeploymentSummary], now: Timestamp) -> String {
    let mut table = Table::new(10, &["DEPLOYMENT", "CREATED", "BY", "SERVICES", "OUTCOME"]);
    for row in rows.iter().rev() {
        let at = i64::try_from(row.at.as_nanos() / 1_000_000_000).unwrap_or_default();
        let services = match row.changed.join(", ") {
            changed if changed.is_empty() => "-".to_owned(),
            changed => changed,
        };
        let cause = match row.cause {
            DeploymentCause::Up => String::new(),
            DeploymentCause::RollBack(Some(to)) => format!(", as in deployment {to}"),
            DeploymentCause::RollBack(None) => ", rolled back".to_owned(),
        };
        table.row(vec![
            row.number.to_string(),
            format!("{} ago", output::age(at, now)),
            match &row.commit {
                Some(id) => {
                    let commit = Commit {
                        id: id.clone(),
                        committed_at: None,
                        is_dirty: row.is_dirty,
                    };
                    format!("{} (commit {commit})", row.by)
                }
                None => row.by.clone(),
            },
            format!("{services}{cause}"),
            match &row.outcome {
                DeploymentOutcome::Completed => "completed".to_owned(),
                DeploymentOutcome::InProgress => "in progress".to_owned(),
                DeploymentOutcome::Superseded(by) => format!("superseded by deployment {by}"),
                DeploymentOutcome::Canceled(reason) => format!("canceled: {reason}"),
                DeploymentOutcome::Failed(reason) => format!("failed: {reason}"),
            },
        ]);
    }
    let notes = rows.iter().flat_map(|row| {
        let waits = (row.waits.iter())
            .map(|(service, time)| format!("{:.1} s for {service}", time.as_secs_f64()));
        let waits = Vec::from_iter(waits).join(", ");
        let waits = (!waits.is_empty()).then(|| {
            format!(
                "\nDuring deployment {}, new connections waited up to {waits}.\n",
                row.number
            )
        });
        (row.promotions.iter().chain(&row.restores))
            .map(|note| format!("\nAfter deployment {}, {note}.\n", row.number))
            .chain(waits)
    });
    std::iter::once(table.render()).chain(notes.rev()).collect()
}
