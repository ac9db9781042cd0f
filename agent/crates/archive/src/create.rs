//! The system calls with which every writer of a file tree creates files: unpacking an archive or a layer, and filling a
//! volume.
//!
//! Each call works on a single name in an open directory. It never follows a symlink at that name, and never reuses an
//! existing file. New files are private to their creator until they get their owner and mode. What to replace, which
//! file types to allow and which extended attributes to keep is up to the caller.
//!
//! `cp` to the user's machine and copies of bind mounts use the `tar` crate instead.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat};
use nix::sys::stat::{
    FileStat, Mode, SFlag, UtimensatFlags, fchmod, fstatat, futimens, makedev, mkdirat, mknodat,
    utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{
    Gid, LinkatFlags, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat,
};
use wharfie_sys::namespace::is_mapped;
use wharfie_sys::xattrs::{self, Xattrs, if_supported};
use xattr::FileExt as _;

use super::tarball::TarEntry;
use super::walk;

/// Removing a tree takes a stack frame and a file descriptor per level. No layer is nested this deeply.
const MAX_REMOVED_DEPTH: usize = 512;

/// The mode of a file or device node until it has its owner.
pub const PRIVATE: Mode = Mode::from_bits_truncate(0o600);

/// A name in an open directory. The name must be a single component.
#[derive(Clone, Copy, Debug)]
pub struct Child<'a> {
    pub parent: BorrowedFd<'a>,
    pub name: &'a OsStr,
}

/// The owner, mode and times to give to a file.
#[derive(Clone, Copy, Debug)]
pub struct Properties {
    pub uid: u32,
    pub gid: u32,
    pub mode: Mode,
    pub accessed: TimeSpec,
    pub modified: TimeSpec,
}

/// The reason why a file cannot have the owner that its entry names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidOwner {
    /// An ID is 2^32 - 1 or more. chown(2) treats that ID as "unchanged", which would leave the file owned by root.
    OutOfRange,
    /// An ID does not exist in the user namespace of a rootless node.
    Unmapped,
}

impl<'a> Child<'a> {
    pub fn new(parent: &'a impl AsFd, name: &'a [u8]) -> Self {
        Self {
            parent: parent.as_fd(),
            name: OsStr::from_bytes(name),
        }
    }

    pub fn stat(self) -> nix::Result<FileStat> {
        fstatat(self.parent, self.name, AtFlags::AT_SYMLINK_NOFOLLOW)
    }

    /// Opens the file. With `O_PATH`, a symlink is opened itself; otherwise it is an error.
    pub fn open(self, flags: OFlag) -> nix::Result<OwnedFd> {
        let flags = flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        openat(self.parent, self.name, flags, PRIVATE)
    }

    pub fn open_directory(self) -> nix::Result<OwnedFd> {
        self.open(OFlag::O_RDONLY | OFlag::O_DIRECTORY)
    }

    /// Removes any file except a directory.
    pub fn unlink(self) -> nix::Result<()> {
        unlinkat(self.parent, self.name, UnlinkatFlags::NoRemoveDir)
    }

    /// Removes a directory with its content. Fails with `ELOOP` if it is nested too deeply.
    pub fn remove_directory(self) -> nix::Result<()> {
        self.remove_levels(MAX_REMOVED_DEPTH)
    }

    fn remove_levels(self, levels: usize) -> nix::Result<()> {
        let below = levels.checked_sub(1).ok_or(Errno::ELOOP)?;
        let directory = self.open_directory()?;
        for name in walk::names(self.open_directory()?)? {
            let inner = Child::new(&directory, name.as_bytes());
            match inner.unlink() {
                Err(Errno::EISDIR | Errno::EPERM) => inner.remove_levels(below)?,
                other => other?,
            }
        }
        unlinkat(self.parent, self.name, UnlinkatFlags::RemoveDir)
    }

    pub fn create_directory(self) -> nix::Result<OwnedFd> {
        mkdirat(self.parent, self.name, Mode::S_IRWXU)?;
        self.open_directory()
    }

    pub fn create_file(self) -> nix::Result<File> {
        self.open(OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL)
            .map(File::from)
    }

    pub fn create_symlink(self, target: &[u8]) -> nix::Result<()> {
        symlinkat(target, self.parent, self.name)
    }

    pub fn create_hard_link(self, target: Child<'_>) -> nix::Result<()> {
        let flags = LinkatFlags::empty();
        linkat(target.parent, target.name, self.parent, self.name, flags)
    }

    /// Creates a FIFO or a device node. The umask applies to `mode`.
    pub fn create_node(
        self,
        kind: SFlag,
        mode: Mode,
        (major, minor): (u32, u32),
    ) -> nix::Result<()> {
        let device = makedev(major.into(), minor.into());
        mknodat(self.parent, self.name, kind, mode, device)
    }

    /// Sets the owner of a symlink, FIFO or device node, which cannot be opened without side effects.
    pub fn set_owner(self, properties: &Properties) -> nix::Result<()> {
        let (uid, gid) = properties.owner();
        let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
        fchownat(self.parent, self.name, Some(uid), Some(gid), flags)
    }

    /// Like [`Self::set_owner`], for the times.
    pub fn set_times(self, properties: &Properties) -> nix::Result<()> {
        let (accessed, modified) = (&properties.accessed, &properties.modified);
        let flags = UtimensatFlags::NoFollowSymlink;
        utimensat(self.parent, self.name, accessed, modified, flags)
    }

    /// Like [`Self::set_owner`], for the extended attributes that layers carry.
    pub fn set_xattrs(self, all: &Xattrs) -> io::Result<()> {
        xattrs::set_on_node(self.parent, self.name, all)
    }
}

impl Properties {
    /// Returns the properties of an archive's entry. Archives have no access time, so it equals the modification time.
    pub fn of_entry(entry: &TarEntry) -> Result<Self, InvalidOwner> {
        let id = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX);
        let (uid, gid) = (id(entry.uid).zip(id(entry.gid))).ok_or(InvalidOwner::OutOfRange)?;
        if !is_mapped(uid, gid) {
            return Err(InvalidOwner::Unmapped);
        }
        Ok(Self {
            uid,
            gid,
            mode: Mode::from_bits_truncate(entry.mode),
            accessed: entry.time(),
            modified: entry.time(),
        })
    }

    pub fn of_file(stat: &FileStat) -> Self {
        Self {
            uid: stat.st_uid,
            gid: stat.st_gid,
            mode: Mode::from_bits_truncate(stat.st_mode),
            accessed: TimeSpec::new(stat.st_atime, stat.st_atime_nsec),
            modified: TimeSpec::new(stat.st_mtime, stat.st_mtime_nsec),
        }
    }

    pub(crate) fn owner(&self) -> (Uid, Gid) {
        (Uid::from_raw(self.uid), Gid::from_raw(self.gid))
    }

    /// Sets the owner and then the mode of an open file. Changing the owner clears setuid bits and capabilities, so
    /// extended attributes must be set after this call.
    pub fn set_owner_and_mode(&self, file: impl AsFd) -> nix::Result<()> {
        let (uid, gid) = self.owner();
        fchown(&file, Some(uid), Some(gid))?;
        fchmod(&file, self.mode)
    }

    pub fn set_times(&self, file: impl AsFd) -> nix::Result<()> {
        futimens(file, &self.accessed, &self.modified)
    }
}

/// Sets an extended attribute. As in Docker, it is skipped if the file system does not support it, as with NFS.
pub fn set_xattr(file: impl AsFd, name: &[u8], value: &[u8]) -> io::Result<()> {
    let file = File::from(file.as_fd().try_clone_to_owned()?);
    if_supported(file.set_xattr(OsStr::from_bytes(name), value)).map(drop)
}

/// Splits a name from an archive into its components, or returns `None` if one of them is `..`. Even an absolute name
/// is relative to the destination.
pub fn components(name: &[u8]) -> Option<Vec<&[u8]>> {
    name.split(|byte| *byte == b'/')
        .filter(|part| !matches!(*part, b"" | b"."))
        .map(|part| (part != b"..").then_some(part))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_symlink_at_the_name_is_never_followed() {
        let (inside, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let parent = File::open(inside.path()).unwrap();
        let (link, dangling) = (Child::new(&parent, b"link"), Child::new(&parent, b"new"));
        for (child, target) in [
            (link, outside.path()),
            (dangling, &outside.path().join("x")),
        ] {
            child.create_symlink(target.as_os_str().as_bytes()).unwrap();
        }
        let describe = |file: fs::Metadata| (file.uid(), file.gid(), file.mtime());
        let before = describe(fs::metadata(outside.path()).unwrap());

        assert_eq!(dangling.create_file().unwrap_err(), Errno::EEXIST);
        assert_eq!(link.create_directory().unwrap_err(), Errno::EEXIST);
        assert_eq!(link.open_directory().unwrap_err(), Errno::ENOTDIR);
        let properties = Properties {
            uid: 70,
            gid: 71,
            modified: TimeSpec::new(1_000, 0),
            ..Properties::of_file(&link.stat().unwrap())
        };
        link.set_owner(&properties).unwrap();
        link.set_times(&properties).unwrap();

        let own = fs::symlink_metadata(inside.path().join("link")).unwrap();
        assert_eq!(describe(own), (70, 71, 1_000));
        assert_eq!(describe(fs::metadata(outside.path()).unwrap()), before);
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_name_cannot_climb_out_of_the_destination() {
        assert_eq!(components(b"/a//./b/"), Some(vec![&b"a"[..], b"b"]));
        assert_eq!(components(b"./"), Some(Vec::new()));
        assert_eq!(components(b"a/../b"), None);
    }
}
