//! Formats and parses times as Docker does.

use wharfie_model::time::Timestamp;
use wharfie_syntax::value::parse_duration;

/// Docker's string for an unset time.
pub const NEVER: &str = "0001-01-01T00:00:00Z";

/// Formats a time as RFC 3339 in UTC, with as many fractional digits as needed.
pub fn rfc3339(at: Timestamp) -> String {
    if at == Timestamp::EPOCH {
        return NEVER.to_owned();
    }
    jiff::Timestamp::from_nanosecond(i128::from(at.as_nanos()))
        .map_or_else(|_| NEVER.to_owned(), |at| at.to_string())
}

/// Formats a time as RFC 3339 without fractional seconds, as used for a volume's creation time.
pub fn rfc3339_seconds(at: Timestamp) -> String {
    rfc3339(Timestamp::from_nanos(
        at.as_nanos() / 1_000_000_000 * 1_000_000_000,
    ))
}

/// Formats a time as RFC 3339, or returns [`NEVER`].
pub fn rfc3339_or_never(at: Option<Timestamp>) -> String {
    at.map_or_else(|| NEVER.to_owned(), rfc3339)
}

/// Returns whole seconds since the epoch.
pub fn unix_seconds(at: Timestamp) -> u64 {
    at.as_nanos() / 1_000_000_000
}

/// Parses `since` and `until`: Unix seconds with an optional fraction, RFC 3339, or a duration
/// before now.
///
/// Returns `None` for any other string. 0 means no limit.
pub fn parse(text: &str, now: Timestamp) -> Option<Timestamp> {
    if let Some(at) = parse_seconds(text) {
        return Some(at);
    }
    if let Ok(at) = text.parse::<jiff::Timestamp>() {
        return u64::try_from(at.as_nanosecond())
            .ok()
            .map(Timestamp::from_nanos);
    }
    let ago = parse_duration(text).ok()?;
    let nanos = u64::try_from(ago.as_nanos()).ok()?;
    Some(Timestamp::from_nanos(now.as_nanos().saturating_sub(nanos)))
}

fn parse_seconds(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: u64 = whole.parse().ok()?;
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanos: u64 = format!("{fraction:0<9}").parse().ok()?;
    Some(Timestamp::from_nanos(
        seconds.checked_mul(1_000_000_000)?.checked_add(nanos)?,
    ))
}

#[cfg(test)]
mod tests;
