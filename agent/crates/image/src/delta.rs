//! Encodes a layer's archive against a base: another layer, which the receiver already has.
//!
//! ```text
//! archive   [ 2 MiB ][ 2 MiB ] …
//!               │ zstd, with the [matching] ranges of the base as its prefix (`zstd --patch-from`)
//! delta     [length][`Frame`][length][`Frame`] …
//! ```
//!
//! Frames are independent. Memory therefore does not grow with the layer, and a transfer can continue at
//! another node. Without a base, a delta is simply the compressed archive.

mod encode;
pub(crate) mod matching;

use std::io::{self, BufRead, Read};

use prost::Message;
use zstd::zstd_safe::{self, DCtx};

pub(crate) use self::encode::Encoder;
use crate::assemble::LayerArchive;
use crate::digest::Digest;

/// Bytes of the archive per frame.
const WINDOW_BYTES: u64 = 2 << 20;
const MAX_PREFIX_BYTES: u64 = 12 << 20;
const MAX_FRAME_BYTES: usize = 3 << 20;
/// Each file takes at least two tar blocks, and gets at most two ranges.
const MAX_RANGES: usize = 8192;
const LENGTH_BYTES: usize = 4;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Frame {
    /// The decoded size in bytes.
    #[prost(uint64, tag = "1")]
    pub(crate) size: u64,
    /// The diff ID of the base, if there are ranges.
    #[prost(string, tag = "2")]
    base: String,
    /// The parts of the base's archive that form the prefix.
    #[prost(message, repeated, tag = "3")]
    ranges: Vec<ByteRange>,
    /// A zstd frame. Empty if the prefix itself is the content.
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ByteRange {
    #[prost(uint64, tag = "1")]
    start: u64,
    #[prost(uint64, tag = "2")]
    end: u64,
}

impl Frame {
    /// Parses the frame at the start of `bytes`, and returns it with its encoded length. Returns `None` if
    /// it is incomplete.
    pub(crate) fn parse(bytes: &[u8]) -> io::Result<Option<(Self, usize)>> {
        let Some((length, rest)) = bytes.split_first_chunk() else {
            return Ok(None);
        };
        let Some(body) = rest.get(..body_length(*length)?) else {
            return Ok(None);
        };
        Ok(Some((Self::of_body(body)?, LENGTH_BYTES + body.len())))
    }

    fn of_body(body: &[u8]) -> io::Result<Self> {
        let frame = Self::decode(body)?;
        if !(1..=WINDOW_BYTES).contains(&frame.size) || frame.ranges.len() > MAX_RANGES {
            return Err(damaged("a frame has an invalid size"));
        }
        Ok(frame)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let body = self.encode_to_vec();
        [&(body.len() as u32).to_le_bytes()[..], &body].concat()
    }
}

fn body_length(bytes: [u8; LENGTH_BYTES]) -> io::Result<usize> {
    match u32::from_le_bytes(bytes) as usize {
        length @ ..=MAX_FRAME_BYTES => Ok(length),
        _ => Err(damaged("a frame is too long")),
    }
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the delta is damaged: {reason}"),
    )
}

fn read_prefix(base: &mut LayerArchive, ranges: &[ByteRange]) -> io::Result<Vec<u8>> {
    let total = ranges.iter().try_fold(0_u64, |sum, it| {
        sum.checked_add(it.end.checked_sub(it.start)?)
    });
    let total = total
        .filter(|total| *total <= MAX_PREFIX_BYTES)
        .ok_or_else(|| damaged("a range is invalid"))?;
    let mut prefix = vec![0; total as usize];
    let mut filled = 0;
    for range in ranges {
        let length = (range.end - range.start) as usize;
        base.read_exact_at(&mut prefix[filled..filled + length], range.start)?;
        filled += length;
    }
    Ok(prefix)
}

/// Reads the archive that a delta encodes. The caller verifies its digest.
pub(crate) struct Decoder<R, F> {
    delta: R,
    open_base: F,
    base: Option<LayerArchive>,
    window: io::Cursor<Vec<u8>>,
}

impl<R: BufRead, F: Fn(&Digest) -> io::Result<LayerArchive>> Decoder<R, F> {
    pub(crate) fn new(delta: R, open_base: F) -> Self {
        Self {
            delta,
            open_base,
            base: None,
            window: io::Cursor::default(),
        }
    }

    fn next_window(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; LENGTH_BYTES];
        self.delta.read_exact(&mut length)?;
        let mut body = vec![0; body_length(length)?];
        self.delta.read_exact(&mut body)?;
        let frame = Frame::of_body(&body)?;
        let prefix = self.prefix(&frame)?;
        let window = if frame.data.is_empty() {
            prefix
        } else {
            decompress(&frame, &prefix)?
        };
        if window.len() as u64 != frame.size {
            return Err(damaged("a frame does not have its declared size"));
        }
        Ok(window)
    }

    fn prefix(&mut self, frame: &Frame) -> io::Result<Vec<u8>> {
        if frame.ranges.is_empty() {
            return Ok(Vec::new());
        }
        let id: Digest = frame
            .base
            .parse()
            .map_err(|_| damaged("its base is not a digest"))?;
        let base = match &mut self.base {
            Some(base) if base.diff_id == id => base,
            other => other.insert((self.open_base)(&id)?),
        };
        read_prefix(base, &frame.ranges)
    }
}

fn decompress(frame: &Frame, prefix: &[u8]) -> io::Result<Vec<u8>> {
    let failed = |code| damaged(zstd_safe::get_error_name(code));
    let mut window = Vec::with_capacity(frame.size as usize);
    let mut context = DCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
    context.ref_prefix(prefix).map_err(failed)?;
    context
        .decompress(&mut window, &frame.data)
        .map_err(failed)?;
    Ok(window)
}

impl<R: BufRead, F: Fn(&Digest) -> io::Result<LayerArchive>> Read for Decoder<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.window.fill_buf()?.is_empty() && !self.delta.fill_buf()?.is_empty() {
            self.window = io::Cursor::new(self.next_window()?);
        }
        self.window.read(buffer)
    }
}
