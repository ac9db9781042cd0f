//! Reads a tar stream entry by entry, and rejects ambiguous archives.
//!
//! The `tar` crate parses the header fields. This module steps from header to header itself,
//! because the crate keeps extension headers of any size in memory, and because an archive that two
//! readers would interpret differently must be rejected (CVE-2025-62518):
//!
//! * the size in a PAX header always takes precedence, both for the content and for finding the
//!   next header;
//! * two different long names for one entry, links with content, a name with a NUL, and a bad
//!   checksum are errors.
//!
//! Sources: POSIX.1-2017, "pax", "pax Interchange Format"; GNU tar manual, "Basic Tar Format".

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};

use nix::sys::time::TimeSpec;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};
use thiserror::Error;

mod sparse;

use sparse::Sparse;

const BLOCK: usize = 512;
/// Size limit for one extension header, which holds names, and extended attributes of up to 64 KiB
/// each.
const MAX_EXTENSION_BYTES: u64 = 1 << 20;
/// Linux's PATH_MAX.
const MAX_NAME_BYTES: usize = 4096;

/// One entry of an archive.
#[derive(Clone, Debug, PartialEq)]
pub struct TarEntry {
    /// The unvalidated name, which may be absolute, contain `..`, or not be UTF-8.
    pub name: Vec<u8>,
    pub kind: TarKind,
    /// Permission bits, including setuid, setgid and sticky.
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    /// Seconds and nanoseconds since the Unix epoch.
    pub modified: (i64, u32),
    pub xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl TarEntry {
    /// Returns the modification time in the form that system calls take.
    pub fn time(&self) -> TimeSpec {
        TimeSpec::new(self.modified.0, self.modified.1.into())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TarKind {
    File { size: u64 },
    Directory,
    Symlink { target: Vec<u8> },
    HardLink { target: Vec<u8> },
    Fifo,
    CharDevice { major: u32, minor: u32 },
    BlockDevice { major: u32, minor: u32 },
}

/// An error while reading an archive.
#[derive(Debug, Error)]
pub enum TarError {
    #[error("cannot read the archive")]
    Read(#[source] io::Error),
    /// The stream does not begin with a tar header.
    #[error("this is not a tar archive")]
    NotTar,
    #[error("the archive ends in the middle of `{name}`")]
    Truncated { name: String },
    #[error("the archive has a damaged header after `{after}`")]
    Header { after: String },
    #[error("the archive's entry `{name}` has {what}, which is not supported")]
    Unsupported { name: String, what: &'static str },
    #[error("the archive's entry `{name}` is ambiguous: {what}")]
    Ambiguous { name: String, what: &'static str },
    #[error("the archive's entry `{name}` has a name or extension longer than allowed")]
    TooLong { name: String },
}

/// Reads entries sequentially. [`Read`] returns the content of the current entry, and any unread
/// content is skipped before the next entry.
pub struct Tarball<R> {
    reader: R,
    /// Unread bytes of the current entry: content and padding.
    content: u64,
    padding: u64,
    /// The current entry's map, if it is a sparse file.
    sparse: Option<Sparse>,
    /// Whether a valid header has been read.
    is_tar: bool,
    /// Whether the end marker has been read.
    has_end: bool,
    /// The last name, for errors.
    name: String,
    keeps_reserve: bool,
}

/// The extension headers that precede an entry.
#[derive(Default)]
struct Extensions {
    pax: BTreeMap<String, Vec<u8>>,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    long_name: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
    /// Alternating offsets and lengths, from PAX 0.0 records.
    sparse: Vec<u64>,
}

impl<R: Read> Tarball<R> {
    pub fn new(reader: R) -> Self {
        Self {
            reader,
            content: 0,
            padding: 0,
            sparse: None,
            is_tar: false,
            has_end: false,
            name: String::new(),
            keeps_reserve: false,
        }
    }

    /// Makes [`Self::copy_content`] stop at the [reserve](crate::reserve).
    #[must_use]
    pub fn keeping_reserve(mut self) -> Self {
        self.keeps_reserve = true;
        self
    }

    /// Returns whether a header has been found. If not, the stream is empty.
    pub fn has_begun(&self) -> bool {
        self.is_tar
    }

    /// Returns whether the zero block after the last entry has been read. A stream that was
    /// truncated between two entries has none.
    pub fn has_end(&self) -> bool {
        self.has_end
    }

    /// Returns the next entry, or `None` at the end of the archive.
    pub fn next_entry(&mut self) -> Result<Option<TarEntry>, TarError> {
        let mut extensions = Extensions::default();
        loop {
            self.skip_content()?;
            let Some(header) = self.header()? else {
                return Ok(None);
            };
            match header.entry_type() {
                EntryType::XHeader => {
                    let text = self.extension(&header)?;
                    self.pax(&text, &mut extensions)?;
                }
                EntryType::XGlobalHeader => self.check_global(&header)?,
                EntryType::GNULongName => extensions.long_name = Some(self.long_name(&header)?),
                EntryType::GNULongLink => extensions.long_link = Some(self.long_name(&header)?),
                kind => return self.entry(&header, kind, extensions).map(Some),
            }
        }
    }

    /// Returns the underlying stream.
    pub fn get_ref(&self) -> &R {
        &self.reader
    }

    /// Returns the underlying stream, from which the caller must not read.
    pub fn get_mut(&mut self) -> &mut R {
        &mut self.reader
    }

    /// Returns whether the current entry is stored without its holes.
    pub fn is_sparse(&self) -> bool {
        self.sparse.is_some()
    }

    /// Writes the current entry's content to an empty file, preserving holes. Like `io::copy`, but
    /// with fewer and larger writes. Returns the length of the file.
    pub fn copy_content(&mut self, to: &mut File) -> io::Result<u64> {
        let mut buffer = [0; 64 * 1024];
        loop {
            let hole = self.skip_hole();
            let read = self.read(&mut buffer)?;
            match (hole, read) {
                (0, 0) => return to.stream_position(),
                (0, _) => {}
                // Sets the length, since the file may end with the hole.
                (hole, _) => {
                    let end = to.stream_position()?.checked_add(hole);
                    to.set_len(end.ok_or(io::ErrorKind::FileTooLarge)?)?;
                    to.seek(SeekFrom::End(0))?;
                }
            }
            if self.keeps_reserve {
                crate::reserve::check(to, read)?;
            }
            to.write_all(&buffer[..read])?;
        }
    }

    /// Reads the rest of the stream after the end marker. Returns whether it contains any nonzero
    /// bytes.
    pub fn has_trailing_data(mut self) -> Result<bool, TarError> {
        let mut buffer = [0; 16 * 1024];
        loop {
            match self.reader.read(&mut buffer).map_err(TarError::Read)? {
                0 => return Ok(false),
                read if buffer[..read].iter().any(|byte| *byte != 0) => return Ok(true),
                _ => {}
            }
        }
    }

    /// Reads the rest of the stream, because a layer's digest includes whatever follows the last
    /// entry.
    pub fn drain(mut self) -> Result<R, TarError> {
        self.skip_rest()?;
        Ok(self.reader)
    }

    pub(crate) fn skip_rest(&mut self) -> Result<(), TarError> {
        io::copy(&mut self.reader, &mut io::sink()).map_err(TarError::Read)?;
        Ok(())
    }

    fn entry(
        &mut self,
        header: &Header,
        kind: EntryType,
        mut extensions: Extensions,
    ) -> Result<TarEntry, TarError> {
        self.name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        let mut name = self.select_name(
            header.path_bytes().into_owned(),
            extensions.pax.remove("path"),
            extensions.long_name.take(),
        )?;
        if let Some(sparse_name) = extensions.pax.remove("GNU.sparse.name") {
            name = self.select_name(sparse_name, None, None)?;
        }
        self.name = String::from_utf8_lossy(&name).into_owned();
        let link = header
            .link_name_bytes()
            .map(std::borrow::Cow::into_owned)
            .unwrap_or_default();
        let pax_target = extensions.pax.remove("linkpath");
        let target = self.select_name(link, pax_target, extensions.long_link.take())?;
        let size = match extensions.pax.get("size") {
            Some(text) => self.decimal(text)?,
            None => self.field(&header.as_old().size, header.entry_size())?,
        };
        let is_old_sparse = kind == EntryType::GNUSparse;
        let mut kind = self.kind(header, kind, name.ends_with(b"/"), target, size)?;
        if let TarKind::File { size: file_size } = &mut kind {
            // An old GNU header is followed by its map, then by the content.
            let old = is_old_sparse.then(|| self.old_map(header)).transpose()?;
            self.content = size;
            self.padding = padding(size);
            self.sparse = self.sparse(old, &extensions)?;
            *file_size = self.sparse.as_ref().map_or(size, Sparse::size);
        }
        let old = header.as_old();
        let number = |key: &str, bytes: &[u8], field: io::Result<u64>| match extensions.pax.get(key)
        {
            Some(text) => self.decimal(text),
            None => self.field(bytes, field),
        };
        Ok(TarEntry {
            mode: u32::try_from(self.field(&old.mode, header.mode().map(u64::from))? & 0o7777)
                .unwrap_or(0),
            uid: number("uid", &old.uid, header.uid())?,
            gid: number("gid", &old.gid, header.gid())?,
            // An invalid time is not a reason to reject an image.
            modified: extensions
                .pax
                .get("mtime")
                .and_then(|text| seconds(text))
                .unwrap_or_else(|| (i64::try_from(header.mtime().unwrap_or(0)).unwrap_or(0), 0)),
            xattrs: extensions.xattrs,
            name,
            kind,
        })
    }

    fn kind(
        &self,
        header: &Header,
        kind: EntryType,
        ends_in_slash: bool,
        target: Vec<u8>,
        size: u64,
    ) -> Result<TarKind, TarError> {
        let device = || {
            let major = header.device_major().ok().flatten();
            let minor = header.device_minor().ok().flatten();
            major.zip(minor).ok_or_else(|| self.damaged())
        };
        let kind = match kind {
            // Before POSIX, a directory was a file whose name ends in a slash.
            EntryType::Regular | EntryType::Continuous if ends_in_slash && size == 0 => {
                TarKind::Directory
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                TarKind::File { size }
            }
            EntryType::Directory => TarKind::Directory,
            EntryType::Symlink => TarKind::Symlink { target },
            EntryType::Link => TarKind::HardLink { target },
            EntryType::Fifo => TarKind::Fifo,
            EntryType::Char => {
                device().map(|(major, minor)| TarKind::CharDevice { major, minor })?
            }
            EntryType::Block => {
                device().map(|(major, minor)| TarKind::BlockDevice { major, minor })?
            }
            _ => return Err(self.unsupported("an unknown type")),
        };
        match kind {
            TarKind::File { .. } => Ok(kind),
            _ if size == 0 => Ok(kind),
            _ => Err(self.ambiguous("it has a size, although its type has no content")),
        }
    }

    /// Returns the map of a sparse file, in any of its four forms, or `None` for a file without
    /// holes.
    fn sparse(
        &mut self,
        old: Option<(u64, Vec<u64>)>,
        extensions: &Extensions,
    ) -> Result<Option<Sparse>, TarError> {
        let pax = &extensions.pax;
        let number = |key: &str| pax.get(key).map(|text| self.decimal(text)).transpose();
        let (major, minor) = (number("GNU.sparse.major")?, number("GNU.sparse.minor")?);
        let (real, size) = (number("GNU.sparse.realsize")?, number("GNU.sparse.size")?);
        let (size, map) = match (old, major, real.or(size)) {
            (Some(old), _, _) => old,
            (None, Some(1), Some(size)) if minor.unwrap_or(0) == 0 => (size, self.map_in_front()?),
            (None, Some(_), _) => {
                return Err(self.unsupported("sparse content in an unknown format"));
            }
            (None, None, Some(size)) => match pax.get("GNU.sparse.map") {
                Some(text) => {
                    let numbers = text.split(|byte| *byte == b',');
                    let map = numbers.map(|number| self.decimal(number));
                    (size, map.collect::<Result<_, _>>()?)
                }
                None => (size, extensions.sparse.clone()),
            },
            (None, None, None) => return Ok(None),
        };
        match Sparse::new(size, self.content, &map) {
            Some(sparse) => Ok(Some(sparse)),
            None => Err(self.damaged()),
        }
    }

    /// Returns the file size and the map from an old GNU header (type `S`) and its extension
    /// blocks.
    fn old_map(&mut self, header: &Header) -> Result<(u64, Vec<u64>), TarError> {
        let mut map = Vec::new();
        let mut append = |parts: &[GnuSparseHeader]| {
            for part in parts.iter().filter(|part| !part.is_empty()) {
                map.extend([part.offset().ok()?, part.length().ok()?]);
            }
            (map.len() as u64 * 8 <= MAX_EXTENSION_BYTES).then_some(())
        };
        let gnu = header.as_gnu().ok_or_else(|| self.damaged())?;
        let size = gnu.real_size().map_err(|_| self.damaged())?;
        append(&gnu.sparse).ok_or_else(|| self.damaged())?;
        let mut is_extended = gnu.is_extended();
        while is_extended {
            let mut block = GnuExtSparseHeader::new();
            let read = self.reader.read_exact(block.as_mut_bytes());
            read.map_err(|_| self.truncated())?;
            append(block.sparse()).ok_or_else(|| self.damaged())?;
            is_extended = block.is_extended();
        }
        Ok((size, map))
    }

    /// Reads the PAX 1.0 map that precedes the content. It fills whole blocks, and consists of a
    /// count followed by offsets and lengths, one per line.
    fn map_in_front(&mut self) -> Result<Vec<u64>, TarError> {
        let (mut text, mut lines, mut expected_lines) = (Vec::new(), 0, None);
        while expected_lines.is_none_or(|expected| lines < expected) {
            if text.len() as u64 >= MAX_EXTENSION_BYTES {
                return Err(self.damaged());
            }
            let mut block = [0; BLOCK];
            self.read_exact(&mut block).map_err(|_| self.truncated())?;
            lines += block.iter().filter(|byte| **byte == b'\n').count() as u64;
            text.extend(block);
            if let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                let count = self.decimal(&text[..end])?;
                expected_lines = count
                    .checked_mul(2)
                    .and_then(|numbers| numbers.checked_add(1));
                expected_lines.ok_or_else(|| self.damaged())?;
            }
        }
        let number_count = expected_lines.map_or(0, |lines| lines as usize - 1);
        text.split(|byte| *byte == b'\n')
            .skip(1)
            .take(number_count)
            .map(|number| self.decimal(number))
            .collect()
    }

    /// Skips the hole at the current position of a sparse file, and returns its length.
    pub(crate) fn skip_hole(&mut self) -> u64 {
        let Some(sparse) = &mut self.sparse else {
            return 0;
        };
        let hole = sparse.hole();
        sparse.advance(hole);
        hole
    }

    /// Selects an entry's name: a long name from an extension header, or else the name in the
    /// header.
    fn select_name(
        &self,
        short: Vec<u8>,
        pax: Option<Vec<u8>>,
        gnu: Option<Vec<u8>>,
    ) -> Result<Vec<u8>, TarError> {
        let name = match (pax, gnu) {
            (Some(pax), Some(gnu)) if pax != gnu => {
                return Err(self.ambiguous("it has two long names"));
            }
            (Some(name), _) | (None, Some(name)) => name,
            (None, None) => short,
        };
        if name.contains(&0) {
            return Err(self.ambiguous("a name contains a NUL character"));
        }
        if name.len() > MAX_NAME_BYTES {
            return Err(TarError::TooLong {
                name: String::from_utf8_lossy(&name[..64]).into_owned(),
            });
        }
        Ok(name)
    }

    /// Reads a 512-byte header. Returns `None` at the end, which is a block of zeros or the end of
    /// the stream.
    fn header(&mut self) -> Result<Option<Header>, TarError> {
        let mut header = Header::new_old();
        let mut filled = 0;
        let block = header.as_mut_bytes();
        while filled < BLOCK {
            match self.reader.read(&mut block[filled..]) {
                Ok(0) if filled == 0 => return Ok(None),
                Ok(0) => return Err(self.truncated()),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(TarError::Read(error)),
            }
        }
        if block.iter().all(|byte| *byte == 0) {
            self.has_end = true;
            return Ok(None);
        }
        // The checksum counts its own eight bytes as spaces.
        let sum: u32 = block[..148]
            .iter()
            .chain(&block[156..])
            .map(|byte| u32::from(*byte))
            .sum();
        match header.cksum() {
            Ok(expected) if expected == sum + 8 * 32 => {}
            Ok(_) | Err(_) => return Err(self.damaged()),
        }
        if !self.is_tar {
            // An extension header before the first entry has its own name.
            self.is_tar = true;
            self.name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        }
        Ok(Some(header))
    }

    fn extension(&mut self, header: &Header) -> Result<Vec<u8>, TarError> {
        let size = header.entry_size().map_err(|_| self.damaged())?;
        if size > MAX_EXTENSION_BYTES {
            return Err(TarError::TooLong {
                name: self.name.clone(),
            });
        }
        let mut text = Vec::new();
        let read = (&mut self.reader)
            .take(size)
            .read_to_end(&mut text)
            .map_err(TarError::Read)?;
        if (read as u64) < size {
            return Err(self.truncated());
        }
        self.padding = padding(size);
        Ok(text)
    }

    /// Reads a GNU long name, which ends in a NUL.
    fn long_name(&mut self, header: &Header) -> Result<Vec<u8>, TarError> {
        let mut name = self.extension(header)?;
        if name.last() == Some(&0) {
            name.pop();
        }
        Ok(name)
    }

    /// Skips a global header, which normally holds comments. A header that would change the names,
    /// sizes or owners of all following entries is rejected.
    fn check_global(&mut self, header: &Header) -> Result<(), TarError> {
        self.name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        let text = self.extension(header)?;
        let mut global = Extensions::default();
        self.pax(&text, &mut global)?;
        if ["path", "linkpath", "size", "uid", "gid"]
            .iter()
            .any(|key| global.pax.contains_key(*key))
        {
            return Err(self.unsupported("a global header with names or sizes"));
        }
        Ok(())
    }

    /// Parses records of the form `27 mtime=1700000000.25\n`; the number is the length of the whole record.
    fn pax(&self, mut text: &[u8], into: &mut Extensions) -> Result<(), TarError> {
        while !text.is_empty() {
            let space = text
                .iter()
                .position(|byte| *byte == b' ')
                .ok_or_else(|| self.damaged())?;
            let length =
                usize::try_from(self.decimal(&text[..space])?).map_err(|_| self.damaged())?;
            let record = text
                .get(space + 1..length)
                .and_then(|record| record.strip_suffix(b"\n"))
                .ok_or_else(|| self.damaged())?;
            let equals = record
                .iter()
                .position(|byte| *byte == b'=')
                .ok_or_else(|| self.damaged())?;
            let (key, value) = (&record[..equals], record[equals + 1..].to_vec());
            if matches!(key, b"GNU.sparse.offset" | b"GNU.sparse.numbytes") {
                into.sparse.push(self.decimal(&value)?);
            } else if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
                into.xattrs.insert(name.to_vec(), value);
            } else if let Ok(key) = std::str::from_utf8(key) {
                into.pax.insert(key.to_owned(), value);
            }
            text = &text[length..];
        }
        Ok(())
    }

    /// Returns a numeric header field. A blank field is 0, as in Go and GNU tar.
    fn field(&self, bytes: &[u8], parsed: io::Result<u64>) -> Result<u64, TarError> {
        match parsed {
            Err(_) if bytes.iter().all(|byte| matches!(byte, 0 | b' ')) => Ok(0),
            other => other.map_err(|_| self.damaged()),
        }
    }

    fn decimal(&self, text: &[u8]) -> Result<u64, TarError> {
        let digits = std::str::from_utf8(text)
            .ok()
            .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        digits
            .and_then(|digits| digits.parse().ok())
            .ok_or_else(|| self.damaged())
    }

    fn skip_content(&mut self) -> Result<(), TarError> {
        // The padding of the last entry may be missing: Docker's client sends such archives.
        let needed = self.content;
        let unread = needed + self.padding;
        let skipped = io::copy(&mut (&mut self.reader).take(unread), &mut io::sink())
            .map_err(TarError::Read)?;
        (self.content, self.padding, self.sparse) = (0, 0, None);
        if skipped < needed {
            return Err(self.truncated());
        }
        Ok(())
    }

    fn damaged(&self) -> TarError {
        if !self.is_tar {
            return TarError::NotTar;
        }
        TarError::Header {
            after: self.name.clone(),
        }
    }

    fn truncated(&self) -> TarError {
        if !self.is_tar {
            return TarError::NotTar;
        }
        TarError::Truncated {
            name: self.name.clone(),
        }
    }

    fn unsupported(&self, what: &'static str) -> TarError {
        TarError::Unsupported {
            name: self.name.clone(),
            what,
        }
    }

    fn ambiguous(&self, what: &'static str) -> TarError {
        TarError::Ambiguous {
            name: self.name.clone(),
            what,
        }
    }
}

/// Reads the content of the current entry, with zeros where it has holes.
impl<R: Read> Read for Tarball<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bounded = |bytes: u64| {
            usize::try_from(bytes)
                .unwrap_or(usize::MAX)
                .min(buffer.len())
        };
        let (hole, part) = match &self.sparse {
            Some(sparse) => (bounded(sparse.hole()), bounded(sparse.part())),
            None => (0, bounded(self.content)),
        };
        let read = match (hole, part) {
            (0, 0) => return Ok(0),
            (0, part) => {
                let read = self.reader.read(&mut buffer[..part])?;
                if read == 0 {
                    return Err(io::Error::new(
                        io::ErrorKind::UnexpectedEof,
                        self.truncated(),
                    ));
                }
                self.content -= read as u64;
                read
            }
            (hole, _) => {
                buffer[..hole].fill(0);
                hole
            }
        };
        if let Some(sparse) = &mut self.sparse {
            sparse.advance(read as u64);
        }
        Ok(read)
    }
}

/// Returns whether these bytes begin with a tar header in any format. The oldest format has no
/// magic number, only a checksum.
pub fn starts_with_header(bytes: &[u8]) -> bool {
    matches!(Tarball::new(bytes).header(), Ok(Some(_)))
}

/// Returns the number of bytes that pad content of this size to a whole block.
fn padding(size: u64) -> u64 {
    (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64
}

/// Parses `1700000000.25` into seconds and nanoseconds.
fn seconds(text: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos: String = fraction
        .chars()
        .chain(std::iter::repeat('0'))
        .take(9)
        .collect();
    let (seconds, nanos): (i64, u32) = (whole.parse().ok()?, nanos.parse().ok()?);
    if whole.starts_with('-') && nanos > 0 {
        return Some((seconds.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some((seconds, nanos))
}

#[cfg(test)]
mod tests;
