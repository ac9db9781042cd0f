//! The manager's write-ahead log, after a crash or on a failing disk.
//!
//! - An intact log yields what was written.
//! - A damaged log is refused, or yields what it held after one of its writes.
//! - It never loses a write that precedes the damage, nor the content that it was created with.
//! - Unless the file was truncated or the length of a write was lost, it loses at most the last write.
//! - A log that was opened accepts further writes.
//!
//! The input is a [`Damage`], and one line per write. The first line is the content of the new log.
//! Each word of a line is a record: `v` and a term for a vote, or `e`, the number of entries to
//! replace, and a size. The text after a NUL is encrypted into a frame of its own, as raw records.

use std::fs;
use std::path::Path;

use scheduler::raft::{Entry, EntryKind, HardState};
use wharfie_cluster::internal::{LogHeader, Wal};
use wharfie_sys::encryption::NodeKey;

use super::Target;
use super::damage::Damage;
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "raft-log",
    check,
    seeds,
    words: &["\n", " v1", " e0z", " e2a"],
    needs_sandbox: true,
    mutants: 300,
    ..Target::DEFAULT
};

#[derive(Clone, Debug, Default, PartialEq)]
struct Content {
    vote: HardState,
    entries: Vec<Entry>,
}

fn seeds() -> Vec<Vec<u8>> {
    let scripts: [&[u8]; 3] = [
        b"v1 e0z e0z",
        b"v1 e0a\ne0z e0z\nv2 e1a\ne0z",
        b"v1\ne0a\0\x11\0\0\0\x02\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0x",
    ];
    scripts.into_iter().flat_map(Damage::seeds).collect()
}

fn check(input: &[u8]) {
    let Some((damage, rest)) = Damage::split(input) else {
        return;
    };
    let mut parts = rest.splitn(2, |byte| *byte == 0);
    let path = sandbox::directory("manager").join("wal");
    let history = write(&path, parts.next().unwrap_or_default());
    let intact = fs::read(&path).unwrap();
    if let Some(records) = parts.next() {
        fs::write(&path, with_frame(&intact, records)).unwrap();
        open(&path);
    }

    let damaged = damage.apply(&intact);
    fs::write(&path, &damaged).unwrap();
    let Some((mut log, mut found)) = open(&path) else {
        return assert!(damaged != intact, "an intact log was refused");
    };
    let same = |(one, other): &(&u8, &u8)| one == other;
    let undamaged_bytes = intact.iter().zip(&damaged).take_while(same).count();
    let undamaged_writes = history.partition_point(|(end, _)| *end <= undamaged_bytes);
    let mut kept = undamaged_writes.max(1);
    // A length that was zeroed, or that spans two sectors, does not show where its write ends.
    let (start, _) = history[kept - 1];
    let has_length = undamaged_bytes >= start + 4 && start % 512 <= 508;
    if damaged.len() == intact.len() && has_length {
        kept = kept.max(history.len() - 1);
    }
    let mut allowed = history[kept - 1..].iter();
    assert!(allowed.any(|(_, content)| *content == found), "{found:?}");

    append(b"e0a", &mut found, Some(&mut log));
    log.sync().unwrap();
    assert_eq!(open(&path).unwrap().1, found);
}

/// Writes a log. Returns its length and its content after each write.
fn write(path: &Path, script: &[u8]) -> Vec<(usize, Content)> {
    let length = || usize::try_from(path.metadata().unwrap().len()).unwrap();
    let mut lines = script.split(|byte| *byte == b'\n').take(16);
    let mut content = Content::default();
    append(lines.next().unwrap_or_default(), &mut content, None);
    let (key, header) = (NodeKey::for_tests(), LogHeader::default());
    let mut log = Wal::create(path, &key, &header, &content.vote, &content.entries).unwrap();
    let mut history = vec![(length(), content.clone())];
    for line in lines {
        append(line, &mut content, Some(&mut log));
        log.sync().unwrap();
        history.push((length(), content.clone()));
    }
    history
}

fn append(line: &[u8], content: &mut Content, mut log: Option<&mut Wal>) {
    for word in line.split(|byte| *byte == b' ').take(8) {
        match *word {
            [b'v', term, ..] => {
                content.vote.term = term.into();
                log.iter_mut()
                    .for_each(|log| log.append_vote(&content.vote));
            }
            [b'e', replaced, size, ..] => {
                let kept = content
                    .entries
                    .len()
                    .saturating_sub(usize::from(replaced % 4));
                let kinds = [EntryKind::Batch, EntryKind::Members, EntryKind::MembersV2];
                let entry = Entry {
                    index: kept as u64 + 1,
                    term: content.vote.term,
                    kind: kinds[usize::from(size % 3)],
                    data: vec![size; usize::from(size) * 4].into(),
                };
                log.iter_mut().for_each(|log| log.append_entry(&entry));
                content.entries.truncate(kept);
                content.entries.push(entry);
            }
            _ => {}
        }
    }
}

fn open(path: &Path) -> Option<(Wal, Content)> {
    let (log, records) = Wal::open(path, &NodeKey::for_tests()).ok()?;
    let (vote, entries) = (records.vote.unwrap_or_default(), records.entries);
    Some((log, Content { vote, entries }))
}

/// Appends a frame that passes the checksum and the decryption.
fn with_frame(log: &[u8], records: &[u8]) -> Vec<u8> {
    // The salt follows the headers of the first frame and of its record.
    let salt = log[13..].first_chunk().unwrap();
    let encryptor = NodeKey::for_tests().encryptor_with_salt("log", salt);
    let content = encryptor.unwrap().encrypt(records).unwrap();
    let mut checksum = flate2::Crc::new();
    checksum.update(&content);
    let header = [checksum.amount(), checksum.sum()].map(u32::to_le_bytes);
    [log, &header.concat(), &content].concat()
}
