//! Counts the requests of measured services by version, until the node takes the counts.
//!
//! | the first container that is asked | counts as |
//! |---|---|
//! | responds with 5xx, or ends a gRPC call with a server error | an error |
//! | keeps a gRPC stream open until it is due | a success, and also an error if it fails later |
//! | refuses or closes the connection, even if another container then responds | an error |
//! | breaks off a body of known length | an error |
//! | has been silent for [`MIN_PATIENCE`] when the client gives up | an error |
//! | has not responded yet, and should have | overdue, until it ends |
//! | is on a host that has stopped responding | nothing: the version is not the cause |

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use http::Response;
use parking_lot::Mutex;
use wharfie_model::id::ServiceId;
use wharfie_model::load::{LoadReport, RequestCounts};

use super::grpc;

/// A client that gives up sooner has changed its mind, rather than waited in vain.
const MIN_PATIENCE: Duration = Duration::from_millis(250);
/// When a request is overdue if its route has no latency limit.
const DEFAULT_DUE_TIME: Duration = Duration::from_secs(1);

/// The counts of all measured versions. They outlive the routing tables.
#[derive(Debug, Default)]
pub(super) struct Meters {
    counts: BTreeMap<(ServiceId, u64), Arc<Mutex<Tally>>>,
    /// When the counts were last taken, or the first meter was created.
    since: Option<Instant>,
}

/// The requests of one version.
#[derive(Debug, Default)]
struct Tally {
    counts: RequestCounts,
    /// When each request in flight becomes overdue, by its number. It is removed then.
    due_at: HashMap<u64, Instant>,
    /// The open gRPC streams that have not been counted, by number.
    streams: HashMap<u64, Stream>,
    next_number: u64,
}

/// A gRPC call whose status has yet to follow.
#[derive(Debug)]
struct Stream {
    /// When it is counted without its status, because it may never end.
    due_at: Instant,
    latency: Duration,
    is_slow: bool,
}

/// Counts the requests of one version.
#[derive(Clone, Debug)]
pub(super) struct Meter {
    tally: Arc<Mutex<Tally>>,
    max_latency: Option<Duration>,
}

/// A request that has not ended. It is also dropped if the client gives up.
pub(super) struct Measurement {
    meter: Meter,
    number: u64,
    started: Instant,
    /// The time until the response began, or the attempt failed.
    latency: Option<Duration>,
    /// Set while the client waits for the container.
    waits_since: Option<Instant>,
    is_error: bool,
    /// Whether the request has moved to [`Tally::streams`].
    is_stream: bool,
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
            tally: counts.clone(),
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
            (load.requests).push((*version, counts.lock().take(Instant::now())));
        }
        self.forget_unused();
        report
    }
}

impl Tally {
    fn end_wait(&mut self, number: u64) {
        self.counts.overdue_ended += u64::from(self.due_at.remove(&number).is_none());
    }

    /// Returns the counts, with the requests that have become overdue.
    fn take(&mut self, now: Instant) -> RequestCounts {
        let before = self.due_at.len();
        self.due_at.retain(|_, due_at| *due_at > now);
        self.counts.overdue = (before - self.due_at.len()) as u64;
        for (_, stream) in self.streams.extract_if(|_, stream| stream.due_at <= now) {
            self.counts.count(stream.latency);
            self.counts.slow += u64::from(stream.is_slow);
        }
        mem::take(&mut self.counts)
    }
}

impl Meter {
    fn is_slow(&self, latency: Duration) -> bool {
        self.max_latency.is_some_and(|limit| latency > limit)
    }

    pub(super) fn start(&self) -> Measurement {
        let (started, mut tally) = (Instant::now(), self.tally.lock());
        let number = tally.next_number;
        tally.next_number += 1;
        let due_at = started.checked_add(self.max_latency.unwrap_or(DEFAULT_DUE_TIME));
        tally.due_at.insert(number, due_at.unwrap_or(started));
        Measurement {
            meter: self.clone(),
            number,
            started,
            latency: None,
            waits_since: Some(started),
            is_error: false,
            is_stream: false,
        }
    }
}

impl Measurement {
    /// Records the container's response, or an error if there is none. The request is counted when
    /// this is dropped.
    pub(super) fn record<B>(&mut self, response: Option<&Response<B>>) {
        self.latency = Some(self.started.elapsed());
        self.is_error = response.is_none_or(is_error);
        self.waits_since = None;
    }

    /// Waits for the status of a gRPC call whose response has begun. The call may be silent for as long
    /// as it likes.
    pub(super) fn await_status(&mut self) {
        let latency = self.latency.unwrap_or_else(|| self.started.elapsed());
        let stream = Stream {
            due_at: Instant::now() + DEFAULT_DUE_TIME,
            latency,
            is_slow: self.meter.is_slow(latency),
        };
        let mut tally = self.meter.tally.lock();
        tally.end_wait(self.number);
        tally.streams.insert(self.number, stream);
        self.is_stream = true;
    }

    /// Records that such a call has ended with a server error.
    pub(super) fn record_failed_call(&mut self) {
        self.is_error = true;
    }

    /// Records the result of reading a body of known length.
    pub(super) fn record_read<T, E>(&mut self, read: &Poll<Option<Result<T, E>>>) {
        self.is_error |= matches!(read, Poll::Ready(Some(Err(_))));
        let since = self.waits_since;
        self.waits_since = read
            .is_pending()
            .then(|| since.unwrap_or_else(Instant::now));
    }

    /// Leaves out a request whose failure says nothing about the container.
    pub(super) fn discard(mut self) {
        (self.latency, self.waits_since) = (None, None);
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let tally = &mut *self.meter.tally.lock();
        if !self.is_stream {
            tally.end_wait(self.number);
        } else if tally.streams.remove(&self.number).is_none() && !self.is_error {
            return;
        }
        let counts = &mut tally.counts;
        let waited = self.waits_since.map(|since| since.elapsed());
        let in_vain = waited.filter(|time| *time >= MIN_PATIENCE);
        let Some(latency) = self.latency.or(in_vain) else {
            return;
        };
        counts.count(latency);
        counts.errors += u64::from(self.is_error || in_vain.is_some());
        counts.slow += u64::from(self.meter.is_slow(latency));
    }
}

/// Returns whether the head of a response reports a server error.
pub(super) fn is_error<B>(response: &Response<B>) -> bool {
    response.status().is_server_error() || grpc::is_server_error(response.headers())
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
            meter.start().record(Some(&response.unwrap()));
        }
        meter.start().record::<()>(None);
        meter.start().discard();
        let mut slow = meter.start();
        slow.started -= Duration::from_secs(61);
        slow.record(Some(&Response::new(())));
        drop(slow);
        assert_eq!(take(&mut meters), Some([7, 3, 1]));
        assert_eq!(take(&mut meters), Some([0, 0, 0]));
        drop(meter);
        meters.forget_unused();
        assert_eq!(take(&mut meters), None);
    }

    #[test]
    fn a_grpc_stream_counts_when_it_ends_or_is_due_and_again_if_it_fails_later() {
        let meter = Meters::default().meter(&ServiceId::new("web"), 1, None);
        let take = |after: Duration| {
            let counts = meter.tally.lock().take(Instant::now() + after);
            assert!(counts.is_consistent());
            [counts.total, counts.errors, counts.overdue]
        };
        let [mut failed, mut failed_later, open] = [(); 3].map(|()| {
            let mut measurement = meter.start();
            measurement.record(Some(&Response::new(())));
            measurement.await_status();
            measurement
        });
        failed.record_failed_call();
        drop(failed);
        assert_eq!(take(DEFAULT_DUE_TIME), [3, 1, 0]);
        failed_later.record_failed_call();
        drop((failed_later, open));
        assert_eq!(take(DEFAULT_DUE_TIME), [1, 1, 0]);
    }

    #[test]
    fn a_request_is_overdue_until_it_ends() {
        let meter = Meters::default().meter(&ServiceId::new("web"), 1, None);
        let mut sum = RequestCounts::default();
        let mut waiting_after = |time: Duration| {
            sum.merge(&meter.tally.lock().take(Instant::now() + time));
            sum.waiting()
        };
        let measurement = meter.start();
        assert_eq!(
            [
                waiting_after(DEFAULT_DUE_TIME),
                waiting_after(DEFAULT_DUE_TIME)
            ],
            [1, 1]
        );
        measurement.discard();
        assert_eq!(waiting_after(DEFAULT_DUE_TIME), 0);
    }

    #[test]
    fn a_client_that_has_waited_in_vain_is_an_error() {
        let mut meters = Meters::default();
        let meter = meters.meter(&ServiceId::new("web"), 1, None);
        let mut measurement = meter.start();
        measurement.waits_since = Instant::now().checked_sub(MIN_PATIENCE);
        drop(measurement);
        assert_eq!(take(&mut meters), Some([1, 1, 0]));

        // The client gives up while it waits for the body, after a part of it, and after an error.
        let reads = [
            Poll::Pending,
            Poll::Ready(Some(Ok(()))),
            Poll::Ready(Some(Err(()))),
        ];
        for (read, errors) in reads.iter().zip([1, 0, 1]) {
            let mut measurement = meter.start();
            measurement.record(Some(&Response::new(())));
            measurement.record_read(read);
            measurement.waits_since = measurement
                .waits_since
                .and_then(|it| it.checked_sub(MIN_PATIENCE));
            drop(measurement);
            assert_eq!(take(&mut meters), Some([1, errors, 0]));
        }
    }
}
