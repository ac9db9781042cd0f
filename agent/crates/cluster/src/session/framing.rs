//! Splits frames into chunks and reassembles them.
//!
//! ```text
//! bulk:   [ assignment, 3 MB ──────────────────────── ]
//! urgent:          [heartbeat]      [heartbeat]
//! wire:   b b b b b  u   b b b b b b  u   b b b b b B      one chunk: length · lane and end · bytes
//! ```
//!
//! An urgent frame waits for at most one bulk chunk. Each received chunk shows that the peer is
//! alive, even while it is busy with a large frame.

use thiserror::Error;

/// Maximum payload of one chunk, which takes 13 ms on a 10 Mbit/s link.
pub(crate) const MAX_CHUNK_BYTES: usize = 16 * 1024;
/// Size of the header before each chunk.
pub(crate) const HEADER_BYTES: usize = 5;
/// The largest frame: an assignment of thousands of containers with their secrets.
pub(crate) const MAX_FRAME_BYTES: usize = 64 * 1024 * 1024;

const BULK: u8 = 1;
const LAST: u8 = 2;

/// A connection has two lanes: an urgent frame overtakes a large one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Urgent,
    Bulk,
}

/// An invalid chunk or frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FramingError {
    #[error("a chunk of {length} bytes")]
    ChunkLength { length: usize },
    #[error("a chunk with unknown flags ({flags})")]
    ChunkFlags { flags: u8 },
    #[error("a frame of more than {MAX_FRAME_BYTES} bytes")]
    FrameTooLarge,
}

/// The header of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkHeader {
    pub length: usize,
    flags: u8,
}

impl ChunkHeader {
    /// # Errors
    ///
    /// Returns [`FramingError`] for a header that a [`FrameSplitter`] would never produce.
    pub fn parse(bytes: [u8; HEADER_BYTES]) -> Result<Self, FramingError> {
        let [a, b, c, d, flags] = bytes;
        let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
        if length > MAX_CHUNK_BYTES {
            return Err(FramingError::ChunkLength { length });
        }
        if flags & !(BULK | LAST) != 0 {
            return Err(FramingError::ChunkFlags { flags });
        }
        Ok(Self { length, flags })
    }
}

/// Splits outgoing frames into chunks, one frame per lane at a time.
#[derive(Debug, Default)]
pub struct FrameSplitter {
    urgent: PartialFrame,
    bulk: PartialFrame,
}

#[derive(Debug, Default)]
struct PartialFrame {
    frame: Vec<u8>,
    sent: usize,
    is_pending: bool,
}

impl FrameSplitter {
    /// Returns whether the lane can accept another frame.
    pub fn is_free(&self, lane: Lane) -> bool {
        match lane {
            Lane::Urgent => !self.urgent.is_pending,
            Lane::Bulk => !self.bulk.is_pending,
        }
    }

    /// Queues a frame. The lane must be free, otherwise its current frame is lost.
    ///
    /// # Errors
    ///
    /// Returns [`FramingError::FrameTooLarge`] without queuing anything.
    pub fn push(&mut self, lane: Lane, frame: Vec<u8>) -> Result<(), FramingError> {
        if frame.len() > MAX_FRAME_BYTES {
            return Err(FramingError::FrameTooLarge);
        }
        let partial = PartialFrame {
            frame,
            sent: 0,
            is_pending: true,
        };
        match lane {
            Lane::Urgent => self.urgent = partial,
            Lane::Bulk => self.bulk = partial,
        }
        Ok(())
    }

    /// Returns the next chunk with its header, or `None` if both lanes are free.
    pub(crate) fn next_chunk(&mut self) -> Option<Vec<u8>> {
        let (partial, lane) = if self.urgent.is_pending {
            (&mut self.urgent, 0)
        } else if self.bulk.is_pending {
            (&mut self.bulk, BULK)
        } else {
            return None;
        };
        let end = partial.frame.len().min(partial.sent + MAX_CHUNK_BYTES);
        let bytes = partial.frame.get(partial.sent..end).unwrap_or_default();
        let last = if end == partial.frame.len() { LAST } else { 0 };
        let mut chunk = Vec::with_capacity(HEADER_BYTES + bytes.len());
        // The length fits: it is at most `MAX_CHUNK_BYTES`.
        chunk.extend(u32::try_from(bytes.len()).unwrap_or(0).to_be_bytes());
        chunk.push(lane | last);
        chunk.extend_from_slice(bytes);
        partial.sent = end;
        if last == LAST {
            *partial = PartialFrame::default();
        }
        Some(chunk)
    }
}

/// Reassembles received chunks into frames.
#[derive(Debug, Default)]
pub struct FrameAssembler {
    urgent: Vec<u8>,
    bulk: Vec<u8>,
}

impl FrameAssembler {
    /// Adds a chunk. Returns the frame if this was its last chunk.
    ///
    /// # Errors
    ///
    /// Returns [`FramingError::FrameTooLarge`] for a frame that is larger than any peer may send.
    pub fn push(
        &mut self,
        header: ChunkHeader,
        bytes: &[u8],
    ) -> Result<Option<Vec<u8>>, FramingError> {
        let frame = match header.flags & BULK {
            0 => &mut self.urgent,
            _ => &mut self.bulk,
        };
        if frame.len() + bytes.len() > MAX_FRAME_BYTES {
            return Err(FramingError::FrameTooLarge);
        }
        frame.extend_from_slice(bytes);
        if header.flags & LAST == 0 {
            return Ok(None);
        }
        Ok(Some(std::mem::take(frame)))
    }
}

#[cfg(test)]
mod tests;
