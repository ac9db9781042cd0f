//! Recognizes data that a failover has set aside, and data that is lost for good.

use wharfie_model::id::NodeId;
use wharfie_model::volume::Volume;

use crate::state::State;

/// Returns whether a node still has to rename its former data of this volume.
pub fn is_being_set_aside(state: &State, volume: &str, node: &NodeId) -> bool {
    let mut volumes = state.volumes.values();
    volumes.any(|it| it.spec.set_aside_from.as_deref() == Some(volume) && it.node() == Some(node))
}

/// Returns the name of the volume whose data this one has set aside.
pub fn origin(aside: &Volume) -> Option<&String> {
    aside.spec.labels.get(SET_ASIDE_LABEL)
}

/// The label of a volume that was set aside. Its value is the volume's former name.
pub const SET_ASIDE_LABEL: &str = "wharfie.set-aside-from";

/// Returns whether a restore of this volume replaces data of which no node has a copy.
pub fn is_total_loss(state: &State, volume: &Volume) -> bool {
    let status = volume.backup_status();
    let is_its_copy = |other: &Volume| {
        origin(other) == Some(&volume.spec.name) && Some(other.created_at) > status.restored_at
    };
    // After `cluster restore`, there is no snapshot of its own yet.
    volume.copies.is_lost()
        && status.latest.is_some()
        && !state.volumes.values().any(|it| is_its_copy(it))
}
