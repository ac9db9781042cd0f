//! Shows the progress of a command: one line for each container, network, volume and image.
//!
//! ```text
//! StackStatus ─► StatusDiff ─► ProgressEvent ─► Progress (terminal, plain lines, JSON or nothing)
//! ```
//!
//! [`StatusDiff`] is pure. It compares with the status before the command, so that a container that was
//! running already is `Running` and a new one is `Started`.

mod status_diff;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tty;

use std::collections::BTreeSet;
use std::time::Instant;

use wharfie_output as output;
use wharfie_syntax::diagnostic::Color;

pub(crate) use status_diff::pull_event;
pub use status_diff::{Intent, StatusDiff};

use serde::Serialize;
use tty::Board;
use wharfie_model::sorted_json;

use crate::args::ProgressMode;

/// The status of a resource, as in Compose's progress events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventStatus {
    Working,
    Done,
    Warning,
    Error,
}

/// A change to a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgressEvent {
    /// `Container shop-web-1`
    pub id: String,
    /// Compose's status word, e.g. `Started`.
    pub text: &'static str,
    pub status: EventStatus,
    /// The reason or the progress; may be empty.
    pub details: String,
    /// Pulled and total bytes of an image.
    pub bytes: Option<(u64, u64)>,
}

/// Prints events to standard error in the selected mode.
pub enum Progress {
    Tty(Board),
    /// Plain lines. Holds the image lines that have already been printed.
    Plain(BTreeSet<String>),
    Json,
    Quiet,
}

impl Progress {
    /// Creates the progress output. `title` is the first word of the header, e.g. `Running`.
    pub fn new(mode: ProgressMode, title: &'static str, color: Color) -> Self {
        match mode {
            ProgressMode::Auto if output::stderr_is_terminal() => {
                Self::Tty(Board::new(title, color))
            }
            ProgressMode::Tty => Self::Tty(Board::new(title, color)),
            ProgressMode::Auto | ProgressMode::Plain => Self::plain(),
            ProgressMode::Json | ProgressMode::RawJson => Self::Json,
            ProgressMode::Quiet => Self::Quiet,
        }
    }

    /// Prints a line for each event.
    pub fn plain() -> Self {
        Self::Plain(BTreeSet::new())
    }

    pub fn show(&mut self, event: ProgressEvent) {
        match self {
            Self::Tty(board) => board.update(event, Instant::now()),
            // The byte counts of a pull change constantly, and several nodes may pull the same image.
            Self::Plain(printed) if event.id.starts_with("Image ") => {
                let line = match (event.bytes, event.status) {
                    (Some(_), EventStatus::Working) => format!(" {} {}", event.id, event.text),
                    _ => plain(&event),
                };
                if printed.insert(line.clone()) {
                    output::note(line);
                }
            }
            Self::Plain(_) => output::note(plain(&event)),
            Self::Json => output::note(to_json(&event)),
            Self::Quiet => {}
        }
    }

    /// Shows an event for a command that may fail, omitting the reason because the error includes
    /// it.
    pub fn show_failed(&mut self, mut event: ProgressEvent) {
        if event.status == EventStatus::Error && !matches!(self, Self::Json) {
            event.details.clear();
        }
        self.show(event);
    }

    /// Finishes the board before other output follows it. What is still in progress continues as plain lines.
    pub fn hand_over(self) {
        if let Self::Tty(mut board) = self {
            let unfinished = board.settle(Instant::now());
            board.draw(Instant::now());
            for event in &unfinished {
                output::note(plain(event));
            }
        }
    }

    /// Redraws the board on a terminal; called ten times a second and at the end.
    pub fn redraw(&mut self) {
        if let Self::Tty(board) = self {
            board.draw(Instant::now());
        }
    }
}

/// Formats an event as a plain line, such as ` Container shop-web-1 Started`.
fn plain(event: &ProgressEvent) -> String {
    let mut line = format!(" {} {}", event.id, event.text);
    if !event.details.is_empty() {
        line.push(' ');
        line.push_str(&event.details);
    }
    line
}

/// An event in the format of Docker Compose's `--progress json`.
#[derive(Serialize)]
struct JsonLine<'a> {
    id: &'a str,
    status: &'a str,
    text: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    details: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    percent: Option<u64>,
}

fn to_json(event: &ProgressEvent) -> String {
    let status = match event.status {
        EventStatus::Working => "Working",
        EventStatus::Done => "Done",
        EventStatus::Warning => "Warning",
        EventStatus::Error => "Error",
    };
    let percent = |(current, total): (u64, u64)| (current * 100).checked_div(total);
    let line = JsonLine {
        id: &event.id,
        status,
        text: event.text,
        details: &event.details,
        current: event.bytes.map(|(current, _)| current),
        total: event.bytes.map(|(_, total)| total),
        percent: event.bytes.and_then(percent),
    };
    sorted_json::to_value(&line).to_string()
}

#[cfg(test)]
pub(crate) mod tests;
