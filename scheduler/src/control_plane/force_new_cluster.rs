//! Creates a new single-manager raft group after a permanent loss of quorum.
//!
//! The manager keeps its whole log: every entry was at least proposed, and may have been committed.
//! The epoch is incremented, so that nodes follow the new group and ignore the old members, which
//! must rejoin.

use std::sync::Arc;

use thiserror::Error;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState, Role};
use wharfie_model::time::Timestamp;

use crate::raft::{self, EntryKind, HardState, Members, PersistedState, SnapshotMeta};
use crate::state::{Batch, State};

/// Reason why the cluster cannot be recovered.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecoverError {
    #[error("this host is not part of a cluster: there is nothing to recover")]
    NoCluster,
    #[error("node `{node}` is not in the cluster's state")]
    UnknownNode { node: NodeId },
}

/// Converts a manager's persisted state into the state of a single-member group.
///
/// # Errors
///
/// Returns [`RecoverError`] if there is no cluster, or the node is not part of it.
pub fn recover(
    node: &NodeId,
    restored: PersistedState,
    state: State,
    now: Timestamp,
) -> Result<(PersistedState, State), RecoverError> {
    let last = restored.entries.last();
    let (index, term) = last.map_or((restored.snapshot.index, restored.snapshot.term), |entry| {
        (entry.index, entry.term)
    });
    let mut state = state.indexed();
    for entry in &restored.entries {
        if entry.kind == EntryKind::Batch
            && let Ok(batch) = serde_json::from_slice::<Batch>(&entry.data)
        {
            // A batch for another version of the state had no effect before, either.
            let _ = state.apply(&batch);
        }
    }
    let Some(cluster) = &mut state.cluster else {
        return Err(RecoverError::NoCluster);
    };
    Arc::make_mut(cluster).epoch += 1;
    demote_other_managers(&mut state, node, now)?;
    state.version += 1;
    let vote = HardState {
        term: restored.vote.term.max(term),
        candidate: 0,
        commit: index,
    };
    let snapshot = SnapshotMeta {
        index,
        term,
        members: Members::single(raft::raft_id(node)),
    };
    let restored = PersistedState {
        vote,
        snapshot,
        entries: Vec::new(),
    };
    Ok((restored, state))
}

/// Turns the other managers into workers that are down.
fn demote_other_managers(
    state: &mut State,
    node: &NodeId,
    now: Timestamp,
) -> Result<(), RecoverError> {
    if !state.nodes.contains_key(node) {
        let node = node.clone();
        return Err(RecoverError::UnknownNode { node });
    }
    let demote = |row: Arc<Node>| {
        let mut row = Arc::unwrap_or_clone(row);
        // A fenced node may have returned since this state was current.
        row.health.fence = None;
        if row.id == *node {
            row.role = Role::Manager;
        } else if row.role == Role::Manager {
            row.role = Role::Worker;
            row.enter(NodeState::Down, now);
            row.status_reason =
                "removed from the managers by `cluster recover` or `cluster restore`".to_owned();
        }
        (row.id.clone(), Arc::new(row))
    };
    state.nodes = state.nodes.values().cloned().map(demote).collect();
    Ok(())
}

#[cfg(test)]
mod tests;
