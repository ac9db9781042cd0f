//! Three clocks: wall-clock time, monotonic time for timers, and advancing time for events that
//! must stay in order.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use wharfie_model::time::Timestamp;

/// Returns the wall-clock time, for display. An administrator can change it, so timers must not use
/// it.
pub fn wall_time() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp::EPOCH.plus(since_epoch.unwrap_or(Duration::ZERO))
}

/// A clock that starts at the wall-clock time and advances monotonically, so that a change to the
/// system clock neither shortens nor extends a timeout.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Timestamp,
    started: Instant,
    /// Whether the date comes from this clock too, instead of from the system.
    is_simulated: bool,
}

impl Clock {
    pub fn start() -> Self {
        Self {
            is_simulated: false,
            ..Self::start_at(wall_time())
        }
    }

    /// Starts a simulated clock that currently reads `origin`, and never reads the system clock.
    pub fn start_at(origin: Timestamp) -> Self {
        Self {
            origin,
            started: Instant::now(),
            is_simulated: true,
        }
    }

    /// Starts a clock as if the system clock had just been set from `former` to the current date.
    #[cfg(any(test, feature = "testing"))]
    pub fn stepped_from(former: Timestamp) -> Self {
        Self {
            origin: former,
            ..Self::start()
        }
    }

    pub fn now(&self) -> Timestamp {
        self.origin.plus(self.started.elapsed())
    }

    /// Returns the wall-clock time, for dates that are shown, stored or sent to other nodes. It
    /// differs from [`Self::now`] once the system clock has been set.
    pub fn date(&self) -> Timestamp {
        if self.is_simulated {
            self.now()
        } else {
            wall_time()
        }
    }

    /// Converts a wall-clock time, such as a shim or a manager records, to this clock.
    pub fn time_of(&self, date: Timestamp) -> Timestamp {
        shift(date, self.date(), self.now())
    }

    /// Converts a point in time for tokio's timers.
    pub fn instant(&self, at: Timestamp) -> Instant {
        self.started + at.since(self.origin)
    }
}

/// Returns the time that is as far from `to` as `at` is from `from`.
fn shift(at: Timestamp, from: Timestamp, to: Timestamp) -> Timestamp {
    let ahead = to.plus(at.since(from)).since(Timestamp::EPOCH);
    Timestamp::EPOCH.plus(ahead.saturating_sub(from.since(at)))
}

/// A clock that follows wall-clock time, but holds still during a small backward step such as time
/// synchronization makes. Events that are recorded in sequence therefore have ordered timestamps. A
/// larger step is the correction of a wrong date, which schedules must follow.
#[derive(Debug, Default)]
pub struct AdvancingClock {
    last: Timestamp,
}

impl AdvancingClock {
    const MAX_STANDSTILL: Duration = Duration::from_secs(2);

    pub fn now(&mut self) -> Timestamp {
        self.follow(wall_time())
    }

    fn follow(&mut self, date: Timestamp) -> Timestamp {
        self.last = if self.last.since(date) > Self::MAX_STANDSTILL {
            date
        } else {
            date.max(self.last.plus(Duration::from_nanos(1)))
        };
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_keeps_its_distance_from_now_when_the_system_clock_was_set() {
        let at = |seconds: u64| Timestamp::EPOCH.plus(Duration::from_secs(seconds));
        assert_eq!(shift(at(9000), at(9002), at(500)), at(498));
        assert_eq!(shift(at(100), at(102), at(500)), at(498));
        assert_eq!(shift(at(9005), at(9002), at(500)), at(503));
        assert_eq!(shift(at(0), at(9002), at(500)), at(0));
    }

    #[test]
    fn a_corrected_date_is_followed_and_a_small_step_back_is_not() {
        let at = |seconds: u64| Timestamp::EPOCH.plus(Duration::from_secs(seconds));
        let mut clock = AdvancingClock::default();
        assert_eq!(clock.follow(at(100)), at(100));
        assert!(clock.follow(at(99)) > at(100));
        assert_eq!(clock.follow(at(3700)), at(3700));
        assert_eq!(clock.follow(at(105)), at(105));
    }
}
