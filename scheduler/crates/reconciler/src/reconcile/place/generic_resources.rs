//! Grants generic resources of a node to its containers: by name, if they have names.
//!
//! ```text
//! node: gpu = a, b, c      other containers: gpu = b      requested: gpu, 2      granted: a, c
//! ```
//!
//! A container keeps its grants like its addresses. After a stop it gets the same ones again, and waits if
//! another container has them now.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::container::ContainerSpec;
use wharfie_model::id::NodeId;
use wharfie_model::task::{DesiredState, Task};

use crate::state::State;
use crate::state::resource_usage::holds_resources;

/// Returns the resources granted to a task on an eligible node.
pub(super) fn of(
    state: &State,
    spec: &ContainerSpec,
    task: &Task,
    node: &NodeId,
) -> BTreeMap<String, Vec<String>> {
    let requested = &spec.resources.generic_reservations;
    if requested.is_empty() || !task.resources.is_empty() {
        return task.resources.clone();
    }
    let named = state
        .nodes
        .get(node)
        .map(|row| &row.description.named_resources);
    let grant = |(kind, count): (&String, &u64)| {
        let granted = match named.and_then(|named| named.get(kind)) {
            None => vec![count.to_string()],
            Some(all) => {
                let held = held(state, node, kind, task);
                let free = all.iter().filter(|name| !held.contains(name.as_str()));
                let most = usize::try_from(*count).unwrap_or(usize::MAX);
                free.take(most).cloned().collect()
            }
        };
        (kind.clone(), granted)
    };
    requested.iter().map(grant).collect()
}

/// Returns the kind of a granted resource that another container has taken.
pub(super) fn taken(state: &State, task: &Task) -> Option<String> {
    let node = task.node.as_ref()?;
    let named = &state.nodes.get(node)?.description.named_resources;
    let mut granted = task.resources.iter();
    let conflict = granted.find(|(kind, names)| {
        named.contains_key(*kind) && {
            let held = held(state, node, kind, task);
            names.iter().any(|name| held.contains(name.as_str()))
        }
    });
    conflict.map(|(kind, _)| kind.clone())
}

/// Returns the named resources of a kind that other containers on a node hold.
fn held<'a>(state: &'a State, node: &NodeId, kind: &str, own: &Task) -> BTreeSet<&'a str> {
    // A prepared container gets the resources of its predecessor.
    let is_predecessor = |task: &Task| {
        own.desired == DesiredState::Ready && task.service == own.service && task.slot == own.slot
    };
    let others = state.node_tasks(node).filter(|task| {
        task.container != own.container && holds_resources(task) && !is_predecessor(task)
    });
    let names = others.filter_map(|task| task.resources.get(kind));
    names.flatten().map(String::as_str).collect()
}
