//! `rollback --with-data`: returns a stack and its volumes to the moment before an update.
//!
//! The command asks, and waits. The leader copies the snapshots, stops the stack, replaces the data and starts the earlier
//! version, as one [operation](wharfie_model::operation).

use std::process::ExitCode;

use hyper::Method;
use scheduler::status::ServicePhase;
use wharfie_api_types::x::snapshot::{DataRollback, DataRollbackRequest};
use wharfie_api_types::x::stack::ServicesRequest;
use wharfie_output as output;

use super::{check_orphans, wait_for_versions};
use crate::commands::CommandResult;
use crate::commands::volume::snapshots;
use crate::converge::{self, stack_path};
use crate::project::Context;
use crate::unclean_stops::FailedHook;
use crate::{deploy, operation};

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
    for warning in changes.warnings {
        output::note(format!("warning: {warning}"));
    }
    let volumes = Vec::from_iter(plan.volumes.iter().map(|it| it.volume.clone()));
    let request = DataRollbackRequest { to, preview: false };
    let rollback = client.send_json(Method::POST, &path, &request);
    let done: DataRollback = operation::wait(&client, &volumes, rollback).await?;
    snapshots::print_restored(&done.volumes);
    let after = converge::status(&client, &names.name).await?;
    let remaining = after
        .services
        .iter()
        .filter(|it| it.phase != ServicePhase::Removing);
    let mut services = Vec::from_iter(remaining.map(|it| it.name.clone()));
    services.retain(|name| done.services.contains(name));
    if services.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let title = "Rolling back";
    wait_for_versions(
        context,
        &client,
        title,
        &before,
        done.revision,
        &services,
        false,
    )
    .await
}
