//! `--progress rawjson`: one line per event, in BuildKit's `SolveStatus` format. In that format a
//! step is a vertex, and bytes are Base64-encoded.
//!
//! Source: moby/buildkit, `client/graph.go`.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_image::Digest;
use wharfie_model::sorted_json;

use super::{StepKey, titled};

/// The vertexes that have started. Every later line about a vertex repeats its fields.
#[derive(Default)]
pub(super) struct RawJsonProgress(BTreeMap<StepKey, Vertex>);

/// One line. BuildKit can report several things in a line, so each is in a list.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum SolveStatus {
    Vertexes([Vertex; 1]),
    Logs([Log; 1]),
    Warnings([Warning; 1]),
}

#[derive(Clone, Serialize)]
struct Vertex {
    digest: String,
    name: String,
    started: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    completed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cached: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize)]
struct Log {
    vertex: String,
    stream: u8,
    data: String,
    timestamp: String,
}

#[derive(Serialize)]
struct Warning {
    level: u8,
    short: String,
}

impl RawJsonProgress {
    /// Returns the line for an event of the build `name`, or `None` for the result, which is not a
    /// progress event.
    pub(super) fn status(
        &mut self,
        name: &str,
        event: BuildEvent,
        now: Timestamp,
    ) -> Option<Value> {
        let (now, key) = (now.to_string(), |step: usize| (name.to_owned(), step));
        let status = match event {
            BuildEvent::Done { step, cached } => SolveStatus::Vertexes([Vertex {
                completed: Some(now),
                cached: Some(cached),
                ..self.0.get(&key(step))?.clone()
            }]),
            BuildEvent::Failed { step, reason } => SolveStatus::Vertexes([Vertex {
                completed: Some(now),
                error: Some(reason),
                ..self.0.get(&key(step))?.clone()
            }]),
            BuildEvent::Started { step, title } => {
                let vertex = Vertex {
                    digest: Digest::of(format!("{name} {step}").as_bytes()).to_string(),
                    name: titled(name, &title),
                    started: now,
                    completed: None,
                    cached: None,
                    error: None,
                };
                self.0.insert(key(step), vertex.clone());
                SolveStatus::Vertexes([vertex])
            }
            BuildEvent::Output {
                step,
                text,
                is_stderr,
            } => SolveStatus::Logs([Log {
                vertex: self.0.get(&key(step))?.digest.clone(),
                stream: if is_stderr { 2 } else { 1 },
                data: BASE64_STANDARD.encode(text),
                timestamp: now,
            }]),
            BuildEvent::Warning { text } => SolveStatus::Warnings([Warning {
                level: 1,
                short: BASE64_STANDARD.encode(text),
            }]),
            BuildEvent::Built { .. } | BuildEvent::Error { .. } => return None,
        };
        Some(sorted_json::to_value(&status))
    }
}
