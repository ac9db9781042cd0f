//! The parts that every reader of a file tree needs: listing a directory, and recognizing hard links.
//!
//! Which files to visit, and what to do with a file that changes meanwhile, is up to the caller.
//!
//! Each caller also writes its own headers: a layer's bytes must never change, a container's files may change while
//! they are read, and the CLI packs the user's own files by path.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;

use nix::dir::Dir;
use nix::sys::stat::FileStat;

/// Returns the names in a directory that is open for reading, sorted by their bytes, without `.` and `..`.
pub fn names(directory: OwnedFd) -> nix::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::from_fd(directory)?.iter() {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if !matches!(name, b"." | b"..") {
            names.push(OsStr::from_bytes(name).to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// The first name of each file that has several, keyed by device and inode.
#[derive(Debug, Default)]
pub struct HardLinks(HashMap<(u64, u64), Vec<u8>>);

impl HardLinks {
    /// Returns the name under which the file was first seen, or `None` if `name` is the first.
    pub fn earlier_name(&mut self, stat: &FileStat, name: &[u8]) -> Option<Vec<u8>> {
        (stat.st_nlink > 1).then(|| self.note((stat.st_dev, stat.st_ino), name))?
    }

    /// Like [`Self::earlier_name`], for the standard library's description of a file.
    pub fn earlier_name_of(&mut self, metadata: &Metadata, name: &[u8]) -> Option<Vec<u8>> {
        (metadata.nlink() > 1).then(|| self.note((metadata.dev(), metadata.ino()), name))?
    }

    fn note(&mut self, file: (u64, u64), name: &[u8]) -> Option<Vec<u8>> {
        match self.0.entry(file) {
            Entry::Occupied(first) => Some(first.get().clone()),
            Entry::Vacant(first) => {
                first.insert(name.to_vec());
                None
            }
        }
    }
}
