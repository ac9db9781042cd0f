//! Keeps the image's files apart from a volume's data until they are complete and on disk.
//!
//! ```text
//! _data/.populating-<id> ─► synced, renamed ─► _data/.populated-<id> ─► entries moved ─► _data
//!    after a crash: deleted                      after a crash: the move is finished
//! ```
//!
//! Nothing else in the volume is ever deleted or replaced. Other containers, the user and other
//! nodes may all write there, before or after a failed attempt. The hidden directory is inside the
//! volume, because `driver_opts` can put the data on another file system.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, RenameFlags, open, renameat, renameat2};
use nix::sys::stat::{Mode, fstat};
use wharfie_archive::create::{Child, Properties};
use wharfie_archive::walk;
use wharfie_model::time::Timestamp;

use super::copy_metadata;

const PARTIAL: &str = ".populating-";

pub(crate) struct HiddenCopy {
    data: PathBuf,
    partial: PathBuf,
    complete: PathBuf,
}

impl HiddenCopy {
    /// Names the copy after the time at which this node created the volume. Other nodes that mount
    /// the same network file system therefore use other names.
    pub(crate) fn new(data: PathBuf, created_at: Timestamp) -> Self {
        let id = created_at.as_nanos();
        Self {
            partial: data.join(format!("{PARTIAL}{id}")),
            complete: data.join(format!(".populated-{id}")),
            data,
        }
    }

    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// Returns whether the volume has no data. The partial copy of another node does not count,
    /// because that node may never finish it.
    pub(super) fn is_volume_empty(&self) -> io::Result<bool> {
        for entry in fs::read_dir(&self.data)? {
            if !entry?
                .file_name()
                .as_bytes()
                .starts_with(PARTIAL.as_bytes())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Has `copy` fill and sync an empty directory, and moves the result into the volume.
    pub(super) fn fill(&self, copy: impl FnOnce(OwnedFd) -> io::Result<()>) -> io::Result<()> {
        fs::create_dir(&self.partial)?;
        let copied = open_directory(&self.partial).and_then(|directory| {
            copy(directory.into())?;
            fs::rename(&self.partial, &self.complete)
        });
        if copied.is_err() {
            // On a full disk, every block matters. If this fails, `recover` tries again.
            let _ = fs::remove_dir_all(&self.partial);
        }
        copied.and_then(|()| self.publish())
    }

    /// Discards or finishes what an interrupted [`Self::fill`] has left.
    pub(super) fn recover(&self) -> io::Result<()> {
        if exists(&self.partial)? {
            fs::remove_dir_all(&self.partial)?;
        }
        if exists(&self.complete)? {
            self.publish()?;
        }
        Ok(())
    }

    fn publish(&self) -> io::Result<()> {
        let (complete, data) = (open_directory(&self.complete)?, File::open(&self.data)?);
        let properties = Properties::of_file(&fstat(&complete)?);
        for name in walk::names(complete.try_clone()?.into())? {
            move_unless_present(&complete, &data, &name)?;
        }
        copy_metadata(&complete, &data, &properties)?;
        fs::remove_dir_all(&self.complete)?;
        properties.set_times(&data)?;
        data.sync_all()
    }
}

/// Does not follow a link, which a container could have put in the directory's place.
fn open_directory(path: &Path) -> io::Result<File> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(path, flags, Mode::empty())?.into())
}

fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

fn move_unless_present(from: &File, to: &File, name: &OsStr) -> nix::Result<()> {
    match renameat2(from, name, to, name, RenameFlags::RENAME_NOREPLACE) {
        Err(Errno::EEXIST) => Ok(()),
        // NFS and many FUSE file systems do not support the flag (rename(2)).
        Err(Errno::EINVAL) => match Child::new(to, name.as_bytes()).stat() {
            Err(Errno::ENOENT) => renameat(from, name, to, name),
            found => found.map(drop),
        },
        moved => moved,
    }
}
