//! Finds the blocks of a file that differ from the receiver's copy.
//!
//! A digest is taken from the very bytes that are sent. It therefore describes the copy correctly,
//! however the file changes while it is read.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;

use super::instruction::Instruction;
use crate::sparse;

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

/// The first half of a BLAKE3 hash.
type Digest = [u8; 16];

/// The blocks of the receiver's copy, ordered by their offsets. The rest of the copy is a hole.
#[derive(Default)]
pub(super) struct Blocks(Box<[(u64, Digest)]>);

pub(super) struct Scanner {
    block_bytes: usize,
    buffer: Vec<u8>,
    since_heartbeat: usize,
}

impl Scanner {
    pub(super) fn new(tree_bytes: u64) -> Self {
        let fitting = (tree_bytes / MAX_BLOCKS).next_power_of_two();
        let block_bytes = fitting.clamp(MIN_BLOCK_BYTES, MAX_BLOCK_BYTES) as usize;
        Self {
            block_bytes,
            buffer: vec![0; block_bytes.max(BATCH_BYTES)],
            since_heartbeat: 0,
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
        let offsets = self.offsets(file, size, known)?;
        let (step, batch_len) = (self.block_bytes, self.buffer.len() / self.block_bytes);
        let runs = offsets.chunk_by(|one, next| one + step as u64 == *next);
        let mut blocks = Vec::with_capacity(offsets.len());
        for batch in runs.flat_map(|run| run.chunks(batch_len)) {
            let start = batch[0];
            let length = (size - start).min((batch.len() * step) as u64) as usize;
            let bytes = &mut self.buffer[..length];
            read_or_zero(file, bytes, start)?;
            let first = blocks.len();
            blocks.extend(batch.iter().copied().zip(bytes.chunks(step).map(digest)));
            let changed: Vec<usize> = (0..batch.len())
                .filter(|index| known.0.binary_search(&blocks[first + index]).is_err())
                .collect();
            for run in changed.chunk_by(|one, next| one + 1 == *next) {
                let range = run[0] * step..length.min((run[0] + run.len()) * step);
                Instruction::Data {
                    offset: batch[run[0]],
                }
                .write(&bytes[range], output)?;
            }
            self.heartbeat(length, output)?;
        }
        Ok(Blocks(blocks.into()))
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

fn digest(block: &[u8]) -> Digest {
    let mut digest = Digest::default();
    digest.copy_from_slice(&blake3::hash(block).as_bytes()[..size_of::<Digest>()]);
    digest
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
