//! The tar reader: every way of reading an archive finds the same entries.
//!
//! - It does not matter how the bytes arrive, nor whether the content of an entry is read or skipped.
//! - An entry has as much content as it announces.
//! - A truncated archive has no other entries than the whole one.

use std::io::{self, Read};

use wharfie_archive::tarball::{TarEntry, TarKind, Tarball};

use super::{Target, notation};

pub(super) const TARGET: Target = Target {
    name: "tar",
    check,
    seeds: notation::seeds,
    words: notation::WORDS,
    ..Target::DEFAULT
};

/// The holes of a sparse file may be endless, so only this much of an entry is read.
const MAX_CONTENT_BYTES: u64 = 16 << 10;

/// A reader that returns a few bytes at a time, as a pipe may.
pub(super) struct Trickle<'a>(pub(super) &'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(1 + self.0.len() % 199);
        self.0.read(&mut buffer[..length])
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Listing {
    pub(super) entries: Vec<TarEntry>,
    pub(super) contents: Vec<Vec<u8>>,
    is_valid: bool,
}

fn check(input: &[u8]) {
    let archive = notation::archive(input);
    let whole = list(archive.as_slice());
    assert_eq!(list(Trickle(&archive)), whole);

    let skipped = list_up_to(archive.as_slice(), 0);
    assert_eq!(skipped.entries, whole.entries);
    assert_eq!(skipped.is_valid, whole.is_valid);

    let truncated = list(&archive[..archive.len() / 2]);
    assert!(whole.entries.starts_with(&truncated.entries));
    assert!(whole.contents.starts_with(&truncated.contents));
}

pub(super) fn list(archive: impl Read) -> Listing {
    list_up_to(archive, MAX_CONTENT_BYTES)
}

fn list_up_to(archive: impl Read, max_content: u64) -> Listing {
    let mut archive = Tarball::new(archive);
    let (mut entries, mut contents) = (Vec::new(), Vec::new());
    let is_valid = loop {
        let entry = match archive.next_entry() {
            Ok(Some(entry)) => entry,
            end => break end.is_ok(),
        };
        assert!(!entry.name.contains(&0) && entry.modified.1 < 1_000_000_000);
        let size = match entry.kind {
            TarKind::File { size } => size,
            _ => 0,
        };
        entries.push(entry);
        let mut content = Vec::new();
        if (&mut archive)
            .take(max_content)
            .read_to_end(&mut content)
            .is_err()
        {
            break false;
        }
        assert_eq!(content.len() as u64, size.min(max_content));
        contents.push(content);
    };
    Listing {
        entries,
        contents,
        is_valid,
    }
}
