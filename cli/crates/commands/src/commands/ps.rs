//! `ps`: lists the containers of the stack.

use std::collections::BTreeSet;
use std::process::ExitCode;

use jiff::Timestamp;
use tokio::join;

use super::CommandResult;
use crate::converge;
use crate::docker;
use crate::docker_config;
use crate::error::CliError;
use crate::nodes::KnownNodes;
use crate::project::Context;
use scheduler::status::{ContainerStatus, StackStatus};
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_client::{ApiError, Client};
use wharfie_model::node::NodeState;
use wharfie_model::task::TaskState;
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, age, ellipsis};

pub(super) mod json;
pub(super) mod ports;

/// List containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show all containers, including stopped ones and those created by the run command
    #[arg(short, long)]
    all: bool,
    /// Only display IDs
    #[arg(short, long)]
    quiet: bool,
    /// Display services
    #[arg(long)]
    services: bool,
    /// Filter services by status; may be repeated
    #[arg(long, value_name = "STATE")]
    status: Vec<ContainerState>,
    /// Filter services by a property (supported filters: status)
    #[arg(long, value_name = "status=STATE", value_parser = parse_filter)]
    filter: Vec<ContainerState>,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}` or `table {{.Name}}\t{{.Status}}` [default: `psFormat` in Docker's config.json, or table]
    #[arg(long)]
    format: Option<RowFormat>,
    /// Don't truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Include orphaned services (not declared by project)
    #[arg(
        long,
        default_value_t = true,
        action = clap::ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    orphans: bool,
    /// Services to list [default: all]
    names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ContainerState {
    Paused,
    Restarting,
    Removing,
    Running,
    Dead,
    Created,
    Exited,
}

impl ContainerState {
    fn word(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Running => "running",
            Self::Dead => "dead",
            Self::Created => "created",
            Self::Exited => "exited",
        }
    }
}

fn parse_filter(text: &str) -> Result<ContainerState, String> {
    let state = text
        .strip_prefix("status=")
        .ok_or("the only supported filter is status=STATE")?;
    clap::ValueEnum::from_str(state, true)
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_names()?;
        let format = row_format(self.format.as_ref())?;
        let prints_table = !self.quiet && !self.services && format == RowFormat::Table;
        let declared = if self.orphans || !self.names.is_empty() {
            None
        } else {
            Some(context.load_names()?.services())
        };
        let Listing {
            mut containers,
            nodes,
            stack,
        } = match context.existing_node().await? {
            Some(client) if prints_table => Listing::with_status(&client, &project.name).await?,
            Some(client) => Listing::of_containers(&client, &project.name).await?,
            None => Listing::default(),
        };
        project.check(&self.names, |name| {
            containers
                .iter()
                .any(|container| container.service() == name)
        })?;
        containers.retain(|container| {
            self.selects(container)
                && declared
                    .as_ref()
                    .is_none_or(|services| services.contains(container.service()))
        });
        for container in &mut containers {
            mark_version(container, &stack);
        }
        self.print(&containers, &nodes, &format)?;
        print_stale_containers(&containers, &nodes);
        print_service_notes(&stack, &self.names);
        Ok(ExitCode::SUCCESS)
    }

    fn selects(&self, container: &ContainerSummary) -> bool {
        let state = container.state.as_str();
        let mut states = self.status.iter().chain(&self.filter).peekable();
        let is_in_state = if states.peek().is_some() {
            states.any(|selected| selected.word() == state)
        } else {
            self.all || (container.is_active() || container.is_stale()) && !container.is_one_off()
        };
        let is_named =
            self.names.is_empty() || self.names.iter().any(|name| name == container.service());
        is_in_state && is_named
    }

    fn print(
        &self,
        containers: &[ContainerSummary],
        nodes: &KnownNodes,
        format: &RowFormat,
    ) -> Result<(), CliError> {
        if self.quiet {
            containers
                .iter()
                .for_each(|container| output::line(&container.id));
        } else if self.services {
            let services: BTreeSet<_> = containers.iter().map(ContainerSummary::service).collect();
            services.into_iter().for_each(output::line);
        } else {
            let objects = || {
                containers
                    .iter()
                    .map(|container| json::object(container, self.no_trunc))
                    .collect()
            };
            let render_table = || table(containers, nodes, Timestamp::now(), self.no_trunc);
            output::result(format.titled_text(&TITLES, objects, render_table)?);
        }
        Ok(())
    }
}

/// Returns the value of `--format`, or else the user's default.
pub(super) fn row_format(option: Option<&RowFormat>) -> Result<RowFormat, CliError> {
    option.map_or_else(
        || docker_config::settings().ps_format(),
        |it| Ok(it.clone()),
    )
}

/// The node's responses that the command prints.
#[derive(Default)]
struct Listing {
    containers: Vec<ContainerSummary>,
    /// Empty unless a table is printed, like `stack`.
    nodes: KnownNodes,
    stack: StackStatus,
}

impl Listing {
    async fn of_containers(client: &Client, project: &str) -> Result<Self, ApiError> {
        let containers = docker::list_containers(client, project).await?;
        Ok(Self {
            containers,
            ..Self::default()
        })
    }

    /// Sends all requests concurrently.
    async fn with_status(client: &Client, project: &str) -> Result<Self, ApiError> {
        let containers = docker::list_containers(client, project);
        let stack = converge::status(client, project);
        let (containers, nodes, stack) = join!(containers, KnownNodes::fetch(client), stack);
        Ok(Self {
            containers: containers?,
            nodes,
            stack: stack?,
        })
    }
}

/// Annotates the status column with which of the service's two versions the container runs.
fn mark_version(container: &mut ContainerSummary, stack: &StackStatus) {
    let mut services = stack.services.iter();
    let Some(service) = services.find(|service| service.name == container.service()) else {
        return;
    };
    let replicas = || service.containers.iter().filter(|other| !other.one_off);
    let has_two_versions = service.job.is_none()
        && replicas().any(|other| other.current)
        && replicas().any(|other| !other.current);
    if has_two_versions && let Some(own) = replicas().find(|own| own.id.as_str() == container.id) {
        let version = if own.current { "new" } else { "previous" };
        container.status += &format!(" ({version} version)");
    }
}

/// Lists the containers whose node is down, since the table cannot show their current state. On a
/// worker, also notes that managers have more information.
fn print_stale_containers(containers: &[ContainerSummary], nodes: &KnownNodes) {
    // A host that has rejoined has the same name as its former node, which is down.
    let is_current =
        |container: &&ContainerSummary| container.is_running() && !container.is_stale();
    for container in containers.iter().filter(|container| !is_current(container)) {
        if let Some(node) = nodes.down_node(container.node_name()) {
            let (name, since) = (container.name(), &node.status_since);
            let state = match node.status {
                NodeState::Unknown => "unresponsive",
                NodeState::Ready | NodeState::Down => "down",
            };
            output::note(format!(
                "{name}: node {} has been {state} since {since}; the current state is unknown",
                node.hostname
            ));
        }
    }
    if let Some(hint) = nodes.worker_hint() {
        output::note(hint);
    }
}

/// Prints the state of each service's update (`web: 2 of 5 updated`), and why containers have no
/// node (`app-web-2: 0/2 nodes available: 2 down`). Limited to the named services, if any.
fn print_service_notes(stack: &StackStatus, names: &[String]) {
    let services = stack.services.iter();
    for service in services.filter(|service| names.is_empty() || names.contains(&service.name)) {
        if let Some(rollout) = &service.rollout {
            output::note(format!("{}: {}", service.name, rollout.text));
        }
        if service.is_asleep {
            output::note(format!("{}: asleep until the next request", service.name));
        }
        let mut unplaced = service.containers.iter();
        let is_unplaced = |container: &&ContainerStatus| container.state == TaskState::Pending;
        if let Some(first) = unplaced.find(is_unplaced) {
            let more = match unplaced.filter(is_unplaced).count() {
                0 => String::new(),
                more => format!(" (and {more} more)"),
            };
            output::note(format!("{}{more}: {}", first.name, first.reason));
        }
    }
}

const HEADER: [&str; 8] = [
    "NAME", "IMAGE", "COMMAND", "SERVICE", "NODE", "CREATED", "STATUS", "PORTS",
];
/// Column titles for templates.
pub(super) const TITLES: [(&str, &str); 2] = [("ID", "CONTAINER ID"), ("RunningFor", "CREATED")];
const NODE_COLUMN: usize = 4;
/// Number of characters of the command shown in Docker's table.
const COMMAND_WIDTH: usize = 20;

fn table(
    containers: &[ContainerSummary],
    nodes: &KnownNodes,
    now: Timestamp,
    no_trunc: bool,
) -> String {
    let mut header = HEADER.to_vec();
    if !nodes.has_several() {
        header.remove(NODE_COLUMN);
    }
    let mut table = Table::new(10, &header);
    for container in containers {
        let mut row = vec![
            container.name().to_owned(),
            container.image.clone(),
            command(container, no_trunc),
            container.service().to_owned(),
            container.node_name().to_owned(),
            format!("{} ago", age(container.created, now)),
            container.status.clone(),
            ports::format_ports(&container.ports),
        ];
        if !nodes.has_several() {
            row.remove(NODE_COLUMN);
        }
        table.row(row);
    }
    table.render()
}

/// Returns the quoted command, truncated unless `no_trunc` is set.
pub(super) fn command(container: &ContainerSummary, no_trunc: bool) -> String {
    let command = if no_trunc {
        container.command.clone()
    } else {
        ellipsis(&container.command, COMMAND_WIDTH)
    };
    format!("\"{}\"", command.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests;
