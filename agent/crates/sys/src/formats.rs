//! Determines which program versions are compatible. A single number, the generation, covers all
//! formats: messages between nodes, the replicated log, and the files under the data root.
//!
//! ```text
//! generation         1   2   3   4
//! this release           [───]         reads what 2 and 3 write
//! previous release   [───]             both understand 2: they can share a cluster
//! next release               [───]
//! ```
//!
//! | format change | how two successive releases stay compatible |
//! |---|---|
//! | a new field | the field has a default, and programs ignore unknown fields |
//! | a new kind of message, change or record | one release reads it, and the next release writes it |
//!
//! A release with such a change increments both numbers in [`Program::own`]. The files of every
//! earlier release can be read. Generation 1 was never released, and its files are refused.

use std::fmt;

use thiserror::Error;

/// The generation of the first release.
const FIRST_RELEASED: u32 = 2;

/// A version of wharfie, with the generations that it understands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    version: String,
    oldest: u32,
    newest: u32,
}

/// The error for two programs that cannot be in the same cluster.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("wharfie {own} is not compatible with {other}: upgrade all nodes one release at a time")]
pub struct IncompatibleError {
    own: String,
    other: String,
}

impl Program {
    /// Returns this program's version.
    pub fn own() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            oldest: 2,
            newest: 2,
        }
    }

    /// Parses the text that [`Display`](fmt::Display) writes, such as `2-3 0.4.0`.
    pub fn parse(text: &str) -> Option<Self> {
        let (generations, version) = text.trim_end().split_once(' ')?;
        let (oldest, newest) = generations.split_once('-')?;
        Some(Self {
            version: version.to_owned(),
            oldest: oldest.parse().ok()?,
            newest: newest.parse().ok()?,
        })
    }

    pub fn version(&self) -> &str {
        &self.version
    }

    /// # Errors
    ///
    /// Returns [`IncompatibleError`] if there is no generation that both programs understand.
    pub fn check_peer(&self, other: &Self) -> Result<(), IncompatibleError> {
        if self.oldest <= other.newest && other.oldest <= self.newest {
            return Ok(());
        }
        Err(IncompatibleError {
            own: self.version.clone(),
            other: other.version.clone(),
        })
    }

    /// Returns whether this is a development build whose formats no release reads.
    pub fn predates_releases(&self) -> bool {
        self.newest < FIRST_RELEASED
    }

    /// Returns whether this program can read the files that `other` has written.
    pub fn can_read_files_of(&self, other: &Self) -> bool {
        !other.predates_releases() && other.oldest <= self.newest
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{} {}", self.oldest, self.newest, self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(own: &str, other: &str, expected: &str) {
        let (own, other) = (Program::parse(own).unwrap(), Program::parse(other).unwrap());
        let mut understood = Vec::new();
        if own.check_peer(&other).is_ok() {
            understood.push("messages");
        }
        if own.can_read_files_of(&other) {
            understood.push("files");
        }
        assert_eq!(understood.join(" "), expected, "{own} and {other}");
    }

    #[test]
    fn successive_releases_understand_each_other_and_files_of_all_earlier_ones() {
        check("3-4 0.3", "3-4 0.3", "messages files");
        check("3-4 0.3", "2-3 0.2", "messages files");
        check("3-4 0.3", "4-5 0.4", "messages files");
        check("3-4 0.3", "2-2 0.1", "files");
        check("3-4 0.3", "5-6 0.5", "");
        check("2-2 0.1", "1-1 0.1", "");
    }

    #[test]
    fn text_form_round_trips() {
        let own = Program::own();
        assert_eq!(Program::parse(&format!("{own}\n")), Some(own));
        for invalid in ["", "1-1", "1 0.1", "x-1 0.1", "-1-1 0.1"] {
            assert_eq!(Program::parse(invalid), None, "{invalid}");
        }
    }
}
