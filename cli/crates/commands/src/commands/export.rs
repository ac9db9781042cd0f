//! `export`: writes the filesystem of a container as a tar archive.

use std::path::PathBuf;
use std::process::ExitCode;

use wharfie_client::{Client, escape};
use wharfie_output as output;

use super::CommandResult;
use crate::docker;
use crate::download::download;
use crate::error::CliError;
use crate::project::Context;

/// Export a service container's filesystem as a tar archive
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: ExportOptions,
    /// Index of the container if the service has multiple replicas
    #[arg(long, value_name = "NUM")]
    index: Option<u32>,
    service: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct ExportOptions {
    /// Write to a file, instead of STDOUT
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        let container =
            docker::find_container(&client, &project, &self.service, self.index).await?;
        self.options.export(&client, &container.id).await
    }
}

impl ExportOptions {
    /// Exports a container by its name or id.
    pub(super) async fn export(&self, client: &Client, container: &str) -> CommandResult {
        if self.output.is_none() && output::stdout_is_terminal() {
            return Err(
                CliError::new("refusing to write a tar archive to a terminal")
                    .hint("Specify a file with -o, or redirect the output."),
            );
        }
        let path = format!("/containers/{}/export", escape(container));
        download(client, &path, self.output.as_deref()).await?;
        Ok(ExitCode::SUCCESS)
    }
}
