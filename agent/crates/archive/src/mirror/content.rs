//! Gives a file the content of another: by a reflink if the file system has them, and otherwise by
//! writing the blocks that differ.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::time::Instant;

use crate::{parallel, reserve, sparse};

/// The unit of reading. Two of them fit in a CPU's cache.
const CHUNK_BYTES: usize = 128 << 10;
/// The unit of writing: the page size of PostgreSQL.
const BLOCK_BYTES: usize = 8 << 10;
const MIN_CHUNKS_PER_THREAD: usize = 32;

pub(super) fn copy(source: &File, copy: &File, deadline: Option<Instant>) -> io::Result<()> {
    let size = source.metadata()?.len();
    if copy.metadata()?.len() != size {
        copy.set_len(size)?;
    }
    if size == 0 || rustix::fs::ioctl_ficlone(copy, source).is_ok() {
        return Ok(());
    }
    // Data in the copy may be a hole in the source by now.
    let parts = [sparse::data(source, size)?, sparse::data(copy, size)?].concat();
    let chunks = |part: sparse::Part| {
        (part.offset - part.offset % CHUNK_BYTES as u64..part.end()).step_by(CHUNK_BYTES)
    };
    let mut offsets = Vec::from_iter(parts.into_iter().flat_map(chunks));
    offsets.sort();
    offsets.dedup();
    parallel::in_shares(&offsets, MIN_CHUNKS_PER_THREAD, |share| {
        copy_chunks(source, copy, size, share, deadline)
    })
    .map(drop)
}

fn copy_chunks(
    source: &File,
    copy: &File,
    size: u64,
    offsets: &[u64],
    deadline: Option<Instant>,
) -> io::Result<()> {
    let length_at = |offset: u64| (size - offset).min(CHUNK_BYTES as u64) as usize;
    let (mut new, mut old) = (vec![0; length_at(0)], vec![0; length_at(0)]);
    for &offset in offsets {
        check_deadline(deadline)?;
        let (new, old) = (&mut new[..length_at(offset)], &mut old[..length_at(offset)]);
        match source.read_exact_at(new, offset) {
            // The file has shrunk. Its new change time has it read again.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            result => result?,
        }
        copy.read_exact_at(old, offset)?;
        let blocks = new.chunks(BLOCK_BYTES).zip(old.chunks(BLOCK_BYTES));
        for ((new, old), at) in blocks
            .zip((offset..).step_by(BLOCK_BYTES))
            .filter(|((new, old), _)| new != old)
        {
            // Only filling a hole takes space.
            if [0; BLOCK_BYTES].starts_with(old) {
                reserve::check(copy, new.len())?;
            }
            copy.write_all_at(new, at)?;
        }
    }
    Ok(())
}

pub(super) fn check_deadline(deadline: Option<Instant>) -> io::Result<()> {
    match deadline {
        Some(deadline) if Instant::now() >= deadline => Err(io::ErrorKind::TimedOut.into()),
        Some(_) | None => Ok(()),
    }
}
