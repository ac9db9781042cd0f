//! A text form of tar archives, in which a small mutation makes a meaningful change.
//!
//! Each line is an entry: `TYPE NAME [DATA [KEY=VALUE]...]`. `TYPE` is tar's type flag. `DATA` is the
//! target of a link or the content of a file, in which `|` stands for a newline. The keys `mode` and
//! `device` set header fields, and any other key becomes a PAX record.
//!
//! An input that begins with [`RAW`] is a real archive instead, whose checksums are repaired.

use tar::{EntryType, Header};

const RAW: u8 = 0xff;
const BLOCK: usize = 512;
pub(super) const END: [u8; 2 * BLOCK] = [0; 2 * BLOCK];

pub(super) const ARCHIVES: &[&str] = &[
    "5 ./  mode=750\n5 a/  uid=7 gid=8\n0 a/f text mode=4755 mtime=1.5\n1 a/h a/f\n2 l a\n0 l/g more",
    "6 pipe\n3 null  device=13\n4 disk  device=81\n0 b/c/d deep\n0 b/c/d again mtime=-2.25",
    "2 out /outside\n2 up ../..\n5 outside/\n0 out/file new\n1 hard up/outside/file",
    "5 d/\n0 d/.wh..wh..opq\n0 .wh.gone\n5 gone/\n0 d/.wh.f\n0 d file",
    "0 f x SCHILY.xattr.user.a=b SCHILY.xattr.trusted.c=d\n5 d/  SCHILY.xattr.user.e%3D=",
    "L ././@LongLink long/name\n0 short x\nK ././@LongLink long/name\n2 link x\ng global\n0 x y path=z",
    "0 s abcd GNU.sparse.size=9000 GNU.sparse.map=0,1,8000,3\n0 t a GNU.sparse.size=1 GNU.sparse.map=0,1",
    "0 s ab GNU.sparse.size=20 GNU.sparse.offset=4 GNU.sparse.numbytes=2 GNU.sparse.name=t",
    "0 large  GNU.sparse.size=1000000000000",
];

#[rustfmt::skip]
pub(super) const WORDS: &[&str] = &[
    "\n0 ", "\n1 ", "\n2 ", "\n3 ", "\n5 ", "\n6 ", "\nS ", "\nx ", "../", "./", "/outside", "/outside/file",
    ".wh.", ".wh..wh..opq", " mode=", " device=", " uid=", " gid=", " size=", " mtime=", " path=", " linkpath=",
    " GNU.sparse.major=1", " GNU.sparse.realsize=", " GNU.sparse.size=", " GNU.sparse.map=0,0",
    " SCHILY.xattr.user.", " SCHILY.xattr.trusted.overlay.redirect=/", " SCHILY.xattr.security.capability=",
    " SCHILY.xattr.system.posix_acl_default=", "4294967295", "9223372036854775807", "18446744073709551615",
];

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) kind: u8,
    pub(super) name: Vec<u8>,
    pub(super) data: Vec<u8>,
    settings: Vec<Vec<u8>>,
}

/// Returns [`ARCHIVES`] in both forms, and the other formats of sparse files.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = super::texts(ARCHIVES);
    let map = "1|600|2|";
    let sparse = format!("0 s {map:\0<BLOCK$}ab GNU.sparse.major=1 GNU.sparse.realsize=700");
    seeds.push(sparse.into_bytes());
    let raw = |text: &Vec<u8>| [vec![RAW], encode(&parse(text))].concat();
    let raw: Vec<Vec<u8>> = seeds.iter().map(raw).collect();
    [seeds, raw, vec![old_sparse_file()]].concat()
}

/// Returns a raw archive in which the map of a sparse file is part of its header.
fn old_sparse_file() -> Vec<u8> {
    let mut header = new_header(b'S');
    let gnu = header.as_gnu_mut().unwrap();
    fill(&mut gnu.name, b"s");
    fill(&mut gnu.realsize, b"20");
    fill(&mut gnu.sparse[0].offset, b"4");
    fill(&mut gnu.sparse[0].numbytes, b"2");
    [vec![RAW], with_content(header, b"ab")].concat()
}

/// Returns the archive that an input describes.
pub(super) fn archive(input: &[u8]) -> Vec<u8> {
    let Some(raw) = input.strip_prefix(&[RAW]) else {
        return [&encode(&parse(input))[..], &END].concat();
    };
    let mut archive = raw.to_vec();
    for block in archive.as_chunks_mut::<BLOCK>().0 {
        let mut header = Header::from_byte_slice(block).clone();
        if header.as_ustar().is_some() || header.as_gnu().is_some() {
            header.set_cksum();
            *block = *header.as_bytes();
        }
    }
    archive
}

pub(super) fn parse(text: &[u8]) -> Vec<Entry> {
    let entry = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        Some(Entry {
            kind: *fields.next()?.first()?,
            name: fields.next()?.to_vec(),
            data: replace(fields.next().unwrap_or_default(), b'|', b'\n'),
            settings: fields.map(<[u8]>::to_vec).collect(),
        })
    };
    let lines = text.split(|byte| *byte == b'\n');
    lines.filter_map(entry).collect()
}

/// Encodes entries, without the [`END`] of the archive.
pub(super) fn encode(entries: &[Entry]) -> Vec<u8> {
    entries
        .iter()
        .map(Entry::encode)
        .collect::<Vec<_>>()
        .concat()
}

pub(super) fn replace(text: &[u8], from: u8, to: u8) -> Vec<u8> {
    let replaced = |byte: &u8| if *byte == from { to } else { *byte };
    text.iter().map(replaced).collect()
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let mut header = new_header(self.kind);
        let mut records = Vec::new();
        for setting in &self.settings {
            match (
                setting.strip_prefix(b"mode="),
                setting.strip_prefix(b"device="),
            ) {
                (Some(digits), _) => fill(&mut header.as_old_mut().mode, digits),
                (_, Some([major, minor])) => {
                    header.set_device_major((major % 16).into()).unwrap();
                    header.set_device_minor((minor % 16).into()).unwrap();
                }
                _ => records.extend(record(setting)),
            }
        }
        fill(&mut header.as_old_mut().name, &self.name);
        let is_link = matches!(self.kind, b'1' | b'2');
        if is_link {
            fill(&mut header.as_old_mut().linkname, &self.data);
        }
        let entry = with_content(header, if is_link { &[] } else { &self.data });
        if records.is_empty() {
            return entry;
        }
        [with_content(new_header(b'x'), &records), entry].concat()
    }
}

fn new_header(kind: u8) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::new(kind));
    header.set_mode(0o755);
    header
}

fn with_content(mut header: Header, content: &[u8]) -> Vec<u8> {
    header.set_size(content.len() as u64);
    header.set_cksum();
    let padding = content.len().next_multiple_of(BLOCK) - content.len();
    [header.as_bytes(), content, &END[..padding]].concat()
}

/// Encodes a PAX record. Its length includes the four digits of the length itself.
fn record(setting: &[u8]) -> Vec<u8> {
    [
        format!("{:04} ", setting.len() + 6).as_bytes(),
        setting,
        b"\n",
    ]
    .concat()
}

fn fill(field: &mut [u8], text: &[u8]) {
    let length = text.len().min(field.len());
    field.fill(0);
    field[..length].copy_from_slice(&text[..length]);
}
