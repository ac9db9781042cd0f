//! Writes the frames of a delta. A whole layer is compressed only as much as its link leaves time for.

use std::io;
use std::time::{Duration, Instant};

use zstd::zstd_safe::{self, CCtx, CParameter};

use super::matching::Pairing;
use super::{ByteRange, Frame, WINDOW_BYTES, read_prefix};
use crate::assemble::LayerArchive;
use crate::digest::Digest;

/// zstd levels, from its default to little more than a copy.
const LEVELS: [i32; 4] = [3, 1, -5, -100];
/// The level is reconsidered after this many bytes. Fewer may only have filled buffers.
const SAMPLE_BYTES: usize = 16 << 20;

pub(crate) struct Encoder {
    layer: LayerArchive,
    base: Option<(LayerArchive, Pairing)>,
}

impl Encoder {
    pub(crate) fn new(layer: LayerArchive, base: Option<LayerArchive>) -> Self {
        let pairing = base
            .as_ref()
            .map(|base| Pairing::new(&layer.split, &base.split));
        Self {
            layer,
            base: base.zip(pairing),
        }
    }

    pub(crate) fn base(&self) -> Option<Digest> {
        Some(self.base.as_ref()?.0.diff_id)
    }

    /// Returns the size of the archive in bytes.
    pub(crate) fn archive_size(&self) -> u64 {
        self.layer.split.size
    }

    /// Returns the size of the delta in bytes, on a slow link.
    pub(crate) fn measure(mut self) -> io::Result<u64> {
        let starts = (0..self.archive_size()).step_by(WINDOW_BYTES as usize);
        starts
            .map(|start| Ok(self.frame(start, LEVELS[0])?.len() as u64))
            .sum()
    }

    /// Encodes the archive from byte `offset` on. `send` blocks while the link is busy.
    pub(crate) fn run(
        mut self,
        offset: u64,
        send: &mut dyn FnMut(Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pace = Pace::default();
        for start in (offset..self.archive_size()).step_by(WINDOW_BYTES as usize) {
            let started_at = Instant::now();
            let frame = self.frame(start, LEVELS[pace.step])?;
            let (bytes, encoding) = (frame.len(), started_at.elapsed());
            send(frame)?;
            pace.record(bytes, encoding, started_at.elapsed() - encoding);
        }
        Ok(())
    }

    fn frame(&mut self, start: u64, level: i32) -> io::Result<Vec<u8>> {
        let size = (self.archive_size() - start).min(WINDOW_BYTES);
        let mut window = vec![0; size as usize];
        self.layer.read_exact_at(&mut window, start)?;
        let mut frame = Frame {
            size,
            ..Frame::default()
        };
        let mut prefix = Vec::new();
        if let Some((base, pairing)) = &mut self.base {
            let ranges = pairing.ranges(
                &self.layer.split,
                &base.split,
                ByteRange {
                    start,
                    end: start + size,
                },
            );
            match read_prefix(base, &ranges) {
                Ok(read) => {
                    (prefix, frame.ranges, frame.base) = (read, ranges, base.diff_id.to_string())
                }
                Err(error) => {
                    tracing::warn!(layer = %base.diff_id, %error, "cannot read the base of a delta; sending the rest in full");
                    self.base = None;
                }
            }
        }
        if prefix != window {
            frame.data = compress(&window, &prefix, level)?;
        }
        Ok(frame.to_bytes())
    }
}

fn compress(window: &[u8], prefix: &[u8], level: i32) -> io::Result<Vec<u8>> {
    let failed = |code| io::Error::other(zstd_safe::get_error_name(code));
    let mut context = CCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?;
    context
        .set_parameter(CParameter::CompressionLevel(level))
        .map_err(failed)?;
    if !prefix.is_empty() {
        // The default tables would cover only the end of the prefix.
        for parameter in [
            CParameter::WindowLog(24),
            CParameter::HashLog(20),
            CParameter::EnableLongDistanceMatching(true),
        ] {
            context.set_parameter(parameter).map_err(failed)?;
        }
        context.ref_prefix(prefix).map_err(failed)?;
    }
    let mut data = Vec::with_capacity(zstd_safe::compress_bound(window.len()));
    context.compress2(&mut data, window).map_err(failed)?;
    Ok(data)
}

/// Chooses the level, like `zstd --adapt`.
#[derive(Default)]
struct Pace {
    /// An index into [`LEVELS`].
    step: usize,
    bytes: usize,
    encoding: Duration,
    waiting: Duration,
}

impl Pace {
    fn record(&mut self, bytes: usize, encoding: Duration, waiting: Duration) {
        self.bytes += bytes;
        self.encoding += encoding;
        self.waiting += waiting;
        if self.bytes < SAMPLE_BYTES {
            return;
        }
        let step = match self.waiting {
            waiting if waiting > self.encoding / 2 => self.step.saturating_sub(1),
            waiting if waiting < self.encoding / 10 => (self.step + 1).min(LEVELS.len() - 1),
            _ => self.step,
        };
        *self = Self {
            step,
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_link() {
        let mut pace = Pace::default();
        let levels = [900, 0, 0, 0, 0, 30, 900, 900].map(|waiting| {
            pace.record(
                SAMPLE_BYTES,
                Duration::from_millis(100),
                Duration::from_millis(waiting),
            );
            LEVELS[pace.step]
        });
        assert_eq!(levels, [3, 1, -5, -100, -100, -100, -5, 1]);
    }
}
