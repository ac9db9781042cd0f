//! Sparse files: an archive has only their data, and a map with the offset of each part.
//!
//! ```text
//! file      ▓▓▓▓░░░░░░░░▓▓▓░░░░░      map: (0, 4) (12, 3), size 20
//! archive   ▓▓▓▓▓▓▓
//! ```
//!
//! GNU tar has used four forms of the map, and tools still read all of them:
//!
//! | format | location of the map |
//! |---|---|
//! | old GNU (`tar -S`) | the header of type `S`, and the blocks that follow it |
//! | PAX 0.0 | repeated `GNU.sparse.offset` and `GNU.sparse.numbytes` |
//! | PAX 0.1 | `GNU.sparse.map` |
//! | PAX 1.0 (bsdtar, `tar -S --format=posix`) | decimal lines before the content |
//!
//! Source: GNU tar manual, "Storing Sparse Files".

use std::collections::VecDeque;

/// A position in a sparse file, and the parts that follow it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sparse {
    position: u64,
    size: u64,
    /// Offset and length of the remaining parts, in order.
    parts: VecDeque<(u64, u64)>,
}

impl Sparse {
    /// Returns `None` for an invalid map. `map` has alternating offsets and lengths. The lengths
    /// must sum to `content`, the number of bytes in the archive.
    pub(super) fn new(size: u64, content: u64, map: &[u64]) -> Option<Self> {
        let (mut parts, mut end, mut sum) = (VecDeque::new(), 0, 0_u64);
        let (pairs, []) = map.as_chunks::<2>() else {
            return None;
        };
        for [offset, length] in pairs {
            if *offset < end {
                return None;
            }
            end = offset.checked_add(*length)?;
            sum = sum.checked_add(*length)?;
            if *length > 0 {
                parts.push_back((*offset, *length));
            }
        }
        (end <= size && sum == content).then_some(Self {
            position: 0,
            size,
            parts,
        })
    }

    /// Returns the size of the whole file in bytes, including holes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the length of the hole at the current position, or 0 within a part.
    pub(super) fn hole(&self) -> u64 {
        let end = self.parts.front().map_or(self.size, |(offset, _)| *offset);
        end.saturating_sub(self.position)
    }

    /// Returns the remaining bytes of the current part or, within a hole, of the next part.
    pub(super) fn part(&self) -> u64 {
        self.parts.front().map_or(0, |(offset, length)| {
            offset + length - self.position.max(*offset)
        })
    }

    /// Moves the position, at most by [`Self::hole`] or, within a part, by [`Self::part`].
    pub(super) fn advance(&mut self, bytes: u64) {
        self.position += bytes;
        if let Some((offset, length)) = self.parts.front()
            && self.position == offset + length
        {
            self.parts.pop_front();
        }
    }
}
