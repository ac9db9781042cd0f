//! What the leader remembers of a service's readings since its definition or its scale last changed.

use std::collections::VecDeque;
use std::time::Duration;

use wharfie_model::time::Timestamp;

#[derive(Clone, Debug, Default)]
pub(crate) struct Trend {
    /// The revision of the service that the readings belong to.
    revision: u64,
    started_at: Timestamp,
    pub(crate) last_at: Timestamp,
    pub(crate) last: Reading,
    /// The start of the current series of complete readings.
    complete_since: Option<Timestamp>,
    /// The readings of the window that no later one has reached, so the highest comes first.
    peaks: VecDeque<(Timestamp, Reading)>,
}

impl Trend {
    /// Adds a reading. `window` is the time for which peaks are remembered.
    pub(crate) fn add(
        &mut self,
        revision: u64,
        reading: Reading,
        window: Duration,
        now: Timestamp,
    ) {
        if !self.is_current(revision, now) {
            *self = Self {
                revision,
                started_at: now,
                ..Self::default()
            };
        }
        (self.last_at, self.last) = (now, reading);
        if !reading.is_complete {
            self.complete_since = None;
            self.peaks.clear();
            return;
        }
        self.complete_since.get_or_insert(now);
        // Steps of a hundredth keep the list short while the load falls slowly.
        let level = |reading: &Reading| (reading.demand * 100.0).ceil();
        let is_reached = |(_, peak): &(Timestamp, Reading)| level(peak) <= level(&reading);
        while self.peaks.back().is_some_and(is_reached) {
            self.peaks.pop_back();
        }
        self.peaks.push_back((now, reading));
        let has_expired = |(at, _): &(Timestamp, Reading)| now.since(*at) > window;
        while self.peaks.front().is_some_and(has_expired) {
            self.peaks.pop_front();
        }
    }

    /// Returns whether the readings are about this revision, and reach up to now. They do not after
    /// a silence, or a jump of the clock.
    pub(crate) fn is_current(&self, revision: u64, now: Timestamp) -> bool {
        self.revision == revision && self.last_at <= now && now.since(self.last_at) <= MAX_SILENCE
    }

    pub(crate) fn age(&self) -> Duration {
        self.last_at.since(self.started_at)
    }

    /// Returns the highest reading of the window, if nothing was missing during all of it.
    pub(crate) fn peak(&self, window: Duration) -> Option<&Reading> {
        let (_, peak) = self.peaks.front()?;
        (self.last_at.since(self.complete_since?) >= window).then_some(peak)
    }
}

/// Nodes report at least once a second.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(3);

/// The load of a service at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Reading {
    /// The number of replicas with which the load would be exactly at its target.
    pub(crate) demand: f64,
    /// The figure that is highest in relation to its target.
    pub(crate) usage: Usage,
    /// How long no request has been in flight.
    pub idle_for: Duration,
    pub(crate) is_complete: bool,
}

/// The average of the serving replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Usage {
    /// The service has no target.
    #[default]
    None,
    CpuPercent(f64),
    Requests(f64),
}
