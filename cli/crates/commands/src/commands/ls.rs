//! `ls`: lists the stacks.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::stack::StackSummary;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_output::template::RowFormat;

use super::CommandResult;
use crate::project::Context;

/// List running Compose projects
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Show all Compose projects, including stopped ones
    #[arg(short, long)]
    all: bool,
    /// Only display project names
    #[arg(short, long)]
    quiet: bool,
    /// Filter by a substring of the name; `^` and `$` match its start and end
    #[arg(long, value_name = "name=TEXT", value_parser = parse_filter)]
    filter: Vec<String>,
    /// Format output as `table`, `json`, or with a template such as `{{.Name}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
}

fn parse_filter(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("name=");
    name.map(str::to_owned)
        .ok_or_else(|| "the only supported filter is name=TEXT".to_owned())
}

/// Returns whether the name contains the filter, which may be anchored with `^` and `$`.
fn matches_filter(name: &str, filter: &str) -> bool {
    let (is_start, filter) = match filter.strip_prefix('^') {
        Some(rest) => (true, rest),
        None => (false, filter),
    };
    let (is_end, filter) = match filter.strip_suffix('$') {
        Some(rest) => (true, rest),
        None => (false, filter),
    };
    if is_start && is_end {
        name == filter
    } else if is_start {
        name.starts_with(filter)
    } else if is_end {
        name.ends_with(filter)
    } else {
        name.contains(filter)
    }
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let mut stacks: Vec<StackSummary> = match context.existing_node().await? {
            Some(client) => client.get("/x/stacks").await?,
            None => Vec::new(),
        };
        if !self.filter.is_empty() {
            stacks.retain(|stack| {
                self.filter
                    .iter()
                    .any(|filter| matches_filter(&stack.name, filter))
            });
        }
        if !self.all {
            let runs = |state: &str| {
                matches!(
                    state,
                    "running" | "restarting" | "paused" | "unknown" | "held" | "asleep"
                )
            };
            for stack in &mut stacks {
                stack.containers.retain(|state, _| runs(state));
            }
            stacks.retain(|stack| stack.containers.values().any(|&count| count > 0));
        }
        if self.quiet {
            stacks.iter().for_each(|stack| output::line(&stack.name));
            return Ok(ExitCode::SUCCESS);
        }
        let objects = || stacks.iter().map(object).collect();
        output::result(self.format.array_text(&[], objects, || table(&stacks))?);
        Ok(ExitCode::SUCCESS)
    }
}

/// The fields of a stack that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StackFields<'a> {
    name: &'a str,
    status: String,
    config_files: String,
}

fn object(stack: &StackSummary) -> Value {
    sorted_json::to_value(&StackFields {
        name: &stack.name,
        status: status(stack),
        config_files: stack.config_files.join(","),
    })
}

fn table(stacks: &[StackSummary]) -> String {
    let mut table = Table::new(20, &["NAME", "STATUS", "CONFIG FILES"]);
    for stack in stacks {
        table.row(vec![
            stack.name.clone(),
            status(stack),
            stack.config_files.join(","),
        ]);
    }
    table.render()
}

/// Returns a status such as `exited(1), running(2)`.
fn status(stack: &StackSummary) -> String {
    let counts = stack.containers.iter().filter(|(_, count)| **count > 0);
    counts
        .map(|(state, count)| format!("{state}({count})"))
        .collect::<Vec<_>>()
        .join(", ")
}
