//! Reads a container's log. Selects entries by count and time, and can follow the log as it grows.
//!
//! ```text
//! log.2 ─► log.1 ─► log ─► (end: wait for new entries, or for the container to exit)
//! ```
//!
//! All files stay open while they are read, so a rotation does not remove unread entries. At the
//! end of the newest file, the reader lists the files again. If a newer file exists, the current
//! file is complete, and the reader reads it to the end once more before opening the next.
//!
//! A follower also opens new files while it is behind, up to a limit. If a file is deleted before
//! the reader could open it, the next entries say so: see [`LogEntries::follows_gap`].
//!
//! ```text
//! file ─ 64 KiB ─► chunk: │entry│entry│entry│ent…      the next read begins at the incomplete entry
//!                          └─ [`LogEntries`] ─┘
//! ```
//!
//! Entries stay in the read buffer, so nothing is copied or allocated per line. An entry without
//! its line feed is never returned. Either the shim is still writing it, or the write failed and
//! the shim terminates it before its next entry.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tokio::io::unix::AsyncFd;
use tokio_util::sync::CancellationToken;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks::blocking;

use super::files::{self, OpenFile};
use super::{LastTime, LogEntry, LogTag, Stream, TAG_AT, TEXT_AT, TIME_LEN, parse_entry};

/// Bytes per read, several times the longest entry. For a larger buffer, the allocator would map
/// fresh memory for each client.
const CHUNK_BYTES: usize = 64 * 1024;

/// Polling interval for a file that cannot be watched (inotify allows 128 instances per user).
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Selects entries from a log. The default selects all existing entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Return only this many lines from the end.
    pub tail: Option<u64>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub follow: Follow,
    /// Entries from this time on count as a gap even if they were deleted before the log was opened.
    pub expected_since: Option<Timestamp>,
}

/// Whether the reader waits for new entries after the last one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Follow {
    #[default]
    No,
    /// Follow until the container has exited. See [`LogEnd`].
    Yes,
}

/// Signals the followers of a log that no more entries will be written.
#[derive(Clone, Debug, Default)]
pub struct LogEnd(CancellationToken);

impl LogEnd {
    pub fn new() -> Self {
        Self::default()
    }

    /// Lets followers read the remaining entries and stop.
    pub fn close(&self) {
        self.0.cancel();
    }
}

/// Entries that were read together.
#[derive(Clone, Debug)]
pub struct LogEntries<'a> {
    chunk: &'a [u8],
    places: std::slice::Iter<'a, EntryPlace>,
    follows_gap: bool,
}

/// An entry's position in a chunk, excluding its line feed.
#[derive(Clone, Copy, Debug)]
struct EntryPlace {
    start: usize,
    end: usize,
    at: Timestamp,
    stream: Stream,
    tag: LogTag,
}

impl LogEntries<'_> {
    /// Returns whether a rotation has deleted unread entries before these.
    pub fn follows_gap(&self) -> bool {
        self.follows_gap
    }

    /// Returns the length of the remaining entries in the file, including their timestamps and line
    /// feeds.
    pub fn byte_len(&self) -> usize {
        let places = self.places.as_slice().iter();
        places.map(|place| place.end - place.start + 1).sum()
    }
}

impl<'a> Iterator for LogEntries<'a> {
    type Item = LogEntry<'a>;

    fn next(&mut self) -> Option<LogEntry<'a>> {
        let place = self.places.next()?;
        let (head, text) = self.chunk[place.start..place.end].split_at(TEXT_AT);
        Some(LogEntry {
            at: place.at,
            time: &head[..TIME_LEN],
            stream: place.stream,
            tag: place.tag,
            text,
        })
    }
}

/// Reads the entries of a log, oldest first.
#[derive(Debug)]
pub struct LogReader {
    path: PathBuf,
    query: LogQuery,
    end: LogEnd,
    /// The current file, and the newer ones after it.
    files: VecDeque<Arc<OpenFile>>,
    /// The offset of the next read in the current file, where an entry begins.
    offset: u64,
    /// The bytes of the last read.
    chunk: Vec<u8>,
    /// The selected entries in `chunk`.
    selected: Vec<EntryPlace>,
    time: LastTime,
    /// For standard output and standard error, whether the current line began before `since` and is
    /// being skipped. A line is returned either completely or not at all.
    skipping_line: [bool; 2],
    changes: DirectoryWatch,
    finished: bool,
    /// Whether entries were lost since the last ones that were returned.
    has_gap: bool,
}

impl LogReader {
    /// Opens the log whose current file is `path`. A missing log is empty.
    ///
    /// # Errors
    ///
    /// Returns the error of a file that exists but cannot be read.
    pub async fn open(path: &Path, mut query: LogQuery, end: LogEnd) -> io::Result<Self> {
        let opened_at = wall_time();
        // The watch starts before the files are listed, so that no change is missed.
        let changes = match query.follow {
            Follow::Yes => DirectoryWatch::of_directory(path),
            Follow::No => DirectoryWatch::Unwatched,
        };
        let (tail, since) = (query.tail, query.since);
        let owned = path.to_owned();
        let (files, offset): (VecDeque<Arc<OpenFile>>, u64) = blocking::<_, io::Error>(move || {
            let files = files::open_all(&owned)?;
            let (index, offset) = match tail {
                Some(lines) => start_of_tail(&files, lines)?,
                None => (0, 0),
            };
            let (index, offset) = match since {
                Some(since) => first_file_since(&files, since)?.max((index, offset)),
                None => (index, offset),
            };
            Ok((
                files.into_iter().skip(index).map(Arc::new).collect(),
                offset,
            ))
        })
        .await?;
        if files.is_empty() {
            query.expected_since.get_or_insert(opened_at);
        }
        Ok(Self {
            path: path.to_owned(),
            query,
            end,
            files,
            offset,
            chunk: Vec::new(),
            selected: Vec::new(),
            time: LastTime::default(),
            skipping_line: [false; 2],
            changes,
            finished: false,
            has_gap: false,
        })
    }

    /// Returns the next entries (at least one), or `None` at the end.
    ///
    /// Cancel-safe: the next call rereads whatever a dropped future had read.
    pub async fn next(&mut self) -> io::Result<Option<LogEntries<'_>>> {
        self.selected.clear();
        while self.selected.is_empty() && !self.finished {
            // Check before reading, so that all entries written before `close` are read.
            let ended = self.end.0.is_cancelled();
            if let Some(first) = self.files.front()
                && let Some(expected) = self.query.expected_since.take()
            {
                self.has_gap |= first.origin.is_some_and(|origin| origin.after >= expected);
            }
            self.read_chunk().await?;
            match memchr::memrchr(b'\n', &self.chunk) {
                Some(last) => {
                    self.offset += last as u64 + 1;
                    self.select_entries(last);
                }
                // No entry is this long, so the file is corrupt.
                None if self.chunk.len() == CHUNK_BYTES => self.offset += CHUNK_BYTES as u64,
                None => self.at_end_of_file(ended).await?,
            }
        }
        Ok((!self.selected.is_empty()).then_some(LogEntries {
            chunk: &self.chunk,
            places: self.selected.iter(),
            follows_gap: std::mem::take(&mut self.has_gap),
        }))
    }

    /// Opens a followed log's new files before a rotation deletes them. Call this while waiting for
    /// a slow client. Returns only if it fails. Cancel-safe.
    pub async fn keep_up(&mut self) -> io::Error {
        if self.query.follow == Follow::No {
            return std::future::pending().await;
        }
        loop {
            if let Err(error) = self.changes.wait().await {
                return error;
            }
            match self.newer_files().await {
                Ok(newer) => self.files.extend(newer),
                Err(error) => return error,
            }
        }
    }

    async fn read_chunk(&mut self) -> io::Result<()> {
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.resize(CHUNK_BYTES, 0);
        let held: Vec<_> = self.files.iter().cloned().collect();
        let followed = (self.query.follow == Follow::Yes).then(|| self.path.clone());
        let offset = self.offset;
        let (chunk, newer) = blocking::<_, io::Error>(move || {
            let Some(current) = held.first() else {
                return Ok((Vec::new(), Vec::new()));
            };
            // Before the read, because only a read after a newer file exists finds the real end.
            let newer = match followed {
                Some(path) => files::open_newer(&path, &held)?,
                None => Vec::new(),
            };
            let length = current.file.read_at(&mut chunk, offset)?;
            chunk.truncate(length);
            Ok((chunk, newer))
        })
        .await?;
        self.chunk = chunk;
        self.files.extend(newer);
        Ok(())
    }

    /// Continues at the end of the current file: opens the next file, waits for new entries, or finishes.
    async fn at_end_of_file(&mut self, ended: bool) -> io::Result<()> {
        if self.files.len() > 1 {
            let previous = self.files.pop_front().and_then(|file| file.origin);
            let next = self.files.front().and_then(|file| file.origin);
            if let (Some(previous), Some(next)) = (previous, next) {
                self.has_gap |= next.number > previous.number.saturating_add(1)
                    && next.after > Timestamp::EPOCH
                    && self.query.since.is_none_or(|since| next.after >= since);
            }
            self.offset = 0;
            return Ok(());
        }
        let newer = self.newer_files().await?;
        if !newer.is_empty() {
            self.files.extend(newer);
        } else if self.query.follow == Follow::No || ended {
            self.finished = true;
        } else {
            // Free the buffers, since most followers are idle most of the time.
            (self.chunk, self.selected) = (Vec::new(), Vec::new());
            tokio::select! {
                changed = self.changes.wait() => changed?,
                () = self.end.0.cancelled() => {}
            }
        }
        Ok(())
    }

    async fn newer_files(&self) -> io::Result<Vec<Arc<OpenFile>>> {
        let path = self.path.clone();
        let held: Vec<_> = self.files.iter().cloned().collect();
        blocking(move || files::open_newer(&path, &held)).await
    }

    /// Selects entries from the chunk, up to the line feed at `last`.
    fn select_entries(&mut self, last: usize) {
        let mut start = 0;
        while start <= last && !self.finished {
            let length = memchr::memchr(b'\n', &self.chunk[start..=last]);
            let end = length.map_or(last, |length| start + length);
            self.select(start..end);
            start = end + 1;
        }
    }

    /// Selects the entry at this position, unless it is invalid or outside the query's time range.
    fn select(&mut self, place: Range<usize>) {
        let Some(entry) = parse_entry(&self.chunk[place.clone()], &mut self.time) else {
            return;
        };
        if self.query.until.is_some_and(|until| entry.at > until) {
            self.finished = true;
            return;
        }
        let skipping_line = &mut self.skipping_line[entry.stream as usize];
        let is_old = *skipping_line || self.query.since.is_some_and(|since| entry.at < since);
        *skipping_line = is_old && entry.tag == LogTag::Partial;
        if !is_old {
            self.selected.push(EntryPlace {
                start: place.start,
                end: place.end,
                at: entry.at,
                stream: entry.stream,
                tag: entry.tag,
            });
        }
    }
}

/// Finds the file and offset where the last `lines` lines start. Reads backward, and no more than
/// needed.
///
/// The entries of a long line count as one line, as do the entries of an incomplete last line.
fn start_of_tail(files: &[OpenFile], lines: u64) -> io::Result<(usize, u64)> {
    let mut remaining = lines;
    let mut start = (files.len(), 0);
    let mut at_end = true;
    for (index, file) in files.iter().enumerate().rev() {
        let length = end_of_entries(file)?;
        if at_end {
            start = (index, length);
        }
        let mut end = length;
        while end > 0 {
            let begin = end.saturating_sub(CHUNK_BYTES as u64);
            // Reads beyond `end`, because the tag of the entry that begins there is needed.
            let block = read_range(file, begin, length.min(end + TEXT_AT as u64))?;
            for entry in starts_in(&block, begin, end).filter(|entry| *entry < length) {
                // Fits: `entry - begin` is at most the length of a block.
                let tag = block.get((entry - begin) as usize + TAG_AT);
                if at_end || tag == Some(&b'F') {
                    if remaining == 0 {
                        return Ok(start);
                    }
                    remaining -= 1;
                }
                at_end = false;
                start = (index, entry);
            }
            end = begin;
        }
    }
    Ok(start)
}

/// Returns the offset after the last complete entry.
fn end_of_entries(file: &OpenFile) -> io::Result<u64> {
    let length = file.file.metadata()?.len();
    let begin = length.saturating_sub(CHUNK_BYTES as u64);
    let last = memchr::memrchr(b'\n', &read_range(file, begin, length)?);
    Ok(last.map_or(begin, |last| begin + last as u64 + 1))
}

/// Returns the offsets of the entries that begin after a line feed between `begin` and `end`, in
/// reverse order. The start of the file is included.
fn starts_in(block: &[u8], begin: u64, end: u64) -> impl Iterator<Item = u64> {
    let within = block.len().min((end - begin) as usize);
    memchr::memrchr_iter(b'\n', &block[..within])
        .map(move |at| begin + at as u64 + 1)
        .chain((begin == 0).then_some(0))
}

fn read_range(file: &OpenFile, begin: u64, end: u64) -> io::Result<Vec<u8>> {
    let mut block = vec![0; (end - begin) as usize];
    file.file.read_exact_at(&mut block, begin)?;
    Ok(block)
}

/// Finds the first file that can contain entries from `since` or later.
fn first_file_since(files: &[OpenFile], since: Timestamp) -> io::Result<(usize, u64)> {
    // File timestamps come from a coarser clock than entry timestamps, hence the one-second
    // tolerance.
    let since = SystemTime::UNIX_EPOCH + Duration::from_nanos(since.as_nanos());
    for (index, file) in files.iter().enumerate() {
        if file.file.metadata()?.modified()? + Duration::from_secs(1) >= since {
            return Ok((index, 0));
        }
    }
    Ok((files.len().saturating_sub(1), 0))
}

/// Notifies a follower that the log has changed.
#[derive(Debug)]
enum DirectoryWatch {
    /// An inotify instance that watches the log's directory.
    Watched(AsyncFd<OwnedFd>),
    /// inotify is not available: the follower polls.
    Unwatched,
}

impl DirectoryWatch {
    fn of_directory(log: &Path) -> Self {
        let Some(directory) = log.parent() else {
            return Self::Unwatched;
        };
        let watch = || -> io::Result<AsyncFd<OwnedFd>> {
            let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
            let flags =
                AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO;
            inotify.add_watch(directory, flags)?;
            let inotify = OwnedFd::from(inotify);
            // SAFETY: an `OwnedFd` names the same open descriptor for as long as it lives.
            #[expect(unsafe_code, reason = "tokio has no safe way for other descriptors")]
            unsafe { AsyncFd::register(inotify) }.map_err(io::Error::other)
        };
        watch().map_or(Self::Unwatched, Self::Watched)
    }

    async fn wait(&self) -> io::Result<()> {
        let Self::Watched(inotify) = self else {
            tokio::time::sleep(POLL_INTERVAL).await;
            return Ok(());
        };
        let mut ready = inotify.readable().await?;
        // The events are only drained from the queue, since any of them means that the log has
        // changed.
        let mut events = [0; 4096];
        while nix::unistd::read(ready.get_inner(), &mut events).is_ok_and(|length| length > 0) {}
        ready.clear_ready();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
