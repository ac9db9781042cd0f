//! Reads container logs, merges them by time, and prints them with the containers' names.
//!
//! Lines are always fetched with their timestamps. The timestamps order the lines of multiple
//! containers, and let an interrupted stream resume at the exact line.
//!
//! ```text
//! response ─chunk─► frames ─► [`LogLine`]s, parts of the chunk ─► [`LogPrinter`] ─► one write for many lines
//! ```

use std::collections::BTreeMap;
use std::io::Write as _;

use http_body_util::BodyExt;
use hyper::body::{Buf, Bytes, Incoming};
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;
use wharfie_api_types::header::LOG_GAP_NOTICE;
use wharfie_api_types::x::stack::FormerLog;
use wharfie_client::{ApiError, ByteLines, Client, Demultiplexer, Framing, StdStream, escape, url};
use wharfie_model::id::ContainerId;
use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;

use crate::converge::stack_path;

mod backlog;
mod follower;

pub use backlog::{Backlogs, UnfinishedLine};
pub use follower::{LogEvent, LogFollower};

/// A line of a container's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub at: Timestamp,
    pub stream: StdStream,
    /// The text, without its newline.
    pub text: Bytes,
    /// Whether the line ends with a newline. Only the last line of a stream may lack one.
    pub is_whole: bool,
}

impl LogLine {
    /// Returns whether the container wrote the line. Otherwise, it is a warning about the log.
    fn is_output(&self) -> bool {
        self.stream != StdStream::System
    }
}

/// The position up to which a container's log has been printed: a timestamp, and the number of
/// printed lines with that timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    at: Timestamp,
    lines: usize,
}

impl LogPosition {
    /// Returns the position directly before a line.
    pub(crate) fn before(line: &LogLine) -> Self {
        Self {
            at: line.at,
            lines: 0,
        }
    }

    /// Returns the position directly after `lines`, given the position `previous` before them.
    pub(crate) fn after_all(lines: &[LogLine], previous: Option<Self>) -> Option<Self> {
        let after = |previous, line| Some(Self::after(line, previous));
        lines
            .iter()
            .filter(|line| line.is_output())
            .fold(previous, after)
    }

    /// Recounts the lines with this position's timestamp, including lines that `tail` omitted.
    pub async fn recounted(
        self,
        client: &Client,
        container: &ContainerId,
    ) -> Result<Self, ApiError> {
        let query = LogQuery {
            since: Some(self.at),
            until: Some(self.at),
            ..LogQuery::default()
        };
        let mut reader = LogReader::open(client, container.as_str(), &query).await?;
        let mut lines = 0;
        while let Some(read) = reader.next().await? {
            let counts = |line: &&LogLine| line.is_output() && line.is_whole && line.at == self.at;
            lines += read.iter().filter(counts).count();
        }
        Ok(Self {
            lines: lines.max(self.lines),
            ..self
        })
    }

    fn after(line: &LogLine, previous: Option<Self>) -> Self {
        match previous {
            // A long line may end after later lines began, but the position must never move
            // backward.
            Some(previous) if previous.at > line.at => previous,
            Some(Self { at, lines }) if at == line.at => Self {
                at,
                lines: lines + 1,
            },
            _ => Self {
                at: line.at,
                lines: 1,
            },
        }
    }
}

/// Selects lines of a log.
#[derive(Clone, Debug, Default)]
pub struct LogQuery {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// The number of lines from the end; `None` for all.
    pub tail: Option<u64>,
    pub follow: Follow,
    /// Asks for a warning if lines from this time on have already been rotated away.
    pub expected_since: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Follow {
    /// Ends after the existing lines.
    #[default]
    No,
    /// Continues with new lines until the container exits.
    Yes,
}

/// Returns a stack's former containers whose logs are kept, oldest first.
pub async fn former(client: &Client, stack: &str) -> Result<Vec<FormerLog>, ApiError> {
    let logs = client.get_optional(&stack_path(stack, "/former")).await?;
    Ok(logs.unwrap_or_default())
}

/// Reads the lines of one container.
pub struct LogReader {
    body: Incoming,
    /// `None` for a container with a TTY, whose output is not multiplexed.
    demultiplexer: Option<Demultiplexer>,
    stdout: ByteLines,
    stderr: ByteLines,
    system: ByteLines,
    newest: Timestamp,
    stamp: LastStamp,
}

/// Cache of the most recently parsed timestamp. Lines that the node read together share a
/// timestamp.
#[derive(Default)]
struct LastStamp {
    text: Vec<u8>,
    at: Timestamp,
}

impl LastStamp {
    fn parse(&mut self, text: &[u8]) -> Option<Timestamp> {
        if self.text != text {
            self.at = std::str::from_utf8(text).ok()?.parse().ok()?;
            self.text = text.to_vec();
        }
        Some(self.at)
    }
}

impl LogReader {
    /// Opens the log of a container.
    pub async fn open(
        client: &Client,
        container: &str,
        query: &LogQuery,
    ) -> Result<Self, ApiError> {
        Self::open_among(client, &[], container, query).await
    }

    /// Opens the log of a container that may be one of the `former` ones.
    pub async fn open_among(
        client: &Client,
        former: &[FormerLog],
        container: &str,
        query: &LogQuery,
    ) -> Result<Self, ApiError> {
        let path = match former
            .iter()
            .find(|log| log.container.id.as_str() == container)
        {
            Some(log) => stack_path(
                &log.container.stack,
                &format!("/former/{}/{container}", log.node.as_str()),
            ),
            None => format!("/containers/{}", escape(container)),
        };
        let tail = query
            .tail
            .map_or_else(|| "all".to_owned(), |lines| lines.to_string());
        let mut parameters = vec![
            ("stdout", "1"),
            ("stderr", "1"),
            ("timestamps", "1"),
            ("tail", tail.as_str()),
        ];
        let since = query.since.map(unix);
        let until = query.until.map(unix);
        parameters.extend(since.iter().map(|since| ("since", since.as_str())));
        parameters.extend(until.iter().map(|until| ("until", until.as_str())));
        let expected = query.expected_since.map(unix);
        parameters.extend(expected.iter().map(|at| ("expected_since", at.as_str())));
        if query.follow == Follow::Yes {
            parameters.push(("follow", "1"));
        }
        let (body, framing) = client
            .open_logs(&url(&format!("{path}/logs"), &parameters))
            .await?;
        Ok(Self {
            body,
            demultiplexer: (framing == Framing::Multiplexed).then(Demultiplexer::default),
            stdout: ByteLines::default(),
            stderr: ByteLines::default(),
            system: ByteLines::default(),
            newest: query.since.unwrap_or(Timestamp::UNIX_EPOCH),
            stamp: LastStamp::default(),
        })
    }

    /// Returns the next lines, at least one, or `None` at the end of the log. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Vec<LogLine>>, ApiError> {
        while let Some(frame) = self.body.frame().await.transpose()? {
            let lines = self.split(&frame.into_data().unwrap_or_default());
            if !lines.is_empty() {
                return Ok(Some(lines));
            }
        }
        let unfinished = [
            (StdStream::Stdout, self.stdout.finish()),
            (StdStream::Stderr, self.stderr.finish()),
            (StdStream::System, self.system.finish()),
        ];
        let mut lines = Vec::new();
        for (stream, text) in unfinished {
            lines.extend(text.map(|text| LogLine {
                is_whole: false,
                ..parse_line(stream, text, self.newest, &mut self.stamp)
            }));
        }
        Ok((!lines.is_empty()).then_some(lines))
    }

    /// Reads all lines until the end of the log.
    pub async fn all(mut self) -> Result<Vec<LogLine>, ApiError> {
        let mut all = Vec::new();
        while let Some(lines) = self.next().await? {
            all.extend(lines);
        }
        Ok(all)
    }

    /// Returns the lines that a response chunk completes.
    fn split(&mut self, chunk: &Bytes) -> Vec<LogLine> {
        let mut rest = chunk.as_ref();
        let parts = match &mut self.demultiplexer {
            Some(demultiplexer) => std::iter::from_fn(|| demultiplexer.next_part(&mut rest))
                .map(|(stream, part)| (stream, chunk.slice_ref(part)))
                .collect(),
            None => vec![(StdStream::Stdout, chunk.clone())],
        };
        let mut lines = Vec::new();
        for (stream, mut part) in parts {
            let splitter = match stream {
                StdStream::Stdout => &mut self.stdout,
                StdStream::Stderr => &mut self.stderr,
                StdStream::System => &mut self.system,
            };
            while let Some(text) = splitter.next_line(&mut part) {
                let line = parse_line(stream, text, self.newest, &mut self.stamp);
                self.newest = self.newest.max(line.at);
                lines.push(line);
            }
        }
        lines
    }
}

/// Splits the timestamp from a line. A line without one gets the time of the newest line.
fn parse_line(
    stream: StdStream,
    mut text: Bytes,
    newest: Timestamp,
    stamp: &mut LastStamp,
) -> LogLine {
    let end = memchr::memchr(b' ', &text);
    let parsed = end.and_then(|end| Some((end, stamp.parse(text.get(..end)?)?)));
    if let Some((end, _)) = parsed {
        text.advance(end + 1);
    }
    let stream = if text == LOG_GAP_NOTICE.as_bytes() {
        text = text.slice_ref(text.strip_prefix(b"wharfie: ").unwrap_or(&text[..]));
        StdStream::System
    } else {
        stream
    };
    LogLine {
        at: parsed.map_or(newest, |(_, at)| at),
        stream,
        text,
        is_whole: true,
    }
}

/// Formats a time for Docker's API: seconds with nanoseconds.
pub fn unix(at: Timestamp) -> String {
    format!("{}.{:09}", at.as_second(), at.subsec_nanosecond())
}

/// An invalid value of `--since` or `--until`.
#[derive(Debug, Error)]
#[error(
    "invalid time `{0}`: use a time (2026-01-02T13:23:37Z, 1767360217) or a duration (42m, 1h30m)"
)]
pub struct TimeError(String);

/// Parses `--since` and `--until`: a date, seconds since the epoch, or a duration before `now`.
pub fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, TimeError> {
    let invalid = || TimeError(text.to_owned());
    if let Ok(at) = text.parse::<Timestamp>() {
        return Ok(at);
    }
    if let Ok(date) = text.parse::<jiff::civil::DateTime>() {
        let zoned = date.to_zoned(jiff::tz::TimeZone::system());
        return zoned.map(|zoned| zoned.timestamp()).map_err(|_| invalid());
    }
    if let Ok(seconds) = text.parse::<f64>() {
        let since_epoch = SignedDuration::try_from_secs_f64(seconds).map_err(|_| invalid())?;
        return Timestamp::from_duration(since_epoch).map_err(|_| invalid());
    }
    let duration = |text: &str| wharfie_syntax::value::parse_duration(text).map_err(|_| invalid());
    let at = match text.strip_prefix('-') {
        Some(ahead) => now.checked_add(duration(ahead)?),
        None => now.checked_sub(duration(text)?),
    };
    at.map_err(|_| invalid())
}

/// The format of printed lines.
#[derive(Clone, Copy, Debug)]
pub struct LogStyle {
    pub color: Color,
    pub prefix: Prefix,
    pub timestamps: Timestamps,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prefix {
    Shown,
    Hidden,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamps {
    Shown,
    Hidden,
}

/// Prints lines with the names of their containers: `web-1  | text`.
pub struct LogPrinter {
    style: LogStyle,
    /// The length of the longest name.
    name_width: usize,
    colors: BTreeMap<String, &'static str>,
    /// Cached line prefix for each container, valid until `name_width` changes.
    prefixes: BTreeMap<String, Bytes>,
    /// Buffered lines for one stream that have not been printed yet.
    queued: Vec<u8>,
    queued_stream: StdStream,
    /// Whether a container's standard error goes to this process's standard error.
    keeps_streams: bool,
}

/// Size of the output buffer. One write per line would take longer than everything else combined.
const QUEUE_BYTES: usize = 64 * 1024;

/// SGR colors in Compose's order: cyan, yellow, green, magenta, blue, and their bright variants.
const PALETTE: [&str; 10] = ["36", "33", "32", "35", "34", "96", "93", "92", "95", "94"];

impl LogPrinter {
    pub fn new(style: LogStyle) -> Self {
        Self {
            style,
            name_width: 0,
            colors: BTreeMap::new(),
            prefixes: BTreeMap::new(),
            queued: Vec::new(),
            queued_stream: StdStream::Stdout,
            keeps_streams: false,
        }
    }

    /// Keeps the two streams separate, as Docker Compose 5.5.1 does in an attached `up`. Its `logs`
    /// command prints both to standard output.
    pub fn keeping_streams(self) -> Self {
        Self {
            keeps_streams: true,
            ..self
        }
    }

    /// Aligns the prefixes for a name, and assigns the name its color.
    pub fn expect(&mut self, name: &str) {
        let width = name.chars().count();
        if width > self.name_width {
            self.name_width = width;
            self.prefixes.clear();
        }
        let next = PALETTE
            .get(self.colors.len() % PALETTE.len())
            .copied()
            .unwrap_or("0");
        if !self.colors.contains_key(name) {
            self.colors.insert(name.to_owned(), next);
        }
    }

    pub fn print(&mut self, name: &str, lines: &[LogLine]) {
        self.queue(name, lines);
        self.flush();
    }

    /// Queues lines to be printed in a batch with later ones. [`Self::flush`] prints the remainder.
    pub(crate) fn queue(&mut self, name: &str, lines: &[LogLine]) {
        let prefix = self.prefix(name);
        for line in lines {
            if !line.is_output() {
                self.flush();
                let text = String::from_utf8_lossy(&line.text);
                output::note(format!("warning: {name}: {text}"));
                continue;
            }
            let stream = match line.stream {
                StdStream::Stderr if !self.keeps_streams => StdStream::Stdout,
                stream => stream,
            };
            if self.queued_stream != stream || self.queued.len() >= QUEUE_BYTES {
                self.flush();
            }
            self.queued_stream = stream;
            self.queued.extend_from_slice(&prefix);
            if self.style.timestamps == Timestamps::Shown {
                // Writing to memory cannot fail.
                let _ = write!(self.queued, "{:.9} ", line.at);
            }
            self.queued.extend_from_slice(&line.text);
            self.queued.push(b'\n');
        }
    }

    pub fn flush(&mut self) {
        match self.queued_stream {
            _ if self.queued.is_empty() => {}
            StdStream::Stdout => output::raw_stdout(&self.queued),
            StdStream::Stderr | StdStream::System => output::raw_stderr(&self.queued),
        }
        self.queued.clear();
    }

    fn prefix(&mut self, name: &str) -> Bytes {
        if self.style.prefix == Prefix::Hidden {
            return Bytes::new();
        }
        if let Some(prefix) = self.prefixes.get(name) {
            return prefix.clone();
        }
        self.expect(name);
        let color = self.colors.get(name).copied().unwrap_or("0");
        let width = self.name_width + 1;
        let text = output::paint(self.style.color, color, &format!("{name:<width$} | "));
        let prefix = Bytes::from(text);
        self.prefixes.insert(name.to_owned(), prefix.clone());
        prefix
    }
}

#[cfg(test)]
mod tests;
