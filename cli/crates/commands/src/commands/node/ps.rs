//! `node ps`: lists the containers of nodes with Swarm's columns.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::node::TaskView;
use wharfie_client::{Client, escape};
use wharfie_model::sorted_json;
use wharfie_model::task::{DesiredState, TaskState};
use wharfie_output as output;
use wharfie_output::template::RowFormat;
use wharfie_output::{Table, ellipsis};

use crate::commands::CommandResult;
use crate::commands::resource::short_id;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show all containers, including stopped ones
    #[arg(short, long)]
    all: bool,
    /// Only display IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}: {{.CurrentState}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// IDs, ID prefixes or hostnames; `self` is the current node
    #[arg(default_value = "self")]
    nodes: Vec<String>,
}

/// Maximum number of characters of a reason shown in the table.
const REASON_WIDTH: usize = 60;

/// The fields of a task that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskFields<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    image: &'a str,
    node: &'a str,
    desired_state: &'a str,
    current_state: &'a str,
    since: &'a str,
    error: &'a str,
    service: &'a str,
    project: &'a str,
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        let mut tasks = Vec::new();
        for node in &self.nodes {
            let path = format!("/x/nodes/{}/tasks", escape(node));
            tasks.extend(client.get::<Vec<TaskView>>(&path).await?);
        }
        tasks.retain(|task| self.all || !task.state.is_terminal());
        if self.quiet {
            tasks.iter().for_each(|task| output::line(self.id(task)));
        } else {
            let rows = || tasks.iter().map(|task| self.row(task)).collect();
            let table = || self.table(&tasks, Timestamp::now());
            output::result(self.format.text(rows, table)?);
        }
        Ok(ExitCode::SUCCESS)
    }

    fn id<'a>(&self, task: &'a TaskView) -> &'a str {
        if self.no_trunc {
            &task.id
        } else {
            short_id(&task.id)
        }
    }

    fn row(&self, task: &TaskView) -> Value {
        sorted_json::to_value(&TaskFields {
            id: self.id(task),
            name: &task.name,
            image: &task.image,
            node: &task.node,
            desired_state: desired(task.desired),
            current_state: current_state(task),
            since: &task.since,
            error: error(task),
            service: &task.service,
            project: task.stack.as_deref().unwrap_or_default(),
        })
    }

    fn table(&self, tasks: &[TaskView], now: Timestamp) -> String {
        let header = [
            "ID",
            "NAME",
            "IMAGE",
            "NODE",
            "DESIRED STATE",
            "CURRENT STATE",
            "ERROR",
        ];
        let mut table = Table::new(10, &header);
        for task in tasks {
            let reason = error(task);
            table.row(vec![
                self.id(task).to_owned(),
                task.name.clone(),
                task.image.clone(),
                task.node.clone(),
                desired(task.desired).to_owned(),
                format!("{} {}", current_state(task), ago(&task.since, now)),
                if self.no_trunc {
                    reason.to_owned()
                } else {
                    ellipsis(reason, REASON_WIDTH)
                },
            ]);
        }
        table.render()
    }
}

/// Returns the reason for the task's state, if that state needs one.
fn error(task: &TaskView) -> &str {
    match task.state {
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned | TaskState::Pending => {
            &task.reason
        }
        _ => "",
    }
}

fn desired(desired: DesiredState) -> &'static str {
    match desired {
        DesiredState::Ready => "Ready",
        DesiredState::Running => "Running",
        DesiredState::Shutdown => "Shutdown",
        DesiredState::Remove => "Remove",
    }
}

fn current_state(task: &TaskView) -> &'static str {
    match task.state {
        _ if task.is_stale => "Unknown",
        TaskState::New => "New",
        TaskState::Pending => "Pending",
        TaskState::Assigned => "Assigned",
        TaskState::Preparing => "Preparing",
        TaskState::Ready => "Ready",
        TaskState::Starting => "Starting",
        TaskState::Running => "Running",
        TaskState::Complete => "Complete",
        TaskState::Shutdown => "Shutdown",
        TaskState::Failed => "Failed",
        TaskState::Rejected => "Rejected",
        TaskState::Orphaned => "Orphaned",
    }
}

/// Returns a string such as `2 minutes ago`, or an empty string if `since` is not a timestamp.
fn ago(since: &str, now: Timestamp) -> String {
    let Ok(since) = since.parse::<Timestamp>() else {
        return String::new();
    };
    let age = output::age(since.as_second(), now);
    format!("{} ago", age.to_lowercase())
}
