//! `container ls`: lists all containers, including stack containers.

use std::process::ExitCode;

use jiff::Timestamp;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_client::url;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, age};

use crate::commands::ps::{self, ports};
use crate::commands::resource::{Filter, filters_parameter, short_id};
use crate::docker::container_size;
use crate::error::CommandResult;
use crate::project::Context;

/// List containers
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    all: bool,
    /// Filter output based on conditions provided, such as name=web or status=exited; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<Filter>,
    /// Format output as `table`, `json`, or with a template such as `{{.Names}}` or `table {{.Names}}\t{{.Status}}`
    #[arg(long)]
    format: Option<RowFormat>,
    /// Show n last created containers (includes all states)
    #[arg(short = 'n', long, value_name = "NUM", allow_negative_numbers = true)]
    last: Option<i64>,
    /// Show the latest created container (includes all states)
    #[arg(short, long)]
    latest: bool,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Only display container IDs
    #[arg(short, long)]
    quiet: bool,
    /// Display total file sizes
    #[arg(short, long)]
    size: bool,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let format = ps::row_format(self.format.as_ref())?;
        let containers = match context.existing_node().await? {
            Some(client) => client.get(&self.path(&format)).await?,
            None => Vec::new(),
        };
        if self.quiet {
            for container in &containers {
                output::line(self.id(container));
            }
            return Ok(ExitCode::SUCCESS);
        }
        let objects = || {
            let object = |container| ps::json::object(container, self.no_trunc);
            containers.iter().map(object).collect()
        };
        let table = || self.table(&containers, Timestamp::now());
        output::result(format.titled_text(&ps::TITLES, objects, table)?);
        Ok(ExitCode::SUCCESS)
    }

    fn path(&self, format: &RowFormat) -> String {
        let filters = filters_parameter(&self.filter);
        let limit = if self.latest { Some(1) } else { self.last };
        let limit = limit
            .filter(|limit| *limit > 0)
            .map(|limit| limit.to_string());
        let mut query = vec![("filters", filters.as_str())];
        query.extend(self.all.then_some(("all", "1")));
        query.extend((self.size || format.has_field("Size")).then_some(("size", "1")));
        query.extend(limit.iter().map(|limit| ("limit", limit.as_str())));
        url("/containers/json", &query)
    }

    fn id<'a>(&self, container: &'a ContainerSummary) -> &'a str {
        if self.no_trunc {
            &container.id
        } else {
            short_id(&container.id)
        }
    }

    fn table(&self, containers: &[ContainerSummary], now: Timestamp) -> String {
        let mut header = vec![
            "CONTAINER ID",
            "IMAGE",
            "COMMAND",
            "CREATED",
            "STATUS",
            "PORTS",
            "NAMES",
        ];
        header.extend(self.size.then_some("SIZE"));
        let mut table = Table::new(10, &header);
        for container in containers {
            let mut row = vec![
                self.id(container).to_owned(),
                container.image.clone(),
                ps::command(container, self.no_trunc),
                format!("{} ago", age(container.created, now)),
                container.status.clone(),
                ports::format_ports(&container.ports),
                container.name().to_owned(),
            ];
            row.extend(self.size.then(|| container_size(container)));
            table.row(row);
        }
        table.render()
    }
}
