//! Undoes a [failover](super::failover): the data that was set aside becomes its volume's data again.
//!
//! ```text
//! `volume adopt` ─► the other volume's row is gone ─► the node renames the directory ─► it reports the name
//! ```
//!
//! Nothing is copied or deleted: the restored data stays on its node as a former copy. The volume counts
//! as created throughout, so if its node finds nothing to rename, it is lost, and does not start empty.

use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::volume::Volume;

use crate::reconcile::data::set_aside::origin;
use crate::reconcile::volume_copies;
use crate::state::{Change, Draft, State};

/// Returns the data that a user means by a name on a node: the volume with that name if it was set
/// aside, or else all that was set aside from it.
pub(crate) fn find(state: &State, name: &str, node: &NodeId) -> Vec<Arc<Volume>> {
    let is_meant = |aside: &&Arc<Volume>| {
        origin(aside).is_some_and(|origin| origin == name || aside.spec.name == name)
            && aside.node() == Some(node)
            && !aside.removing
    };
    state.volumes.values().filter(is_meant).cloned().collect()
}

/// Returns the reason why a node cannot rename `aside` to `volume` now.
pub(crate) fn obstacle(
    state: &State,
    aside: &Volume,
    volume: &Volume,
    node: &NodeId,
) -> Option<&'static str> {
    Some(if !aside.copies.is_created() {
        "the node has not reported the data that was set aside; wait until it has returned"
    } else if aside.copy.is_some() || aside.copies.managed().count() > 1 {
        "the data that was set aside is being copied, or is on several nodes"
    } else if !volume_copies::users(state, &aside.spec.name).is_empty() {
        "containers mount the data that was set aside; remove them first"
    } else if volume.copies.on(node).is_some() || !volume.spec.has_same_storage(&aside.spec) {
        "other data has taken its name; replace that with `wharfie volume backup` and `wharfie volume restore`"
    } else {
        return None;
    })
}

/// Returns the volume with the order to rename `aside`, whose row is removed. The caller adopts it.
pub(crate) fn begin(draft: &mut Draft<'_>, aside: &Volume, volume: &Volume) -> Volume {
    draft.push(Change::RemoveVolume(aside.spec.name.clone()));
    let mut volume = volume.clone();
    volume.spec.set_aside_from = Some(aside.spec.name.clone());
    // The latest snapshot is of the data that is given up: the next one is due at once.
    if let Some(backups) = &mut volume.backups {
        (backups.restored_at, backups.restored_from) = (Some(draft.now), None);
    }
    volume
}
