//! A file tree that is read and written without ever leaving its root directory.
//!
//! The kernel resolves every path (`openat2` with `RESOLVE_IN_ROOT`), because most vulnerabilities in container
//! engines involve path resolution.

use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::{Mode, SFlag, fstat};
use wharfie_sys::proc::descriptor_path;

use super::OwnerMap;
use super::root_dir::{RootDir, kind};

/// A container's root directory. All paths are resolved beneath it.
pub struct Root {
    directory: RootDir,
    pub(crate) options: RootOptions,
    /// The absolute paths of files that only stand in for a missing mount.
    pub placeholders: Vec<PathBuf>,
}

/// The rules for the files below a [`Root`]. The default suits a plain directory of the host.
#[derive(Clone, Copy, Debug, Default)]
pub struct RootOptions {
    /// Whether the root file system is read-only. Volumes may still be writable.
    pub read_only: bool,
    /// Set if file owners appear as the host IDs that the container's IDs map to, as in a running
    /// container with `userns-remap`.
    pub ids: Option<OwnerMap>,
    /// The uid and gid of the container's process, unless it runs as root.
    pub user: Option<(u32, u32)>,
}

impl Root {
    /// Wraps a directory that the caller has opened or mounted.
    pub fn new(directory: RootDir, options: RootOptions) -> Self {
        Self {
            directory,
            options,
            placeholders: Vec::new(),
        }
    }

    /// Opens a host directory as a root that its links cannot escape.
    pub fn of_host(directory: &Path) -> nix::Result<Self> {
        Ok(Self::new(
            RootDir::open_host(directory)?,
            RootOptions::default(),
        ))
    }

    /// Reads a regular file.
    pub fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open_regular(path)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a text file. Returns `None` only if it does not exist. Bytes that are not UTF-8 become U+FFFD.
    pub fn read_text(&self, path: &Path) -> std::io::Result<Option<String>> {
        use std::io::ErrorKind::{NotADirectory, NotFound};
        match self.read(path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens a regular file for reading. Any other file type is an error and is never opened,
    /// because a FIFO would block and a device belongs to the host.
    pub fn open_regular(&self, path: &Path) -> std::io::Result<std::fs::File> {
        let file = self.open(path, OFlag::O_PATH)?;
        if kind(&file)? != SFlag::S_IFREG {
            return Err(std::io::Error::other("it is not a regular file"));
        }
        std::fs::File::open(descriptor_path(&file))
    }

    /// Opens a file with `O_PATH`; fails with `ELOOP` if any part of the path is a symlink.
    pub fn find_without_links(&self, path: &Path) -> nix::Result<OwnedFd> {
        self.directory.find_without_links(path)
    }

    /// Opens a file, following symlinks inside the root. Without `O_PATH` this also opens devices and
    /// FIFOs, so callers must check the type first.
    pub fn open(&self, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
        self.directory.open(path, flags)
    }

    /// Opens a directory, and creates it and its parents if they are missing.
    pub fn make_directory(&self, path: &Path) -> nix::Result<OwnedFd> {
        self.directory
            .make_directory(path, Mode::from_bits_truncate(0o755))
    }

    /// Returns the path of an open file in the container, or `None` if it was deleted.
    pub fn path_of(&self, file: &OwnedFd) -> Option<PathBuf> {
        let link = |file: &OwnedFd| nix::fcntl::readlink(&descriptor_path(file)).ok();
        let root = self.open(Path::new("/"), OFlag::O_PATH).ok()?;
        let (root, path) = (link(&root)?, link(file)?);
        let below = Path::new(&path).strip_prefix(&root).ok()?.to_owned();
        Some(Path::new("/").join(below))
    }

    /// Fails with `EROFS` if the directory is on the root file system of a read-only container.
    pub(crate) fn check_writable(&self, directory: &OwnedFd) -> nix::Result<()> {
        let root = self.open(Path::new("/"), OFlag::O_PATH)?;
        if self.options.read_only && fstat(&root)?.st_dev == fstat(directory)?.st_dev {
            return Err(Errno::EROFS);
        }
        Ok(())
    }
}
