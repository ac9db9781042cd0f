//! Resource usage over the last 24 hours, stored on disk.
//!
//! ```text
//! sample ─► delta from an earlier sample ─┬─ every 10 to 15 s ─► DATA/history/fine      one hour
//!                                         └─ every minute ─────► DATA/history/minutes   24 hours
//! ```
//!
//! There is one line per interval, written once a minute and never synced. Each container takes
//! about 60 bytes per line, so twenty containers take 2 MB in total. The limit is 120 MB; with more
//! than a thousand containers, the history is shorter. A node restart loses the current interval, a
//! crash loses a minute, and a corrupt line loses only itself.
//!
//! | module | content |
//! |---|---|
//! | [`interval`] | the difference between two samples, as a line (pure) |
//! | [`series`] | converts lines to evenly spaced points (pure) |

mod interval;
mod series;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use wharfie_api_types::x::history::NodeSeries;
use wharfie_model::time::Timestamp;
use wharfie_sys::rolling_log::{LogLimits, RollingLog};

pub use self::series::SeriesQuery;

use self::interval::Interval;
use self::series::Collector;
use super::sample::Sample;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);

/// Intervals of one length.
struct Resolution {
    /// A little less than the time between samples, which varies.
    min_interval: Duration,
    kept: Duration,
    log: RollingLog,
    /// The start of the current interval.
    last: Option<Arc<Sample>>,
}

impl Resolution {
    /// Records a sample. Returns whether an interval has ended.
    fn record(&mut self, sample: &Arc<Sample>) -> bool {
        let interval = match &self.last {
            Some(last) => {
                let elapsed = sample.taken.saturating_duration_since(last.taken);
                if elapsed < self.min_interval {
                    return false;
                }
                Some(Interval::between(last, sample))
            }
            None => None,
        };
        let line = interval.as_ref().map(serde_json::to_vec);
        // Serializing an interval cannot fail.
        if let Some(Ok(line)) = line {
            self.log.push(&line);
        }
        self.last = Some(sample.clone());
        interval.is_some()
    }
}

/// The usage history at two resolutions, the finer one first.
pub struct History(Mutex<[Resolution; 2]>);

impl History {
    /// Creates the history. No files are created until the first minute has passed.
    pub(crate) fn new(directory: &Path) -> Self {
        let fine = Resolution {
            min_interval: Duration::from_secs(10),
            kept: HOUR,
            log: RollingLog::new(
                directory.join("fine"),
                LogLimits {
                    files: 7,
                    file_bytes: 3 << 20,
                    file_duration: 10 * MINUTE,
                },
            ),
            last: None,
        };
        let minutes = Resolution {
            min_interval: Duration::from_secs(55),
            kept: 24 * HOUR,
            log: RollingLog::new(
                directory.join("minutes"),
                LogLimits {
                    files: 25,
                    file_bytes: 4 << 20,
                    file_duration: HOUR,
                },
            ),
            last: None,
        };
        Self(Mutex::new([fine, minutes]))
    }

    /// Adds a sample. Accumulated data is written once a minute.
    pub(super) fn record(&self, sample: &Arc<Sample>) {
        let mut resolutions = self.resolutions();
        let [fine, minutes] = &mut *resolutions;
        fine.record(sample);
        if minutes.record(sample) {
            flush(&mut *resolutions, sample.at);
        }
    }

    /// Writes the data accumulated since the last minute. Called before the node exits.
    pub fn flush(&self, now: Timestamp) {
        flush(&mut *self.resolutions(), now);
    }

    /// Reads from the disk, which may take a second for a day of a thousand containers.
    pub fn read(&self, query: &SeriesQuery, now: Timestamp) -> NodeSeries {
        let mut resolutions = self.resolutions();
        flush(&mut *resolutions, now);
        let mut collector = Collector::new(query);
        let age = now.since(query.since);
        let last = resolutions.len() - 1;
        let fits = resolutions
            .iter()
            .position(|resolution| age <= resolution.kept);
        let log = &resolutions[fits.unwrap_or(last)].log;
        if let Err(error) = log.read(query.since, |line| collector.add_line(line)) {
            tracing::warn!(%error, "cannot read the history of this node's containers");
        }
        collector.finish()
    }

    fn resolutions(&self) -> MutexGuard<'_, [Resolution; 2]> {
        self.0.lock()
    }
}

/// Writes the accumulated data. A full disk only loses history.
fn flush(resolutions: &mut [Resolution], now: Timestamp) {
    for resolution in resolutions {
        if let Err(error) = resolution.log.flush(now) {
            tracing::debug!(%error, "cannot write the history of this node's containers");
        }
    }
}

#[cfg(test)]
mod tests;
