//! Finds the restores that have left acknowledged writes behind, for alerts and `why`.

use std::time::Duration;

use wharfie_model::time::Timestamp;
use wharfie_model::volume::Volume;

use crate::reconcile::data::set_aside::origin;
use crate::state::State;

/// How long a restore is reported if there is no former copy, whose removal would end the report.
const REPORT_DURATION: Duration = Duration::from_hours(24);

/// A volume that went back to a snapshot because its data was unavailable.
pub(crate) struct Discarded<'a> {
    pub(crate) volume: &'a str,
    /// The volume with the former data, or else the restored one.
    pub(crate) record: &'a Volume,
    pub(crate) at: Timestamp,
    /// What has become of the later changes, and what to do.
    pub(crate) detail: String,
}

pub(crate) fn all(state: &State, now: Timestamp) -> impl Iterator<Item = Discarded<'_>> {
    let volumes = state.volumes.values().filter(|it| !it.removing);
    volumes.filter_map(move |it| set_aside(state, it).or_else(|| without_copy(it, now)))
}

fn set_aside<'a>(state: &State, aside: &'a Volume) -> Option<Discarded<'a>> {
    let volume = origin(aside)?;
    let (name, node) = (&aside.spec.name, state.nodes.get(aside.node()?)?.name());
    Some(Discarded {
        volume,
        record: aside,
        at: aside.created_at,
        detail: format!(
            "the later changes are only in volume {name} on node {node}. To go back to it, stop the containers and run `wharfie volume adopt {name} {node}`. Or recover what you need from it, and then run `wharfie volume rm {name}`"
        ),
    })
}

fn without_copy(volume: &Volume, now: Timestamp) -> Option<Discarded<'_>> {
    let at = volume
        .replaced_loss_at
        .filter(|at| now.since(*at) < REPORT_DURATION)?;
    Some(Discarded {
        volume: &volume.spec.name,
        record: volume,
        at,
        detail: "the later changes are lost, because no node has the former data".to_owned(),
    })
}
