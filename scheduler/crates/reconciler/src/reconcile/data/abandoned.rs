//! Anonymous volumes whose container a node has removed because the cluster did not know it.
//!
//! That happens after `cluster restore`, and when a host leaves and joins again. The node remembers the container's name:
//!
//! ```text
//! node reports the name ─► record ─► the container of that name goes there, and takes the volumes ─► no record
//! `volume adopt` ─────────┘
//! ```

use std::collections::BTreeMap;

use wharfie_model::copies::Copies;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus};
use wharfie_model::time::Timestamp;

use super::{anonymous_volumes, awaited, inventory, records};
use crate::reconcile::data::records::unowned;
use crate::reconcile::slot;
use crate::state::{Draft, State};

/// Applies the container names that a node reports, each with the creation time of the container
/// that last had the volumes.
pub(crate) fn observe(draft: &mut Draft<'_>, node: &NodeId, found: &BTreeMap<String, Timestamp>) {
    if !inventory::is_ahead(draft, node) {
        return;
    }
    for (name, created_at) in found {
        let state = draft.state();
        let is_newer = match slot::named(state, name) {
            // On its own node, a container takes over newer volumes automatically.
            Some(task) if task.node.as_ref() == Some(node) => false,
            Some(task) if is_on_live_node(state, task) => *created_at > task.container_created_at,
            Some(task) => *created_at >= task.container_created_at,
            None => !state.data.contains_key(&unowned(name).key()),
        };
        if is_newer {
            adopt(draft, name, node);
            inherit_age(draft, name, *created_at);
        }
    }
}

/// Gives a container the creation time of the container whose volumes it takes over, so that older
/// volumes on another node are not mistaken for newer ones.
fn inherit_age(draft: &mut Draft<'_>, name: &str, created_at: Timestamp) {
    let task = slot::named(draft.state(), name).filter(|task| is_adopting(draft.state(), task));
    if let Some(task) = task.cloned() {
        slot::amend(
            draft,
            Task {
                container_created_at: created_at,
                ..Task::clone(&task)
            },
        );
    }
}

/// Sends the container with this name to the node that has its volumes: now, or when a deployment creates it.
pub fn adopt(draft: &mut Draft<'_>, name: &str, node: &NodeId) {
    let state = draft.state();
    let task = slot::named(state, name).cloned();
    let service = task.as_ref().and_then(|task| state.service_of(task));
    if service.is_some_and(|service| service.is_standalone() || service.is_on_each_node()) {
        return;
    }
    let data = task
        .as_deref()
        .map_or_else(|| unowned(name), anonymous_volumes);
    let expected = Copies::expected_on(node, draft.now);
    records::change(draft, data, |copies| *copies = expected);
    if let Some(task) = task {
        relocate(draft, &task, node);
    }
}

/// Returns whether the container must take over the abandoned volumes on its node.
pub fn is_adopting(state: &State, task: &Task) -> bool {
    let Some(node) = task.node.as_ref().filter(|_| !state.data.is_empty()) else {
        return false;
    };
    records::copies(state, &anonymous_volumes(task)).and_then(Copies::primary) == Some(node)
}

/// Drops the records of volumes that have their container again.
pub(in crate::reconcile) fn forget_adopted(draft: &mut Draft<'_>) {
    records::forget(draft, |state, record| {
        let (Data::AnonymousVolumes { container, .. }, Some(since)) =
            (&record.data, record.copies.expected_since())
        else {
            return false;
        };
        slot::named(state, container).is_some_and(|task| {
            task.created_at >= since && task.status.was_prepared() && is_adopting(state, task)
        })
    });
}

/// Returns whether the container has a node that may run it.
pub fn is_on_live_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    node.is_some_and(|node| node.status != NodeStatus::Down)
}

fn relocate(draft: &mut Draft<'_>, last: &Task, node: &NodeId) {
    let mut task = Task {
        node: Some(node.clone()),
        ..last.clone()
    };
    let was_refused = was_refused(draft.state(), last);
    if was_refused {
        task.desired = DesiredState::Running;
    }
    if was_refused || !task.status.state.is_terminal() && task.desired <= DesiredState::Running {
        task.status = TaskStatus::new(
            TaskState::New,
            draft.now,
            "its anonymous volumes were found",
        );
        task.created_at = draft.now;
    }
    task.status.anonymous_volumes = true;
    task.status.anonymous_mounts = None;
    slot::relocate(draft, task);
}

/// Returns whether the container is meant to run, but its node has refused to start it without its
/// volumes.
fn was_refused(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Rejected
        && task.desired != DesiredState::Remove
        && awaited::had_anonymous_volumes(state, task)
        && state.service_of(task).is_some_and(|service| {
            service.removal.is_none() && !state.is_stopped(&service.id, task.slot)
        })
}
