//! Decompresses gzip, zstd, xz and bzip2 streams in this process. The format is detected from the
//! first bytes.
//!
//! Media types and file names are ignored. No helper program is ever run (CVE-2019-14271). Memory
//! is bounded: a zstd window may be up to 128 MiB, as `zstd -d` allows, and so may an xz
//! dictionary.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use bzip2::bufread::BzDecoder;
use flate2::bufread::{GzDecoder, MultiGzDecoder};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use xz4rust::{DICT_SIZE_MIN, XzDecoder, XzNextBlockResult};

const BUFFER_BYTES: usize = 256 * 1024;
/// Buffers between the thread that decompresses and the thread that consumes the content.
const READ_AHEAD_BUFFERS: usize = 8;
/// Maximum xz dictionary size. `xz -9` needs half of it.
const MAX_XZ_DICTIONARY_BYTES: usize = 128 * 1024 * 1024;

const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = b"\xfd7zXZ\0";

/// Returns the uncompressed content of a stream. Zeros may follow a compressed stream, because
/// bsdtar pads what it writes to a pipe.
///
/// # Errors
///
/// Returns an error when reading fails.
pub fn decompress<'a>(reader: impl Read + Send + 'a) -> io::Result<Box<dyn Read + Send + 'a>> {
    let (magic, reader) = open(reader)?;
    if magic.starts_with(BZIP2) {
        return Ok(Box::new(Members::new(
            reader,
            BzDecoder::new,
            BzDecoder::into_inner,
        )));
    }
    if magic == XZ {
        return Ok(Box::new(Xz::new(reader)));
    }
    Ok(match Format::of(&magic)? {
        Format::Gzip => Box::new(Members::new(reader, GzDecoder::new, GzDecoder::into_inner)),
        Format::Zstd => Box::new(Zstd {
            may_be_padded: true,
            ..Zstd::new(reader)
        }),
        Format::Plain => Box::new(reader),
    })
}

/// Returns the uncompressed content of a layer, and its compression format.
///
/// # Errors
///
/// Returns an error when reading fails, and for formats that layers cannot have.
pub fn layer_content<'a>(
    reader: impl Read + Send + 'a,
) -> io::Result<(Format, Box<dyn Read + Send + 'a>)> {
    let (magic, reader) = open(reader)?;
    let format = Format::of(&magic)?;
    Ok((format, format.decompress(reader)))
}

/// Returns a stream in a format that is valid for a layer. Other formats are decompressed.
pub fn as_layer<'a>(reader: impl Read + Send + 'a) -> io::Result<Box<dyn Read + Send + 'a>> {
    let (magic, reader) = open(reader)?;
    match Format::of(&magic) {
        Ok(_) => Ok(Box::new(reader)),
        Err(_) => decompress(reader),
    }
}

/// Returns the first bytes of a stream, and a reader for the whole stream.
fn open<'a>(
    mut reader: impl Read + Send + 'a,
) -> io::Result<(Vec<u8>, Box<dyn BufRead + Send + 'a>)> {
    // A single `read` is not enough, because a pipe may return the bytes one by one.
    let mut magic = Vec::new();
    reader.by_ref().take(6).read_to_end(&mut magic)?;
    let whole = io::Cursor::new(magic.clone()).chain(reader);
    let whole = BufReader::with_capacity(BUFFER_BYTES, whole);
    Ok((magic, Box::new(whole)))
}

/// The compression of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Plain,
    Gzip,
    Zstd,
}

impl Format {
    pub fn of_file(path: &Path) -> io::Result<Self> {
        let mut magic = Vec::new();
        File::open(path)?.take(6).read_to_end(&mut magic)?;
        Self::of(&magic)
    }

    fn decompress<'a>(self, reader: impl BufRead + Send + 'a) -> Box<dyn Read + Send + 'a> {
        match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(reader)),
            Self::Zstd => Box::new(Zstd::new(reader)),
            Self::Plain => Box::new(reader),
        }
    }

    pub fn of(magic: &[u8]) -> io::Result<Self> {
        match magic {
            [0x1f, 0x8b, ..] => Ok(Self::Gzip),
            // The second pattern is a skippable frame, which has no content.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Ok(Self::Zstd),
            magic if magic.starts_with(BZIP2) => Err(unsupported("bzip2")),
            magic if magic == XZ => Err(unsupported("xz")),
            _ => Ok(Self::Plain),
        }
    }
}

fn unsupported(format: &str) -> io::Error {
    let text = format!("a layer cannot be compressed with {format}: use gzip, zstd or none");
    io::Error::new(io::ErrorKind::Unsupported, text)
}

/// Skips the zeros at the end of a stream, if they come next.
fn skip_padding(reader: &mut impl BufRead) -> io::Result<()> {
    if reader.fill_buf()?.first() != Some(&0) {
        return Ok(());
    }
    loop {
        let input = reader.fill_buf()?;
        if input.is_empty() {
            return Ok(());
        }
        if input.iter().any(|byte| *byte != 0) {
            let text = "the compressed stream continues after its padding";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let length = input.len();
        reader.consume(length);
    }
}

/// Decodes all members of a gzip or bzip2 stream, one after the other.
struct Members<R, D> {
    /// `None` at the end of the stream.
    decoder: Option<D>,
    start: fn(R) -> D,
    finish: fn(D) -> R,
}

impl<R, D> Members<R, D> {
    fn new(reader: R, start: fn(R) -> D, finish: fn(D) -> R) -> Self {
        Self {
            decoder: Some(start(reader)),
            start,
            finish,
        }
    }
}

impl<R: BufRead, D: Read> Read for Members<R, D> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let read = decoder.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            if let Some(mut rest) = self.decoder.take().map(self.finish) {
                skip_padding(&mut rest)?;
                if !rest.fill_buf()?.is_empty() {
                    self.decoder = Some((self.start)(rest));
                }
            }
        }
        Ok(0)
    }
}

/// Decodes all frames of a zstd stream, one after the other.
struct Zstd<R> {
    reader: R,
    decoder: FrameDecoder,
    state: FrameState,
    may_be_padded: bool,
}

enum FrameState {
    Between,
    Inside,
}

impl<R: BufRead> Zstd<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            decoder: FrameDecoder::new(),
            state: FrameState::Between,
            may_be_padded: false,
        }
    }

    /// Starts the next frame, and skips frames without content. Returns false at the end of the stream.
    fn start_frame(&mut self) -> io::Result<bool> {
        while !self.reader.fill_buf()?.is_empty() {
            match self.decoder.reset(&mut self.reader) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(
                        &mut (&mut self.reader).take(u64::from(length)),
                        &mut io::sink(),
                    )?;
                }
                Err(error) => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        error.to_string(),
                    ));
                }
            }
        }
        Ok(false)
    }

    /// Compares the checksum of a finished frame, if it has one. The decoder only computes it.
    fn verify_frame(&self) -> io::Result<()> {
        let expected = self.decoder.get_checksum_from_data();
        if expected.is_some() && expected != self.decoder.get_calculated_checksum() {
            let text = "the zstd stream does not match its checksum";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(())
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.state {
                FrameState::Between => {
                    if !self.start_frame()? {
                        return Ok(0);
                    }
                    self.state = FrameState::Inside;
                }
                FrameState::Inside if self.decoder.can_collect() > 0 => {
                    return self.decoder.read(buffer);
                }
                FrameState::Inside if self.decoder.is_finished() => {
                    self.verify_frame()?;
                    if self.may_be_padded {
                        skip_padding(&mut self.reader)?;
                    }
                    self.state = FrameState::Between;
                }
                FrameState::Inside => {
                    let step = BlockDecodingStrategy::UptoBlocks(1);
                    let decoded = self.decoder.decode_blocks(&mut self.reader, step);
                    decoded.map_err(|error| {
                        io::Error::new(io::ErrorKind::InvalidData, error.to_string())
                    })?;
                }
            }
        }
    }
}

/// Decodes all streams of an xz file, one after the other.
///
/// Source: "The .xz File Format", section 2.
struct Xz<R> {
    reader: R,
    decoder: Box<XzDecoder<'static>>,
    is_inside: bool,
}

impl<R: BufRead> Xz<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            decoder: XzDecoder::in_heap_with_alloc_dict_size(
                DICT_SIZE_MIN,
                MAX_XZ_DICTIONARY_BYTES,
            ),
            is_inside: false,
        }
    }
}

impl<R: BufRead> Read for Xz<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            let input = self.reader.fill_buf()?;
            if input.is_empty() {
                return if self.is_inside {
                    Err(io::ErrorKind::UnexpectedEof.into())
                } else {
                    Ok(0)
                };
            }
            if !self.is_inside {
                let padding = input.iter().take_while(|byte| **byte == 0).count();
                if padding > 0 {
                    self.reader.consume(padding);
                    continue;
                }
                self.decoder.reset();
                self.is_inside = true;
            }
            let decoded = self.decoder.decode(input, buffer);
            let decoded = decoded
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
            let (consumed, produced) = match decoded {
                XzNextBlockResult::NeedMoreData(consumed, produced) => (consumed, produced),
                XzNextBlockResult::EndOfStream(consumed, produced) => {
                    self.is_inside = false;
                    (consumed, produced)
                }
            };
            self.reader.consume(consumed);
            if produced > 0 {
                return Ok(produced);
            }
        }
    }
}

/// Reads ahead in a second thread of `scope`, so that decompressing and writing run in parallel.
pub fn read_ahead<'scope, 'env>(
    scope: &'scope thread::Scope<'scope, 'env>,
    mut reader: Box<dyn Read + Send + 'scope>,
) -> impl Read + 'scope {
    let (buffer_tx, buffer_rx): (SyncSender<io::Result<FilledBuffer>>, _) =
        sync_channel(READ_AHEAD_BUFFERS);
    // Recycle used buffers, because allocating new ones costs as much as reading.
    let (used_tx, used_rx) = sync_channel(READ_AHEAD_BUFFERS);
    scope.spawn(move || {
        loop {
            let mut bytes = used_rx.try_recv().unwrap_or_else(|_| vec![0; BUFFER_BYTES]);
            let outcome = match fill(&mut reader, &mut bytes) {
                Ok(0) => return,
                Ok(filled) => Ok(FilledBuffer { bytes, filled }),
                Err(error) => Err(error),
            };
            let is_last = outcome.is_err();
            // Sending fails when the reader was dropped.
            if buffer_tx.send(outcome).is_err() || is_last {
                return;
            }
        }
    });
    ReadAhead {
        buffer_rx,
        used_tx,
        buffer: FilledBuffer::default(),
        position: 0,
    }
}

/// Reads until the buffer is full, so that the threads wake each other rarely.
fn fill(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match reader.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[derive(Default)]
struct FilledBuffer {
    bytes: Vec<u8>,
    filled: usize,
}

struct ReadAhead {
    buffer_rx: Receiver<io::Result<FilledBuffer>>,
    used_tx: SyncSender<Vec<u8>>,
    buffer: FilledBuffer,
    position: usize,
}

impl Read for ReadAhead {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.position == self.buffer.filled {
            let Ok(next) = self.buffer_rx.recv() else {
                return Ok(0);
            };
            let used = std::mem::replace(&mut self.buffer, next?);
            self.position = 0;
            // The first buffer is empty, and at the end there is no reader left.
            if !used.bytes.is_empty() {
                let _ = self.used_tx.try_send(used.bytes);
            }
        }
        let unread = &self.buffer.bytes[self.position..self.buffer.filled];
        let length = out.len().min(unread.len());
        out[..length].copy_from_slice(&unread[..length]);
        self.position += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[track_caller]
    fn check(compressed: &[u8], expected: &[u8]) {
        let mut content = Vec::new();
        decompress(compressed)
            .unwrap()
            .read_to_end(&mut content)
            .unwrap();
        assert!(content == expected);
        let mut ahead = Vec::new();
        let reader = decompress(compressed).unwrap();
        thread::scope(|scope| read_ahead(scope, reader).read_to_end(&mut ahead)).unwrap();
        assert!(ahead == expected);
    }

    fn gzip(content: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(content: &[u8]) -> Vec<u8> {
        ruzstd::encoding::compress_to_vec(content, ruzstd::encoding::CompressionLevel::Fastest)
    }

    #[test]
    fn gzip_zstd_and_plain_streams_are_read() {
        let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        check(&content, &content);
        check(&gzip(&content), &content);
        check(&zstd(&content), &content);
        check(b"", b"");
        check(b"x", b"x");
    }

    /// `one two one two one two`, as `xz` and `bzip2` write it.
    const XZ_FILE: &str = "fd377a585a000004e6d6b4460200210116000000742fe5a3e00017000f5d00379b88ce76e2f4e1bf9621c5dfc00000009f7502fa49654cee00012b1814d09a451fb6f37d010000000004595a";
    const BZIP2_FILE: &str = "425a6839314159265359d0074093000008d18000104000020184802000223d231086019c334a4c88a78bb9229c28486803a04980";

    #[test]
    fn xz_and_bzip2_streams_are_read_but_are_not_valid_layers() {
        let content = b"one two one two one two\n";
        for file in [XZ_FILE, BZIP2_FILE] {
            let file = hex::decode(file).unwrap();
            check(&file, content);
            check(&[file.clone(), file.clone()].concat(), &content.repeat(2));
            let mut layer = Vec::new();
            as_layer(&*file).unwrap().read_to_end(&mut layer).unwrap();
            assert_eq!(layer, content);
            let cut = &file[..file.len() - 9];
            let read = decompress(cut).and_then(|mut r| r.read_to_end(&mut Vec::new()));
            assert!(read.is_err());
        }
        let padded = [&hex::decode(XZ_FILE).unwrap()[..], &[0; 4]].concat();
        check(&padded, content);
        let gzip = gzip(content);
        let mut layer = Vec::new();
        as_layer(&*gzip).unwrap().read_to_end(&mut layer).unwrap();
        assert_eq!(layer, gzip);
    }

    #[test]
    fn streams_of_several_members_are_read_to_the_end() {
        check(&[gzip(b"one"), gzip(b"two")].concat(), b"onetwo");
        let skippable = [&[0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0][..], b"abc"].concat();
        check(&[skippable, zstd(b"one"), zstd(b"two")].concat(), b"onetwo");
    }

    #[test]
    fn only_zeros_may_follow_a_compressed_stream() {
        let content = b"one two one two one two\n";
        let bzip2 = hex::decode(BZIP2_FILE).unwrap();
        for mut file in [gzip(content), zstd(content), bzip2] {
            file.extend([0; 1000]);
            check(&file, content);
            file.push(1);
            let read = decompress(&*file).and_then(|mut r| r.read_to_end(&mut Vec::new()));
            assert!(read.is_err());
        }
    }

    #[test]
    fn damaged_and_unknown_streams_are_errors() {
        let read =
            |bytes: &[u8]| decompress(bytes).and_then(|mut r| r.read_to_end(&mut Vec::new()));
        let cut = gzip(&[7; 100_000]);
        assert!(read(&cut[..cut.len() - 9]).is_err());
        let cut = zstd(&[7; 100_000]);
        assert!(read(&cut[..cut.len() - 3]).is_err());
        let mut changed = zstd(b"text");
        let at = changed.windows(4).position(|part| part == b"text");
        changed[at.unwrap()] = b'n';
        assert!(read(&changed).is_err());
        assert!(read(b"BZh91AY").is_err());
        assert!(read(b"\xfd7zXZ\0").is_err());
    }
}
