//! Decides from the outcomes of its requests whether a container is ejected. Does no I/O.
//!
//! ```text
//! serving ── no connection, or five errors in a row ──► ejected ── time is up ──► one trial request
//!    ▲                                                     ▲─── fails: twice as long ───┤
//!    └──────────────────────────────── succeeds ────────────────────────────────────────┘
//! ```
//!
//! The numbers of errors follow Envoy's outlier detection.

use std::time::{Duration, Instant};

const MAX_CONSECUTIVE_ERRORS: u32 = 5;
const FIRST_EJECTION: Duration = Duration::from_secs(1);
const MAX_EJECTION: Duration = Duration::from_secs(16);

/// The way in which a request to a container has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The container did not accept the connection.
    Connect,
    /// The container sent no response, or a server error.
    Response,
}

/// The failures of a container since its last success.
#[derive(Debug, Default)]
pub(super) struct Failures {
    count: u32,
    ejection: Option<Ejection>,
}

#[derive(Clone, Copy, Debug)]
struct Ejection {
    cause: Failure,
    since: Instant,
    duration: Duration,
    /// Whether a trial request is in flight.
    is_on_trial: bool,
}

impl Failures {
    /// Returns why the container is ejected, if it is.
    pub(super) fn ejected_for(&self, now: Instant) -> Option<Failure> {
        let ejection = self.ejection?;
        (now < ejection.since + ejection.duration).then_some(ejection.cause)
    }

    /// Records that the container gets a request. After an ejection, it gets only this one.
    pub(super) fn admit(&mut self, now: Instant) {
        if self.ejected_for(now).is_none()
            && let Some(ejection) = &mut self.ejection
        {
            (ejection.since, ejection.is_on_trial) = (now, true);
        }
    }

    pub(super) fn record(&mut self, cause: Failure, now: Instant) {
        self.count = self.count.saturating_add(1);
        let duration = match self.ejection {
            Some(ejection) if ejection.is_on_trial => MAX_EJECTION.min(ejection.duration * 2),
            None if cause == Failure::Connect || self.count >= MAX_CONSECUTIVE_ERRORS => {
                FIRST_EJECTION
            }
            // Requests that began before the ejection do not extend it.
            Some(_) | None => return,
        };
        self.ejection = Some(Ejection {
            cause,
            since: now,
            duration,
            is_on_trial: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers a request each second to a container that always fails. `x` is a request that it got.
    #[track_caller]
    fn check(cause: Failure, expected: &str) {
        let (mut failures, start) = (Failures::default(), Instant::now());
        let offer = |second: u64| {
            let now = start + Duration::from_secs(second);
            if failures.ejected_for(now).is_some() {
                return '.';
            }
            failures.admit(now);
            failures.record(cause, now + Duration::from_millis(1));
            'x'
        };
        let seen: String = (0..expected.len() as u64).map(offer).collect();
        assert_eq!(seen, expected);
    }

    #[test]
    fn a_failing_container_is_tried_less_and_less_often() {
        check(Failure::Connect, "x.x..x....x........x");
        check(Failure::Response, "xxxxx.x..x....x");
    }

    #[test]
    fn only_one_request_tries_an_ejected_container() {
        let (mut failures, start) = (Failures::default(), Instant::now());
        failures.record(Failure::Connect, start);
        let later = start + FIRST_EJECTION;
        assert_eq!(failures.ejected_for(later), None);
        failures.admit(later);
        assert_eq!(failures.ejected_for(later), Some(Failure::Connect));
    }
}
