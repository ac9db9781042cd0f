//! Finds the holes in a file, and describes them in the format that tar programs understand (PAX
//! 1.0): decimal lines before the data, giving the number of parts and then the offset and length
//! of each.
//!
//! Source: GNU tar manual, "Storing Sparse Files".

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};

/// Minimum hole size. A shorter hole costs more in the map than it saves.
const MIN_HOLE_BYTES: u64 = 16 << 10;
/// Maximum number of parts. Readers accept maps of up to one mebibyte, which leaves some headroom.
const MAX_PARTS: usize = 16 << 10;

/// A part of a file that has data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) offset: u64,
    pub(super) length: u64,
}

impl Part {
    pub(super) fn end(&self) -> u64 {
        self.offset + self.length
    }
}

/// Returns the data parts within the first `size` bytes, in order. For a file with very many holes,
/// only the long holes are kept.
pub(super) fn data(file: &File, size: u64) -> io::Result<Vec<Part>> {
    let mut parts: Vec<Part> = Vec::new();
    let mut min_hole = MIN_HOLE_BYTES;
    let mut end = 0;
    while let Some(part) = next_part(file, end, size)? {
        end = part.end();
        add(&mut parts, part, min_hole);
        while parts.len() > MAX_PARTS {
            min_hole = min_hole.saturating_mul(2);
            for part in std::mem::take(&mut parts) {
                add(&mut parts, part, min_hole);
            }
        }
    }
    Ok(parts)
}

/// Copies the content of a file that does not change meanwhile to an empty file, preserving all holes.
pub fn copy_with_holes(source: &mut File, target: &mut File) -> io::Result<()> {
    let size = source.metadata()?.len();
    target.set_len(size)?;
    let mut end = 0;
    while let Some(part) = next_part(source, end, size)? {
        end = part.end();
        source.seek(SeekFrom::Start(part.offset))?;
        target.seek(SeekFrom::Start(part.offset))?;
        io::copy(&mut source.by_ref().take(part.length), target)?;
    }
    Ok(())
}

/// Returns the first data part between `start` and `size`.
fn next_part(file: &File, start: u64, size: u64) -> nix::Result<Option<Part>> {
    if start >= size {
        return Ok(None);
    }
    let bounds = seek(file, start, Whence::SeekData)
        .and_then(|offset| Ok((offset, seek(file, offset, Whence::SeekHole)?)));
    match bounds {
        Ok((offset, end)) => Ok((offset < size).then(|| Part {
            offset,
            length: end.min(size).saturating_sub(offset),
        })),
        // The rest is a hole, or the file has shrunk.
        Err(Errno::ENXIO) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// Appends a part. If the preceding hole is short, it is treated as data.
fn add(parts: &mut Vec<Part>, part: Part, min_hole: u64) {
    match parts.last_mut() {
        Some(last) if part.offset - last.end() < min_hole => {
            last.length = part.end() - last.offset;
        }
        _ => parts.push(part),
    }
}

fn seek(file: &File, offset: u64, whence: Whence) -> nix::Result<u64> {
    let offset = i64::try_from(offset).map_err(|_| Errno::EFBIG)?;
    lseek(file, offset, whence).map(i64::cast_unsigned)
}

/// Returns the map that precedes the data, padded to whole blocks.
pub(super) fn map(parts: &[Part], size: u64) -> Vec<u8> {
    // Without a final part, a trailing hole would be lost.
    let end = Part {
        offset: size,
        length: 0,
    };
    let has_hole_at_end = parts.last().is_none_or(|last| last.end() < size);
    let all = parts.iter().chain(has_hole_at_end.then_some(&end));
    let lines = all
        .clone()
        .map(|part| format!("{}\n{}\n", part.offset, part.length));
    let mut text = format!("{}\n", all.clone().count());
    text.extend(lines);
    let mut bytes = text.into_bytes();
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(parts: &[(u64, u64)], min_hole: u64, expected: &[(u64, u64)]) {
        let mut merged = Vec::new();
        for (offset, length) in parts {
            let (offset, length) = (*offset, *length);
            add(&mut merged, Part { offset, length }, min_hole);
        }
        let merged: Vec<_> = merged
            .iter()
            .map(|part| (part.offset, part.length))
            .collect();
        assert_eq!(merged, expected);
    }

    #[test]
    fn short_holes_become_data() {
        check(&[(0, 4), (8, 4), (100, 1)], 10, &[(0, 12), (100, 1)]);
        check(&[(0, 4), (8, 4)], 4, &[(0, 4), (8, 4)]);
    }

    #[test]
    fn a_copy_has_the_same_content_and_holes() {
        use std::os::unix::fs::{FileExt as _, MetadataExt as _};

        let [mut source, mut target] = [(); 2].map(|()| tempfile::tempfile().unwrap());
        let mut expected = vec![0; 4 << 20];
        source.set_len(4 << 20).unwrap();
        for offset in [1 << 20, 2 << 20] {
            source.write_all_at(b"data", offset as u64).unwrap();
            expected[offset..offset + 4].copy_from_slice(b"data");
        }
        copy_with_holes(&mut source, &mut target).unwrap();
        let mut copied = Vec::new();
        target.rewind().unwrap();
        target.read_to_end(&mut copied).unwrap();
        assert!(copied == expected);
        assert!(target.metadata().unwrap().blocks() * 512 < 1 << 20);
    }

    #[test]
    fn map_records_a_trailing_hole() {
        let part = Part {
            offset: 4,
            length: 6,
        };
        assert!(map(&[part], 10).starts_with(b"1\n4\n6\n\0"));
        assert!(map(&[part], 11).starts_with(b"2\n4\n6\n11\n0\n\0"));
        assert!(map(&[], 7).starts_with(b"1\n7\n0\n\0"));
        assert_eq!(map(&[], 7).len(), 512);
    }
}
