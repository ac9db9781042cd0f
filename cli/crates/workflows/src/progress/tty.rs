//! The progress board on a terminal: a header and one line per resource, redrawn in place.
//!
//! ```text
//! [+] Running 2/3
//!  ✔ Network shop_default     Created                                      0.1s
//!  ✔ Container shop-db-1      Healthy                                      2.3s
//!  ⠹ Container shop-web-1     Waiting  db: probe 1/5: connection refused   2.3s
//! ```
//!
//! On a narrow terminal, details are truncated first and names last. On a short terminal, completed
//! lines are omitted first.

use std::io;
use std::time::Instant;

use wharfie_output as output;
use wharfie_output::terminal;
use wharfie_syntax::diagnostic::Color;

use super::{EventStatus, ProgressEvent};

pub struct Board {
    title: &'static str,
    color: Color,
    entries: Vec<DisplayedEvent>,
    /// Number of lines on the terminal.
    drawn_lines: usize,
}

struct DisplayedEvent {
    event: ProgressEvent,
    started: Instant,
    /// Set when the resource is done, which stops its clock.
    ended: Option<Instant>,
}

const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];
const DEFAULT_SIZE: terminal::Size = terminal::Size {
    columns: 80,
    rows: 24,
};

impl Board {
    pub(super) fn new(title: &'static str, color: Color) -> Self {
        Self {
            title,
            color,
            entries: Vec::new(),
            drawn_lines: 0,
        }
    }

    pub(super) fn update(&mut self, event: ProgressEvent, now: Instant) {
        let ended = (event.status != EventStatus::Working).then_some(now);
        match self
            .entries
            .iter_mut()
            .find(|entry| entry.event.id == event.id)
        {
            Some(entry) => {
                entry.ended = ended;
                entry.event = event;
            }
            None => self.entries.push(DisplayedEvent {
                event,
                started: now,
                ended,
            }),
        }
    }

    /// Ends every spinner: an unfinished container has been created, and anything else is dropped. Returns the last
    /// events of those containers.
    pub(super) fn settle(&mut self, now: Instant) -> Vec<ProgressEvent> {
        let is_working = |entry: &DisplayedEvent| entry.event.status == EventStatus::Working;
        (self.entries).retain(|it| !is_working(it) || it.event.id.starts_with("Container "));
        let mut unfinished = Vec::new();
        for entry in self.entries.iter_mut().filter(|entry| is_working(entry)) {
            unfinished.push(entry.event.clone());
            entry.ended = Some(now);
            entry.event.text = "Created";
            entry.event.status = EventStatus::Done;
            entry.event.details.clear();
        }
        unfinished
    }

    pub(super) fn draw(&mut self, now: Instant) {
        let size = terminal::size(io::stderr()).unwrap_or(DEFAULT_SIZE);
        let lines = self.lines(size, now);
        let mut text = String::new();
        if self.drawn_lines > 0 {
            // Moves the cursor up to the header, and clears everything below it.
            text.push_str(&format!("\x1b[{}A\x1b[J", self.drawn_lines));
        }
        self.drawn_lines = lines.len();
        for line in lines {
            text.push_str(&line);
            text.push('\n');
        }
        output::raw_stderr(text.as_bytes());
    }

    /// Renders the board as lines for a terminal of this size. Returns no lines if there are no
    /// events.
    pub(super) fn lines(&self, size: terminal::Size, now: Instant) -> Vec<String> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let done = self
            .entries
            .iter()
            .filter(|entry| entry.event.status == EventStatus::Done)
            .count();
        let mut lines = vec![format!("[+] {} {done}/{}", self.title, self.entries.len())];
        // Reserve the header, the `… more` line, and the cursor's line.
        let max_entries = usize::from(size.rows).saturating_sub(3).max(1);
        let shown = self.fitting_entries(max_entries);
        let id_width = shown
            .iter()
            .map(|entry| entry.event.id.chars().count())
            .max()
            .unwrap_or(0);
        lines.extend(
            shown
                .iter()
                .map(|entry| self.line(entry, id_width, size.columns, now)),
        );
        if shown.len() < self.entries.len() {
            lines.push(format!(" ... {} more", self.entries.len() - shown.len()));
        }
        lines
    }

    /// Returns at most `max` entries, in order. Completed entries are omitted first.
    fn fitting_entries(&self, max: usize) -> Vec<&DisplayedEvent> {
        let mut excess = self.entries.len().saturating_sub(max);
        let mut keep = |entry: &&DisplayedEvent| {
            let is_dropped = excess > 0 && entry.event.status == EventStatus::Done;
            excess -= usize::from(is_dropped);
            !is_dropped
        };
        self.entries
            .iter()
            .filter(|entry| keep(entry))
            .take(max)
            .collect()
    }

    fn line(&self, entry: &DisplayedEvent, id_width: usize, columns: u16, now: Instant) -> String {
        let elapsed = entry
            .ended
            .unwrap_or(now)
            .saturating_duration_since(entry.started);
        let clock = format!("{:.1}s", elapsed.as_secs_f32());
        let (mark, sgr) = match entry.event.status {
            EventStatus::Working => {
                let frame = usize::try_from(elapsed.as_millis() / 100).unwrap_or(0);
                (
                    SPINNER.get(frame % SPINNER.len()).copied().unwrap_or(" "),
                    "36",
                )
            }
            EventStatus::Done => ("✔", "32"),
            EventStatus::Warning => ("!", "33"),
            EventStatus::Error => ("✘", "31"),
        };
        // One column stays free, since some terminals wrap a full line.
        let columns = usize::from(columns).saturating_sub(1);
        // Mark, text and clock always fit; details are truncated first, the name last.
        let fixed = " ✔ ".chars().count() + 2 + entry.event.text.len() + 1 + clock.len();
        let id = format!("{:<id_width$}", output::printable::line(&entry.event.id));
        let id = output::ellipsis(&id, columns.saturating_sub(fixed).max(10));
        let details_width = columns.saturating_sub(fixed + id.chars().count() + 2);
        let details = entry.event.details.lines().next().unwrap_or_default();
        let details = &output::printable::line(details);
        let details = if details_width < 4 || details.is_empty() {
            String::new()
        } else {
            format!("  {}", output::ellipsis(details, details_width))
        };
        let used = fixed - 1 + id.chars().count() + details.chars().count();
        format!(
            " {} {id}  {}{details}{}{}",
            output::paint(self.color, sgr, mark),
            output::paint(self.color, sgr, entry.event.text),
            " ".repeat(columns.saturating_sub(used).max(1)),
            output::paint(self.color, "34", &clock),
        )
    }
}
