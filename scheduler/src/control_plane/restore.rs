//! Prepares a backup's state for a new host, which takes the place of the manager that made the
//! backup.
//!
//! The host keeps the lost node's id: it inherits that node's containers in the state and recreates
//! them, as after a disk loss. Other managers are considered lost. Surviving workers follow the new
//! epoch and keep their volumes ([`worker_with`]). Any data of the lost node that the new host
//! lacks is marked as lost, and its containers wait for it. Other containers with data wait for the
//! workers' reports: see [`awaited`]. The dependents of a waiting container wait as well.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeState, Role};
use wharfie_model::node_health::AfterRestore;
use wharfie_model::stack::StackRemoval;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::time::Timestamp;

use super::force_new_cluster::{RecoverError, recover};
use crate::assignment::spec_of;
use crate::raft::PersistedState;
use crate::reconcile::data::{self, awaited, loss, standalone};
use crate::reconcile::{slot, volume_copies};
use crate::state::draft::IdGenerator;
use crate::state::{Change, Draft, State};

const RESTORED: &str = "restored from a backup";

/// The properties in which the new host differs from the lost one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewHost {
    pub hostname: String,
    /// `None` without a cluster.
    pub address: Option<SocketAddr>,
    /// As in [`Node::public_key`](wharfie_model::node::Node::public_key).
    pub public_key: String,
    /// The recorded host paths, the paths of standalone containers and the devices of volumes that have files on this host.
    pub paths: BTreeSet<String>,
}

/// Returns the worker that holds a volume's data, if any. Workers outlive their managers, and their
/// data is newer than a backup.
pub fn worker_with<'a>(state: &'a State, volume: &str) -> Option<&'a Arc<Node>> {
    let home = state.volumes.get(volume)?.node()?;
    let node = state.nodes.get(home)?;
    (node.role == Role::Worker).then_some(node)
}

/// Returns the services that a user has stopped, in whole or in part, as `STACK/SERVICE`. A restore
/// stops them on the workers too. Migrations and jobs without a schedule are left out: starting them
/// would repeat their work.
pub fn stopped_services(state: &State) -> BTreeSet<String> {
    let mut stopped = BTreeSet::new();
    for service in state.services.values() {
        let is_stopped = if service.is_scheduled() {
            service.job.as_ref().is_some_and(|job| job.is_stopped)
        } else {
            state.has_stopped_slots(&service.id) && !slot::runs_once(state, service)
        };
        if let Some(stack) = &service.stack
            && is_stopped
            && service.removal.is_none()
            && !service.is_one_off()
        {
            stopped.insert(format!("{stack}/{}", service.spec.name));
        }
    }
    stopped
}

/// Returns the new host's initial state. `volumes` are the volumes whose data the host has. From
/// now on they are on this host, and so are their containers.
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
    let former = row.clone();
    let mut row = (**row).clone();
    row.description.hostname = super::node_name::choose(&state, node, &host.hostname);
    row.address = host.address;
    row.public_key = host.public_key;
    row.role = Role::Manager;
    row.enter(NodeState::Ready, now);
    row.status_reason = String::new();
    row.unreachable_peers.clear();
    row.health = Default::default();
    state.nodes.insert(node.clone(), Arc::new(row));
    state.restored_at = Some(now);
    let others = state.nodes.keys().filter(|other| *other != node);
    state.restored_nodes = Arc::new(others.cloned().collect());
    cancel_deletions(&mut state, now);
    if let Some(repository) = state.repository.as_mut().map(Arc::make_mut) {
        repository.status = repository.status.forked(now);
    }
    let mut ids = IdGenerator::new([0; 32]);
    let mut draft = Draft::new(&state, &mut ids, now);
    loss::lose_node(&mut draft, &former, |data| match data {
        Data::Volume { name } => volumes.contains(name) || is_mounted(&state, name, &host.paths),
        Data::HostPath { path, .. } => host.paths.contains(path),
        Data::AnonymousVolumes { .. } => false,
    });
    standalone::lose_host(&mut draft, &former, |path| host.paths.contains(path.name()));
    move_users(&mut draft, volumes, node);
    hold_containers(&mut draft, node);
    let (_, mut state) = draft.into_parts();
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
        // The new host has no old copies.
        volume.copies.observe(node, false);
        if volume.spec.backup.is_some() || volume.backups.is_some() {
            volume.backups = Some(volume.backup_status().forked(now));
        }
        if volumes.contains(&name) {
            // The containers of a service with a volume on each node keep theirs.
            let is_replaced =
                |other: &&NodeId| !workers.contains(*other) || volume.node() == Some(*other);
            let replaced = volume.copies.nodes(CopyKind::is_in_use).filter(is_replaced);
            for other in Vec::from_iter(replaced.cloned()) {
                volume.copies.forget(&other);
            }
            volume.copies.adopt(node);
        }
    }
    let mut draft = Draft::new(&state, &mut ids, now);
    await_workers(&mut draft, node);
    hold_dependents(&mut draft, node);
    let (_, mut state) = draft.into_parts();
    let Some(cluster) = &mut state.cluster else {
        return Ok(state);
    };
    // Workers may have followed a later epoch than the backup's, for example from an earlier
    // restore of the same file.
    let seconds = now.since(Timestamp::EPOCH).as_secs();
    Arc::make_mut(cluster).epoch = cluster.epoch.max(seconds);
    let (_, state) = recover(node, PersistedState::default(), state, now)?;
    Ok(state)
}

/// Cancels the deletions and operations that were pending at the time of the backup: a node may have newer data under the same name.
fn cancel_deletions(state: &mut State, now: Timestamp) {
    let volumes = state.volumes.values().cloned().map(|mut row| {
        let volume = Arc::make_mut(&mut row);
        // The manager that made the copy is gone.
        volume.copy = None;
        volume.copies.cancel_deletions();
        if std::mem::take(&mut volume.removing) {
            volume.copies.expect_again(now);
        }
        (volume.spec.name.clone(), row)
    });
    state.volumes = volumes.collect();
    state.operations = Arc::default();
    let stacks = state.stacks.values().cloned().map(|mut stack| {
        if stack.removal == Some(StackRemoval::DeleteVolumes) {
            Arc::make_mut(&mut stack).removal = Some(StackRemoval::KeepVolumes);
        }
        (stack.name.clone(), stack)
    });
    state.stacks = stacks.collect();
}

/// Returns whether driver options specify where a volume's data is, and the new host finds it
/// there. A backup never contains such data.
fn is_mounted(state: &State, volume: &str, paths: &BTreeSet<String>) -> bool {
    state.volumes.get(volume).is_some_and(|volume| {
        let device = volume.spec.host_device();
        !volume.spec.is_plain() && device.is_none_or(|device| paths.contains(device))
    })
}

/// Keeps the new host from starting containers whose data it lacks.
fn hold_containers(draft: &mut Draft<'_>, node: &NodeId) {
    let state = draft.state();
    let lacks_data = |task: &&Arc<Task>| {
        let definition = state.service_of(task).zip(spec_of(state, task));
        definition.is_some_and(|(service, spec)| {
            data::requirements(state, service, spec, Some(task)).map_or(true, |needed| {
                needed.iter().any(|needed| !needed.nodes.contains(node))
            })
        })
    };
    let tasks = state.node_tasks(node).filter(lacks_data);
    let containers: BTreeSet<ContainerId> = tasks.map(|task| task.container.clone()).collect();
    for container in containers {
        loss::unassign(draft, &container, RESTORED);
    }
}

/// Keeps the new host from starting containers with data before the workers have reported theirs.
fn await_workers(draft: &mut Draft<'_>, own: &NodeId) {
    let state = draft.state().clone();
    for node in state.nodes.values() {
        let mut node = Node::clone(node);
        node.health.after_restore = (node.role == Role::Worker).then_some(AfterRestore::Awaited);
        node.health.data_in_use.clear();
        draft.push(Change::SetNode(Arc::new(node)));
    }
    if awaited::node(draft.state()).is_none() {
        return;
    }
    for task in (state.node_tasks(own)).filter(|task| awaited::holds(&state, task)) {
        loss::unassign(draft, &task.container, RESTORED);
    }
}

/// Keeps the new host from starting containers before their dependencies that are held back.
fn hold_dependents(draft: &mut Draft<'_>, own: &NodeId) {
    let should_run =
        |task: &Task| task.desired == DesiredState::Running && !task.status.state.is_terminal();
    let is_held = |task: &Task| should_run(task) && task.status.state < TaskState::Assigned;
    // Each round follows the chains of dependencies by one link.
    let mut seen: BTreeSet<ContainerId> = BTreeSet::new();
    loop {
        let state = draft.state().clone();
        let has_held_dependency = |task: &Task| {
            let stack = state.service_of(task).and_then(|it| it.stack.as_deref());
            stack
                .zip(spec_of(&state, task))
                .is_some_and(|(stack, spec)| {
                    (spec.depends_on.keys())
                        .filter_map(|name| state.service_named(stack, name))
                        .any(|other| state.service_tasks(&other.id).any(|task| is_held(task)))
                })
        };
        let known = seen.len();
        for task in state.node_tasks(own) {
            if should_run(task) && has_held_dependency(task) && seen.insert(task.container.clone())
            {
                loss::unassign(draft, &task.container, RESTORED);
            }
        }
        if seen.len() == known {
            return;
        }
    }
}

/// Moves the containers of restored volumes from lost managers to this host. Containers that should
/// be running are placed like new ones, since their constraints may exclude this host.
fn move_users(draft: &mut Draft<'_>, volumes: &BTreeSet<String>, to: &NodeId) {
    let state = draft.state().clone();
    let containers: BTreeSet<ContainerId> = (volumes.iter())
        .flat_map(|volume| volume_copies::users(&state, volume))
        .filter(|task| {
            is_on_lost_manager(&state, task, to) && !standalone::has_local_data(&state, task)
        })
        .map(|task| task.container.clone())
        .collect();
    for container in containers {
        let Some(last) = state.container(&container) else {
            continue;
        };
        if let Some(former) = last.node.as_ref().and_then(|node| state.nodes.get(node)) {
            loss::lose_anonymous_volumes(draft, last, former);
        }
        let mut task = Task::clone(last);
        if task.status.state.is_terminal() || task.desired > DesiredState::Running {
            task.node = Some(to.clone());
        } else {
            let is_standalone = state
                .service_of(last)
                .is_some_and(|service| service.is_standalone());
            task.node = is_standalone.then(|| to.clone());
            task.status = TaskStatus::new(TaskState::New, draft.now, RESTORED);
        }
        slot::relocate(draft, task);
    }
}

fn is_on_lost_manager(state: &State, task: &Task, restored: &NodeId) -> bool {
    let node = task.node.as_ref().filter(|node| *node != restored);
    let row = node.and_then(|node| state.nodes.get(node));
    row.is_some_and(|row| row.role == Role::Manager)
}

#[cfg(test)]
mod tests;
