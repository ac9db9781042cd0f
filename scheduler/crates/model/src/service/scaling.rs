//! Changes the number of replicas of an [autoscaled](crate::autoscale) service.

use std::sync::Arc;

use super::{Service, ServiceMode, ServiceSpec};
use crate::autoscale::{Autoscale, ScalingCause, ScalingStep};
use crate::time::Timestamp;

const KEPT_STEPS: usize = 10;

impl ServiceSpec {
    /// Returns the settings and the current number of replicas of an autoscaled service. A `run`
    /// container is not autoscaled, even though its definition is.
    pub fn autoscaled(&self) -> Option<(Autoscale, u32)> {
        let ServiceMode::Replicated { replicas } = self.mode else {
            return None;
        };
        Some((self.policy.autoscale?, replicas))
    }

    /// Returns whether a domain leads to the containers.
    pub(crate) fn gets_requests(&self) -> bool {
        self.routes.iter().any(|it| it.rules.redirect.is_none())
    }

    /// Returns the definition without the autoscaler's changes.
    #[must_use]
    pub fn before_autoscaling(&self) -> Self {
        let mut spec = self.clone();
        if let Some((settings, _)) = self.autoscaled() {
            let replicas = settings.min_awake();
            spec.mode = ServiceMode::Replicated { replicas };
        }
        spec
    }
}

impl Service {
    /// Returns whether the service has no replicas until the next request.
    pub fn is_asleep(&self) -> bool {
        self.removal.is_none() && matches!(self.spec.autoscaled(), Some((_, 0)))
    }

    /// Changes the number of replicas of an autoscaled service, and records the step.
    pub fn rescale(&mut self, to: u32, cause: ScalingCause, reason: String, at: Timestamp) {
        let Some((_, from)) = self.spec.autoscaled() else {
            return;
        };
        if to != from {
            Arc::make_mut(&mut self.spec).mode = ServiceMode::Replicated { replicas: to };
            self.versions.insert(self.version, self.spec.clone());
            self.keep_scale();
            self.mark_updated(at);
        }
        self.record_scaling(ScalingStep {
            at,
            from,
            to,
            cause,
            reason,
        });
    }

    /// Gives a sleeping service its first replica, because of a command.
    pub fn wake(&mut self, reason: &str, now: Timestamp) {
        if self.is_asleep() {
            self.rescale(1, ScalingCause::Command, reason.to_owned(), now);
        }
    }

    /// Handles a rollback, which keeps the newer `autoscale`, unless the earlier version rules it out.
    pub(super) fn adjust_scaling_to_rollback(&mut self, now: Timestamp) {
        self.wake("a rollback needs a running container", now);
        let spec = &self.spec;
        let Some(settings) = spec.policy.autoscale else {
            return;
        };
        let can_scale = spec.container_name.is_none()
            && (!settings.follows_requests() || spec.gets_requests())
            && (settings.min > 0 || spec.container.ports.is_empty());
        if !can_scale {
            Arc::make_mut(&mut self.spec).policy.autoscale = None;
            self.versions.insert(self.version, self.spec.clone());
        }
    }

    pub fn record_scaling(&mut self, step: ScalingStep) {
        self.scaling_steps.push(step);
        let surplus = self.scaling_steps.len().saturating_sub(KEPT_STEPS);
        self.scaling_steps.drain(..surplus);
    }
}
