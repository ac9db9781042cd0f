//! Describes a source file as the entry that a `COPY` writes.
//!
//! ```text
//! file ─► entry ─┬─► `transfer`: the copy
//!                └─► `source_digest`: the cache key
//! ```
//!
//! Both use the same entries, so a property cannot be copied without being part of the key.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt as _;

use nix::sys::stat::{SFlag, major, minor};
use wharfie_archive::path::file_type;
use wharfie_archive::tarball::{TarEntry, TarKind};
use wharfie_archive::walk::HardLinks;
use wharfie_sys::xattrs::{self, CAPABILITY, Xattrs};
use xattr::FileExt as _;

use super::selection::Found;

/// Determines which properties of a file are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceKind {
    /// Files from a context. Owners, ACLs and user attributes are specific to the user's machine,
    /// so files become owned by root. They keep their capabilities.
    Context,
    /// Files keep everything that a layer can hold.
    Layers,
}

/// Describes the files below one selected path.
pub(super) struct Entries {
    source: SourceKind,
    links: HardLinks,
}

impl Entries {
    pub(super) fn new(source: SourceKind) -> Self {
        Self {
            source,
            links: HardLinks::default(),
        }
    }

    /// Returns `None` for a socket, which is not copied. The content and extended attributes of a regular file are left
    /// to [`Self::open`], so that a file whose digest is known need not be opened.
    pub(super) fn describe(
        &mut self,
        found: &Found<'_>,
        name: Vec<u8>,
    ) -> io::Result<Option<TarEntry>> {
        let stat = &found.stat;
        let Some(kind) = self.kind(found, &name)? else {
            return Ok(None);
        };
        let (uid, gid) = match self.source {
            SourceKind::Context => (0, 0),
            SourceKind::Layers => (stat.st_uid, stat.st_gid),
        };
        let has_xattrs = self.source == SourceKind::Layers
            && file_type(stat) != SFlag::S_IFREG
            && !found.is_parent;
        Ok(Some(TarEntry {
            name,
            kind,
            mode: stat.st_mode & 0o7777,
            uid: uid.into(),
            gid: gid.into(),
            // Whole seconds, as in the layers of BuildKit.
            modified: (stat.st_mtime, 0),
            xattrs: if has_xattrs {
                found.xattrs()?
            } else {
                Xattrs::new()
            },
        }))
    }

    /// Opens a regular file, and reads its extended attributes.
    pub(super) fn open(&self, found: &Found<'_>) -> io::Result<(File, Xattrs)> {
        let file = found.open()?;
        let attributes = match self.source {
            SourceKind::Context => {
                let value = xattrs::if_supported(file.get_xattr(CAPABILITY))?.flatten();
                Xattrs::from_iter(value.map(|value| (CAPABILITY.as_bytes().to_vec(), value)))
            }
            SourceKind::Layers => xattrs::of_file(&file)?,
        };
        Ok((file, attributes))
    }

    fn kind(&mut self, found: &Found<'_>, name: &[u8]) -> io::Result<Option<TarKind>> {
        let stat = &found.stat;
        let number = |number: u64| u32::try_from(number).unwrap_or(0);
        let (major, minor) = (number(major(stat.st_rdev)), number(minor(stat.st_rdev)));
        Ok(Some(match file_type(stat) {
            SFlag::S_IFDIR => TarKind::Directory,
            SFlag::S_IFLNK => TarKind::Symlink {
                target: found.link_target()?.into_os_string().into_vec(),
            },
            SFlag::S_IFREG => match self.links.earlier_name(stat, name) {
                Some(target) => TarKind::HardLink { target },
                None => TarKind::File {
                    size: u64::try_from(stat.st_size).unwrap_or(0),
                },
            },
            SFlag::S_IFIFO => TarKind::Fifo,
            SFlag::S_IFCHR => TarKind::CharDevice { major, minor },
            SFlag::S_IFBLK => TarKind::BlockDevice { major, minor },
            _ => return Ok(None),
        }))
    }
}
