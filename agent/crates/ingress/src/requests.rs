//! Counts each route's requests by status and by the time until their response ended.
//!
//! A route's counts are dropped when it is removed, or moves to another service.

use std::collections::HashMap;
use std::time::Duration;

use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::table::{Route, RouteTable};

/// The bucket bounds of [`ServiceRequests::by_duration`] in seconds, the same as the Prometheus
/// libraries use for requests.
pub const DURATION_BOUNDS: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// The requests of a service's route since the ingress process has started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceRequests {
    pub stack: String,
    /// Empty for requests to unknown hosts and paths.
    pub service: String,
    /// `app.example.com/api`; empty if `service` is.
    #[serde(default)]
    pub route: String,
    /// Counts by the first digit of the status, from 1 to 5. A gRPC call with a server error counts as 5.
    pub by_status: [u64; 5],
    /// Counts of requests above one bound and up to the next. The last bucket holds requests that
    /// exceeded all bounds.
    pub by_duration: [u64; DURATION_BOUNDS.len() + 1],
    /// The sum of all durations.
    pub seconds: f64,
    /// The responses with status 502, 503 or 504.
    #[serde(default)]
    pub gateway_errors: u64,
}

/// Request counts, keyed by the route's name.
#[derive(Debug, Default)]
pub(super) struct RequestCounters(Mutex<HashMap<String, ServiceRequests>>);

impl RequestCounters {
    /// Counts a completed request. `route` is `None` if no service has its domain and path.
    pub(super) fn count(&self, route: Option<&Route>, status: StatusCode, duration: Duration) {
        let mut services = self.services();
        let name = route.map_or("", |route| &route.name);
        if !services.contains_key(name) {
            let (stack, service) = route.map(Route::names).unwrap_or_default();
            let requests = ServiceRequests {
                stack: stack.to_owned(),
                service: service.to_owned(),
                route: name.to_owned(),
                ..ServiceRequests::default()
            };
            services.insert(name.to_owned(), requests);
        }
        let Some(requests) = services.get_mut(name) else {
            return;
        };
        let class = usize::from(status.as_u16() / 100);
        if let Some(count) = requests.by_status.get_mut(class.saturating_sub(1)) {
            *count += 1;
        }
        requests.gateway_errors += u64::from(matches!(status.as_u16(), 502..=504));
        let seconds = duration.as_secs_f64();
        let above = DURATION_BOUNDS.partition_point(|bound| *bound < seconds);
        if let Some(count) = requests.by_duration.get_mut(above) {
            *count += 1;
        }
        requests.seconds += seconds;
    }

    /// Forgets the routes that the table does not have.
    pub(super) fn keep(&self, table: &RouteTable) {
        self.services()
            .retain(|name, it| name.is_empty() || table.has_route(name, (&it.stack, &it.service)));
    }

    pub(super) fn all(&self) -> Vec<ServiceRequests> {
        self.services().values().cloned().collect()
    }

    fn services(&self) -> MutexGuard<'_, HashMap<String, ServiceRequests>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_counted_once_by_status_and_once_by_duration() {
        let counters = RequestCounters::default();
        for (status, millis) in [(200, 5), (204, 6), (503, 20_000)] {
            let status = StatusCode::from_u16(status).unwrap();
            counters.count(None, status, Duration::from_millis(millis));
        }
        let all = counters.all();
        let [requests] = &all[..] else {
            panic!("{all:?}");
        };
        assert_eq!(requests.by_status, [0, 2, 0, 0, 1]);
        assert_eq!(requests.by_duration, [1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert!((requests.seconds - 20.011).abs() < 1e-9);
    }
}
