//! Canaries that get a share of a service's requests, and are judged by them.
//!
//! ```text
//! step 1 ── good ──► step 2 ── good ──► promoted
//!    └────── bad ───────┴─────────────► rolled back, or paused
//! ```
//!
//! Only the HTTP ingress can split and count requests. Published ports and service addresses
//! therefore stay with the previous version until the promotion.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::load::RequestCounts;
use crate::time::Timestamp;

/// A part of all requests, in hundredths of a percent. Displays as `10%`, `0.25%`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Share(pub u16);

/// How many requests the canaries get, and what they must achieve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TrafficRules {
    /// The share of the canaries in each step. Each step lasts for `promote_after`.
    pub steps: Vec<Share>,
    pub max_error_rate: Share,
    /// The limit for the 95th percentile of the time until the response headers.
    pub max_latency: Option<Duration>,
    /// The name, in lowercase, and the value of a header that selects the canaries.
    pub header: Option<(String, String)>,
    /// The name and the value of a cookie that selects the canaries.
    pub cookie: Option<(String, String)>,
    /// Whether the file says `failure_action: pause`. Otherwise, a failed canary is rolled back.
    pub pauses_on_failure: bool,
}

/// The comparison of the canaries with the previous version. It is replicated, so that a new leader
/// continues with the same counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CanaryAnalysis {
    /// The version of the canaries.
    pub version: u64,
    /// An index into [`TrafficRules::steps`].
    pub step: usize,
    pub share: Share,
    /// `None` until all canaries serve.
    pub step_started_at: Option<Timestamp>,
    /// The counts include the load reports that the leader had received by this time.
    pub counted_until: Timestamp,
    /// The requests of this step.
    pub canary: RequestCounts,
    pub baseline: RequestCounts,
    /// Why the canaries have failed, with the figures.
    pub failure: Option<String>,
}

/// Tells the ingress which backends of a route are canaries, and which requests they get.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct CanaryRoute {
    pub version: u64,
    /// Only those that are also among the route's backends are used.
    pub backends: Vec<SocketAddr>,
    pub share: Share,
    /// As in [`TrafficRules`].
    pub max_latency: Option<Duration>,
    pub header: Option<(String, String)>,
    pub cookie: Option<(String, String)>,
}

impl Share {
    pub const NONE: Self = Self(0);
    pub const ALL: Self = Self(10_000);

    /// Parses a percentage from `0%` to `100%`, with at most two decimals.
    pub fn parse(text: &str) -> Option<Self> {
        let number = text.strip_suffix('%')?.trim_end();
        let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
        let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
        if !is_digits(whole) || !is_digits(decimals) || decimals.len() > 2 {
            return None;
        }
        let share = Self(format!("{whole}{decimals:0<2}").parse().ok()?);
        (share <= Self::ALL).then_some(share)
    }

    /// Returns the share of `part` in `whole`, rounded up so that a single error is visible.
    pub fn of(part: u64, whole: u64) -> Self {
        let share = (u128::from(part) * u128::from(Self::ALL.0)).div_ceil(whole.max(1).into());
        u16::try_from(share).map_or(Self::ALL, Self).min(Self::ALL)
    }

    /// Returns a number from 0 to 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::ALL.0)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", f64::from(self.0) / 100.0)
    }
}

impl Default for TrafficRules {
    fn default() -> Self {
        Self {
            steps: Vec::new(),
            max_error_rate: Share(100),
            max_latency: None,
            header: None,
            cookie: None,
            pauses_on_failure: false,
        }
    }
}

impl CanaryAnalysis {
    /// Begins a step, or begins it again. Counts from different shares are never mixed: an outage
    /// during the larger one would look like the fault of the canaries.
    pub fn begin(version: u64, rules: &TrafficRules, step: usize, now: Timestamp) -> Self {
        let step = step.min(rules.steps.len().saturating_sub(1));
        Self {
            version,
            step,
            share: rules.steps.get(step).copied().unwrap_or_default(),
            counted_until: now,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentage_is_read_exactly() {
        for text in ["0%", "0.01%", "0.5%", "10%", "99.99%", "100%"] {
            assert_eq!(Share::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Share::parse("1.5 %"), Some(Share(150)));
        for text in [
            "10", "0.1", "%", ".5%", "1.%", "-1%", "+1%", "0.001%", "100.01%", "70000%",
        ] {
            assert_eq!(Share::parse(text), None, "{text}");
        }
    }
}
