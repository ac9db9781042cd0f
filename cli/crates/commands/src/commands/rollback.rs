//! `rollback`: reverts services to the last fully rolled out version before the current one, or
//! reverts the stack to an earlier deployment.

use std::process::ExitCode;

use hyper::Method;
use wharfie_api_types::x::stack::ServicesRequest;

use super::CommandResult;
use crate::converge::{self, stack_path};
use crate::deploy;
use crate::progress::{Intent, StatusDiff};
use crate::project::Context;

/// Revert services to their previous version; the Compose file is not changed
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Deployment number to roll back to, as shown by `rollout history` [default: the last
    /// completed deployment]
    #[arg(long, value_name = "DEPLOYMENT")]
    to: Option<u64>,
    /// Services to revert [default: the whole stack]
    services: Vec<String>,
}

impl Args {
    /// Runs the rollback. The node knows what an earlier deployment contained, so the services in
    /// the file are irrelevant.
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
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
    let project = context.project_names()?.name;
    let client = context.client().await?;
    if context.global.dry_run {
        crate::plan::print(&deploy::plan_action(&client, &project, verb, &request).await?);
        return Ok(ExitCode::SUCCESS);
    }
    let before = converge::status(&client, &project).await?;
    let path = stack_path(&project, &format!("/{verb}"));
    let accepted = deploy::send_request(&client, Method::POST, &path, &request).await?;
    let mut status_diff = StatusDiff::new(&before, Intent::Up);
    if !request.services.is_empty() {
        status_diff = status_diff.only(&request.services);
    }
    let mut progress = context.progress(title);
    let versions = converge::DeployedVersions::of(&request.services);
    let converging = converge::converge(
        &client,
        &project,
        accepted.revision,
        &mut status_diff,
        &mut progress,
        |stack| {
            versions.observe(stack);
            if verb == "rollback" && request.services.is_empty() {
                converge::settled(&converge::without_old_failures(&before, stack), &[])
            } else {
                converge::settled(stack, &request.services)
            }
        },
    );
    let (convergence, status) = deploy::interruptible(converging).await?;
    deploy::print_new_warnings(&before, &status);
    versions.check(&convergence, &status)?;
    deploy::finish(&client, &convergence, &status).await
}
