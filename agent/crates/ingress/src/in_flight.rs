//! Tracks the requests in flight of measured services, and those that wait for a sleeping one.
//!
//! A request is in flight until its response has ended, or until its upgraded connection has closed.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use wharfie_model::id::ServiceId;
use wharfie_model::load::{InFlight, LoadReport};

/// Clients that keep connecting and giving up must not flood the leader with reports.
const MIN_ALARM_INTERVAL: Duration = Duration::from_millis(250);

/// The gauges of all measured services. They outlive the routing tables.
#[derive(Debug)]
pub(super) struct Gauges {
    gauges: BTreeMap<ServiceId, Arc<Gauge>>,
    /// Whether a request has begun to wait since the last report.
    alarm: Arc<watch::Sender<bool>>,
}

#[derive(Debug)]
pub(super) struct Gauge {
    level: Mutex<Level>,
    alarm: Arc<watch::Sender<bool>>,
}

#[derive(Debug)]
struct Level {
    requests: u32,
    waiting: u32,
    /// See [`InFlight::time`]. It is up to date as of `counted_at`.
    time: Duration,
    counted_at: Instant,
    /// The end of the last request. Nothing is known about the time before the gauge existed.
    idle_since: Instant,
    alarmed_at: Option<Instant>,
}

/// A request counts as in flight until this is dropped.
#[derive(Debug)]
pub(super) struct Flight(Arc<Gauge>);

/// A request counts as waiting for a container until this is dropped.
#[derive(Debug)]
pub(super) struct Wait(Arc<Gauge>);

impl Default for Gauges {
    fn default() -> Self {
        Self {
            gauges: BTreeMap::new(),
            alarm: Arc::new(watch::Sender::new(false)),
        }
    }
}

impl Gauges {
    pub(super) fn gauge(&mut self, service: &ServiceId) -> Arc<Gauge> {
        self.forget_unused();
        let new = || {
            Arc::new(Gauge {
                level: Mutex::new(Level::new(Instant::now())),
                alarm: self.alarm.clone(),
            })
        };
        self.gauges
            .entry(service.clone())
            .or_insert_with(new)
            .clone()
    }

    /// Completes as soon as a waiting request has yet to be reported.
    pub(super) fn alarm(&self) -> impl Future<Output = ()> + use<> {
        let mut alarm = self.alarm.subscribe();
        async move {
            // An error means that the process is exiting.
            let _ = alarm.wait_for(|is_raised| *is_raised).await;
        }
    }

    /// Adds the figures since the last call to a report.
    pub(super) fn take(&mut self, report: &mut LoadReport) {
        self.alarm.send_replace(false);
        self.forget_unused();
        for (service, gauge) in &self.gauges {
            let load = report.services.entry(service.clone()).or_default();
            load.in_flight = Some(gauge.level.lock().take(Instant::now()));
        }
    }

    fn forget_unused(&mut self) {
        self.gauges.retain(|_, gauge| Arc::strong_count(gauge) > 1);
    }
}

impl Gauge {
    pub(super) fn enter(self: &Arc<Self>) -> Flight {
        self.level.lock().enter(Instant::now());
        Flight(self.clone())
    }

    pub(super) fn wait(self: &Arc<Self>) -> Wait {
        let mut level = self.level.lock();
        level.waiting += 1;
        let is_due = (level.alarmed_at).is_none_or(|at| at.elapsed() >= MIN_ALARM_INTERVAL);
        if level.waiting == 1 && is_due {
            level.alarmed_at = Some(Instant::now());
            self.alarm.send_replace(true);
        }
        Wait(self.clone())
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.0.level.lock().leave(Instant::now());
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.0.level.lock().waiting -= 1;
    }
}

impl Level {
    fn new(now: Instant) -> Self {
        Self {
            requests: 0,
            waiting: 0,
            time: Duration::ZERO,
            counted_at: now,
            idle_since: now,
            alarmed_at: None,
        }
    }

    fn enter(&mut self, now: Instant) {
        self.count(now);
        self.requests += 1;
    }

    fn leave(&mut self, now: Instant) {
        self.count(now);
        self.requests -= 1;
        self.idle_since = now;
    }

    fn take(&mut self, now: Instant) -> InFlight {
        self.count(now);
        InFlight {
            time: mem::take(&mut self.time),
            waiting: self.waiting,
            idle_for: match self.requests {
                0 => now.duration_since(self.idle_since),
                _ => Duration::ZERO,
            },
        }
    }

    fn count(&mut self, now: Instant) {
        let elapsed = now.duration_since(mem::replace(&mut self.counted_at, now));
        self.time = (self.time).saturating_add(elapsed.saturating_mul(self.requests));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn an_open_request_is_reported_in_each_interval_that_it_spans() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let seconds = |it: InFlight| (it.time.as_secs(), it.idle_for.as_secs());
        let mut level = Level::new(at(0));
        assert_eq!(seconds(level.take(at(1))), (0, 1));
        level.enter(at(1));
        level.enter(at(2));
        level.leave(at(3));
        assert_eq!(seconds(level.take(at(5))), (5, 0));
        assert_eq!(seconds(level.take(at(7))), (2, 0));
        level.leave(at(8));
        assert_eq!(seconds(level.take(at(10))), (1, 2));
    }

    #[test]
    fn a_waiting_request_raises_the_alarm_once_and_is_in_every_report() {
        let (mut gauges, web) = (Gauges::default(), ServiceId::new("web"));
        let gauge = gauges.gauge(&web);
        let is_raised = |gauges: &Gauges| gauges.alarm().now_or_never().is_some();
        let waiting = |gauges: &mut Gauges| {
            let mut report = LoadReport::default();
            gauges.take(&mut report);
            report.services[&web].in_flight.unwrap().waiting
        };
        assert!(!is_raised(&gauges));
        let first = gauge.wait();
        assert!(is_raised(&gauges));
        assert_eq!(waiting(&mut gauges), 1);
        let second = gauge.wait();
        assert!(!is_raised(&gauges));
        assert_eq!(waiting(&mut gauges), 2);
        drop((first, second));
        assert_eq!(waiting(&mut gauges), 0);
    }
}
