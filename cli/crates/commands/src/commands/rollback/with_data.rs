//! `rollback --with-data`: returns a stack and its volumes to the moment before an update.
//!
//! ```text
//! prompt ─► stop ─► restore the volumes ─► roll back ─► start
//! ```
//!
//! Neither version ever runs on the other's data. If the command is interrupted, the stack stays stopped,
//! and the command can be repeated.

use std::collections::BTreeSet;
use std::process::ExitCode;

use hyper::Method;
use scheduler::status::{ServicePhase, ServiceStatus};
use wharfie_api_types::x::snapshot::{DataRollback, DataRollbackRequest};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_model::task::DesiredState;

use super::{change_versions, check_orphans};
use crate::commands::volume::snapshots;
use crate::commands::{CommandResult, start, stop};
use crate::converge::{self, stack_path};
use crate::deploy;
use crate::error::CliError;
use crate::project::Context;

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
        ..ServicesRequest::default()
    };
    let before = converge::status(&client, &names.name).await?;
    check_orphans(&client, &names, &before, &request).await?;
    snapshots::confirm(&client, &plan.volumes, yes)?;
    if client.is_dry_run() {
        return change_versions(context, "rollback", "Rolling back", request).await;
    }
    let active = BTreeSet::from_iter(
        before
            .services
            .iter()
            .filter(|it| is_active(it))
            .map(|it| it.name.clone()),
    );
    let rolled_back = async {
        if !active.is_empty() {
            stop::Args::of(active.iter().cloned().collect())
                .run(context)
                .await?;
        }
        let body = DataRollbackRequest { to, preview: false };
        let restored: DataRollback =
            deploy::cancellable(client.send_json(Method::POST, &path, &body)).await?;
        snapshots::print_restored(&restored.volumes);
        // The start below waits. A service that the rollback brings back may depend on a stopped one.
        deploy::send_request(
            &client,
            Method::POST,
            &stack_path(&names.name, "/rollback"),
            &request,
        )
        .await
        .map_err(CliError::from)
    };
    let hint = format!(
        "The stack is stopped. To try again, run `wharfie rollback --with-data --to {}`.",
        plan.deployment
    );
    rolled_back.await.map_err(|error| error.hint(hint))?;
    let after = converge::status(&client, &names.name).await?;
    let remaining = after
        .services
        .into_iter()
        .filter(|it| it.phase != ServicePhase::Removing);
    let wanted = Vec::from_iter(
        remaining
            .map(|it| it.name)
            .filter(|name| active.contains(name) || plan.running.contains(name)),
    );
    if wanted.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    start::Args::waiting_for(wanted).run(context).await
}

/// Returns whether a service runs, or may start on its own.
fn is_active(service: &ServiceStatus) -> bool {
    service.job.as_ref().is_some_and(|job| !job.is_stopped)
        || service
            .containers
            .iter()
            .any(|it| !it.one_off && it.desired == DesiredState::Running && !it.state.is_terminal())
}
