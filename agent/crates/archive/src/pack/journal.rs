//! Checks that a directory did not change while it was packed, although programs could write to it.
//!
//! ```text
//! each entry is recorded as it is packed ─► at the end, all entries are compared with the directory
//! ```
//!
//! Only appending to a file can be allowed: the archive then has a shorter log, as after a power cut. Any other change may have
//! mixed files from before and after it.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crc32fast::Hasher;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{FileStat, SFlag, fstat};

use super::super::path::file_type;
use super::super::{Root, sparse};
use super::{children, reopen};

/// Margin for coarse file timestamps. A write this soon after another may leave the timestamp
/// unchanged.
const CLOCK_MARGIN_SECONDS: i64 = 2;

/// Whether a file may grow after it has been packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appends {
    /// The archive may have only the beginning of a log.
    Allowed,
    /// The archive must show one point in time.
    Refused,
}

/// The packed entries.
pub struct Journal {
    appends: Appends,
    /// The length of the root's name in the archive.
    prefix_len: usize,
    /// A file that was last changed before this time has not changed since it was packed.
    unchanged_before: i64,
    entries: Vec<Entry>,
}

struct Entry {
    path: PathBuf,
    inode: u64,
    size: u64,
    /// Checksum of a file's content, or of the names in a directory.
    checksum: Option<u32>,
    /// The change time in seconds and nanoseconds, if it stands in for the checksum.
    changed_at: Option<(i64, i64)>,
}

impl Journal {
    pub(super) fn new(root_name: &str, appends: Appends) -> io::Result<Self> {
        Ok(Self {
            appends,
            prefix_len: root_name.len(),
            unchanged_before: settled_before()?,
            entries: Vec::new(),
        })
    }

    /// Records an entry under its name in the archive.
    pub(super) fn note(&mut self, name: &[u8], stat: &FileStat, checksum: Option<u32>) {
        let below_root = name.get(self.prefix_len..).unwrap_or_default();
        self.entries.push(Entry {
            path: Path::new("/").join(OsStr::from_bytes(below_root)),
            inode: stat.st_ino,
            size: u64::try_from(stat.st_size).unwrap_or(0),
            checksum,
            changed_at: None,
        });
    }

    /// Records a file without a checksum. It counts as changed if its change time differs.
    pub(super) fn note_unread(&mut self, name: &[u8], stat: &FileStat) {
        self.note(name, stat, None);
        if let Some(entry) = self.entries.last_mut() {
            entry.changed_at = Some((stat.st_ctime, stat.st_ctime_nsec));
        }
    }

    /// # Errors
    ///
    /// Reports the first entry that has changed.
    pub fn verify(&self, root: &Root) -> io::Result<()> {
        for entry in &self.entries {
            let file = match root.open(&entry.path, OFlag::O_PATH | OFlag::O_NOFOLLOW) {
                Err(Errno::ENOENT | Errno::ENOTDIR) => return Err(changed(&entry.path)),
                file => file?,
            };
            if !self.is_unchanged(entry, &file)? {
                return Err(changed(&entry.path));
            }
        }
        Ok(())
    }

    fn is_unchanged(&self, entry: &Entry, file: &OwnedFd) -> io::Result<bool> {
        let stat = fstat(file)?;
        let is_resized = file_type(&stat) == SFlag::S_IFREG
            && u64::try_from(stat.st_size).is_ok_and(|size| match self.appends {
                Appends::Allowed => size < entry.size,
                Appends::Refused => size != entry.size,
            });
        let is_touched =
            (entry.changed_at).is_some_and(|at| at != (stat.st_ctime, stat.st_ctime_nsec));
        if stat.st_ino != entry.inode || is_resized || is_touched {
            return Ok(false);
        }
        let is_recent = stat.st_ctime >= self.unchanged_before;
        let Some(packed) = entry.checksum.filter(|_| is_recent) else {
            return Ok(true);
        };
        Ok(match file_type(&stat) {
            SFlag::S_IFDIR => names_checksum(&children(file)?) == packed,
            SFlag::S_IFREG => {
                let mut content = File::from(reopen(file, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?);
                let parts = sparse::data(&content, entry.size)?;
                copy_parts(&mut content, &parts, &mut io::sink())? == Some(packed)
            }
            _ => false,
        })
    }
}

/// Returns a Unix time in seconds. A file with an earlier change time gets another one when it is next written.
pub(crate) fn settled_before() -> io::Result<i64> {
    let now = SystemTime::UNIX_EPOCH.elapsed().map_err(io::Error::other)?;
    Ok(i64::try_from(now.as_secs()).map_err(io::Error::other)? - CLOCK_MARGIN_SECONDS)
}

pub(super) fn names_checksum(names: &[OsString]) -> u32 {
    let mut hasher = Hasher::new();
    for name in names {
        hasher.update(name.as_bytes());
        hasher.update(b"\0");
    }
    hasher.finalize()
}

/// Copies the parts of a file that are not holes. Returns their checksum, or `None` if the file has
/// shrunk.
pub(super) fn copy_parts(
    content: &mut File,
    parts: &[sparse::Part],
    output: &mut impl Write,
) -> io::Result<Option<u32>> {
    let mut output = ChecksumWriter {
        output,
        hasher: Hasher::new(),
    };
    for part in parts {
        output.hasher.update(&part.offset.to_le_bytes());
        content.seek(SeekFrom::Start(part.offset))?;
        if io::copy(&mut (&*content).take(part.length), &mut output)? < part.length {
            return Ok(None);
        }
    }
    Ok(Some(output.hasher.finalize()))
}

/// Returns the error for an entry that changed while it was being read.
pub(super) fn changed(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} changed while the volume was read, so the copy may be inconsistent: try again when nothing writes to the volume (containers with `x-wharfie.backup` keep running, unless you use `volume backup --pause`)",
        path.display()
    ))
}

struct ChecksumWriter<'a, W> {
    output: &'a mut W,
    hasher: Hasher,
}

impl<W: Write> Write for ChecksumWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.output.write(bytes)?;
        self.hasher.update(bytes.get(..written).unwrap_or_default());
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::super::pack_while_in_use;
    use super::*;

    /// A writer that runs a shell command when the archive's first bytes arrive. By then `a` is
    /// packed, `big` is partly packed, and `z` is not yet.
    struct Interfering<'a>(Option<(&'a Path, &'a str)>);

    impl Write for Interfering<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if let Some((directory, line)) = self.0.take() {
                let mut shell = Command::new("sh");
                shell.args(["-c", line]).current_dir(directory);
                assert!(shell.status()?.success());
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[track_caller]
    fn check(line: &str, expected: &str) {
        check_with(Appends::Allowed, line, expected);
    }

    #[track_caller]
    fn check_with(appends: Appends, line: &str, expected: &str) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        for (name, size) in [("a", 10), ("big", 1 << 20), ("z", 10)] {
            fs::write(path.join(name), vec![b'x'; size]).unwrap();
        }
        let root = Root::of_host(path).unwrap();
        let packed =
            pack_while_in_use(&root, ".", appends, Interfering(Some((path, line)))).map(drop);
        let error = packed.err().map(|error| error.to_string());
        let named = error
            .as_deref()
            .and_then(|error| error.split_once(" changed"));
        assert_eq!(named.map_or("", |(path, _)| path), expected, "{error:?}");
        assert_eq!(error.is_none(), expected.is_empty(), "{error:?}");
    }

    #[test]
    fn a_backup_fails_if_files_change_while_it_is_made() {
        check("rm z", "./z");
        check("rm a", "/");
        check("echo >new", "/");
        check("echo other >new && mv new a", "/a");
        check("echo y | dd of=a conv=notrunc 2>/dev/null", "/a");
        check("echo y | dd of=a conv=notrunc 2>/dev/null; echo >>a", "/a");
        check(": >a", "/a");
        check(": >big", "./big");
    }

    #[test]
    fn a_backup_of_one_point_in_time_fails_if_a_log_grows() {
        check_with(Appends::Refused, "true", "");
        check_with(Appends::Refused, "echo more >>a; echo more >>z", "/a");
    }

    #[test]
    fn a_backup_succeeds_while_a_log_grows() {
        check("true", "");
        check("echo more >>a; echo more >>big; echo more >>z", "");
    }
}
