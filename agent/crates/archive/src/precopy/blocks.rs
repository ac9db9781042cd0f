//! Finds the blocks of a file that differ from the receiver's copy.
//!
//! A digest is taken from the very bytes that are sent. It therefore describes the copy correctly,
//! however the file changes while it is read.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;

use twox_hash::XxHash3_128;

use super::instruction::Instruction;
use crate::{parallel, sparse};

/// The page size of PostgreSQL. Databases change scattered pages, so larger blocks would resend much more.
const MIN_BLOCK_BYTES: u64 = 8 << 10;
const MAX_BLOCK_BYTES: u64 = 16 << 20;
/// Larger trees get larger blocks, so that their digests take at most 12 MiB.
const MAX_BLOCKS: u64 = 1 << 19;
/// Adjacent blocks are read and sent together, up to this size.
const BATCH_BYTES: usize = 256 << 10;
/// After this many bytes, something is sent even if nothing has changed, so that the transfer does
/// not seem to have stalled.
const HEARTBEAT_BYTES: usize = 64 << 20;
const MIN_BYTES_PER_THREAD: usize = 4 << 20;

/// A 128-bit XXH3 hash. As bytes, it needs no padding in a [`Block`].
type Digest = [u8; 16];
/// An offset, and the digest of the bytes there.
type Block = (u64, Digest);

/// The blocks of the receiver's copy, ordered by their offsets. The rest of the copy is a hole.
#[derive(Default)]
pub(super) struct Blocks(Box<[Block]>);

pub(super) struct Scanner {
    block_bytes: usize,
    since_heartbeat: usize,
    /// Random and never sent, because XXH3 does not resist collisions for a known seed.
    seed: u64,
}

impl Scanner {
    pub(super) fn new(tree_bytes: u64) -> Self {
        let fitting = (tree_bytes / MAX_BLOCKS).next_power_of_two();
        let block_bytes = fitting.clamp(MIN_BLOCK_BYTES, MAX_BLOCK_BYTES) as usize;
        Self {
            block_bytes,
            since_heartbeat: 0,
            seed: rand::random(),
        }
    }

    /// Sends the differences in the first `size` bytes, and returns the copy's new blocks.
    pub(super) fn send(
        &mut self,
        file: &File,
        size: u64,
        known: &Blocks,
        output: &mut dyn Write,
    ) -> io::Result<Blocks> {
        let (offsets, step) = (self.offsets(file, size, known)?, self.block_bytes);
        let mut blocks = Vec::with_capacity(offsets.len());
        for window in offsets.chunks(HEARTBEAT_BYTES / step) {
            let mut current = self.unchanged(file, size, window, known)?;
            let mut changed = window.to_vec();
            changed.retain(|offset| current.binary_search_by_key(offset, |it| it.0).is_err());
            current.extend(self.read(file, size, &changed, |offset, bytes| {
                Instruction::Data { offset }.write(bytes, output)
            })?);
            current.sort_by_key(|it| it.0);
            blocks.extend(current);
            self.heartbeat(window.len() * step, output)?;
        }
        Ok(Blocks(blocks.into()))
    }

    /// Returns the blocks at these offsets that the copy already has.
    fn unchanged(
        &self,
        file: &File,
        size: u64,
        offsets: &[u64],
        known: &Blocks,
    ) -> io::Result<Vec<Block>> {
        let copied =
            offsets.partition_point(|offset| known.0.last().is_some_and(|last| *offset <= last.0));
        let shares = parallel::in_shares(
            &offsets[..copied],
            MIN_BYTES_PER_THREAD.div_ceil(self.block_bytes),
            |share| {
                let mut blocks = self.read(file, size, share, |_, _| Ok(()))?;
                blocks.retain(|it| known.0.binary_search(it).is_ok());
                Ok(blocks)
            },
        );
        Ok(shares?.concat())
    }

    /// Reads and digests the blocks at these offsets. `on_batch` gets adjacent ones together.
    fn read(
        &self,
        file: &File,
        size: u64,
        offsets: &[u64],
        mut on_batch: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<Vec<Block>> {
        let (step, batch_len) = (self.block_bytes, BATCH_BYTES.div_ceil(self.block_bytes));
        let (mut buffer, mut blocks) = (vec![0; batch_len.min(offsets.len()) * step], Vec::new());
        let runs = offsets.chunk_by(|one, next| one + step as u64 == *next);
        for batch in runs.flat_map(|run| run.chunks(batch_len)) {
            let bytes = &mut buffer[..(size - batch[0]).min((batch.len() * step) as u64) as usize];
            read_or_zero(file, bytes, batch[0])?;
            let digests = bytes.chunks(step).map(|block| self.digest(block));
            blocks.extend(batch.iter().copied().zip(digests));
            on_batch(batch[0], bytes)?;
        }
        Ok(blocks)
    }

    fn digest(&self, block: &[u8]) -> Digest {
        XxHash3_128::oneshot_with_seed(self.seed, block).to_le_bytes()
    }

    /// Returns the blocks that have data in the file or in its copy: data can become a hole.
    fn offsets(&self, file: &File, size: u64, known: &Blocks) -> io::Result<Vec<u64>> {
        let copied = known.0.iter().map(|(offset, _)| *offset);
        let mut offsets: Vec<u64> = copied.filter(|offset| *offset < size).collect();
        for part in sparse::data(file, size)? {
            let first = part.offset - part.offset % self.block_bytes as u64;
            offsets.extend((first..part.end()).step_by(self.block_bytes));
        }
        offsets.sort();
        offsets.dedup();
        Ok(offsets)
    }

    fn heartbeat(&mut self, read: usize, output: &mut dyn Write) -> io::Result<()> {
        self.since_heartbeat += read;
        if self.since_heartbeat < HEARTBEAT_BYTES {
            return Ok(());
        }
        self.since_heartbeat = 0;
        Instruction::Data { offset: 0 }.write(&[], output)?;
        output.flush()
    }
}

/// Fills the buffer with zeros if the file has shrunk. Its new change time has it read again.
fn read_or_zero(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    match file.read_exact_at(buffer, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            buffer.fill(0);
            Ok(())
        }
        result => result,
    }
}
