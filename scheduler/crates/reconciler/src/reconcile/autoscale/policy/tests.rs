//! Runs the policy in a closed loop with a model of a service, one reading a second.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::state::load::trend::Reading;

const HOUR: u64 = 3600;
/// The seconds until a new replica takes requests.
const START_SECONDS: u64 = 8;

/// Returns the steps. `demand` gets the second and the serving replicas, and returns `None` if
/// the measurement is missing.
fn run(
    first: u32,
    seconds: u64,
    mut demand: impl FnMut(u64, u32) -> Option<f64>,
) -> Vec<ScalingStep> {
    let settings = Autoscale {
        min: 1,
        max: 40,
        cpu: Some(70),
        ..Autoscale::default()
    };
    let (mut replicas, mut serving, mut ready_at) = (first, first, 0);
    let (mut trend, mut steps) = (Trend::default(), Vec::new());
    let mut recent = VecDeque::new();
    for second in 0..seconds {
        let at = Timestamp::EPOCH.plus(Duration::from_secs(1000 + second));
        if second >= ready_at {
            serving = replicas;
        }
        let measured = demand(second, serving);
        recent.push_front(measured.unwrap_or_default());
        recent.truncate(AVERAGED.as_secs() as usize);
        let reading = Reading {
            demand: recent.iter().sum::<f64>() / recent.len() as f64,
            is_complete: measured.is_some() && serving == replicas,
            ..Reading::default()
        };
        trend.add(steps.len() as u64, reading, settings.scale_down_after(), at);
        let decision = decide(&settings, replicas, &trend, &steps);
        if let Some(Decision { to, reason }) = decision.filter(|it| it.to != replicas)
            && serving == replicas
        {
            steps.push(ScalingStep {
                at,
                from: replicas,
                to,
                cause: ScalingCause::Load,
                reason,
            });
            ready_at = second + if to > replicas { START_SECONDS } else { 0 };
            replicas = to;
        }
    }
    steps
}

/// `5s:4 306s:2`: the time and the result of each step.
fn shown(steps: &[ScalingStep]) -> String {
    let second = |step: &ScalingStep| step.at.since(Timestamp::EPOCH).as_secs() - 1000;
    let steps = steps.iter().map(|it| format!("{}s:{}", second(it), it.to));
    steps.collect::<Vec<_>>().join(" ")
}

/// Returns the numbers of a linear congruential generator, between -1 and 1.
fn noise(mut seed: u64) -> impl FnMut() -> f64 {
    move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 40) as f64 / f64::from(1_u32 << 23) - 1.0
    }
}

#[test]
fn grows_within_seconds_and_shrinks_within_minutes() {
    assert_eq!(
        shown(&run(2, HOUR, |_, _| Some(19.5))),
        "5s:6 13s:12 21s:20"
    );
    assert_eq!(
        shown(&run(10, HOUR, |_, _| Some(0.1))),
        "300s:5 601s:3 902s:2 1203s:1"
    );
}

#[test]
fn a_load_near_the_target_changes_nothing() {
    for demand in [2.8, 3.0, 4.0, 4.35] {
        assert_eq!(shown(&run(4, HOUR, |_, _| Some(demand))), "");
    }
}

#[test]
fn a_peak_in_each_window_keeps_the_replicas() {
    let peaks = |second: u64, _| Some(if second % 240 < 10 { 4.0 } else { 0.0 });
    assert_eq!(shown(&run(4, HOUR, peaks)), "");
}

#[test]
fn a_missing_measurement_restarts_the_window() {
    let once = |second: u64, _| (second != 200).then_some(0.0);
    assert_eq!(shown(&run(2, HOUR, once)), "501s:1");
    assert_eq!(shown(&run(2, HOUR, |_, _| None)), "");
}

/// Each replica serves one request at a time. Three have short queues, and two cannot keep up.
#[test]
fn a_scale_down_that_was_undone_is_not_repeated_for_an_hour() {
    let queueing = |_, serving: u32| {
        let usage = (2.2 / f64::from(serving)).min(0.99);
        Some(f64::from(serving) * usage / (1.0 - usage) / 10.0)
    };
    let steps = run(3, 6 * HOUR, queueing);
    let overloads = Vec::from_iter(steps.iter().filter(|step| step.to < 3));
    assert!(!overloads.is_empty(), "{}", shown(&steps));
    for pair in overloads.windows(2) {
        let pause = pair[1].at.since(pair[0].at).as_secs();
        assert!(pause >= HOUR, "{}", shown(&steps));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    /// The CPU usage of a replica is limited, has noise of 20%, and includes its own overhead.
    #[test]
    fn a_steady_load_settles_without_flapping(
        first in 1..30_u32,
        work in 0.0..20.0_f64,
        overhead in 0.0..0.3_f64,
        seed: u64,
    ) {
        let mut noise = noise(seed);
        let steps = run(first, 3 * HOUR, |_, serving| {
            let serving = f64::from(serving);
            let wanted = work * (1.0 + 0.2 * noise()) + overhead * serving;
            Some(wanted.min(serving / 0.7))
        });
        let is_up = |step: &ScalingStep| step.to > step.from;
        let turns = steps.windows(2).filter(|pair| is_up(&pair[0]) != is_up(&pair[1]));
        prop_assert!(turns.count() <= 1, "{}", shown(&steps));
        let last = f64::from(steps.last().map_or(first, |step| step.to));
        let demand = work + overhead * last;
        prop_assert!(demand <= last * SCALE_UP_ABOVE, "{}", shown(&steps));
        prop_assert!(last <= demand * 1.4 + 2.0, "{}", shown(&steps));
    }
}
