//! Rolls back the sidecars that were updated early, for an owner whose update has then failed.
//!
//! Their new version was started only because the owner's health check might need it. It may not
//! work with the old owner, to which they now return.

use wharfie_model::rollout::RolloutReason;
use wharfie_model::service::Service;

use super::cycles::break_cycles;
use super::store;
use crate::reconcile::{owners, pre_start_steps, slot};
use crate::state::Draft;

/// `owner` is the service's row just before its update failed.
pub(super) fn roll_back(draft: &mut Draft<'_>, owner: &Service) {
    let update = &owner.rollout;
    if update.with_sidecars.is_empty() || !update.is_unfinished_update() {
        return;
    }
    let (start, name) = (draft.phase_start(), &owner.spec.name);
    let state = draft.state();
    let was_updated_early = |sidecar: &Service| {
        owners::is_sidecar(state, sidecar, name)
            && sidecar.removal.is_none()
            && sidecar.rollout.started_at >= update.started_at
            && sidecar.rollout.tasks_before >= update.tasks_before
            && sidecar
                .rollout
                .previous
                .is_some_and(|it| it < sidecar.version)
            && (state.service_tasks(&sidecar.id))
                .any(|task| task.version == sidecar.version && !slot::is_held_back(task))
    };
    let reason = format!("the update of its owner {name} failed");
    // A sidecar whose previous version would form a dependency cycle stays as it is.
    let reverted: Vec<Service> = (state.stack_services(owner.stack.as_deref().unwrap_or_default()))
        .filter(|sidecar| was_updated_early(sidecar))
        .filter_map(|sidecar| sidecar.rolled_back(RolloutReason::Failure(reason.clone()), start))
        .filter_map(|back| break_cycles(state, back).ok())
        .collect();
    for mut back in reverted {
        // The new version has never served, so it is no target for a later rollback.
        back.rollout.previous = None;
        pre_start_steps::roll_back(draft, &back);
        store(draft, back);
    }
}
