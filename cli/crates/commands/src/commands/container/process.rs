//! `container top` and `container stats`: show containers' processes and resource usage.

use std::process::ExitCode;

use wharfie_api_types::docker::container::{ContainerSummary, TopResponse};
use wharfie_api_types::docker::inspect::ContainerInspect;
use wharfie_client::{Client, escape, url};
use wharfie_output as output;
use wharfie_output::Table;

use crate::args::NameAndCommand;
use crate::commands::stats::StatsOptions;
use crate::error::{CliError, CommandResult};
use crate::project::Context;

/// Display the running processes of a container
#[derive(Debug, clap::Args)]
#[command(override_usage = "wharfie container top CONTAINER [ps OPTIONS]")]
pub(super) struct TopArgs {
    #[command(flatten)]
    target: NameAndCommand<0>,
}

/// Display a live stream of container(s) resource usage statistics
#[derive(Debug, clap::Args)]
pub(super) struct StatsArgs {
    #[command(flatten)]
    options: StatsOptions,
    /// Containers to show [default: all]
    #[arg(value_name = "CONTAINER")]
    containers: Vec<String>,
}

impl TopArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let options = self.target.command.join(" ");
        let query: &[_] = match options.as_str() {
            "" => &[],
            options => &[("ps_args", options)],
        };
        let path = url(
            &format!("/containers/{}/top", escape(&self.target.name)),
            query,
        );
        let top: TopResponse = context.client().await?.get(&path).await?;
        let titles: Vec<&str> = top.titles.iter().map(String::as_str).collect();
        let mut table = Table::new(20, &titles);
        for process in top.processes {
            table.row(process);
        }
        output::result(table.render());
        Ok(ExitCode::SUCCESS)
    }
}

impl StatsArgs {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let client = context.client().await?;
        let ids = ids(&client, &self.containers).await?;
        let list = async || {
            let mut containers: Vec<ContainerSummary> =
                client.get("/containers/json?all=1").await?;
            containers.retain(|container| ids.is_empty() || ids.contains(&container.id));
            Ok(containers)
        };
        self.options.show(&client, list).await
    }
}

/// Returns the IDs of the containers named on the command line.
async fn ids(client: &Client, containers: &[String]) -> Result<Vec<String>, CliError> {
    let mut ids = Vec::new();
    for container in containers {
        let path = format!("/containers/{}/json", escape(container));
        let inspected: ContainerInspect = client.get(&path).await?;
        ids.push(inspected.id);
    }
    Ok(ids)
}
