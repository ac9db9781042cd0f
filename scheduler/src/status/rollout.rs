//! The status of an update: its progress or its result.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::canary::{self, AnalysisStatus};
use crate::control_plane::history;
use crate::reconcile::rollout::{awaited_budget, progress};
use crate::reconcile::slot;
use crate::state::State;

/// An update of a service, in progress or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RolloutStatus {
    pub phase: RolloutPhase,
    /// Reason for a pause, a rollback or a partial success; otherwise empty.
    pub reason: String,
    /// Whether a user has paused the update, or has stopped the service during it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused_by_user: bool,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// Serving containers of the current version.
    pub updated: u32,
    pub total: u32,
    /// Time until the canaries are promoted automatically, for display: `9m58s`.
    #[serde(default)]
    pub promoted_in: Option<String>,
    /// Present while canaries are judged by their requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub analysis: Option<Box<AnalysisStatus>>,
    /// Summary for display: `2 of 5 updated, next in 10s`, `update failed: …`, `rolled back: …`.
    pub text: String,
}

impl RolloutStatus {
    /// Returns whether a failure has paused the update.
    pub fn is_paused_by_failure(&self) -> bool {
        self.phase == RolloutPhase::Paused && !self.is_paused_by_user
    }
}

/// Returns a service's rollout status. Returns `None` before the first update, and during an update
/// without `update_config` until it has stopped a serving container, since its containers are shown
/// individually.
pub(super) fn of(state: &State, service: &Service) -> Option<RolloutStatus> {
    let rollout = &service.rollout;
    let in_progress = matches!(
        rollout.phase,
        RolloutPhase::Updating | RolloutPhase::RollingBack
    );
    if holds_nothing_back(state, service) {
        return None;
    }
    let is_hidden = match rollout.phase {
        RolloutPhase::Deploying => true,
        RolloutPhase::Updating => {
            service.has_automatic_update()
                && !rollout.affects_others()
                && awaited_budget(state, service).is_none()
        }
        RolloutPhase::Completed => rollout.has_succeeded(),
        RolloutPhase::Canary
        | RolloutPhase::Paused
        | RolloutPhase::RollingBack
        | RolloutPhase::RollbackPaused
        | RolloutPhase::RolledBack => false,
    };
    if is_hidden {
        return None;
    }
    let progress = progress(state, service);
    let (updated, total) = (progress.updated, progress.total);
    let reason = &rollout.reason;
    let is_paused_by_user = rollout.phase == RolloutPhase::Paused && reason.is_request();
    let promoted_at = progress
        .next_at
        .filter(|_| rollout.phase == RolloutPhase::Canary);
    let promoted_in = promoted_at.map(|at| seconds(at.since(state.at)));
    let analysis = canary::of(service, promoted_in.as_deref()).map(Box::new);
    let mut text = match rollout.phase {
        RolloutPhase::Deploying | RolloutPhase::Updating => format!("{updated} of {total} updated"),
        RolloutPhase::Canary => match (&analysis, &promoted_in) {
            (Some(analysis), _) => {
                format!("canary: {updated} of {total} updated, {}", analysis.text)
            }
            (None, Some(left)) => {
                format!("canary: {updated} of {total} updated, the others follow in {left}")
            }
            (None, None) => format!("canary: {updated} of {total} updated, awaiting promotion"),
        },
        RolloutPhase::Completed => format!("updated, but {reason}"),
        RolloutPhase::Paused if is_paused_by_user => format!("paused: {reason}"),
        RolloutPhase::Paused => format!("update failed: {reason}{}", still_serving(state, service)),
        RolloutPhase::RollingBack => format!("rolling back, {updated} of {total} done: {reason}"),
        RolloutPhase::RollbackPaused => format!("rollback paused: {reason}"),
        RolloutPhase::RolledBack => format!("rolled back: {reason}"),
    };
    if in_progress {
        if let Some(at) = progress.next_at {
            text += &format!(", next in {}", seconds(at.since(state.at)));
        }
        if let Some(waits_for) = progress.waits_for {
            text += &format!(" ({waits_for})");
        }
    }
    Some(RolloutStatus {
        phase: rollout.phase,
        reason: reason.to_string(),
        is_paused_by_user,
        started_at: rollout.started_at,
        ended_at: rollout.ended_at,
        updated,
        total,
        promoted_in,
        analysis,
        text,
    })
}

/// Describes what is left of the previous version after a failed update, as the end of a sentence.
fn still_serving(state: &State, service: &Service) -> String {
    let is_serving = |task: &Task| {
        task.desired == DesiredState::Running
            && slot::is_serving(task)
            && !state.is_status_stale(task)
    };
    let tasks = state.service_tasks(&service.id);
    let old = tasks.filter(|task| task.version != service.version && is_serving(task));
    match (old.count(), slot::active(state, service).len()) {
        (0, _) => String::new(),
        (old, wanted) if old >= wanted => " (the previous version is still serving)".to_owned(),
        (old, wanted) => {
            format!(" (the previous version is still serving with {old} of {wanted} containers)")
        }
    }
}

/// Returns whether this is a paused update without `update_config` and with no old containers left
/// to keep. Its containers' failures then tell the whole story.
pub(super) fn holds_nothing_back(state: &State, service: &Service) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    service.rollout.phase == RolloutPhase::Paused
        && service.has_automatic_update()
        && !service.rollout.has_replaced
        && tasks.all(|task| task.version == service.version)
}

/// See [`ServiceStatus::can_roll_back`](super::ServiceStatus::can_roll_back).
pub(super) fn can_roll_back(state: &State, service: &Service) -> bool {
    let (Some(stack), Some(_)) = (&service.stack, service.rollout.previous) else {
        return false;
    };
    // The update of a migration may complete before its program fails.
    let mut tasks = slot::last_tasks(state, service);
    let has_failed_since = service.rollout.phase == RolloutPhase::Completed
        && tasks.any(|task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected))
        && (history::deployments(state, stack).last())
            .is_some_and(|last| last.changed.contains(&service.spec.name));
    service.rollout.is_unfinished_update() || has_failed_since
}

/// Formats a duration in seconds, rounding up so that a pending step is never shown as due.
fn seconds(duration: Duration) -> String {
    let seconds = duration.as_millis().div_ceil(1000);
    match (seconds / 60, seconds % 60) {
        (0, seconds) => format!("{seconds}s"),
        (minutes, 0) => format!("{minutes}m"),
        (minutes, seconds) => format!("{minutes}m{seconds}s"),
    }
}
