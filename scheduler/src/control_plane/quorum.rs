//! Tracks the other members of the raft group: their reachability, pending reads, and membership
//! changes.
//!
//! This state is local to one member, volatile and never replicated.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::id::NodeId;
use wharfie_model::node::{NodeState, Role};

use super::{ControlPlane, Output};
use crate::raft::membership::{MemberProgress, MembershipStep, next_step};
use crate::raft::{self, Members};
use crate::state::draft::Voters;

/// Ticks (of 50 ms) between two checks of nodes and members.
const CHECK_INTERVAL_TICKS: u64 = 4;
/// A member is reachable if its last message is at most this old: several heartbeats.
const REACHABLE_TICKS: u64 = 14;
/// The same limit while there is no leader: members then only send election messages, every one or
/// two seconds.
const REACHABLE_WITHOUT_LEADER_TICKS: u64 = 100;
/// A manager whose node is ready is stalled after this time without a message: five seconds.
const STALLED_TICKS: u64 = 100;
/// A member is steady after having been reachable for this long without a gap: two seconds.
const STEADY_TICKS: u64 = 40;
/// A lost read request is retried after this time.
const READ_RETRY_TICKS: u64 = 10;
/// A leader with a full disk retries the leadership transfer after this time: two seconds.
const TRANSFER_RETRY_TICKS: u64 = 40;
/// Timeout for commands and reads: ten seconds.
pub(super) const COMMAND_TIMEOUT_TICKS: u64 = 200;

/// The raft group from the point of view of this member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member is the leader and has applied an entry of its own term.
    pub is_leader: bool,
    /// The raft id of the leader, as far as this member knows; see [`raft::raft_id`].
    pub leader: Option<u64>,
    pub term: u64,
    pub members: Members,
    /// Members from which this member has recently received a message. Complete on the leader, and
    /// on all members while there is no leader; empty on a follower.
    pub reachable: BTreeSet<u64>,
    /// Only on the leader: nodes whose heartbeats are late, but not yet down.
    pub suspects: BTreeSet<NodeId>,
    /// Only on the leader: whether at least half of the nodes are unresponsive at the same time.
    /// The cause is probably on the leader's side, so no node is marked as down.
    pub is_disrupted: bool,
}

/// The position of this member in the replicated log. It changes with every entry, unlike [`RaftStatus`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftProgress {
    /// The last entry that is known to be committed.
    pub committed: u64,
    /// Only on the leader: the number of entries that each other member has not acknowledged yet,
    /// by raft id.
    pub lag: BTreeMap<u64, u64>,
}

/// Volatile state about the group.
#[derive(Debug, Default)]
pub(super) struct GroupState {
    contacts: BTreeMap<u64, Contact>,
    reads: BTreeMap<u64, PendingRead>,
    /// Nodes that were suspect at the last check.
    suspects: BTreeSet<NodeId>,
    disk: DiskState,
}

/// Whether this member can write its log.
#[derive(Clone, Copy, Debug, Default)]
enum DiskState {
    #[default]
    Writable,
    Full {
        /// The tick of the last attempt to transfer the leadership.
        last_transfer: Option<u64>,
    },
}

/// The ticks at which a member's messages arrived.
#[derive(Clone, Copy, Debug)]
struct Contact {
    /// Start of the uninterrupted contact.
    since: u64,
    last: u64,
}

#[derive(Clone, Copy, Debug)]
struct PendingRead {
    since: u64,
    /// The last entry that the read must see, once the leader has confirmed it.
    index: Option<u64>,
}

impl GroupState {
    pub(super) fn record_contact(&mut self, member: u64, tick: u64) {
        let contact = self.contacts.entry(member).or_insert(Contact {
            since: tick,
            last: tick,
        });
        if tick - contact.last > REACHABLE_TICKS {
            contact.since = tick;
        }
        contact.last = tick;
    }

    pub(super) fn disk_writable(&mut self) {
        self.disk = DiskState::Writable;
    }

    pub(super) fn disk_full(&mut self) {
        if matches!(self.disk, DiskState::Writable) {
            self.disk = DiskState::Full {
                last_transfer: None,
            };
        }
    }

    pub(super) fn has_pending_reads(&self) -> bool {
        !self.reads.is_empty()
    }

    fn reachable(&self, tick: u64) -> impl Iterator<Item = (u64, &Contact)> {
        self.heard_within(tick, REACHABLE_TICKS)
    }

    fn heard_within(&self, tick: u64, ticks: u64) -> impl Iterator<Item = (u64, &Contact)> {
        self.contacts
            .iter()
            .map(|(id, contact)| (*id, contact))
            .filter(move |(_, contact)| tick - contact.last <= ticks)
    }
}

impl ControlPlane {
    /// Returns the group's status as seen by this member.
    pub fn raft_status(&self) -> RaftStatus {
        let is_leader = self.is_leader();
        let mut raft_status = RaftStatus {
            is_leader,
            leader: self.raft.leader(),
            term: self.raft.term(),
            members: self.raft.members().clone(),
            ..RaftStatus::default()
        };
        let tick = self.liveness.ticks();
        if raft_status.leader.is_none() {
            let reached = self
                .group_state
                .heard_within(tick, REACHABLE_WITHOUT_LEADER_TICKS);
            raft_status.reachable = reached.map(|(id, _)| id).collect();
        }
        if is_leader {
            let reached = self.group_state.reachable(tick);
            raft_status.reachable = reached.map(|(id, _)| id).collect();
            raft_status.suspects = self.liveness.suspects(&self.state, &self.node);
            raft_status.is_disrupted = self.liveness.is_disrupted();
        }
        raft_status
    }

    pub fn raft_progress(&self) -> RaftProgress {
        let mut progress = RaftProgress {
            committed: self.raft.committed(),
            ..RaftProgress::default()
        };
        if self.is_leader() {
            let (own, last) = (self.raft.id(), self.raft.last_index());
            let others = (self.raft.matched().into_iter()).filter(|(id, _)| *id != own);
            progress.lag = others
                .map(|(id, matched)| (id, last.saturating_sub(matched)))
                .collect();
        }
        progress
    }

    /// Returns the voters, and the reachable members including this one.
    pub(super) fn voters(&self) -> Voters {
        let reachable = self.group_state.reachable(self.liveness.ticks());
        Voters {
            all: self.raft.members().voters.iter().copied().collect(),
            reachable: reachable
                .map(|(id, _)| id)
                .chain([self.raft.id()])
                .collect(),
        }
    }

    pub fn term(&self) -> u64 {
        self.raft.term()
    }

    /// Returns the leader's node, as far as this member knows.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.raft.leader()?;
        let mut ids = self.state.nodes.keys();
        ids.find(|id| raft::raft_id(id) == leader).cloned()
    }

    /// Transfers the leadership to another voter, once it has caught up.
    pub fn transfer_leadership(&mut self, to: &NodeId) {
        self.raft.transfer_leadership(raft::raft_id(to));
    }

    pub(super) fn tick(&mut self, outputs: &mut Vec<Output>) {
        self.liveness.tick();
        self.raft.tick();
        let tick = self.liveness.ticks();
        self.retry_reads(tick);
        self.expire_commands(tick, outputs);
        self.transfer_if_disk_full(tick);
        if self.is_leader() && tick.is_multiple_of(CHECK_INTERVAL_TICKS) {
            self.status_changes = self.liveness.status_changes(&self.state, &self.node);
            self.check_returned_nodes();
            self.needs_reconcile |= self.lease_timers.check(&self.state, tick);
            self.needs_reconcile |= !self.stall_changes().is_empty();
            self.change_members(tick);
            self.transfer_if_shutting_down(tick);
        }
    }

    /// Transfers the leadership away from a member whose disk is full, since it blocks all writes. A
    /// member whose own disk is full sends no messages, and so is never the transferee.
    fn transfer_if_disk_full(&mut self, tick: u64) {
        let DiskState::Full { last_transfer } = self.group_state.disk else {
            return;
        };
        let is_recent = last_transfer.is_some_and(|last| tick - last < TRANSFER_RETRY_TICKS);
        if is_recent || !self.raft.is_leader() || self.raft.is_transferring() {
            return;
        }
        self.group_state.disk = DiskState::Full {
            last_transfer: Some(tick),
        };
        self.transfer_to_best_voter(tick);
    }

    /// Spares the cluster an election when the leader's host shuts down.
    fn transfer_if_shutting_down(&mut self, tick: u64) {
        let own = self.state.nodes.get(&self.node);
        if own.is_some_and(|node| node.health.is_shutting_down()) && !self.raft.is_transferring() {
            self.transfer_to_best_voter(tick);
        }
    }

    /// Transfers the leadership to the reachable voter with the longest log whose host is not shutting down.
    fn transfer_to_best_voter(&mut self, tick: u64) {
        let matched = self.raft.matched();
        let leaving: BTreeSet<u64> = (self.state.nodes.values())
            .filter(|node| node.health.is_shutting_down())
            .map(|node| raft::raft_id(&node.id))
            .collect();
        let voters = &self.raft.members().voters;
        let reachable = self.group_state.reachable(tick).map(|(id, _)| id);
        let transferee = reachable
            .filter(|id| voters.contains(id) && !leaving.contains(id))
            .max_by_key(|id| matched.get(id).copied().unwrap_or(0));
        if let Some(transferee) = transferee {
            self.raft.transfer_leadership(transferee);
        }
    }

    /// Returns the nodes whose `is_stalled` is outdated, with the new value. Followers rely on it
    /// because they do not hear from each other.
    pub(super) fn stall_changes(&self) -> Vec<(NodeId, bool)> {
        let heard = (self.group_state).heard_within(self.liveness.ticks(), STALLED_TICKS);
        let heard: BTreeSet<u64> = heard.map(|(id, _)| id).chain([self.raft.id()]).collect();
        let changes = self.state.nodes.values().filter_map(|node| {
            let id = raft::raft_id(&node.id);
            let is_stalled = node.state() == NodeState::Ready
                && self.raft.members().contains(id)
                && !heard.contains(&id);
            (is_stalled != node.health.is_stalled).then(|| (node.id.clone(), is_stalled))
        });
        changes.collect()
    }

    /// Requests a decision if a suspect node has returned: pending tasks may fit there.
    fn check_returned_nodes(&mut self) {
        let suspects = self.liveness.suspects(&self.state, &self.node);
        self.needs_reconcile |= !self.group_state.suspects.is_subset(&suspects);
        self.group_state.suspects = suspects;
    }

    /// Proposes the next change toward the desired membership, if any.
    fn change_members(&mut self, tick: u64) {
        let nodes = self.state.nodes.values();
        let managers: BTreeSet<u64> = nodes
            .filter(|node| node.role == Role::Manager)
            .map(|node| raft::raft_id(&node.id))
            .collect();
        let matched = self.raft.matched();
        let progress = self.group_state.reachable(tick).map(|(id, contact)| {
            let member = MemberProgress {
                matched: matched.get(&id).copied().unwrap_or(0),
                steady: tick - contact.since >= STEADY_TICKS,
            };
            (id, member)
        });
        let (own, last) = (self.raft.id(), self.raft.last_index());
        match next_step(
            own,
            self.raft.members(),
            &managers,
            &progress.collect(),
            last,
        ) {
            // A rejected proposal is retried at the next check.
            Some(MembershipStep::Change(change)) => drop(self.raft.propose_members(&change)),
            Some(MembershipStep::Transfer(transferee)) => self.raft.transfer_leadership(transferee),
            None => {}
        }
    }

    pub(super) fn read(&mut self, id: u64) {
        let since = self.liveness.ticks();
        let read = PendingRead { since, index: None };
        self.group_state.reads.insert(id, read);
        self.raft.read_index(id);
    }

    pub(super) fn read_committed(&mut self, id: u64, index: u64) {
        if let Some(read) = self.group_state.reads.get_mut(&id) {
            read.index = Some(index);
        }
    }

    /// Completes the reads whose entries have all been applied.
    pub(super) fn answer_reads(&mut self, outputs: &mut Vec<Output>) {
        let applied = self.applied.index;
        let is_ready = |read: &PendingRead| read.index.is_some_and(|index| index <= applied);
        let ready = self
            .group_state
            .reads
            .extract_if(.., |_, read| is_ready(read));
        outputs.extend(ready.map(|(id, _)| Output::ReadReady { id }));
    }

    fn retry_reads(&mut self, tick: u64) {
        let reads = &mut self.group_state.reads;
        reads.retain(|_, read| tick - read.since <= COMMAND_TIMEOUT_TICKS);
        for (id, read) in reads {
            let age = tick - read.since;
            if read.index.is_none() && age > 0 && age.is_multiple_of(READ_RETRY_TICKS) {
                self.raft.read_index(*id);
            }
        }
    }
}
