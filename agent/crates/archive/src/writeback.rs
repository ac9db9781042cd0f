//! Decides which change times will show every later write to their file.
//!
//! A write through mmap(2) changes a file's times only if it hits a clean page. A pass over a tree
//! therefore begins with syncfs(2), and trusts only the change times from before that call. On a file
//! system that is not known to work this way, such as tmpfs, it trusts none.

use std::io;
use std::os::fd::OwnedFd;

use nix::sys::stat::{FileStat, fstat};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};
use nix::unistd::syncfs;

use crate::pack;

/// A completed syncfs(2).
pub(crate) struct Writeback {
    reliable_device: Option<u64>,
    settled_before: i64,
}

impl Writeback {
    pub(crate) fn run(directory: &OwnedFd) -> io::Result<Self> {
        let settled_before = pack::settled_before()?;
        syncfs(directory)?;
        let is_reliable = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC]
            .contains(&fstatfs(directory)?.filesystem_type());
        let reliable_device = is_reliable.then_some(fstat(directory)?.st_dev);
        Ok(Self {
            reliable_device,
            settled_before,
        })
    }

    pub(crate) fn has_settled(&self, file: &FileStat) -> bool {
        Some(file.st_dev) == self.reliable_device && file.st_ctime < self.settled_before
    }
}
