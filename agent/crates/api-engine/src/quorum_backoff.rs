//! How long a read waits for the leader to confirm the state. The wait is short after a read that
//! found no quorum.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// An election takes a second or two, and a few on a busy machine.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);
/// For this long after a timeout, requests wait only for [`SHORT_READ_INDEX_TIMEOUT`].
const QUORUM_BACKOFF: Duration = Duration::from_secs(15);
const SHORT_READ_INDEX_TIMEOUT: Duration = Duration::from_millis(300);

/// Remembers the last read that found no quorum, so that later requests fail fast.
#[derive(Debug, Default)]
pub struct QuorumBackoff(Mutex<Option<Instant>>);

impl QuorumBackoff {
    pub fn record(&self, timed_out_at: Option<Instant>) {
        *self.0.lock() = timed_out_at;
    }

    pub fn timeout(&self) -> Duration {
        let timed_out_at = *self.0.lock();
        if timed_out_at.is_some_and(|at| at.elapsed() < QUORUM_BACKOFF) {
            SHORT_READ_INDEX_TIMEOUT
        } else {
            READ_INDEX_TIMEOUT
        }
    }
}
