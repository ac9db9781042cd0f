//! Explains why clients do not reach a service whose containers serve.
//!
//! ```text
//! client ─► a node's firewall ─┬─► its HTTP ingress ─► the route's rules ─┬─► the container's port
//!                              └─► its published port ─► forwarding ──────┘
//! ```
//!
//! Each node checks its own part, and reports the result with its health.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::node_health::{NodeCondition, TaskObstacle};
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;

use crate::assignment::rule_problem;
use crate::availability;
use crate::reconcile::node_conditions::NodeConditions;
use crate::state::State;
use crate::state::ingress::is_ingress_node;

/// Returns a deployment's warnings about the nodes whose firewalls close the ports of its domains.
/// `own` replaces the last report of one node, which a node that has just started has yet to send.
pub fn firewall_warnings(
    state: &State,
    stack: &Stack,
    own: (&NodeId, &BTreeMap<u16, String>),
) -> Vec<String> {
    let routes = stack.services.values().flat_map(|it| &it.routes);
    let needed: BTreeSet<&u16> = routes.flat_map(|route| route.host_ports()).collect();
    let nodes = (state.nodes.values())
        .filter(|node| node.state() == NodeState::Ready && is_ingress_node(state, &node.id));
    let mut warnings = Vec::new();
    for node in nodes {
        let blocked = match own {
            (id, blocked) if *id == node.id => blocked,
            _ => &node.health.host.blocked_ports,
        };
        let messages = needed.iter().filter_map(|port| blocked.get(port));
        warnings.extend(messages.map(|it| format!("domains are {}", unreachable(node, it))));
    }
    warnings
}

/// Returns a sentence for each port that domains need, and that a node's firewall closes.
pub fn blocked_ports(state: &State) -> Vec<String> {
    let is_blocked = |_: &Node, it: &NodeCondition| matches!(it, NodeCondition::BlockedPort { .. });
    let found = conditions(state, is_blocked).into_iter();
    (found.map(|it| format!("domains are {it}"))).collect()
}

/// Returns the obstacles that a service's clients meet behind the nodes' listeners.
pub(crate) fn of_containers(state: &State, service: &Service) -> Vec<String> {
    let refusals = (service.spec.routes.iter())
        .filter_map(|route| Some(route.refusal(&rule_problem(state, service, route)?)));
    let tasks = state.service_tasks(&service.id);
    let serving = tasks.filter(|task| availability::is_serving(state, task));
    let unreachable = serving.filter_map(|task| {
        let host = &state.nodes.get(task.node.as_ref()?)?.health.host;
        let name = &task.name;
        Some(match host.unreachable_tasks.get(&task.id)? {
            TaskObstacle::ClosedPort(port) => {
                format!("{name} does not listen on port {port}, or only on localhost")
            }
            TaskObstacle::NoNetwork => {
                format!("{name} has lost its network interface, and needs a restart")
            }
        })
    });
    let failures = (service.spec.routes.iter()).filter_map(|route| failure(state, route));
    refusals.chain(unreachable).chain(failures).collect()
}

fn failure(state: &State, route: &HttpRoute) -> Option<String> {
    let name = format!("{}{}", route.host, route.path.trim_end_matches('/'));
    let nodes = state.nodes.values().filter(|node| {
        node.state() == NodeState::Ready && node.health.host.failing_routes.contains(&name)
    });
    let nodes = Vec::from_iter(nodes.map(|node| node.name())).join(", ");
    (!nodes.is_empty())
        .then(|| format!("requests for {name} fail with status 502, 503 or 504 on {nodes}"))
}

/// Returns the obstacles that a service's clients meet on single nodes.
pub(crate) fn through_nodes(state: &State, service: &Service) -> Vec<String> {
    let ports = &service.spec.container.ports;
    conditions(state, |node, condition| match condition {
        NodeCondition::PortConflict(taken) => (ports.iter())
            .any(|it| it.ingress_port() == Some(taken.port) && it.protocol == taken.protocol),
        NodeCondition::BlockedPort { port, .. } => {
            (service.spec.routes.iter()).any(|route| route.host_ports().contains(port))
        }
        NodeCondition::IngressFailure(_) => service.has_routes(),
        NodeCondition::NoForwarding(_) => {
            let mut tasks = state.service_tasks(&service.id);
            (!ports.is_empty() || service.has_routes())
                && (is_ingress_node(state, &node.id)
                    || tasks.any(|task| task.node.as_ref() == Some(&node.id)))
        }
        NodeCondition::DiskPressure(_)
        | NodeCondition::MemoryPressure { .. }
        | NodeCondition::ClockSkew { .. }
        | NodeCondition::PluginFailure { .. }
        | NodeCondition::ShuttingDown => false,
    })
}

fn conditions(state: &State, applies: impl Fn(&Node, &NodeCondition) -> bool) -> Vec<String> {
    let conditions = NodeConditions::new(state);
    let mut found = Vec::new();
    for node in state.nodes.values() {
        let own = conditions.of(node).into_iter();
        found.extend((own.filter(|it| applies(node, it))).map(|it| unreachable(node, &it)));
    }
    found
}

fn unreachable(node: &Node, reason: &impl std::fmt::Display) -> String {
    format!("not reachable through {}: {reason}", node.name())
}
