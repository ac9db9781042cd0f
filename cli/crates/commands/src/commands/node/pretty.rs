//! `node inspect --pretty`: a human-readable description of a node, using Docker's wording.

use wharfie_api_types::x::node::NodeView;
use wharfie_model::node::Role;
use wharfie_output as output;

use super::{availability, manager_status, status};

/// ```text
/// ID:                 4f00
/// Hostname:           alpha
/// Status:
///  State:             Ready
/// ```
pub(super) fn render(node: &NodeView) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &str| {
        text.push_str(format!("{name:<24}{value}").trim_end());
        text.push('\n');
    };
    line("ID:", node.id.as_str());
    labels(&mut line, "Labels:", &node.labels);
    line("Hostname:", &node.hostname);
    line("Status:", "");
    line(" State:", status(node.status));
    if !node.status_reason.is_empty() {
        line(" Message:", &node.status_reason);
    }
    for condition in &node.conditions {
        line(" Condition:", &condition.message);
    }
    line(" Since:", &node.status_since);
    line(" Availability:", availability(node.availability));
    if let Some(address) = node.address {
        line(" Address:", &address.ip().to_string());
    }
    if node.role == Role::Manager {
        line("Manager Status:", "");
        if let Some(address) = node.address {
            line(" Address:", &address.to_string());
        }
        line(" Raft Status:", manager_status(node));
    }
    line("Platform:", "");
    line(" Operating System:", &node.os);
    line(" Architecture:", &node.architecture);
    line("Resources:", "");
    line(" CPUs:", &cpus(node.cpu_millis));
    line(" Memory:", &output::binary_size(node.memory));
    for (kind, resources) in &node.generic_resources {
        line(&format!(" {kind}:"), &resources.join(", "));
    }
    line("Containers:", &node.running.to_string());
    line("Engine Version:", &node.engine_version);
    labels(&mut line, "Engine Labels:", &node.engine_labels);
    if !node.unreachable_peers.is_empty() {
        line("Unreachable Nodes:", "");
        for (other, since) in &node.unreachable_peers {
            line(&format!(" {other}:"), &format!("since {since}"));
        }
    }
    text
}

fn labels(
    line: &mut impl FnMut(&str, &str),
    title: &str,
    labels: &std::collections::BTreeMap<String, String>,
) {
    if labels.is_empty() {
        return;
    }
    line(title, "");
    for (key, value) in labels {
        line(&format!(" - {key}={value}"), "");
    }
}

/// Formats a CPU count as `2`, or as `1.5` if it is fractional.
fn cpus(millis: u64) -> String {
    match (millis / 1000, millis % 1000) {
        (whole, 0) => whole.to_string(),
        (whole, part) => format!("{whole}.{}", format!("{part:03}").trim_end_matches('0')),
    }
}
