//! The in-memory log since the last snapshot, used as storage for the `raft` crate.
//!
//! ```text
//! ── base ──┬── kept for lagging members ──┬── since the last snapshot ──┐ last
//!           └ members before the base receive a snapshot
//! ```
//!
//! A new member never starts from the first entry, since the log does not record which members
//! founded the group. It receives a snapshot, which does.

use std::cell::Cell;

use raft::eraftpb::{Entry as RaftEntry, HardState as RaftHardState, Snapshot, SnapshotMetadata};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::{HardState, Members, PersistedState, RaftError, SnapshotMeta};

/// How much of the log stays in memory behind a snapshot, for slightly lagging members: the most
/// recent entries, within both limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    pub entries: u64,
    pub bytes: usize,
}

/// The log and the members of the group.
#[derive(Debug)]
pub struct Log {
    vote: HardState,
    /// Index and term of the entry before the first one in memory.
    base: (u64, u64),
    /// Contiguous entries; the first one follows the base.
    entries: Vec<RaftEntry>,
    members: Members,
    /// Snapshot of the state for members that need entries before the base.
    provided_snapshot: Option<Snapshot>,
    snapshot_requested: Cell<bool>,
}

impl Log {
    pub(super) fn new(restored: PersistedState) -> Result<Self, RaftError> {
        let PersistedState {
            mut vote,
            snapshot,
            entries,
        } = restored;
        let mut expected = snapshot.index;
        for entry in &entries {
            expected += 1;
            if entry.index != expected {
                return Err(RaftError::Gap {
                    expected,
                    found: entry.index,
                });
            }
        }
        // The snapshot only has committed entries, and the commit index cannot exceed the log.
        vote.commit = vote.commit.clamp(snapshot.index, expected);
        let last = entries.last().map_or(snapshot.term, |entry| entry.term);
        if last > vote.term {
            vote.term = last;
            vote.candidate = 0;
        }
        Ok(Self {
            vote,
            base: (snapshot.index, snapshot.term),
            entries: entries.into_iter().map(super::Entry::into_raft).collect(),
            members: snapshot.members,
            provided_snapshot: None,
            snapshot_requested: Cell::new(false),
        })
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn set_members(&mut self, members: Members) {
        self.members = members;
    }

    pub(super) fn append(&mut self, entries: &[RaftEntry], vote: Option<HardState>) {
        self.vote = vote.unwrap_or(self.vote);
        let Some(first) = entries.first() else {
            return;
        };
        let keep = first.index.saturating_sub(self.base.0 + 1);
        self.entries
            .truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        self.entries.extend_from_slice(entries);
    }

    /// Replaces the whole log with a snapshot.
    pub(super) fn install(&mut self, snapshot: &Snapshot) -> SnapshotMeta {
        let about = snapshot.get_metadata();
        self.base = (about.index, about.term);
        self.entries.clear();
        self.members = Members::from_raft(about.get_conf_state());
        self.provided_snapshot = None;
        self.snapshot_meta(about.index)
    }

    pub(super) fn needs_snapshot(&self) -> bool {
        self.snapshot_requested.get()
    }

    pub(super) fn provide_snapshot(&mut self, index: u64, state: Vec<u8>) {
        let mut about = SnapshotMetadata {
            index,
            term: self.term(index).unwrap_or(self.vote.term),
            ..SnapshotMetadata::default()
        };
        about.set_conf_state(self.members.to_raft());
        let mut snapshot = Snapshot {
            data: state.into(),
            ..Snapshot::default()
        };
        snapshot.set_metadata(about);
        self.provided_snapshot = Some(snapshot);
        self.snapshot_requested.set(false);
    }

    /// Drops the entries covered by a snapshot, except the most recent ones, so that a member that
    /// was briefly unreachable needs no snapshot.
    pub(super) fn compact(&mut self, index: u64, keep: Keep) {
        let end = self.kept_from(index, keep);
        let (Some(last), Some(count)) = (self.at(end), end.checked_sub(self.base.0)) else {
            return;
        };
        self.base = (last.index, last.term);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        self.entries.drain(..count.min(self.entries.len()));
        // The remaining log is not contiguous with an older snapshot.
        if self
            .provided_snapshot
            .as_ref()
            .is_some_and(|snapshot| snapshot.get_metadata().index < end)
        {
            self.provided_snapshot = None;
        }
    }

    /// Returns the last entry that can be dropped when all entries up to `index` are in a snapshot.
    fn kept_from(&self, index: u64, keep: Keep) -> u64 {
        let (mut end, mut bytes) = (index, 0);
        while end > self.base.0 && index - end < keep.entries {
            bytes += self.at(end).map_or(0, |entry| entry.data.len());
            if bytes > keep.bytes {
                break;
            }
            end -= 1;
        }
        end
    }

    pub(super) fn snapshot_meta(&self, index: u64) -> SnapshotMeta {
        SnapshotMeta {
            index,
            term: self.term(index).unwrap_or(self.vote.term),
            members: self.members.clone(),
        }
    }

    fn at(&self, index: u64) -> Option<&RaftEntry> {
        let offset = index.checked_sub(self.base.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    fn last(&self) -> u64 {
        self.entries.last().map_or(self.base.0, |entry| entry.index)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard = RaftHardState {
            term: self.vote.term,
            vote: self.vote.candidate,
            commit: self.vote.commit,
            ..RaftHardState::default()
        };
        Ok(RaftState::new(hard, self.members.to_raft()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<RaftEntry>> {
        // Only reads for sending may complete asynchronously, which distinguishes them from local
        // reads. See the module documentation about the first entry.
        let for_new_member = low == 1 && context.can_async();
        if low <= self.base.0 || for_new_member {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let max = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0u64;
        let mut entries = Vec::new();
        for index in low..high {
            let Some(entry) = self.at(index) else { break };
            size = size.saturating_add(entry.data.len() as u64 + 32);
            if !entries.is_empty() && size > max {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let entry = self.at(index);
        entry
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the provided snapshot, if it is recent enough and lists the receiver as a member.
    /// Otherwise requests a new one; the `raft` crate asks again after the receiver's next
    /// heartbeat response.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let fits = |snapshot: &&Snapshot| {
            let about = snapshot.get_metadata();
            let members = Members::from_raft(about.get_conf_state());
            about.index >= request_index.max(self.base.0) && members.contains(to)
        };
        if let Some(snapshot) = self.provided_snapshot.as_ref().filter(fits) {
            return Ok(snapshot.clone());
        }
        self.snapshot_requested.set(true);
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}
