//! The key sequence that detaches a client from a process and leaves the process running. Used by
//! the server and the CLI.
//!
//! ```text
//! keys ─► [`DetachScanner`] ─► input of the process, until the whole sequence was typed
//! ```
//!
//! Source: docker/cli, "Override the detach sequence"; moby/term `escape_proxy.go`.
//!
//! # Example
//!
//! This example detects the detach keys in an attached client's input, even across two reads.
//!
//! ```
//! use wharfie_api_types::detach::{DetachKeys, DetachScanner, ScannedInput};
//!
//! let keys: DetachKeys = "ctrl-p,ctrl-q".parse()?;
//! let mut scanner = DetachScanner::new(keys);
//!
//! // Ctrl-P (0x10) is held back until the next byte arrives. Ctrl-Q is 0x11.
//! assert_eq!(scanner.scan(b"ls\n\x10"), ScannedInput::Forward(b"ls\n".to_vec()));
//! assert_eq!(scanner.scan(b"\x11"), ScannedInput::Detach(Vec::new()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// A sequence of keys such as `ctrl-p,ctrl-q`; an empty one never detaches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DetachKeys(Vec<u8>);

#[derive(Debug, Error, PartialEq, Eq)]
#[error("`{0}` is not a key: use a single character, or ctrl- with one of a-z @ [ \\ ] ^ _")]
pub struct DetachKeysError(String);

impl DetachKeys {
    /// Docker's default, `ctrl-p,ctrl-q`.
    pub fn docker_default() -> Self {
        Self(vec![16, 17])
    }
}

impl FromStr for DetachKeys {
    type Err = DetachKeysError;

    fn from_str(text: &str) -> Result<Self, DetachKeysError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        text.split(',').map(key).collect::<Result<_, _>>().map(Self)
    }
}

/// Formats the keys in the notation that [`FromStr`] parses.
impl fmt::Display for DetachKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, &key) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            match key {
                // Restore the upper bits to get the character for a control key.
                0..=0x1f => {
                    let character = char::from(key | 0x40).to_ascii_lowercase();
                    write!(f, "{separator}ctrl-{character}")?;
                }
                _ => write!(f, "{separator}{}", char::from(key))?,
            }
        }
        Ok(())
    }
}

fn key(text: &str) -> Result<u8, DetachKeysError> {
    let control = text.strip_prefix("ctrl-").unwrap_or_default();
    match (text.as_bytes(), control.as_bytes()) {
        (&[key], _) => Ok(key),
        // A control key is the character without its upper bits: ctrl-a is 1, ctrl-@ is 0.
        (_, &[key @ (b'a'..=b'z' | b'@' | b'[' | b'\\' | b']' | b'^' | b'_')]) => Ok(key & 0x1f),
        _ => Err(DetachKeysError(text.to_owned())),
    }
}

/// Scans the client's input for the detach sequence, holding back keys that could be the start of
/// it.
pub struct DetachScanner {
    keys: Vec<u8>,
    matched: usize,
}

/// Input for the process, without the detach sequence.
#[derive(Debug, PartialEq, Eq)]
pub enum ScannedInput {
    Forward(Vec<u8>),
    /// The final input, which preceded the detach sequence.
    Detach(Vec<u8>),
}

impl DetachScanner {
    pub fn new(keys: DetachKeys) -> Self {
        Self {
            keys: keys.0,
            matched: 0,
        }
    }

    pub fn scan(&mut self, bytes: &[u8]) -> ScannedInput {
        let mut forward = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            if self.keys.get(self.matched) == Some(&byte) {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    return ScannedInput::Detach(forward);
                }
                continue;
            }
            let held_back = self.keys.get(..self.matched).unwrap_or_default();
            forward.extend_from_slice(held_back);
            // The byte that broke the sequence may begin a new one.
            self.matched = usize::from(self.keys.first() == Some(&byte));
            if self.matched == 0 {
                forward.push(byte);
            }
        }
        ScannedInput::Forward(forward)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the forwarded input; `#` marks where the client detaches.
    #[track_caller]
    fn check(keys: &str, typed: &[&str], expected: &str) {
        let mut scanner = DetachScanner::new(keys.parse().unwrap());
        let mut forwarded = String::new();
        for chunk in typed {
            match scanner.scan(chunk.as_bytes()) {
                ScannedInput::Forward(bytes) => {
                    forwarded.push_str(std::str::from_utf8(&bytes).unwrap());
                }
                ScannedInput::Detach(bytes) => {
                    forwarded.push_str(std::str::from_utf8(&bytes).unwrap());
                    forwarded.push('#');
                    break;
                }
            }
        }
        assert_eq!(forwarded, expected);
    }

    #[test]
    fn detaches_on_the_whole_sequence_however_it_is_split() {
        check("x,y", &["axy"], "a#");
        check("x,y", &["ax", "yb"], "a#");
        check("ctrl-p,ctrl-q", &["l\x10\x11s"], "l#");
        check("x", &["abxc"], "ab#");
    }

    #[test]
    fn forwards_a_partial_sequence() {
        check("x,y", &["x", "a"], "xa");
        check("x,y", &["xxy"], "x#");
        check("x,y", &["yx"], "y");
        check("", &["anything"], "anything");
    }

    #[test]
    fn keys_round_trip_through_display() {
        for keys in ["", "ctrl-p,ctrl-q", "ctrl-@,ctrl-_,q", "ctrl-[,ctrl-\\"] {
            assert_eq!(keys.parse::<DetachKeys>().unwrap().to_string(), keys);
        }
    }

    #[test]
    fn errors_name_the_invalid_key() {
        let error = |text: &str| text.parse::<DetachKeys>().unwrap_err();
        assert_eq!(error("ctrl-pp"), DetachKeysError("ctrl-pp".to_owned()));
        assert_eq!(error("a,,b"), DetachKeysError(String::new()));
        assert_eq!("ctrl-@,ctrl-_,q".parse(), Ok(DetachKeys(vec![0, 31, b'q'])));
        assert_eq!("ctrl-p,ctrl-q".parse(), Ok(DetachKeys::docker_default()));
    }
}
