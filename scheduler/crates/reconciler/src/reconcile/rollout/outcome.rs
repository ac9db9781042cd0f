//! The outcome of an update: the only part of a rollout that is stored.
//!
//! ```text
//! all slots updated ──────────────────────► Completed │ RolledBack
//! too many failures, `pause` ─────────────► Paused │ RollbackPaused
//! too many failures, `rollback` ──────────► RollingBack, once; then paused
//! tolerated failures, or `continue` ──────► Completed, with the failures as reason
//! the same, but no slot was updated ──────► an update ends as with too many failures
//! a canary failed ────────────────────────► as with too many failures
//! its requests show that a canary is bad ─► RollingBack, unless the file says `pause`
//! all canaries updated ───────────────────► Canary, until `promote_after` or a user promotes the update
//! ```
//!
//! A failed container may recover on its own (`restart: always`). Without `update_config`, its
//! failure counts immediately only while an old container is still serving or waits to be restarted;
//! otherwise it counts after repeated failures or at its deadline.

use wharfie_model::quantity::plural;
use wharfie_model::rollout::{PhaseStart, RolloutPhase, RolloutReason};
use wharfie_model::service::{FailureAction, Service};
use wharfie_model::time::Timestamp;

use super::cycles::break_cycles;
use super::exited;
use super::slots::{FailureCause, Recovery, Slot, SlotFailure, SlotState, slot_state};
use crate::reconcile::slot;
use crate::state::State;

pub(super) enum RolloutOutcome {
    /// Still in progress; `again_at` is the next deadline.
    Pending {
        again_at: Option<Timestamp>,
    },
    /// Completed. The reason lists tolerated failures.
    Succeeded {
        reason: RolloutReason,
    },
    Failed {
        reason: String,
        cause: FailureCause,
    },
    /// The canaries are serving; the other containers keep their version for now.
    CanariesServe,
    /// The canaries have served for long enough.
    Promoted,
}

pub(super) fn of(
    state: &State,
    service: &Service,
    slots: &[Slot],
    now: Timestamp,
) -> RolloutOutcome {
    if let Some(reason) = service.analysis().and_then(|it| it.failure.clone()) {
        let cause = FailureCause::Version;
        return RolloutOutcome::Failed { reason, cause };
    }
    let mut tally = SlotTally::default();
    for slot in slots {
        tally.add(slot_state(state, service, slot, now));
    }
    let active = slot::reachable(state, service);
    if service.open_canary().is_some() {
        // A slot that is stopped or cut off still waits for the verdict on the canaries.
        let is_behind = |slot: &u32| {
            let last = slot::last(state, service, *slot);
            !active.contains(slot) && last.is_none_or(|it| it.version != service.version)
        };
        for _ in slot::layout(state, service).into_keys().filter(is_behind) {
            tally.add(SlotState::NotStarted);
        }
    }
    let is_stopped = active.is_empty() && state.has_stopped_slots(&service.id);
    let has_missing = active.len() > slots.len();
    if let Some(failure) = tally.too_many(service, slots) {
        return failure;
    }
    if let Some(outcome) = of_canaries(service, &tally, now) {
        return outcome;
    }
    let is_held = service.rollout.phase == RolloutPhase::RollingBack
        && !service.rollout.held_slots.is_empty();
    if is_stopped && is_held {
        if let Some(reason) = exited::rejection(state, service) {
            let cause = FailureCause::Version;
            return RolloutOutcome::Failed { reason, cause };
        }
        if exited::is_replaced(state, service) {
            let reason = RolloutReason::None;
            return RolloutOutcome::Succeeded { reason };
        }
    }
    if is_stopped || has_missing || tally.open > 0 {
        return RolloutOutcome::Pending {
            again_at: tally.again_at.filter(|at| *at > now),
        };
    }
    let Some(first) = tally.failures.first() else {
        let reason = RolloutReason::None;
        return RolloutOutcome::Succeeded { reason };
    };
    let may_recover = tally
        .failures
        .iter()
        .any(|failure| failure.recovery != Recovery::None);
    if service.rollout.phase != RolloutPhase::Updating
        && service.rollout.phase != RolloutPhase::RollingBack
        || may_recover && service.has_automatic_update()
    {
        return RolloutOutcome::Pending {
            again_at: tally.again_at.filter(|at| *at > now),
        };
    }
    let (failed, all) = (tally.failures.len(), plural(slots.len(), "container"));
    let reason = format!("{failed} of {all} failed: {}", first.reason);
    // No setting makes a success of a version that works nowhere. A rollback may still end this way:
    // its version has served before, and `RolledBack` releases no dependents.
    if tally.updated == 0 && service.rollout.phase == RolloutPhase::Updating {
        let cause = first.cause;
        return RolloutOutcome::Failed { reason, cause };
    }
    let reason = RolloutReason::Failure(reason);
    RolloutOutcome::Succeeded { reason }
}

/// Returns the outcome while the update is waiting for its canaries.
fn of_canaries(service: &Service, tally: &SlotTally, now: Timestamp) -> Option<RolloutOutcome> {
    let canary = service.open_canary()?;
    let in_progress = tally.open - tally.not_started;
    if in_progress > 0 || tally.not_started == 0 {
        return None;
    }
    // The other slots wait for every canary, so a tolerated failure would block them forever.
    if let Some(first) = tally.failures.first() {
        return Some(RolloutOutcome::Failed {
            reason: first.reason.clone(),
            cause: first.cause,
        });
    }
    if tally.updated < canary.replicas {
        return None;
    }
    // The timer restarts after a pause.
    let since = tally.updated_at.max(service.rollout.started_at);
    // With traffic rules, the `canary` pass promotes.
    let time = canary.promote_after.filter(|_| canary.traffic.is_none());
    let due = time.map(|time| since.plus(time));
    if due.is_some_and(|due| due <= now) {
        return Some(RolloutOutcome::Promoted);
    }
    Some(match service.rollout.phase {
        RolloutPhase::Canary => RolloutOutcome::Pending { again_at: due },
        _ => RolloutOutcome::CanariesServe,
    })
}

#[derive(Default)]
struct SlotTally {
    failures: Vec<SlotFailure>,
    /// Slots that are not updated yet.
    open: usize,
    /// The pending slots that have no new container.
    not_started: usize,
    updated: u32,
    /// The time at which the most recent slot was updated.
    updated_at: Timestamp,
    again_at: Option<Timestamp>,
}

impl SlotTally {
    fn add(&mut self, slot_state: SlotState) {
        match slot_state {
            SlotState::Updated { since } => {
                self.updated += 1;
                self.updated_at = self.updated_at.max(since);
            }
            SlotState::NotStarted => {
                self.open += 1;
                self.not_started += 1;
            }
            SlotState::InProgress { until } => {
                self.open += 1;
                self.wake(until);
            }
            SlotState::Monitored { until } => {
                self.open += 1;
                self.wake(Some(until));
            }
            SlotState::Failed(failure) => {
                if let Recovery::Until(until) = failure.recovery {
                    self.wake(Some(until));
                }
                self.failures.push(failure);
            }
        }
    }

    fn wake(&mut self, at: Option<Timestamp>) {
        self.again_at = [self.again_at, at].into_iter().flatten().min();
    }

    /// Returns the outcome if more slots have failed than the configuration tolerates.
    fn too_many(&self, service: &Service, slots: &[Slot]) -> Option<RolloutOutcome> {
        let in_progress = matches!(
            service.rollout.phase,
            RolloutPhase::Updating | RolloutPhase::Canary | RolloutPhase::RollingBack
        );
        // Tolerating this failure would not let any other slot proceed.
        let blocked = self
            .failures
            .iter()
            .find(|it| it.cause == FailureCause::Budget);
        if let Some(failure) = blocked.filter(|_| in_progress) {
            let (reason, cause) = (failure.reason.clone(), failure.cause);
            return Some(RolloutOutcome::Failed { reason, cause });
        }
        let config = service.update_config();
        if !in_progress || config.failure_action == FailureAction::Continue {
            return None;
        }
        let has_old_containers = slots.iter().any(|slot| {
            let mut old = slot.old.iter();
            slot.new.is_none() || old.any(|task| task.version != service.version)
        });
        // Without a container to keep, pausing is pointless while the new ones may still recover.
        let is_lenient = service.has_automatic_update() && !has_old_containers;
        let counts = |failure: &&SlotFailure| !is_lenient || failure.recovery == Recovery::None;
        let counted: Vec<&SlotFailure> = self.failures.iter().filter(counts).collect();
        let first = counted.first()?;
        let ratio = counted.len() as f64 / slots.len().max(1) as f64;
        if ratio <= config.max_failure_ratio {
            return None;
        }
        Some(RolloutOutcome::Failed {
            reason: first.reason.clone(),
            cause: first.cause,
        })
    }
}

/// Returns the service with the outcome of its rollout applied, or `None` while the rollout is in
/// progress.
pub(super) fn write(
    state: &State,
    service: &Service,
    outcome: RolloutOutcome,
    start: PhaseStart,
) -> Option<Service> {
    let now = start.at;
    let mut changed = service.clone();
    match (outcome, service.rollout.phase) {
        (RolloutOutcome::Pending { .. }, _) => return None,
        // Keep the start time: canary failures are counted from then.
        (RolloutOutcome::CanariesServe, _) => changed.rollout.phase = RolloutPhase::Canary,
        (RolloutOutcome::Promoted, _) => changed.rollout.promote(),
        (
            RolloutOutcome::Succeeded { reason },
            RolloutPhase::RollingBack | RolloutPhase::RollbackPaused,
        ) => {
            // The reason for the rollback stays, with the failures of the rollback.
            let why = if reason == RolloutReason::None {
                service.rollout.reason.clone()
            } else {
                RolloutReason::Failure(format!("{} ({reason})", service.rollout.reason))
            };
            changed.rollout.end(RolloutPhase::RolledBack, why, now);
        }
        (RolloutOutcome::Succeeded { reason }, _) => {
            changed.rollout.end(RolloutPhase::Completed, reason, now);
        }
        (RolloutOutcome::Failed { reason, .. }, RolloutPhase::RollingBack) => {
            let reason = format!(
                "{reason} (during the rollback caused by: {})",
                service.rollout.reason
            );
            changed.rollout.end(
                RolloutPhase::RollbackPaused,
                RolloutReason::Failure(reason),
                now,
            );
        }
        (RolloutOutcome::Failed { reason, cause }, _) => {
            let update = service.spec.update.as_ref();
            let wants_rollback = update
                .is_some_and(|update| update.failure_action == FailureAction::Rollback)
                || service
                    .split_traffic()
                    .is_some_and(|it| !it.pauses_on_failure);
            let reason = match cause {
                _ if !wants_rollback => reason,
                FailureCause::Budget => reason,
                FailureCause::Nodes => {
                    format!("{reason}; no node could run the previous version either")
                }
                FailureCause::Version => {
                    let back = service.rolled_back(RolloutReason::Failure(reason.clone()), start);
                    match back.map(|back| break_cycles(state, back)) {
                        Some(Ok(back)) => return Some(back),
                        Some(Err(cycle)) => format!(
                            "{reason}; the previous version would form the dependency cycle {cycle}, so roll back the whole stack"
                        ),
                        None => format!("{reason}; there is no completed version to roll back to"),
                    }
                }
            };
            changed
                .rollout
                .end(RolloutPhase::Paused, RolloutReason::Failure(reason), now);
        }
    }
    Some(changed)
}
