//! Holds back a restored cluster until its workers have reported their data, or a user has removed
//! them.
//!
//! Any worker may have data that was created or moved after the backup. A container that started
//! before this is known would serve stale or empty data, and whatever it wrote would be left
//! behind.
//!
//! ```text
//! restore ─► new containers with data wait, and deployments are rejected ─► the last report, or `node rm`
//! ```
//!
//! Containers that still exist on their workers keep running. A worker that lacks a container
//! reports it as pending, and the container is placed again.
//!
//! A container does not wait if its worker was running containers on all of its data when it
//! connected, and no other worker says the same. That copy was being served and written anyway, so
//! the wait would protect nothing. A later report of a newer copy still takes precedence.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, Role};
use wharfie_model::node_health::AfterRestore;
use wharfie_model::task::Task;

use super::standalone::NO_STACK;
use super::{Access, Requirement, mounted, records, requirements};
pub use crate::reconcile::place::unschedulable::REJOIN_HINT;
use crate::reconcile::placeholders::filled_container;
use crate::state::specs::spec_of;
use crate::state::{Change, Draft, State};

/// Returns a worker that has not reported its data since the restore.
pub fn node(state: &State) -> Option<&Arc<Node>> {
    state.restored_at?;
    state.nodes.values().find(|node| is_awaited(node))
}

/// Returns whether this container's node must not create it yet.
pub fn is_held(state: &State, task: &Task) -> bool {
    if node(state).is_none() {
        return false;
    }
    let own = task.node.as_ref().and_then(|node| state.nodes.get(node));
    let is_in_use = |data: &Data| own.is_some_and(|node| node.health.data_in_use.contains(data));
    !written_data(state, task).iter().all(is_in_use)
}

/// Returns whether the container must not be placed while a worker's report is pending.
pub fn holds(state: &State, task: &Task) -> bool {
    let (Some(service), Some(spec)) = (state.service_of(task), spec_of(state, task)) else {
        return false;
    };
    // Lost data is the better reason to show.
    let Ok(needed) = requirements(state, service, spec, Some(task)) else {
        return false;
    };
    let own = task.node.as_ref().and_then(|node| state.nodes.get(node));
    let exists = own.is_some_and(|node| node.role == Role::Worker)
        && (state.container_tasks(&task.container)).any(|run| run.status.was_prepared());
    let written = written_data(state, task);
    if exists || written.is_empty() {
        return false;
    }
    only_user(state, &written).is_none_or(|user| !is_tied_to(task, &needed, user))
}

/// Returns the worker that was running containers on all of this data, unless another worker was
/// using some of it too.
fn only_user<'a>(state: &'a State, data: &BTreeSet<Data>) -> Option<&'a NodeId> {
    let mut users =
        (state.nodes.values()).filter(|node| !data.is_disjoint(&node.health.data_in_use));
    let user = users.next()?;
    (users.next().is_none() && data.is_subset(&user.health.data_in_use)).then_some(&user.id)
}

/// Returns whether the container can be placed on this node, and on no other.
fn is_tied_to(task: &Task, needed: &[Requirement], node: &NodeId) -> bool {
    let is_fixed = match &task.node {
        Some(own) => own == node,
        None => needed.iter().any(|data| data.nodes.len() == 1),
    };
    is_fixed && needed.iter().all(|data| data.nodes.contains(node))
}

/// Returns the data that the container writes, in the form in which nodes report it. The containers
/// of a global service only use their own node's data.
fn written_data(state: &State, task: &Task) -> BTreeSet<Data> {
    let service = (state.service_of(task)).filter(|service| !service.is_on_each_node());
    let Some((service, spec)) = service.zip(spec_of(state, task)) else {
        return BTreeSet::new();
    };
    let stack = service.stack.as_deref().unwrap_or(NO_STACK);
    let mut data = mounted(stack, &filled_container(state, spec, task), Access::Write);
    if !task.autonomy.is_full() {
        data.extend(super::shared::written(state, task));
    }
    if task.status.anonymous_volumes {
        data.insert(records::unowned(&task.name));
    }
    data
}

/// Records that a node has reported all of its data in this epoch.
pub(crate) fn observe(draft: &mut Draft<'_>, node: &NodeId, epoch: u64, in_use: &BTreeSet<Data>) {
    let state = draft.state();
    let is_current = (state.cluster.as_ref()).is_some_and(|cluster| cluster.epoch == epoch);
    if let Some(node) = (state.nodes.get(node)).filter(|node| is_current && is_awaited(node)) {
        let mut node = Node::clone(node);
        node.health.after_restore = Some(AfterRestore::Reported(draft.now));
        node.health.data_in_use.clone_from(in_use);
        draft.push(Change::SetNode(Arc::new(node)));
    }
}

/// Returns whether the container had anonymous volumes on its worker at the time of the backup. If
/// so, it must not start with new ones.
pub fn had_anonymous_volumes(state: &State, task: &Task) -> bool {
    task.status.anonymous_volumes
        && (state.restored_at).is_some_and(|at| task.container_created_at < at)
        && (task.node.as_ref().and_then(|node| state.nodes.get(node)))
            .is_some_and(|node| node.health.after_restore.is_some())
}

/// Returns whether the node is a worker that has not reported its data since the restore.
pub fn is_awaited(node: &Node) -> bool {
    node.health.after_restore == Some(AfterRestore::Awaited)
}
