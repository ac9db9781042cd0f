//! Files that arrive in a stream. Each is written, hashed and unpacked in one pass.
//!
//! ```text
//! stream ─► hash ─► temporary file
//!             └───► the layer's files, in a second thread
//! ```
//!
//! A layer's digest is known only after its last byte, and only then does the store get its files.
//! A file that cannot be unpacked is kept as is, since the caller may not need it as a layer.

use std::fs::File;
use std::io::{self, Read};
use std::sync::atomic::AtomicBool;

use tempfile::{NamedTempFile, TempPath};
use wharfie_archive::decompress::Format;
use wharfie_sys::durable;

use crate::ImageError;
use crate::digest::{Digest, Hashing};
use crate::error::archive::ArchiveError;
use crate::layer::{LayerLimits, UnpackedLayer};
use crate::manifest::{Descriptor, layer_type};
use crate::store::{ContentStore, failed};

const BUFFER_BYTES: usize = 256 * 1024;
/// Offset of `ustar` in the header of a tar archive.
const TAR_MAGIC_AT: usize = 257;

/// A file of an archive, copied to a temporary file.
pub(super) struct SpooledFile {
    pub(super) path: TempPath,
    pub(super) digest: Digest,
    pub(super) size: u64,
    /// The layer that this file has become.
    layer: Option<UnpackedLayer>,
}

/// The intended use of an incoming file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// The file is unpacked into the store if it looks like a layer.
    PerhapsLayer(LayerLimits),
    Content,
}

impl SpooledFile {
    /// Copies a stream to a temporary file of the store.
    pub(super) fn read(
        from: impl Read + Send,
        store: &ContentStore,
        intended: Use,
    ) -> Result<Self, ImageError> {
        let file = store.temporary()?;
        let reopened = file
            .reopen()
            .map_err(|error| failed("open", file.path(), error))?;
        let mut copying = Copying {
            from,
            to: Hashing::new(file),
            writeback: None,
            error: None,
        };
        let mut first = [0; 512];
        let length = copying.read_whole(&mut first)?;
        let first = &first[..length];
        // An uncompressed layer is usually deleted before it reaches the disk.
        if Format::of(first).is_ok_and(|format| format != Format::Plain) {
            copying.writeback = Some((reopened, 0));
        }
        let files = match intended {
            Use::PerhapsLayer(limits) if looks_like_layer(first) => {
                let never_cancelled = AtomicBool::new(false);
                let whole = first.chain(&mut copying);
                store.unpack_files(whole, limits, &never_cancelled).ok()
            }
            Use::PerhapsLayer(_) | Use::Content => None,
        };
        let (digest, size, file) = copying.finish()?;
        let layer = files.map(|files| store.add_layer(files, &digest, None));
        Ok(Self {
            path: file.into_temp_path(),
            digest,
            size,
            layer: layer.transpose()?,
        })
    }

    /// Returns this file's descriptor as a layer. The media type is derived from its first bytes.
    pub(super) fn layer_descriptor(&self) -> Result<Descriptor, ImageError> {
        let format = Format::of_file(&self.path).map_err(ArchiveError::Read)?;
        Ok(Descriptor {
            media_type: layer_type(format),
            digest: self.digest,
            size: self.size,
        })
    }

    /// Returns the layer `diff_id`, if the store got it from this file.
    pub(super) fn layer(&self, diff_id: &Digest) -> Option<&UnpackedLayer> {
        let layer = self.layer.as_ref();
        layer.filter(|layer| layer.diff_id == *diff_id)
    }

    /// Adds this file's content to the store as a layer.
    pub(super) fn into_layer(
        self,
        store: &ContentStore,
        limits: LayerLimits,
    ) -> Result<UnpackedLayer, ImageError> {
        let layer = match self.layer {
            Some(layer) => layer,
            None => {
                let file = File::open(&self.path);
                let file = file.map_err(|error| failed("read", &self.path, error))?;
                let never_cancelled = AtomicBool::new(false);
                store.unpack(file, &self.digest, None, limits, &never_cancelled)?
            }
        };
        store.keep_layer_blob(self.path, &self.digest)?;
        Ok(layer)
    }
}

fn looks_like_layer(first: &[u8]) -> bool {
    let is_tar = first
        .get(TAR_MAGIC_AT..)
        .is_some_and(|rest| rest.starts_with(b"ustar"));
    is_tar || Format::of(first).is_ok_and(|format| format != Format::Plain)
}

/// A reader that writes everything read through it to a file. Nothing more is read after an error.
struct Copying<R> {
    from: R,
    to: Hashing<NamedTempFile>,
    /// The same file, and the number of bytes written to it since writeback was last started.
    writeback: Option<(File, u64)>,
    error: Option<ImageError>,
}

impl<R: Read> Copying<R> {
    /// Reads until `buffer` is full or the stream ends. Returns the number of bytes.
    fn read_whole(&mut self, buffer: &mut [u8]) -> Result<usize, ImageError> {
        let mut length = 0;
        while length < buffer.len() {
            match self.read(&mut buffer[length..]) {
                Ok(0) => break,
                Ok(read) => length += read,
                Err(error) => return Err(self.take_error(error)),
            }
        }
        Ok(length)
    }

    /// Copies the remaining unread data.
    fn finish(mut self) -> Result<(Digest, u64, NamedTempFile), ImageError> {
        let mut buffer = vec![0; BUFFER_BYTES];
        while self.read_whole(&mut buffer)? > 0 {}
        Ok(self.to.finish())
    }

    fn count_written(&mut self, bytes: usize) {
        let Some((file, waiting)) = &mut self.writeback else {
            return;
        };
        *waiting += bytes as u64;
        if *waiting >= durable::WRITEBACK_BYTES {
            durable::start_writeback(file);
            *waiting = 0;
        }
    }

    fn take_error(&mut self, error: io::Error) -> ImageError {
        let cause = self.error.take();
        cause.unwrap_or_else(|| ArchiveError::Read(error).into())
    }
}

impl<R: Read> Read for Copying<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.error.is_some() {
            return Err(io::Error::other("an earlier read failed"));
        }
        let copied = loop {
            match self.from.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => break Err(ArchiveError::Read(error).into()),
                Ok(read) => {
                    let written = self.to.append(&buffer[..read]);
                    self.count_written(read);
                    let action = "write to the temporary file for";
                    break written
                        .map(|()| read)
                        .map_err(|error| failed(action, "an archive".as_ref(), error).into());
                }
            }
        };
        copied.map_err(|error| {
            self.error = Some(error);
            io::Error::other("the archive cannot be copied")
        })
    }
}
