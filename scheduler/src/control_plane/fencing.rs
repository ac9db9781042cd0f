//! Records what is known about a node that is down. [`fencing`] decides what follows from it.
//!
//! ```text
//! down ─► leases expired ─► fence command succeeded
//!   └────────────┴─► `node fence` ─► confirmed
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::fencing::{Fence, LEASE_WAIT, NodeLossPolicy};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState, NodeStatus};
use wharfie_model::task::{Task, TaskState};
use wharfie_model::time::Timestamp;

use super::{CommandError, Reply, find_node};
use crate::raft::TICK;
use crate::reconcile::data::{awaited, shared};
use crate::reconcile::fencing;
use crate::state::{Change, Draft, State};

const LEASE_WAIT_TICKS: u64 = (LEASE_WAIT.as_millis() / TICK.as_millis()) as u64;

/// The tick at which the leases of each node have expired, by node and outage. A new leader starts
/// over, and a paused one counts no ticks, so the wait is never too short.
#[derive(Debug, Default)]
pub(super) struct LeaseTimers(BTreeMap<(NodeId, Timestamp), u64>);

impl LeaseTimers {
    /// Starts timers, and returns whether one is due. The state must be committed: until then, managers
    /// still renew the node's leases.
    pub(super) fn check(&mut self, state: &State, tick: u64) -> bool {
        let nodes = fencing::nodes_to_fence(state).filter(|node| node.health.fence.is_none());
        let timers = nodes.map(|node| {
            let outage = (node.id.clone(), node.status_since);
            let due = self.0.get(&outage).copied();
            (outage, due.unwrap_or(tick + LEASE_WAIT_TICKS))
        });
        self.0 = timers.collect();
        self.0.values().any(|due| *due <= tick)
    }

    pub(super) fn record_expired(&self, draft: &mut Draft<'_>, tick: u64) {
        for ((node, since), _) in self.0.iter().filter(|(_, due)| **due <= tick) {
            if let Some(node) =
                still_down(draft.state(), node, *since).filter(|it| it.health.fence.is_none())
            {
                set_fence(draft, node, Fence::LeasesExpired);
            }
        }
    }
}

/// `node fence`
pub(super) fn confirm(draft: &mut Draft<'_>, node: &str) -> Result<Reply, CommandError> {
    let mut node = Node::clone(find_node(draft.state(), node)?);
    if node.state() == NodeState::Ready && !awaited::is_awaited(&node) {
        return Err(CommandError::DataProtection {
            problem: format!("node {} is not down", node.name()),
            remedy:
                "Power off its host, and wait until `wharfie node ls` no longer shows it as ready."
                    .into(),
        });
    }
    if node.status != NodeStatus::Down {
        node.enter(NodeState::Down, draft.now);
    }
    node.status_reason = "fenced by an operator".into();
    set_fence(draft, node, Fence::Confirmed);
    Ok(Reply::Done)
}

pub(super) fn record_command(
    draft: &mut Draft<'_>,
    node: &NodeId,
    down_since: Timestamp,
    error: Option<String>,
) -> Reply {
    let is_open = |node: &Node| {
        matches!(
            node.health.fence,
            Some(Fence::LeasesExpired | Fence::CommandFailed(_))
        )
    };
    if let Some(node) = still_down(draft.state(), node, down_since).filter(is_open) {
        set_fence(
            draft,
            node,
            error.map_or(Fence::CommandSucceeded, Fence::CommandFailed),
        );
    }
    Reply::Done
}

/// Refuses to forget a node's exclusive containers, even with `--force`: their replacements would start at once.
pub(super) fn check_removal(state: &State, node: &Node) -> Result<(), CommandError> {
    let Some(task) = state
        .node_tasks(&node.id)
        .find(|task| fencing::awaits_fence(state, task))
    else {
        return Ok(());
    };
    let name = node.name();
    Err(CommandError::DataProtection {
        problem: format!(
            "container {} may be running on node {name}, and must not run twice",
            task.name
        ),
        remedy: format!(
            "Run `wharfie node drain --wait {name}` first. If the host is off, run `wharfie node fence {name}` instead."
        ),
    })
}

/// Returns the containers that were given up without a fence because they were not single writers.
pub(super) fn abandoned_replicas(state: &State) -> Vec<Arc<Task>> {
    let tasks = state
        .unavailable_nodes()
        .flat_map(|node| state.node_tasks(node));
    tasks
        .filter(|it| {
            it.status.state == TaskState::Orphaned
                && !fencing::is_fenced(state, it, NodeLossPolicy::Replace)
                && !shared::is_single_writer(state, it)
        })
        .cloned()
        .collect()
}

/// Refuses a command that turns a service into a single writer while abandoned replicas may still be writing.
pub(super) fn check_still_replicas(
    state: &State,
    abandoned: &[Arc<Task>],
) -> Result<(), CommandError> {
    let mut writers = abandoned
        .iter()
        .filter(|task| shared::is_single_writer(state, task));
    let Some((task, node)) =
        writers.find_map(|task| Some((task, state.nodes.get(task.node.as_ref()?)?.name())))
    else {
        return Ok(());
    };
    Err(CommandError::DataProtection {
        problem: format!(
            "container {} may still be writing on node {node}, so its service cannot be reduced to one writer or none",
            task.name
        ),
        remedy: format!(
            "Wait for the node to return. If the host is off, run `wharfie node fence {node}` first."
        ),
    })
}

fn still_down(state: &State, node: &NodeId, since: Timestamp) -> Option<Node> {
    let node = state.nodes.get(node)?;
    (node.status == NodeStatus::Down && node.status_since == since).then(|| Node::clone(node))
}

fn set_fence(draft: &mut Draft<'_>, mut node: Node, fence: Fence) {
    if node.health.fence.as_ref() != Some(&fence) {
        node.health.fence = Some(fence);
        draft.push(Change::SetNode(Arc::new(node)));
    }
}
