//! Build progress in BuildKit's format, where each step is a vertex with a digest.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bollard_buildkit_proto::google::protobuf::Timestamp;
use bollard_buildkit_proto::moby::buildkit::v1::{
    StatusResponse, Vertex, VertexLog, VertexWarning,
};
use prost::Message as _;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_model::sha256::Sha256;

use crate::progress_line::ProgressLine;

/// Turns the events of a build into status messages.
pub struct Progress {
    build: String,
    /// Each step's title and start time.
    steps: BTreeMap<usize, (String, SystemTime)>,
    /// Unfinished steps, in start order.
    running: Vec<usize>,
}

/// The step that warnings are attached to when no other step is running. Build steps are numbered
/// from one.
const DEFINITION: usize = 0;
/// The streams of a step's output.
const STDOUT: i64 = 1;
const STDERR: i64 = 2;
/// The level that BuildKit gives to the findings of its checks.
const WARNING_LEVEL: i64 = 1;

impl Progress {
    /// Creates a progress converter. `build` must be unique so that builds never share a vertex.
    pub fn new(build: &str) -> Self {
        Self {
            build: build.to_owned(),
            steps: BTreeMap::new(),
            running: Vec::new(),
        }
    }

    /// Converts an event to a message. Returns `None` for events that reach clients another way.
    pub(crate) fn message(&mut self, event: BuildEvent) -> Option<StatusResponse> {
        let now = SystemTime::now();
        match &event {
            BuildEvent::Started { step, .. } => self.running.push(*step),
            BuildEvent::Done { step, .. } | BuildEvent::Failed { step, .. } => {
                self.running.retain(|running| running != step);
            }
            _ => {}
        }
        let mut status = StatusResponse::default();
        match event {
            BuildEvent::Started { step, title } => {
                self.steps.insert(step, (title, now));
                status.vertexes = vec![self.vertex(step)?];
            }
            BuildEvent::Output {
                step,
                text,
                is_stderr,
            } => {
                status.logs = vec![VertexLog {
                    vertex: self.digest(step),
                    timestamp: Some(timestamp(now)),
                    stream: if is_stderr { STDERR } else { STDOUT },
                    msg: text.into(),
                }];
            }
            BuildEvent::Done { step, cached } => {
                status.vertexes = vec![Vertex {
                    completed: Some(timestamp(now)),
                    cached,
                    ..self.vertex(step)?
                }];
            }
            BuildEvent::Failed { step, reason } => {
                status.vertexes = vec![Vertex {
                    completed: Some(timestamp(now)),
                    error: reason,
                    ..self.vertex(step)?
                }];
            }
            BuildEvent::Warning { text } => {
                // Docker Compose does not print warnings for a step that it has already shown as
                // done.
                let step = self.running.last().copied().unwrap_or(DEFINITION);
                status.warnings = vec![VertexWarning {
                    vertex: self.digest(step),
                    level: WARNING_LEVEL,
                    short: text.into(),
                    ..Default::default()
                }];
            }
            BuildEvent::Built { .. } | BuildEvent::Error { .. } => return None,
        }
        Some(status)
    }

    /// Reports the step that read the Dockerfile.
    pub(crate) fn definition(&mut self, title: String) -> [Option<StatusResponse>; 2] {
        let step = DEFINITION;
        let started = self.message(BuildEvent::Started { step, title });
        [
            started,
            self.message(BuildEvent::Done {
                step,
                cached: false,
            }),
        ]
    }

    /// Returns `None` for a step that has not started.
    fn vertex(&self, step: usize) -> Option<Vertex> {
        let (title, started) = self.steps.get(&step)?;
        Some(Vertex {
            digest: self.digest(step),
            name: title.clone(),
            started: Some(timestamp(*started)),
            ..Default::default()
        })
    }

    fn digest(&self, step: usize) -> String {
        let digest = Sha256::digest(format!("{} {step}", self.build));
        format!("sha256:{}", hex::encode(digest))
    }

    /// Converts an event to a line of `POST /build?version=2`. Returns `None` for a step that has not started.
    pub fn line(&mut self, event: BuildEvent) -> Option<ProgressLine> {
        Some(match event {
            BuildEvent::Built { id, .. } => ProgressLine::image(id),
            BuildEvent::Error { message, .. } => ProgressLine::error(message),
            event => ProgressLine::trace(&self.message(event)?.encode_to_vec()),
        })
    }
}

fn timestamp(time: SystemTime) -> Timestamp {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp {
        seconds: since.as_secs().cast_signed(),
        nanos: since.subsec_nanos().cast_signed(),
    }
}
