//! Splits a layer's archive into the contents of its files and everything else, as Docker's tar-split does.
//!
//! ```text
//! archive   [header][content][padding header][content][padding end]
//! split     [header]         [padding header]         [padding end]   + name, position and CRC of each content
//! ```
//!
//! The unpacked files and the split [reproduce the archive](crate::assemble), so it need not be stored.

use std::io::{self, Read, Write};

use prost::Message;

/// Headers are compressed in blocks of this size, so that they can be read in any order.
pub(crate) const BLOCK_BYTES: usize = 128 << 10;
/// A split is held in memory. A layer that needs more has none, and keeps its blob.
const MAX_MEMORY_BYTES: usize = 64 << 20;

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LayerSplit {
    /// The size of the archive in bytes.
    #[prost(uint64, tag = "1")]
    pub(crate) size: u64,
    /// The regular files that are not empty, in the archive's order.
    #[prost(message, repeated, tag = "2")]
    pub(crate) files: Vec<SplitFile>,
    /// All other bytes, as zstd frames.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(crate) blocks: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SplitFile {
    /// The path, relative to the layer.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
    /// The position of the content in the archive.
    #[prost(uint64, tag = "2")]
    pub(crate) offset: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) size: u64,
    /// The number of bytes before it that are in the blocks.
    #[prost(uint64, tag = "4")]
    pub(crate) header_bytes: u64,
    #[prost(fixed32, tag = "5")]
    pub(crate) crc: u32,
}

impl SplitFile {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.size
    }
}

/// Writes a record, compressed and with a checksum.
pub(crate) fn write_record(record: &impl Message, to: impl Write) -> io::Result<()> {
    let bytes = record.encode_to_vec();
    let mut encoder = zstd::Encoder::new(to, 1)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(bytes.len() as u64))?;
    encoder.write_all(&bytes)?;
    encoder.finish().map(drop)
}

pub(crate) fn read_record<T: Message + Default>(from: impl Read) -> io::Result<T> {
    Ok(T::decode(zstd::decode_all(from)?.as_slice())?)
}

/// Splits the archive that is read or written through it.
pub(crate) struct Splitter<T> {
    inner: T,
    /// `None` once it is too large.
    split: Option<LayerSplit>,
    block: Vec<u8>,
    memory_bytes: usize,
}

impl<T> Splitter<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self {
            inner,
            split: Some(LayerSplit::default()),
            block: Vec::new(),
            memory_bytes: 0,
        }
    }

    /// Announces that the next `size` bytes are the content of a file.
    pub(crate) fn begin_file(&mut self, name: Vec<u8>, size: u64) {
        let Some(split) = self.split.as_mut().filter(|_| size > 0) else {
            return;
        };
        if split.size.checked_add(size).is_none() {
            self.split = None;
            return;
        }
        self.memory_bytes += size_of::<SplitFile>() + name.len();
        let header_bytes = (split.blocks.len() * BLOCK_BYTES + self.block.len()) as u64;
        split.files.push(SplitFile {
            name,
            offset: split.size,
            size,
            header_bytes,
            crc: 0,
        });
    }

    pub(crate) fn finish(mut self) -> io::Result<(T, Option<LayerSplit>)> {
        self.end_block()?;
        Ok((self.inner, self.split))
    }

    fn record(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty()
            && let Some(split) = &mut self.split
        {
            let length = match split
                .files
                .last_mut()
                .filter(|file| file.end() > split.size)
            {
                Some(file) => {
                    let length = (file.end() - split.size).min(bytes.len() as u64) as usize;
                    let mut crc = crc32fast::Hasher::new_with_initial(file.crc);
                    crc.update(&bytes[..length]);
                    file.crc = crc.finalize();
                    length
                }
                None => {
                    let length = bytes.len().min(BLOCK_BYTES - self.block.len());
                    self.block.extend_from_slice(&bytes[..length]);
                    length
                }
            };
            split.size += length as u64;
            bytes = &bytes[length..];
            if self.block.len() == BLOCK_BYTES {
                self.end_block()?;
            }
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        if let Some(split) = &mut self.split {
            let mut block = zstd::bulk::compress(&self.block, 1)?;
            block.shrink_to_fit();
            self.memory_bytes += size_of_val(&block) + block.len();
            split.blocks.push(block);
        }
        if self.memory_bytes > MAX_MEMORY_BYTES {
            self.split = None;
        }
        self.block.clear();
        Ok(())
    }
}

impl<R: Read> Read for Splitter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.record(&buffer[..read])?;
        Ok(read)
    }
}

impl<W: Write> Write for Splitter<W> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(buffer)?;
        self.record(&buffer[..written])?;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
