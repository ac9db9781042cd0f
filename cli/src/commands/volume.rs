//! `volume`: manages named volumes.

mod data;

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::CommandResult;
use super::prune::{self, PruneTarget};
use super::resource::{inspect_all, label_list};
use crate::connect::{ApiError, Client, escape, url};
use crate::error::CliError;
use crate::output;
use crate::output::template::{RowFormat, parse_inspect_format};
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
    Ls {
        /// Only display volume names
        #[arg(short, long)]
        quiet: bool,
        /// Format output as `table`, `json`, or with a template such as `{{.Name}}: {{.Driver}}`
        #[arg(long, default_value = "table")]
        format: RowFormat,
    },
    /// Create a volume that stacks can refer to as external
    Create {
        name: String,
    },
    /// Remove one or more volumes
    Rm {
        /// Force the removal of one or more volumes: ignore those that do not exist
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
    Move(data::MoveArgs),
    /// Display detailed information on one or more volumes
    Inspect {
        /// Format output with a template such as `{{.Mountpoint}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        #[arg(required = true)]
        volumes: Vec<String>,
    },
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VolumeList {
    volumes: Option<Vec<Volume>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Volume {
    pub(super) name: String,
    driver: String,
    scope: String,
    mountpoint: String,
    labels: Option<BTreeMap<String, String>>,
    pub(super) options: Option<BTreeMap<String, String>>,
}

const TITLES: [(&str, &str); 1] = [("Name", "VOLUME NAME")];

impl Volume {
    pub(super) fn label(&self, key: &str) -> Option<&String> {
        self.labels.as_ref()?.get(key)
    }

    fn row(&self) -> Value {
        json!({
            "Availability": "N/A",
            "Driver": self.driver,
            "Group": "N/A",
            "Labels": self.labels.as_ref().map_or_else(String::new, label_list),
            "Links": "N/A",
            "Mountpoint": self.mountpoint,
            "Name": self.name,
            "Scope": self.scope,
            "Size": "N/A",
            "Status": "N/A",
        })
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Ls { quiet, format } => {
                let volumes = match context.existing_node().await? {
                    Some(client) => fetch(&client).await?,
                    None => Vec::new(),
                };
                print(&volumes, quiet, &format)?;
                Ok(ExitCode::SUCCESS)
            }
            Command::Create { name } => {
                let body = json!({ "Name": name });
                let client = context.node().await?;
                let path = "/volumes/create";
                let _: Value = client.send_json(Method::POST, path, &body).await?;
                output::line(&name);
                Ok(ExitCode::SUCCESS)
            }
            Command::Rm { force, volumes } => {
                let client = context.client().await?;
                let mut failed = Vec::new();
                for name in &volumes {
                    let force = if force { "1" } else { "0" };
                    let path = url(&format!("/volumes/{}", escape(name)), &[("force", force)]);
                    match client.call(Method::DELETE, &path).await {
                        Ok(()) => output::line(name),
                        // Only a dry run gets this answer with `force`.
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
            Command::Move(args) => args.run(context).await,
            Command::Inspect { format, volumes } => {
                let path = |name: &str| format!("/volumes/{}", escape(name));
                inspect_all(&context.client().await?, &volumes, format.as_ref(), path).await
            }
        }
    }
}

/// All volumes of the node.
pub(super) async fn fetch(client: &Client) -> Result<Vec<Volume>, ApiError> {
    let list: VolumeList = client.get("/volumes").await?;
    Ok(list.volumes.unwrap_or_default())
}

pub(super) fn print(volumes: &[Volume], quiet: bool, format: &RowFormat) -> Result<(), CliError> {
    if quiet {
        volumes.iter().for_each(|volume| output::line(&volume.name));
        return Ok(());
    }
    let rows = volumes.iter().map(Volume::row).collect();
    output::result(format.list(&TITLES, &["Driver", "Name"], rows)?);
    Ok(())
}
