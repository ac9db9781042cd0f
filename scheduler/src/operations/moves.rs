//! Checks that volumes can move to a node, with all containers that have to follow them.

use std::sync::Arc;

use wharfie_model::data::{Data, is_path};
use wharfie_model::id::NodeId;
use wharfie_model::node::Node;
use wharfie_model::task::{DesiredState, Task};

use crate::control_plane::{CommandError, check_copy};
use crate::reconcile::data::{directories, movable};
use crate::reconcile::{disruption, place, slot, volume_copies};
use crate::state::State;

const UNREPORTED_HINT: &str = "Anonymous volumes can move once their node has reported them: start the container, and try again.";

/// Checks that the containers can follow the volumes, and that no other data is overwritten unasked.
///
/// # Errors
///
/// Returns the first obstacle, with a way around it.
pub fn check(
    state: &State,
    volumes: &[String],
    to: &NodeId,
    overwrite: bool,
) -> Result<(), CommandError> {
    let node = node(state, to)?.name();
    for name in volumes {
        let Some(volume) = movable::row(state, name) else {
            return refuse_unknown(state, name);
        };
        check_single_copy(state, name)?;
        if volume.node() != Some(to) {
            check_followers(state, name, to)?;
        }
        // Only the node knows whether a user has deleted the files of a directory.
        if volume.copies.is_unused_on(to) && !overwrite && !is_path(name) {
            return refuse(
                format!(
                    "node {node} already has different data in {}",
                    place_of(name)
                ),
                format!(
                    "Use that data with `wharfie volume adopt {name} {node}`, or replace it with `--overwrite`."
                ),
            );
        }
    }
    check_complete(state, volumes, to)
}

/// Checks again what a deployment may have changed about the directories of a move since their containers stopped.
pub(crate) fn check_directories(
    state: &State,
    volumes: &[String],
    to: &NodeId,
) -> Result<(), CommandError> {
    let mut paths = volumes.iter().filter(|name| is_path(name)).peekable();
    if paths.peek().is_none() {
        return Ok(());
    }
    paths.try_for_each(|path| check_followers(state, path, to))?;
    check_complete(state, volumes, to)
}

/// Checks that no container would leave other data behind.
fn check_complete(state: &State, volumes: &[String], to: &NodeId) -> Result<(), CommandError> {
    let Some((container, stays)) = volume_copies::left_behind(state, volumes, to) else {
        return Ok(());
    };
    let node = node(state, to)?.name();
    let remedy = match &stays {
        Data::HostPath { path, .. } if movable::home(state, path).is_none() => format!(
            "Run `wharfie down`, copy the files to the node, and run `wharfie volume adopt {path} {node}` first."
        ),
        Data::Volume { name } | Data::HostPath { path: name, .. } => {
            format!("Move `{name}` with the same command.")
        }
        Data::AnonymousVolumes { .. } => UNREPORTED_HINT.to_owned(),
    };
    refuse(
        format!(
            "container {container} would have to move too, but it uses {stays}, which would stay behind"
        ),
        remedy,
    )
}

fn refuse_unknown(state: &State, name: &str) -> Result<(), CommandError> {
    if is_path(name) {
        return refuse(
            format!("no stack has data at {name} on any node"),
            "Specify the source of a writable bind mount. Sockets, devices, shared storage and system directories do not move.",
        );
    }
    if slot::named(state, name).is_some() {
        let problem = format!("container {name} has no anonymous volumes that can move");
        return refuse(
            problem,
            format!("Those of a job are not kept. {UNREPORTED_HINT}"),
        );
    }
    let volume = name.to_owned();
    Err(CommandError::UnknownVolume { volume })
}

/// Checks that a volume's name stands for the data of one node.
///
/// # Errors
///
/// Fails for a global service's volume, because one node's data would be mistaken for all of it.
pub fn check_single_copy(state: &State, name: &str) -> Result<(), CommandError> {
    if (state.volumes.get(name)).is_none_or(|volume| !volume.copies.has_several()) {
        return Ok(());
    }
    refuse(
        format!("several nodes have their own data in volume {name}"),
        format!(
            "Copy the files of each node with `wharfie cp --index N`. If no global service mounts it anymore, select one node's data with `wharfie volume adopt {name} NODE`."
        ),
    )
}

fn check_followers(state: &State, name: &str, to: &NodeId) -> Result<(), CommandError> {
    let node = node(state, to)?.name();
    if let Some(task) = volume_copies::stranded(state, name, to) {
        let container = &task.name;
        return refuse(
            format!(
                "container {container} would have to move with volume {name}, but only containers created by `wharfie up` can move"
            ),
            format!(
                "Remove the container, move the volume, and create the container again on {node}."
            ),
        );
    }
    if let Some(task) = volume_copies::cut_off_borrower(state, name, to) {
        let container = &task.name;
        return refuse(
            format!(
                "container {container} would have to move with volume {name}, but a container in its `volumes_from` has exited, or was removed or replaced"
            ),
            "Run `wharfie down`, move the volume, and run `wharfie up`.",
        );
    }
    let reason = directories::obstacle(state, name, to);
    (reason.or_else(|| volume_copies::move_obstacle(state, name, to))).map_or(Ok(()), |reason| {
        Err(CommandError::VolumeNotMoved {
            volume: name.to_owned(),
            node: node.to_owned(),
            reason,
        })
    })
}

/// Checks that the containers of all the volumes may stop now, and would start again on the node.
pub(crate) fn check_restart(
    state: &State,
    volumes: &[String],
    to: &NodeId,
) -> Result<(), CommandError> {
    for volume in volumes.iter().filter_map(|name| movable::row(state, name)) {
        check_copy(state, &volume, Some(to))?;
    }
    let mut replicas: Vec<Arc<Task>> = volume_copies::moving_replicas(state, volumes, to);
    replicas.retain(|task| task.desired == DesiredState::Running && task.node.as_ref() != Some(to));
    let node = node(state, to)?;
    if let Some(reason) = place::refusal_of_group(state, &replicas, node) {
        let (node, names) = (node.name(), volumes.join(", "));
        return refuse(
            format!("node {node} cannot run the containers that use {names}: {reason}"),
            "Choose another node, or stop the containers first.",
        );
    }
    Ok(disruption::check(state, &replicas)?)
}

/// Returns a noun phrase for where a node keeps the data with this name.
pub(crate) fn place_of(name: &str) -> String {
    if is_path(name) {
        return name.to_owned();
    }
    format!("a volume named {name}")
}

fn node<'a>(state: &'a State, id: &NodeId) -> Result<&'a Arc<Node>, CommandError> {
    let node = state.nodes.get(id);
    node.ok_or_else(|| CommandError::UnknownNode {
        node: id.to_string(),
    })
}

fn refuse(problem: String, remedy: impl Into<String>) -> Result<(), CommandError> {
    let remedy = remedy.into();
    Err(CommandError::DataProtection { problem, remedy })
}
