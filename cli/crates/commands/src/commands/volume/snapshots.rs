//! `volume snapshot`, `volume snapshots` and `volume restore --at`: use the backup repository.

use std::process::ExitCode;

use hyper::Method;
use serde_json::json;
use wharfie_api_types::x::snapshot::{RestoreRequest, RestoredVolume};
use wharfie_backup::choice;
use wharfie_client::Client;
use wharfie_model::backup::{Snapshot, SnapshotList};
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_syntax::human::decimal_size;
use wharfie_sys::time_format::{rfc3339, rfc3339_seconds, unix_seconds};

use crate::backup::RunningBefore;
use crate::commands::{CommandResult, prune};
use crate::error::CliError;
use crate::operation;
use crate::project::Context;

/// Take snapshots now, and store them in the backup repository
#[derive(Debug, clap::Args)]
pub(super) struct TakeArgs {
    /// Volumes to back up [default: all with `backup`, and the cluster's state]
    volumes: Vec<String>,
}

impl TakeArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let request = client.send_json(Method::POST, "/x/snapshots", &self.volumes);
        let Some(result) = operation::until_interrupted(request).await else {
            let cancel = client.send_json(Method::POST, "/x/snapshots/cancel", &self.volumes);
            return Err(operation::cancel_with(cancel).await);
        };
        let taken: Vec<Snapshot> = result.map_err(operation::explain)?;
        taken.iter().for_each(|it| output::line(&it.id));
        Ok(ExitCode::SUCCESS)
    }
}

/// List the snapshots in the backup repository, newest first
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Only display snapshot IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.ID}} {{.Time}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Only list the snapshots of these volumes; `_cluster` is the cluster's state
    volumes: Vec<String>,
}

impl ListArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let list: SnapshotList = context.client().await?.get("/x/snapshots").await?;
        if let Err(error) = choice::check_readable(&list) {
            output::note(format!("warning: {error}"));
        }
        let is_listed = |name: &String| self.volumes.is_empty() || self.volumes.contains(name);
        let snapshots =
            (list.snapshots.iter().rev()).filter(|it| it.contents.keys().any(is_listed));
        if self.quiet {
            snapshots.for_each(|it| output::line(&it.id));
            return Ok(ExitCode::SUCCESS);
        }
        let row = |it: &Snapshot| {
            let listed = || it.contents.iter().filter(|(name, _)| is_listed(name));
            let mut series = Vec::from_iter(listed().map(|(_, since)| rfc3339_seconds(*since)));
            if series.iter().all(|it| Some(it) == series.first()) {
                series.truncate(1);
            }
            let size = listed().try_fold(0, |sum, (name, _)| {
                Some(it.sizes.get(name)?.saturating_add(sum))
            });
            json!({
                "ID": it.id,
                "Time": rfc3339_seconds(it.at),
                "Cluster": it.cluster,
                "Node": it.node,
                "Series": series.join(","),
                "Size": size.map_or_else(|| "N/A".to_owned(), decimal_size),
                "Volumes": Vec::from_iter(it.contents.keys().cloned()).join(","),
            })
        };
        output::result(self.format.list(
            &[],
            &["ID", "Time", "Cluster", "Node", "Series", "Size", "Volumes"],
            snapshots.map(row).collect(),
        )?);
        Ok(ExitCode::SUCCESS)
    }
}

pub(super) async fn restore(
    client: &Client,
    mut request: RestoreRequest,
    yes: bool,
) -> CommandResult {
    let plan = send_restore(
        client,
        &RestoreRequest {
            preview: true,
            ..request.clone()
        },
    )
    .await?;
    for it in plan.iter().filter(|it| !it.left_out.is_empty()) {
        output::note(format!(
            "warning: volume {} may not match {}, which the same containers write to",
            it.volume,
            it.left_out.join(" and ")
        ));
    }
    for warning in plan.iter().flat_map(|it| &it.warnings) {
        output::note(format!("warning: {warning}"));
    }
    confirm(client, &plan, yes)?;
    if client.is_dry_run() {
        return Ok(ExitCode::SUCCESS);
    }
    request.overwrite = plan.iter().any(|it| it.overwrites);
    // A newer snapshot may have been taken during the prompt.
    if let Some(newest) = plan
        .iter()
        .max_by_key(|it| it.at)
        .filter(|_| request.overwrite)
    {
        let common = newest
            .snapshot
            .clone()
            .filter(|_| plan.iter().all(|it| it.snapshot == newest.snapshot));
        request.at = Some(common.unwrap_or_else(|| rfc3339(newest.at)));
    }
    let running = RunningBefore::list(
        client,
        &Vec::from_iter(plan.iter().map(|it| it.volume.clone())),
    )
    .await?;
    print_restored(&send_restore(client, &request).await?);
    if request.overwrite {
        running.warn_about_stopped(client).await?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(in crate::commands) async fn send_restore(
    client: &Client,
    request: &RestoreRequest,
) -> Result<Vec<RestoredVolume>, CliError> {
    let volumes = match &request.into {
        _ if request.preview => &[],
        Some(into) => std::slice::from_ref(into),
        None => request.volumes.as_slice(),
    };
    let restore = client.send_json(Method::POST, "/x/snapshots/restore", request);
    operation::wait(client, volumes, restore).await
}

pub(in crate::commands) fn print_restored(volumes: &[RestoredVolume]) {
    volumes
        .iter()
        .for_each(|it| output::line(format!("Restored {}", describe(it))));
}

/// Asks before a restore deletes data. A dry run only describes it.
pub(in crate::commands) fn confirm(
    client: &Client,
    plan: &[RestoredVolume],
    yes: bool,
) -> Result<(), CliError> {
    if client.is_dry_run() {
        plan.iter()
            .for_each(|it| output::would(format!("restore {}", describe(it))));
        return Ok(());
    }
    let lines = Vec::from_iter(plan.iter().filter(|it| it.overwrites).map(describe));
    if yes || lines.is_empty() {
        return Ok(());
    }
    ask(&format!(
        "WARNING! This will discard all later changes, and restore:\n  - {}",
        lines.join("\n  - ")
    ))
}

/// Fails unless the user agrees to a restore.
pub(super) fn ask(warning: &str) -> Result<(), CliError> {
    match prune::ask(warning) {
        Some(true) => Ok(()),
        Some(false) => Err(CliError::new("nothing was restored")),
        None => Err(
            CliError::new("nothing was restored: the prompt was not answered")
                .hint("Add -y to restore without prompting."),
        ),
    }
}

fn describe(restored: &RestoredVolume) -> String {
    let RestoredVolume {
        volume, node, at, ..
    } = restored;
    let age = output::age(unix_seconds(*at).cast_signed(), jiff::Timestamp::now()).to_lowercase();
    format!(
        "volume {volume} on {node} to its state at {} ({age} ago)",
        rfc3339_seconds(*at)
    )
}
