//! `GET /containers/{id}/logs`: the existing log, plus new lines with `follow`.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use scheduler::state::State;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use url::form_urlencoded;
use wharfie_api_types::header::LOG_GAP_NOTICE;
use wharfie_model::container::{LogDriver, Logging};
use wharfie_model::id::ContainerId;
use wharfie_model::log_driver;
use wharfie_model::task::TaskState;
use wharfie_model::time::Timestamp;
use wharfie_runtime::log::{
    Follow, LogEnd, LogEntries, LogEntry, LogQuery, LogReader, LogTag, Stream,
};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_sys::time_format;

use super::inspect;
use super::lookup::{self, ContainerRef};
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::frame::{Encoding, FrameWriter, Grouping, StreamType};
use crate::query::Params;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;

const NOT_STORED: &str = "configured logging driver does not support reading";

/// How log entries are formatted for a client.
#[derive(Debug)]
struct LogFormat {
    stdout: bool,
    stderr: bool,
    timestamps: bool,
    /// The text before each line, after its timestamp.
    details: String,
    encoding: Encoding,
    grouping: Grouping,
}

/// `GET /containers/{id}/logs?follow=&stdout=&stderr=&since=&until=&tail=&timestamps=&details=`
///
/// wharfie adds `expected_since`: see [`LogQuery::expected_since`].
pub fn logs(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let grouping = Grouping::for_client(request.header("user-agent"));
    if logging(context, &container).driver == LogDriver::None {
        return Err(EngineError::NotImplemented(NOT_STORED.to_owned()));
    }
    container_logs(context, &request.params, grouping, container)
}

fn logging(context: &Context, container: &ContainerRef) -> Logging {
    context
        .defaults
        .logging
        .complete(&container.definition.logging)
}

/// Formats the labels and variables listed in the log options, e.g. `a=1,b=2 `. Docker sends the
/// trailing space even if there are none.
fn details(context: &Context, container: &ContainerRef) -> String {
    let options = logging(context, container).options;
    let labels = inspect::labels(&context.state(), container, None);
    let attributes = log_driver::attributes(&options, &labels, &container.definition.environment);
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(attributes)
        .finish();
    query.replace('&', ",") + " "
}

/// Validates the parameters of a logs request.
///
/// # Errors
///
/// Returns [`EngineError::BadRequest`] if a time is invalid or no stream is selected.
pub fn check_params(params: &Params) -> Result<(), EngineError> {
    time_param(params, "since")?;
    time_param(params, "until")?;
    if params.flag("stdout") || params.flag("stderr") {
        return Ok(());
    }
    Err(bad_request(
        "Bad parameters: you must choose at least one stream",
    ))
}

/// Streams the log of a container on this node.
pub fn container_logs(
    context: &Context,
    params: &Params,
    grouping: Grouping,
    container: ContainerRef,
) -> ApiResult {
    check_params(params)?;
    let encoding = Encoding::of_tty(container.spec().container.tty);
    let (mut format, query) = parse_params(params, encoding, grouping)?;
    if params.flag("details") {
        format.details = details(context, &container);
    }
    let (body_tx, response) = response::stream(format.encoding.content_type());
    let path = context.containers.log_path(&container.id);
    let is_stored = logging(context, &container).driver != LogDriver::None;
    let end = LogEnd::new();
    if query.follow == Follow::Yes {
        tasks::spawn(end_with_container(
            context.watch(),
            container.id,
            end.clone(),
            body_tx.clone(),
        ));
        if let Some(until) = query.until {
            let left = until.since(wall_time());
            let (end, body_tx) = (end.clone(), body_tx.clone());
            tasks::spawn(async move {
                let _ = tokio::time::timeout(left, body_tx.closed()).await;
                end.close();
            });
        }
    }
    let write = async move {
        if !is_stored {
            let text = format!("{NOT_STORED}\n");
            let frame = format.encoding.encode(StreamType::System, text.as_bytes());
            let _ = body_tx.send(frame).await;
            return Ok(());
        }
        match LogReader::open(&path, query, end).await {
            Ok(reader) => copy(reader, format, &body_tx).await,
            // The container has not written anything.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => {
                let text = format!("cannot read the log: {error}\n");
                let frame = format.encoding.encode(StreamType::System, text.as_bytes());
                let _ = body_tx.send(frame).await;
                Err(error)
            }
        }
    };
    Ok(response::written_by(response, write))
}

/// Streams the log of a former container whose newest log file is `path`.
///
/// The `tty` parameter requests unframed lines.
pub async fn former_logs(params: &Params, grouping: Grouping, path: &Path) -> ApiResult {
    check_params(params)?;
    let encoding = Encoding::of_tty(params.flag("tty"));
    let (format, query) = parse_params(params, encoding, grouping)?;
    let end = LogEnd::new();
    end.close();
    let reader = LogReader::open(path, query, end).await;
    let reader = reader.map_err(|error| EngineError::internal(&error))?;
    let (body_tx, response) = response::stream(format.encoding.content_type());
    let write = async move { copy(reader, format, &body_tx).await };
    Ok(response::written_by(response, write))
}

fn parse_params(
    params: &Params,
    encoding: Encoding,
    grouping: Grouping,
) -> Result<(LogFormat, LogQuery), EngineError> {
    let format = LogFormat {
        stdout: params.flag("stdout"),
        stderr: params.flag("stderr"),
        timestamps: params.flag("timestamps"),
        details: String::new(),
        encoding,
        grouping,
    };
    let query = LogQuery {
        // Docker treats any non-numeric value as `all`.
        tail: params.get("tail").and_then(|tail| tail.parse().ok()),
        since: time_param(params, "since")?,
        until: time_param(params, "until")?,
        follow: if params.flag("follow") {
            Follow::Yes
        } else {
            Follow::No
        },
        expected_since: time_param(params, "expected_since")?,
    };
    Ok((format, query))
}

/// Writes the existing log to a client that attaches to the container.
pub(super) async fn replay(
    path: &Path,
    encoding: Encoding,
    (stdout, stderr): (bool, bool),
    output: &mut (impl AsyncWrite + Unpin),
) -> std::io::Result<()> {
    let format = LogFormat {
        stdout,
        stderr,
        timestamps: false,
        details: String::new(),
        encoding,
        grouping: Grouping::Line,
    };
    let query = LogQuery {
        tail: None,
        since: None,
        until: None,
        follow: Follow::No,
        expected_since: None,
    };
    let mut reader = match LogReader::open(path, query, LogEnd::new()).await {
        // The container has not written anything.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let mut open_lines = OpenLines::default();
    while let Some(entries) = reader.next().await? {
        let chunk = encode(entries, &format, &mut open_lines);
        output.write_all(&chunk).await?;
    }
    Ok(())
}

fn time_param(params: &Params, name: &str) -> Result<Option<Timestamp>, EngineError> {
    let Some(text) = params.get(name).filter(|text| *text != "0") else {
        return Ok(None);
    };
    time_format::parse(text, wall_time())
        .map(Some)
        .ok_or_else(|| bad_request(format!("invalid value for \"{name}\": {text}")))
}

/// Ends `follow` once the container is not running and will not restart automatically.
async fn end_with_container(
    mut states: watch::Receiver<Arc<State>>,
    id: ContainerId,
    end: LogEnd,
    body_tx: mpsc::Sender<Bytes>,
) {
    loop {
        let has_ended = states
            .borrow_and_update()
            .container(&id)
            .is_none_or(|task| {
                task.status.state.is_terminal()
                    || task.status.state < TaskState::Starting && task.restarts == 0
            });
        if has_ended {
            return end.close();
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return end.close() },
            () = body_tx.closed() => return end.close(),
        }
    }
}

async fn copy(
    mut reader: LogReader,
    format: LogFormat,
    body_tx: &mpsc::Sender<Bytes>,
) -> std::io::Result<()> {
    let mut open_lines = OpenLines::default();
    loop {
        let entries = tokio::select! {
            entries = reader.next() => entries,
            () = body_tx.closed() => return Ok(()),
        };
        let entries = entries.inspect_err(|error| tracing::warn!(%error, "cannot read a log"))?;
        let Some(entries) = entries else {
            return Ok(());
        };
        let chunk = encode(entries, &format, &mut open_lines);
        if chunk.is_empty() {
            continue;
        }
        tokio::select! {
            biased;
            sent = body_tx.send(chunk) => if sent.is_err() { return Ok(()) },
            error = reader.keep_up() => return Err(error),
        }
    }
}

/// The streams whose last entry was a partial line.
#[derive(Debug, Default)]
struct OpenLines {
    stdout: bool,
    stderr: bool,
}

impl OpenLines {
    /// Records an entry and returns whether it continues a line.
    fn continue_with(&mut self, entry: &LogEntry<'_>) -> bool {
        let is_open = match entry.stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        std::mem::replace(is_open, entry.tag == LogTag::Partial)
    }
}

fn encode(entries: LogEntries<'_>, format: &LogFormat, open_lines: &mut OpenLines) -> Bytes {
    // An entry's overhead in the file is at least as large as in a frame.
    let mut frames = FrameWriter::new(format.encoding, format.grouping, entries.byte_len());
    if entries.follows_gap()
        && let Some(next) = entries.clone().next()
    {
        append(
            gap_entries(next, open_lines).into_iter(),
            format,
            open_lines,
            &mut frames,
        );
    }
    append(entries, format, open_lines, &mut frames);
    frames.finish()
}

/// Returns the entries that end the open lines and report a gap before `next`. The notice is a line
/// of standard error, because Docker's clients stop reading at an error frame.
fn gap_entries<'a>(next: LogEntry<'a>, open_lines: &OpenLines) -> Vec<LogEntry<'a>> {
    let entry = |stream: Stream, text: &'static str| LogEntry {
        stream,
        tag: LogTag::Full,
        text: text.as_bytes(),
        ..next
    };
    let entries = [
        open_lines.stdout.then(|| entry(Stream::Stdout, "")),
        open_lines.stderr.then(|| entry(Stream::Stderr, "")),
        Some(entry(Stream::Stderr, LOG_GAP_NOTICE)),
    ];
    entries.into_iter().flatten().collect()
}

/// Encodes entries. Only the first part of a line gets a timestamp, since later ones would
/// interrupt the text.
fn append<'a>(
    entries: impl Iterator<Item = LogEntry<'a>>,
    format: &LogFormat,
    open_lines: &mut OpenLines,
    frames: &mut FrameWriter,
) {
    for entry in entries {
        let is_continued = open_lines.continue_with(&entry);
        let (is_requested, stream_type) = match entry.stream {
            Stream::Stdout => (format.stdout, StreamType::Stdout),
            Stream::Stderr => (format.stderr, StreamType::Stderr),
        };
        if !is_requested {
            continue;
        }
        let line = frames.frame(stream_type);
        if format.timestamps && !is_continued {
            line.extend_from_slice(entry.time);
            line.push(b' ');
        }
        if !is_continued {
            line.extend_from_slice(format.details.as_bytes());
        }
        line.extend_from_slice(entry.text);
        if entry.tag == LogTag::Full {
            line.push(b'\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the text that the client gets for `entries`. A trailing `…` marks a partial line.
    #[track_caller]
    fn check(entries: &[(Stream, &str)], expected: &str) {
        let format = LogFormat {
            stdout: true,
            stderr: true,
            timestamps: true,
            details: String::new(),
            encoding: Encoding::Raw,
            grouping: Grouping::Line,
        };
        let entries = entries.iter().map(|(stream, text)| {
            let (text, tag) = match text.strip_suffix('…') {
                Some(text) => (text, LogTag::Partial),
                None => (*text, LogTag::Full),
            };
            LogEntry {
                at: Timestamp::EPOCH,
                time: b"T",
                stream: *stream,
                tag,
                text: text.as_bytes(),
            }
        });
        let mut frames = FrameWriter::new(format.encoding, format.grouping, 0);
        append(entries, &format, &mut OpenLines::default(), &mut frames);
        assert_eq!(frames.finish(), expected);
    }

    #[test]
    fn a_long_line_has_one_timestamp() {
        use Stream::{Stderr, Stdout};
        check(&[(Stdout, "a"), (Stdout, "b")], "T a\nT b\n");
        check(&[(Stdout, "a…"), (Stdout, "b…"), (Stdout, "c")], "T abc\n");
        check(
            &[(Stdout, "a…"), (Stderr, "e"), (Stdout, "b"), (Stdout, "c")],
            "T aT e\nb\nT c\n",
        );
    }
}
