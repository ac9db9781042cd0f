//! Unpacks a layer into its own directory, in the format that overlayfs mounts.
//!
//! ```text
//! gzip ─► tar ─┬─► hash (the diff id)
//! ```
//!    (own thread)  └─► openat2 in the layer's directory: files, links, devices, whiteouts
//!
//! An uncompressed blob is its own content. Its digest is known or computed elsewhere, and is not
//! computed again.
//!
//! No entry can write outside the directory. Parents are opened with `RESOLVE_IN_ROOT`, so the
//! kernel itself confines symbolic links and `..`; the last component of a name is never followed;
//! and an existing file is removed before its replacement is created. The `tar` crate's unpacking
//! is not used.
//!
//! A layer is unpacked without the layers below it: `.wh.name` becomes a character device 0:0 and
//! `.wh..wh..opq` becomes the `trusted.overlay.opaque` attribute, which is how overlayfs hides
//! lower files.
//!
//! Sources: OCI image specification, `layer.md`; kernel, `filesystems/overlayfs.rst`.

use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use thiserror::Error;
use wharfie_archive::decompress::{Format, layer_content, read_ahead};
use wharfie_archive::tarball::{TarError, TarKind, Tarball};

use super::digest::{Digest, Hashing};
use super::split::{LayerSplit, Splitter};

pub(super) mod deferred;
pub(super) mod pack;
mod tree;

use tree::Tree;
pub(super) use tree::inherit_ownership;

/// The limits for one layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayerLimits {
    /// Maximum number of archive entries.
    pub entries: u64,
    /// Maximum size of the uncompressed archive, and of its files together, in bytes.
    pub bytes: u64,
}

impl Default for LayerLimits {
    /// Returns limits that are far above real layers, but low enough that a small download cannot
    /// fill a disk.
    fn default() -> Self {
        Self {
            entries: 4_000_000,
            bytes: 64 << 30,
        }
    }
}

/// The result of unpacking a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayerContent {
    /// Digest of the uncompressed archive; `None` if the blob is not compressed, in which case this
    /// is the blob's own digest.
    pub digest: Option<Digest>,
    /// Total size of all files, in bytes.
    pub size: u64,
    /// Directories that have files in the archive, but no entry of their own: see [`inherit_ownership`].
    pub(crate) implied: Vec<Vec<u8>>,
    /// `None` if the files cannot reproduce the archive.
    pub(crate) split: Option<LayerSplit>,
}

/// A layer that was just unpacked into the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnpackedLayer {
    /// Digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
    /// Total size of all files, in bytes.
    pub(crate) size: u64,
    /// Directories without an entry of their own: see [`inherit_ownership`].
    pub(crate) implied: Vec<Vec<u8>>,
}

/// An error while unpacking a layer.
#[derive(Debug, Error)]
pub enum LayerError {
    #[error("no space left on device")]
    NoSpace,
    #[error("cannot read the layer")]
    Read(#[source] io::Error),
    #[error("{0}")]
    Tar(String, #[source] Option<io::Error>),
    #[error("the layer's entry `{name}` {what}")]
    Entry { name: String, what: &'static str },
    #[error("cannot unpack the layer's entry `{name}`")]
    Unpack { name: String, source: io::Error },
    #[error("the layer has more than {limit} entries")]
    TooManyEntries { limit: u64 },
    #[error("the layer is larger than {limit} bytes when unpacked")]
    TooManyBytes { limit: u64 },
    #[error("unpacking was cancelled")]
    Cancelled,
}

/// Unpacks an archive, compressed or not, into the empty directory `into`.
///
/// Blocks. After an error the caller removes the directory with its partial content.
pub fn unpack(
    reader: impl Read + Send,
    into: &Path,
    limits: LayerLimits,
    cancelled: &AtomicBool,
) -> Result<LayerContent, LayerError> {
    let (format, content) = layer_content(reader).map_err(LayerError::read)?;
    std::thread::scope(|scope| {
        let limited = LimitedReader {
            inner: read_ahead(scope, content),
            left: limits.bytes,
            limit: limits.bytes,
            cancelled,
        };
        let mut tree = Tree::open(into)?;
        let (size, digest, split) = match format {
            Format::Plain => {
                let (size, _, split) = unpack_entries(limited, &mut tree, limits)?;
                (size, None, split)
            }
            Format::Gzip | Format::Zstd => {
                let (size, read, split) = unpack_entries(Hashing::new(limited), &mut tree, limits)?;
                (size, Some(read.finish().0), split)
            }
        };
        let implied = tree.finish()?;
        Ok(LayerContent {
            digest,
            size,
            implied,
            split,
        })
    })
}

/// Unpacks the entries. Returns the total size of all files, the reader positioned at its end, and the split.
fn unpack_entries<R: Read>(
    content: R,
    tree: &mut Tree,
    limits: LayerLimits,
) -> Result<(u64, R, Option<LayerSplit>), LayerError> {
    let mut archive = Tarball::new(Splitter::new(content)).keeping_reserve();
    let (mut count, mut size) = (0, 0_u64);
    while let Some(entry) = archive.next_entry()? {
        count += 1;
        if count > limits.entries {
            return Err(LayerError::TooManyEntries {
                limit: limits.entries,
            });
        }
        if let TarKind::File { size: bytes } = entry.kind {
            // A sparse file can be far larger than its archive.
            size = size.saturating_add(bytes);
            if size > limits.bytes {
                let limit = limits.bytes;
                return Err(LayerError::TooManyBytes { limit });
            }
            if let Some(path) = tree::file_path(&entry.name).filter(|_| !archive.is_sparse()) {
                archive.get_mut().begin_file(path, bytes);
            }
        }
        tree.add(&entry, &mut archive)?;
    }
    let (content, split) = archive.drain()?.finish().map_err(LayerError::read)?;
    Ok((size, content, split.filter(|_| !tree.has_replaced)))
}

impl LayerError {
    /// Finds the original error, which nested readers have wrapped.
    fn read(error: io::Error) -> Self {
        if matches!(
            error.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        ) {
            return Self::NoSpace;
        }
        match error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<StreamLimit>())
        {
            Some(StreamLimit::Cancelled) => Self::Cancelled,
            Some(StreamLimit::TooManyBytes { limit }) => Self::TooManyBytes { limit: *limit },
            None => Self::Read(error),
        }
    }

    pub(crate) fn unpack(name: &[u8], error: impl Into<io::Error>) -> Self {
        let error = error.into();
        match Self::read(error) {
            Self::Read(source) => Self::Unpack {
                name: printable(name),
                source,
            },
            other => other,
        }
    }

    fn entry(name: &[u8], what: &'static str) -> Self {
        Self::Entry {
            name: printable(name),
            what,
        }
    }
}

impl From<TarError> for LayerError {
    fn from(error: TarError) -> Self {
        match error {
            TarError::Read(error) => Self::read(error),
            other => Self::Tar(other.to_string(), None),
        }
    }
}

/// Shortens a name for an error message and replaces control characters, which a terminal would
/// interpret.
fn printable(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(&name[..name.len().min(256)]).into_owned();
    text.replace(char::is_control, "?")
}

/// A reader that fails if the stream is too long or the unpacking is canceled.
struct LimitedReader<'a, R> {
    inner: R,
    left: u64,
    limit: u64,
    cancelled: &'a AtomicBool,
}

#[derive(Clone, Copy, Debug, Error)]
enum StreamLimit {
    #[error("cancelled")]
    Cancelled,
    #[error("longer than {limit} bytes")]
    TooManyBytes { limit: u64 },
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other(StreamLimit::Cancelled));
        }
        let read = self.inner.read(buffer)?;
        match self.left.checked_sub(read as u64) {
            Some(left) => self.left = left,
            None => {
                return Err(io::Error::other(StreamLimit::TooManyBytes {
                    limit: self.limit,
                }));
            }
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
