//! Counts the requests of measured services by version, until the node takes the counts.
//!
//! | the first container that is asked | counts as |
//! |---|---|
//! | responds with 5xx, or with the gRPC status of a server error | an error |
//! | refuses or closes the connection, even if another container then responds | an error |
//! | has not responded when the client gives up, after a second or more | an error |
//! | is on a host that has stopped responding | nothing: the version is not the cause |

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Response;
use parking_lot::Mutex;
use wharfie_model::id::ServiceId;
use wharfie_model::load::{LoadReport, RequestCounts};

/// A client that gives up sooner has changed its mind, rather than waited in vain.
const MIN_PATIENCE: Duration = Duration::from_secs(1);
/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
///
/// Source: OpenTelemetry, "Semantic conventions for gRPC".
const GRPC_SERVER_ERRORS: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// The counts of all measured versions. They outlive the routing tables.
#[derive(Debug, Default)]
pub(super) struct Meters {
    counts: BTreeMap<(ServiceId, u64), Arc<Mutex<RequestCounts>>>,
    /// When the counts were last taken, or the first meter was created.
    since: Option<Instant>,
}

/// Counts the requests of one version.
#[derive(Clone, Debug)]
pub(super) struct Meter {
    counts: Arc<Mutex<RequestCounts>>,
    max_latency: Option<Duration>,
}

/// A request that waits for its response. It is dropped if the client gives up.
pub(super) struct Measurement {
    meter: Option<Meter>,
    started: Instant,
}

impl Meters {
    pub(super) fn meter(
        &mut self,
        service: &ServiceId,
        version: u64,
        max_latency: Option<Duration>,
    ) -> Meter {
        self.since.get_or_insert_with(Instant::now);
        let counts = self.counts.entry((service.clone(), version)).or_default();
        Meter {
            counts: counts.clone(),
            max_latency,
        }
    }

    /// Forgets the versions that no route and no request uses.
    pub(super) fn forget_unused(&mut self) {
        (self.counts).retain(|_, counts| Arc::strong_count(counts) > 1);
        self.since.take_if(|_| self.counts.is_empty());
    }

    /// Returns the counts since the last call.
    pub(super) fn take(&mut self) -> LoadReport {
        let mut report = LoadReport::default();
        if let Some(since) = &mut self.since {
            report.interval = mem::replace(since, Instant::now()).elapsed();
        }
        for ((service, version), counts) in &self.counts {
            let load = report.services.entry(service.clone()).or_default();
            (load.requests).push((*version, mem::take(&mut *counts.lock())));
        }
        self.forget_unused();
        report
    }
}

impl Meter {
    pub(super) fn start(&self) -> Measurement {
        Measurement {
            meter: Some(self.clone()),
            started: Instant::now(),
        }
    }

    fn count(&self, latency: Duration, is_error: bool) {
        let mut counts = self.counts.lock();
        counts.count(latency);
        counts.errors += u64::from(is_error);
        counts.slow += u64::from(self.max_latency.is_some_and(|limit| latency > limit));
    }
}

impl Measurement {
    /// Counts the request with the container's response, or as an error if there is none.
    pub(super) fn finish<B>(mut self, response: Option<&Response<B>>) {
        if let Some(meter) = self.meter.take() {
            meter.count(self.started.elapsed(), response.is_none_or(is_error));
        }
    }

    /// Leaves out a request whose failure says nothing about the container.
    pub(super) fn discard(mut self) {
        self.meter = None;
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        if let Some(meter) = &self.meter
            && self.started.elapsed() >= MIN_PATIENCE
        {
            meter.count(self.started.elapsed(), true);
        }
    }
}

fn is_error<B>(response: &Response<B>) -> bool {
    let grpc_status = response.headers().get("grpc-status");
    response.status().is_server_error()
        || grpc_status.is_some_and(|status| GRPC_SERVER_ERRORS.iter().any(|it| status == *it))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the total, the errors and the slow requests of version 1 of `web`.
    fn take(meters: &mut Meters) -> Option<[u64; 3]> {
        let report = meters.take();
        let load = report.services.get(&ServiceId::new("web"))?;
        let counts = load.requests_of(1)?;
        assert!(counts.is_consistent());
        Some([counts.total, counts.errors, counts.slow])
    }

    #[test]
    fn each_request_is_reported_once() {
        let mut meters = Meters::default();
        let meter = meters.meter(&ServiceId::new("web"), 1, Some(Duration::from_secs(60)));
        for (status, grpc_status) in [(200, "0"), (404, "0"), (200, "5"), (503, "0"), (200, "13")] {
            let response = Response::builder().status(status);
            let response = response.header("grpc-status", grpc_status).body(());
            meter.start().finish(Some(&response.unwrap()));
        }
        meter.start().finish::<()>(None);
        meter.start().discard();
        meter.count(Duration::from_secs(61), false);
        assert_eq!(take(&mut meters), Some([7, 3, 1]));
        assert_eq!(take(&mut meters), Some([0, 0, 0]));
        drop(meter);
        meters.forget_unused();
        assert_eq!(take(&mut meters), None);
    }

    #[test]
    fn a_client_that_has_waited_in_vain_is_an_error() {
        let mut meters = Meters::default();
        let meter = meters.meter(&ServiceId::new("web"), 1, None);
        let mut measurement = meter.start();
        measurement.started -= MIN_PATIENCE;
        drop(measurement);
        assert_eq!(take(&mut meters), Some([1, 1, 0]));
    }
}
