//! `container cp`, `export`, `commit` and `diff`: commands that operate on a container's files.

use std::process::ExitCode;

use wharfie_api_types::docker::container::FileChange;
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::{Client, escape};
use wharfie_output as output;

use crate::commands::commit::CommitOptions;
use crate::commands::cp::{CopyContainer, CopyEndpoint, CopyOptions, show_copied};
use crate::commands::export::ExportOptions;
use crate::error::{CliError, CommandResult};
use crate::project::Context;

/// Copy files/folders between a container and the local filesystem
#[derive(Debug, clap::Args)]
pub(super) struct CopyArgs {
    #[command(flatten)]
    options: CopyOptions,
    /// Suppress progress output during copy
    #[arg(short, long)]
    quiet: bool,
    /// CONTAINER:PATH, a local path, or `-` for a tar archive on standard input
    source: CopyEndpoint,
    /// CONTAINER:PATH, a local path, or `-` for a tar archive on standard output
    destination: CopyEndpoint,
}

/// Export a container's filesystem as a tar archive
#[derive(Debug, clap::Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    options: ExportOptions,
    container: String,
}

/// Create a new image from a container's changes
#[derive(Debug, clap::Args)]
pub(super) struct CommitArgs {
    #[command(flatten)]
    options: CommitOptions,
    container: String,
    /// Name of the image
    image: Option<String>,
}

impl ExportArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        self.options.export(&client, &self.container).await
    }
}

impl CommitArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let image = self.image.as_deref();
        self.options.commit(&client, &self.container, image).await
    }
}

impl CopyArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let container = match (&self.source, &self.destination) {
            (CopyEndpoint::Container { .. }, CopyEndpoint::Container { .. }) => {
                return Err(CliError::new("copying between containers is not supported"));
            }
            (CopyEndpoint::Container { name, path }, to) => {
                let container = find(&client, name).await?;
                self.options.fetch(&client, &container, path, to).await?;
                container
            }
            (from, CopyEndpoint::Container { name, path }) => {
                let container = find(&client, name).await?;
                self.options.send(&client, &container, from, path).await?;
                container
            }
            _ => {
                return Err(CliError::new("must specify at least one container source")
                    .hint("Specify one of the two paths as CONTAINER:PATH."));
            }
        };
        if !self.quiet {
            show_copied(context, &container, &self.source, &self.destination);
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Implements `container diff`: prints a line for each file that was changed (`C`), added (`A`) or
/// deleted (`D`).
pub(super) async fn diff(context: &Context, container: &str) -> CommandResult {
    let path = format!("/containers/{}/changes", escape(container));
    let changes: Vec<FileChange> = context.client().await?.get(&path).await?;
    for change in changes {
        let letter = match change.kind {
            0 => 'C',
            1 => 'A',
            _ => 'D',
        };
        output::line(format!("{letter} {}", change.path));
    }
    Ok(ExitCode::SUCCESS)
}

async fn find(client: &Client, container: &str) -> Result<CopyContainer, CliError> {
    let path = format!("/containers/{}/json", escape(container));
    let inspected: ContainerInspect = client.get(&path).await?;
    Ok(CopyContainer {
        name: inspected.name.trim_start_matches('/').to_owned(),
        id: inspected.id,
    })
}
