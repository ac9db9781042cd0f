//! Reads any part of a layer's archive from its [split](crate::split) and its unpacked files.
//!
//! Nothing is verified here. Whoever uses the bytes compares them with the layer's digest.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use nix::fcntl::{OFlag, ResolveFlag};
use wharfie_archive::root_dir::open_in_root;

use crate::digest::Digest;
use crate::split::{BLOCK_BYTES, LayerSplit};

const COPY_BYTES: u64 = 256 << 10;

/// The directory of a layer and those of its bases, each with the names whose content is in the next one.
pub(crate) struct FileContents(pub(crate) Vec<(File, HashSet<Vec<u8>>)>);

impl FileContents {
    pub(crate) fn open(&self, name: &[u8]) -> io::Result<File> {
        let holder = self.0.iter().find(|(_, shared)| !shared.contains(name));
        open_file(
            &holder.ok_or(io::ErrorKind::NotFound)?.0,
            name,
            OFlag::O_RDONLY,
        )
    }
}

/// Opens a file of a layer. Symbolic links in its parents resolve as they did when it was unpacked.
pub(crate) fn open_file(layer: &File, name: &[u8], access: OFlag) -> io::Result<File> {
    let (path, flags) = (
        Path::new(OsStr::from_bytes(name)),
        access | OFlag::O_NOFOLLOW | OFlag::O_NOATIME,
    );
    Ok(open_in_root(layer.as_fd(), path, flags, ResolveFlag::RESOLVE_NO_XDEV)?.into())
}

/// The uncompressed archive of a stored layer.
pub(crate) struct LayerArchive {
    pub(crate) diff_id: Digest,
    pub(crate) split: LayerSplit,
    contents: FileContents,
    /// The block of headers that was read last, after its index.
    block: (Option<usize>, Vec<u8>),
}

impl LayerArchive {
    pub(crate) fn new(diff_id: Digest, split: LayerSplit, contents: FileContents) -> Self {
        Self {
            diff_id,
            split,
            contents,
            block: (None, Vec::new()),
        }
    }

    pub(crate) fn write_to(&mut self, to: &mut impl Write) -> io::Result<()> {
        let mut buffer = vec![0; COPY_BYTES as usize];
        for offset in (0..self.split.size).step_by(buffer.len()) {
            let part = &mut buffer[..(self.split.size - offset).min(COPY_BYTES) as usize];
            self.read_exact_at(part, offset)?;
            to.write_all(part)?;
        }
        Ok(())
    }

    pub(crate) fn read_exact_at(
        &mut self,
        mut buffer: &mut [u8],
        mut offset: u64,
    ) -> io::Result<()> {
        if offset.saturating_add(buffer.len() as u64) > self.split.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while !buffer.is_empty() {
            let read = self.read_at(buffer, offset)?;
            buffer = &mut buffer[read..];
            offset += read as u64;
        }
        Ok(())
    }

    /// Reads at least one byte.
    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let files = &self.split.files;
        let (before, after) = files.split_at(files.partition_point(|file| file.end() <= offset));
        let wanted = buffer.len() as u64;
        let length_until = |end: u64| (end - offset).min(wanted) as usize;
        if let Some(file) = after.first().filter(|file| file.offset <= offset) {
            let length = length_until(file.end());
            self.contents
                .open(&file.name)?
                .read_exact_at(&mut buffer[..length], offset - file.offset)?;
            return Ok(length);
        }
        let position = before
            .last()
            .map_or(offset, |file| file.header_bytes + offset - file.end());
        let length = length_until(after.first().map_or(self.split.size, |file| file.offset));
        let headers = self.headers_from(position)?;
        let length = length.min(headers.len());
        buffer[..length].copy_from_slice(&headers[..length]);
        Ok(length)
    }

    fn headers_from(&mut self, position: u64) -> io::Result<&[u8]> {
        let index = (position / BLOCK_BYTES as u64) as usize;
        if self.block.0 != Some(index) {
            let compressed = self
                .split
                .blocks
                .get(index)
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            self.block = (
                Some(index),
                zstd::bulk::decompress(compressed, BLOCK_BYTES)?,
            );
        }
        let rest = self.block.1.get((position % BLOCK_BYTES as u64) as usize..);
        Ok(rest
            .filter(|rest| !rest.is_empty())
            .ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}
