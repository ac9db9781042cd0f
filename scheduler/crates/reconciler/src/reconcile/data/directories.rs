//! The rules for [moving](super::movable) the directory of a bind mount.
//!
//! The files belong to the host and to no stack, so a move concerns every container and every record on the node whose
//! path overlaps. The nodes check what only they can see: links, mount points, and files at the destination.

use std::path::Path;

use wharfie_model::content_template::is_template;
use wharfie_model::copies::{Copies, Location};
use wharfie_model::data::is_path;
use wharfie_model::id::NodeId;
use wharfie_model::task::{DesiredState, Task};

use super::host_paths::{self, BindMount, overlaps, recorded};
use super::{records, volume_sources};
use crate::state::specs::spec_of;
use crate::state::{Draft, State};

/// A container may write to these, but they and all their contents belong to the host.
const HOST_TREES: [&str; 9] = [
    "/bin",
    "/boot",
    "/lib",
    "/lib64",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/var/lib/docker",
];
/// These belong to the host, but a project may have a directory inside them.
const HOST_DIRECTORIES: [&str; 13] = [
    "/home",
    "/media",
    "/mnt",
    "/opt",
    "/root",
    "/usr",
    "/usr/local",
    "/usr/share",
    "/var",
    "/var/cache",
    "/var/lib",
    "/var/spool",
    "/var/tmp",
];

/// Returns whether a name in a move is a directory, and is or contains this path.
pub fn contains(name: &str, path: &str) -> bool {
    is_path(name) && Path::new(path).starts_with(name)
}

/// Returns the record of a path that some stack keeps on a node.
pub(super) fn copies<'a>(state: &'a State, path: &str) -> Option<&'a Copies> {
    let mut records = recorded(state);
    let (.., copies) =
        records.find(|(_, other, copies)| *other == path && copies.primary().is_some())?;
    Some(copies)
}

/// Returns the outermost directory around a path that is data on this node. Only that one can move.
pub fn outermost<'a>(state: &'a State, path: &'a str, node: &NodeId) -> &'a str {
    let around = recorded(state)
        .filter(|(_, other, copies)| copies.primary() == Some(node) && contains(other, path));
    let paths = around.map(|(_, other, _)| other);
    paths.min_by_key(|other| other.len()).unwrap_or(path)
}

/// Returns whether a task mounts some of a directory on the node that has it, or is waiting for a node. A global
/// service reads whatever its own node has.
pub fn is_mounted_by(state: &State, task: &Task, path: &str) -> bool {
    let Some(service) = is_path(path).then(|| state.service_of(task)).flatten() else {
        return false;
    };
    let is_mounted = mounts(state, task).any(|mount| {
        overlaps(&mount.path, path) && (mount.is_writable || !service.is_on_each_node())
    });
    // Nothing says which bind mounts a container has kept from a source that is gone.
    let may_borrow = || {
        let stack = service.stack.as_deref();
        stack.is_some_and(|stack| host_paths::home(state, stack, path).is_some())
            && volume_sources(state, task).iter().any(Option::is_none)
    };
    let is_there = || {
        task.node.is_none() || task.node.as_ref() == copies(state, path).and_then(Copies::primary)
    };
    (is_mounted || may_borrow()) && is_there()
}

/// Returns the reason why a directory cannot move to this node, whatever its own containers are doing.
pub fn obstacle(state: &State, path: &str, to: &NodeId) -> Option<String> {
    let own = copies(state, path)?;
    let from = own.primary()?;
    let is_of_host = HOST_TREES.iter().any(|tree| contains(tree, path))
        || (HOST_DIRECTORIES.iter()).any(|other| Path::new(other) == Path::new(path));
    if is_of_host || is_template(path) {
        return Some("it belongs to its host; mount it with `:ro`, or mount only the project's own directory".into());
    }
    if !own.is_created() {
        return Some(
            "its node has not created it; if its containers only read it, mount it with `:ro`"
                .into(),
        );
    }
    let outer = outermost(state, path, from);
    if outer != path {
        return Some(format!(
            "it is inside {outer}, which is data too; move that directory"
        ));
    }
    let rival = recorded(state).find_map(|(stack, other, copies)| {
        let home = copies.primary().filter(|home| *home != from)?;
        let node = state.nodes.get(home)?.name();
        (other == path || home == to && overlaps(other, path))
            .then(|| format!("stack {stack} has data of its own in {other} on node {node}"))
    });
    rival
        .or_else(|| volume_at(state, path, [from, to]))
        .or_else(|| container_at(state, path, to))
}

/// Gives a directory and the paths inside it to the node that has received it. The source becomes a former copy.
pub fn hand_over(draft: &mut Draft<'_>, path: &str, to: &NodeId) {
    let (state, now) = (draft.state(), draft.now);
    let Some(from) = copies(state, path).and_then(Copies::primary).cloned() else {
        return;
    };
    let inside = recorded(state).filter(|(_, other, _)| contains(path, other));
    for data in Vec::from_iter(inside.map(|(stack, other, _)| host_paths::data(stack, other))) {
        records::change(draft, data, |copies| match copies.location() {
            Some(Location::Node(home)) if home == from => {
                let was_created = copies.is_created();
                copies.adopt(to);
                copies.retire_own();
                if !was_created {
                    copies.expect_again(now);
                }
            }
            Some(Location::AnyOf(mut nodes)) if nodes.contains(&from) => {
                nodes.remove(&from);
                nodes.insert(to.clone());
                copies.limit_to(nodes);
            }
            Some(Location::Node(_) | Location::AnyOf(_) | Location::Lost(_)) | None => {}
        });
    }
}

/// Describes a volume whose driver options lead into the directory on one of these nodes.
fn volume_at(state: &State, path: &str, nodes: [&NodeId; 2]) -> Option<String> {
    state.volumes.values().find_map(|volume| {
        let device = volume
            .spec
            .host_device()
            .filter(|_| !volume.spec.is_for_bind)?;
        let is_there = nodes.iter().any(|node| volume.copies.is_in_use_on(node));
        (is_there && overlaps(device, path))
            .then(|| format!("volume {} has its files in {device}", volume.spec.name))
    })
}

/// Describes a container on the destination that would lose its directory, or could write to the new one.
fn container_at(state: &State, path: &str, node: &NodeId) -> Option<String> {
    let mut tasks = state
        .node_tasks(node)
        .filter(|task| task.desired != DesiredState::Remove);
    tasks.find_map(|task| {
        let mount = mounts(state, task).find(|mount| {
            contains(path, &mount.path) || mount.is_writable && overlaps(&mount.path, path)
        })?;
        Some(format!(
            "container {} mounts {} on that node",
            task.name, mount.path
        ))
    })
}

fn mounts(state: &State, task: &Task) -> impl Iterator<Item = BindMount> {
    let mounts = spec_of(state, task).map(|spec| host_paths::mounts_of(state, spec, Some(task)));
    mounts.into_iter().flatten()
}
