//! The progress of an update in numbers, for display.

use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::TaskState;
use wharfie_model::time::Timestamp;

use super::slots::{self, RolloutMode, SlotState};
use crate::reconcile::canary::step_due_at;
use crate::reconcile::disruption::BudgetError;
use crate::reconcile::gate::{self, Gate};
use crate::reconcile::slot;
use crate::state::State;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RolloutProgress {
    /// Slots in which only the current version serves.
    pub updated: u32,
    pub total: u32,
    /// When the next slot starts, if it is only waiting on a timer.
    pub next_at: Option<Timestamp>,
    /// Reason why the first slot in progress is waiting, or why the next one is not started.
    pub waits_for: Option<String>,
}

/// Returns the progress of a service's containers toward its current version.
pub fn progress(state: &State, service: &Service) -> RolloutProgress {
    let slots = slots::of(state, service, RolloutMode::Active);
    let delay = service.update_config().delay;
    let mut progress = RolloutProgress {
        total: u32::try_from(slot::active(state, service).len()).unwrap_or(u32::MAX),
        ..RolloutProgress::default()
    };
    let (mut is_waiting, mut is_busy, mut updated_at) = (false, false, None);
    for slot in &slots {
        match slots::slot_state(state, service, slot, state.at) {
            SlotState::NotStarted => is_waiting = true,
            SlotState::Failed(_) => {}
            SlotState::InProgress { .. } => {
                is_busy = true;
                if let Some(error) = slot.awaited_budget(state, service) {
                    progress.waits_for = Some(error.to_string());
                }
                let new = slot.new.as_ref();
                let pending = new.filter(|task| task.status.state == TaskState::Pending);
                if let Some(new) = pending.filter(|_| progress.waits_for.is_none()) {
                    progress.waits_for = Some(format!("{}: {}", new.name, new.status.reason));
                }
            }
            SlotState::Monitored { until: at } | SlotState::Updated { since: at } => {
                // An old container that is still serving is stopped later, and the count must not
                // decrease then.
                progress.updated += u32::from(slot.old.is_empty());
                updated_at = updated_at.max(Some(at));
            }
        }
    }
    if let Gate::Waiting(reason) | Gate::Failed(reason) = gate::of_update(state, service)
        && is_waiting
    {
        progress.waits_for.get_or_insert(reason);
    }
    if service.rollout.phase == RolloutPhase::Canary && service.split_traffic().is_some() {
        progress.next_at = step_due_at(state, service).filter(|at| *at > state.at);
        return progress;
    }
    if service.rollout.phase == RolloutPhase::Canary {
        let canary = service.open_canary();
        let time = canary.and_then(|canary| canary.promote_after);
        let since = updated_at.max(Some(service.rollout.started_at));
        progress.next_at = since.zip(time).map(|(at, time)| at.plus(time));
        return progress;
    }
    let waits = is_waiting && !is_busy && !service.rollout.is_paused();
    let next = updated_at.map(|at| at.plus(delay));
    progress.next_at = next.filter(|at| waits && *at > state.at);
    progress
}

/// Returns the reason why an update in progress may not stop its next container.
pub fn awaited_budget(state: &State, service: &Service) -> Option<BudgetError> {
    service
        .max_unavailable()
        .filter(|_| !service.rollout.has_ended())?;
    let slots = slots::of(state, service, RolloutMode::Active);
    slots
        .iter()
        .find_map(|slot| slot.awaited_budget(state, service))
}
