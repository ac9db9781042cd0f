//! Tracks node heartbeats on the leader. This state is volatile and never replicated.
//!
//! ```text
//! ready ──2.5 s without heartbeat──► suspect (no new tasks) ──5 s──► down (written to its row)
//!   ▲                                                                 │
//!   └──────────────────────────── next heartbeat ─────────────────────┘
//! ```
//!
//! Time is measured in ticks of this process, so neither a clock change nor a suspended process
//! makes nodes look unresponsive. A new leader gives every node a full timeout. If half of the
//! nodes, and at least two, are unresponsive at the same time, the fault may be on the leader's
//! side. During such a disruption the nodes are only marked as unknown and keep their containers,
//! until the disruption has lasted too long or a user drains them. After `cluster restore`, the
//! workers get 30 seconds to connect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wharfie_model::cluster::ClusterSettings;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node, NodeState, NodeStatus};
use wharfie_model::node_health::AfterRestore;

use crate::raft::TICK;
use crate::state::{State, Table};

/// Minimum number of silent nodes for a disruption. A single silent node may well be down.
const MIN_SILENT_FOR_DISRUPTION: usize = 2;
/// How long until a disruption is treated as a real loss of nodes, if other nodes can still reach
/// this one.
const MAX_DISRUPTION: Duration = Duration::from_secs(30);
/// The same limit if no node can reach this one, in which case this node is most likely the one cut
/// off.
const MAX_ISOLATION: Duration = Duration::from_secs(5 * 60);
/// How long a worker gets to connect to a restored manager. It first has to learn the new address,
/// which can take longer than the usual timeout.
const RECONNECTION_AFTER_RESTORE: Duration = Duration::from_secs(30);

/// The heartbeats of all nodes, and the current tick.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    ticks: u64,
    last_heartbeats: BTreeMap<NodeId, LastHeartbeat>,
    /// The same nodes, ordered by the tick of their last heartbeat: each decision queries the few
    /// that are late.
    by_age: BTreeSet<(u64, NodeId)>,
    /// The nodes at the last check.
    nodes: Table<NodeId, Node>,
    disrupted: bool,
    /// The tick since which many nodes have been silent.
    silent_since: Option<u64>,
    /// The tick of the last check that found a disruption. Silence before it is ignored.
    disrupted_at: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    at: u64,
    /// The session of the last heartbeat; `None` before the first one.
    session: Option<u64>,
}

/// A node status that must be written to the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeStatusChange {
    pub(super) node: NodeId,
    pub(super) status: NodeState,
    pub(super) reason: String,
}

impl Liveness {
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
    }

    /// Returns the number of ticks since this process started.
    pub(super) fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Gives every node a full timeout when this member becomes the leader.
    pub(super) fn reset_timeouts(&mut self) {
        self.last_heartbeats.clear();
        self.by_age.clear();
        self.disrupted = false;
        self.silent_since = None;
        self.disrupted_at = None;
    }

    /// Records a heartbeat. Sessions are numbered sequentially, and heartbeats from a superseded
    /// session are ignored.
    pub(super) fn record_heartbeat(&mut self, node: NodeId, session: u64) {
        let at = self.ticks;
        let last = self.last_heartbeats.get(&node);
        let latest_session = last.and_then(|heartbeat| heartbeat.session);
        if latest_session.is_none_or(|latest| latest <= session) {
            if let Some(last) = last {
                self.by_age.remove(&(last.at, node.clone()));
            }
            self.by_age.insert((at, node.clone()));
            let session = Some(session);
            self.last_heartbeats
                .insert(node, LastHeartbeat { at, session });
        }
    }

    /// Returns whether so many nodes are unresponsive that none is marked as down.
    pub(super) fn is_disrupted(&self) -> bool {
        self.disrupted
    }

    /// Returns the ready nodes whose heartbeats are late.
    pub(super) fn suspects(&self, state: &State, own: &NodeId) -> BTreeSet<NodeId> {
        let suspect_after = suspect_after(state);
        (self.by_age.iter())
            .take_while(|(at, _)| self.since(*at) >= suspect_after)
            .filter_map(|(_, id)| state.nodes.get(id))
            .filter(|node| node.status == NodeStatus::Ready && node.id != *own)
            .map(|node| node.id.clone())
            .collect()
    }

    /// Returns whether the node's heartbeats are on time, even if it is still marked as down.
    pub(super) fn is_responsive(&self, state: &State, node: &Node, own: &NodeId) -> bool {
        let last = self.last_heartbeats.get(&node.id);
        let has_heartbeat = last.is_some_and(|heartbeat| heartbeat.session.is_some());
        node.id == *own
            || (node.status == NodeStatus::Ready || has_heartbeat)
                && self.silence(&node.id) < suspect_after(state)
    }

    /// Returns the nodes whose status has changed. `own` is the leader's node, which sends no
    /// heartbeats.
    pub(super) fn status_changes(&mut self, state: &State, own: &NodeId) -> Vec<NodeStatusChange> {
        self.sync_nodes(state);
        let suspect_after = suspect_after(state);
        let (mut ready, mut silent) = (0, 0);
        for (node, heartbeat) in state.nodes.values().zip(self.last_heartbeats.values()) {
            // A node that has announced its shutdown is expected to go silent.
            if node.status == NodeStatus::Ready && !node.health.is_shutting_down() {
                let is_silent = node.id != *own && self.since(heartbeat.at) >= suspect_after;
                ready += 1;
                silent += usize::from(is_silent);
            }
        }
        let are_many_silent = silent >= MIN_SILENT_FOR_DISRUPTION && 2 * silent >= ready;
        self.silent_since = are_many_silent.then(|| self.silent_since.unwrap_or(self.ticks));
        let limit = if ready - silent > 1 {
            MAX_DISRUPTION
        } else {
            MAX_ISOLATION
        };
        self.disrupted = (self.silent_since).is_some_and(|tick| self.since(tick) < limit);
        if self.disrupted {
            self.disrupted_at = Some(self.ticks);
        }
        let down_after = settings(state).down_after();
        let nodes = state.nodes.values().zip(self.last_heartbeats.values());
        nodes
            .filter_map(|(node, heartbeat)| self.status_change(down_after, node, *heartbeat, own))
            .collect()
    }

    /// `default_timeout` applies to nodes without a timeout of their own.
    fn status_change(
        &self,
        default_timeout: Duration,
        node: &Node,
        heartbeat: LastHeartbeat,
        own: &NodeId,
    ) -> Option<NodeStatusChange> {
        let silence = self.since(heartbeat.at);
        let mut timeout = node
            .down_after_millis
            .map_or(default_timeout, Duration::from_millis);
        if node.health.after_restore == Some(AfterRestore::Awaited) {
            timeout = timeout.max(RECONNECTION_AFTER_RESTORE);
        }
        let has_heartbeat = heartbeat.session.is_some();
        let is_spared = self.since_disruption() < timeout
            && node.availability != Availability::Drain
            && !node.health.is_shutting_down();
        let status = if node.id == *own || has_heartbeat && silence < timeout {
            NodeState::Ready
        } else if silence < timeout || node.status == NodeStatus::Down {
            return None;
        } else if is_spared {
            NodeState::Unknown
        } else {
            NodeState::Down
        };
        if status == node.state() {
            return None;
        }
        let reason = match status {
            NodeState::Ready => String::new(),
            NodeState::Unknown => "no heartbeat; its containers are not replaced yet".to_owned(),
            NodeState::Down if node.health.is_shutting_down() => "it was shut down".to_owned(),
            NodeState::Down => format!("no heartbeat for {} s", silence.as_secs()),
        };
        Some(NodeStatusChange {
            node: node.id.clone(),
            status,
            reason,
        })
    }

    /// Syncs the tracked nodes with the state. New nodes start with a full timeout; heartbeats of
    /// unknown nodes are dropped.
    fn sync_nodes(&mut self, state: &State) {
        if self.nodes.is_same(&state.nodes) && self.last_heartbeats.len() == state.nodes.len() {
            return;
        }
        let initial = LastHeartbeat {
            at: self.ticks,
            session: None,
        };
        self.last_heartbeats
            .retain(|id, _| state.nodes.contains_key(id));
        for id in state.nodes.keys() {
            self.last_heartbeats.entry(id.clone()).or_insert(initial);
        }
        let heartbeats = self.last_heartbeats.iter();
        self.by_age = heartbeats.map(|(id, last)| (last.at, id.clone())).collect();
        self.nodes = state.nodes.clone();
    }

    /// Returns the time since the last heartbeat, or zero for a node without one.
    fn silence(&self, node: &NodeId) -> Duration {
        let heartbeat = self.last_heartbeats.get(node);
        self.since(heartbeat.map_or(self.ticks, |heartbeat| heartbeat.at))
    }

    /// Returns the time since the last disruption, after which the nodes do not all come back at
    /// the same time.
    fn since_disruption(&self) -> Duration {
        self.disrupted_at.map_or(Duration::MAX, |at| self.since(at))
    }

    fn since(&self, tick: u64) -> Duration {
        let ticks = u32::try_from(self.ticks - tick).unwrap_or(u32::MAX);
        TICK.saturating_mul(ticks)
    }
}

fn suspect_after(state: &State) -> Duration {
    let cluster = state.cluster.as_ref();
    let settings = cluster.map(|cluster| cluster.settings.suspect_after());
    settings.unwrap_or_else(|| ClusterSettings::default().suspect_after())
}

fn settings(state: &State) -> ClusterSettings {
    let cluster = state.cluster.as_ref();
    cluster.map_or_else(ClusterSettings::default, |cluster| cluster.settings.clone())
}

#[cfg(test)]
mod tests;
