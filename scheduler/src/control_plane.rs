//! The control plane as a pure state machine: inputs in, outputs out, with no clock, disk or
//! network.
//!
//! ```text
//! Command ─┐
//! Report ──┼─► decide ─► Batch ─► raft ─► Write ─► Persisted ─► State ─► Assign, Reply
//! Tick ────┘   (draft)
//! ```
//!
//! One batch is in flight at a time. Inputs that arrive in the meantime are queued and go into the
//! next batch together, so a slow disk makes batches larger rather than the queue longer. Each
//! batch is decided against the state left by the previous one, and reconciled until nothing
//! changes. Between two batches, only the passage of time can require a decision
//! ([`Output::SetTimer`]).
//!
//! Only the leader decides. A member that loses leadership redirects all waiting clients to the new
//! leader, under the same request id. A batch that the old leader proposed is either in the new
//! leader's state, including its replies, or is never applied.

pub mod command;
pub mod error;
pub mod force_new_cluster;
pub mod history;
pub mod host_binding;
mod network_replacement;
pub mod node_claims;
mod node_name;
pub mod quorum;
pub mod replacement;
pub mod restore;
pub mod sources;

pub(crate) mod alerts;
mod backups;
mod balancers;
mod canary_checks;
mod clock;
mod cluster;
mod cluster_services;
mod container;
mod content_rotation;
mod data;
pub(crate) mod deploy;
mod excluded;
mod fencing;
mod former_content;
mod liveness;
mod operation;
pub(crate) mod outcomes;
mod plugins;
mod rebalance;
mod resource;
mod scale;
mod scoped;
mod services;
mod ui_access;
mod variables;
mod volume_copy;
pub(crate) mod writers;

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use self::balancers::Balancers;
use self::clock::Clock;
use self::excluded::ExcludedStacks;
use self::fencing::LeaseTimers;
use self::liveness::{Liveness, NodeStatusChange};
use self::quorum::{COMMAND_TIMEOUT_TICKS, GroupState};
use self::resource::ContentKind;
use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;
use wharfie_model::ui_access::UiToken;

use crate::assignment::{AssignmentPublisher, PublishedAssignments, epoch};
use crate::raft;
use crate::raft::{
    Entry, EntryKind, Event, Keep, Message, PersistedState, Raft, RaftError, SnapshotDelivery,
    SnapshotMeta, Write, codec,
};
use crate::reconcile::{self, reconcile};
use crate::scope::sharing;
use crate::state::draft::IdGenerator;
use crate::state::load::LoadHistory;
use crate::state::load::trend::Reading;
use crate::state::{Batch, Change, Draft, RequestId, State};

pub use cluster::find_node;
pub use command::{Command, DeployOptions, Reply};
pub use deploy::base::base_of;
pub use deploy::check_limits;
pub(crate) use deploy::stop_first;
pub use error::{CommandError, NodeBusyReason};
pub use operation::refusal as operation_refusal;
pub use quorum::{RaftProgress, RaftStatus};
pub use rebalance::preview_rebalance;
pub use volume_copy::check_copy;

/// Number of log entries between state snapshots, which keeps the replay on startup short. The
/// cluster may override it.
pub const SNAPSHOT_INTERVAL_ENTRIES: u64 = 2000;
/// Bounds on the log size in bytes that triggers a snapshot. The log stays in memory until then;
/// using twice the size of the state keeps the cost of snapshots low.
const SNAPSHOT_INTERVAL_BYTES: [usize; 2] = [256 << 10, 256 << 20];
/// Maximum size in bytes of the log that stays in memory behind a snapshot.
const MAX_KEPT_LOG_BYTES: usize = 32 << 20;
/// Further commands wait for the next decision, so that together they cannot make an entry too large to replicate.
const FULL_BATCH_BYTES: usize = 4 << 20;
/// About twice the size of a task or a node in a snapshot, in bytes.
const LOG_BYTES_PER_ROW: usize = 1 << 11;
/// Maximum number of commands queued while the group has no quorum. Further commands are rejected
/// immediately.
const MAX_QUEUED_COMMANDS: usize = 4096;

/// Events that the control plane reacts to.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "most inputs are reports, which a box would only slow down"
)]
pub enum Input {
    /// Sent every [`raft::TICK`] of a monotonic clock while [`ControlPlane::needs_ticks`].
    Tick,
    /// The timer set by the last [`Output::SetTimer`] has expired.
    TimerExpired,
    /// A client command, which always gets a reply within ten seconds. A client may resend the same
    /// id, even through another member: the command is executed only once.
    Command {
        id: RequestId,
        command: Box<Command>,
    },
    Report {
        node: NodeId,
        report: Report,
    },
    /// A node heartbeat. A node's sessions are numbered sequentially.
    Heartbeat {
        node: NodeId,
        session: u64,
    },
    /// A linearizable read: it must see everything committed so far. Each read has a unique id.
    Read {
        id: u64,
    },
    /// The write with this number, and all before it, are on disk.
    Persisted {
        number: u64,
    },
    /// The snapshot of the state up to this entry is on disk.
    SnapshotSaved {
        index: u64,
    },
    /// The disk is full, and writes are blocked. The next [`Input::Persisted`] signals that writing
    /// is possible again.
    DiskFull,
    /// A raft message from another member.
    Message(Box<Message>),
    /// Messages to this member cannot be delivered.
    Unreachable {
        member: u64,
    },
    /// The result of sending a snapshot to this member; see [`codec::carries_snapshot`].
    SnapshotSent {
        member: u64,
        delivery: SnapshotDelivery,
    },
}

/// Actions that the control plane requests from its caller.
#[derive(Debug)]
pub enum Output {
    /// Persist the write, in order; then send [`Input::Persisted`].
    Write(Write),
    /// Persist the snapshot; then send [`Input::SnapshotSaved`]. The log up to the snapshot may be
    /// deleted.
    Snapshot {
        meta: SnapshotMeta,
        state: Box<State>,
    },
    /// Atomically replace the snapshot and the whole log with this snapshot. The [`Output::Write`]
    /// that follows requests the acknowledgment.
    Install {
        meta: SnapshotMeta,
        state: Box<State>,
    },
    /// Send the message to the member that it is addressed to.
    Send(Box<Message>),
    /// The node has a new assignment: see [`ControlPlane::assignments`].
    Assign { node: NodeId },
    Reply {
        id: RequestId,
        result: Result<Answer, CommandError>,
    },
    /// The state contains everything that was committed when this read arrived.
    ReadReady { id: u64 },
    /// Send [`Input::TimerExpired`] at this time. Replaces the previous timer.
    SetTimer(Timestamp),
}

/// The reply to a command, and the revision of the state that contains its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub reply: Reply,
    pub revision: u64,
}

/// The control plane of one manager.
pub struct ControlPlane {
    node: NodeId,
    raft: Raft,
    state: State,
    ids: IdGenerator,
    commands: VecDeque<QueuedCommand>,
    reports: Vec<(NodeId, Report)>,
    in_flight: Option<InFlightBatch>,
    applied: Applied,
    /// Set until the first decision of a term, and after a failed proposal.
    needs_reconcile: bool,
    /// The last term in which this member was the leader.
    last_led_term: u64,
    clock: Clock,
    wake_at: Option<Timestamp>,
    publisher: AssignmentPublisher,
    balancers: Balancers,
    load: Arc<LoadHistory>,
    group_state: GroupState,
    liveness: Liveness,
    lease_timers: LeaseTimers,
    /// Nodes whose status in the state is out of date.
    status_changes: Vec<NodeStatusChange>,
    snapshot_interval: u64,
    excluded: ExcludedStacks,
}

/// A command that is waiting for a decision.
struct QueuedCommand {
    id: RequestId,
    command: Box<Command>,
    /// The tick at which the command arrived.
    since: u64,
}

/// The batch that has been proposed but not yet committed.
struct InFlightBatch {
    index: u64,
    term: u64,
    /// The tick at which the batch was proposed.
    since: u64,
    requests: Vec<(RequestId, Reply)>,
    /// The state after the batch: the leader need not apply its own batch again.
    outcome: State,
}

/// The result of one decision.
struct Decision {
    batch: Batch,
    outcome: State,
    /// Commands that changed nothing, and so get a reply without a commit.
    unchanged: Vec<(RequestId, Reply)>,
}

#[derive(Clone, Copy, Default)]
struct Applied {
    index: u64,
    term: u64,
    /// Index of the last snapshot.
    snapshot: u64,
    /// Log size in bytes since the last snapshot.
    bytes: usize,
}

impl ControlPlane {
    /// Resumes from the persisted state, which lists the members of the group.
    /// [`PersistedState::bootstrap`] creates a single-member cluster. If there are no members, this
    /// member waits until a leader sends it a snapshot.
    ///
    /// `seed` must differ between starts: identifiers are derived from it.
    ///
    /// # Errors
    ///
    /// Returns [`RaftError`] if the persisted state is inconsistent.
    pub fn start(
        node: &NodeId,
        seed: [u8; 32],
        restored: PersistedState,
        state: State,
    ) -> Result<Self, RaftError> {
        let index = restored.snapshot.index;
        let term = restored.snapshot.term;
        Ok(Self {
            node: node.clone(),
            raft: Raft::start(raft::raft_id(node), restored)?,
            state: state.indexed(),
            ids: IdGenerator::new(seed),
            commands: VecDeque::new(),
            reports: Vec::new(),
            in_flight: None,
            applied: Applied {
                index,
                term,
                snapshot: index,
                bytes: 0,
            },
            needs_reconcile: true,
            last_led_term: 0,
            clock: Clock::default(),
            wake_at: None,
            publisher: AssignmentPublisher::default(),
            balancers: Balancers::default(),
            load: Arc::default(),
            group_state: GroupState::default(),
            liveness: Liveness::default(),
            lease_timers: LeaseTimers::default(),
            status_changes: Vec::new(),
            snapshot_interval: SNAPSHOT_INTERVAL_ENTRIES,
            excluded: ExcludedStacks::default(),
        })
    }

    /// Sets the number of log entries between snapshots. Simulations use it to snapshot more often.
    #[must_use]
    pub fn with_snapshot_interval(mut self, entries: u64) -> Self {
        self.snapshot_interval = entries;
        self
    }

    /// Makes this member evaluate nothing of these stacks, and remove them when it leads.
    #[must_use]
    pub fn without_stacks(mut self, stacks: BTreeSet<String>) -> Self {
        self.excluded = ExcludedStacks(stacks);
        self
    }

    /// Returns the state for other tasks to read. It lacks the definitions of [some stacks](Self::without_stacks).
    pub fn state_to_publish(&self) -> State {
        self.excluded.hidden_in(&self.state)
    }

    /// Returns the committed state, as far as this member has received it.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the assignments of all nodes. Valid while this member is the leader.
    pub fn assignments(&self) -> &PublishedAssignments {
        self.publisher.assignments()
    }

    /// Returns the epoch and generation up to which the load balancers of all responsive nodes have
    /// applied every assignment. Valid while this member is the leader.
    pub fn balancers_applied(&self) -> (u64, u64) {
        let is_responsive = |node: &NodeId| {
            let node = self.state.nodes.get(node);
            node.is_some_and(|node| self.liveness.is_responsive(&self.state, node, &self.node))
        };
        (epoch(&self.state), self.balancers.applied(is_responsive))
    }

    /// Returns whether the caller must send regular ticks. A standalone host only needs
    /// [`Output::SetTimer`], except while a read is pending.
    pub fn needs_ticks(&self) -> bool {
        self.raft.has_peers() || self.state.nodes.len() > 1 || self.group_state.has_pending_reads()
    }

    /// Returns whether this member is the leader and has applied an entry from its own term.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader() && self.applied.term == self.raft.term()
    }

    /// Processes one input.
    pub fn handle(&mut self, input: Input, now: Timestamp) -> Vec<Output> {
        let mut outputs = Vec::new();
        // Timers and schedules that were set while the clock was ahead must be set again.
        self.needs_reconcile |= self.clock.is_set_back(now);
        self.clock.read(now, self.needs_ticks());
        match input {
            Input::Tick => self.tick(&mut outputs),
            Input::TimerExpired => {}
            Input::Command { id, command } => self.enqueue(id, command, &mut outputs),
            Input::Report { node, report } => self.receive_report(node, report, now),
            Input::Heartbeat { node, session } => self.liveness.record_heartbeat(node, session),
            Input::Read { id } => self.read(id),
            Input::Persisted { number } => {
                self.group_state.disk_writable();
                let events = self.raft.persisted(number);
                self.handle_events(events, &mut outputs);
            }
            // Keep half an interval of entries for lagging members, unless the cluster overrides
            // the number.
            Input::SnapshotSaved { index } => {
                let cluster = self.state.cluster.as_ref();
                let kept = cluster.and_then(|cluster| cluster.settings.kept_log_entries);
                let keep = Keep {
                    entries: kept.unwrap_or(self.snapshot_interval() / 2),
                    bytes: MAX_KEPT_LOG_BYTES.min(self.snapshot_log_bytes() / 4),
                };
                self.raft.compact(index, keep);
            }
            Input::DiskFull => self.group_state.disk_full(),
            Input::Message(message) => self.step(*message),
            Input::Unreachable { member } => self.raft.unreachable(member),
            Input::SnapshotSent { member, delivery } => self.raft.report_snapshot(member, delivery),
        }
        let events = self.raft.drain();
        self.handle_events(events, &mut outputs);
        self.decide(now, &mut outputs);
        outputs
    }

    /// Handles a node's report. The state of its load balancers is not replicated, so it needs no
    /// decision. Its load is not replicated either, but may lead to one.
    fn receive_report(&mut self, node: NodeId, mut report: Report, now: Timestamp) {
        let has_load = report.load.is_some();
        if let Some(load) = report.load.take() {
            let history = Arc::make_mut(&mut self.load);
            self.needs_reconcile |= history.record(&self.state, &node, load, now, Reading::of);
        }
        let applied = report.balancers_applied.take();
        let last = self.publisher.assignments().number(&node);
        if let (Some((epoch, generation)), Some((last_epoch, last))) = (applied, last)
            && epoch == last_epoch
        {
            self.balancers.confirm(&node, generation, last);
        }
        if applied.is_none() && !has_load || !report.is_empty() {
            self.reports.push((node, report));
        }
    }

    /// Passes a message to raft. Messages that no member would send, and unreadable snapshots, are
    /// treated as lost.
    fn step(&mut self, message: Message) {
        if codec::carries_snapshot(&message) && read_state(&message.get_snapshot().data).is_none() {
            return;
        }
        let from = message.from;
        if self.raft.step(message).is_ok() {
            self.group_state.record_contact(from, self.liveness.ticks());
        }
    }

    fn enqueue(&mut self, id: RequestId, command: Box<Command>, outputs: &mut Vec<Output>) {
        if self.is_leader()
            && let Some(answer) = self.answer(&id)
        {
            outputs.push(reply_to(id, Ok(answer)));
            return;
        }
        let is_queued = self.commands.iter().any(|queued| queued.id == id);
        let mut in_flight = self.in_flight.iter().flat_map(|batch| &batch.requests);
        if is_queued || in_flight.any(|(known, _)| *known == id) {
            return;
        }
        if self.commands.len() >= MAX_QUEUED_COMMANDS {
            let reason = "too many pending commands".to_owned();
            outputs.push(reply_to(id, Err(CommandError::Stopped { reason })));
            return;
        }
        self.commands.push_back(QueuedCommand {
            id,
            command,
            since: self.liveness.ticks(),
        });
    }

    /// Returns the reply to a command that has already been executed.
    fn answer(&self, id: &RequestId) -> Option<Answer> {
        let reply = self.state.answer(id)?.clone();
        let revision = self.state.version;
        Some(Answer { reply, revision })
    }

    /// Combines all pending inputs into one batch, and proposes it.
    fn decide(&mut self, now: Timestamp, outputs: &mut Vec<Output>) {
        if !self.raft.is_leader() {
            self.step_down(outputs);
            return;
        }
        if self.in_flight.is_some() || !self.is_leader() || self.raft.is_transferring() {
            return;
        }
        if self.last_led_term != self.raft.term() {
            self.last_led_term = self.raft.term();
            self.liveness.reset_timeouts();
            self.clock.mark_jump();
        }
        let is_due = self.wake_at.is_some_and(|at| at <= now);
        let has_input = !self.commands.is_empty()
            || !self.reports.is_empty()
            || !self.status_changes.is_empty();
        if !self.needs_reconcile && !is_due && !has_input {
            return;
        }
        self.needs_reconcile = false;
        let Decision {
            batch,
            outcome,
            unchanged,
        } = self.draft(now, outputs);
        for (id, reply) in unchanged {
            let revision = self.state.version;
            outputs.push(reply_to(id, Ok(Answer { reply, revision })));
        }
        if let Some(at) = self.wake_at {
            outputs.push(Output::SetTimer(at));
        }
        if batch.is_empty() {
            self.assign(outputs);
            return;
        }
        self.propose(batch, outcome, outputs);
    }

    fn draft(&mut self, now: Timestamp, outputs: &mut Vec<Output>) -> Decision {
        let waiting = std::mem::take(&mut self.commands);
        let suspects = self.liveness.suspects(&self.state, &self.node);
        let voters = self.voters();
        let stall_changes = self.stall_changes();
        let mut draft = Draft::new(&self.state, &mut self.ids, now)
            .with_suspects(suspects)
            .with_voters(voters)
            .with_load(self.load.clone());
        self.excluded.remove(&mut draft);
        // Only an unfinished rollout or move measures time. Without one the jump stays pending, and
        // nothing is written.
        let has_rollout = self.state.unfinished_services().next().is_some()
            || self
                .state
                .unsettled_services()
                .any(|it| it.is_rebalancing());
        if has_rollout && self.clock.take_jump() {
            draft.push(Change::SteadySince(now));
        }
        for change in self.status_changes.drain(..) {
            apply_status_change(&mut draft, change);
        }
        self.lease_timers
            .record_expired(&mut draft, self.liveness.ticks());
        for (node, is_stalled) in stall_changes {
            set_stalled(&mut draft, &node, is_stalled);
        }
        for (node, report) in self.reports.drain(..) {
            reconcile::observe(&mut draft, &node, &report);
        }
        let (mut answers, mut bytes) = (Vec::new(), 0_usize);
        let mut waiting = waiting.into_iter();
        while bytes < FULL_BATCH_BYTES
            && let Some(QueuedCommand { id, command, .. }) = waiting.next()
        {
            // The previous leader may have executed it.
            if let Some(reply) = self.state.answer(&id) {
                let (reply, revision) = (reply.clone(), self.state.version);
                outputs.push(reply_to(id, Ok(Answer { reply, revision })));
                continue;
            }
            let (mark, first) = (draft.mark(), draft.len());
            let result = contain_panic(|| carry_out(&mut draft, *command));
            match result.and_then(|reply| self.excluded.check(draft.state()).map(|()| reply)) {
                Ok(reply) => {
                    let changes = draft.changes().get(first..);
                    bytes = bytes.saturating_add(deploy::size::encoded_len(&changes));
                    answers.push((id, reply));
                }
                Err(error) => {
                    debug_assert!(
                        !matches!(error, CommandError::Panicked),
                        "tests must notice"
                    );
                    draft.rewind(mark);
                    outputs.push(reply_to(id, Err(error)));
                }
            }
        }
        self.commands.extend(waiting);
        let timers = [reconcile(&mut draft), outcomes::store(&mut draft)];
        self.wake_at = timers.into_iter().flatten().min();
        let (changes, mut outcome) = draft.into_parts();
        let (answers, unchanged) = if changes.is_empty() {
            (Vec::new(), answers)
        } else {
            (answers, Vec::new())
        };
        let batch = Batch {
            base: self.state.version,
            at: now,
            changes,
            answers,
        };
        outcome.complete(&batch);
        Decision {
            batch,
            outcome,
            unchanged,
        }
    }

    fn propose(&mut self, batch: Batch, outcome: State, outputs: &mut Vec<Output>) {
        let proposed = serde_json::to_vec(&batch)
            .map_err(|error| error.to_string())
            .and_then(|bytes| self.raft.propose(bytes).map_err(|error| error.to_string()));
        if let Err(reason) = proposed {
            // Nothing was decided. Nodes repeat their reports, and the next decision checks the
            // heartbeats again.
            self.needs_reconcile = true;
            for (id, _) in batch.answers {
                let reason = reason.clone();
                outputs.push(reply_to(id, Err(CommandError::Stopped { reason })));
            }
            return;
        }
        self.in_flight = Some(InFlightBatch {
            index: self.raft.last_index(),
            term: self.raft.term(),
            since: self.liveness.ticks(),
            requests: batch.answers,
            outcome,
        });
        let events = self.raft.drain();
        self.handle_events(events, outputs);
    }

    fn handle_events(&mut self, events: Vec<Event>, outputs: &mut Vec<Output>) {
        let mut changed = false;
        for event in events {
            match event {
                Event::Write(write) => outputs.push(Output::Write(write)),
                Event::Install { meta, state } => self.install(meta, &state, outputs),
                Event::Send(message) => outputs.push(Output::Send(message)),
                Event::Committed(entry) => {
                    changed = true;
                    self.apply(&entry, outputs);
                }
                Event::Read { id, index } => self.read_committed(id, index),
            }
        }
        if changed && self.is_leader() {
            self.assign(outputs);
        }
        self.answer_reads(outputs);
        self.snapshot(outputs);
    }

    /// Replaces the state with the leader's snapshot, because this member fell too far behind.
    fn install(&mut self, meta: SnapshotMeta, state: &[u8], outputs: &mut Vec<Output>) {
        // `step` has already parsed it once.
        let Some(state) = read_state(state) else {
            return;
        };
        self.state = state.indexed();
        self.applied = Applied {
            index: meta.index,
            term: meta.term,
            snapshot: meta.index,
            bytes: 0,
        };
        let state = Box::new(self.state.clone());
        outputs.push(Output::Install { meta, state });
    }

    fn apply(&mut self, entry: &Entry, outputs: &mut Vec<Output>) {
        if entry.term != self.applied.term {
            self.needs_reconcile = true;
        }
        self.applied.index = entry.index;
        self.applied.term = entry.term;
        self.applied.bytes += entry.data.len();
        let in_flight = self.in_flight.take_if(|batch| batch.index <= entry.index);
        let Some(in_flight) = in_flight else {
            self.read_batch(entry);
            return;
        };
        let is_own = in_flight.index == entry.index
            && in_flight.term == entry.term
            && in_flight.outcome.version == self.state.version + 1;
        if is_own {
            self.commit_own(entry, in_flight.outcome);
        } else {
            self.read_batch(entry);
        }
        for (id, reply) in in_flight.requests {
            let revision = self.state.version;
            let result = if is_own {
                Ok(Answer { reply, revision })
            } else {
                Err(CommandError::Stale)
            };
            outputs.push(reply_to(id, result));
        }
    }

    /// Applies a batch. An unreadable or stale batch has no effect, consistently on all members.
    fn read_batch(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Batch
            && !entry.data.is_empty()
            && let Ok(mut batch) = serde_json::from_slice::<Batch>(&entry.data)
        {
            self.state.intern_ids(&mut batch);
            // A stale batch is ignored: see above.
            let _ = self.state.apply(&batch);
        }
    }

    /// Adopts the outcome of the leader's own batch. The batch was decided against this state,
    /// since only one is in flight.
    fn commit_own(&mut self, entry: &Entry, outcome: State) {
        if cfg!(debug_assertions) {
            self.read_batch(entry);
            assert!(
                self.state == outcome,
                "applying the batch gives another state"
            );
        }
        self.state = outcome;
    }

    /// Publishes the assignments that have changed.
    fn assign(&mut self, outputs: &mut Vec<Output>) {
        if self.excluded.check(&self.state).is_err() {
            // The next decision removes the stack.
            return;
        }
        let news = self.publisher.publish(&self.state);
        self.balancers.publish(news.iter(), self.state.version);
        outputs.extend(news.into_iter().map(|node| Output::Assign { node }));
    }

    /// Saves a snapshot if it is due. All committed entries are applied at this point.
    fn snapshot(&mut self, outputs: &mut Vec<Output>) {
        // After an error, raft requests the snapshot again.
        if self.raft.needs_snapshot()
            && let Ok(state) = serde_json::to_vec(&self.state)
        {
            self.raft.provide_snapshot(self.applied.index, state);
        }
        let due = self
            .applied
            .snapshot
            .saturating_add(self.snapshot_interval());
        let is_short = self.applied.index < due;
        if is_short && self.applied.bytes < self.snapshot_log_bytes() {
            return;
        }
        self.applied.snapshot = self.applied.index;
        self.applied.bytes = 0;
        outputs.push(Output::Snapshot {
            meta: self.raft.snapshot_meta(self.applied.index),
            state: Box::new(self.state.clone()),
        });
    }

    /// Returns the number of log entries between snapshots.
    fn snapshot_interval(&self) -> u64 {
        let cluster = self.state.cluster.as_ref();
        let own = cluster.and_then(|cluster| cluster.settings.snapshot_interval);
        own.unwrap_or(self.snapshot_interval)
    }

    /// Returns the log size in bytes that triggers a snapshot.
    fn snapshot_log_bytes(&self) -> usize {
        let rows = self.state.tasks.len() + self.state.nodes.len();
        let [least, most] = SNAPSHOT_INTERVAL_BYTES;
        (rows * LOG_BYTES_PER_ROW).clamp(least, most)
    }

    /// Redirects all waiting clients to the new leader. The proposed batch may still be committed;
    /// the new leader knows whether it was.
    fn step_down(&mut self, outputs: &mut Vec<Output>) {
        let in_flight = self.in_flight.take().into_iter();
        let in_flight = in_flight.flat_map(|batch| batch.requests);
        let queued = std::mem::take(&mut self.commands).into_iter();
        let ids: BTreeSet<RequestId> = in_flight
            .map(|(id, _)| id)
            .chain(queued.map(|queued| queued.id))
            .collect();
        if !ids.is_empty() {
            let leader = self.leader();
            outputs.extend(ids.into_iter().map(|id| {
                let leader = leader.clone();
                reply_to(id, Err(CommandError::NotLeader { leader }))
            }));
        }
        self.reports.clear();
        self.publisher = AssignmentPublisher::default();
        self.balancers = Balancers::default();
        self.load = Arc::default();
        self.status_changes.clear();
        self.wake_at = None;
    }

    /// Fails commands that have waited too long for a quorum.
    fn expire_commands(&mut self, tick: u64, outputs: &mut Vec<Output>) {
        let is_late = |since: u64| tick - since > COMMAND_TIMEOUT_TICKS;
        while let Some(expired) = self.commands.pop_front_if(|queued| is_late(queued.since)) {
            outputs.push(reply_to(expired.id, Err(CommandError::NoQuorum)));
        }
        if let Some(in_flight) = &mut self.in_flight
            && is_late(in_flight.since)
        {
            for (id, _) in std::mem::take(&mut in_flight.requests) {
                outputs.push(reply_to(id, Err(CommandError::CommitTimeout)));
            }
        }
    }
}

/// Writes the new status of a node to its row.
fn apply_status_change(draft: &mut Draft<'_>, change: NodeStatusChange) {
    let Some(node) = draft.state().nodes.get(&change.node) else {
        return;
    };
    if node.state() == change.status {
        return;
    }
    let mut node = (**node).clone();
    node.enter(change.status, draft.now);
    node.status_reason = change.reason;
    draft.push(Change::SetNode(Arc::new(node)));
}

fn set_stalled(draft: &mut Draft<'_>, node: &NodeId, is_stalled: bool) {
    if let Some(node) = draft.state().nodes.get(node) {
        let mut node = (**node).clone();
        node.health.is_stalled = is_stalled;
        draft.push(Change::SetNode(Arc::new(node)));
    }
}

fn read_state(bytes: &[u8]) -> Option<State> {
    serde_json::from_slice(bytes).ok()
}

/// Turns a panic into a refusal. A command changes only the draft, which the caller rewinds. Otherwise a client could
/// stop one leader after the other, by sending the command again.
fn contain_panic<T>(work: impl FnOnce() -> Result<T, CommandError>) -> Result<T, CommandError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(CommandError::Panicked))
}

/// Executes one command on the draft.
pub(crate) fn execute(draft: &mut Draft<'_>, command: Command) -> Result<Reply, CommandError> {
    let abandoned = fencing::abandoned_replicas(draft.state());
    let (before, first) = (draft.state().clone(), draft.len());
    let reply = dispatch(draft, command)?;
    fencing::check_still_replicas(draft.state(), &abandoned)?;
    let changes = draft.changes().get(first..).unwrap_or_default();
    sharing::check_authors(&before, draft.state(), changes)?;
    writers::check(&before, draft.state(), changes)?;
    Ok(reply)
}

/// Like [`execute`], and settles what the command does to the operations in progress. A preview leaves them out.
pub(crate) fn carry_out(draft: &mut Draft<'_>, command: Command) -> Result<Reply, CommandError> {
    let before = draft.state().clone();
    let reply = execute(draft, command)?;
    operation::after_command(draft, &before)?;
    Ok(reply)
}

fn dispatch(draft: &mut Draft<'_>, command: Command) -> Result<Reply, CommandError> {
    match command {
        Command::Deploy { stack, options } => deploy::deploy(draft, stack, &options),
        Command::Scoped { scope, command } => scoped::execute(draft, &scope, *command),
        Command::EnsureResources { stack, service } => {
            deploy::ensure_service_resources(draft, &stack, &service)
        }
        Command::RemoveStack {
            stack,
            services,
            volumes,
            grace_seconds,
        } => services::remove_stack(draft, &stack, &services, volumes, grace_seconds),
        Command::StopServices {
            stack,
            services,
            grace_seconds,
        } => services::stop(draft, &stack, &services, None, grace_seconds),
        Command::KillServices {
            stack,
            services,
            signal,
        } => services::kill(draft, &stack, &services, signal),
        Command::StartServices { stack, services } => services::start(draft, &stack, &services),
        Command::RestartServices {
            stack,
            services,
            grace_seconds,
            dependents,
        } => services::restart(draft, &stack, &services, grace_seconds, dependents),
        Command::RunJob { stack, service } => services::run_job(draft, &stack, &service),
        Command::RemoveStopped {
            stack,
            services,
            running,
            volumes,
        } => services::remove_stopped(draft, &stack, &services, running, volumes),
        Command::RollBack {
            stack,
            services,
            to: None,
            by,
        } if !services.is_empty() => services::roll_back(draft, &stack, &services, by),
        Command::RollBack {
            stack,
            services,
            to,
            by,
        } => history::roll_back(draft, &stack, &services, to, &by),
        Command::ScaleServices {
            stack,
            services,
            replicas,
            by,
        } => scale::scale(draft, &stack, &services, replicas, by),
        Command::PauseRollout { stack, services } => {
            services::pause_rollout(draft, &stack, &services)
        }
        Command::ResumeRollout { stack, services } => {
            services::resume_rollout(draft, &stack, &services)
        }
        Command::PromoteRollout { stack, services } => {
            services::promote_rollout(draft, &stack, &services)
        }
        Command::AbortRollout {
            stack,
            services,
            by,
        } => services::abort_rollout(draft, &stack, &services, by),
        Command::CreateContainer {
            name,
            stack,
            spec,
            node,
            anonymous_volumes,
        } => container::create(draft, name, stack, spec, node, &anonymous_volumes),
        Command::StartContainer { container } => container::start(draft, &container),
        Command::StopContainer { container, request } => {
            container::stop(draft, &container, request)
        }
        Command::RestartContainer { container, request } => {
            container::restart(draft, &container, &request)
        }
        Command::RemoveContainer {
            container,
            running,
            volumes,
        } => container::remove(draft, &container, running, volumes),
        Command::RenameContainer { container, name } => container::rename(draft, &container, &name),
        Command::RedefineContainer { container, spec } => {
            container::redefine(draft, &container, *spec)
        }
        Command::CreateNetwork { spec } => resource::create_network(draft, spec),
        Command::RemoveNetwork { network } => resource::remove_network(draft, &network),
        Command::CreateVolume { spec } => resource::create_volume(draft, spec),
        Command::RemoveVolume { name } => resource::remove_volume(draft, &name),
        Command::CopyVolume { volume, copy, step } => {
            volume_copy::execute(draft, &volume, &copy, step)
        }
        Command::DiscardData { name, survey } => data::discard(draft, &name, survey.as_ref()),
        Command::AdoptData { name, node } => data::adopt(draft, &name, &node),
        Command::StartOperation { goal } => operation::start(draft, goal),
        Command::AdvanceOperation { id, event } => operation::advance(draft, id, event),
        Command::CancelDeployments { stack, services } => {
            Ok(operation::deploy::cancel(draft, &stack, &services))
        }
        Command::CancelBackups { volumes } => operation::backup::cancel(draft, &volumes),
        Command::CancelDrain { node } => operation::cancel_drain(draft, &node),
        Command::CancelOperations { volumes } => operation::cancel(draft, &volumes),
        Command::SetPlugin {
            name,
            expected,
            plugin,
        } => plugins::set(draft, name, expected.as_ref(), plugin),
        Command::SetRepository { repository } => {
            backups::set_repository(draft, repository.map(|it| *it))
        }
        Command::RecordBackup {
            repository,
            contents,
            event,
        } => Ok(backups::record(draft, &repository, &contents, &event)),
        Command::FenceNode { node } => fencing::confirm(draft, &node),
        Command::RecordFenceCommand {
            node,
            down_since,
            error,
        } => Ok(fencing::record_command(draft, &node, down_since, error)),
        Command::CreateSecret { spec } => {
            resource::create_content(draft, ContentKind::Secret, spec)
        }
        Command::ReplaceSecret { spec, by } => {
            content_rotation::replace(draft, ContentKind::Secret, spec, &by)
        }
        Command::ReplaceConfig { spec, by } => {
            content_rotation::replace(draft, ContentKind::Config, spec, &by)
        }
        Command::ChangeVariables { stack, changes } => variables::change(draft, stack, &changes),
        Command::RemoveSecret { name } => {
            resource::remove_content(draft, ContentKind::Secret, &name)
        }
        Command::CreateConfig { spec } => {
            resource::create_content(draft, ContentKind::Config, spec)
        }
        Command::RemoveConfig { name } => {
            resource::remove_content(draft, ContentKind::Config, &name)
        }
        Command::LabelSecret { name, labels } => {
            resource::label_content(draft, ContentKind::Secret, name, labels)
        }
        Command::LabelConfig { name, labels } => {
            resource::label_content(draft, ContentKind::Config, name, labels)
        }
        Command::RegisterNode { node, description } => {
            cluster::register_node(draft, node, description)
        }
        Command::InitCluster {
            cluster,
            node,
            address,
            public_key,
        } => cluster::init(draft, *cluster, &node, address, public_key),
        Command::JoinNode {
            node,
            description,
            role,
            address,
            public_key,
            availability,
        } => cluster::join(
            draft,
            node,
            cluster::JoiningNode {
                description,
                role,
                address,
                public_key,
                availability,
            },
        ),
        Command::UpdateNode { node, update } => cluster::update(draft, &node, &update),
        Command::RemoveNode { node, force } => cluster::remove(draft, &node, force),
        Command::LeaveCluster { node, force } => cluster::leave(draft, &node, force),
        Command::RotateToken { role, secret } => cluster::rotate_token(draft, role, secret),
        Command::RotateCa {
            replaces,
            ca,
            update,
            worker_token,
            manager_token,
        } => cluster::rotate_ca(draft, &replaces, *ca, worker_token, manager_token)
            .and_then(|_| cluster::update_settings(draft, &update)),
        Command::RotateNodeKey {
            node,
            replaces,
            public_key,
        } => cluster::rotate_node_key(draft, &node, &replaces, public_key),
        Command::Source { name, command } => sources::execute(draft, name, command),
        Command::UpdateCluster { update } => cluster::update_settings(draft, &update),
        Command::CreateUiToken {
            name,
            digest,
            is_read_only,
            scope,
            lifetime,
            session_key,
        } => {
            let token = UiToken {
                digest,
                is_read_only,
                scope,
                created_at: draft.now,
                expires_at: lifetime.map(|lifetime| draft.now.plus(lifetime)),
                logouts: 0,
            };
            ui_access::create_token(draft, name, token, session_key)
        }
        Command::SetUnlockKey { key } => cluster::set_unlock_key(draft, key),
        Command::EndUiSessions { name } => Ok(ui_access::end_sessions(draft, &name)),
        Command::RemoveUiToken { name } => ui_access::remove_token(draft, name),
        Command::SetCertificate { certificate } => {
            draft.push(Change::SetCertificate(Arc::new(*certificate)));
            Ok(Reply::Done)
        }
        Command::RecordAlert {
            receiver,
            key,
            sent,
        } => Ok(alerts::record_sent(draft, receiver, key, sent)),
        Command::RecordScheduledBackup { failure } => Ok(alerts::record_backup(draft, failure)),
        Command::RemoveCertificate { host } => {
            draft.push(Change::RemoveCertificate(host));
            Ok(Reply::Done)
        }
        Command::CreateLocalAuthority { authority } => {
            if draft.state().local_authority.is_none() {
                draft.push(Change::SetLocalAuthority(Arc::new(authority)));
            }
            Ok(Reply::Done)
        }
        Command::SetAcmeAccount { account } => {
            draft.push(Change::SetAcmeAccount(Arc::new(account)));
            Ok(Reply::Done)
        }
        Command::SetNodeAddress {
            node,
            address,
            displaces,
        } => cluster::set_address(draft, &node, address, displaces.as_ref()),
        Command::SetNodeConflict { node, conflict } => {
            cluster::set_conflict(draft, &node, conflict)
        }
    }
}

fn reply_to(id: RequestId, result: Result<Answer, CommandError>) -> Output {
    Output::Reply { id, result }
}

#[cfg(test)]
pub(crate) mod tests;
