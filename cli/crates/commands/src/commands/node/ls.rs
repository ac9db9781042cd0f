//! `node ls`: lists the nodes with Swarm's columns and filters.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::node::NodeView;
use wharfie_client::Client;
use wharfie_model::node::Role;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::Table;
use wharfie_output::template::RowFormat;

use super::{availability, manager_status, status};
use crate::commands::CommandResult;
use crate::error::CliError;
use crate::nodes::{unreachable_peers, warn_about_cluster};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only display IDs
    #[arg(short, long)]
    quiet: bool,
    /// Format output as `table`, `json`, or with a template such as `{{.Hostname}}` or `table {{.ID}}\t{{.Status}}`
    #[arg(long, default_value = "table")]
    format: RowFormat,
    /// Filter output by id=, name= (both match prefixes), role=, membership=, label= (engine label)
    /// or node.label=; may be repeated
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    filters: Vec<NodeFilter>,
}

/// A node filter. If several filters have the same key, at least one must match.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeFilter {
    key: FilterKey,
    value: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FilterKey {
    Id,
    Name,
    Role,
    Membership,
    EngineLabel,
    NodeLabel,
}

impl std::str::FromStr for NodeFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
        let one_of = |values: &[&str]| {
            if values.contains(&value) {
                Ok(())
            } else {
                Err(format!("{key} must be one of {}", values.join(", ")))
            }
        };
        let key = match key.trim() {
            "id" => FilterKey::Id,
            "name" => FilterKey::Name,
            "role" => one_of(&["manager", "worker"]).map(|()| FilterKey::Role)?,
            "membership" => one_of(&["accepted", "pending"]).map(|()| FilterKey::Membership)?,
            "label" => FilterKey::EngineLabel,
            "node.label" => FilterKey::NodeLabel,
            other => {
                return Err(format!(
                    "unknown filter {other}: use id, name, role, membership, label or node.label"
                ));
            }
        };
        Ok(Self {
            key,
            value: value.to_owned(),
        })
    }
}

impl NodeFilter {
    fn matches(&self, node: &NodeView) -> bool {
        let value = self.value.as_str();
        let has = |labels: &BTreeMap<String, String>| {
            let (key, wanted) = value.split_once('=').unzip();
            labels
                .get(key.unwrap_or(value))
                .is_some_and(|label| wanted.is_none_or(|wanted| label == wanted))
        };
        match self.key {
            FilterKey::Id => node.id.as_str().starts_with(value),
            FilterKey::Name => node.hostname.starts_with(value),
            FilterKey::Role => (node.role == Role::Manager) == (value == "manager"),
            // Every node of the cluster is accepted: joining needs no approval.
            FilterKey::Membership => value == "accepted",
            FilterKey::EngineLabel => has(&node.engine_labels),
            FilterKey::NodeLabel => has(&node.labels),
        }
    }
}

fn matches_all(filters: &[NodeFilter], node: &NodeView) -> bool {
    filters.iter().all(|filter| match filter.key {
        // All labels must match, as in Docker.
        FilterKey::EngineLabel | FilterKey::NodeLabel => filter.matches(node),
        FilterKey::Id | FilterKey::Name | FilterKey::Role | FilterKey::Membership => filters
            .iter()
            .filter(|other| other.key == filter.key)
            .any(|other| other.matches(node)),
    })
}

impl Args {
    pub(super) async fn run(self, client: &Client) -> CommandResult {
        let mut nodes: Vec<NodeView> = client.get("/x/nodes").await?;
        nodes.retain(|node| matches_all(&self.filters, node));
        self.print(&nodes)?;
        warn_about_cluster(client).await;
        Ok(ExitCode::SUCCESS)
    }

    fn print(&self, nodes: &[NodeView]) -> Result<(), CliError> {
        if self.quiet {
            nodes.iter().for_each(|node| output::line(node.id.as_str()));
            return Ok(());
        }
        let rows = || nodes.iter().map(row).collect();
        let titles = [("TLSStatus", "TLS STATUS")];
        output::result(self.format.titled_text(&titles, rows, || table(nodes))?);
        if self.format == RowFormat::Table {
            print_notes(nodes);
        }
        Ok(())
    }
}

/// The fields of a node that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeFields<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    hostname: &'a str,
    #[serde(rename = "Self")]
    is_self: bool,
    status: &'a str,
    availability: &'a str,
    manager_status: &'a str,
    engine_version: &'a str,
    #[serde(rename = "TLSStatus")]
    tls_status: &'a str,
    containers: usize,
    status_reason: &'a str,
    conditions: String,
}

fn row(node: &NodeView) -> Value {
    sorted_json::to_value(&NodeFields {
        id: node.id.as_str(),
        hostname: &node.hostname,
        is_self: node.is_self,
        status: status(node.status),
        availability: availability(node.availability),
        manager_status: manager_status(node),
        engine_version: &node.engine_version,
        tls_status: if node.needs_rotation {
            "Needs Rotation"
        } else {
            "Ready"
        },
        containers: node.running,
        status_reason: &node.status_reason,
        conditions: node.condition_names(),
    })
}

fn table(nodes: &[NodeView]) -> String {
    let header = [
        "ID",
        "HOSTNAME",
        "STATUS",
        "AVAILABILITY",
        "MANAGER STATUS",
        "ENGINE VERSION",
    ];
    let mut table = Table::new(10, &header);
    for node in nodes {
        let mark = if node.is_self { " *" } else { "" };
        table.row(vec![
            format!("{}{mark}", node.id),
            node.hostname.clone(),
            match node.condition_names().as_str() {
                "" => status(node.status).to_owned(),
                conditions => format!("{} ({conditions})", status(node.status)),
            },
            availability(node.availability).to_owned(),
            manager_status(node).to_owned(),
            node.engine_version.clone(),
        ]);
    }
    table.render()
}

/// Prints the information that has no column in the table.
fn print_notes(nodes: &[NodeView]) {
    for node in nodes.iter().filter(|node| !node.status_reason.is_empty()) {
        output::note(format!("{}: {}", node.hostname, node.status_reason));
    }
    for node in nodes {
        for condition in &node.conditions {
            output::note(format!("{}: {}", node.hostname, condition.message));
        }
        if let Some(conflict) = &node.conflict {
            output::note(format!("{}: {conflict}", node.hostname));
        }
        for (other, since) in &node.unreachable_peers {
            output::note(unreachable_peers(
                &node.hostname,
                other,
                &format!("since {since}"),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(json: Value) -> NodeView {
        let mut whole = json!({
            "id": "4f00", "hostname": "alpha", "is_self": false, "status": "ready",
            "status_reason": "", "status_since": "", "availability": "active", "role": "worker",
            "manager": null, "address": null, "labels": {"zone": "a"}, "os": "linux",
            "architecture": "amd64", "cpu_millis": 1000, "memory": 1, "engine_version": "0",
            "engine_labels": {"disk": "ssd"}, "running": 0,
        });
        for (key, value) in json.as_object().unwrap() {
            whole[key] = value.clone();
        }
        serde_json::from_value(whole).unwrap()
    }

    /// Checks which of two nodes match: the worker `alpha` and the manager `beta`.
    #[track_caller]
    fn check(filters: &[&str], expected: &str) {
        let filters: Vec<NodeFilter> = filters
            .iter()
            .map(|filter| filter.parse().unwrap())
            .collect();
        let nodes = [
            node(json!({})),
            node(json!({"id": "5f00", "hostname": "beta", "role": "manager", "labels": {}})),
        ];
        let names: Vec<_> = nodes
            .iter()
            .filter(|node| matches_all(&filters, node))
            .map(|node| node.hostname.as_str())
            .collect();
        assert_eq!(names.join(" "), expected);
    }

    #[test]
    fn filters_with_the_same_key_are_ored_and_others_are_anded() {
        check(&[], "alpha beta");
        check(&["role=manager"], "beta");
        check(&["role=manager", "role=worker"], "alpha beta");
        check(&["name=al"], "alpha");
        check(&["id=5f"], "beta");
        check(&["id=5f", "name=alpha"], "");
        check(&["membership=pending"], "");
        check(&["membership=accepted"], "alpha beta");
        check(&["node.label=zone"], "alpha");
        check(&["node.label=zone=b"], "");
        check(&["label=disk=ssd"], "alpha beta");
        check(&["label=disk", "label=none"], "");
    }

    #[test]
    fn refuses_an_unknown_filter_or_value() {
        let check = |text: &str, expected: &str| {
            let error = text.parse::<NodeFilter>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        check("role", "KEY=VALUE");
        check("role=boss", "manager, worker");
        check("color=red", "unknown filter color");
    }
}
