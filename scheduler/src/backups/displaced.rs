//! Forgets the snapshots before updates that newer ones have displaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::backup::LocalSnapshot;
use wharfie_model::deployment::{Deployment, DeploymentOutcome};
use wharfie_model::time::Timestamp;

use crate::state::history;
use crate::state::{Change, Draft, State};

/// Returns the snapshots of a volume that outlive the next one: the latest, and the one with the data
/// of the last completed deployment. A series of failed repairs must not displace that one.
pub fn kept(state: &State, stack: &str, volume: &str) -> BTreeSet<Timestamp> {
    let all = Vec::from_iter(history::deployments(state, stack));
    let of = |it: &&Arc<Deployment>| Some(it.snapshots.get(volume)?.at);
    let unproven = all
        .rsplit(|it| it.outcome == DeploymentOutcome::Completed)
        .next();
    let last_good = unproven.into_iter().flatten().find_map(of);
    all.iter()
        .rev()
        .find_map(of)
        .into_iter()
        .chain(last_good)
        .collect()
}

/// Forgets the snapshots that nodes have deleted when they took the `new` ones.
pub(crate) fn forget_displaced(
    draft: &mut Draft<'_>,
    before: &State,
    stack: &str,
    new: &BTreeMap<String, LocalSnapshot>,
) {
    for volume in new.keys() {
        let kept = kept(before, stack, volume);
        let displaced = history::deployments(draft.state(), stack).filter(|it| {
            it.snapshots
                .get(volume)
                .is_some_and(|it| !kept.contains(&it.at))
        });
        for mut deployment in Vec::from_iter(displaced.cloned()) {
            Arc::make_mut(&mut deployment).snapshots.remove(volume);
            draft.push(Change::SetDeployment(deployment));
        }
    }
}
