//! `--progress rawjson`: one line per event, in BuildKit's `SolveStatus` format. In that format a
//! step is a vertex, and bytes are Base64-encoded.
//!
//! Source: moby/buildkit, `client/graph.go`.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use serde_json::{Value, json};
use wharfie_api_types::x::build::BuildEvent;
use wharfie_image::Digest;

use super::{StepKey, titled};

/// The vertexes that have started. Every later line about a vertex repeats its fields.
#[derive(Default)]
pub(super) struct RawJsonProgress(BTreeMap<StepKey, Value>);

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
        let end = |step: usize, field: &str, value: Value| {
            let mut vertex = self.0.get(&key(step))?.clone();
            vertex["completed"] = json!(now);
            vertex[field] = value;
            Some(json!({ "vertexes": [vertex] }))
        };
        match event {
            BuildEvent::Done { step, cached } => end(step, "cached", json!(cached)),
            BuildEvent::Failed { step, reason } => end(step, "error", json!(reason)),
            BuildEvent::Started { step, title } => {
                let digest = Digest::of(format!("{name} {step}").as_bytes());
                let vertex =
                    json!({ "digest": digest, "name": titled(name, &title), "started": now });
                self.0.insert(key(step), vertex.clone());
                Some(json!({ "vertexes": [vertex] }))
            }
            BuildEvent::Output { step, text } => {
                let (vertex, data) = (
                    &self.0.get(&key(step))?["digest"],
                    BASE64_STANDARD.encode(text),
                );
                let log = json!({ "vertex": vertex, "stream": 1, "data": data, "timestamp": now });
                Some(json!({ "logs": [log] }))
            }
            BuildEvent::Warning { text } => {
                let warning = json!({ "level": 1, "short": BASE64_STANDARD.encode(text) });
                Some(json!({ "warnings": [warning] }))
            }
            BuildEvent::Built { .. } | BuildEvent::Error { .. } => None,
        }
    }
}
