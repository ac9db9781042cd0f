//! Decides which changes bring the actual state to the desired state.
//!
//! ```text
//! nodes ─► rebalance ─► schedule ─► copies ─► autoscale ─► services ─► reschedule ─► canary ─► rollout ─► restart ─► stop ─┐
//!   ▲                                                                                                                      │
//!   └─ until nothing changes ─ interruptions ◄─ handover ◄─ reap ◄─ evaluate ◄─ place ◄─ allocate ◄─ gate ◄─ slot ◄────────┘
//! ```
//!
//! Each pass adds one kind of change to the draft left by the previous passes. Passes are
//! stateless: their progress is derived from the slots and their tasks, so a new leader continues exactly where the
//! last one stopped.

pub mod allocate;
pub mod autoscale;
pub mod canary;
pub mod data;
pub mod disruption;
pub mod fencing;
pub mod gate;
pub mod home;
pub mod network_users;
pub mod node_conditions;
pub mod own_volumes;
pub mod owners;
pub mod place;
pub mod rebalance;
pub mod restart;
pub mod rolling_restart;
pub mod rollout;
pub mod slot;
pub mod ties;

pub mod ca_rotation;
mod colocation;
mod handover;
mod interruptions;
pub mod joined;
pub mod nodes;
pub mod placeholders;
pub mod pre_start_steps;
pub mod reap;
mod reschedule;
mod schedule;
pub mod service_rows;
mod services;
mod stop;
mod unclean_stops;
pub mod volume_copies;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::task_report::{OfflineRestart, Report, is_newer_status};
use wharfie_model::time::Timestamp;

use crate::state::{Change, Draft};

/// Maximum number of rounds. A change may need several in a row: replace, stop, remove, place.
const ROUNDS: usize = 8;

/// Runs the passes until they make no more changes. Returns the time of the next decision, unless
/// something else happens first.
pub fn reconcile(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let mut wake_at = None;
    for _ in 0..ROUNDS {
        let before = draft.len();
        wake_at = round(draft);
        if draft.len() == before {
            #[cfg(debug_assertions)]
            assert_rest(draft, wake_at);
            break;
        }
    }
    wake_at
}

fn round(draft: &mut Draft<'_>) -> Option<Timestamp> {
    ca_rotation::pass(draft);
    nodes::pass(draft);
    let next_move = rebalance::pass(draft);
    let next_run = schedule::pass(draft);
    let next_expiry = volume_copies::pass(draft);
    autoscale::pass(draft);
    services::pass(draft);
    reschedule::pass(draft);
    let next_verdict = canary::pass(draft);
    let next_step = rollout::pass(draft);
    let next_restart = rolling_restart::pass(draft);
    restart::pass(draft);
    stop::pass(draft);
    let next_handover = slot::pass(draft);
    let open = gate::pass(draft);
    let open = allocate::pass(draft, open);
    place::pass(draft, open);
    let next_evaluation = rollout::evaluate(draft);
    data::bind_backups::pass(draft);
    fencing::pass(draft);
    reap::pass(draft);
    handover::pass(draft);
    let next_timeout = interruptions::pass(draft);
    [
        next_timeout,
        next_move,
        next_run,
        next_expiry,
        next_verdict,
        next_step,
        next_restart,
        next_handover,
        next_evaluation,
    ]
    .into_iter()
    .flatten()
    .min()
}

/// Checks that services which were skipped as settled need no change.
#[cfg(debug_assertions)]
fn assert_rest(draft: &mut Draft<'_>, wake_at: Option<Timestamp>) {
    let (mark, before) = (draft.mark(), draft.len());
    draft.mark_all_unsettled();
    let again_at = round(draft);
    assert_eq!(draft.len(), before, "not at rest: {draft:?}");
    // A timer that is too early costs one decision without changes.
    let in_time = again_at.is_none_or(|again_at| wake_at.is_some_and(|at| at <= again_at));
    assert!(in_time, "the timer {wake_at:?} is later than {again_at:?}");
    draft.rewind(mark);
}

/// Applies the parts of a node's report that are new and concern the node's own tasks.
pub fn observe(draft: &mut Draft<'_>, node: &NodeId, report: &Report) {
    // The restart counters come first: the final status of a task is judged by them.
    for restart in &report.offline_restarts {
        count_offline_restart(draft, node, restart);
    }
    // Before the tasks: a container whose volume is missing waits for it, instead of failing.
    if let Some(volumes) = &report.volumes {
        data::inventory::observe(draft, node, volumes);
    }
    data::inventory::observe_paths(draft, node, &report.former_paths);
    data::abandoned::observe(draft, node, &report.abandoned_volumes);
    if let Some(epoch) = report.inventory_epoch {
        data::awaited::observe(draft, node, epoch, &report.data_in_use);
    }
    // Before the tasks: a problem counts only while its task is stopping.
    for (task, problem) in &report.stop_problems {
        unclean_stops::record(draft, node, task, problem);
    }
    for (id, status) in &report.tasks {
        let Some(task) = draft.state().tasks.get(id) else {
            continue;
        };
        if task.node.as_ref() != Some(node) || data::loss::awaits_data(draft.state(), task) {
            continue;
        }
        if status.state == TaskState::Pending && data::awaited::is_held(draft.state(), task) {
            let container = task.container.clone();
            data::loss::unassign(draft, &container, &status.reason);
            continue;
        }
        let status = with_local_time(task, status, draft.now);
        let mut status = task.status.followed_by(status);
        // A node that has already removed the container no longer knows that it has run.
        if status.state == TaskState::Shutdown {
            status.started_at = status.started_at.or(task.status.started_at);
        }
        if is_newer_status(task, &status) {
            let status = restart::fail_if_unhealthy(task, status);
            slot::observe(draft, id, status);
        }
    }
    for id in &report.removed_containers {
        let last = draft.state().container(id);
        let asked = last
            .filter(|run| run.desired == DesiredState::Remove && run.node.as_ref() == Some(node));
        if let Some(run) = asked.cloned() {
            allocate::lease::record_container(draft, &run);
            allocate::spare::record(draft, &run);
            slot::forget(draft, id);
        }
    }
    for name in &report.removed_volumes {
        forget_volume(draft, node, name);
    }
    if let Some(addresses) = &report.unreachable_peers {
        record_unreachable_peers(draft, node, addresses);
    }
    if let Some(health) = &report.health {
        node_conditions::record(draft, node, health);
    }
}

/// Stores a node's unreachable peers, keeping the timestamps of peers that were already
/// unreachable.
fn record_unreachable_peers(draft: &mut Draft<'_>, node: &NodeId, addresses: &BTreeSet<IpAddr>) {
    let state = draft.state();
    let Some(row) = state.nodes.get(node) else {
        return;
    };
    let is_unreachable = |other: &&Arc<Node>| {
        let address = other.address.map(|address| address.ip());
        address.is_some_and(|address| addresses.contains(&address))
    };
    let others = state.nodes.values().filter(|other| other.id != *node);
    let unreachable_peers: BTreeMap<NodeId, Timestamp> = others
        .filter(is_unreachable)
        .map(|other| {
            let since = row.unreachable_peers.get(&other.id).copied();
            (other.id.clone(), since.unwrap_or(draft.now))
        })
        .collect();
    if unreachable_peers != row.unreachable_peers {
        let mut row = (**row).clone();
        row.unreachable_peers = unreachable_peers;
        draft.push(Change::SetNode(Arc::new(row)));
    }
}

/// Replaces the node's timestamp for a new state with the leader's time: the node's clock may be
/// minutes off.
fn with_local_time(task: &Task, status: &TaskStatus, now: Timestamp) -> TaskStatus {
    let same = status.state == task.status.state;
    TaskStatus {
        at: if same { task.status.at } else { now },
        ..status.clone()
    }
}

/// Adds the restarts that a node performed on its own, so that the container is not restarted
/// again.
fn count_offline_restart(draft: &mut Draft<'_>, node: &NodeId, restart: &OfflineRestart) {
    let Some(task) = draft.state().tasks.get(&restart.task) else {
        return;
    };
    let ours = task.node.as_ref() == Some(node) && !task.status.state.is_terminal();
    if !ours || task.restarts >= restart.tally.restarts {
        return;
    }
    let mut task = (**task).clone();
    task.restarts = restart.tally.restarts;
    task.failures = restart.tally.failures;
    slot::amend(draft, task);
}

/// Forgets a copy of a volume that its node has deleted.
fn forget_volume(draft: &mut Draft<'_>, node: &NodeId, name: &str) {
    let state = draft.state();
    let Some(volume) = state.volumes.get(name) else {
        return;
    };
    let is_unwanted = volume
        .copies
        .on(node)
        .is_some_and(|kind| kind == CopyKind::Obsolete || volume.removing && kind.is_assigned());
    if !is_unwanted {
        return;
    }
    let mut volume = (**volume).clone();
    volume.copies.forget(node);
    if !volume.removing || volume.copies.managed().next().is_some() {
        // The data is elsewhere, or other nodes are still deleting their copies.
        draft.push(Change::SetVolume(Arc::new(volume)));
        return;
    }
    reap::finish_removal(draft, volume);
}
