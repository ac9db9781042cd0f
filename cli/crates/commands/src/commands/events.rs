//! `events`: prints the events of the stack's containers as they happen.

use std::process::ExitCode;

use jiff::Timestamp;
use serde::Serialize;
use wharfie_api_types::docker::container::{PROJECT_LABEL, SERVICE_LABEL};
use wharfie_api_types::docker::event::{Actor, EventMessage};
use wharfie_client::url;
use wharfie_model::sorted_json;
use wharfie_output as output;

use super::CommandResult;
use super::resource::{Filter, filters_parameter};
use crate::deploy;
use crate::error::CliError;
use crate::log::parse_time;
use crate::project::Context;

/// Receive real time events from containers
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output events as a stream of json objects
    #[arg(long)]
    json: bool,
    /// Show all events created since timestamp, e.g. 2026-01-02T13:23:37Z or 42m, or after a
    /// `position` from the --json output
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Services to show [default: all]
    services: Vec<String>,
}

/// Returns the API path of the event stream.
pub(super) fn events_path(
    filters: &[Filter],
    since: Option<&str>,
    until: Option<&str>,
) -> Result<String, CliError> {
    let now = Timestamp::now();
    let exact_time = |text: Option<&str>| -> Result<Option<String>, CliError> {
        let time = text.map(|text| parse_time(text, now)).transpose()?;
        Ok(time.map(|time| format!("{}.{:09}", time.as_second(), time.subsec_nanosecond())))
    };
    let since = match since {
        // The position of an event.
        Some(text) if text.contains('@') => Some(text.to_owned()),
        since => exact_time(since)?,
    };
    let until = exact_time(until)?;
    let filters = filters_parameter(filters);
    let mut query = vec![("filters", filters.as_str())];
    query.extend(since.iter().map(|since| ("since", since.as_str())));
    query.extend(until.iter().map(|until| ("until", until.as_str())));
    Ok(url("/events", &query))
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        let project = context.project_names()?;
        // Without Compose files, any service may still be deployed.
        project.check(&self.services, |_| true)?;
        let label = format!("{PROJECT_LABEL}={}", project.name);
        let filters =
            [("label", label), ("type", "container".to_owned())].map(|(key, value)| Filter {
                key: key.to_owned(),
                value,
            });
        let path = events_path(&filters, self.since.as_deref(), self.until.as_deref())?;
        let mut events = context.client().await?.watch::<EventMessage>(&path).await?;
        let print = async {
            while let Some(event) = events.next().await? {
                self.print(&event);
            }
            Ok::<_, CliError>(ExitCode::SUCCESS)
        };
        deploy::interruptible(print).await
    }

    fn print(&self, event: &EventMessage) {
        let Actor { id, attributes } = &event.actor;
        let service = attributes.get(SERVICE_LABEL).map_or("", String::as_str);
        if !self.services.is_empty() && !self.services.iter().any(|name| name == service) {
            return;
        }
        let at = Timestamp::from_nanosecond(i128::from(event.time_nano)).unwrap_or_default();
        let attribute = |key: &str| attributes.get(key).cloned().unwrap_or_default();
        let (image, name) = (attribute("image"), attribute("name"));
        if self.json {
            let object = sorted_json::to_value(&EventLine {
                time: at.to_string(),
                kind: "container",
                action: &event.action,
                id,
                service,
                attributes: EventAttributes { image, name },
                position: &event.position,
            });
            output::stream_line(object.to_string());
        } else {
            let time = at.strftime("%Y-%m-%d %H:%M:%S%.6f");
            output::stream_line(format!(
                "{time} container {} {id} (image={image}, name={name})",
                event.action
            ));
        }
    }
}

/// An event as `--json` prints it.
#[derive(Serialize)]
struct EventLine<'a> {
    time: String,
    #[serde(rename = "type")]
    kind: &'a str,
    action: &'a str,
    id: &'a str,
    service: &'a str,
    attributes: EventAttributes,
    position: &'a str,
}

#[derive(Serialize)]
struct EventAttributes {
    image: String,
    name: String,
}
