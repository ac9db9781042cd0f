//! Writes everything that a command prints: text, tables, colors.
//!
//! Results go to standard output, and progress and messages go to standard error. If the reader
//! closes the pipe (`wharfie logs | head`), the process exits quietly with code 141, as if by
//! `SIGPIPE`. After any other error on standard output, a streaming command exits immediately.
//! Other commands finish their work and then fail, because `prune` must work on a full disk.
//!
//! Other users choose much of the text, such as names, commands and error messages. Tables and messages therefore never
//! contain control characters, and neither does a result on a terminal. Only the `raw_` functions write any bytes.
//!
//! This crate never decides what to print, and never talks to a node.
//!
//! # Example
//!
//! This example renders a table as the Docker CLI does.
//!
//! ```
//! let mut table = wharfie_output::Table::new(10, &["NAME", "STATUS"]);
//! table.row(vec!["shop-web-1".to_owned(), "Up".to_owned()]);
//!
//! assert_eq!(table.render(), "NAME         STATUS\nshop-web-1   Up\n");
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

use std::borrow::Cow;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use wharfie_model::variables::Mask;
use wharfie_syntax::diagnostic::Color;

pub mod printable;
pub mod template;
pub mod terminal;
mod units;

pub use units::{age, timestamp};
pub use wharfie_syntax::human::{binary_size, decimal_size, decimal_sum, duration};

static MASK: OnceLock<Mask> = OnceLock::new();
static HAS_LOST_RESULTS: AtomicBool = AtomicBool::new(false);

/// Returns whether a write to standard output has failed.
pub fn has_lost_results() -> bool {
    HAS_LOST_RESULTS.load(Ordering::Relaxed)
}

/// Writes a result to standard output.
pub fn result(text: impl AsRef<str>) {
    write_result(for_stdout(text.as_ref()).as_bytes());
}

/// A program that reads a result needs the exact text.
fn for_stdout(text: &str) -> Cow<'_, str> {
    if stdout_is_terminal() {
        printable::colored(text).into()
    } else {
        text.into()
    }
}

/// Writes a line of a result to standard output.
pub fn line(text: impl AsRef<str>) {
    result(format!("{}\n", text.as_ref()));
}

/// Writes a line of a stream: see [`raw_stdout`].
pub fn stream_line(text: impl AsRef<str>) {
    raw_stdout(format!("{}\n", for_stdout(text.as_ref())).as_bytes());
}

/// Prints a change that a dry run skips.
pub fn would(change: impl AsRef<str>) {
    line(format!("would {}", change.as_ref()));
}

/// Writes a line with a message to standard error.
pub fn note(text: impl AsRef<str>) {
    raw_stderr(format!("{}\n", printable::colored(&masked(text.as_ref()))).as_bytes());
}

/// Hides these values in all later messages, unless a person is reading them: a log outlives the command.
pub fn hide_in_messages(mask: Mask) {
    if !stderr_is_terminal() {
        MASK.get_or_init(|| mask);
    }
}

/// Returns a text without the values that [`hide_in_messages`] has named.
pub fn masked(text: &str) -> Cow<'_, str> {
    MASK.get()
        .map_or(text.into(), |mask| mask.apply(text).into())
}

/// Writes part of a potentially endless stream, such as a container's output, to standard output.
/// Exits the process on error.
pub fn raw_stdout(bytes: &[u8]) {
    write_result(bytes);
    if has_lost_results() {
        exit(1);
    }
}

fn exit(code: i32) -> ! {
    terminal::restore();
    std::process::exit(code)
}

fn write_result(bytes: &[u8]) {
    let written = write_all(io::stdout().lock().as_fd(), bytes);
    if let Err(errno) = written
        && !HAS_LOST_RESULTS.swap(true, Ordering::Relaxed)
    {
        let cause = errno.desc();
        note(format!("error: cannot write to standard output: {cause}"));
    }
}

/// Writes bytes to standard error, such as the output of a container.
pub fn raw_stderr(bytes: &[u8]) {
    // Without standard error there is no way to report it.
    let _ = write_all(io::stderr().lock().as_fd(), bytes);
}

/// Writes all bytes. Exits the process if the reader has closed the pipe.
fn write_all(out: BorrowedFd<'_>, mut bytes: &[u8]) -> nix::Result<()> {
    while !bytes.is_empty() {
        let written = match nix::unistd::write(out, bytes) {
            // Another program has made the shared descriptor non-blocking.
            Err(Errno::EAGAIN) => poll(
                &mut [PollFd::new(out, PollFlags::POLLOUT)],
                PollTimeout::NONE,
            )
            .map(|_| 0),
            written => written,
        };
        match written {
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
            Err(Errno::EINTR) => {}
            Err(Errno::EPIPE) => exit(128 + Signal::SIGPIPE as i32),
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Wraps the text in an SGR sequence such as `32`, unless color is disabled.
pub fn paint(color: Color, sgr: &str, text: &str) -> String {
    match color {
        Color::Ansi => format!("\x1b[{sgr}m{text}\x1b[0m"),
        Color::Plain => text.to_owned(),
    }
}

/// Returns whether standard output is a terminal.
pub fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

/// Returns whether standard error is a terminal.
pub fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}

/// A table as Docker prints it: columns are padded by three spaces (two in `top`), the last one is not padded.
pub struct Table {
    min_width: usize,
    padding: usize,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table whose columns are at least `min_width` wide, including padding.
    ///
    /// Docker uses 10, and Compose's own tables use 20.
    pub fn new(min_width: usize, header: &[&str]) -> Self {
        Self {
            min_width,
            padding: 3,
            rows: vec![header.iter().map(|&cell| cell.to_owned()).collect()],
        }
    }

    /// Changes the number of spaces between columns.
    #[must_use]
    pub fn padded_by(mut self, spaces: usize) -> Self {
        self.padding = spaces;
        self
    }

    pub fn row(&mut self, cells: Vec<String>) {
        (self.rows).push(cells.iter().map(|cell| printable::line(cell)).collect());
    }

    pub fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns)
            .map(|column| {
                let cells = self.rows.iter().filter_map(|row| row.get(column));
                let widest = cells.map(|cell| cell.chars().count()).max().unwrap_or(0);
                (widest + self.padding).max(self.min_width)
            })
            .collect();
        let mut text = String::new();
        for row in &self.rows {
            for (index, cell) in row.iter().enumerate() {
                text.push_str(cell);
                if index + 1 < row.len() {
                    let width = widths.get(index).copied().unwrap_or(0);
                    let padding = width.saturating_sub(cell.chars().count());
                    text.extend(std::iter::repeat_n(' ', padding));
                }
            }
            text.push('\n');
        }
        text
    }
}

/// Truncates a string to `width` characters, ending with an ellipsis if it was cut.
pub fn ellipsis(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut cut: String = text.chars().take(width.saturating_sub(1)).collect();
    cut.push('…');
    cut
}

#[cfg(test)]
mod tests;
