//! `/nodes`: the cluster's nodes. A host that is not in a cluster acts as the manager of its own
//! services.

use std::collections::BTreeSet;

use http::StatusCode;
use scheduler::control_plane::command::{Command, NodeUpdate};
use scheduler::control_plane::find_node;
use scheduler::state::State;
use wharfie_api_types::docker::node::{
    EngineDescription, EnginePlugin, NamedResource, NodeDescription, NodeInspect,
    NodeManagerStatus, NodePlatform, NodeResource, NodeResources, NodeSpec, NodeStatus,
};
use wharfie_api_types::docker::service_spec::DiscreteResource;
use wharfie_api_types::docker::swarm::ObjectVersion;
use wharfie_api_types::x::node::{ManagerStatus, NodeView};
use wharfie_cluster::info;
use wharfie_model::node::{Availability, Node, Role};
use wharfie_sys::time_format::rfc3339;

use crate::Context;
use crate::docker::ENGINE_VERSION;
use crate::docker::object_version::{out_of_sequence, version_of};
use crate::docker::swarm_cluster::{node_address, tls_info};
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// `GET /nodes`
pub(super) fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = ["id", "label", "membership", "name", "node.label", "role"];
    let filters = Filters::read(&request.params, &known_filters)?;
    filters.check_values("role", &["manager", "worker"])?;
    filters.check_values("membership", &["accepted", "pending"])?;
    let state = context.state();
    let has_label = |node: &Node, filter: &str| match filter.split_once('=') {
        Some((key, value)) => node.labels.get(key).is_some_and(|own| own == value),
        None => node.labels.contains_key(filter),
    };
    let matches = |node: &&Node| {
        let node_labels = filters.values("node.label").iter();
        filters.any("id", |id| node.id.as_str().starts_with(id))
            && filters.any("name", |name| node.name().starts_with(name))
            && filters.any("role", |role| role == node.role.as_str())
            && filters.any("membership", |membership| membership == "accepted")
            && filters.match_labels(&node.description.engine_labels)
            && node_labels.into_iter().all(|label| has_label(node, label))
    };
    let rows: Vec<NodeInspect> = (state.nodes.values())
        .map(AsRef::as_ref)
        .filter(matches)
        .map(|node| view(context, &state, node))
        .collect();
    response::json(&Sorted(rows))
}

/// `GET /nodes/{id}`
pub(super) fn inspect(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    let id = if id == "self" {
        context.node.as_str()
    } else {
        id
    };
    response::json(&Sorted(view(context, &state, find_node(&state, id)?)))
}

/// `POST /nodes/{id}/update?version=`
pub(super) async fn update(context: &Context, mut request: ApiRequest, id: &str) -> ApiResult {
    let version = request.params.number("version")?;
    let wanted: NodeSpec = request.json().await?;
    let state = context.state();
    let node = find_node(&state, id)?;
    let current = spec_of(node);
    if version.and_then(|version| u64::try_from(version).ok()) != Some(version_of(&current)) {
        return Err(out_of_sequence());
    }
    let command = Command::UpdateNode {
        node: node.id.to_string(),
        update: changes(&current, wanted)?,
    };
    context.command(command).await?;
    response::empty(StatusCode::OK)
}

pub(super) fn availability(text: &str) -> Result<Availability, EngineError> {
    match text.to_ascii_lowercase().as_str() {
        "active" => Ok(Availability::Active),
        "pause" => Ok(Availability::Pause),
        "drain" => Ok(Availability::Drain),
        _ => Err(bad_request(format!("invalid Availability: `{text}`"))),
    }
}

/// Returns only the fields that differ, because another client may change the rest concurrently.
fn changes(current: &NodeSpec, wanted: NodeSpec) -> Result<NodeUpdate, EngineError> {
    let availability = availability(&wanted.availability)?;
    let role = match wanted.role.to_ascii_lowercase().as_str() {
        "manager" => Role::Manager,
        "worker" => Role::Worker,
        _ => return Err(bad_request(format!("invalid Role: `{}`", wanted.role))),
    };
    let removed: BTreeSet<String> = (current.labels.keys())
        .filter(|label| !wanted.labels.contains_key(*label))
        .cloned()
        .collect();
    Ok(NodeUpdate {
        availability: (wanted.availability != current.availability).then_some(availability),
        role: (wanted.role != current.role).then_some(role),
        set_labels: (wanted.labels.into_iter())
            .filter(|(label, value)| current.labels.get(label) != Some(value))
            .collect(),
        remove_labels: removed,
        ..NodeUpdate::default()
    })
}

fn spec_of(node: &Node) -> NodeSpec {
    let availability = match node.availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    };
    NodeSpec {
        labels: node.labels.clone(),
        role: node.role.as_str().to_owned(),
        availability: availability.to_owned(),
    }
}

fn view(context: &Context, state: &State, node: &Node) -> NodeInspect {
    let raft_status = context.manager.raft_status().borrow().clone();
    let seen = info::node(state, &raft_status, &context.node, node);
    let spec = spec_of(node);
    let address = node_address(context, node);
    NodeInspect {
        id: node.id.to_string(),
        version: ObjectVersion {
            index: version_of(&spec),
        },
        created_at: rfc3339(node.created_at),
        updated_at: seen.status_since.clone(),
        spec,
        description: description(state, node, &seen),
        status: NodeStatus {
            state: seen.status,
            message: match node.status_reason.as_str() {
                "" => seen.condition_names(),
                reason => reason.to_owned(),
            },
            addr: address.ip().to_string(),
        },
        manager_status: seen.manager.map(|status| NodeManagerStatus {
            leader: status == ManagerStatus::Leader,
            reachability: reachability(status).to_owned(),
            addr: address.to_string(),
        }),
    }
}

fn reachability(status: ManagerStatus) -> &'static str {
    match status {
        ManagerStatus::Leader | ManagerStatus::Reachable => "reachable",
        ManagerStatus::Unreachable => "unreachable",
        ManagerStatus::CatchingUp => "unknown",
    }
}

fn description(state: &State, node: &Node, seen: &NodeView) -> NodeDescription {
    let mut resources = Vec::new();
    for (kind, count) in &node.description.generic_resources {
        resources.push(NodeResource::Discrete(DiscreteResource {
            kind: kind.clone(),
            value: *count,
        }));
    }
    for (kind, names) in &node.description.named_resources {
        for name in names {
            resources.push(NodeResource::Named(NamedResource {
                kind: kind.clone(),
                value: name.clone(),
            }));
        }
    }
    let plugins = [
        ("Log", "journald"),
        ("Log", "json-file"),
        ("Log", "local"),
        ("Log", "syslog"),
        ("Network", "bridge"),
        ("Network", "overlay"),
        ("Volume", "local"),
    ];
    let plugins = plugins.map(|(kind, name)| EnginePlugin {
        kind: kind.to_owned(),
        name: name.to_owned(),
    });
    NodeDescription {
        hostname: seen.hostname.clone(),
        platform: NodePlatform {
            architecture: machine(&seen.architecture).to_owned(),
            os: seen.os.clone(),
        },
        resources: NodeResources {
            nano_cpus: seen.cpu_millis.saturating_mul(1_000_000),
            memory_bytes: seen.memory,
            generic_resources: resources,
        },
        engine: EngineDescription {
            engine_version: ENGINE_VERSION.into(),
            labels: seen.engine_labels.clone(),
            plugins: plugins.into(),
        },
        tls_info: tls_info(state, seen.needs_rotation),
    }
}

/// Converts a Go architecture name to the uname(2) name that Docker shows.
fn machine(architecture: &str) -> &str {
    match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(labels: &str, role: &str, availability: &str) -> NodeSpec {
        let labels = labels
            .split_whitespace()
            .filter_map(|label| label.split_once('='));
        NodeSpec {
            labels: labels
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            role: role.to_owned(),
            availability: availability.to_owned(),
        }
    }

    #[test]
    fn an_update_contains_only_what_differs() {
        let current = spec("zone=a disk=ssd", "worker", "active");
        let update = changes(&current, spec("zone=b new=1", "worker", "drain")).unwrap();
        let expected = NodeUpdate {
            availability: Some(Availability::Drain),
            role: None,
            set_labels: spec("zone=b new=1", "", "").labels,
            remove_labels: BTreeSet::from(["disk".to_owned()]),
            ..NodeUpdate::default()
        };
        assert_eq!(update, expected);
        assert_eq!(
            changes(&current, current.clone()).unwrap(),
            NodeUpdate::default()
        );
        assert!(changes(&current, spec("", "worker", "away")).is_err());
    }
}
