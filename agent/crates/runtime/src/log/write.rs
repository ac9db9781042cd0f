//! Writes a container's output to its log files.
//!
//! ```text
//! read(pipe) ─ 128 KiB ─► split into lines ─► time and stream before each ─► one write(2)
//!                           └ an unfinished line waits for its end, at most 16 KiB of it
//! ```
//!
//! A run's output may end without a line feed. The next run's writer adds it before its first
//! entry, so that the output of two runs does not merge into one line.
//!
//! The total size never exceeds the limit: before writing an entry that would not fit, the writer
//! rotates the files and starts a new one.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;

use super::files::Origin;
use super::message::Line;
use super::{
    LastTime, LogForwarder, LogTag, MAX_LINE_BYTES, Stream, TEXT_AT, files, format_time,
    parse_entry,
};
use crate::LogFiles;

/// Minimum file size. A smaller file would have no room for text.
const MIN_FILE_BYTES: u64 = 1024;

/// Size at which the buffer is flushed. The entries for many short lines are several times as long
/// as the input.
const MAX_BUFFER_BYTES: usize = 256 * 1024;

/// Writes the log of one container. Only one writer may exist at a time.
#[derive(Debug)]
pub struct LogWriter {
    path: PathBuf,
    max_size: u64,
    max_files: u32,
    /// The current file, or `None` after a failed rotation.
    file: Option<File>,
    /// Bytes in the current file.
    size: u64,
    /// The number of the current file. See [`Origin`].
    number: Option<u64>,
    /// The time of the last entry.
    last_at: Timestamp,
    /// Whether the file ends mid-entry, because the host or the disk failed during a write.
    torn: bool,
    buffer: Vec<u8>,
    prefix: Prefix,
    /// Unfinished lines of standard output and standard error.
    unfinished: [Vec<u8>; 2],
    /// The stream whose last line in the previous run has no line feed.
    open_line: Option<Stream>,
    forwarder: Option<LogForwarder>,
}

/// The text before an entry's content: `TIME stdout F `.
#[derive(Debug, Default)]
struct Prefix {
    at: Option<Timestamp>,
    text: Vec<u8>,
}

impl LogWriter {
    /// Opens the current file `path` to append to it. A missing file is created and readable only by its
    /// owner.
    ///
    /// Raises `max_size` to at least 1 KiB, and limits `max_files` to 256.
    ///
    /// # Errors
    ///
    /// Returns the error of open(2), fstat(2) or pread(2).
    pub fn open(path: &Path, limits: &LogFiles) -> io::Result<Self> {
        let mut writer = Self {
            path: path.to_owned(),
            max_size: limits.max_size.max(MIN_FILE_BYTES),
            max_files: limits.max_files.clamp(1, files::MAX_FILES),
            file: None,
            size: 0,
            number: None,
            last_at: Timestamp::EPOCH,
            torn: false,
            buffer: Vec::new(),
            prefix: Prefix::default(),
            unfinished: [Vec::new(), Vec::new()],
            open_line: None,
            forwarder: None,
        };
        writer.reopen()?;
        if writer.size > 0 {
            let modified = std::fs::metadata(path)?.modified()?;
            let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
            writer.last_at = Timestamp::EPOCH.plus(since_epoch);
        }
        writer.open_line = writer.find_open_line()?;
        Ok(writer)
    }

    /// Forwards a copy of all subsequent entries.
    pub(crate) fn forward_to(&mut self, forwarder: LogForwarder) {
        self.forwarder = Some(forwarder);
    }

    /// Writes the output of one read(2) from the container with one write(2).
    ///
    /// An unfinished line is buffered until its line feed arrives, it reaches 16 KiB, or
    /// [`Self::finish`] is called.
    ///
    /// # Errors
    ///
    /// Returns the file system's error. This call's output is then lost, and the next call tries
    /// writing again.
    pub fn write(&mut self, stream: Stream, bytes: &[u8], at: Timestamp) -> io::Result<()> {
        self.prefix.set_time(at);
        if let Some(stream) = self.open_line.take() {
            self.store_entry(stream, LogTag::Full, b"")?;
        }
        let result = self.add_lines(stream, bytes).and_then(|()| self.flush());
        self.buffer.clear();
        result
    }

    /// Writes the unfinished lines. Must be called when the container has exited.
    pub fn finish(&mut self, at: Timestamp) -> io::Result<()> {
        self.prefix.set_time(at);
        for stream in [Stream::Stdout, Stream::Stderr] {
            let rest = std::mem::take(&mut self.unfinished[stream as usize]);
            if !rest.is_empty() {
                self.add_entry(stream, LogTag::Partial, &rest)?;
            }
        }
        let result = self.flush();
        self.buffer.clear();
        result
    }

    /// Frees the memory that a burst of output needed. The next burst reallocates it.
    pub(crate) fn release_memory(&mut self) {
        self.buffer.shrink_to_fit();
        for line in &mut self.unfinished {
            line.shrink_to_fit();
        }
    }

    /// Returns the stream of the last entry, if its line has no line feed.
    fn find_open_line(&self) -> io::Result<Option<Stream>> {
        let Some(file) = self.file.as_ref().filter(|_| !self.torn) else {
            return Ok(None);
        };
        let longest = (TEXT_AT + MAX_LINE_BYTES + "\n\n".len()) as u64;
        let begin = self.size.saturating_sub(longest);
        let mut tail = vec![0; usize::try_from(self.size - begin).unwrap_or_default()];
        file.read_exact_at(&mut tail, begin)?;
        Ok(tail
            .strip_suffix(b"\n")
            .unwrap_or_default()
            .rsplit(|byte| *byte == b'\n')
            .next()
            .and_then(|entry| parse_entry(entry, &mut LastTime::default()))
            .filter(|entry| entry.tag == LogTag::Partial)
            .map(|entry| entry.stream))
    }

    fn add_lines(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()> {
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            self.add_text(stream, &bytes[start..end], LogTag::Full)?;
            start = end + 1;
        }
        match &bytes[start..] {
            [] => Ok(()),
            rest => self.add_text(stream, rest, LogTag::Partial),
        }
    }

    fn add_text(&mut self, stream: Stream, mut text: &[u8], tag: LogTag) -> io::Result<()> {
        let max_line_len = self.max_line_len();
        let waiting = self.unfinished[stream as usize].len();
        if waiting == 0 && tag == LogTag::Full && text.len() <= max_line_len {
            return self.add_entry(stream, tag, text);
        }
        // Taken out while entries are added, and put back afterwards to reuse its memory.
        let mut line = std::mem::take(&mut self.unfinished[stream as usize]);
        while line.len() + text.len() > max_line_len {
            let (now, later) = text.split_at(max_line_len - line.len());
            line.extend_from_slice(now);
            self.add_entry(stream, LogTag::Partial, &line)?;
            line.clear();
            text = later;
        }
        line.extend_from_slice(text);
        if tag == LogTag::Full {
            self.add_entry(stream, LogTag::Full, &line)?;
            line.clear();
        }
        self.unfinished[stream as usize] = line;
        Ok(())
    }

    fn max_line_len(&self) -> usize {
        let room = usize::try_from(self.max_size).unwrap_or(usize::MAX) - TEXT_AT - 1;
        room.min(MAX_LINE_BYTES)
    }

    fn add_entry(&mut self, stream: Stream, tag: LogTag, text: &[u8]) -> io::Result<()> {
        if let Some(forwarder) = &mut self.forwarder {
            let at = self.prefix.at.unwrap_or_default();
            forwarder.send(&Line {
                at,
                stream,
                tag,
                text,
            });
        }
        self.store_entry(stream, tag, text)
    }

    fn store_entry(&mut self, stream: Stream, tag: LogTag, text: &[u8]) -> io::Result<()> {
        let length = TEXT_AT + text.len() + 1;
        let torn = usize::from(self.torn);
        if self.size + (self.buffer.len() + length + torn) as u64 > self.max_size {
            self.flush()?;
            self.rotate()?;
        } else if self.buffer.len() + length > MAX_BUFFER_BYTES {
            self.flush()?;
        }
        self.last_at = self.prefix.at.unwrap_or(self.last_at);
        self.buffer.extend_from_slice(self.prefix.text(stream, tag));
        self.buffer.extend_from_slice(text);
        self.buffer.push(b'\n');
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        if self.file.is_none() {
            self.reopen()?;
        }
        if self.torn {
            self.buffer.insert(0, b'\n');
            self.torn = false;
        }
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        let written = file.write_all(&self.buffer);
        self.size += self.buffer.len() as u64;
        self.buffer.clear();
        if written.is_err() {
            // The write may have been partial, so ask the file for its size.
            self.size = file.metadata().map_or(self.size, |metadata| metadata.len());
            self.torn = true;
        }
        written
    }

    fn rotate(&mut self) -> io::Result<()> {
        if self.size == 0 {
            return Ok(());
        }
        self.file = None;
        files::rotate(&self.path, self.max_files)?;
        self.reopen()
    }

    fn reopen(&mut self) -> io::Result<()> {
        let mut options = OpenOptions::new();
        let file = options
            .append(true)
            .read(true)
            .create(true)
            .mode(0o600)
            .open(&self.path)?;
        self.size = file.metadata()?.len();
        if let Some(origin) = Origin::of(&file) {
            self.number = Some(origin.number);
        } else if self.size == 0 {
            // Starting from the time keeps the numbers rising if a writer finds no current file.
            let next = self.number.map(|number| number.saturating_add(1));
            let number = next.unwrap_or_else(|| wall_time().as_nanos());
            let after = self.last_at;
            Origin { number, after }.label(&file);
            self.number = Some(number);
        }
        let mut last = [b'\n'];
        if let Some(before_end) = self.size.checked_sub(1) {
            file.read_exact_at(&mut last, before_end)?;
        }
        self.torn = last != *b"\n";
        self.file = Some(file);
        Ok(())
    }
}

impl Prefix {
    fn set_time(&mut self, at: Timestamp) {
        if self.at != Some(at) {
            self.at = Some(at);
            self.text.clear();
            self.text.extend_from_slice(format_time(at).as_bytes());
            self.text.extend_from_slice(b" stdout F ");
        }
    }

    fn text(&mut self, stream: Stream, tag: LogTag) -> &[u8] {
        let (name, rest) = self.text.split_at_mut(super::TAG_AT);
        name[super::TIME_LEN + 1..][..6].copy_from_slice(stream.as_str().as_bytes());
        rest[0] = match tag {
            LogTag::Full => b'F',
            LogTag::Partial => b'P',
        };
        &self.text
    }
}

#[cfg(test)]
mod tests;
