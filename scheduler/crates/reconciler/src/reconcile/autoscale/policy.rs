//! Decides how many replicas a trend calls for.
//!
//! | the load | the replicas |
//! |---|---|
//! | has been over 110% of the target for five seconds | grow to meet the target; at most to twice as many, or by four |
//! | would have been under 90% of the target with fewer replicas, for the whole window | shrink; at most by half |
//! | had no request for the whole window | go to zero, if `min` is zero |
//!
//! The gap between the two thresholds absorbs noise. It is not enough if requests queue up as soon
//! as a replica is missing, so a scale-down that had to be undone is not repeated for a long time.

use std::time::Duration;

use wharfie_model::autoscale::{Autoscale, ScalingCause, ScalingStep};
use wharfie_model::time::Timestamp;
use wharfie_syntax::human;

use super::reading::AVERAGED;
use crate::state::load::trend::Trend;
use crate::state::load::trend::Usage;

const SCALE_UP_ABOVE: f64 = 1.1;
const SCALE_DOWN_BELOW: f64 = 0.9;
/// Doubling alone would be slow for a small service.
const MIN_GROWTH_LIMIT: u32 = 4;
/// The number of windows for which an undone scale-down is not repeated: an hour by default.
const BACKOFF_WINDOWS: u32 = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) to: u32,
    pub(super) reason: String,
}

impl Decision {
    pub(super) fn new(to: u32, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { to, reason }
    }
}

/// Returns the next step of a service that is awake. `steps` are its earlier ones.
pub(super) fn decide(
    settings: &Autoscale,
    replicas: u32,
    trend: &Trend,
    steps: &[ScalingStep],
) -> Option<Decision> {
    if trend.last.demand > f64::from(replicas) * SCALE_UP_ABOVE {
        (trend.age() >= AVERAGED).then(|| grow(settings, replicas, trend))
    } else {
        shrink(settings, replicas, trend, steps)
    }
}

fn grow(settings: &Autoscale, replicas: u32, trend: &Trend) -> Decision {
    if replicas >= settings.max {
        let reason = format!(
            "the load calls for more replicas, but `max` is {}",
            settings.max
        );
        return Decision::new(replicas, reason);
    }
    let limit = replicas.saturating_add(replicas.max(MIN_GROWTH_LIMIT));
    // The cast saturates.
    let to = (trend.last.demand.ceil() as u32)
        .min(limit)
        .min(settings.max);
    Decision::new(to, describe(settings, trend.last.usage, ""))
}

fn shrink(
    settings: &Autoscale,
    replicas: u32,
    trend: &Trend,
    steps: &[ScalingStep],
) -> Option<Decision> {
    let window = settings.scale_down_after();
    let peak = trend.peak(window)?;
    let time = || human::duration(window).to_lowercase();
    if settings.min == 0 && trend.last.idle_for >= window {
        return Some(Decision::new(0, format!("no request for {}", time())));
    }
    let to = ((peak.demand / SCALE_DOWN_BELOW).ceil() as u32)
        .max(replicas.div_ceil(2))
        .max(settings.min_awake())
        .max(proven_minimum(steps, window, trend.last_at));
    (to < replicas).then(|| {
        let usage = describe(settings, peak.usage, "at most ");
        Decision::new(to, format!("{usage} for {}", time()))
    })
}

/// Returns one more than the highest number of replicas that has recently turned out too low.
fn proven_minimum(steps: &[ScalingStep], window: Duration, now: Timestamp) -> u32 {
    let changes = Vec::from_iter(steps.iter().filter(|step| step.from != step.to));
    let pairs = changes.iter().zip(changes.iter().skip(1));
    let undone = pairs.filter(|(down, up)| {
        [down.cause, up.cause] == [ScalingCause::Load; 2]
            && down.to < down.from
            && up.to > up.from
            && up.at.since(down.at) <= window.max(AVERAGED * 3)
            && now.since(up.at) < window.saturating_mul(BACKOFF_WINDOWS)
    });
    undone.map(|(down, _)| down.to + 1).max().unwrap_or(0)
}

fn describe(settings: &Autoscale, usage: Usage, bound: &str) -> String {
    match (usage, settings.cpu, settings.requests) {
        (Usage::CpuPercent(percent), Some(target), _) => {
            format!("{bound}{percent:.0}% CPU per replica (target {target}%)")
        }
        (Usage::Requests(count), _, Some(target)) => {
            format!("{bound}{count:.1} requests in flight per replica (target {target})")
        }
        (Usage::None | Usage::CpuPercent(_) | Usage::Requests(_), ..) => "no load".to_owned(),
    }
}

#[cfg(test)]
mod tests;
