//! The anonymous volumes of a slot, by the names that its node has reported.
//!
//! A successor inherits the names, and each assignment repeats them. A node that has received a volume in a
//! [move](super::movable) therefore knows which container mounts it, and where.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::task::Task;
use wharfie_model::volume::is_generated_name;

use super::keeps_anonymous_volumes;
use crate::reconcile::slot;
use crate::state::State;

/// Returns whether this is one of the anonymous volumes of a task's container.
pub fn has(task: &Task, volume: &str) -> bool {
    task.status.anonymous_names().any(|name| name == volume) && is_generated_name(volume)
}

/// Returns the containers that keep their data in this volume.
pub fn holders<'a>(state: &'a State, volume: &str) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks.values();
    tasks.filter(move |task| has(task, volume) && is_holder(state, task))
}

/// Returns the node of a volume. If its containers disagree, none of them is believed.
pub(super) fn home<'a>(state: &'a State, volume: &str) -> Option<&'a NodeId> {
    let mut nodes = holders(state, volume).filter_map(|task| task.node.as_ref());
    let first = nodes.next()?;
    nodes.all(|node| node == first).then_some(first)
}

/// Returns the names behind [`Data::AnonymousVolumes`], or `None` for other data, and if some are not known.
pub fn names(state: &State, data: &Data) -> Option<BTreeSet<String>> {
    let Data::AnonymousVolumes {
        service: Some(service),
        container,
    } = data
    else {
        return None;
    };
    let mut names = BTreeSet::new();
    for task in state.service_tasks(service) {
        if task.name == *container && is_holder(state, task) {
            task.status.anonymous_names().next()?;
            names.extend(task.status.anonymous_names().map(str::to_owned));
        }
    }
    // A worker must not get a named volume or a directory moved by reporting it.
    let are_valid = names.iter().all(|name| is_generated_name(name));
    (are_valid && !names.is_empty()).then_some(names)
}

/// Returns whether a container has anonymous volumes, and a move has brought all of them to this node.
pub fn have_arrived(state: &State, task: &Task, node: &NodeId) -> bool {
    let is_there = |name: &str| state.volumes.get(name).and_then(|row| row.node()) == Some(node);
    task.status.anonymous_names().next().is_some() && task.status.anonymous_names().all(is_there)
}

/// Returns whether a move is copying the anonymous volumes of a container, or is to delete them on this node.
pub fn are_moving(state: &State, task: &Task, node: &NodeId) -> bool {
    let mut rows = (task.status.anonymous_names()).filter_map(|name| state.volumes.get(name));
    rows.any(|row| row.copy.is_some() || row.copies.on(node).is_some_and(CopyKind::is_doomed))
}

fn is_holder(state: &State, task: &Task) -> bool {
    slot::is_latest_run(state, task)
        && (state.service_of(task)).is_some_and(|service| keeps_anonymous_volumes(service, task))
}
