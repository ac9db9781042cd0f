//! Writes an unpacked layer, such as the files that a build step changed, as a tar archive.
//!
//! Identical files produce identical bytes: entries are sorted by name, and owners are numeric. PAX
//! records hold what does not fit in the header: extended attributes, fractional seconds, and the
//! exact target of a symlink. overlayfs markers for removed files become whiteouts: a character
//! device 0:0 becomes `.wh.name`, and the `trusted.overlay.opaque` attribute becomes
//! `.wh..wh..opq`. Source: OCI image specification, `layer.md`.
//!
//! The bytes must stay the same across all versions. A locally created layer's archive is not
//! stored but repacked for a push, and it must then have the digest that the image references.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, major, minor};
use tar::{Builder, EntryType, Header};
use wharfie_archive::walk::HardLinks;
use wharfie_sys::durable;
use wharfie_sys::xattrs::{self, Xattrs, overlay_opaque};

use super::deferred::DeferredContents;
use super::tree::{MAX_DEPTH, TOO_DEEP};
use crate::split::{LayerSplit, Splitter};

const TAR_BLOCK_BYTES: u64 = 512;

/// A summary of the packed files.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Packed {
    /// Total size of all files, in bytes.
    pub(crate) size: u64,
    /// Names the first file that unpacking the archive would not reproduce, and the reason.
    pub(crate) unportable: Option<String>,
    pub(crate) split: Option<LayerSplit>,
}

/// Packs a directory. Returns the writer and a summary.
pub(crate) fn pack<W: Write>(directory: &Path, writer: W) -> io::Result<(W, Packed)> {
    Packer::new(directory, None, writer).finish()
}

/// Like [`pack`], but for files that were just written. It completes their contents and starts
/// their writeback.
pub(crate) fn pack_new<W: Write>(
    directory: &Path,
    deferred: DeferredContents,
    writer: W,
) -> io::Result<(W, Packed)> {
    Packer::new(directory, Some(deferred), writer).finish()
}

struct Packer<'a, W: Write> {
    root: &'a Path,
    /// Set for a new layer.
    deferred: Option<DeferredContents>,
    archive: Builder<Splitter<W>>,
    links: HardLinks,
    packed: Packed,
}

impl<'a, W: Write> Packer<'a, W> {
    fn new(root: &'a Path, deferred: Option<DeferredContents>, writer: W) -> Self {
        Self {
            root,
            deferred,
            archive: Builder::new(Splitter::new(writer)),
            links: HardLinks::default(),
            packed: Packed::default(),
        }
    }

    fn finish(mut self) -> io::Result<(W, Packed)> {
        self.directory(self.root, Path::new(""))?;
        if self.deferred.is_some_and(|deferred| !deferred.is_empty()) {
            return Err(io::Error::other("a copied file is missing"));
        }
        let (writer, split) = self.archive.into_inner()?.finish()?;
        Ok((
            writer,
            Packed {
                split,
                ..self.packed
            },
        ))
    }

    fn directory(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        let mut children: Vec<(OsString, bool)> = fs::read_dir(path)?
            .map(|entry| {
                entry.and_then(|entry| Ok((entry.file_name(), entry.file_type()?.is_file())))
            })
            .collect::<io::Result<_>>()?;
        children.sort();
        let directory = File::open(path)?;
        let is_too_deep = name.iter().count() >= MAX_DEPTH;
        for (child, is_file) in children {
            if is_too_deep {
                self.note_unportable(&name.join(&child), TOO_DEEP);
            } else if child.as_bytes().starts_with(b".wh.") {
                let reason = "has the prefix `.wh.`, which marks deleted files in a layer";
                self.note_unportable(&name.join(&child), reason);
            }
            if is_file {
                // An updated access time would also have to be written to disk.
                let flags = OFlag::O_RDONLY | OFlag::O_NOATIME | OFlag::O_CLOEXEC;
                let file = openat(&directory, child.as_os_str(), flags, Mode::empty())?;
                self.file(file.into(), &name.join(&child))?;
            } else {
                self.entry(&path.join(&child), &name.join(&child))?;
            }
        }
        Ok(())
    }

    /// Packs anything but a regular file.
    fn entry(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        let kind = metadata.file_type();
        if kind.is_char_device() && metadata.rdev() == 0 {
            return self.whiteout(name, b".wh.");
        }
        let mut header = header(&metadata);
        if kind.is_dir() {
            header.set_entry_type(EntryType::Directory);
            self.extended_header(name, &metadata, xattrs::of_path(path)?, None)?;
            let mut with_slash = name.as_os_str().to_owned().into_vec();
            with_slash.push(b'/');
            let name_of_entry = OsString::from_vec(with_slash);
            self.archive
                .append_data(&mut header, name_of_entry, io::empty())?;
            if xattr::get(path, overlay_opaque())?.as_deref() == Some(b"y") {
                self.whiteout(&name.join("x"), b".wh..wh..opq")?;
            }
            return self.directory(path, name);
        }
        if self.hard_link(&metadata, name, || xattrs::of_path(path))? {
            return Ok(());
        }
        if kind.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            let target = fs::read_link(path)?;
            let exact = Some(target.as_os_str().as_bytes());
            let exact = exact.filter(|exact| normalized_target(exact) != *exact);
            self.extended_header(name, &metadata, xattrs::of_path(path)?, exact)?;
            return self.archive.append_link(&mut header, name, target);
        }
        if kind.is_fifo() {
            header.set_entry_type(EntryType::Fifo);
        } else if kind.is_char_device() || kind.is_block_device() {
            let is_block = kind.is_block_device();
            header.set_entry_type(if is_block {
                EntryType::Block
            } else {
                EntryType::Char
            });
            let number = |number: u64| u32::try_from(number).unwrap_or(0);
            header.set_device_major(number(major(metadata.rdev())))?;
            header.set_device_minor(number(minor(metadata.rdev())))?;
        } else {
            // A socket is useless without its process.
            return Ok(());
        }
        self.extended_header(name, &metadata, xattrs::of_path(path)?, None)?;
        self.archive.append_data(&mut header, name, io::empty())
    }

    /// Writes the PAX records of the next entry, if it needs any.
    fn extended_header(
        &mut self,
        name: &Path,
        metadata: &Metadata,
        attributes: Xattrs,
        link_target: Option<&[u8]>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        for (key, value) in attributes {
            match String::from_utf8(key) {
                Ok(key) if !key.contains('=') => {
                    records.push((format!("SCHILY.xattr.{key}"), value))
                }
                Ok(_) | Err(_) => {
                    let reason =
                        "has an extended attribute whose name contains `=` or is not UTF-8";
                    self.note_unportable(name, reason);
                }
            }
        }
        records.extend(link_target.map(|target| ("linkpath".to_owned(), target.to_vec())));
        records.extend(exact_time(metadata).map(|time| ("mtime".to_owned(), time.into_bytes())));
        let records = records.iter();
        self.archive
            .append_pax_extensions(records.map(|(key, value)| (key.as_str(), value.as_slice())))
    }

    fn note_unportable(&mut self, name: &Path, reason: &str) {
        let describe = || format!("{:?} {reason}", Path::new("/").join(name));
        self.packed.unportable.get_or_insert_with(describe);
    }

    /// Packs a link if another name of the file was packed before. Returns true if it did.
    fn hard_link(
        &mut self,
        metadata: &Metadata,
        name: &Path,
        attributes: impl FnOnce() -> io::Result<Xattrs>,
    ) -> io::Result<bool> {
        let Some(first) = self
            .links
            .earlier_name_of(metadata, name.as_os_str().as_bytes())
        else {
            return Ok(false);
        };
        let mut header = header(metadata);
        header.set_entry_type(EntryType::Link);
        // Docker sets the owner again for each name, which clears the capabilities of the file.
        let mut attributes = attributes()?;
        attributes.retain(|key, _| key == b"security.capability");
        if !attributes.is_empty() {
            self.extended_header(name, metadata, attributes, None)?;
        }
        self.archive
            .append_link(&mut header, name, OsStr::from_bytes(&first))?;
        Ok(true)
    }

    fn file(&mut self, file: File, name: &Path) -> io::Result<()> {
        let metadata = file.metadata()?;
        if self.hard_link(&metadata, name, || xattrs::of_file(&file))? {
            return Ok(());
        }
        let (mut header, size) = (header(&metadata), metadata.len());
        self.packed.size += size;
        self.extended_header(name, &metadata, xattrs::of_file(&file)?, None)?;
        header.set_entry_type(EntryType::Regular);
        header.set_size(size);
        if let Some(deferred) = &mut self.deferred {
            if let Some(content) = deferred.take(self.root, name) {
                return self.append_file(header, name, content?);
            }
            if size >= durable::WRITEBACK_BYTES {
                durable::start_writeback(&file);
            }
        }
        self.append_file(header, name, file.take(size))
    }

    fn append_file(
        &mut self,
        mut header: Header,
        name: &Path,
        mut content: impl Read,
    ) -> io::Result<()> {
        self.archive.append_data(&mut header, name, io::empty())?;
        let archive = self.archive.get_mut();
        archive.begin_file(name.as_os_str().as_bytes().to_vec(), header.size()?);
        let size = io::copy(&mut content, archive)?;
        let padding = size.next_multiple_of(TAR_BLOCK_BYTES) - size;
        archive.write_all(&[0; TAR_BLOCK_BYTES as usize][..padding as usize])
    }

    /// Writes an empty file that hides a file in the layers below. For an opaque directory,
    /// `prefix` is the whole name.
    fn whiteout(&mut self, name: &Path, prefix: &[u8]) -> io::Result<()> {
        let mut hidden = prefix.to_vec();
        if prefix == b".wh." {
            hidden.extend(name.file_name().unwrap_or_default().as_bytes());
        }
        let path = name.with_file_name(OsString::from_vec(hidden));
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0);
        header.set_size(0);
        header.set_mtime(0);
        self.archive.append_data(&mut header, path, io::empty())
    }
}

/// Returns a symlink target as it appears in a header without PAX records. The `tar` crate drops
/// repeated slashes and inner dots.
fn normalized_target(target: &[u8]) -> Vec<u8> {
    let mut header = Header::new_gnu();
    match header.set_link_name(OsStr::from_bytes(target)) {
        Ok(()) => header.link_name_bytes().unwrap_or_default().into_owned(),
        // A long target gets an extension header, and stays as it is.
        Err(_) => target.to_vec(),
    }
}

/// Returns the modification time in decimal seconds, or `None` if the header holds it exactly.
fn exact_time(metadata: &Metadata) -> Option<String> {
    match (metadata.mtime(), metadata.mtime_nsec()) {
        (0.., 0) => None,
        (seconds, 0) => Some(seconds.to_string()),
        (seconds @ 0.., nanos) => Some(format!("{seconds}.{nanos:09}")),
        (seconds, nanos) => Some(format!("-{}.{:09}", -(seconds + 1), 1_000_000_000 - nanos)),
    }
}

fn header(metadata: &Metadata) -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(metadata.mode() & 0o7777);
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(u64::try_from(metadata.mtime()).unwrap_or(0));
    header.set_size(0);
    header
}

#[cfg(test)]
mod tests {
    use nix::fcntl::AT_FDCWD;
    use nix::sys::stat::{SFlag, UtimensatFlags, makedev, mknod, utimensat};
    use nix::sys::time::TimeSpec;

    use super::*;
    use crate::digest::Hashing;

    /// dockerd 20.10 sets the owner for each name of a file, which clears its capabilities.
    #[test]
    fn each_name_of_a_special_file_has_its_capabilities() {
        let root = tempfile::tempdir().unwrap();
        let pipe = root.path().join("pipe");
        mknod(&pipe, SFlag::S_IFIFO, Mode::S_IRUSR, 0).unwrap();
        let net_raw = [[1, 0, 0, 2, 0, 0x20].as_slice(), &[0; 14]].concat();
        xattr::set(&pipe, "security.capability", &net_raw).unwrap();
        fs::hard_link(&pipe, root.path().join("second")).unwrap();
        let (bytes, _) = pack(root.path(), Vec::new()).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert_eq!(text.matches("SCHILY.xattr.security.capability").count(), 2);
    }

    /// If this fails, a stored layer without a split cannot be pushed after an upgrade.
    #[test]
    fn the_bytes_never_change() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let long = format!("d/{}", "n".repeat(150));
        let long = long.as_str();
        fs::create_dir(path("d")).unwrap();
        for name in ["d/file", long] {
            fs::write(path(name), name).unwrap();
        }
        fs::hard_link(path("d/file"), path("second")).unwrap();
        std::os::unix::fs::symlink("d/file", path("link")).unwrap();
        let device = |name: &str, kind, device| {
            mknod(&path(name), kind, Mode::from_bits_truncate(0o600), device).unwrap();
        };
        device("removed", SFlag::S_IFCHR, makedev(0, 0));
        device("null", SFlag::S_IFCHR, makedev(1, 3));
        device("pipe", SFlag::S_IFIFO, 0);
        for (name, mode) in [("d/file", 0o4755), (long, 0o644), ("d", 0o1777)] {
            let mode = std::os::unix::fs::PermissionsExt::from_mode(mode);
            fs::set_permissions(path(name), mode).unwrap();
        }
        std::os::unix::fs::lchown(path("d/file"), Some(5), Some(70_000)).unwrap();
        xattr::set(path("d"), overlay_opaque(), b"y").unwrap();
        let time = TimeSpec::new(1_700_000_000, 0);
        for name in ["d/file", long, "link", "null", "pipe", "d"] {
            let flags = UtimensatFlags::NoFollowSymlink;
            utimensat(AT_FDCWD, &path(name), &time, &time, flags).unwrap();
        }
        let (packed, Packed { size, .. }) = pack(root.path(), Hashing::new(io::sink())).unwrap();
        let (digest, length, _) = packed.finish();
        assert_eq!(
            (digest.to_string().as_str(), length, size),
            (
                "sha256:8b643ae63d144db486e63b7d7fb856289d77fc90c687a69c2d4b9379d8a0b2bc",
                7680,
                158
            )
        );
    }
}
