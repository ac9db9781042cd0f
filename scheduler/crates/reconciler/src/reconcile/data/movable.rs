//! Presents every kind of data as a [`Volume`], so that one operation moves them all.
//!
//! | data | name in a move | its node is known from | the source afterward |
//! |---|---|---|---|
//! | named volume | its own | its row | deleted |
//! | [anonymous] volume | the generated one | the containers that have it | deleted |
//! | [directory](directories) of a bind mount | its path | the path's record | a former copy |
//!
//! The last two are stored as rows [only for the move](Volume::is_for_move): from the moment that their containers stop,
//! until no node has anything left to delete.

use std::sync::Arc;

use wharfie_model::copies::CopyKind;
use wharfie_model::data::{Data, is_path};
use wharfie_model::id::NodeId;
use wharfie_model::task::DesiredState;
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::{anonymous, anonymous_volumes, directories, held_by};
use crate::reconcile::{slot, volume_copies};
use crate::state::{Change, Draft, State};

/// Returns the row of a volume, or the row that a move would store for other data.
pub fn row(state: &State, name: &str) -> Option<Arc<Volume>> {
    let stored = state.volumes.get(name);
    if stored.is_some_and(|row| !row.is_for_move || row.copy.is_some()) {
        return stored.cloned();
    }
    let copies = if is_path(name) {
        directories::copies(state, name)?.clone()
    } else {
        let home = anonymous::home(state, name)?;
        let mut copies = stored.map(|row| row.copies.clone()).unwrap_or_default();
        copies.adopt(home);
        copies.retire_own();
        copies
    };
    let spec = VolumeSpec {
        name: name.to_owned(),
        driver: "local".to_owned(),
        ..VolumeSpec::default()
    };
    Some(Arc::new(Volume {
        copies,
        is_for_move: true,
        ..Volume::new(spec, None, Timestamp::EPOCH)
    }))
}

/// Returns the node that has the data with this name.
pub fn home<'a>(state: &'a State, name: &str) -> Option<&'a NodeId> {
    match state.volumes.get(name).filter(|row| !row.is_for_move) {
        Some(volume) => volume.node(),
        None if is_path(name) => directories::copies(state, name)?.primary(),
        None => anonymous::home(state, name),
    }
}

/// Replaces the name of a container with the names of its anonymous volumes, unless a volume has that name.
pub fn expand(state: &State, names: &[String]) -> Vec<String> {
    let of_container = |name: &String| {
        let task = slot::named(state, name).filter(|_| !state.volumes.contains_key(name))?;
        anonymous::names(state, &anonymous_volumes(task))
    };
    let each =
        (names.iter()).map(|name| of_container(name).unwrap_or_else(|| [name.clone()].into()));
    each.flatten().collect()
}

/// Returns all that moves to a node if a user names this data. Anonymous volumes go wherever their container goes, and
/// a directory takes those inside it along.
pub fn resolve(state: &State, names: &[String], to: &NodeId) -> Vec<String> {
    let (mut open, mut found) = (expand(state, names), Vec::<String>::new());
    while !open.is_empty() {
        for name in std::mem::take(&mut open) {
            if found.contains(&name) {
                continue;
            }
            let mut tasks = volume_copies::moving(state, &name, to);
            tasks.retain(|task| {
                task.desired != DesiredState::Remove && task.node.as_ref() != Some(to)
            });
            let held = tasks.iter().flat_map(|task| held_by(state, task));
            open.extend(
                held.filter_map(|data| anonymous::names(state, &data))
                    .flatten(),
            );
            found.push(name);
        }
    }
    let all = found.clone();
    found.retain(|name| {
        !(all.iter()).any(|other| other != name && directories::contains(other, name))
    });
    found
}

/// Undoes [`expand`], since users know anonymous volumes by their container.
pub fn abbreviate(state: &State, names: &[String]) -> Vec<String> {
    let mut short = Vec::new();
    for name in names {
        let container = anonymous::holders(state, name)
            .next()
            .map(|task| &task.name);
        let stands_for_it =
            |container: &&String| expand(state, std::slice::from_ref(*container)).contains(name);
        let name = container.filter(stands_for_it).unwrap_or(name);
        if !short.contains(name) {
            short.push(name.clone());
        }
    }
    short
}

/// Returns whether a move of these names takes all of the data along.
pub fn includes(state: &State, names: &[String], data: &Data) -> bool {
    match data {
        Data::Volume { name } => names.contains(name),
        Data::HostPath { path, .. } => names.iter().any(|name| directories::contains(name, path)),
        Data::AnonymousVolumes { .. } => anonymous::names(state, data)
            .is_some_and(|own| own.iter().all(|name| names.contains(name))),
    }
}

/// Stores the [`row`] of data whose move is about to hold its containers.
pub fn store(draft: &mut Draft<'_>, name: &str) {
    if let Some(row) = row(draft.state(), name).filter(|row| row.is_for_move) {
        draft.push(Change::SetVolume(row));
    }
}

/// Drops the rows of moves that are over. No node ever deletes a directory.
pub(in crate::reconcile) fn forget_finished(draft: &mut Draft<'_>) {
    let finished = draft.state().volumes.values().filter(|row| {
        row.is_for_move
            && row.copy.is_none()
            && (is_path(&row.spec.name) || !row.copies.any(CopyKind::is_doomed))
    });
    for name in Vec::from_iter(finished.map(|row| row.spec.name.clone())) {
        draft.push(Change::RemoveVolume(name));
    }
}
