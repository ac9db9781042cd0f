//! `system events`: prints the events of all objects as they happen, in the format of `docker events`.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;
use wharfie_api_types::docker::event::EventMessage;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};

use crate::commands::CommandResult;
use crate::commands::events::events_path;
use crate::commands::resource::Filter;
use crate::deploy;
use crate::error::CliError;
use crate::project::Context;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Filter output based on conditions provided, such as type=volume; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    filter: Vec<Filter>,
    /// Format output with a template such as `{{.Action}}`, or as `json`
    #[arg(long, value_parser = parse_inspect_format)]
    format: Option<RowFormat>,
    /// Show all events created since timestamp, e.g. 2026-01-02T13:23:37Z or 42m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let path = events_path(&self.filter, self.since.as_deref(), self.until.as_deref())?;
        let mut events = context.client().await?.watch::<Value>(&path).await?;
        let print = async {
            while let Some(event) = events.next().await? {
                output::stream_line(self.line(&event)?);
            }
            Ok::<_, CliError>(ExitCode::SUCCESS)
        };
        deploy::cancellable(print).await
    }

    fn line(&self, event: &Value) -> Result<String, CliError> {
        match &self.format {
            None | Some(RowFormat::Table) => Ok(describe(&EventMessage::deserialize(event)?)),
            Some(RowFormat::Json) => Ok(event.to_string()),
            Some(RowFormat::Lines(template) | RowFormat::TableOf(template)) => {
                Ok(template.line(event)?)
            }
        }
    }
}

fn describe(event: &EventMessage) -> String {
    let at = Timestamp::from_nanosecond(i128::from(event.time_nano)).unwrap_or_default();
    let mut line = format!("{at:.9} {} {} {}", event.kind, event.action, event.actor.id);
    let attributes = event.actor.attributes.iter();
    let attributes: Vec<String> = attributes
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if !attributes.is_empty() {
        line += &format!(" ({})", attributes.join(", "));
    }
    line
}
