//! Consensus over opaque bytes: a thin layer over `RawNode` of the `raft` crate.
//!
//! ```text
//! propose ─► entry ─► Write (to disk) ─► persisted ─► Committed
//!               └────► Send (to peers) ─► step ──┘
//! ```
//!
//! No function blocks. The caller persists each [`Write`] asynchronously and acknowledges it with
//! [`Raft::persisted`]; meanwhile the node keeps running (the `raft` crate's asynchronous ready).
//! The log is kept in memory and is read from disk only on startup.
//!
//! A single-member group elects itself immediately. New members start without a log and without a
//! vote, and receive a snapshot from the leader ([`Event::Install`]).
//!
//! This crate handles three duties that the `raft` crate leaves to its user:
//!
//! - A membership change takes effect when its entry is drained from the log ([`Raft::drain`]).
//! - The commit index is written together with the entries, so that a restart never reverts to a
//!   membership older than a later entry relies on.
//! - Election timeouts are staggered without random numbers, so that the same input gives the same
//!   output.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod codec;
pub mod log;
mod lost_log;
pub mod membership;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{EntryType, MessageType};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_model::id::NodeId;
use wharfie_model::sha256::Sha256;

pub use raft::eraftpb::Message;

pub use self::log::{Keep, Log};
pub use self::membership::Members;

/// Interval of [`Raft::tick`].
pub const TICK: Duration = Duration::from_millis(50);
/// Ticks without a message from the leader before an election. Followers campaign after 16 to 27
/// ticks, each at a different time, and the first after 16, which is 0.8 s. Writes are accepted
/// again within 1.5 s, even if the votes and the first entry each wait 100 ms for a disk, the first
/// candidate's log is too short, or its vote request is lost. With a shorter timeout, a busy
/// machine would lose its leader needlessly.
pub const ELECTION_TICKS: usize = 14;
/// The other members refuse to vote until their own timeout has passed, and they may be a heartbeat
/// behind.
const MIN_ELECTION_TICKS: usize = ELECTION_TICKS + HEARTBEAT_TICKS;
const MAX_ELECTION_TICKS: usize = 2 * ELECTION_TICKS;
pub const HEARTBEAT_TICKS: usize = 2;
/// A pre-vote is retried after this time, multiplied by the member's turn. Members respond to a
/// pre-vote immediately, without touching the disk, but a member that received the leader's
/// heartbeat slightly later does not respond at all. With a full election timeout before each
/// attempt, one lost request cost more than a second.
const PRE_VOTE_RETRY_TICKS: usize = 4;
/// Retry interval for a vote. A vote waits for two disks, and two simultaneous candidates must not
/// collide again.
const VOTE_RETRY_TICKS: usize = 8;
/// Limit in bytes on entries that are proposed but not yet committed. Further proposals are
/// rejected.
const MAX_UNCOMMITTED_BYTES: u64 = 64 << 20;

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    pub term: u64,
    pub kind: EntryKind,
    /// The payload, shared by all copies of the entry.
    pub data: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A batch of changes; empty for the first entry of a term.
    Batch,
    /// A membership change in the old format, which is never proposed.
    Members,
    /// A membership change.
    MembersV2,
}

/// The persistent state of a voter (term, vote and commit index), as in the `raft` crate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: u64,
    /// The candidate voted for in this term; zero means none.
    pub candidate: u64,
    /// A lower bound: all entries up to this one were committed.
    pub commit: u64,
}

/// Position of a snapshot in the log, and the members at that point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    pub index: u64,
    pub term: u64,
    #[serde(flatten)]
    pub members: Members,
}

/// The state that the previous run left on disk. If it has no members, the new member waits until
/// the leader of a group sends it a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PersistedState {
    pub vote: HardState,
    /// All entries up to this one are in the snapshot.
    pub snapshot: SnapshotMeta,
    /// The entries after the snapshot, without gaps.
    pub entries: Vec<Entry>,
}

impl PersistedState {
    /// Returns the initial state of a single-member group.
    pub fn bootstrap(id: u64) -> Self {
        Self {
            snapshot: SnapshotMeta {
                members: Members::single(id),
                ..SnapshotMeta::default()
            },
            ..Self::default()
        }
    }
}

/// Data that must be written to disk, in order, before [`Raft::persisted`] is called with its
/// number.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    pub number: u64,
    pub vote: Option<HardState>,
    /// An entry replaces the one with the same index and all later ones.
    pub entries: Arc<[Entry]>,
}

/// Output of the raft node.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    Write(Write),
    /// The leader's snapshot (see [`Raft::provide_snapshot`]) replaces the whole log. A [`Write`] follows;
    /// both must reach the disk together.
    Install {
        meta: SnapshotMeta,
        state: Vec<u8>,
    },
    Send(Box<Message>),
    /// A committed entry. Each is delivered exactly once, in order.
    Committed(Entry),
    /// A linearizable read is complete when this entry has been applied; see [`Raft::read_index`].
    Read {
        id: u64,
        index: u64,
    },
}

/// Result of sending a snapshot to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotDelivery {
    Done,
    Failed,
}

/// Errors of the raft node.
#[derive(Debug, Error)]
pub enum RaftError {
    #[error("cannot start the raft node")]
    Start { source: raft::Error },
    #[error("the log has a gap: entry {found} follows entry {expected}")]
    Gap { expected: u64, found: u64 },
    #[error("proposal was refused")]
    Propose { source: raft::Error },
    #[error("message was refused")]
    Step { source: raft::Error },
}

/// One member of the raft group.
pub struct Raft {
    node: RawNode<Log>,
    /// Numbers of the writes that are not on disk yet.
    pending_writes: BTreeSet<u64>,
    /// Number of the last ready state.
    last: u64,
    /// Messages that vouch for data not yet on disk, keyed by the write that they wait for.
    held_messages: BTreeMap<u64, Vec<Message>>,
    /// The hard state of the last write.
    vote: HardState,
    /// The pending write that belongs to an installed snapshot.
    installing: Option<u64>,
    /// Events produced during startup.
    initial_events: Vec<Event>,
    /// The last committed entry that this member acknowledged and then lost; see [`lost_log`].
    lost_index: u64,
}

/// Returns a node's raft id: the first bytes of the SHA-256 of its identifier, never zero.
pub fn raft_id(node: &NodeId) -> u64 {
    let hash: [u8; 32] = Sha256::digest(node.as_str().as_bytes());
    let [a, b, c, d, e, f, g, h, ..] = hash;
    u64::from_be_bytes([a, b, c, d, e, f, g, h]).max(1)
}

impl Raft {
    /// Starts a member. The only voter of a group is the leader when this returns.
    ///
    /// # Errors
    ///
    /// Returns [`RaftError`] if the persisted state is inconsistent.
    pub fn start(id: u64, restored: PersistedState) -> Result<Self, RaftError> {
        let vote = restored.vote;
        let applied = restored.snapshot.index;
        let log = Log::new(restored)?;
        let config = Config {
            id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            min_election_tick: MIN_ELECTION_TICKS,
            max_election_tick: MAX_ELECTION_TICKS,
            applied,
            pre_vote: true,
            check_quorum: true,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let start = |source| RaftError::Start { source };
        let mut raft = Self {
            node: RawNode::new(&config, log, &logger).map_err(start)?,
            pending_writes: BTreeSet::new(),
            last: 0,
            held_messages: BTreeMap::new(),
            vote,
            installing: None,
            initial_events: Vec::new(),
            lost_index: 0,
        };
        raft.randomize_election_timeout();
        // Committed entries come first: they may change the members.
        raft.initial_events = raft.drain();
        raft.campaign_if_only_voter();
        Ok(raft)
    }

    pub fn id(&self) -> u64 {
        self.node.raft.id
    }

    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns the leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|id| *id != 0)
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Returns the index of the last log entry, committed or not.
    pub fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns the index of the last entry that is known to be committed.
    pub fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the members as of the last entry drained from the log.
    pub fn members(&self) -> &Members {
        self.node.store().members()
    }

    /// Returns the last entry that each member is known to have. Only the leader knows this.
    pub fn matched(&self) -> BTreeMap<u64, u64> {
        let progress = self.node.raft.prs().iter();
        progress
            .map(|(id, progress)| (*id, progress.matched))
            .collect()
    }

    /// Must be called every [`TICK`] while [`Raft::has_peers`].
    pub fn tick(&mut self) {
        // No election before an installed snapshot is on disk: the log starts after it, but the applied
        // index still lies before it.
        if self.installing.is_some() {
            return;
        }
        if self.members().is_only_voter(self.id()) && !self.is_leader() {
            self.campaign_if_only_voter();
        } else if self.has_peers() {
            self.node.tick();
            self.randomize_election_timeout();
            self.retry_campaign();
        }
    }

    /// Returns whether there are other members. Without any, the node needs no ticks.
    pub fn has_peers(&self) -> bool {
        let members = self.members();
        !members.is_only_voter(self.id()) || !members.learners.is_empty()
    }

    /// Proposes an entry.
    ///
    /// # Errors
    ///
    /// Returns [`RaftError::Propose`] if this member is not the leader, or too much is uncommitted.
    pub fn propose(&mut self, data: Vec<u8>) -> Result<(), RaftError> {
        let propose = |source| RaftError::Propose { source };
        if !self.is_leader() {
            // The `raft` crate would forward it without a reply.
            return Err(propose(raft::Error::ProposalDropped));
        }
        // The entry stays in memory for a while: this drops the spare capacity of the buffer.
        let data = data.into_boxed_slice().into_vec();
        self.node.propose(Vec::new(), data).map_err(propose)
    }

    /// Proposes a membership change. Only one can be in flight.
    ///
    /// # Errors
    ///
    /// Returns [`RaftError::Propose`] if this member is not the leader, or another change is in flight.
    pub fn propose_members(&mut self, change: &membership::Change) -> Result<(), RaftError> {
        let propose = |source| RaftError::Propose { source };
        if !self.is_leader() || self.node.raft.has_pending_conf() {
            return Err(propose(raft::Error::ProposalDropped));
        }
        let change = change.to_raft();
        self.node
            .propose_conf_change(Vec::new(), change)
            .map_err(propose)
    }

    /// Transfers the leadership to another voter, once it has caught up.
    pub fn transfer_leadership(&mut self, to: u64) {
        self.node.transfer_leader(to);
    }

    /// Returns whether a leadership transfer is in progress, during which the leader rejects
    /// proposals.
    pub fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Requests the commit index for a linearizable read; the response is [`Event::Read`]. It never
    /// arrives if the leader changes or a message is lost, so the caller must retry.
    pub fn read_index(&mut self, id: u64) {
        self.node.read_index(id.to_be_bytes().to_vec());
    }

    /// Processes a message from another member.
    ///
    /// # Errors
    ///
    /// Returns [`RaftError::Step`] for messages that members never send to each other.
    pub fn step(&mut self, mut message: Message) -> Result<(), RaftError> {
        let step = |source| RaftError::Step { source };
        let kind = message.get_msg_type();
        if message.to != self.id() || message.from == self.id() || !is_peer_message(kind) {
            return Err(step(raft::Error::StepLocalMsg));
        }
        if kind == MessageType::MsgTimeoutNow && self.installing.is_some() {
            // The message would start an election immediately.
            return Ok(());
        }
        if self.could_elect_incomplete_log(&message) {
            return Ok(());
        }
        if kind == MessageType::MsgHeartbeat {
            self.check_heartbeat(&mut message);
        } else if kind == MessageType::MsgAppendResponse {
            self.reset_progress_after_loss(&message);
        }
        let stepped = self.node.step(message).map_err(step);
        self.randomize_election_timeout();
        stepped
    }

    /// Reports that messages to this member cannot be delivered.
    pub fn unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
    }

    /// Reports the result of sending a snapshot.
    pub fn report_snapshot(&mut self, member: u64, delivery: SnapshotDelivery) {
        let status = match delivery {
            SnapshotDelivery::Done => SnapshotStatus::Finish,
            SnapshotDelivery::Failed => SnapshotStatus::Failure,
        };
        self.node.report_snapshot(member, status);
    }

    /// Returns whether a member is so far behind that it needs a snapshot. If so, call
    /// [`Raft::provide_snapshot`].
    pub fn needs_snapshot(&self) -> bool {
        self.is_leader() && self.node.store().needs_snapshot()
    }

    /// Provides the state as of the last drained entry, for members that are far behind.
    pub fn provide_snapshot(&mut self, index: u64, state: Vec<u8>) {
        self.node.mut_store().provide_snapshot(index, state);
    }

    /// Confirms that the write with this number, and all before it, are on disk.
    ///
    /// The node may be told of a number only if all writes up to it are done, including ready states in
    /// between that had nothing to write.
    pub fn persisted(&mut self, number: u64) -> Vec<Event> {
        self.pending_writes.retain(|waiting| *waiting > number);
        let done = self
            .pending_writes
            .first()
            .map_or(self.last, |next| next - 1);
        self.node.on_persist_ready(done);
        if self.installing.is_some_and(|install| install <= done) {
            self.installing = None;
            self.node.advance_apply();
        }
        let later = self.held_messages.split_off(&(done + 1));
        let free = std::mem::replace(&mut self.held_messages, later);
        let sends = free.into_values().flatten().map(send);
        let mut events: Vec<Event> = sends.collect();
        events.extend(self.drain());
        self.campaign_if_only_voter();
        events.extend(self.drain());
        events
    }

    /// Returns all events since the last call.
    pub fn drain(&mut self) -> Vec<Event> {
        let mut events = std::mem::take(&mut self.initial_events);
        while self.node.has_ready() {
            let ready = self.node.ready();
            self.handle_ready(ready, &mut events);
        }
        events
    }

    /// Drops old entries: the state up to `index` is in a snapshot on disk.
    pub fn compact(&mut self, index: u64, keep: Keep) {
        let keep = if self.has_peers() {
            keep
        } else {
            Keep::default()
        };
        self.node.mut_store().compact(index, keep);
    }

    /// Returns the metadata for a snapshot of the state as of this entry, which is the last one
    /// drained.
    pub fn snapshot_meta(&self, index: u64) -> SnapshotMeta {
        self.node.store().snapshot_meta(index)
    }

    fn handle_ready(&mut self, mut ready: Ready, events: &mut Vec<Event>) {
        let number = ready.number();
        self.last = number;
        events.extend(ready.take_messages().into_iter().map(send));
        let entries = ready.take_entries();
        let vote = ready.hs().map(|hard| HardState {
            term: hard.term,
            candidate: hard.vote,
            commit: hard.commit,
        });
        let installed = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
        if let Some(snapshot) = &installed {
            let meta = self.node.mut_store().install(snapshot);
            self.installing = Some(number);
            let state = snapshot.data.to_vec();
            events.push(Event::Install { meta, state });
        }
        self.node.mut_store().append(&entries, vote);
        let held = ready.take_persisted_messages();
        let committed = ready.take_committed_entries();
        let reads = ready.take_read_states();
        let has_voted = vote.is_some_and(|vote| {
            vote.term != self.vote.term || vote.candidate != self.vote.candidate
        });
        self.vote = vote.unwrap_or(self.vote);
        self.node.advance_append_async(ready);

        // The commit index alone is not worth a write. It is written with entries, so that a
        // restart sees all membership changes that they rely on.
        if !entries.is_empty() || has_voted || installed.is_some() {
            self.pending_writes.insert(number);
            events.push(Event::Write(Write {
                number,
                vote: Some(self.vote),
                entries: entries.iter().map(Entry::from_raft).collect(),
            }));
        }
        if self.pending_writes.is_empty() {
            self.node.on_persist_ready(number);
            events.extend(held.into_iter().map(send));
        } else if !held.is_empty() {
            self.held_messages.insert(number, held);
        }
        for entry in &committed {
            let entry = Entry::from_raft(entry);
            self.change_members(&entry);
            events.push(Event::Committed(entry));
        }
        events.extend(reads.iter().filter_map(|read| {
            let id = u64::from_be_bytes(read.request_ctx.as_slice().try_into().ok()?);
            let index = read.index;
            Some(Event::Read { id, index })
        }));
        if self.installing.is_none() {
            self.node.advance_apply();
        }
    }

    /// Applies a membership change. An unreadable or invalid change has no effect, consistently on
    /// all members.
    fn change_members(&mut self, entry: &Entry) {
        let Some(change) = codec::change(entry) else {
            return;
        };
        let Ok(state) = self.node.apply_conf_change(&change) else {
            return;
        };
        let members = Members::from_raft(&state);
        let is_removed = !members.contains(self.id());
        self.node.mut_store().set_members(members);
        if is_removed && self.is_leader() {
            // Otherwise the node would continue as a leader that is not a member, and panic.
            let term = self.term();
            self.node.raft.become_follower(term, 0);
        }
        self.randomize_election_timeout();
    }

    /// Elects the only voter without a timeout. Pending writes come first.
    fn campaign_if_only_voter(&mut self) {
        let is_only_voter = self.members().is_only_voter(self.id());
        let is_written = self.pending_writes.is_empty() && self.installing.is_none();
        if is_only_voter && is_written && !self.is_leader() {
            // The result only says whether the message was accepted, which it always is here.
            let _ = self.node.campaign();
        }
    }

    /// Gives each voter a different election timeout, and changes the timeouts with each term. The
    /// leader has no turn, so one of the others always has the shortest timeout.
    fn randomize_election_timeout(&mut self) {
        let (turn, count) = self.election_turn();
        let timeout = MIN_ELECTION_TICKS + turn * (MAX_ELECTION_TICKS - MIN_ELECTION_TICKS) / count;
        self.node.raft.set_randomized_election_timeout(timeout);
    }

    /// Returns this member's turn among the possible candidates, and the number of candidates.
    fn election_turn(&self) -> (usize, usize) {
        let (id, leader) = (self.id(), self.leader());
        let voters = self.members().voters.iter().copied();
        let candidates: Vec<u64> = voters.filter(|voter| Some(*voter) != leader).collect();
        let count = candidates.len().max(1);
        let own = candidates
            .iter()
            .position(|candidate| *candidate == id)
            .unwrap_or(0);
        let term = usize::try_from(self.term() % count as u64).unwrap_or(0);
        ((own + term) % count, count)
    }

    /// Shortens the timeout of a candidate: its next attempt need not wait for a full election timeout. This
    /// does not disturb a working leader, since members that receive its heartbeats ignore the candidate.
    fn retry_campaign(&mut self) {
        let (turn, _) = self.election_turn();
        let pause = match self.node.raft.state {
            StateRole::Follower | StateRole::Leader => return,
            StateRole::PreCandidate => PRE_VOTE_RETRY_TICKS * (1 + turn),
            StateRole::Candidate => VOTE_RETRY_TICKS + PRE_VOTE_RETRY_TICKS * turn,
        };
        let raft = &mut self.node.raft;
        let elapsed = raft.randomized_election_timeout().saturating_sub(pause);
        raft.election_elapsed = raft.election_elapsed.max(elapsed);
    }
}

/// Returns whether this message type is sent between members. The local node's events and proposals
/// never are.
fn is_peer_message(kind: MessageType) -> bool {
    match kind {
        MessageType::MsgAppend
        | MessageType::MsgAppendResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgSnapshot
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => true,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader => false,
    }
}

impl Entry {
    fn from_raft(entry: &raft::eraftpb::Entry) -> Self {
        Self {
            index: entry.index,
            term: entry.term,
            kind: match entry.entry_type {
                EntryType::EntryNormal => EntryKind::Batch,
                EntryType::EntryConfChange => EntryKind::Members,
                EntryType::EntryConfChangeV2 => EntryKind::MembersV2,
            },
            data: entry.data.clone(),
        }
    }

    fn into_raft(self) -> raft::eraftpb::Entry {
        raft::eraftpb::Entry {
            index: self.index,
            term: self.term,
            entry_type: match self.kind {
                EntryKind::Batch => EntryType::EntryNormal,
                EntryKind::Members => EntryType::EntryConfChange,
                EntryKind::MembersV2 => EntryType::EntryConfChangeV2,
            },
            data: self.data,
            ..raft::eraftpb::Entry::default()
        }
    }
}

fn send(message: Message) -> Event {
    Event::Send(Box::new(message))
}

#[cfg(test)]
mod tests;
