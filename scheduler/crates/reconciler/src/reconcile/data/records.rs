//! Reads and writes the [`Copies`] of any kind of data. A named volume has them in its row, and other
//! data in a [`DataRecord`].

use std::sync::Arc;

use wharfie_model::copies::{Copies, Location};
use wharfie_model::data::{Data, DataRecord};
use wharfie_model::volume::Volume;

use crate::state::{Change, Draft, State};

pub fn copies<'a>(state: &'a State, data: &Data) -> Option<&'a Copies> {
    match data {
        Data::Volume { name } => Some(&state.volumes.get(name)?.copies),
        Data::HostPath { .. } | Data::AnonymousVolumes { .. } => {
            Some(&state.data.get(&data.key())?.copies)
        }
    }
}

pub(crate) fn location(state: &State, data: &Data) -> Option<Location> {
    copies(state, data)?.location()
}

/// Returns all data with a record. A volume that only stands for other data is not data of its own.
pub(super) fn all(state: &State) -> impl Iterator<Item = (Data, &Copies)> {
    let volumes = state
        .volumes
        .iter()
        .filter(|(_, volume)| !volume.spec.is_for_bind && !volume.is_for_move);
    let volumes =
        volumes.map(|(name, volume)| (Data::Volume { name: name.clone() }, &volume.copies));
    volumes.chain(
        state
            .data
            .values()
            .map(|record| (record.data.clone(), &record.copies)),
    )
}

/// Applies a transition to a volume, and stores the volume if its copies have changed.
pub(crate) fn change_volume(
    draft: &mut Draft<'_>,
    volume: &Volume,
    change: impl FnOnce(&mut Copies),
) {
    let mut copies = volume.copies.clone();
    change(&mut copies);
    if copies != volume.copies {
        draft.push(Change::SetVolume(Arc::new(Volume {
            copies,
            ..volume.clone()
        })));
    }
}

/// Applies a transition to any data. A [`DataRecord`] exists only while it has something to say.
pub fn change(draft: &mut Draft<'_>, data: Data, change: impl FnOnce(&mut Copies)) {
    if let Data::Volume { name } = &data {
        if let Some(volume) = draft.state().volumes.get(name).cloned() {
            change_volume(draft, &volume, change);
        }
        return;
    }
    let known = copies(draft.state(), &data).cloned().unwrap_or_default();
    let mut copies = known.clone();
    change(&mut copies);
    if copies == known {
        return;
    }
    draft.push(if copies == Copies::default() {
        Change::RemoveData(data.key())
    } else {
        let revision = draft.state().version + 1;
        Change::SetData(Arc::new(DataRecord {
            data,
            copies,
            revision,
        }))
    });
}

/// Replaces the location of a host path or of anonymous volumes, whose other copies are not tracked.
pub fn set(draft: &mut Draft<'_>, data: Data, location: Option<Location>) {
    change(draft, data, |copies| {
        if copies.location() != location {
            *copies = location.map(Copies::from).unwrap_or_default();
        }
    });
}

/// Drops the matching [`DataRecord`]s.
pub(super) fn forget(draft: &mut Draft<'_>, is_match: impl Fn(&State, &DataRecord) -> bool) {
    let state = draft.state();
    let records = state.data.values().filter(|record| is_match(state, record));
    for key in Vec::from_iter(records.map(|record| record.data.key())) {
        draft.push(Change::RemoveData(key));
    }
}

pub(super) fn unowned(container: &str) -> Data {
    Data::AnonymousVolumes {
        service: None,
        container: container.to_owned(),
    }
}
