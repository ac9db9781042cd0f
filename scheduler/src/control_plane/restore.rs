//! Prepares the state of a backup for a new host, which takes the place of the manager that made the backup.
//!
//! The host keeps the id of the lost node: its containers are those in the state, and it makes them anew, as after the loss
//! of a disk. Other managers count as lost; workers that are still there follow the new epoch, and keep their volumes
//! ([`worker_with`]).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use super::force_new_cluster::{RecoverError, recover};
use crate::model::id::{ContainerId, NodeId};
use crate::model::node::{Node, NodeStatus, Role};
use crate::model::task::{DesiredState, Task, TaskState, TaskStatus};
use crate::model::time::Timestamp;
use crate::raft::PersistedState;
use crate::reconcile::volume_copies;
use crate::state::State;

/// The properties of the new host that differ from those of the lost one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewHost {
    /// `None` without a cluster.
    pub address: Option<SocketAddr>,
    /// As in [`Node::public_key`](crate::model::node::Node::public_key).
    pub public_key: String,
}

/// Returns the worker with the data of a volume, if it is on one. Workers outlive their managers, and what they have is newer
/// than a backup.
pub fn worker_with<'a>(state: &'a State, volume: &str) -> Option<&'a Arc<Node>> {
    let home = state.volumes.get(volume)?.node.as_ref()?;
    let node = state.nodes.get(home)?;
    (node.role == Role::Worker).then_some(node)
}

/// Returns the state with which the new host begins. `volumes` are those whose data it has: they are on this host from now
/// on, and so are their containers.
///
/// # Errors
///
/// Returns [`RecoverError::UnknownNode`] if the state does not know the node.
pub fn restore(
    state: State,
    node: &NodeId,
    host: NewHost,
    volumes: &BTreeSet<String>,
    now: Timestamp,
) -> Result<State, RecoverError> {
    let mut state = state.indexed();
    let Some(row) = state.nodes.get(node) else {
        let node = node.clone();
        return Err(RecoverError::UnknownNode { node });
    };
    let mut row = (**row).clone();
    row.address = host.address;
    row.public_key = host.public_key;
    row.role = Role::Manager;
    row.status = NodeStatus::Ready;
    row.status_reason = String::new();
    row.status_since = now;
    row.unreachable_peers.clear();
    row.health = Default::default();
    state.nodes.insert(node.clone(), Arc::new(row));
    move_users(&mut state, volumes, node, now);
    let workers: BTreeSet<NodeId> = (state.nodes.values())
        .filter(|row| row.role == Role::Worker)
        .map(|row| row.id.clone())
        .collect();
    let names: Vec<String> = state.volumes.keys().cloned().collect();
    for name in names {
        let Some(volume) = state.volumes.get_mut(&name) else {
            continue;
        };
        let volume = Arc::make_mut(volume);
        // The manager that made the copy is gone.
        volume.copy = None;
        // The new host has no old copy that it could delete.
        volume.obsolete_on.remove(node);
        if volumes.contains(&name) {
            volume.node = Some(node.clone());
            // The containers of a service with a volume on each node keep theirs.
            volume.also_on.retain(|other| workers.contains(other));
            let former = volume.moved_from.take();
            volume.moved_from = former.filter(|other| workers.contains(other));
        }
    }
    if state.cluster.is_none() {
        return Ok(state);
    }
    let (_, state) = recover(node, PersistedState::default(), state, now)?;
    Ok(state)
}

/// Moves the containers of restored volumes from lost managers to this host. Those that are to run are placed like new ones:
/// their constraints may exclude it.
fn move_users(state: &mut State, volumes: &BTreeSet<String>, to: &NodeId, now: Timestamp) {
    let containers: BTreeSet<ContainerId> = (volumes.iter())
        .flat_map(|volume| volume_copies::users(state, volume))
        .filter(|task| is_on_lost_manager(state, task, to))
        .map(|task| task.container.clone())
        .collect();
    for container in containers {
        let runs: Vec<Arc<Task>> = state.container_tasks(&container).cloned().collect();
        let Some((last, earlier)) = runs.split_last() else {
            continue;
        };
        for run in earlier {
            state.tasks.remove(&run.id);
        }
        let mut task = Task::clone(last);
        task.resources.clear();
        if task.status.state.is_terminal() || task.desired > DesiredState::Running {
            task.node = Some(to.clone());
        } else {
            task.node = None;
            task.status = TaskStatus::new(TaskState::New, now, "restored from a backup");
        }
        state.tasks.insert(task.id.clone(), Arc::new(task));
    }
}

fn is_on_lost_manager(state: &State, task: &Task, restored: &NodeId) -> bool {
    let node = task.node.as_ref().filter(|node| *node != restored);
    let row = node.and_then(|node| state.nodes.get(node));
    row.is_some_and(|row| row.role == Role::Manager)
}

#[cfg(test)]
mod tests;
