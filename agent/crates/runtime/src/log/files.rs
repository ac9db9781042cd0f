//! The files of a log, and their rotation: `log` → `log.1` → `log.2` → …

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use wharfie_model::time::Timestamp;

/// Upper limit for `max_files`, because readers open all of a log's files at the same time.
pub(super) const MAX_FILES: u32 = 256;

/// A reader that has this many files or bytes open takes no more. Its files use disk space even
/// after a rotation has deleted them.
const MAX_HELD_FILES: usize = 64;
const MAX_HELD_BYTES: u64 = 256 << 20;

/// The names for [`Origin`]. Before Linux 6.6, tmpfs supports only the second.
const ORIGIN_ATTRIBUTES: [&str; 2] = ["user.wharfie.log", "trusted.wharfie.log"];

/// A file's place in its log, which tells a reader whether it has missed a file. It is an extended
/// attribute, so that the content stays in the CRI format.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    /// One more than the number of the previous file.
    pub(super) number: u64,
    /// The time of the last entry before this file, or the epoch if there is none.
    pub(super) after: Timestamp,
}

impl Origin {
    /// Returns `None` on a file system without extended attributes.
    pub(super) fn of(file: &File) -> Option<Self> {
        ORIGIN_ATTRIBUTES.into_iter().find_map(|name| {
            let mut value = [0_u8; 64];
            let length = fgetxattr(file, name, &mut value[..]).ok()?;
            let text = std::str::from_utf8(value.get(..length)?).ok()?;
            let (number, after) = text.split_once(' ')?;
            Some(Self {
                number: number.parse().ok()?,
                after: Timestamp::from_nanos(after.parse().ok()?),
            })
        })
    }

    /// Labels a file if the file system allows it. The log must be written in any case.
    pub(super) fn label(self, file: &File) {
        let value = format!("{} {}", self.number, self.after.as_nanos());
        for name in ORIGIN_ATTRIBUTES {
            if fsetxattr(file, name, value.as_bytes(), XattrFlags::empty()).is_ok() {
                return;
            }
        }
    }
}

/// Returns the name of a log file after `age` rotations.
pub(super) fn name(path: &Path, age: u32) -> PathBuf {
    if age == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{age}"));
    PathBuf::from(name)
}

/// Renames each file to the next name, and deletes the oldest if `keep` files exist already.
pub(super) fn rotate(path: &Path, keep: u32) -> io::Result<()> {
    if keep <= 1 {
        return ignore_missing(fs::remove_file(path));
    }
    for age in (0..keep - 1).rev() {
        ignore_missing(fs::rename(name(path, age), name(path, age + 1)))?;
    }
    Ok(())
}

/// An open log file. Its inode number is not reused while it is open.
#[derive(Debug)]
pub(super) struct OpenFile {
    pub(super) file: File,
    pub(super) inode: u64,
    pub(super) origin: Option<Origin>,
}

/// Opens the files that follow those that a reader holds, oldest first. Returns none while the
/// reader holds too much.
pub(super) fn open_newer(path: &Path, held: &[Arc<OpenFile>]) -> io::Result<Vec<Arc<OpenFile>>> {
    let Some(last) = held.last() else {
        return Ok(open_all(path)?.into_iter().map(Arc::new).collect());
    };
    if fs::metadata(path).is_ok_and(|current| current.ino() == last.inode) {
        return Ok(Vec::new());
    }
    let mut bytes = 0;
    for waiting in held.iter().skip(1) {
        bytes += waiting.file.metadata()?.len();
    }
    if held.len() >= MAX_HELD_FILES || bytes >= MAX_HELD_BYTES {
        return Ok(Vec::new());
    }
    let all = open_all(path)?;
    // If the last file has been deleted, all existing files are newer.
    let known = all.iter().position(|file| file.inode == last.inode);
    let newer = all.into_iter().skip(known.map_or(0, |at| at + 1));
    Ok(newer.map(Arc::new).collect())
}

/// Opens all of a log's files that are not empty, and returns them oldest first.
///
/// A writer may be rotating files concurrently. Opening the newest file first means that a file may
/// be found twice (and is deduplicated), but none is missed. A name is briefly missing while its
/// file is renamed, so a single gap does not mark the end.
pub(super) fn open_all(path: &Path) -> io::Result<Vec<OpenFile>> {
    let mut files: Vec<OpenFile> = Vec::new();
    let mut missing = 0;
    for age in 0..=MAX_FILES {
        let file = match File::open(name(path, age)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound && missing < 2 => {
                missing += 1;
                continue;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            Err(error) => return Err(error),
        };
        missing = 0;
        let metadata = file.metadata()?;
        let inode = metadata.ino();
        // An empty file may not have its origin yet.
        if metadata.len() > 0 && !files.iter().any(|known| known.inode == inode) {
            let origin = Origin::of(&file);
            files.push(OpenFile {
                file,
                inode,
                origin,
            });
        }
    }
    files.reverse();
    // After several rotations during the search, the names no longer tell the order.
    if files.iter().all(|file| file.origin.is_some()) {
        files.sort_by_key(|file| file.origin.map(|origin| origin.number));
    }
    Ok(files)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
