//! The manager's write-ahead log: a sequence of frames, each with its length and checksum.
//!
//! ```text
//! frame:  ┌────────┬────────┬─────────────────┐     record: ┌────────┬──────┬─────────┐
//!         │ length │ crc-32 │ record, record… │             │ length │ kind │ payload │
//!         │ u32    │ u32    │                 │             │ u32    │ u8   │         │
//!         └────────┴────────┴─────────────────┘             └────────┴──────┴─────────┘
//! ```
//!
//! The first frame holds the salt of the log's key in plaintext. The records of all other frames
//! are encrypted ([`wharfie_sys::encryption`]), since the log contains secrets.
//!
//! Numbers are little-endian. A frame is the data that one `fdatasync` made durable, and the next
//! frame is not started until then. A write torn by a power failure can therefore only be the last
//! frame, and no client received a reply for it. That frame is truncated at startup. Any other
//! invalid frame is corruption and is reported as an error, because skipping it would silently lose
//! committed changes. The first two frames are never torn, because a log is created atomically.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use scheduler::raft::{Entry, EntryKind, HardState, Members, PersistedState};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_sys::durable;
use wharfie_sys::encryption::{EncryptionError, Encryptor, KeySalt, NodeKey, is_encrypted};

/// Size of a frame's length and checksum.
const FRAME_HEADER_BYTES: usize = 8;
/// Size of a disk sector, the unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// Frame size limit, far above any real frame. A command is at most a few megabytes.
const MAX_FRAME_BYTES: usize = 256 << 20;

/// The frames of a new log: its salt, and the records that it starts with.
const INITIAL_FRAMES: usize = 2;

/// Space reserved beyond the end of the log, so that on a full disk the manager can still commit
/// failures and removals that free space.
const RESERVED_BYTES: u64 = 1 << 20;

const VOTE: u8 = 1;
const BATCH: u8 = 2;
const MEMBERS: u8 = 3;
const MEMBERS_V2: u8 = 4;
const LOG_HEADER: u8 = 5;
const SALT: u8 = 6;

/// The purpose string used to derive the log's key.
const KEY_PURPOSE: &str = "log";

/// A log or snapshot error.
#[derive(Debug, Error)]
pub enum WalError {
    #[error("cannot read or write {path}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path} is damaged at byte {offset}: {reason}")]
    Damaged {
        path: PathBuf,
        offset: usize,
        reason: &'static str,
    },
    #[error("cannot encrypt or decrypt {path}")]
    Encryption {
        path: PathBuf,
        source: EncryptionError,
    },
    #[error("{path} is damaged: {reason}")]
    DamagedSnapshot { path: PathBuf, reason: &'static str },
}

impl WalError {
    pub(super) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    pub(super) fn encryption(path: &Path, source: EncryptionError) -> Self {
        Self::Encryption {
            path: path.to_owned(),
            source,
        }
    }

    /// Returns whether a file exists but cannot be parsed.
    pub(super) fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Encryption { .. } | Self::DamagedSnapshot { .. }
        )
    }

    /// Returns whether the disk is full, in which case nothing is lost and the write can be
    /// retried.
    pub(super) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }
}

/// Returns whether the log exists and can be read with this key. Does not modify anything.
pub fn is_log_readable(path: &Path, key: &NodeKey) -> bool {
    fs::read(path).is_ok_and(|bytes| {
        read(path, &bytes, key).is_ok_and(|(records, ..)| records != Records::default())
    })
}

/// The log, open for appending.
pub struct Wal {
    path: PathBuf,
    file: File,
    length: u64,
    /// The end of the blocks that are reserved on disk.
    reserved: u64,
    encryptor: Encryptor,
    /// Records that are not written yet.
    pending: Vec<u8>,
}

/// The first record of a log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogHeader {
    /// Incremented when a snapshot from the leader replaces the log. A log with an older number is
    /// void.
    pub(super) number: u64,
    /// The members of the raft group before the first entry.
    pub(super) members: Members,
}

/// The content of a log.
#[derive(Debug, Default, PartialEq)]
pub struct Records {
    pub(super) header: LogHeader,
    pub vote: Option<HardState>,
    pub entries: Vec<Entry>,
    salt: Option<KeySalt>,
}

impl Records {
    /// Adds the records to the persisted state, skipping entries that the snapshot already
    /// contains.
    pub(super) fn add_to(self, persisted: &mut PersistedState) {
        if let Some(vote) = self.vote
            && vote.term >= persisted.vote.term
        {
            persisted.vote = vote;
        }
        let snapshot_index = persisted.snapshot.index;
        persisted.entries = self
            .entries
            .into_iter()
            .filter(|entry| entry.index > snapshot_index)
            .collect();
    }
}

impl Wal {
    /// Opens the log, truncates a torn frame at its end, and returns the records.
    pub fn open(path: &Path, key: &NodeKey) -> Result<(Self, Records), WalError> {
        let io = |source| WalError::io(path, source);
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let wal =
                    Self::create(path, key, &LogHeader::default(), &HardState::default(), &[])?;
                return Ok((wal, Records::default()));
            }
            Err(source) => return Err(io(source)),
        };
        let (records, valid_bytes, encryptor) = read(path, &bytes, key)?;
        let file = File::options().write(true).open(path).map_err(io)?;
        if valid_bytes < bytes.len() {
            tracing::warn!(path = %path.display(), offset = valid_bytes, "truncated an unfinished write");
            file.set_len(valid_bytes as u64).map_err(io)?;
            file.sync_all().map_err(io)?;
        }
        Ok((
            Self::new(path, file, valid_bytes as u64, encryptor),
            records,
        ))
    }

    /// Replaces the log with a new one that contains these records.
    pub fn create(
        path: &Path,
        key: &NodeKey,
        header: &LogHeader,
        vote: &HardState,
        entries: &[Entry],
    ) -> Result<Self, WalError> {
        let mut bytes = Vec::new();
        put_header(&mut bytes, header).map_err(|source| WalError::io(path, source))?;
        put_vote(&mut bytes, vote);
        for entry in entries {
            put_entry(&mut bytes, entry);
        }
        let salt: KeySalt = rand::random();
        let encryptor = encryptor(path, key, &salt)?;
        let encrypted = encryptor
            .encrypt(&bytes)
            .map_err(|source| WalError::encryption(path, source))?;
        let mut first = Vec::new();
        put(&mut first, SALT, &salt);
        let mut whole = frame(&first).map_err(|source| WalError::io(path, source))?;
        whole.extend(frame(&encrypted).map_err(|source| WalError::io(path, source))?);
        durable::replace(path, &whole).map_err(|source| WalError::io(path, source))?;
        let file = File::options()
            .write(true)
            .open(path)
            .map_err(|source| WalError::io(path, source))?;
        Ok(Self::new(path, file, whole.len() as u64, encryptor))
    }

    fn new(path: &Path, file: File, length: u64, encryptor: Encryptor) -> Self {
        let mut wal = Self {
            path: path.to_owned(),
            file,
            length,
            reserved: length,
            encryptor,
            pending: Vec::new(),
        };
        wal.reserve();
        wal
    }

    /// Reserves disk blocks beyond the end of the log without changing its length. A file system
    /// that cannot do this still accepts appended records until it is full.
    fn reserve(&mut self) {
        let (Ok(from), Ok(length)) = (i64::try_from(self.length), i64::try_from(RESERVED_BYTES))
        else {
            return;
        };
        let reserved = fallocate(
            &self.file,
            FallocateFlags::FALLOC_FL_KEEP_SIZE,
            from,
            length,
        );
        if reserved.is_ok() {
            self.reserved = self.length + RESERVED_BYTES;
        }
    }

    pub fn append_vote(&mut self, vote: &HardState) {
        put_vote(&mut self.pending, vote);
    }

    pub fn append_entry(&mut self, entry: &Entry) {
        put_entry(&mut self.pending, entry);
    }

    /// Makes the appended records durable.
    pub fn sync(&mut self) -> Result<(), WalError> {
        let io = |source| WalError::io(&self.path, source);
        let encrypted = self.encryptor.encrypt(&self.pending);
        let encrypted = encrypted.map_err(|source| WalError::encryption(&self.path, source))?;
        let frame = frame(&encrypted).map_err(io)?;
        self.file.write_all_at(&frame, self.length).map_err(io)?;
        self.file.sync_data().map_err(io)?;
        self.length += frame.len() as u64;
        self.pending.clear();
        if self.reserved < self.length + RESERVED_BYTES / 2 {
            self.reserve();
        }
        Ok(())
    }
}

/// Appends an entry. It replaces the entry with the same index and all later ones, which were not committed.
pub(super) fn push_entry(entries: &mut Vec<Entry>, entry: Entry) {
    while entries.last().is_some_and(|last| last.index >= entry.index) {
        entries.pop();
    }
    entries.push(entry);
}

fn put_header(out: &mut Vec<u8>, header: &LogHeader) -> io::Result<()> {
    put(out, LOG_HEADER, &serde_json::to_vec(header)?);
    Ok(())
}

fn put_vote(out: &mut Vec<u8>, vote: &HardState) {
    let numbers = [vote.term, vote.candidate, vote.commit];
    put(out, VOTE, &numbers.map(u64::to_le_bytes).concat());
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    let kind = match entry.kind {
        EntryKind::Batch => BATCH,
        EntryKind::Members => MEMBERS,
        EntryKind::MembersV2 => MEMBERS_V2,
    };
    let mut payload = Vec::with_capacity(16 + entry.data.len());
    payload.extend(entry.index.to_le_bytes());
    payload.extend(entry.term.to_le_bytes());
    payload.extend(&entry.data);
    put(out, kind, &payload);
}

fn put(out: &mut Vec<u8>, kind: u8, payload: &[u8]) {
    // Bounded by `MAX_FRAME_BYTES`, which the frame checks.
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    out.extend(length.to_le_bytes());
    out.push(kind);
    out.extend(payload);
}

fn frame(records: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(records.len())
        .ok()
        .filter(|_| records.len() <= MAX_FRAME_BYTES)
        .ok_or(io::ErrorKind::FileTooLarge)?;
    let mut frame = Vec::with_capacity(FRAME_HEADER_BYTES + records.len());
    frame.extend(length.to_le_bytes());
    frame.extend(crc32fast::hash(records).to_le_bytes());
    frame.extend(records);
    Ok(frame)
}

/// Derives the key of the log with this salt.
fn encryptor(path: &Path, key: &NodeKey, salt: &KeySalt) -> Result<Encryptor, WalError> {
    key.encryptor_with_salt(KEY_PURPOSE, salt)
        .map_err(|source| WalError::encryption(path, source))
}

/// Reads frames up to the end, or to a torn one. Returns the records, the length of the valid part, and the log's
/// encryptor.
fn read(path: &Path, bytes: &[u8], key: &NodeKey) -> Result<(Records, usize, Encryptor), WalError> {
    let mut records = Records::default();
    let mut encryptor: Option<Encryptor> = None;
    let (mut at, mut frames) = (0, 0);
    while at < bytes.len() {
        let Some(content) = content(&bytes[at..]) else {
            if frames >= INITIAL_FRAMES && is_torn(bytes, at) {
                break;
            }
            return Err(damaged(path, at, "the checksum is wrong"));
        };
        let plaintext = match &encryptor {
            Some(encryptor) => encryptor.decrypt(content).ok().map(Cow::Owned),
            // The first frame has the salt.
            None => (at == 0).then_some(Cow::Borrowed(content)),
        };
        let plaintext = plaintext
            .ok_or_else(|| damaged(path, at, "it was not encrypted with this node's key"))?;
        let unknown = || {
            damaged(
                path,
                at,
                "it contains a record that this version does not recognize",
            )
        };
        parse_records(&mut records, &plaintext).ok_or_else(unknown)?;
        if let Some(salt) = records.salt.take() {
            encryptor = Some(self::encryptor(path, key, &salt)?);
        }
        at += FRAME_HEADER_BYTES + content.len();
        frames += 1;
    }
    let encryptor = encryptor.filter(|_| frames >= INITIAL_FRAMES);
    let encryptor = encryptor.ok_or_else(|| damaged(path, at, "it does not have a log header"))?;
    Ok((records, at, encryptor))
}

fn damaged(path: &Path, offset: usize, reason: &'static str) -> WalError {
    WalError::Damaged {
        path: path.to_owned(),
        offset,
        reason,
    }
}

/// Returns the content of the frame at the start of `bytes`, if it is complete and its checksum
/// matches.
fn content(bytes: &[u8]) -> Option<&[u8]> {
    let length = length(bytes)?;
    let checksum = number(bytes.get(4..)?)?;
    let content = bytes.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES.checked_add(length)?)?;
    (crc32fast::hash(content) == checksum).then_some(content)
}

fn length(bytes: &[u8]) -> Option<usize> {
    let length = usize::try_from(number(bytes)?).ok()?;
    (1..=MAX_FRAME_BYTES).contains(&length).then_some(length)
}

fn number(bytes: &[u8]) -> Option<u32> {
    let bytes = bytes.get(..4)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?))
}

/// Returns whether the invalid frame at `at` is a torn write.
///
/// A torn frame has no valid frame after it, and is either too short or has sectors that were never
/// written and read as zeroes. A complete frame with a bad checksum was once durable and was
/// corrupted later. Since the length itself may be corrupt, the search for a valid frame checks
/// every byte offset.
fn is_torn(bytes: &[u8], at: usize) -> bool {
    let rest = bytes.get(at..).unwrap_or_default();
    let is_followed = (1..rest.len()).any(|skip| {
        // An encrypted frame need not be decrypted, because matching magic bytes and checksum are
        // not a coincidence.
        content(&rest[skip..]).is_some_and(|found| {
            is_encrypted(found) || parse_records(&mut Records::default(), found).is_some()
        })
    });
    if is_followed {
        return false;
    }
    let end = length(rest).map_or(rest.len(), |length| FRAME_HEADER_BYTES + length);
    // Bytes after the frame's end belong to a later write. A length that spans two sectors may
    // itself be torn, so it proves nothing.
    if end < rest.len() && at % SECTOR_BYTES + size_of::<u32>() <= SECTOR_BYTES {
        return false;
    }
    rest.len() < FRAME_HEADER_BYTES || end > rest.len() || has_hole(bytes, at)
}

/// Returns whether a sector, or a partial sector at either end, is all zeroes.
fn has_hole(bytes: &[u8], at: usize) -> bool {
    let first = at - at % SECTOR_BYTES;
    (first..bytes.len()).step_by(SECTOR_BYTES).any(|sector| {
        let end = (sector + SECTOR_BYTES).min(bytes.len());
        let part = bytes.get(sector.max(at)..end).unwrap_or_default();
        part.len() >= FRAME_HEADER_BYTES && part.iter().all(|byte| *byte == 0)
    })
}

fn parse_records(records: &mut Records, mut content: &[u8]) -> Option<()> {
    while !content.is_empty() {
        let length = usize::try_from(number(content)?).ok()?;
        let end = 5usize.checked_add(length)?;
        parse_record(records, content.get(4..end)?)?;
        content = content.get(end..)?;
    }
    Some(())
}

fn parse_record(records: &mut Records, content: &[u8]) -> Option<()> {
    let (kind, payload) = content.split_first()?;
    let long = |at: usize| {
        Some(u64::from_le_bytes(
            payload.get(at..at + 8)?.try_into().ok()?,
        ))
    };
    let kind = match *kind {
        VOTE => {
            records.vote = Some(HardState {
                term: long(0)?,
                candidate: long(8)?,
                commit: long(16)?,
            });
            return Some(());
        }
        SALT => {
            records.salt = Some(payload.try_into().ok()?);
            return Some(());
        }
        LOG_HEADER => {
            records.header = serde_json::from_slice(payload).ok()?;
            return Some(());
        }
        BATCH => EntryKind::Batch,
        MEMBERS => EntryKind::Members,
        MEMBERS_V2 => EntryKind::MembersV2,
        _ => return None,
    };
    let entry = Entry {
        index: long(0)?,
        term: long(8)?,
        kind,
        data: Bytes::copy_from_slice(payload.get(16..)?),
    };
    push_entry(&mut records.entries, entry);
    Some(())
}

#[cfg(test)]
mod tests;
