//! A container's JSON object in `ps --format json`, with Compose's keys.

use jiff::Timestamp;
use serde_json::{Value, json};
use wharfie_api_types::docker::container::{ContainerSummary, PROJECT_LABEL, Port};
use wharfie_output::{age, timestamp};

use crate::commands::resource::{label_list, short_id};
use crate::docker::container_size;

pub(in crate::commands) fn object(container: &ContainerSummary, no_trunc: bool) -> Value {
    let id = if no_trunc {
        container.id.as_str()
    } else {
        short_id(&container.id)
    };
    let mounts: Vec<_> = container
        .mounts
        .iter()
        .map(|mount| {
            if mount.name.is_empty() {
                mount.source.as_str()
            } else {
                mount.name.as_str()
            }
        })
        .collect();
    let networks: Vec<_> = container
        .network_settings
        .networks
        .keys()
        .map(String::as_str)
        .collect();
    let local_volumes = container
        .mounts
        .iter()
        .filter(|mount| mount.driver == "local")
        .count();
    json!({
        "Command": super::command(container, no_trunc),
        "CreatedAt": timestamp(container.created),
        "ExitCode": exit_code(&container.status),
        "Health": health(&container.status),
        "ID": id,
        "Image": container.image,
        "Labels": label_list(&container.labels),
        "LocalVolumes": local_volumes.to_string(),
        "Mounts": mounts.join(","),
        "Name": container.name(),
        "Names": container.name(),
        "Networks": networks.join(","),
        "Node": container.node_name(),
        "Ports": super::ports::format_ports(&container.ports),
        "Project": container.label(PROJECT_LABEL),
        "Publishers": container.ports.iter().map(publisher).collect::<Vec<_>>(),
        "RunningFor": format!("{} ago", age(container.created, Timestamp::now())),
        "Service": container.service(),
        "Size": container_size(container),
        "State": if container.is_stale() { "unknown" } else { &container.state },
        "Status": container.status,
    })
}

fn publisher(port: &Port) -> Value {
    json!({
        "URL": port.ip,
        "TargetPort": port.private_port,
        "PublishedPort": port.public_port,
        "Protocol": port.protocol,
    })
}

/// Parses the exit code from `Exited (3) 2 minutes ago`. The API's list does not include it
/// anywhere else.
pub(super) fn exit_code(status: &str) -> i32 {
    let code = status
        .strip_prefix("Exited (")
        .and_then(|rest| rest.split_once(')'));
    code.and_then(|(code, _)| code.parse().ok()).unwrap_or(0)
}

/// Parses the health status from `Up 2 minutes (healthy)`.
pub(super) fn health(status: &str) -> &'static str {
    if status.ends_with("(healthy)") {
        "healthy"
    } else if status.ends_with("(unhealthy)") {
        "unhealthy"
    } else if status.ends_with("(health: starting)") {
        "starting"
    } else {
        ""
    }
}
