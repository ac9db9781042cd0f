//! Keeps connections away from a new container while the one that it replaces still serves.
//!
//! By default, the old container stays until the new one has outlived its first second. Most bad versions
//! crash in that time, and would take their requests with them. A service with `update_config` or
//! `min_healthy` asks for a trial under load instead, so both of its containers get connections.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::id::TaskId;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use crate::reconcile::slot;

/// Returns those `backends` whose slot has an earlier serving backend of another version.
pub(super) fn unproven<'a>(
    service: &Service,
    backends: impl Iterator<Item = &'a Task>,
) -> BTreeSet<&'a TaskId> {
    if !service.has_default_monitor() || service.rollout.is_finished() {
        return BTreeSet::new();
    }
    let mut earliest: BTreeMap<u32, u64> = BTreeMap::new();
    // The tasks of a service are ordered by their age.
    let serving =
        backends.filter(|task| task.desired == DesiredState::Running && slot::is_serving(task));
    serving
        .filter(|task| *earliest.entry(task.slot).or_insert(task.version) != task.version)
        .map(|task| &task.id)
        .collect()
}
