//! `rollback --with-data`: returns a stack and its volumes to the moment before an update.
//!
//! ```text
//! prompt ─► stop ─► restore the volumes ─► roll back ─► start
//! ```
//!
//! Neither version ever runs on the other's data. If the command is interrupted, the stack stays stopped,
//! and the command can be repeated.

use std::process::ExitCode;

use hyper::Method;
use scheduler::status::{ServicePhase, ServiceStatus, StackStatus};
use wharfie_api_types::x::snapshot::{DataRollback, DataRollbackRequest};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_client::Client;
use wharfie_model::task::DesiredState;
use wharfie_output as output;

use super::{change_versions, check_orphans};
use crate::commands::CommandResult;
use crate::commands::volume::snapshots;
use crate::converge::{self, stack_path};
use crate::deploy;
use crate::error::CliError;
use crate::progress::{Intent, StatusDiff};
use crate::project::Context;
use crate::unclean_stops::FailedHook;

pub(super) async fn run(context: &Context, to: Option<u64>, yes: bool) -> CommandResult {
    let (names, client) = (context.project_names()?, context.client().await?);
    let path = stack_path(&names.name, "/restore");
    let plan: DataRollback = client
        .send_json(
            Method::POST,
            &path,
            &DataRollbackRequest { to, preview: true },
        )
        .await?;
    let to = Some(plan.deployment);
    let request = ServicesRequest {
        to,
        with_data: true,
        ..ServicesRequest::default()
    };
    let before = converge::status(&client, &names.name).await?;
    context
        .stops
        .watch_stack(&client, &before, FailedHook::Warns);
    check_orphans(&client, &names, &before, &request).await?;
    snapshots::confirm(&client, &plan.volumes, yes)?;
    let changes = deploy::plan_action(&client, &names.name, "rollback", &request).await?;
    if client.is_dry_run() {
        // An empty plan says that there is nothing to do, but the volumes are restored anyway.
        if changes.has_changes() {
            crate::plan::print(&changes);
        }
        return Ok(ExitCode::SUCCESS);
    }
    // Once the services are stopped, the node would warn that it does not start them.
    for warning in changes.warnings {
        output::note(format!("warning: {warning}"));
    }
    let active = Vec::from_iter(
        before
            .services
            .iter()
            .filter(|it| is_active(it))
            .map(|it| it.name.clone()),
    );
    let rolled_back = async {
        stop(context, &client, &before, &active).await?;
        let restored: DataRollback = client
            .send_json(
                Method::POST,
                &path,
                &DataRollbackRequest { to, preview: false },
            )
            .await?;
        snapshots::print_restored(&restored.volumes);
        // The start below waits. A service that the rollback brings back may depend on a stopped one.
        client
            .send(
                Method::POST,
                &stack_path(&names.name, "/rollback"),
                &request,
            )
            .await?;
        Ok::<_, CliError>(converge::status(&client, &names.name).await?)
    };
    let after = deploy::cancellable(rolled_back).await.inspect_err(|_| {
        output::note(format!("The stack is stopped. To finish the rollback, run `wharfie rollback --with-data --to {}`.", plan.deployment));
    })?;
    let remaining = after
        .services
        .into_iter()
        .filter(|it| it.phase != ServicePhase::Removing);
    let services = Vec::from_iter(
        remaining
            .map(|it| it.name)
            .filter(|name| active.contains(name) || plan.running.contains(name)),
    );
    if services.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    change_versions(
        context,
        "start",
        "Running",
        ServicesRequest {
            services,
            ..ServicesRequest::default()
        },
    )
    .await
}

/// Unlike `wharfie stop`, this includes the services that are not in the Compose files.
async fn stop(
    context: &Context,
    client: &Client,
    before: &StackStatus,
    services: &[String],
) -> Result<(), CliError> {
    if services.is_empty() {
        return Ok(());
    }
    let request = ServicesRequest {
        services: services.to_vec(),
        ..ServicesRequest::default()
    };
    let accepted = deploy::send_request(
        client,
        Method::POST,
        &stack_path(&before.name, "/stop"),
        &request,
    )
    .await?;
    let (mut diff, mut progress) = (
        StatusDiff::new(before, Intent::Stop),
        context.progress("Stopping"),
    );
    let goal = |stack: &StackStatus| converge::stopped(stack, services);
    let (convergence, status) = converge::converge(
        client,
        &before.name,
        accepted.revision,
        &mut diff,
        &mut progress,
        goal,
    )
    .await?;
    deploy::finish(client, &convergence, &status)
        .await
        .map(drop)
}

/// Returns whether a service runs, or may start on its own.
fn is_active(service: &ServiceStatus) -> bool {
    service.job.as_ref().is_some_and(|job| !job.is_stopped)
        || service
            .containers
            .iter()
            .any(|it| !it.one_off && it.desired == DesiredState::Running && !it.state.is_terminal())
}
