//! `stats`: prints the CPU, memory, network and disk usage of containers.

mod history;
mod routes;
mod usage;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::stats::StatsResponse;
use wharfie_client::{ApiError, Client};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_output::template::RowFormat;

use self::usage::Usage;
use super::CommandResult;
use super::resource::short_id;
use crate::docker;
use crate::error::CliError;
use crate::project::Context;

/// Display a live stream of container(s) resource usage statistics
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: StatsOptions,
    /// Show average and peak usage since timestamp, e.g. 2026-01-02T13:23:37Z or 42m, at most 24h
    #[arg(long, value_name = "TIME", conflicts_with_all = ["all", "no_trunc"])]
    since: Option<String>,
    /// Show the requests, errors and latency of each route instead of containers
    #[arg(long, conflicts_with_all = ["all", "no_trunc", "since"])]
    routes: bool,
    /// Services to show [default: all]
    services: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct StatsOptions {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    all: bool,
    /// Disable streaming stats and only pull the first result
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}: {{.CPUPerc}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
}

/// HTTP status for a container that has been removed in the meantime.
const NOT_FOUND: u16 = 404;
/// Moves the cursor to the upper left, and clears the screen below it.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_name()?;
        let client = context.client().await?;
        if let Some(since) = &self.since {
            let (services, format) = (&self.services, &self.options.format);
            return history::show(&client, &project, services, since, format).await;
        }
        if self.routes {
            return routes::show(&client, &project, &self.services, &self.options).await;
        }
        let list = async || docker::containers_of_services(&client, &project, &self.services).await;
        self.options.show(&client, list).await
    }
}

impl StatsOptions {
    /// Prints a table of the listed containers every second, or once.
    pub(super) async fn show(
        &self,
        client: &Client,
        list: impl AsyncFn() -> Result<Vec<ContainerSummary>, CliError>,
    ) -> CommandResult {
        let mut reported = BTreeSet::new();
        loop {
            let mut containers = list().await?;
            containers.retain(|container| {
                self.all || matches!(container.state.as_str(), "running" | "paused")
            });
            // The node measures each container for a second, which is also the interval between tables.
            let results = join_all(
                containers
                    .iter()
                    .map(|container| self.row(client, container)),
            )
            .await;
            let mut rows = Vec::new();
            for result in results {
                match result {
                    Ok(row) => rows.extend(row),
                    Err(error) if reported.insert(error.to_string()) => {
                        output::note(format!("warning: {error}"));
                    }
                    Err(_) => {}
                }
            }
            if !self.no_stream && output::stdout_is_terminal() {
                output::raw_stdout(CLEAR_SCREEN.as_bytes());
            }
            let objects = || rows.iter().map(object).collect();
            let text = self.format.titled_text(&TITLES, objects, || table(&rows))?;
            output::raw_stdout(text.as_bytes());
            if self.no_stream {
                return Ok(ExitCode::SUCCESS);
            }
            if containers.is_empty() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// Returns a container's row, or `None` if it has been removed in the meantime.
    async fn row(
        &self,
        client: &Client,
        container: &ContainerSummary,
    ) -> Result<Option<Row>, ApiError> {
        let path = format!("/containers/{}/stats?stream=0", container.id);
        let stats: StatsResponse = match client.get(&path).await {
            Ok(stats) => stats,
            Err(error) if error.status() == Some(NOT_FOUND) => return Ok(None),
            Err(error) => return Err(error),
        };
        let id = if self.no_trunc {
            container.id.as_str()
        } else {
            short_id(&container.id)
        };
        Ok(Some(Row {
            id: id.to_owned(),
            name: container.name().to_owned(),
            usage: Usage::of(&stats),
        }))
    }
}

struct Row {
    id: String,
    name: String,
    usage: Usage,
}

/// Column titles for templates.
const TITLES: [(&str, &str); 7] = [
    ("ID", "CONTAINER ID"),
    ("CPUPerc", "CPU %"),
    ("MemUsage", "MEM USAGE / LIMIT"),
    ("MemPerc", "MEM %"),
    ("NetIO", "NET I/O"),
    ("BlockIO", "BLOCK I/O"),
    ("PIDs", "PIDS"),
];

fn table(rows: &[Row]) -> String {
    let mut table = Table::new(
        10,
        &[
            "CONTAINER ID",
            "NAME",
            "CPU %",
            "MEM USAGE / LIMIT",
            "MEM %",
            "NET I/O",
            "BLOCK I/O",
            "PIDS",
        ],
    );
    for Row { id, name, usage } in rows {
        table.row(vec![
            id.clone(),
            name.clone(),
            usage.cpu.clone(),
            usage.memory.clone(),
            usage.memory_share.clone(),
            usage.network.clone(),
            usage.blocks.clone(),
            usage.processes.to_string(),
        ]);
    }
    table.render()
}

/// The fields of a container's resource usage that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UsageFields<'a> {
    #[serde(rename = "BlockIO")]
    block_io: &'a str,
    #[serde(rename = "CPUPerc")]
    cpu_perc: &'a str,
    container: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    mem_perc: &'a str,
    mem_usage: &'a str,
    name: &'a str,
    #[serde(rename = "NetIO")]
    net_io: &'a str,
    #[serde(rename = "PIDs")]
    pids: String,
}

fn object(row: &Row) -> Value {
    let usage = &row.usage;
    sorted_json::to_value(&UsageFields {
        block_io: &usage.blocks,
        cpu_perc: &usage.cpu,
        container: &row.id,
        id: &row.id,
        mem_perc: &usage.memory_share,
        mem_usage: &usage.memory,
        name: &row.name,
        net_io: &usage.network,
        pids: usage.processes.to_string(),
    })
}
