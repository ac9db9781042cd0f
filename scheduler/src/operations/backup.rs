//! Decides when a backup into the repository runs, and when it ends without a snapshot.
//!
//! A backup only reads, so it claims its volumes only against other backups, which take turns. It runs beside a move or a
//! restore that is still being prepared, and gives way once that holds the containers. Nothing else ever waits for a backup.

use std::sync::Arc;

use wharfie_model::backup::{BackupTrigger, VolumeBackup};
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;
use wharfie_model::operation::{Failure, Operation, OperationId};

use super::{Step, active, moves};
use crate::backups;
use crate::control_plane::CommandError;
use crate::state::State;

/// Describes a backup of volumes that are on one node.
///
/// # Errors
///
/// Fails if there is no repository, or if the first volume has no [`node`].
pub fn plan(
    state: &State,
    volumes: &[String],
    trigger: BackupTrigger,
) -> Result<VolumeBackup, CommandError> {
    let Some(repository) = &state.repository else {
        return Err(CommandError::DataProtection {
            problem: "there is no backup repository".into(),
            remedy: "Set one with `wharfie repository set LOCATION`.".into(),
        });
    };
    let first = volumes.first().map_or("", String::as_str);
    let home = state.volumes.get(first).and_then(|volume| volume.node());
    Ok(VolumeBackup {
        repository: repository.id.clone(),
        contents: backups::series(state, volumes),
        node: home.map_or_else(|| node(state, first), Ok)?.clone(),
        trigger,
    })
}

/// Returns the node that can take a snapshot of a volume.
///
/// # Errors
///
/// Returns the reason why the volume has no snapshots, or cannot have one now.
pub fn node<'a>(state: &'a State, name: &str) -> Result<&'a NodeId, CommandError> {
    moves::check_single_copy(state, name)?;
    let Some(volume) = state.volumes.get(name) else {
        let volume = name.to_owned();
        return Err(CommandError::UnknownVolume { volume });
    };
    let (reason, remedy) = if volume.spec.is_shared() {
        ("is shared", "Use the snapshots of the storage system.")
    } else if volume.spec.is_in_memory() {
        ("is in memory", "Use `wharfie volume backup`.")
    } else if volume.copy_target().is_some() {
        ("is being moved or restored", "Try again afterwards.")
    } else if let Some(node) = volume.node() {
        return Ok(node);
    } else if volume.copies.is_lost() {
        ("has lost its data", "Restore, adopt or discard it first.")
    } else {
        ("has no data yet", "Start a container that uses it.")
    };
    Err(CommandError::DataProtection {
        problem: format!("volume {name} {reason}"),
        remedy: remedy.into(),
    })
}

/// Checks everything that the state can tell about a backup, before any container is paused.
///
/// # Errors
///
/// Returns the reason why the backup cannot succeed.
pub fn check(state: &State, backup: &VolumeBackup) -> Result<(), CommandError> {
    for name in backup.contents.keys() {
        node(state, name)?;
    }
    let node = state.nodes.get(&backup.node);
    let (problem, remedy) = match node.filter(|_| !is_outdated(state, backup)) {
        Some(node) if node.state() == NodeState::Ready => return Ok(()),
        Some(node) => (
            format!("node {} is not responding", node.name()),
            "Check `wharfie node ls`.",
        ),
        None => (
            "a volume or the repository has changed in the meantime".to_owned(),
            "Check `wharfie volume ls`, and try again.",
        ),
    };
    let remedy = remedy.into();
    Err(CommandError::DataProtection { problem, remedy })
}

pub(super) fn failure(state: &State, backup: &VolumeBackup) -> Option<Failure> {
    check(state, backup).err().map(|error| Failure {
        message: error.to_string(),
        hint: error.hint(),
    })
}

/// Returns whether the repository is another one by now, or a volume's data is being replaced, moved or removed, or has been.
pub(crate) fn is_outdated(state: &State, backup: &VolumeBackup) -> bool {
    let repository = state.repository.as_ref();
    repository.is_none_or(|repository| repository.id != backup.repository)
        || backup.contents.iter().any(|(name, series)| {
            state.volumes.get(name).is_none_or(|volume| {
                volume.removing
                    || volume.copy_target().is_some()
                    || volume.node() != Some(&backup.node)
                    || volume.backup_status().series != *series
            })
        })
}

/// A backup never joins an earlier one, whose snapshot may lack what was written before the command.
pub(super) fn next(state: &State, id: OperationId, backup: &VolumeBackup) -> Step {
    let mut earlier = unfinished(state).filter(|(row, _)| row.id < id);
    if earlier.any(|(_, other)| other.has_any(backup.contents.keys())) {
        Step::Wait
    } else {
        Step::Snapshot
    }
}

/// Returns the backups that have no outcome yet.
pub fn unfinished(state: &State) -> impl Iterator<Item = (&Arc<Operation>, &VolumeBackup)> {
    active(state).filter_map(|row| Some((row, row.goal.backup()?)))
}
