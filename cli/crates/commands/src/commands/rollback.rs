//! `rollback`: reverts services to the last fully rolled out version before the current one, or
//! reverts the stack to an earlier deployment.

mod with_data;

use std::process::ExitCode;

use hyper::Method;
use scheduler::plan::Action;
use scheduler::status::{ServicePhase, StackStatus};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::Client;

use super::CommandResult;
use crate::converge::{self, stack_path};
use crate::deploy;
use crate::error::CliError;
use crate::progress::{Intent, StatusDiff};
use crate::project::{Context, ProjectNames};
use crate::unclean_stops::FailedHook;

/// Revert services to their previous version; the Compose file is not changed
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Deployment number to roll back to, as shown by `rollout history` [default: the last
    /// completed deployment]
    #[arg(long, value_name = "DEPLOYMENT")]
    to: Option<u64>,
    /// Also restore the volumes with `snapshot: before-update`; the stack is stopped meanwhile
    #[arg(long, conflicts_with = "services")]
    with_data: bool,
    /// Do not prompt before data is discarded
    #[arg(short, long, requires = "with_data")]
    yes: bool,
    /// Services to revert [default: the whole stack]
    services: Vec<String>,
}

impl Args {
    /// Runs the rollback. The node knows what an earlier deployment contained, so the Compose
    /// files only limit which services may change.
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        if self.with_data {
            return with_data::run(context, self.to, self.yes).await;
        }
        let request = ServicesRequest {
            services: self.services,
            to: self.to,
            ..ServicesRequest::default()
        };
        change_versions(context, "rollback", "Rolling back", request).await
    }
}

/// Sends a request that replaces containers with another version, and waits until the new
/// containers are running.
pub(super) async fn change_versions(
    context: &Context,
    verb: &str,
    title: &'static str,
    request: ServicesRequest,
) -> CommandResult {
    let names = context.project_names()?;
    let project = names.name.clone();
    let client = context.client().await?;
    let before = converge::status(&client, &project).await?;
    context
        .stops
        .watch_stack(&client, &before, FailedHook::Warns);
    if verb == "rollback" && request.services.is_empty() {
        check_orphans(&client, &names, &before, &request).await?;
    }
    if context.global.dry_run {
        crate::plan::print(&deploy::plan_action(&client, &project, verb, &request).await?);
        return Ok(ExitCode::SUCCESS);
    }
    let path = stack_path(&project, &format!("/{verb}"));
    let accepted = deploy::send_request(&client, Method::POST, &path, &request).await?;
    let (revision, services) = (accepted.revision, &request.services);
    let ignores_old_failures = verb == "rollback" && services.is_empty();
    wait_for_versions(
        context,
        &client,
        title,
        &before,
        revision,
        services,
        ignores_old_failures,
    )
    .await
}

/// Waits until these services, or all, run the versions that they have in this revision.
async fn wait_for_versions(
    context: &Context,
    client: &Client,
    title: &'static str,
    before: &StackStatus,
    revision: u64,
    services: &[String],
    ignores_old_failures: bool,
) -> CommandResult {
    let mut status_diff = StatusDiff::new(before, Intent::Up);
    if !services.is_empty() {
        status_diff = status_diff.only(services);
    }
    let mut progress = context.progress(title);
    let accepted = converge::AcceptedDeployment {
        revision,
        scope: services,
    };
    let wanted = converge::overtaken::WantedServices::default();
    let converging = converge::converge(
        client,
        &before.name,
        revision,
        &mut status_diff,
        &mut progress,
        |stack| {
            wanted.observe(converge::overtaken::wanted(stack, services));
            accepted.unless_superseded(stack, || {
                if ignores_old_failures {
                    converge::settled(&converge::without_old_failures(before, stack), services)
                } else {
                    converge::settled(stack, services)
                }
            })
        },
    );
    let (convergence, status) = deploy::interruptible(converging).await?;
    deploy::print_new_warnings(before, &status);
    accepted.check_not_superseded(&status)?;
    converge::overtaken::check_not_removed(&wanted.into_names(), &status)?;
    deploy::finish(client, &convergence, &status).await
}

/// Refuses a rollback of the whole stack that would remove or change an orphan. The history covers
/// the project, but an orphan may belong to another Compose file.
async fn check_orphans(
    client: &Client,
    project: &ProjectNames,
    stack: &StackStatus,
    request: &ServicesRequest,
) -> Result<(), CliError> {
    let orphans: Vec<&str> = (stack.services.iter())
        .filter(|service| service.phase != ServicePhase::Removing)
        .map(|service| service.name.as_str())
        .filter(|name| project.is_orphan(name))
        .collect();
    if orphans.is_empty() {
        return Ok(());
    }
    let plan = deploy::plan_action(client, &project.name, "rollback", request).await?;
    let affected: Vec<&str> = (plan.services.iter())
        .filter(|service| service.action == Action::Remove || !service.differences.is_empty())
        .map(|service| service.name.as_str())
        .filter(|name| orphans.contains(name))
        .collect();
    if affected.is_empty() {
        return Ok(());
    }
    let to = (request.to).map_or_else(String::new, |number| format!(" --to {number}"));
    let message = format!(
        "the rollback would remove or change services that are not in the Compose files: {}",
        affected.join(", ")
    );
    Err(CliError::new(message).hint(format!(
        "Name the services to roll back, as in `wharfie rollback{to} SERVICE`. To roll back the \
         whole project, run `wharfie -p {} rollback{to}` without `-f`.",
        project.name
    )))
}
