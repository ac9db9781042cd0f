//! `volumes`: lists the volumes of the stack.

use std::collections::BTreeSet;
use std::process::ExitCode;

use wharfie_api_types::docker::container::PROJECT_LABEL;
use wharfie_api_types::docker::volume::VolumeInspect;
use wharfie_output::template::RowFormat;

use super::CommandResult;
use super::volume;
use crate::docker;
use crate::project::Context;

/// List volumes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only display volume names
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Services whose volumes are listed [default: all]
    services: Vec<String>,
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let mut volumes = Vec::new();
        if let Some(client) = context.existing_node().await? {
            volumes = volume::fetch(&client, &[]).await?;
            let is_own = |volume: &VolumeInspect| volume.label(PROJECT_LABEL) == Some(&project);
            volumes.retain(is_own);
            if !self.services.is_empty() {
                let containers =
                    docker::containers_of_services(&client, &project, &self.services).await?;
                let used: BTreeSet<&str> = containers
                    .iter()
                    .flat_map(|container| &container.mounts)
                    .map(|mount| mount.name.as_str())
                    .collect();
                volumes.retain(|volume| used.contains(volume.name.as_str()));
            }
        }
        volume::print(&volumes, self.quiet, &self.format)?;
        Ok(ExitCode::SUCCESS)
    }
}
