//! Decides from request counts whether a canary is worse than the previous version.
//!
//! A canary is bad if there is strong evidence for both of these:
//!
//! 1. Its rate of errors, or of slow requests, is above the limit.
//! 2. It has more than its share of all such requests. The ingress assigns requests at random, so a
//!    cause that both versions have hits the canary in proportion to its requests.
//!
//! The evidence is the likelihood ratio of a mixture sequential probability ratio test. If a claim
//! is false, the chance that its ratio ever reaches `x` is at most `1/x`, no matter how often it is
//! looked at. This assumes that requests fail independently of each other.
//!
//! A fixed threshold would raise false alarms, because it is checked after every report.
//!
//! Source: Robbins, "Statistical methods related to the law of the iterated logarithm" (1970).

use std::time::Duration;

use wharfie_model::canary::{CanaryAnalysis, Share, TrafficRules};
use wharfie_model::load::{LATENCY_BOUNDS_MILLIS, RequestCounts};
use wharfie_model::quantity::plural;
use wharfie_syntax::value::format_duration;

/// One false alarm in 10,000 tests. A version that only fails reaches it with about five requests
/// at a share of 10%.
const STRONG_EVIDENCE: f64 = 10_000.0;
/// The alternatives of the test: how many times higher the odds are than they should be.
const ODDS_RATIOS: [f64; 7] = [1.5, 2.0, 4.0, 8.0, 32.0, 128.0, 1024.0];
/// `max_latency` limits the 95th percentile.
const MAX_SLOW_RATE: Share = Share(500);
const MIN_REQUESTS: u64 = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The reason, with the figures.
    Bad(String),
    TooFewRequests {
        missing: u64,
    },
    /// The canary looks bad, but that may still be chance.
    Doubtful,
    Good,
}

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    None,
    Suspected,
    Proven,
}

pub fn of(rules: &TrafficRules, analysis: &CanaryAnalysis) -> Verdict {
    let requests = analysis.canary.total;
    let errors = compare(analysis, |it| it.errors, rules.max_error_rate);
    if errors == Finding::Proven {
        let (limit, figures) = (rules.max_error_rate, figures(analysis));
        return Verdict::Bad(format!(
            "the canary's error rate is above {limit} ({figures})"
        ));
    }
    let mut needed = needed_requests(rules.max_error_rate);
    let mut slowness = Finding::None;
    if let Some(limit) = rules.max_latency {
        needed = needed.max(needed_requests(MAX_SLOW_RATE));
        // The first requests of any program are slow.
        if begun(&analysis.canary) >= needed_requests(MAX_SLOW_RATE) {
            slowness = compare(analysis, slow, MAX_SLOW_RATE);
        }
        if slowness == Finding::Proven {
            let (slow, limit) = (slow(&analysis.canary), format_duration(limit));
            let figures = figures(analysis);
            return Verdict::Bad(format!(
                "the canary took longer than {limit} for {slow} requests ({figures})"
            ));
        }
    }
    // A request that is still waiting may never be answered.
    let feared = |it: &RequestCounts| it.errors.saturating_add(it.waiting());
    let feared_errors = compare(analysis, feared, rules.max_error_rate);
    // A step without a share is for the header and the cookie, whose requests are not counted.
    if requests < needed && analysis.share != Share::NONE {
        let missing = needed - requests;
        Verdict::TooFewRequests { missing }
    } else if errors.max(slowness).max(feared_errors) > Finding::None {
        Verdict::Doubtful
    } else {
        Verdict::Good
    }
}

/// `new version: 300 requests, 1% errors, p95 under 20ms; previous version: …`
pub fn figures(analysis: &CanaryAnalysis) -> String {
    let (new, old) = (summary(&analysis.canary), summary(&analysis.baseline));
    format!("new version: {new}; previous version: {old}")
}

fn summary(counts: &RequestCounts) -> String {
    let mut requests = plural(counts.total, "request");
    if counts.waiting() > 0 {
        requests = format!("{requests} and {} still waiting", counts.waiting());
    }
    if counts.total == 0 {
        return requests;
    }
    let (mut left, mut latency) = (counts.total - counts.total / 20, String::new());
    for (bound, count) in LATENCY_BOUNDS_MILLIS.into_iter().zip(counts.by_latency) {
        left = left.saturating_sub(count);
        let side = if left == 0 { "under" } else { "over" };
        latency = format!("{side} {}", format_duration(Duration::from_millis(bound)));
        if left == 0 {
            break;
        }
    }
    let errors = Share::of(counts.errors, counts.total);
    format!("{requests}, {errors} errors, p95 {latency}")
}

/// Returns the number of requests among which a version at the limit shows at least one bad one,
/// with a probability of 95% (the rule of three).
fn needed_requests(limit: Share) -> u64 {
    let needed = (3 * u64::from(Share::ALL.0)).div_ceil(limit.0.max(1).into());
    needed.max(MIN_REQUESTS)
}

fn begun(counts: &RequestCounts) -> u64 {
    counts.total.saturating_add(counts.waiting())
}

fn slow(counts: &RequestCounts) -> u64 {
    counts.slow.saturating_add(counts.waiting())
}

fn compare(analysis: &CanaryAnalysis, bad: fn(&RequestCounts) -> u64, limit: Share) -> Finding {
    let (canary, baseline) = (&analysis.canary, &analysis.baseline);
    let (hits, requests) = (bad(canary) as f64, begun(canary) as f64);
    if hits <= requests * limit.fraction() {
        return Finding::None;
    }
    let share = requests / (requests + begun(baseline) as f64);
    let is_worse = evidence(hits, hits + bad(baseline) as f64, share);
    if is_worse.min(evidence(hits, requests, limit.fraction())) >= STRONG_EVIDENCE {
        Finding::Proven
    } else if is_worse > 1.0 || baseline.total == 0 {
        Finding::Suspected
    } else {
        Finding::None
    }
}

/// Returns the evidence that the probability of a hit is higher than `rate`.
fn evidence(hits: f64, trials: f64, rate: f64) -> f64 {
    let likelihood = |odds: f64| (hits * odds.ln() - trials * (rate * (odds - 1.0)).ln_1p()).exp();
    ODDS_RATIOS.into_iter().map(likelihood).sum::<f64>() / ODDS_RATIOS.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> TrafficRules {
        TrafficRules {
            steps: vec![Share(1000)],
            max_latency: Some(Duration::from_millis(300)),
            ..TrafficRules::default()
        }
    }

    fn analysis() -> CanaryAnalysis {
        CanaryAnalysis {
            share: Share(1000),
            ..CanaryAnalysis::default()
        }
    }

    /// Each version has a total, its errors, and its slow requests.
    #[track_caller]
    fn check(canary: [u64; 3], baseline: [u64; 3], expected: &str) {
        let counts = |[total, errors, slow]: [u64; 3]| RequestCounts {
            total,
            errors,
            slow,
            ..RequestCounts::default()
        };
        let mut analysis = analysis();
        (analysis.canary, analysis.baseline) = (counts(canary), counts(baseline));
        let verdict = format!("{:?}", of(&rules(), &analysis));
        assert!(verdict.contains(expected), "{verdict}");
    }

    #[test]
    fn too_few_requests_are_no_verdict() {
        check([0, 0, 0], [0, 0, 0], "missing: 300");
        check([2, 2, 0], [18, 0, 0], "missing: 298");
        check([20, 0, 20], [180, 0, 0], "missing: 280");
        check([299, 0, 0], [2691, 0, 0], "missing: 1 ");
        check([300, 0, 0], [2700, 0, 0], "Good");
    }

    #[test]
    fn what_both_versions_have_is_not_the_fault_of_the_new_one() {
        check([300, 300, 0], [2700, 2700, 0], "Good");
        check([300, 33, 0], [2700, 270, 0], "Good");
        check([300, 0, 150], [2700, 0, 1350], "Good");
        check([300, 150, 0], [2700, 270, 0], "error rate is above 1%");
        check([300, 0, 150], [2700, 0, 27], "longer than 300ms for 150");
    }

    #[test]
    fn a_version_may_be_worse_within_its_limits() {
        check([100_000, 900, 4000], [900_000, 0, 0], "Good");
        check([100_000, 1300, 0], [900_000, 0, 0], "Bad");
        check([u64::MAX, u64::MAX, 0], [u64::MAX, 0, 0], "Bad");
    }

    #[test]
    fn a_suspicious_version_is_neither_promoted_nor_rolled_back() {
        check([300, 6, 0], [2700, 0, 0], "Doubtful");
        check([300, 300, 0], [0, 0, 0], "Doubtful");
    }

    #[test]
    fn a_version_that_leaves_requests_waiting_is_not_promoted() {
        let mut analysis = analysis();
        (analysis.canary.total, analysis.canary.overdue) = (300, 100);
        analysis.baseline.total = 3600;
        let verdict = format!("{:?}", of(&rules(), &analysis));
        assert!(
            verdict.contains("300 requests and 100 still waiting"),
            "{verdict}"
        );
        let mut rules = rules();
        rules.max_latency = None;
        assert_eq!(of(&rules, &analysis), Verdict::Doubtful);
        // Both versions have long polls.
        analysis.baseline.overdue = 1200;
        assert_eq!(of(&rules, &analysis), Verdict::Good);
    }

    #[test]
    fn the_figures_have_the_95th_percentile() {
        let mut analysis = analysis();
        for millis in 1..=105 {
            analysis.canary.count(Duration::from_millis(millis));
        }
        analysis.canary.errors = 1;
        analysis.baseline.count(Duration::from_secs(31));
        assert_eq!(
            figures(&analysis),
            "new version: 105 requests, 0.96% errors, p95 under 100ms; previous version: 1 request, 0% errors, p95 over 30s"
        );
    }

    /// A version whose requests fail independently.
    struct Version {
        error_rate: f64,
        /// The number of the next request that fails.
        next_error: u64,
        random: u64,
    }

    impl Version {
        fn new(error_rate: f64, seed: u64) -> Self {
            let mut version = Self {
                error_rate,
                next_error: 0,
                random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            };
            version.draw();
            version
        }

        /// The gaps between errors have a geometric distribution.
        fn draw(&mut self) {
            self.random = (self.random.wrapping_mul(6_364_136_223_846_793_005))
                .wrapping_add(1_442_695_040_888_963_407);
            let uniform = ((self.random >> 11) + 1) as f64 / 2_f64.powi(53);
            self.next_error += 1 + (uniform.ln() / (-self.error_rate).ln_1p()) as u64;
        }

        fn serve(&mut self, requests: u64, counts: &mut RequestCounts) {
            counts.total += requests;
            while self.next_error <= counts.total {
                counts.errors += 1;
                self.draw();
            }
        }
    }

    /// Sends 200 requests a second, and looks four times a second. Returns the requests that the
    /// canary had got when it was found to be bad.
    fn update(seed: u64, seconds: u64, error_rates: [f64; 2]) -> Option<u64> {
        let mut new = Version::new(error_rates[0], 2 * seed);
        let mut old = Version::new(error_rates[1], 2 * seed + 1);
        let (rules, mut analysis) = (rules(), analysis());
        (0..seconds * 4).find_map(|_| {
            new.serve(5, &mut analysis.canary);
            old.serve(45, &mut analysis.baseline);
            matches!(of(&rules, &analysis), Verdict::Bad(_)).then_some(analysis.canary.total)
        })
    }

    #[test]
    fn a_good_version_raises_no_alarm_however_often_it_is_looked_at() {
        let alarms = |updates: u64, seconds: u64, rate: f64| {
            let results = (0..updates).filter_map(|seed| update(seed, seconds, [rate; 2]));
            results.count()
        };
        assert_eq!(alarms(2000, 300, 0.005), 0);
        // Above the limit, only the comparison protects the canary.
        assert_eq!(alarms(300, 60, 0.05), 0);
    }

    #[test]
    fn a_bad_version_is_found_after_few_requests() {
        for (rate, most) in [(1.0, 15), (0.5, 60), (0.05, 2000)] {
            for seed in 0..200 {
                let seen = update(seed, 300, [rate, 0.005]);
                assert!(seen.is_some_and(|seen| seen <= most), "{rate}: {seen:?}");
            }
        }
    }
}
