//! Formats ages and times as Docker does.

use std::time::Duration;

use jiff::Timestamp;
use wharfie_syntax::human::duration;

/// Formats the time since `created` (seconds since the epoch) with [`duration`].
pub fn age(created: i64, now: Timestamp) -> String {
    let seconds = now.as_second().saturating_sub(created);
    duration(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// Formats seconds since the epoch as `2026-01-02 13:23:37 +0000 UTC`.
pub fn timestamp(seconds: i64) -> String {
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH);
    time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}
