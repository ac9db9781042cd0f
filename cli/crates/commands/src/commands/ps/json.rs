//! A container's JSON object in `ps --format json`, with Compose's keys.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::container::{ContainerSummary, PROJECT_LABEL, Port};
use wharfie_model::sorted_json;
use wharfie_output::{age, timestamp};

use crate::commands::resource::{label_list, short_id};
use crate::docker::container_size;

/// The fields of a container that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerFields<'a> {
    command: String,
    created_at: String,
    exit_code: i32,
    health: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    image: &'a str,
    labels: String,
    local_volumes: String,
    mounts: String,
    name: &'a str,
    names: &'a str,
    networks: String,
    node: &'a str,
    ports: String,
    project: &'a str,
    publishers: Vec<Publisher<'a>>,
    running_for: String,
    service: &'a str,
    size: String,
    state: &'a str,
    status: &'a str,
}

/// A port of a container.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Publisher<'a> {
    #[serde(rename = "URL")]
    url: &'a str,
    target_port: u16,
    published_port: u16,
    protocol: &'a str,
}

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
    sorted_json::to_value(&ContainerFields {
        command: super::command(container, no_trunc),
        created_at: timestamp(container.created),
        exit_code: container.exit_code.unwrap_or(0),
        health: container
            .health_status()
            .map_or("", |_| &container.health.status),
        id,
        image: &container.image,
        labels: label_list(&container.labels),
        local_volumes: local_volumes.to_string(),
        mounts: mounts.join(","),
        name: container.name(),
        names: container.name(),
        networks: networks.join(","),
        node: container.node_name(),
        ports: super::ports::format_ports(&container.ports),
        project: container.label(PROJECT_LABEL),
        publishers: container.ports.iter().map(publisher).collect(),
        running_for: format!("{} ago", age(container.created, Timestamp::now())),
        service: container.service(),
        size: container_size(container),
        state: if container.is_stale() {
            "unknown"
        } else {
            &container.state
        },
        status: &container.status,
    })
}

fn publisher(port: &Port) -> Publisher<'_> {
    Publisher {
        url: &port.ip,
        target_port: port.private_port,
        published_port: port.public_port,
        protocol: &port.protocol,
    }
}
