//! Sends only the changed parts of a context's files, although the client no longer has their old versions.
//!
//! ```text
//! node:    outdated files (the bases) ─► [`index`] ─► their chunks
//! client:  archive ─► [`Encoder`] ─► zstd( new bytes | a range of a base, with its digest ) ─► [`Decoder`]
//! ```
//!
//! Both sides cut files where their content says so (FastCDC), so an insertion changes only the chunks around
//! it. The decoder verifies each range before it returns any of its bytes.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use fastcdc::v2020::{FastCDC, StreamCDC};
use wharfie_api_types::x::build::DeltaBases;

const MIN_CHUNK_BYTES: usize = 8 << 10;
const MAX_CHUNK_BYTES: usize = 2 << 20;
/// Larger bases get larger chunks, so that their index stays small.
const TARGET_CHUNKS: u64 = 4096;
/// The limit for one instruction, which the decoder holds in memory.
const MAX_RUN_BYTES: usize = 4 * MAX_CHUNK_BYTES;
/// Faster than the links that ssh can fill.
const COMPRESSION_LEVEL: i32 = 1;

/// Followed by a length and that many bytes. All numbers are little-endian, with 64 bits.
const LITERAL: u8 = 0;
/// Followed by a length, the number of a base, an offset in it, and the BLAKE3 digest of that range.
const COPY: u8 = 1;

/// Lists the chunks of the files in a directory, which are named `0`, `1` and so on.
///
/// # Errors
///
/// Fails if a file cannot be read.
pub fn index(bases: &Path) -> io::Result<DeltaBases> {
    let count = fs::read_dir(bases)?.count();
    index_files(count as u64, &numbered(bases.to_owned()))
}

/// Opens the base with a number.
pub type OpenBase = Box<dyn Fn(u64) -> io::Result<File>>;

fn numbered(directory: PathBuf) -> OpenBase {
    Box::new(move |number| File::open(directory.join(number.to_string())))
}

/// Like [`index`], for files in any place.
///
/// # Errors
///
/// Fails if a file cannot be read.
pub fn index_files(count: u64, open: &OpenBase) -> io::Result<DeltaBases> {
    let sizes = (0..count).map(|number| Ok(open(number)?.metadata()?.len()));
    let fitting = (sizes.sum::<io::Result<u64>>()? / TARGET_CHUNKS).next_power_of_two();
    let average = fitting.clamp(MIN_CHUNK_BYTES as u64, MAX_CHUNK_BYTES as u64) as usize;
    let chunks_of = |number| {
        let chunks = StreamCDC::new(open(number)?, average / 4, average, average * 4);
        let keys = chunks.map(|chunk| Ok(key(&chunk?.data)));
        keys.collect::<io::Result<Vec<_>>>()
    };
    Ok(DeltaBases {
        chunk_bytes: average,
        files: (0..count).map(chunks_of).collect::<io::Result<_>>()?,
    })
}

fn key(chunk: &[u8]) -> (usize, u64) {
    let mut first = [0; 8];
    first.copy_from_slice(&blake3::hash(chunk).as_bytes()[..8]);
    (chunk.len(), u64::from_le_bytes(first))
}

/// The number of a base, and an offset in it.
type Position = (u64, u64);

/// Encodes what is written to it. Call `flush` before and after the content of each file, which ends a chunk.
pub struct Encoder<W: Write> {
    output: zstd::Encoder<'static, W>,
    chunk_bytes: usize,
    known: HashMap<(usize, u64), Position>,
    uncut: Vec<u8>,
    /// Adjacent chunks of one base that have not been sent yet.
    run: Option<Run>,
}

struct Run {
    start: Position,
    length: usize,
    digest: blake3::Hasher,
}

impl<W: Write> Encoder<W> {
    /// # Errors
    ///
    /// Fails if the size of the chunks is not one that [`index`] chooses.
    pub fn new(output: W, bases: &DeltaBases) -> io::Result<Self> {
        let chunk_bytes = bases.chunk_bytes;
        if !(MIN_CHUNK_BYTES..=MAX_CHUNK_BYTES).contains(&chunk_bytes)
            || !chunk_bytes.is_power_of_two()
        {
            return Err(damaged("the size of its chunks is invalid"));
        }
        let mut known = HashMap::new();
        for (number, chunks) in (0..).zip(&bases.files) {
            let mut offset = 0_u64;
            for chunk in chunks {
                known.entry(*chunk).or_insert((number, offset));
                offset = offset.saturating_add(chunk.0 as u64);
            }
        }
        Ok(Self {
            output: zstd::Encoder::new(output, COMPRESSION_LEVEL)?,
            chunk_bytes,
            known,
            uncut: Vec::new(),
            run: None,
        })
    }

    /// Ends the delta, and returns its writer.
    ///
    /// # Errors
    ///
    /// Fails if the writer does.
    pub fn finish(mut self) -> io::Result<W> {
        self.cut(0)?;
        self.end_run()?;
        self.output.finish()
    }

    /// Sends chunks until at most `rest` bytes are left.
    fn cut(&mut self, rest: usize) -> io::Result<()> {
        let (mut bytes, average, mut sent) = (std::mem::take(&mut self.uncut), self.chunk_bytes, 0);
        for chunk in FastCDC::new(&bytes, average / 4, average, average * 4) {
            if bytes.len() - sent <= rest {
                break;
            }
            self.send(&bytes[sent..sent + chunk.length])?;
            sent += chunk.length;
        }
        bytes.drain(..sent);
        self.uncut = bytes;
        Ok(())
    }

    fn send(&mut self, chunk: &[u8]) -> io::Result<()> {
        let Some(start) = self.known.get(&key(chunk)).copied() else {
            self.end_run()?;
            self.instruction(LITERAL, &[chunk.len() as u64])?;
            return self.output.write_all(chunk);
        };
        if let Some(run) = &self.run {
            let end = (run.start.0, run.start.1.saturating_add(run.length as u64));
            let is_full = run.length + chunk.len() > MAX_RUN_BYTES;
            if is_full || end != start {
                self.end_run()?;
            }
            if is_full {
                // The node would take a long silence for a stalled upload.
                self.output.flush()?;
            }
        }
        let run = self.run.get_or_insert_with(|| Run {
            start,
            length: 0,
            digest: blake3::Hasher::new(),
        });
        run.length += chunk.len();
        run.digest.update(chunk);
        Ok(())
    }

    fn end_run(&mut self) -> io::Result<()> {
        let Some(run) = self.run.take() else {
            return Ok(());
        };
        self.instruction(COPY, &[run.length as u64, run.start.0, run.start.1])?;
        self.output.write_all(run.digest.finalize().as_bytes())
    }

    fn instruction(&mut self, kind: u8, numbers: &[u64]) -> io::Result<()> {
        let numbers = numbers.iter().flat_map(|number| number.to_le_bytes());
        self.output
            .write_all(&Vec::from_iter([kind].into_iter().chain(numbers)))
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.uncut.extend_from_slice(bytes);
        // A chunk's end is certain only if a whole chunk of the largest size is known.
        let largest = self.chunk_bytes * 4;
        if self.uncut.len() >= 4 * largest {
            self.cut(largest)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.cut(0)
    }
}

/// Reads the bytes that a delta encodes.
pub struct Decoder<R: Read> {
    delta: BufReader<zstd::Decoder<'static, BufReader<R>>>,
    open_base: OpenBase,
    run: io::Cursor<Vec<u8>>,
}

impl<R: Read> Decoder<R> {
    /// `bases` is the directory that [`index`] has read.
    ///
    /// # Errors
    ///
    /// Fails if there is no memory for the decompression.
    pub fn new(delta: R, bases: PathBuf) -> io::Result<Self> {
        Self::of_files(delta, numbered(bases))
    }

    /// Like [`Self::new`], for the files that [`index_files`] has read.
    ///
    /// # Errors
    ///
    /// Fails if there is no memory for the decompression.
    pub fn of_files(delta: R, open_base: OpenBase) -> io::Result<Self> {
        Ok(Self {
            delta: BufReader::new(zstd::Decoder::new(delta)?),
            open_base,
            run: io::Cursor::default(),
        })
    }

    fn next_run(&mut self) -> io::Result<Vec<u8>> {
        let ([kind], length) = (self.bytes()?, self.number()?);
        if !(1..=MAX_RUN_BYTES as u64).contains(&length) {
            return Err(damaged("an instruction has an invalid length"));
        }
        let mut run = vec![0; length as usize];
        match kind {
            LITERAL => self.delta.read_exact(&mut run)?,
            COPY => {
                let (base, offset, digest) = (self.number()?, self.number()?, self.bytes()?);
                (self.open_base)(base)?.read_exact_at(&mut run, offset)?;
                if blake3::hash(&run) != blake3::Hash::from_bytes(digest) {
                    return Err(damaged("a range does not match its digest"));
                }
            }
            _ => return Err(damaged("an instruction is unknown")),
        }
        Ok(run)
    }

    fn number(&mut self) -> io::Result<u64> {
        self.bytes().map(u64::from_le_bytes)
    }

    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.delta.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.run.fill_buf()?.is_empty() && !self.delta.fill_buf()?.is_empty() {
            self.run = io::Cursor::new(self.next_run()?);
        }
        self.run.read(buffer)
    }
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the delta is damaged: {reason}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(seed: u8, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        let mut stream = blake3::Hasher::new().update(&[seed]).finalize_xof();
        stream.fill(&mut bytes);
        bytes
    }

    fn encode(bases: &Path, files: &[&[u8]]) -> Vec<u8> {
        let mut encoder = Encoder::new(Vec::new(), &index(bases).unwrap()).unwrap();
        for mut file in files.iter().copied() {
            io::copy(&mut file, &mut encoder).unwrap();
            encoder.flush().unwrap();
        }
        encoder.finish().unwrap()
    }

    fn decode(bases: &Path, delta: &[u8]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        Decoder::new(delta, bases.to_owned())?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    #[test]
    fn a_change_costs_only_the_chunks_around_it() {
        let bases = tempfile::tempdir().unwrap();
        let (large, small) = (noise(1, MAX_RUN_BYTES + 900_000), noise(2, 5000));
        fs::write(bases.path().join("0"), &large).unwrap();
        fs::write(bases.path().join("1"), &small).unwrap();
        let (head, tail) = large.split_at(300_001);
        for (files, limit) in [
            (&[&small[..], b"header", &large][..], 400),
            (&[&[head, b"new", tail].concat()], 70_000),
            (&[&[tail, head].concat()], 140_000),
            (&[&vec![0; 1 << 20], b""], 1000),
        ] {
            let delta = encode(bases.path(), files);
            assert!(delta.len() < limit, "{} bytes", delta.len());
            assert!(decode(bases.path(), &delta).unwrap() == files.concat());
        }
    }

    #[test]
    fn a_changed_or_missing_base_is_an_error() {
        let bases = tempfile::tempdir().unwrap();
        let (path, content) = (bases.path().join("0"), noise(1, 50_000));
        fs::write(&path, &content).unwrap();
        let delta = encode(bases.path(), &[&content]);
        assert!(decode(bases.path(), &delta[..delta.len() - 1]).is_err());
        fs::write(&path, noise(2, 50_000)).unwrap();
        let error = decode(bases.path(), &delta).unwrap_err();
        assert!(error.to_string().contains("does not match its digest"));
        fs::remove_file(path).unwrap();
        assert!(decode(bases.path(), &delta).is_err());
    }
}
