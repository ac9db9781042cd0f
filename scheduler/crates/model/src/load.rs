//! Load reports: what a node has measured for the services whose scheduling depends on their load.
//!
//! ```text
//! ingress process ── counts ──► node ── LoadReport ──► leader ──► history (not replicated)
//! ```
//!
//! A report covers the time since the previous one, so a restart of either process needs no
//! special handling, and a lost report only leaves a gap. Nodes measure a service only while their
//! assignment says so.
//!
//! Only the leader keeps reports. Only its decisions, and the figures behind them, are replicated.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{ServiceId, TaskId};

/// The upper bounds of [`RequestCounts::by_latency`], in milliseconds.
pub const LATENCY_BOUNDS_MILLIS: [u64; 15] = [
    1, 2, 5, 10, 20, 50, 100, 200, 300, 500, 1000, 2000, 5000, 10_000, 30_000,
];

/// What a node has measured since its previous report.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadReport {
    /// Differs between the processes of a node.
    pub run: u64,
    /// Increases with each report of a run, so that a duplicate is not counted twice.
    pub sequence: u64,
    /// The time that the report covers.
    pub interval: Duration,
    /// Every measured service, even an idle one. Nothing is known about a missing service.
    pub services: BTreeMap<ServiceId, ServiceLoad>,
}

/// The load of one service, as seen by one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceLoad {
    /// The requests that the node's ingress has finished, for each version that it routes to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<(u64, RequestCounts)>,
    /// Absent if the node's ingress does not route to the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<InFlight>,
    /// The CPU usage of the node's own tasks during the last second, in thousandths of a CPU.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cpu_millis: BTreeMap<TaskId, u32>,
}

/// The requests that have begun, and whose responses have not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InFlight {
    /// The time that all requests together were in flight. Divided by the report's interval, it is
    /// their average number.
    pub time: Duration,
    /// The requests that are waiting for a sleeping service now.
    pub waiting: u32,
    /// How long no request has been in flight. It spans reports, so a lost one hides no request.
    pub idle_for: Duration,
}

/// Finished requests, each counted for the container that was asked first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RequestCounts {
    pub total: u64,
    /// Server errors, and requests that got no response.
    pub errors: u64,
    /// Requests that took longer than the route's latency limit, if it has one.
    pub slow: u64,
    /// Requests that were found still waiting after that limit, or after a second if there is none.
    pub overdue: u64,
    /// Overdue requests that have ended since. The other counts include a request only then.
    pub overdue_ended: u64,
    /// Requests by the time until the response headers: up to 1, 2, 5, 10, 20, 50, 100, 200, 300
    /// and 500 ms, up to 1, 2, 5, 10 and 30 s, and longer.
    pub by_latency: [u64; LATENCY_BOUNDS_MILLIS.len() + 1],
}

/// Tells the ingress to count the requests of a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MeasuredRoute {
    pub service: ServiceId,
    /// The version that requests to the route's backends are counted for: the oldest among them.
    pub version: u64,
    /// Set if the service may be asleep: a request waits this long for it, and is reported at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wake_timeout: Option<Duration>,
}

impl ServiceLoad {
    /// Returns whether nothing has happened. Such a report is not urgent.
    pub fn is_idle(&self) -> bool {
        self.requests
            .iter()
            .all(|(_, counts)| *counts == RequestCounts::default())
            && (self.in_flight).is_none_or(|it| it.time.is_zero() && it.waiting == 0)
            && self.cpu_millis.is_empty()
    }

    /// Returns the requests of a version, or `None` if the node did not route to it.
    pub fn requests_of(&self, version: u64) -> Option<&RequestCounts> {
        let found = self.requests.iter().find(|(known, _)| *known == version);
        found.map(|(_, counts)| counts)
    }
}

impl RequestCounts {
    /// Counts a request, apart from whether it has failed or was slow.
    pub fn count(&mut self, latency: Duration) {
        let is_below = |bound: &u64| Duration::from_millis(*bound) < latency;
        self.total += 1;
        self.by_latency[LATENCY_BOUNDS_MILLIS.partition_point(is_below)] += 1;
    }

    /// Returns the overdue requests that have not ended.
    pub fn waiting(&self) -> u64 {
        self.overdue.saturating_sub(self.overdue_ended)
    }

    pub fn merge(&mut self, other: &Self) {
        self.total = self.total.saturating_add(other.total);
        self.errors = self.errors.saturating_add(other.errors);
        self.slow = self.slow.saturating_add(other.slow);
        self.overdue = self.overdue.saturating_add(other.overdue);
        self.overdue_ended = self.overdue_ended.saturating_add(other.overdue_ended);
        for (own, other) in self.by_latency.iter_mut().zip(other.by_latency) {
            *own = own.saturating_add(other);
        }
    }

    /// Returns whether an ingress could have counted this.
    pub fn is_consistent(&self) -> bool {
        let mut buckets = self.by_latency.iter();
        let sum = buckets.try_fold(0_u64, |sum, count| sum.checked_add(*count));
        sum == Some(self.total) && self.errors <= self.total && self.slow <= self.total
    }
}
