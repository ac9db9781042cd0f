//! Compares the volumes that a node reports with the volumes in the state. The comparison never
//! causes a deletion.
//!
//! | the state has the volume | the node has it | result |
//! |---|---|---|
//! | on this node | yes | the node never recreates the volume after this |
//! | on this node, created | no | the volume is lost, and its containers wait |
//! | elsewhere | yes | the copy is recorded: no move overwrites it, and a user can adopt it |
//!
//! After `cluster restore`, the reports of the nodes in the backup take precedence over the state:
//! a copy that the backup does not know about is newer, and is adopted. So is a host path that a
//! later container has mounted. A host that joins may have a copy of any age. Containers wait for
//! these reports: see [`awaited`](super::awaited).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::copies::Location;
use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::node_health::AfterRestore;
use wharfie_model::service::{PROJECT_LABEL, STACK_LABEL};
use wharfie_model::task::{Task, TaskState};
use wharfie_model::task_report::FormerPath;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::{host_paths, loss, records, set_aside};
use crate::reconcile::{slot, volume_copies};
use crate::state::{Change, Draft, State};

/// How long a node's reports take precedence, from the restore or from its first report. After
/// that, the cluster may have newer data.
const RESTORE_GRACE: Duration = Duration::from_secs(600);

/// Returns whether the node's reports currently take precedence over a restored state.
pub(super) fn is_ahead(draft: &Draft<'_>, node: &NodeId) -> bool {
    let state = draft.state();
    let since = match (state.nodes.get(node)).and_then(|node| node.health.after_restore) {
        Some(AfterRestore::Awaited) => return true,
        Some(AfterRestore::Reported(at)) => Some(at),
        None => state.restored_at,
    };
    state.restored_nodes.contains(node)
        && since.is_some_and(|at| draft.now.since(at) <= RESTORE_GRACE)
}

/// Applies the complete list of a node's named volumes.
pub(crate) fn observe(draft: &mut Draft<'_>, node: &NodeId, present: &[VolumeSpec]) {
    let state = draft.state().clone();
    let Some(node) = state.nodes.get(node) else {
        return;
    };
    let is_ahead = is_ahead(draft, &node.id);
    let present: BTreeMap<&str, &VolumeSpec> =
        (present.iter().map(|spec| (spec.name.as_str(), spec))).collect();
    let volumes = state.volumes.values();
    for volume in volumes.filter(|volume| !volume.removing && !volume.is_for_move) {
        let is_present = present.contains_key(volume.spec.name.as_str());
        if volume.node() == Some(&node.id) {
            let former_name = volume.spec.set_aside_from.as_deref();
            if is_present || !former_name.is_some_and(|name| present.contains_key(name)) {
                observe_home(draft, volume, node, is_present);
            }
        } else if volume.spec.is_shared() {
            if is_present {
                records::change_volume(draft, volume, |copies| copies.add_mount_point(&node.id));
            }
        } else if volume.copy_target() != Some(&node.id) {
            observe_other(draft, volume, &node.id, is_present, is_ahead);
        }
    }
    if !is_ahead {
        return;
    }
    let is_unknown = |spec: &&VolumeSpec| !state.volumes.contains_key(&spec.name);
    for spec in present.into_values().filter(is_unknown) {
        let stack = (spec.labels.get(PROJECT_LABEL)).or_else(|| spec.labels.get(STACK_LABEL));
        let mut volume = Volume::new(spec.clone(), stack.cloned(), draft.now);
        volume.spec.set_aside_from = None;
        adopt(draft, &volume, &node.id);
    }
}

/// Tracks the host paths that were created on a worker, or moved there, after the backup. Repeats
/// in the worker's later reports are ignored, since a user may have moved the paths again by then.
pub(crate) fn observe_paths(draft: &mut Draft<'_>, node: &NodeId, paths: &[FormerPath]) {
    let row = draft.state().nodes.get(node);
    if row.is_none_or(|row| row.health.after_restore != Some(AfterRestore::Awaited)) {
        return;
    }
    for former in paths {
        let state = draft.state().clone();
        let (stack, path) = (&former.stack, &former.path);
        let users = host_paths::users(&state, stack, path);
        let is_newer = (users.iter()).all(|task| task.container_created_at < former.used_since);
        let home = host_paths::home(&state, stack, path);
        if !is_newer || home == Some(node) || !path.starts_with('/') {
            continue;
        }
        records::set(
            draft,
            host_paths::data(stack, path),
            Some(Location::Node(node.clone())),
        );
        for task in users {
            loss::unassign(draft, &task.container, &format!("{path} has moved"));
            volume_copies::move_container(draft, &task.container, node);
        }
    }
}

/// Makes a node's copy the data of a volume, and moves its containers there. The former data stays on its node.
pub fn adopt(draft: &mut Draft<'_>, volume: &Volume, node: &NodeId) {
    let mut volume = volume.clone();
    let name = volume.spec.name.clone();
    let was_in_use = volume.copies.is_in_use_on(node);
    volume.copies.adopt(node);
    if !loss::is_per_node(draft.state(), &name) {
        volume.copies.retire_own();
    }
    if !volume.spec.is_plain() {
        volume.copies.expect_again(draft.now);
    }
    draft.push(Change::SetVolume(Arc::new(volume)));
    unassign_users(draft, &name, |_, task| {
        was_in_use && task.node.as_ref() == Some(node)
    });
    volume_copies::move_users(draft, &name, node);
}

fn observe_home(draft: &mut Draft<'_>, volume: &Volume, node: &Node, is_present: bool) {
    let is_created = volume.copies.is_created();
    // With driver options, the data is outside the volume's directory, which can be recreated.
    if !is_present && !is_created || !volume.spec.is_plain() {
        return;
    }
    if is_present && is_created && volume.spec.set_aside_from.is_none() {
        return;
    }
    let mut volume = volume.clone();
    // The node must never rename a later volume with the former name.
    volume.spec.set_aside_from = None;
    if is_present {
        volume.copies.confirm();
        return draft.push(Change::SetVolume(Arc::new(volume)));
    }
    if loss::has_no_home(draft.state(), &volume) {
        let now = draft.now;
        return records::change_volume(draft, &volume, |copies| copies.expect_again(now));
    }
    loss::lose_volume(draft, &volume, node);
    // Placing a job again would repeat its work.
    unassign_users(draft, &volume.spec.name, |state, task| {
        task.status.state >= TaskState::Starting && slot::must_not_repeat(state, task)
    });
}

fn observe_other(
    draft: &mut Draft<'_>,
    volume: &Volume,
    node: &NodeId,
    is_present: bool,
    is_ahead: bool,
) {
    let is_present =
        is_present && !set_aside::is_being_set_aside(draft.state(), &volume.spec.name, node);
    let is_new = is_present && volume.copies.on(node).is_none();
    if is_new && is_ahead && !loss::is_per_node(draft.state(), &volume.spec.name) {
        return adopt(draft, volume, node);
    }
    if is_new || !is_present && volume.copies.is_unused_on(node) {
        records::change_volume(draft, volume, |copies| copies.observe(node, is_present));
    }
}

fn unassign_users(draft: &mut Draft<'_>, volume: &str, stays: impl Fn(&State, &Task) -> bool) {
    let reason = format!("volume {volume} is not on its node");
    for task in volume_copies::users(draft.state(), volume) {
        if slot::is_latest_run(draft.state(), &task) && !stays(draft.state(), &task) {
            loss::unassign(draft, &task.container, &reason);
        }
    }
}
