//! Evaluates restart policies. The leader uses these rules, and so does a node that has no leader.

use std::time::Duration;

use super::service::{RestartCondition, RestartPolicy};
use super::task::{TaskState, TaskStatus};
use super::time::Timestamp;
use crate::task_report::RestartCount;

/// A run of this length counts as successful, however it ended.
pub const MIN_SUCCESSFUL_RUN: Duration = Duration::from_secs(10);
const MAX_RESTART_BACKOFF: Duration = Duration::from_secs(60);

/// The next run of an exited container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextRun {
    /// Consecutive failures so far.
    pub failures: u32,
    /// End of the backoff.
    pub start_after: Timestamp,
}

/// Applies a restart policy to a run that has ended. Returns `None` if the container is not
/// restarted.
pub fn decide(policy: &RestartPolicy, status: &TaskStatus, tally: RestartCount) -> Option<NextRun> {
    let failed = match status.state {
        TaskState::Failed => true,
        // A container that has never started will not start on the next attempt either.
        TaskState::Rejected if tally.restarts == 0 => return None,
        TaskState::Rejected => true,
        TaskState::Complete | TaskState::Shutdown => false,
        TaskState::Orphaned
        | TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting
        | TaskState::Running => return None,
    };
    let wanted = match policy.condition {
        RestartCondition::Never => false,
        RestartCondition::OnFailure => failed,
        RestartCondition::Always | RestartCondition::UnlessStopped => true,
    };
    let end = status.finished_at.unwrap_or(status.at);
    let duration = status
        .started_at
        .map_or(Duration::ZERO, |start| end.since(start));
    let was_successful = duration >= min_successful_run(policy);
    let failures = if was_successful { 0 } else { tally.failures };
    let attempts = if policy.window.is_zero() {
        tally.restarts
    } else {
        failures
    };
    if !wanted || (policy.max_attempts > 0 && attempts >= policy.max_attempts) {
        return None;
    }
    Some(NextRun {
        failures: failures + 1,
        start_after: end.plus(backoff(policy.delay, failures)),
    })
}

/// Returns how long a run must last to count as successful.
fn min_successful_run(policy: &RestartPolicy) -> Duration {
    if policy.window.is_zero() {
        MIN_SUCCESSFUL_RUN
    } else {
        policy.window
    }
}

fn backoff(delay: Duration, failures: u32) -> Duration {
    let factor = 1u32 << failures.min(20);
    delay
        .saturating_mul(factor)
        .min(MAX_RESTART_BACKOFF.max(delay))
}

/// Returns whether the backoff is still in effect. A delay longer than the maximum backoff was
/// written by a clock that has since been set back, and is ignored.
pub fn is_backing_off(policy: &RestartPolicy, start_after: Timestamp, now: Timestamp) -> bool {
    let ahead = start_after.since(now);
    !ahead.is_zero() && ahead <= MAX_RESTART_BACKOFF.max(policy.delay)
}
