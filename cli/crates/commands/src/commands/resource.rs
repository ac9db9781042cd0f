//! Code shared by the image, network, volume, secret and node commands.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::str::FromStr;

use clap::ValueEnum;
use hyper::Method;
use serde::Serialize as _;
use serde_json::Value;
use wharfie_client::{Client, url};
use wharfie_model::node::{Availability, Role};
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::RowFormat;

use super::CommandResult;
use crate::error::CliError;
pub(super) use crate::image_pull::repository_and_tag;

/// The `--format` option of a list command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ListFormat {
    Table,
    Json,
}

/// A filter, such as `--filter until=24h`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) key: String,
    pub(super) value: String,
}

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // `label!=x` is parsed as the key `label!`.
        let (key, value) = text
            .split_once('=')
            .ok_or("expected NAME=VALUE, such as until=24h")?;
        Ok(Self {
            key: key.trim().to_lowercase(),
            value: value.trim().to_owned(),
        })
    }
}

/// Returns the Engine API's `filters` parameter: an object that maps each key to its values.
pub(super) fn filters_parameter(filters: &[Filter]) -> String {
    let mut values: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Filter { key, value } in filters {
        values.entry(key).or_default().push(value);
    }
    sorted_json::to_value(&values).to_string()
}

/// Returns the API path of a list with these filters applied.
pub(super) fn filtered(path: &str, filters: &[Filter]) -> String {
    if filters.is_empty() {
        return path.to_owned();
    }
    url(path, &[("filters", &filters_parameter(filters))])
}

/// Parses `KEY=VALUE`. A bare key has an empty value.
pub(super) fn parse_labels(labels: &[String]) -> BTreeMap<String, String> {
    labels
        .iter()
        .map(|label| label.split_once('=').unwrap_or((label.as_str(), "")))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum RoleArg {
    Worker,
    Manager,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Worker => Self::Worker,
            RoleArg::Manager => Self::Manager,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum AvailabilityArg {
    Active,
    Pause,
    Drain,
}

impl From<AvailabilityArg> for Availability {
    fn from(availability: AvailabilityArg) -> Self {
        match availability {
            AvailabilityArg::Active => Self::Active,
            AvailabilityArg::Pause => Self::Pause,
            AvailabilityArg::Drain => Self::Drain,
        }
    }
}

/// Removes as many of the resources as possible, and reports any errors at the end.
pub(super) async fn remove_all(
    client: &Client,
    names: &[String],
    path_of: impl Fn(&str) -> String,
) -> CommandResult {
    let mut errors = Vec::new();
    for name in names {
        match client.call(Method::DELETE, &path_of(name)).await {
            Ok(()) => output::line(name),
            Err(error) => errors.extend(error.failure()),
        }
    }
    success_unless(&errors)
}

/// Prints the resources as a JSON array, or one line each with a template, and reports missing
/// resources at the end. `path_of` maps a resource's name to its API path.
pub(super) async fn inspect_all(
    client: &Client,
    names: &[String],
    format: Option<&RowFormat>,
    path_of: impl Fn(&str) -> String,
) -> CommandResult {
    let mut objects = Vec::new();
    let mut errors = Vec::new();
    for name in names {
        match client.get::<Value>(&path_of(name)).await {
            Ok(object) => objects.push(object),
            Err(error) if error.status().is_some() => errors.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    print_inspected(objects, format, errors)
}

/// Prints objects as `inspect` does, and then fails with the errors, if there are any.
pub(super) fn print_inspected(
    objects: Vec<Value>,
    format: Option<&RowFormat>,
    mut errors: Vec<String>,
) -> CommandResult {
    match format {
        None | Some(RowFormat::Table) => output::line(indented(&Value::Array(objects))?),
        Some(RowFormat::Json) => output::line(Value::Array(objects).to_string()),
        Some(RowFormat::Lines(template) | RowFormat::TableOf(template)) => {
            for object in &objects {
                match template.line(object) {
                    Ok(line) => output::line(line),
                    Err(error) => errors.push(error.to_string()),
                }
            }
        }
    }
    success_unless(&errors)
}

/// Formats JSON with Docker's indentation.
fn indented(value: &Value) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut serializer)?;
    Ok(String::from_utf8(bytes)?)
}

/// Succeeds if there are no errors, and otherwise fails with all of them.
pub(super) fn success_unless(errors: &[String]) -> CommandResult {
    if errors.is_empty() {
        Ok(ExitCode::SUCCESS)
    } else {
        Err(CliError::new(errors.join("\n")))
    }
}

/// Splits a new name for an image like [`repository_and_tag`], but rejects a digest.
pub(super) fn new_repository_and_tag(reference: &str) -> Result<(String, String), CliError> {
    if reference.contains('@') {
        return Err(CliError::new(format!(
            "refusing to create a tag with a digest reference: {reference}"
        )));
    }
    Ok(repository_and_tag(reference))
}

/// Formats labels for a list row: `tier=front,zone=a`.
pub(super) fn label_list(labels: &BTreeMap<String, String>) -> String {
    let labels = labels.iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

/// Returns the first twelve digits of an ID, without a digest's algorithm prefix.
pub(super) fn short_id(id: &str) -> &str {
    let digits = id.split_once(':').map_or(id, |(_, digits)| digits);
    digits.get(..12).unwrap_or(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(reference: &str, expected: &str) {
        let (repository, tag) = repository_and_tag(reference);
        assert_eq!(format!("{repository} {tag}"), expected);
    }

    #[test]
    fn the_port_of_a_registry_is_not_a_tag() {
        check("nginx", "nginx latest");
        check("nginx:1.27", "nginx 1.27");
        check("localhost:5000/a/b", "localhost:5000/a/b latest");
        check("localhost:5000/a:c", "localhost:5000/a c");
        check("nginx:1@sha256:00", "nginx 1");
    }
}
