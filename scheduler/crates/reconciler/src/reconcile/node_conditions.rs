//! Records the health reports of nodes, and derives their conditions.
//!
//! Clock offsets are measured against the leader, whose own clock may be the wrong one. A node therefore has clock skew
//! only if it differs from the median of all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::node_health::{Handover, HostProblems, NodeCondition};
use wharfie_model::task_report::HealthReport;

use crate::state::ingress::is_ingress_node;
use crate::state::{Change, Draft, State};

/// Clock skew threshold: far more than a report's transit time, and less than the resolution of a
/// cron schedule.
const MAX_CLOCK_SKEW_SECONDS: u64 = 30;
/// A stored offset is replaced only by a measurement that differs by this much: measurements jitter.
const CLOCK_TOLERANCE_SECONDS: u64 = 10;
/// Limits on what one node can write into the replicated state: problems of one kind, and the length of each.
const MAX_PROBLEMS: usize = 20;
const MAX_MESSAGE_BYTES: usize = 1000;

/// The conditions of the nodes in one state.
pub struct NodeConditions<'a> {
    state: &'a State,
    median_clock_offset: i64,
    /// The host ports that domains need. Empty unless some firewall closes a port.
    needed_ports: BTreeSet<u16>,
}

impl<'a> NodeConditions<'a> {
    pub fn new(state: &'a State) -> Self {
        let ready = (state.nodes.values()).filter(|node| node.state() == NodeState::Ready);
        let mut offsets: Vec<i64> = ready.map(|node| node.health.clock_offset_seconds).collect();
        offsets.sort_unstable();
        // If the nodes are split evenly, the leader's side wins.
        let middle = [offsets.len().saturating_sub(1) / 2, offsets.len() / 2];
        let candidates = middle.into_iter().filter_map(|index| offsets.get(index));
        let median = candidates.min_by_key(|offset| offset.unsigned_abs());
        let mut needed_ports = BTreeSet::new();
        if (state.nodes.values()).any(|node| !node.health.host.blocked_ports.is_empty()) {
            let routed = state.services.values().filter(|it| it.has_routes());
            let routes = routed.flat_map(|service| &service.spec.routes);
            let of_ui = crate::state::ingress::ui_route(state);
            needed_ports.extend(routes.chain(&of_ui).flat_map(|route| route.host_ports()));
        }
        Self {
            state,
            median_clock_offset: median.copied().unwrap_or(0),
            needed_ports,
        }
    }

    /// Returns a node's conditions, most serious first. The reports of a node that is not ready are
    /// stale.
    pub fn of(&self, node: &Node) -> Vec<NodeCondition> {
        if node.state() != NodeState::Ready {
            return Vec::new();
        }
        let host = &node.health.host;
        let seconds = (node.health.clock_offset_seconds).saturating_sub(self.median_clock_offset);
        let is_skewed = seconds.unsigned_abs() >= MAX_CLOCK_SKEW_SECONDS;
        let disk = host.disk.clone().map(NodeCondition::DiskPressure);
        let memory = (host.memory_below).map(|below| NodeCondition::MemoryPressure { below });
        let clock = is_skewed.then_some(NodeCondition::ClockSkew { seconds });
        let ports = (host.unpublished_ports.iter().cloned()).map(NodeCondition::PortConflict);
        let shutdown = (node.health.is_shutting_down()).then_some(NodeCondition::ShuttingDown);
        let conditions = [shutdown, disk, memory, clock].into_iter().flatten();
        let forwarding = (host.forwarding.iter().cloned()).map(NodeCondition::NoForwarding);
        let ingress = (host.ingress.iter().cloned()).map(NodeCondition::IngressFailure);
        let blocked = (host.blocked_ports.clone().into_iter())
            .filter(|(port, _)| self.needed_ports.contains(port))
            .filter(|_| is_ingress_node(self.state, &node.id))
            .map(|(port, message)| NodeCondition::BlockedPort { port, message });
        let plugins =
            (host.failed_plugins.keys().cloned()).map(|name| NodeCondition::PluginFailure { name });
        let traffic = forwarding.chain(blocked).chain(ingress).chain(ports);
        conditions.chain(traffic).chain(plugins).collect()
    }
}

/// Stores the changes in a node's health report.
pub(super) fn record(draft: &mut Draft<'_>, node: &NodeId, report: &HealthReport) {
    let Some(row) = draft.state().nodes.get(node) else {
        return;
    };
    let mut health = row.health.clone();
    health.host = bounded(&report.problems);
    let handover = health.handover.unwrap_or(Handover::InProgress);
    health.handover = report.is_shutting_down.then_some(handover);
    // Seconds of a timestamp need 35 bits.
    let ahead = report.sent_at.since(draft.now).as_secs().cast_signed();
    let behind = draft.now.since(report.sent_at).as_secs().cast_signed();
    let offset = ahead - behind;
    if offset.unsigned_abs() < CLOCK_TOLERANCE_SECONDS {
        health.clock_offset_seconds = 0;
    } else if offset.abs_diff(health.clock_offset_seconds) >= CLOCK_TOLERANCE_SECONDS {
        health.clock_offset_seconds = offset;
    }
    if health != row.health {
        let mut row = (**row).clone();
        row.health = health;
        draft.push(Change::SetNode(Arc::new(row)));
    }
}

fn bounded(problems: &HostProblems) -> HostProblems {
    fn first<T, C: FromIterator<T>>(all: impl Iterator<Item = T>) -> C {
        all.take(MAX_PROBLEMS).collect()
    }
    let short = |text: &String| text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned();
    let blocked = problems.blocked_ports.iter();
    let plugins = problems.failed_plugins.iter();
    let servers = problems.second_servers.iter();
    HostProblems {
        disk: problems.disk.clone(),
        memory_below: problems.memory_below,
        unpublished_ports: first(problems.unpublished_ports.iter().cloned()),
        blocked_ports: first(blocked.map(|(port, message)| (*port, short(message)))),
        forwarding: first(problems.forwarding.iter().map(short)),
        ingress: first(problems.ingress.iter().map(short)),
        failing_routes: first(problems.failing_routes.iter().map(short)),
        unreachable_tasks: first(problems.unreachable_tasks.clone().into_iter()),
        second_servers: first(servers.map(|(name, other)| (short(name), short(other)))),
        queue_error: problems.queue_error.as_ref().map(short),
        failed_plugins: first(plugins.map(|(name, error)| (short(name), short(error)))),
    }
}
