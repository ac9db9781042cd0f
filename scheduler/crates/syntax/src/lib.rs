//! Diagnostics and the value syntax that all of wharfie's parsers share.
//!
//! | module | content |
//! |---|---|
//! | [`diagnostic`] | errors and warnings with a location, as text or JSON |
//! | [`value`] | sizes, durations, integers and booleans |
//! | [`human`] | sizes and durations as Docker prints them |
//! | [`path`] | lexical operations on paths |
//! | [`source_url`] | URLs whose credentials are never printed |
//! | [`suggest`] | suggestions for misspelled names |
//!
//! This crate never performs I/O and knows nothing about Compose files or Dockerfiles.
//!
//! # Example
//!
//! This example parses a size and a duration, and gets the hint for an invalid value.
//!
//! ```
//! use std::time::Duration;
//!
//! use wharfie_syntax::value::{parse_bytes, parse_duration};
//!
//! assert_eq!(parse_bytes("64m")?, 64 * 1024 * 1024);
//! assert_eq!(parse_duration("1m30s")?, Duration::from_secs(90));
//!
//! let error = parse_duration("30").unwrap_err();
//! assert_eq!(error.hint(), "a duration needs a unit: write `30s` for seconds");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod credential;
pub mod diagnostic;
pub mod human;
pub mod path;
pub mod source_url;
pub mod suggest;
pub mod value;
