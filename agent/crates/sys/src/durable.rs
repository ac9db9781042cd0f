//! Replaces small files atomically, so that after a power failure a file has either the old or the
//! new content. [`rename_tree`] publishes a small directory in the same way.
//!
//! Records whose loss would cost data have a copy:
//!
//! ```text
//! NAME        the record
//! NAME.copy   its copy, from which [`restore`] replaces a missing or damaged record
//! ```

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::if_exists;

/// Replaces a file that only its owner can read. When this returns, the content and the name are on
/// disk.
///
/// # Errors
///
/// Returns the first error. The old file is then still in place.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, Durability::Synced, |file| file.write_all(bytes))
}

/// What a replaced file contains after a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Durability {
    /// The new content. The call returns once the content and the name are on disk.
    Synced,
    /// The new content, the old content, or nothing. Other processes always see either the old or
    /// the new content.
    Atomic,
}

/// Replaces a file that only its owner can read with the output of `write`. Each file must have
/// only one writer at a time.
///
/// # Errors
///
/// Returns the first error. The old file is then still in place.
pub fn replace_with(
    path: &Path,
    durability: Durability,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let new = with_suffix(path, ".new");
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)?;
    let mut written = write(&mut file);
    if durability == Durability::Synced {
        written = written.and_then(|()| file.sync_all());
    }
    if let Err(error) = written.and_then(|()| fs::rename(&new, path)) {
        // On a full disk, every block matters.
        let _ = fs::remove_file(&new);
        return Err(error);
    }
    if durability == Durability::Synced {
        let directory = match path.parent() {
            Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
            Some(parent) => parent,
            None => Path::new("/"),
        };
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

/// Makes this process the only writer of a file that others may also replace, until the result is
/// dropped.
///
/// # Errors
///
/// Returns [`io::ErrorKind::ResourceBusy`] if another process is replacing the file, or the error
/// from creating its replacement.
pub fn lock_replacement(path: &Path) -> io::Result<File> {
    let new = with_suffix(path, ".new");
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&new)?;
    // Some network file systems have no locks.
    let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    let own = file.metadata()?.ino();
    // The other writer may have renamed the file since it was opened.
    if is_locked || !fs::metadata(&new).is_ok_and(|current| current.ino() == own) {
        let reason = "another process is writing to this file";
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, reason));
    }
    Ok(file)
}

/// Renames a small directory tree, so that after a power failure the new name is either missing or
/// has all the files with their contents.
///
/// # Errors
///
/// Returns the first error. The tree then still has its old name.
pub fn rename_tree(from: &Path, to: &Path) -> io::Result<()> {
    let mut pending = vec![from.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(entry.path());
            } else if kind.is_file() {
                File::open(entry.path())?.sync_all()?;
            }
        }
        File::open(directory)?.sync_all()?;
    }
    fs::rename(from, to)
}

/// Minimum size at which [`start_writeback`] is worth its system call.
pub const WRITEBACK_BYTES: u64 = 1 << 20;

/// Starts writing a file's new data to disk in the background, so that a later sync has less to
/// wait for. This guarantees nothing, and the later sync reports any errors (sync_file_range(2)).
#[allow(unsafe_code)]
pub fn start_writeback(file: &File) {
    #[cfg(target_os = "linux")]
    // SAFETY: takes an open descriptor and numbers.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE)
    };
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// Concurrent fsync(2) calls share their journal commits and cache flushes.
const SYNC_THREADS: usize = 16;

/// Writes files and directory trees to disk. Unlike syncfs(2), this neither writes nor waits for the
/// data of other programs. Paths that no longer exist are skipped.
///
/// # Errors
///
/// Returns the first error.
pub fn sync_trees(roots: &[PathBuf]) -> io::Result<()> {
    let mut paths = Vec::new();
    let mut pending = roots.to_vec();
    while let Some(path) = pending.pop() {
        let kind = match if_exists::found(fs::symlink_metadata(&path)) {
            // Only the whole file system covers a path that is longer than PATH_MAX.
            #[cfg(target_os = "linux")]
            Err(error) if error.kind() == io::ErrorKind::InvalidFilename => {
                return Ok(nix::unistd::syncfs(File::open(
                    path.parent().unwrap_or(&path),
                )?)?);
            }
            found => found?.map(|metadata| metadata.file_type()),
        };
        match kind {
            Some(kind) if kind.is_dir() => {
                pending.extend(if_exists::entries(&path)?.iter().map(fs::DirEntry::path))
            }
            Some(kind) if kind.is_file() => {}
            Some(_) | None => continue,
        }
        paths.push(path);
    }
    // With all blocks allocated beforehand, the first commit covers nearly every file.
    for_each_file(&paths, |file| {
        start_writeback(file);
        Ok(())
    })?;
    for_each_file(&paths, File::sync_all)
}

fn for_each_file(paths: &[PathBuf], act: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let work = |share: &[PathBuf]| {
        share.iter().try_for_each(|path| {
            if_exists::found(File::open(path))?
                .as_ref()
                .map_or(Ok(()), act)
        })
    };
    std::thread::scope(|scope| {
        let shares = paths.chunks(paths.len().div_ceil(SYNC_THREADS).max(1));
        let threads = Vec::from_iter(
            shares
                .map(|share| std::thread::Builder::new().spawn_scoped(scope, move || work(share))),
        );
        threads.into_iter().try_for_each(|it| {
            it?.join()
                .map_err(|_| io::Error::other("a thread has panicked"))?
        })
    })
}

/// The reason why a record cannot be read.
#[derive(Debug)]
pub enum ReadError {
    Io(io::Error),
    Damaged(serde_json::Error),
}

/// Reads a record. Returns `None` if the file does not exist.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, ReadError> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(ReadError::Damaged),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ReadError::Io(error)),
    }
}

/// Replaces a record and its copy, and returns once the record is on disk.
pub fn write(path: &Path, record: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(record)?;
    // A power failure may corrupt the copy, but never both the copy and the record.
    replace_with(&copy_of(path), Durability::Atomic, |file| {
        file.write_all(&bytes)
    })?;
    replace(path, &bytes)
}

/// Replaces a record on a full disk, using the space of its copy. The next [`write()`] recreates the
/// copy.
pub fn write_without_copy(path: &Path, record: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(record)?;
    match fs::remove_file(copy_of(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => replace(path, &bytes),
    }
}

/// Reads a record. If it is missing or damaged, it is restored from its copy.
pub fn restore<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let read_or_warn = |path: &Path| match read::<T>(path) {
        Ok(record) => record,
        Err(ReadError::Damaged(_)) => None,
        Err(ReadError::Io(error)) => {
            tracing::warn!(path = %path.display(), %error, "cannot read a record");
            None
        }
    };
    if let Some(record) = read_or_warn(path) {
        return Some(record);
    }
    let copy = copy_of(path);
    let record = read_or_warn(&copy)?;
    let path_shown = path.display();
    tracing::warn!(path = %path_shown, "a record is missing or damaged; restoring it from its copy");
    let replaced = fs::read(&copy).and_then(|bytes| replace(path, &bytes));
    if let Err(error) = replaced {
        // The next read tries again.
        tracing::warn!(path = %path_shown, %error, "cannot restore a record from its copy");
    }
    Some(record)
}

fn copy_of(path: &Path) -> PathBuf {
    with_suffix(path, ".copy")
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_a_truncated_empty_or_missing_record_from_its_copy() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record.json");
        assert_eq!(restore::<Vec<u32>>(&path), None);
        write(&path, &[1, 2, 3]).unwrap();
        let whole = fs::read(&path).unwrap();
        for damage in [Some(&whole[..4]), Some(&[][..]), None] {
            match damage {
                Some(left) => fs::write(&path, left).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            assert_eq!(restore(&path), Some(vec![1, 2, 3]), "{damage:?}");
            assert_eq!(read(&path).unwrap(), Some(vec![1, 2, 3]));
        }
    }

    #[test]
    fn a_damaged_copy_is_not_used() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record.json");
        write(&path, &[1]).unwrap();
        fs::write(&path, "[").unwrap();
        fs::write(copy_of(&path), "").unwrap();
        assert_eq!(restore::<Vec<u32>>(&path), None);
        assert!(matches!(
            read::<Vec<u32>>(&path),
            Err(ReadError::Damaged(_))
        ));
    }
}
