//! Alerts for nodes that respond, but keep clients from containers, or containers from volumes, or that have
//! two servers on one database.
//!
//! Such a problem is one alert, however many services it affects.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::alert::Alert;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::node_health::NodeCondition;

use super::alert;
use crate::reconcile::node_conditions::NodeConditions;
use crate::state::State;
use crate::status;

pub(super) fn unreachable(state: &State) -> Vec<Alert> {
    let conditions = NodeConditions::new(state);
    let nodes = state.nodes.values();
    (nodes.filter_map(|node| obstacles(state, node, &conditions.of(node)))).collect()
}

pub(super) fn failed_plugins(state: &State) -> Vec<Alert> {
    let mut errors: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for node in (state.nodes.values()).filter(|node| node.state() == NodeState::Ready) {
        for (plugin, error) in &node.health.host.failed_plugins {
            let error = format!("on {}: {error}", node.name());
            errors.entry(plugin).or_default().push(error);
        }
    }
    let failed = |(name, errors): (&String, Vec<String>)| {
        let title = format!("Plugin {name} has failed");
        alert(format!("plugin/{name}"), title, &errors.join("; "))
    };
    errors.into_iter().map(failed).collect()
}

pub(super) fn second_servers(state: &State) -> Vec<Alert> {
    let ready = (state.nodes.values()).filter(|node| node.state() == NodeState::Ready);
    let of_node = |node: &Node| {
        let servers = node.health.host.second_servers.iter();
        let pairs = Vec::from_iter(servers.map(|(name, other)| format!("{other} and {name}")));
        let title = format!("Two servers write to one database on node {}", node.name());
        let detail = format!(
            "this corrupts it: stop one of the containers {}",
            pairs.join(", and one of ")
        );
        (!pairs.is_empty()).then(|| alert(format!("database/{}", node.id), title, &detail))
    };
    ready.filter_map(|node| of_node(node)).collect()
}

fn obstacles(state: &State, node: &Node, conditions: &[NodeCondition]) -> Option<Alert> {
    let (mut causes, mut domains) = (Vec::new(), BTreeSet::new());
    for condition in conditions {
        let routes = (state.services.values().filter(|it| it.has_routes()))
            .flat_map(|service| &service.spec.routes);
        match condition {
            NodeCondition::BlockedPort { port, .. } => {
                let routes = routes.filter(|route| route.host_ports().contains(port));
                domains.extend(routes.map(|route| route.host.as_str()));
            }
            NodeCondition::IngressFailure(_)
            | NodeCondition::NoForwarding(_)
            | NodeCondition::PortConflict(_) => {}
            NodeCondition::DiskPressure(_)
            | NodeCondition::MemoryPressure { .. }
            | NodeCondition::ClockSkew { .. }
            | NodeCondition::PluginFailure { .. }
            | NodeCondition::ShuttingDown => continue,
        }
        causes.push(condition.to_string());
    }
    let peers = status::unreachable_peers(state, node);
    causes.extend(
        peers.map(|(peer, _)| format!("it cannot reach the containers on {}", peer.name())),
    );
    if !domains.is_empty() {
        causes.push(format!(
            "affected domains: {}",
            Vec::from_iter(domains).join(", ")
        ));
    }
    let title = format!("Services are not reachable through node {}", node.name());
    (!causes.is_empty()).then(|| alert(format!("network/{}", node.id), title, &causes.join("; ")))
}
