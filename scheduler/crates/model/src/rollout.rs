//! The state of a service update, and the version that a rollback returns to.
//!
//! ```text
//! Deploying ─► Completed ─► Updating ─┬─ succeeds ────► Completed
//!                                     ├─ canaries ────► Canary ── promote ─► Updating
//!               (a new version)       ├─ fails ───────► Paused          (next deployment: Updating)
//!                                     └─ fails ───────► RollingBack ─┬► RolledBack
//!                                                                    └► RollbackPaused
//! ```
//!
//! The number of updated containers is not stored: it is derived from the tasks, so that a new leader
//! continues where the last one stopped. The serialized names of the phases are Swarm's.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::canary::CanaryAnalysis;
use super::id::{ContainerId, TaskId};
use super::task::Task;
use super::time::Timestamp;

/// The reason for a pause, a rollback or a partial success.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutReason {
    #[default]
    None,
    PausedByUser,
    /// A user has stopped the service during its update.
    StoppedByUser,
    RolledBackByUser,
    /// Something has failed, or has kept the update from completing. The text is only displayed.
    Failure(String),
}

impl RolloutReason {
    /// Returns whether a user has asked for the pause or the rollback.
    pub fn is_request(&self) -> bool {
        match self {
            Self::PausedByUser | Self::StoppedByUser | Self::RolledBackByUser => true,
            Self::None | Self::Failure(_) => false,
        }
    }
}

impl fmt::Display for RolloutReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "",
            Self::PausedByUser => "by the user",
            Self::StoppedByUser => "it was stopped before its update had completed",
            Self::RolledBackByUser => "requested by the user",
            Self::Failure(text) => text,
        })
    }
}

/// The progress of a service towards its current version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    pub phase: RolloutPhase,
    pub reason: RolloutReason,
    /// Start of the current phase: the deployment, its resumption, or the rollback.
    pub started_at: Timestamp,
    /// The number of tasks created before the phase started. A leader's clock may go backward, so
    /// this determines which tasks are older.
    #[serde(default)]
    pub tasks_before: u64,
    pub ended_at: Option<Timestamp>,
    /// The version that a rollback returns to: the last completed version before the current one,
    /// or otherwise an older version that has served. Its spec is among the service's versions.
    pub previous: Option<u64>,
    /// The last version whose containers had all exited with code 0 when an update replaced it. A
    /// rollback to that version does not run it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exited_version: Option<u64>,
    /// The slots that this rollback has stopped, because it returns to the `exited_version`. It
    /// ends when their containers have been created.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held_slots: BTreeSet<u32>,
    /// The services that depend on this one with `restart: true`. An update that replaces no
    /// container leaves them alone, and forgets them when it finishes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<String>,
    /// The dependents that are due for a restart, set once the first container is replaced. They
    /// restart when this rollout, or a later one, has finished.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub due_dependents: BTreeSet<String>,
    /// Set if a dependency with `restart: true` was replaced during this rollout. When the rollout
    /// ends, any containers that it kept restart if their task number is at most this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_up_to: Option<u64>,
    /// Whether serving containers were stopped for the new version, so that its failure is an
    /// outage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_replaced: bool,
    /// Whether the version has served before: a user rolled the stack back, or deployed the
    /// previous file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_return: bool,
    /// Whether the canaries were promoted, so that the remaining containers may be replaced as
    /// well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_promoted: bool,
    /// The requests of canaries with traffic rules; see `Service::analysis`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub analysis: Option<Box<CanaryAnalysis>>,
    /// The versions with traffic rules that have not been promoted: the current one, and those that
    /// failed or were superseded. Their containers get no connections beyond what the rules allow.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unpromoted_versions: BTreeSet<u64>,
    /// The dependencies that the last deployment left out (`--no-deps`). New containers do not wait for them; `start`
    /// and restarts do.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_dependencies: BTreeSet<String>,
    /// The slots that a finished rollout skipped, because their nodes were down or they were stopped.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped_slots: BTreeSet<u32>,
    /// The last version that has been deployed with at least one container. Further replicas of it do not wait for
    /// migrations again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployed_version: Option<u64>,
    /// Earlier versions whose containers never start, because the data does not suit them: they were superseded before
    /// their migrations had completed, or a rollback has discarded their data.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub barred_versions: BTreeSet<u64>,
    /// The runs that have passed their monitoring period and cannot leave their nodes. They still
    /// count as updated if their node stops responding.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub proven_runs: BTreeSet<TaskId>,
    /// The new containers that sidecars join before they are accepted, because they are slow to
    /// become healthy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub with_sidecars: BTreeSet<ContainerId>,
}

/// The point at which a rollout phase starts.
#[derive(Clone, Copy, Debug)]
pub struct PhaseStart {
    pub at: Timestamp,
    /// See [`Rollout::tasks_before`].
    pub tasks_before: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutPhase {
    /// The first version is starting: no containers to replace, no version to return to.
    Deploying,
    Updating,
    /// The canaries serve; the other containers keep the previous version until the update is promoted.
    Canary,
    /// Containers of the previous version stay until the next deployment.
    Paused,
    #[default]
    Completed,
    #[serde(rename = "rollback_started")]
    RollingBack,
    /// The rollback failed as well; it is not retried.
    #[serde(rename = "rollback_paused")]
    RollbackPaused,
    #[serde(rename = "rollback_completed")]
    RolledBack,
}

impl Rollout {
    /// Creates the rollout of a new service.
    pub fn first(start: PhaseStart) -> Self {
        Self {
            phase: RolloutPhase::Deploying,
            started_at: start.at,
            tasks_before: start.tasks_before,
            ..Self::default()
        }
    }

    pub(crate) fn is_rollback(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::RollingBack | RolloutPhase::RollbackPaused
        )
    }

    /// Returns whether the rollout stopped before it finished. It replaces no more containers until
    /// a user resumes it, or the canary period ends.
    pub fn is_paused(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Canary | RolloutPhase::Paused | RolloutPhase::RollbackPaused
        )
    }

    /// Returns whether the rollout replaces no more containers, regardless of its result.
    /// Containers running an old version are then kept.
    pub fn has_ended(&self) -> bool {
        self.is_paused() || self.is_finished()
    }

    /// Returns whether the rollout has ended and was not paused.
    pub fn is_finished(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Completed | RolloutPhase::RolledBack
        )
    }

    /// Returns whether this is an update that is in progress or paused. Returns false for a
    /// rollback.
    pub fn is_unfinished_update(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Updating | RolloutPhase::Canary | RolloutPhase::Paused
        )
    }

    /// Returns whether clients or other services notice the update, in which case commands wait for
    /// it to finish.
    pub fn affects_others(&self) -> bool {
        self.has_replaced || !self.due_dependents.is_empty()
    }

    /// Returns whether every container was updated. A partial success has a reason, and keeps old
    /// containers.
    pub fn has_succeeded(&self) -> bool {
        self.phase == RolloutPhase::Completed && self.reason == RolloutReason::None
    }

    /// Returns whether the update completed with failures that its settings tolerate.
    pub fn is_partial_success(&self) -> bool {
        self.phase == RolloutPhase::Completed && self.reason != RolloutReason::None
    }

    pub(crate) fn enter(&mut self, phase: RolloutPhase, reason: RolloutReason, start: PhaseStart) {
        // The outage that a failed update has caused lasts until the next one succeeds.
        self.has_replaced &= self.is_unfinished_update() && phase == RolloutPhase::Updating;
        if self.is_finished() {
            self.unpromoted_versions.clear();
        }
        self.analysis = None;
        self.is_return = false;
        self.phase = phase;
        self.reason = reason;
        self.started_at = start.at;
        self.tasks_before = start.tasks_before;
        self.ended_at = None;
        self.is_promoted = false;
        self.skipped_slots.clear();
        self.held_slots.clear();
        self.with_sidecars.clear();
    }

    /// Resumes a finished rollout for the slots that it skipped.
    pub fn catch_up(&mut self, start: PhaseStart) {
        if self.phase == RolloutPhase::RolledBack {
            self.enter(RolloutPhase::RollingBack, self.reason.clone(), start);
        } else {
            self.enter(RolloutPhase::Updating, RolloutReason::None, start);
        }
        self.is_promoted = true;
    }

    /// Records that the version is known to work, so canaries would only delay the rollback.
    pub fn mark_as_return(&mut self) {
        self.is_return = true;
        self.promote();
    }

    /// Returns whether the rollout targets a version that has served before.
    pub fn goes_back(&self) -> bool {
        self.is_return || self.is_rollback() || self.phase == RolloutPhase::RolledBack
    }

    /// Promotes the canaries, so that the remaining containers are updated.
    pub fn promote(&mut self) {
        self.is_promoted = true;
        if self.phase == RolloutPhase::Canary {
            self.phase = RolloutPhase::Updating;
        }
    }

    /// Completes the rollout of a job immediately, since it has nothing to wait for.
    pub fn complete_at_once(&mut self, start: PhaseStart) {
        self.enter(RolloutPhase::Completed, RolloutReason::None, start);
        self.ended_at = Some(start.at);
    }

    /// Records the end of the rollout.
    pub fn end(&mut self, phase: RolloutPhase, reason: RolloutReason, now: Timestamp) {
        self.phase = phase;
        self.reason = reason;
        self.ended_at = Some(now);
    }
}

/// How long a container without a health check must run before it is considered good.
pub const MIN_RUN: Duration = Duration::from_secs(1);

/// Returns how long a container must serve to be considered good if the user has not configured it.
/// A health check vouches for a container, but an early probe does not vouch for its first second.
pub fn min_run(task: &Task) -> Duration {
    match &task.status.health {
        Some(health) if health.healthy_after.is_none() => Duration::ZERO,
        Some(_) | None => MIN_RUN,
    }
}
