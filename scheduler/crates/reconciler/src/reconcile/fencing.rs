//! Keeps an *exclusive* container from running twice.
//!
//! | container | exclusive with `on_node_loss` |
//! |---|---|
//! | [single writer](shared::is_single_writer) on shared data | any value; `wait` by default |
//! | has a schedule with `overlap: skip` or `queue` | any value; `wait` by default |
//! | has a `container_name`, or another schedule | any value, but not by default |
//! | any other | `wait` or `restore` |
//!
//! Two rules are enough. The state keeps such a container until its node reports its exit or is fenced
//! ([`awaits_fence`]), and nothing that could be its successor starts meanwhile ([`rival`]). The node
//! does its part by never starting it without the managers: see [`Autonomy`].

use std::sync::Arc;

use wharfie_model::cluster::Secret;
use wharfie_model::fencing::{Autonomy, Fence, NodeLossPolicy};
use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::node::{Node, NodeState, NodeStatus};
use wharfie_model::schedule::Overlap;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use super::data::{self, shared};
use super::{slot, volume_copies};
use crate::state::{Change, Draft, State};

/// Returns the policy of an exclusive container, or `None` for any other.
pub fn policy(state: &State, task: &Task) -> Option<NodeLossPolicy> {
    let service = movable_service(state, task)?;
    let is_singleton = service.spec.container_name.is_some() || service.is_scheduled();
    let schedule = service.spec.schedule.as_ref();
    let runs_alone =
        service.is_scheduled() && schedule.is_some_and(|it| it.overlap != Overlap::Replace);
    match service.spec.container.on_node_loss {
        None => {
            (runs_alone || shared::is_single_writer(state, task)).then_some(NodeLossPolicy::Wait)
        }
        Some(NodeLossPolicy::Replace)
            if !is_singleton && !shared::is_single_writer(state, task) =>
        {
            None
        }
        policy => policy,
    }
}

/// Returns the autonomy that a run gets if it is placed now.
pub(super) fn autonomy(state: &State, task: &Task) -> Autonomy {
    match policy(state, task).or_else(|| future_policy(state, task)) {
        None => Autonomy::Full,
        // No other node can run it.
        Some(NodeLossPolicy::Wait) if !data::held_by(state, task).is_empty() => Autonomy::Full,
        Some(NodeLossPolicy::Replace | NodeLossPolicy::Restore) => Autonomy::Leased,
        Some(NodeLossPolicy::Wait) => Autonomy::KeepRunning,
    }
}

/// Returns the policy that a replica would have as the only writer. Scaling down restarts nothing, and a
/// running container cannot be given a lease.
fn future_policy(state: &State, task: &Task) -> Option<NodeLossPolicy> {
    let policy = movable_service(state, task)?.spec.container.on_node_loss;
    policy.filter(|_| !shared::written(state, task).is_empty())
}

fn movable_service<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Service>> {
    state
        .service_of(task)
        .filter(|it| !it.is_standalone() && !it.is_on_each_node())
}

/// Restricts the runs that this decision has made exclusive: their node must not restart them after it was fenced.
pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let affected = draft.changes().iter().flat_map(|change| match change {
        Change::SetService(it) => state.service_tasks(&it.id).cloned().collect(),
        Change::SetVolume(it) if it.spec.is_shared() => volume_copies::users(state, &it.spec.name),
        _ => Vec::new(),
    });
    let exclusive = affected
        .filter(|it| it.autonomy.is_full() && slot::is_live(it) && !autonomy(state, it).is_full());
    for task in Vec::from_iter(exclusive) {
        slot::amend(
            draft,
            Task {
                autonomy: Autonomy::KeepRunning,
                ..Task::clone(&task)
            },
        );
    }
}

/// Returns whether a node may renew the lease of a run. The state must come from a linearizable read.
pub fn may_renew(state: &State, node: &NodeId, task: &TaskId) -> bool {
    let task = state.tasks.get(task).filter(|task| slot::is_live(task));
    task.and_then(|task| node_of(state, task))
        .is_some_and(|own| own.id == *node && own.status != NodeStatus::Down)
}

/// Returns whether this is an exclusive container that may be running.
pub fn awaits_fence(state: &State, task: &Task) -> bool {
    state.container_tasks(&task.container).any(|run| {
        may_be_running(run)
            && policy(state, run).is_some_and(|policy| !is_fenced(state, run, policy))
    })
}

/// Returns whether a run has been told to start, and has not been seen to exit.
pub fn may_be_running(task: &Task) -> bool {
    slot::is_live(task) && task.desired != DesiredState::Ready
}

/// Returns whether enough is known about a run's node to replace the run under this policy.
pub fn is_fenced(state: &State, task: &Task, policy: NodeLossPolicy) -> bool {
    node_of(state, task).is_some_and(|node| {
        let is_off = matches!(
            node.health.fence,
            Some(Fence::Confirmed | Fence::CommandSucceeded)
        );
        allows(state, node, policy) && (is_off || task.autonomy == Autonomy::Leased)
    })
}

/// Like [`is_fenced`], for any run with a lease.
pub fn allows(state: &State, node: &Node, policy: NodeLossPolicy) -> bool {
    match node
        .health
        .fence
        .as_ref()
        .filter(|_| node.status == NodeStatus::Down)
    {
        None => false,
        Some(Fence::Confirmed) => true,
        Some(Fence::CommandSucceeded) => is_automatic(node, policy),
        Some(Fence::LeasesExpired | Fence::CommandFailed(_)) => {
            is_automatic(node, policy) && command(state).is_none()
        }
    }
}

/// A restore loses data, so it does not follow a shutdown: the host is probably rebooting.
fn is_automatic(node: &Node, policy: NodeLossPolicy) -> bool {
    match policy {
        NodeLossPolicy::Wait => false,
        NodeLossPolicy::Replace => true,
        NodeLossPolicy::Restore => !node.health.is_shutting_down(),
    }
}

/// Returns the nodes that are down and have containers to replace without an operator.
pub fn nodes_to_fence(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let nodes = state
        .unavailable_nodes()
        .filter_map(|id| state.nodes.get(id));
    nodes
        .filter(|node| node.status == NodeStatus::Down)
        .filter(|node| {
            // A container that waits for a volume has no node yet.
            let volumes = state
                .volumes
                .values()
                .filter(|it| it.spec.backup.is_some() && it.node() == Some(&node.id));
            let users = volumes.flat_map(|it| volume_copies::users(state, &it.spec.name));
            let mut tasks = state
                .node_tasks(&node.id)
                .cloned()
                .chain(users)
                .filter(|it| !it.status.state.is_terminal());
            tasks.any(|task| policy(state, &task).is_some_and(|policy| is_automatic(node, policy)))
        })
}

pub fn command(state: &State) -> Option<&Secret> {
    state.cluster.as_ref()?.settings.fence_command.as_ref()
}

/// Returns the reason why a container must not start yet: its predecessor may still be running. That
/// may be the container of a removed service, which is how a service gets a new name.
pub fn rival(state: &State, task: &Task) -> Option<String> {
    policy(state, task)?;
    let service = state.service_of(task)?;
    let written = shared::written(state, task);
    let shares_data = |other: &Task| {
        shared::is_single_writer(state, other)
            && !written.is_disjoint(&shared::written(state, other))
    };
    let own = state.service_tasks(&service.id).filter(|other| {
        other.container != task.container
            && (other.slot == task.slot
                || shared::has_one_replica(&service.spec) && other.desired > DesiredState::Running)
            && (state.is_status_stale(other) || shares_data(other))
    });
    let removed = (state.unsettled_services())
        .filter(|other| other.removal.is_some() && other.id != service.id)
        .flat_map(|other| state.service_tasks(&other.id))
        .filter(|other| shares_data(other));
    let other = own
        .chain(removed)
        .find(|other| may_be_running(other) && awaits_fence(state, other))?;
    Some(match awaited(state, other) {
        Some(reason) => format!("waiting {reason}"),
        None => format!("waiting for the previous container {} to stop", other.name),
    })
}

/// Completes the sentence "waiting …" for an exclusive container on a silent node.
pub fn awaited(state: &State, task: &Task) -> Option<String> {
    let node = node_of(state, task).filter(|it| it.state() != NodeState::Ready)?;
    let policy = policy(state, task).filter(|_| awaits_fence(state, task))?;
    let (name, container) = (node.name(), &task.name);
    let advice = format!("If the host is off, run `wharfie node fence {name}`");
    Some(match &node.health.fence {
        _ if needs_operator(state, node, task, policy) => {
            format!("for node {name} to return: {container} may still be running there. {advice}")
        }
        None => format!("for the lease of {container} on node {name} to expire"),
        Some(Fence::CommandFailed(error)) => {
            format!("for node {name} to be fenced: the fence command failed: {error}. {advice}")
        }
        Some(_) => format!("for the fence command to fence node {name}"),
    })
}

fn needs_operator(state: &State, node: &Node, task: &Task, policy: NodeLossPolicy) -> bool {
    !is_automatic(node, policy) || task.autonomy != Autonomy::Leased && command(state).is_none()
}

fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    state.nodes.get(task.node.as_ref()?)
}
