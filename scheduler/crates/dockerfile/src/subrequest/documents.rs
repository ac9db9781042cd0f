//! The JSON responses to subrequests. Like BuildKit, they omit most empty fields.
//!
//! Source: moby/buildkit, `frontend/subrequests`, and `Location` in `solver/pb/ops.proto`.

use serde::Serialize;

/// The response to `--call=outline`. The sources are Base64-encoded.
#[derive(Serialize)]
pub(super) struct Outline<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) args: Vec<Arg<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) secrets: Vec<Mount<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) ssh: Vec<Mount<'a>>,
    pub(super) sources: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Arg<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) description: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) value: &'a str,
    pub(super) location: Location,
}

/// A secret or an SSH agent.
#[derive(Serialize)]
pub(super) struct Mount<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) required: bool,
    pub(super) location: Location,
}

/// The response to `--call=targets`. The sources are Base64-encoded.
#[derive(Serialize)]
pub(super) struct Targets<'a> {
    pub(super) targets: Vec<Target<'a>>,
    pub(super) sources: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Target<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) default: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) description: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) base: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) platform: &'a str,
    pub(super) location: Location,
}

/// The response to `--call=check`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Findings {
    pub(super) warnings: Vec<Warning>,
    pub(super) sources: Vec<Source>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) build_error: Option<BuildError>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Warning {
    pub(super) rule_name: &'static str,
    pub(super) url: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) detail: String,
    pub(super) location: Location,
}

/// A file, whose data is Base64-encoded.
#[derive(Serialize)]
pub(super) struct Source {
    pub(super) filename: String,
    pub(super) language: &'static str,
    pub(super) data: String,
}

#[derive(Serialize)]
pub(super) struct BuildError {
    pub(super) message: String,
    pub(super) location: Location,
}

#[derive(Serialize)]
pub(super) struct Location {
    ranges: Vec<LineRange>,
}

#[derive(Serialize)]
struct LineRange {
    start: Position,
    end: Position,
}

#[derive(Serialize)]
struct Position {
    line: usize,
}

impl Location {
    /// Creates a location from 1-based line numbers.
    pub(super) fn new(first: usize, last: usize) -> Self {
        let (start, end) = (Position { line: first }, Position { line: last });
        Self {
            ranges: vec![LineRange { start, end }],
        }
    }
}
