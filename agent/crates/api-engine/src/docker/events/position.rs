//! A position in the event stream from which a client resumes after a disconnect, even on another
//! manager. Does no I/O.
//!
//! ```text
//! 5821@1766278390.123456789
//! │    └ includes handler events up to this time: only their node knows them
//! └ includes the events of the replicated state up to this version, which is the same on all managers
//! ```

use std::fmt;

use wharfie_api_types::x::event::Event;
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) version: u64,
    pub(super) at: Timestamp,
}

impl Position {
    /// Parses a position. Returns `None` for any other string.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (version, at) = text.split_once('@')?;
        Some(Self {
            version: version.parse().ok()?,
            at: time_format::parse(at, Timestamp::EPOCH)?,
        })
    }

    /// Returns the position before the `past` events. `version` is the state's version, used if
    /// none of the events has one.
    pub(super) fn before(past: &[Event], version: u64) -> Self {
        let versions = past.iter().map(|event| event.version);
        let first = versions.filter(|version| *version > 0).min();
        Self {
            version: first.map_or(version, |first| first - 1),
            at: Timestamp::EPOCH,
        }
    }

    /// Returns whether the event comes after this position.
    pub(super) fn is_before(self, event: &Event) -> bool {
        match event.version {
            0 => event.at > self.at,
            version => version > self.version,
        }
    }

    /// Returns whether the event is a state event that this position already includes.
    pub(super) fn has_version_of(self, event: &Event) -> bool {
        (1..=self.version).contains(&event.version)
    }

    /// Returns the position of a client that has received this event and all earlier ones.
    pub(super) fn after(self, event: &Event) -> Self {
        Self {
            version: self.version.max(event.complete_version),
            at: self.at.max(event.at),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.at.as_nanos();
        let (seconds, rest) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
        write!(f, "{}@{seconds}.{rest:09}", self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_round_trips() {
        let position = Position {
            version: 5821,
            at: Timestamp::from_nanos(1_766_278_390_000_000_007),
        };
        let text = "5821@1766278390.000000007";
        assert_eq!(position.to_string(), text);
        assert_eq!(Position::parse(text), Some(position));
        for other in ["1766278390.5", "x@1", "1@x", "@", ""] {
            assert_eq!(Position::parse(other), None, "{other}");
        }
    }
}
