//! The state of a service's [traffic rules](crate::canary), and whether its load is measured.

use super::Service;
use crate::canary::{CanaryAnalysis, Share, TrafficRules};

impl Service {
    /// Returns whether decisions about the service depend on its load, so that nodes report it.
    pub fn is_measured(&self) -> bool {
        self.analysis().is_some() || self.spec.autoscaled().is_some()
    }

    pub fn traffic_rules(&self) -> Option<&TrafficRules> {
        self.spec.policy.canary.as_ref()?.traffic.as_ref()
    }

    /// Returns the traffic rules while an update has not been promoted, even if it is paused.
    pub fn split_traffic(&self) -> Option<&TrafficRules> {
        let is_open = self.rollout.is_unfinished_update() && !self.rollout.is_promoted;
        self.traffic_rules().filter(|_| is_open)
    }

    /// Returns the analysis while it is running: not after the promotion, and not during a pause.
    pub fn analysis(&self) -> Option<&CanaryAnalysis> {
        self.open_canary()?.traffic.as_ref()?;
        let analysis = self.rollout.analysis.as_deref();
        analysis.filter(|analysis| analysis.version == self.version)
    }

    /// Returns the share of the step that follows the current one.
    pub fn next_share(&self) -> Option<Share> {
        let step = self.analysis().map_or(0, |analysis| analysis.step);
        let rules = self.split_traffic()?;
        rules.steps.get(step.saturating_add(1)).copied()
    }
}
