//! Starts, resumes and rolls back the updates of a service, and derives the settings that apply to
//! them. The phases are described in [`rollout`](crate::rollout).

use std::sync::Arc;
use std::time::Duration;

use super::{
    AnonymousVolumes, Canary, FailureAction, Service, ServiceMode, ServiceSpec, UpdateConfig,
    UpdateOrder,
};
use crate::canary::CanaryAnalysis;
use crate::container::MountSource;
use crate::content_template::is_template;
use crate::rollout::{MIN_RUN, PhaseStart, RolloutPhase, RolloutReason, min_run};
use crate::task::{DRAIN_TIMEOUT, StopRequest, Task};
use crate::time::Timestamp;

impl Service {
    /// Starts a version with an unused number. The caller changes the spec.
    ///
    /// An incomplete version is never a rollback target: the completed one before it stays the target.
    pub fn begin_version(&mut self, start: PhaseStart) {
        if self.rollout.is_finished() {
            self.rollout.previous = Some(self.version);
            // A job keeps them if its last version had no container to replace.
            self.rollout.dependents.clear();
        }
        let last = self.versions.keys().next_back().copied().unwrap_or(0);
        self.version = self.version.max(last) + 1;
        if self.is_job() {
            // A job reruns with each version: no containers are replaced.
            self.rollout.complete_at_once(start);
            return;
        }
        self.rollout
            .enter(RolloutPhase::Updating, RolloutReason::None, start);
    }

    /// Completes an update whose containers are serving but still monitored, because the next
    /// version has already arrived. Otherwise a service that has never completed a version would
    /// have no rollback target.
    pub fn complete_early(&mut self, now: Timestamp) {
        if !self.rollout.is_finished() {
            self.rollout
                .end(RolloutPhase::Completed, RolloutReason::None, now);
        }
    }

    /// Abandons an update because a user redeployed the previous definition. The caller has already
    /// set `version`.
    pub fn return_to_version(&mut self, start: PhaseStart) {
        self.rollout.previous = None;
        self.anonymous_volumes = AnonymousVolumes::TakeOver;
        self.rollout
            .enter(RolloutPhase::Updating, RolloutReason::None, start);
        self.rollout.mark_as_return();
    }

    /// Returns how to stop a container that the service no longer needs. `up --timeout` applies to
    /// containers that the command replaces or scales down, not to containers that move later, for
    /// example in a drain.
    pub fn dismissal_of(&self, task: &Task) -> StopRequest {
        let is_scaled_away =
            matches!(self.spec.mode, ServiceMode::Replicated { replicas } if task.slot > replicas);
        if task.version != self.version || is_scaled_away {
            self.stop.clone()
        } else {
            StopRequest::default()
        }
    }

    /// Returns whether a container has one of the [barred versions](crate::rollout::Rollout::barred_versions).
    pub fn bars(&self, task: &Task) -> bool {
        task.version != self.version && self.rollout.barred_versions.contains(&task.version)
    }

    /// Returns the pending canaries that the update must still wait for.
    pub fn open_canary(&self) -> Option<&Canary> {
        let is_open = matches!(
            self.rollout.phase,
            RolloutPhase::Updating | RolloutPhase::Canary
        );
        let canary = self.spec.policy.canary.as_ref();
        canary.filter(|_| is_open && !self.rollout.is_promoted)
    }

    /// Handles a user redeploying the current version: resumes a paused update, or marks the
    /// service as completed after a rollback.
    pub fn resume(&mut self, start: PhaseStart) {
        match self.rollout.phase {
            RolloutPhase::Paused | RolloutPhase::RollbackPaused => {
                let (is_promoted, is_return) = (self.rollout.is_promoted, self.rollout.is_return);
                // The version that was rolled back must not get most requests as the baseline.
                let goes_back = self.rollout.is_rollback() && self.traffic_rules().is_some();
                let step = self.rollout.analysis.as_ref().map(|it| it.step);
                self.rollout
                    .enter(RolloutPhase::Updating, RolloutReason::None, start);
                self.rollout.is_promoted = is_promoted || goes_back;
                self.rollout.analysis = (self.split_traffic().zip(step)).map(|(rules, step)| {
                    Box::new(CanaryAnalysis::begin(self.version, rules, step, start.at))
                });
                self.rollout.is_return = is_return;
            }
            RolloutPhase::RolledBack => {
                self.rollout.phase = RolloutPhase::Completed;
                self.rollout.reason = RolloutReason::None;
            }
            RolloutPhase::Deploying
            | RolloutPhase::Updating
            | RolloutPhase::Canary
            | RolloutPhase::Completed
            | RolloutPhase::RollingBack => {}
        }
    }

    /// Returns the service rolling back to its previous version, or `None` if it has none.
    ///
    /// The old version keeps its number, so containers that still run it are not touched. The newer
    /// spec's update and rollback settings are kept: they are policy, not content.
    #[must_use]
    pub fn rolled_back(&self, reason: RolloutReason, start: PhaseStart) -> Option<Self> {
        let previous = self.rollout.previous?;
        let mut spec = ServiceSpec::clone(self.versions.get(&previous)?);
        spec.update = self.spec.update.clone();
        spec.rollback = self.spec.rollback.clone();
        let former = std::mem::replace(&mut spec.policy, self.spec.policy.clone());
        // The update may have moved a directory, and the one that is in use again needs its backups.
        let is_written = |directory: &String| {
            let mut writable = spec.container.mounts.iter().filter(|it| !it.read_only);
            writable
                .any(|it| matches!(&it.source, MountSource::Bind { path, .. } if path == directory))
        };
        let backups = former
            .bind_backups
            .into_iter()
            .chain(spec.policy.bind_backups);
        spec.policy.bind_backups = backups.filter(|(path, _)| is_written(path)).collect();
        // The replica count is not versioned, and a service that was taken over remains a service.
        if let (
            ServiceMode::Replicated { .. } | ServiceMode::Standalone { .. },
            ServiceMode::Replicated { .. },
        ) = (spec.mode, self.spec.mode)
        {
            spec.mode = self.spec.mode;
        }
        // An update that has dropped `container_name` in order to scale out is undone as a whole.
        if let ServiceMode::Replicated { replicas } = &mut spec.mode
            && spec.container_name.is_some()
            && !self.rollout.is_finished()
        {
            *replicas = (*replicas).min(1);
        }
        let spec = Arc::new(spec);
        let mut service = self.clone();
        // `--renew-anon-volumes` and `--timeout` applied to the update, not to its rollback.
        service.anonymous_volumes = AnonymousVolumes::TakeOver;
        service.stop = StopRequest::default();
        // A completed version stays a target: the user can roll forward to it again.
        let was_completed = self.rollout.is_finished();
        service.rollout.previous = was_completed.then_some(self.version);
        service
            .rollout
            .enter(RolloutPhase::RollingBack, reason.clone(), start);
        if service.is_job() {
            // As in `begin_version`: a job reruns, and no containers are replaced.
            service
                .rollout
                .end(RolloutPhase::RolledBack, reason, start.at);
        }
        service.version = previous;
        service.versions.insert(previous, spec.clone());
        service.spec = spec;
        service.mark_updated(start.at);
        service.adjust_scaling_to_rollback(start.at);
        Some(service)
    }

    /// Copies the current scale to the previous version, so that a rollback does not change it.
    pub fn keep_scale(&mut self) {
        let ServiceMode::Replicated { .. } = self.spec.mode else {
            return;
        };
        let mode = self.spec.mode;
        let previous = self
            .rollout
            .previous
            .filter(|version| *version != self.version);
        if let Some(spec) = previous.and_then(|version| self.versions.get_mut(&version))
            && spec.mode != mode
        {
            Arc::make_mut(spec).mode = mode;
        }
    }

    /// Returns the update settings that currently apply. A rollback without `rollback_config` uses
    /// the update's settings, without the delay.
    ///
    /// If the user has not configured any, new containers serve before the old ones stop, unless
    /// both would use the same [resource](crate::update_order). [`Self::parallelism`] and
    /// [`Self::monitor`] then depend on the containers.
    pub fn update_config(&self) -> UpdateConfig {
        let (update, rollback) = (&self.spec.update, &self.spec.rollback);
        let is_rollback = self.rollout.is_rollback();
        match (update, rollback) {
            (_, Some(rollback)) if is_rollback => rollback.clone(),
            (Some(update), None) if is_rollback => UpdateConfig {
                delay: Duration::ZERO,
                failure_action: FailureAction::Pause,
                ..update.clone()
            },
            (Some(update), _) => update.clone(),
            (None, _) => UpdateConfig {
                monitor: MIN_RUN,
                order: if self.spec.may_start_first() {
                    UpdateOrder::StartFirst
                } else {
                    UpdateOrder::StopFirst
                },
                ..UpdateConfig::default()
            },
        }
    }

    /// Returns whether the user has not configured how containers are replaced in the current
    /// phase.
    pub fn has_automatic_update(&self) -> bool {
        let has_own = self.spec.rollback.is_some() && self.rollout.is_rollback();
        self.spec.update.is_none() && !has_own
    }

    /// Returns how many of the service's containers may be replaced or restarted at a time. Without
    /// `update_config`, that is a quarter. With `stop-first`, [`Self::max_unavailable`] limits it.
    pub fn parallelism(&self, containers: usize) -> usize {
        let stops_first = self.update_config().order == UpdateOrder::StopFirst;
        let limit = self.max_unavailable().filter(|_| stops_first);
        (self.configured_parallelism(containers)).min(limit.unwrap_or(usize::MAX))
    }

    /// Returns how many replicas may be unavailable after a planned stop, or `None` for no limit.
    ///
    /// Replicas that each have their own data may be the members of a quorum, so their default is
    /// the parallelism of their updates.
    pub fn max_unavailable(&self) -> Option<usize> {
        let ServiceMode::Replicated { replicas } = self.spec.mode else {
            return None;
        };
        let replicas = replicas as usize;
        let limit = match self.spec.policy.max_unavailable {
            Some(limit) => limit.max(1) as usize,
            None if replicas >= MIN_QUORUM_REPLICAS && self.has_data_per_replica() => {
                self.configured_parallelism(replicas)
            }
            None => return None,
        };
        (limit < replicas).then_some(limit)
    }

    fn has_data_per_replica(&self) -> bool {
        let mut writable = self.spec.container.mounts.iter().filter(|it| !it.read_only);
        writable.any(|mount| {
            matches!(&mount.source, MountSource::Volume { name: source, .. } | MountSource::Bind { path: source, .. } if is_template(source) && source.contains(".Task.Slot"))
        })
    }

    fn configured_parallelism(&self, containers: usize) -> usize {
        if self.has_automatic_update() {
            return (containers / 4).max(1);
        }
        match usize::try_from(self.update_config().parallelism) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(parallelism) => parallelism,
        }
    }

    /// Returns the timeout for a started container to begin serving.
    pub fn start_timeout(&self) -> Duration {
        let check = self.spec.container.healthcheck.as_ref();
        let start_period = check.and_then(|check| check.start_period);
        self.spec.policy.start_timeout.unwrap_or(STEP_TIMEOUT) + start_period.unwrap_or_default()
    }

    /// Returns the deadline for each of a new container's other steps.
    pub fn progress_deadline(&self) -> Duration {
        self.spec.policy.progress_deadline.unwrap_or(STEP_TIMEOUT)
    }

    /// Returns how long open connections may drain before the stop signal.
    pub fn drain_timeout(&self) -> Duration {
        self.spec.policy.drain_timeout.unwrap_or(DRAIN_TIMEOUT)
    }

    /// Returns how long new connections wait during an [interruption](crate::interruption).
    pub fn queue_timeout(&self) -> Duration {
        (self.spec.policy.queue_timeout).unwrap_or(crate::interruption::QUEUE_TIMEOUT)
    }

    /// Returns whether the file leaves it to wharfie how long a new container is monitored.
    pub fn has_default_monitor(&self) -> bool {
        self.has_automatic_update() && self.spec.policy.min_healthy.is_none()
    }

    /// Returns how long a new container must serve before the next one is replaced.
    pub fn monitor(&self, task: &Task) -> Duration {
        if let Some(min_healthy) = self.spec.policy.min_healthy {
            return min_healthy;
        }
        if self.has_automatic_update() {
            return min_run(task);
        }
        self.update_config().monitor
    }
}

/// Timeout for each step of a new container; a health check may additionally take its
/// `start_period`.
const STEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The smallest group that keeps a majority without one of its members.
const MIN_QUORUM_REPLICAS: usize = 3;
