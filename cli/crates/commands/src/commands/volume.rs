//! `volume`: manages named volumes.

mod data;
pub(super) mod snapshots;

use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::volume::{VolumeCreate, VolumeInspect, VolumeList, VolumeStatus};
use wharfie_client::{ApiError, Client, escape, url};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

pub(super) use self::data::warn_about_lost_data;
use super::CommandResult;
use super::prune::{self, PruneTarget};
use super::resource::{Filter, filtered, inspect_all, label_list, parse_labels};
use crate::consent::Consent;
use crate::error::CliError;
use crate::project::Context;

/// Manage volumes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List volumes
    #[command(alias = "list")]
    Ls {
        /// Filter output based on conditions provided, such as dangling=true; may be repeated
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Filter>,
        /// Only display volume names
        #[arg(short, long)]
        quiet: bool,
        /// Format output as `table`, `json`, or with a template such as `{{.Name}}: {{.Driver}}`
        #[arg(long, default_value = "table")]
        format: RowFormat,
    },
    /// Create a volume that stacks can refer to as external
    Create {
        /// Specify volume driver name
        #[arg(short, long, value_name = "NAME", default_value = "local")]
        driver: String,
        /// Set metadata for a volume; may be repeated
        #[arg(long = "label", value_name = "KEY=VALUE")]
        labels: Vec<String>,
        /// Set driver specific options: type, o and device, as for mount(8); may be repeated
        #[arg(short, long = "opt", value_name = "KEY=VALUE")]
        options: Vec<String>,
        /// Name of the volume [default: a random name]
        name: Option<String>,
    },
    /// Remove one or more volumes
    Rm {
        /// Force the removal of one or more volumes, ignoring volumes that do not exist, and without asking on a remote cluster
        #[arg(short, long)]
        force: bool,
        #[arg(required = true)]
        volumes: Vec<String>,
    },
    /// Remove unused local volumes
    Prune {
        /// Remove all unused volumes, not just anonymous ones
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        options: prune::Options,
    },
    Backup(data::BackupArgs),
    Restore(data::RestoreArgs),
    Snapshot(snapshots::TakeArgs),
    Snapshots(snapshots::ListArgs),
    Move(data::MoveArgs),
    Adopt(data::AdoptArgs),
    Discard(data::DiscardArgs),
    /// Display detailed information on one or more volumes
    Inspect {
        /// Format output with a template such as `{{.Mountpoint}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        #[arg(required = true)]
        volumes: Vec<String>,
    },
}

const TITLES: [(&str, &str); 1] = [("Name", "VOLUME NAME")];

/// The fields of a volume that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeFields<'a> {
    availability: &'a str,
    /// Only in a list that has a volume with `backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    driver: &'a str,
    group: &'a str,
    labels: String,
    links: &'a str,
    mountpoint: &'a str,
    name: &'a str,
    scope: &'a str,
    size: &'a str,
    status: &'a str,
}

fn backup_age(status: &VolumeStatus) -> String {
    let at = status
        .last_backup
        .as_ref()
        .and_then(|it| it.parse::<Timestamp>().ok());
    let age = at.map_or_else(
        || {
            if status.is_lost {
                "Not restored"
            } else {
                "None yet"
            }
            .to_owned()
        },
        |at| format!("{} ago", output::age(at.as_second(), Timestamp::now())),
    );
    if status.is_late {
        format!("{age} (late)")
    } else {
        age
    }
}

fn row(volume: &VolumeInspect, has_backups: bool) -> Value {
    sorted_json::to_value(&VolumeFields {
        availability: "N/A",
        backup: has_backups.then(|| {
            volume
                .status
                .as_ref()
                .map_or_else(|| "-".to_owned(), backup_age)
        }),
        driver: &volume.driver,
        group: "N/A",
        labels: volume.labels.as_ref().map_or_else(String::new, label_list),
        links: "N/A",
        mountpoint: &volume.mountpoint,
        name: &volume.name,
        scope: &volume.scope,
        size: "N/A",
        status: "N/A",
    })
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Ls {
                filter,
                quiet,
                format,
            } => {
                let list = match context.existing_node().await? {
                    Some(client) => client.get(&filtered("/volumes", &filter)).await?,
                    None => VolumeList::default(),
                };
                print(&list.volumes, quiet, &format)?;
                for warning in list.warnings.iter().flatten() {
                    output::note(format!("warning: {warning}"));
                }
                Ok(ExitCode::SUCCESS)
            }
            Command::Create {
                driver,
                labels,
                options,
                name,
            } => {
                let body = VolumeCreate {
                    name: name.unwrap_or_default(),
                    driver,
                    driver_opts: parse_labels(&options),
                    labels: parse_labels(&labels),
                };
                let client = context.node().await?;
                let path = "/volumes/create";
                let volume: VolumeInspect = client.send_json(Method::POST, path, &body).await?;
                let stored = volume.options.iter().flatten();
                // Docker silently returns the existing volume.
                if !options.is_empty() && !stored.eq(&body.driver_opts) {
                    let text = format!(
                        "volume {} already exists with different options",
                        volume.name
                    );
                    return Err(
                        CliError::new(text).hint("Remove it first, or choose another name.")
                    );
                }
                output::line(&volume.name);
                Ok(ExitCode::SUCCESS)
            }
            Command::Rm { force, volumes } => {
                let client = context.client().await?;
                let data = format!("the data in {}", volumes.join(", "));
                Consent::of(force, "--force").require_for_deleting(context, &data)?;
                let mut failed = Vec::new();
                for name in &volumes {
                    let force = if force { "1" } else { "0" };
                    let path = url(&format!("/volumes/{}", escape(name)), &[("force", force)]);
                    match client.call(Method::DELETE, &path).await {
                        Ok(()) => output::line(name),
                        // With `force`, only a dry run gets this response.
                        Err(error) if force == "1" && error.status() == Some(404) => {}
                        Err(error) => failed.extend(error.failure()),
                    }
                }
                if !failed.is_empty() {
                    return Err(CliError::new(failed.join("\n")));
                }
                Ok(ExitCode::SUCCESS)
            }
            Command::Prune { all, options } => {
                prune::prune(context, PruneTarget::Volumes { all }, &options).await
            }
            Command::Backup(args) => args.run(context).await,
            Command::Restore(args) => args.run(context).await,
            Command::Snapshot(args) => args.run(context).await,
            Command::Snapshots(args) => args.run(context).await,
            Command::Move(args) => args.run(context).await,
            Command::Adopt(args) => args.run(context).await,
            Command::Discard(args) => args.run(context).await,
            Command::Inspect { format, volumes } => {
                let path = |name: &str| format!("/volumes/{}", escape(name));
                inspect_all(&context.client().await?, &volumes, format.as_ref(), path).await
            }
        }
    }
}

/// Returns the node's volumes that match the filters.
pub(super) async fn fetch(
    client: &Client,
    filters: &[Filter],
) -> Result<Vec<VolumeInspect>, ApiError> {
    let list: VolumeList = client.get(&filtered("/volumes", filters)).await?;
    Ok(list.volumes)
}

pub(super) fn print(
    volumes: &[VolumeInspect],
    quiet: bool,
    format: &RowFormat,
) -> Result<(), CliError> {
    if quiet {
        volumes.iter().for_each(|volume| output::line(&volume.name));
        return Ok(());
    }
    let has_backups = volumes.iter().any(|it| it.status.is_some());
    let rows = volumes.iter().map(|it| row(it, has_backups)).collect();
    let columns = Vec::from_iter(
        ["Driver", "Name"]
            .into_iter()
            .chain(has_backups.then_some("Backup")),
    );
    output::result(format.list(&TITLES, &columns, rows)?);
    Ok(())
}
