//! What the autoscaler aims for, what holds it back, and its last steps.

use serde::{Deserialize, Serialize};
use wharfie_model::autoscale::{Autoscale, ScalingStep};
use wharfie_model::service::Service;

use crate::state::State;
use wharfie_syntax::human;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Scaling {
    pub is_asleep: bool,
    /// The settings, and anything that suspends them, one sentence each.
    pub notes: Vec<String>,
    /// The most recent steps, newest first.
    pub steps: Vec<ScalingStep>,
}

impl Scaling {
    /// Returns `None` unless the service is autoscaled.
    pub(super) fn of(state: &State, service: &Service) -> Option<Self> {
        let (settings, _) = service.spec.autoscaled()?;
        let mut notes = vec![describe(&settings)];
        if state.has_stopped_slots(&service.id) {
            notes.push("not scaled or woken while a container is stopped or removed; `wharfie up` resumes it".to_owned());
        } else if !service.rollout.is_finished() {
            notes.push("not scaled down until its rollout has finished".to_owned());
        }
        Some(Self {
            is_asleep: service.is_asleep(),
            notes,
            steps: service.scaling_steps.iter().rev().cloned().collect(),
        })
    }
}

fn describe(settings: &Autoscale) -> String {
    let cpu = settings.cpu.map(|percent| format!("{percent}% CPU"));
    let requests = (settings.requests).map(|count| format!("{count} requests in flight"));
    let targets = match Vec::from_iter(cpu.into_iter().chain(requests)).join(" and ") {
        targets if targets.is_empty() => targets,
        targets => format!(", for {targets} per replica"),
    };
    let window = human::duration(settings.scale_down_after()).to_lowercase();
    let (min, max) = (settings.min, settings.max);
    format!("autoscaled from {min} to {max} replicas{targets}; scales down after {window}")
}
