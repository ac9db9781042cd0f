//! A bounded log of lines, stored as several files in a directory, of which the oldest are deleted
//! first.
//!
//! ```text
//! push ─► pending ── flush ──► 001766278390.jsonl   the newest file, to which lines are appended
//!                              001766274790.jsonl
//!                              …                    deleted when there are too many
//! ```
//!
//! The log is not synced, and a power failure may corrupt its end, so readers skip lines that they
//! cannot parse. A write error loses the pending lines.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::ControlFlow;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::time::Duration;

use wharfie_model::time::Timestamp;

use super::if_exists;
use super::time_format::unix_seconds;

const EXTENSION: &str = "jsonl";

/// The bounds of a log. The last lines of a file may exceed `file_bytes`.
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    pub files: usize,
    pub file_bytes: u64,
    /// Maximum time span of one file, so that old lines can be deleted.
    pub file_duration: Duration,
}

#[derive(Debug)]
pub struct RollingLog {
    directory: PathBuf,
    limits: LogLimits,
    pending: Vec<u8>,
    current: Option<CurrentFile>,
}

#[derive(Debug)]
struct CurrentFile {
    file: File,
    /// Start time in Unix seconds, which is also the file's name.
    start: u64,
    len: u64,
}

impl RollingLog {
    /// Creates the log. Nothing is created on disk before the first flush.
    pub fn new(directory: PathBuf, limits: LogLimits) -> Self {
        Self {
            directory,
            limits,
            pending: Vec::new(),
            current: None,
        }
    }

    /// Adds a line, which must not contain a line break.
    pub fn push(&mut self, line: &[u8]) {
        self.pending.extend_from_slice(line);
        self.pending.push(b'\n');
    }

    /// Writes the pending lines.
    ///
    /// # Errors
    ///
    /// Fails on a disk error, for example if the disk is full. The lines are then lost.
    pub fn flush(&mut self, now: Timestamp) -> io::Result<()> {
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            return Ok(());
        }
        let mut current = match self.current.take() {
            Some(current) if self.has_room(current.start, current.len, now) => current,
            _ => self.open(now)?,
        };
        current.file.write_all(&pending)?;
        current.len += pending.len() as u64;
        self.current = Some(current);
        Ok(())
    }

    /// Passes all lines written since `since` to `handle`, oldest first. Some earlier lines are
    /// included too.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub fn read(&self, since: Timestamp, mut handle: impl FnMut(&str)) -> io::Result<()> {
        let files = self.files();
        for (index, start) in files.iter().enumerate() {
            let end = files.get(index + 1);
            if end.is_some_and(|end| *end <= unix_seconds(since)) {
                continue;
            }
            let bytes = match fs::read(self.path(*start)) {
                // Another thread has deleted the file in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read?,
            };
            let lines = bytes.split(|byte| *byte == b'\n');
            lines
                .filter_map(|line| std::str::from_utf8(line).ok())
                .filter(|line| !line.is_empty())
                .for_each(&mut handle);
        }
        Ok(())
    }

    /// Passes the lines to `handle`, newest first, until it breaks.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub fn read_backward(
        &self,
        mut handle: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        for start in self.files().into_iter().rev() {
            // Another thread may have deleted the file in the meantime.
            let bytes = if_exists::found(fs::read(self.path(start)))?.unwrap_or_default();
            let lines = bytes.rsplit(|byte| *byte == b'\n');
            let mut lines = lines.filter(|line| !line.is_empty());
            if lines.try_for_each(&mut handle).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the time at which the oldest file was started, in Unix seconds. It changes when old lines are deleted.
    pub fn start(&self) -> Option<u64> {
        self.files().first().copied()
    }

    fn has_room(&self, start: u64, len: u64, now: Timestamp) -> bool {
        let age = unix_seconds(now).saturating_sub(start);
        len < self.limits.file_bytes && age < self.limits.file_duration.as_secs()
    }

    /// Opens the newest file if it has room, otherwise a new file, and deletes excess files.
    fn open(&self, now: Timestamp) -> io::Result<CurrentFile> {
        let mut files = self.files();
        let newest = files.last().copied();
        let newest_len = |start| fs::metadata(self.path(start)).map_or(0, |file| file.len());
        let start = match newest {
            Some(newest) if self.has_room(newest, newest_len(newest), now) => newest,
            // The clock may have been set back.
            Some(newest) => unix_seconds(now).max(newest + 1),
            None => unix_seconds(now),
        };
        if newest != Some(start) {
            files.push(start);
        }
        let surplus = files.len().saturating_sub(self.limits.files);
        for old in files.iter().take(surplus) {
            fs::remove_file(self.path(*old))?;
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let mut file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(self.path(start))?;
        let len = end_last_line(&mut file)?;
        Ok(CurrentFile { file, start, len })
    }

    fn path(&self, start: u64) -> PathBuf {
        self.directory.join(format!("{start:012}.{EXTENSION}"))
    }

    /// Returns the start times of all files, oldest first.
    fn files(&self) -> Vec<u64> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten();
        let start = |entry: io::Result<fs::DirEntry>| {
            let path = entry.ok()?.path();
            let is_own = path.extension()? == EXTENSION;
            let start = path.file_stem()?.to_str()?.parse().ok();
            start.filter(|_| is_own)
        };
        let mut files: Vec<u64> = entries.filter_map(start).collect();
        files.sort_unstable();
        files
    }
}

/// Terminates a line that a crash has truncated, so that the next line is intact. Returns the
/// length of the file.
fn end_last_line(file: &mut File) -> io::Result<u64> {
    let len = file.seek(SeekFrom::End(0))?;
    if len == 0 {
        return Ok(0);
    }
    file.seek(SeekFrom::End(-1))?;
    let mut last = [0];
    file.read_exact(&mut last)?;
    if last == *b"\n" {
        return Ok(len);
    }
    file.write_all(b"\n")?;
    Ok(len + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: LogLimits = LogLimits {
        files: 3,
        file_bytes: 20,
        file_duration: Duration::from_secs(100),
    };

    fn seconds(seconds: u64) -> Timestamp {
        Timestamp::EPOCH.plus(Duration::from_secs(seconds))
    }

    fn write(log: &mut RollingLog, line: &str, at: u64) {
        log.push(line.as_bytes());
        log.flush(seconds(at)).unwrap();
    }

    #[track_caller]
    fn check(log: &RollingLog, since: u64, expected: &str) {
        let mut lines = Vec::new();
        log.read(seconds(since), |line| lines.push(line.to_owned()))
            .unwrap();
        assert_eq!(lines.join(" "), expected);
    }

    #[test]
    fn oldest_files_are_deleted_when_there_are_too_many() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = RollingLog::new(directory.path().join("log"), LIMITS);
        check(&log, 0, "");
        write(&mut log, "a", 1000);
        write(&mut log, "b", 1099);
        // The first file is 100 seconds old.
        write(&mut log, "c", 1100);
        check(&log, 0, "a b c");
        check(&log, 1100, "c");
        // The second one is full.
        write(&mut log, "a-rather-long-line", 1101);
        write(&mut log, "d", 1102);
        check(&log, 0, "a b c a-rather-long-line d");
        write(&mut log, "e", 1300);
        check(&log, 0, "c a-rather-long-line d e");
        // The clock was set back.
        write(&mut log, "f", 5);
        check(&log, 0, "c a-rather-long-line d e f");
    }

    #[test]
    fn another_process_continues_after_a_damaged_line() {
        let directory = tempfile::tempdir().unwrap();
        write(
            &mut RollingLog::new(directory.path().into(), LIMITS),
            "a",
            1000,
        );
        let path = directory.path().join("000000001000.jsonl");
        fs::write(&path, "a\nhalf").unwrap();
        fs::write(directory.path().join("other"), "x").unwrap();
        let mut log = RollingLog::new(directory.path().into(), LIMITS);
        write(&mut log, "b", 1001);
        check(&log, 0, "a half b");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
