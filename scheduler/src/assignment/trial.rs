//! Keeps connections away from a new container while the one that it replaces still serves.
//!
//! By default, the old container stays until the new one has outlived its first second. Most bad versions
//! crash in that time, and would take their requests with them. A service with `update_config` or
//! `min_healthy` asks for a trial under load instead, so both of its containers get connections.
//!
//! A canary with traffic rules gets no connections at all, only its share of the ingress's requests.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::id::TaskId;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use crate::reconcile::slot;

/// Returns those `backends` that get no new connections.
pub(super) fn unproven<'a>(
    service: &Service,
    backends: impl Iterator<Item = &'a Task>,
) -> BTreeSet<&'a TaskId> {
    if service.rollout.is_finished() {
        return BTreeSet::new();
    }
    let backends: Vec<&Task> = backends.collect();
    let mut unproven = in_first_second(service, backends.iter().copied());
    let rest = backends
        .into_iter()
        .filter(|task| !unproven.contains(&task.id));
    let withheld = unpromoted(service, rest);
    unproven.extend(withheld);
    unproven
}

/// Returns those `backends` whose version has not been promoted, if another version serves.
pub(super) fn unpromoted<'a>(
    service: &Service,
    backends: impl Iterator<Item = &'a Task>,
) -> BTreeSet<&'a TaskId> {
    let versions = &service.rollout.unpromoted_versions;
    if versions.is_empty() || service.rollout.is_finished() {
        return BTreeSet::new();
    }
    let (canaries, others): (Vec<&Task>, Vec<&Task>) =
        backends.partition(|task| versions.contains(&task.version));
    let has_others =
        (others.iter()).any(|task| task.desired == DesiredState::Running && slot::is_serving(task));
    let withheld = canaries.into_iter().filter(|_| has_others);
    withheld.map(|task| &task.id).collect()
}

/// Returns those `backends` whose slot has an earlier serving backend of another version.
pub(super) fn in_first_second<'a>(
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
