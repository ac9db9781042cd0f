//! Runs the control plane, providing it with a clock, a disk, and connections to the other
//! managers.
//!
//! ```text
//! command, report ─► [ event loop: ControlPlane ] ─► Write ─► [ thread: disk ] ─► Persisted ─┐
//!                        ▲      │   └─► state, assignments (watch channels)                  │
//!                        │      └─► replies                                                  │
//!                        └──────────────────────────────────────────────────────────────────┘
//! ```
//!
//! One task owns the control plane. It never waits for the disk: commands that arrive during a
//! write go into the next batch. It publishes the state before it replies to the command that
//! changed it, so that clients read their own writes.
//!
//! After a failed write, the manager stops and rejects commands with the cause; containers keep
//! running. While the disk is full, it rejects commands, transfers leadership if another manager
//! can lead, and resumes once there is space.
//!
//! Messages to other managers go through the [`outbox`]; incoming messages arrive through
//! [`ManagerHandle::deliver`].

mod assignment_changes;
mod config;
mod disk;
mod error;
pub mod forward;
pub mod outbox;
mod read_index;
mod snapshot;
mod state_copy;
pub(crate) mod wal;
pub mod worker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use scheduler::assignment::PublishedAssignments;
use scheduler::control_plane::force_new_cluster::recover;
use scheduler::control_plane::{
    Answer, Command, CommandError, ControlPlane, Input, Output, RaftProgress, RaftStatus,
};
use scheduler::raft::{self, EntryKind, Message, PersistedState, TICK, Write};
use scheduler::state::{Batch, Change, RequestId, State};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use wharfie_model::id::NodeId;
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::{AdvancingClock, wall_time};
use wharfie_sys::durable::Durability;
use wharfie_sys::encryption::NodeKey;
use wharfie_sys::tasks;

use self::assignment_changes::AssignmentChanges;
pub use self::config::{ManagerConfig, StartMode};
use self::disk::{Disk, DiskEvent};
pub use self::error::ManagerError;
use self::forward::LeaderForwarder;
use self::outbox::Outbox;
use self::read_index::ReadIndex;
pub use self::wal::WalError;
pub use self::wal::is_log_readable;
use crate::peer::Peers;
use crate::peer::address_book::AddressBook;

/// Queue capacity, enough for commands from a few hundred clients and the reports of all nodes.
const REQUEST_QUEUE_LEN: usize = 4096;
/// Maximum number of requests handled before the state is published.
const MAX_REQUESTS_PER_ITERATION: usize = 256;
/// Batching delay per node. An idle leader waits this long for each node, then handles everything
/// that arrived in one decision and one write. Below 100 nodes, the delay is less than the timer's
/// resolution and is skipped.
const BATCH_PAUSE_PER_NODE: Duration = Duration::from_micros(10);
const MIN_BATCH_PAUSE: Duration = Duration::from_millis(1);
/// Upper bound on the batching delay, well below raft's tick.
const MAX_BATCH_PAUSE: Duration = Duration::from_millis(20);
/// The same as after a panic of the main thread.
const PANIC_EXIT_CODE: i32 = 101;
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle for sending requests to the manager. Cheap to clone; the manager shuts down when the
/// last handle is dropped.
#[derive(Clone, Debug)]
pub struct ManagerHandle {
    request_tx: mpsc::Sender<ManagerRequest>,
    state_rx: watch::Receiver<Arc<State>>,
    assignments_rx: watch::Receiver<PublishedAssignments>,
    assignment_changes: Arc<AssignmentChanges>,
    balancers_applied_rx: watch::Receiver<(u64, u64)>,
    raft_status_rx: watch::Receiver<Arc<RaftStatus>>,
    /// `None` on a standalone host.
    forwarder: Option<LeaderForwarder>,
}

type CommandReply = oneshot::Sender<Result<Answer, CommandError>>;

#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "most requests are reports, which a box would only slow down"
)]
enum ManagerRequest {
    Command {
        id: RequestId,
        command: Box<Command>,
        reply_tx: CommandReply,
    },
    ReadIndex {
        reply_tx: oneshot::Sender<Result<(), CommandError>>,
    },
    RaftProgress {
        reply_tx: oneshot::Sender<RaftProgress>,
    },
    /// An input without a reply.
    Input(Input),
}

/// Starts the manager from its log. Must be called within a tokio runtime.
///
/// # Errors
///
/// Returns [`ManagerError`] if the directory cannot be used, or its content is damaged.
pub fn start(config: ManagerConfig) -> Result<ManagerHandle, ManagerError> {
    let (disk_event_tx, disk_event_rx) = mpsc::unbounded_channel();
    let is_standalone = config.start_mode == StartMode::Standalone;
    let (disk, persisted, state) = if is_standalone {
        let opened = state_copy::open(&config, &disk_event_tx)?;
        check_log_owner(&config, &opened.1, &opened.2)?;
        opened
    } else {
        Disk::open(&config, disk_event_tx.clone()).map_err(|error| match error {
            ManagerError::Wal(source) if source.is_damage() => ManagerError::DamagedLog { source },
            other => other,
        })?
    };
    drop(disk_event_tx);
    let control_plane = ControlPlane::start(&config.node, rand::random(), persisted, state)?
        .without_stacks(config.removed_stacks.clone());
    let (request_tx, request_rx) = mpsc::channel(REQUEST_QUEUE_LEN);
    let (state_tx, state_rx) = watch::channel(Arc::new(control_plane.state_to_publish()));
    let (assignments_tx, assignments_rx) = watch::channel(PublishedAssignments::default());
    let assignment_changes = Arc::new(AssignmentChanges::default());
    let (balancers_applied_tx, balancers_applied_rx) = watch::channel((0, 0));
    let (raft_status_tx, raft_status_rx) = watch::channel(Arc::default());
    if is_standalone {
        tasks::spawn(state_copy::keep(config.clone(), state_rx.clone()));
    }
    let (outbox, feedback_rx) = Outbox::new(config.transport);
    let event_loop = EventLoop {
        control_plane,
        disk,
        outbox,
        state_tx,
        assignments_tx,
        reassigned_nodes: Vec::new(),
        assignment_changes: assignment_changes.clone(),
        balancers_applied_tx,
        raft_status_tx,
        pending_commands: BTreeMap::new(),
        replies: VecDeque::new(),
        read_index: ReadIndex::default(),
        timer: None,
        clock: AdvancingClock::default(),
        disk_full: None,
        disk_failure: None,
    };
    let running = tasks::spawn(event_loop.run(request_rx, disk_event_rx, feedback_rx));
    tasks::spawn(exit_after_panic(running));
    Ok(ManagerHandle {
        request_tx,
        state_rx,
        assignments_rx,
        assignment_changes,
        balancers_applied_rx,
        raft_status_rx,
        forwarder: None,
    })
}

/// Ends the process, so that its supervisor starts it again. Without the event loop, it would look alive and serve a
/// state that never changes. Containers keep running.
async fn exit_after_panic(event_loop: JoinHandle<()>) {
    if event_loop.await.is_err_and(|error| error.is_panic()) {
        tracing::error!(
            "the control plane has crashed: exiting; if a stack causes this, start the managers with `--remove-stack`"
        );
        std::process::exit(PANIC_EXIT_CODE);
    }
}

/// Makes this node the only manager of its cluster, using the state on its disk. Use this when the
/// majority of managers is permanently lost. The manager must not be running; start it afterward.
///
/// # Errors
///
/// Returns [`ManagerError`] if the manager is running, its directory is unusable, or it was not a
/// cluster manager. Nothing is changed in that case.
pub async fn force_new_cluster(config: &ManagerConfig) -> Result<(), ManagerError> {
    let (disk_event_tx, mut disk_event_rx) = mpsc::unbounded_channel();
    let (disk, persisted, state) = Disk::open(config, disk_event_tx)?;
    let (persisted, state) = recover(&config.node, persisted, state, wall_time())?;
    disk.install_snapshot(persisted.snapshot, Box::new(state));
    disk.write(Write {
        number: 1,
        vote: Some(persisted.vote),
        entries: Arc::from([]),
    });
    drop(disk);
    let outcome = disk_event_rx.recv().await;
    // The thread retries on a full disk for as long as the receiver exists. Once the channel
    // closes, the thread has exited and released the directory.
    while !matches!(outcome, Some(DiskEvent::Full { .. })) && disk_event_rx.recv().await.is_some() {
    }
    match outcome {
        Some(DiskEvent::Written { .. }) => Ok(()),
        Some(DiskEvent::Failed { reason } | DiskEvent::Full { reason }) => {
            Err(ManagerError::NotWritten { reason })
        }
        Some(DiskEvent::SnapshotSaved { .. }) | None => Err(ManagerError::NotWritten {
            reason: "the disk thread has exited".to_owned(),
        }),
    }
}

/// Creates the directory for a manager that starts with this state as the only member of its group.
///
/// # Errors
///
/// Returns [`ManagerError`] if the directory cannot be written.
pub(crate) fn write_first_snapshot(
    dir: &Path,
    node: &NodeId,
    key: &NodeKey,
    state: &State,
) -> Result<(), ManagerError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|source| ManagerError::Directory {
            path: dir.to_owned(),
            source,
        })?;
    let (path, id) = (dir.join(snapshot::FILE), raft::raft_id(node));
    state_copy::write(&path, key, id, state, Durability::Synced)?;
    Ok(())
}

/// Checks that a standalone host's log belongs to this node. With a different ID, the node would
/// not be a voter and would wait for a quorum forever.
fn check_log_owner(
    config: &ManagerConfig,
    persisted: &PersistedState,
    state: &State,
) -> Result<(), ManagerError> {
    let mut nodes: BTreeSet<NodeId> = state.nodes.keys().cloned().collect();
    let batches = persisted
        .entries
        .iter()
        .filter(|entry| entry.kind == EntryKind::Batch)
        .filter_map(|entry| serde_json::from_slice::<Batch>(&entry.data).ok());
    for change in batches.flat_map(|batch| batch.changes) {
        match change {
            Change::SetNode(row) => drop(nodes.insert(row.id.clone())),
            Change::RemoveNode(node) => drop(nodes.remove(&node)),
            _ => {}
        }
    }
    if nodes.contains(&config.node) {
        return Ok(());
    }
    let members = &persisted.snapshot.members;
    match nodes.pop_first() {
        Some(node) if nodes.is_empty() => Err(ManagerError::OtherNode { node }),
        // The process was killed before the node had registered.
        None if members.contains(raft::raft_id(&config.node)) => Ok(()),
        _ => Err(ManagerError::UnknownNode {
            dir: config.dir.clone(),
        }),
    }
}

impl ManagerHandle {
    /// Makes [`Self::command`] forward commands to the leader if this manager is not the leader.
    #[must_use]
    pub fn with_forwarding(
        mut self,
        node: NodeId,
        peers: Peers,
        address_book: Arc<AddressBook>,
    ) -> Self {
        self.forwarder = Some(LeaderForwarder {
            node,
            peers,
            address_book,
        });
        self
    }

    /// Executes a command, locally or on the leader. When this returns, the change is on disk and
    /// in [`Self::state`].
    ///
    /// # Errors
    ///
    /// Returns the reason why the command was rejected. Nothing has changed in that case, except
    /// that the outcome is unknown after [`CommandError::CommitTimeout`], [`CommandError::Stale`]
    /// and [`CommandError::DiskFull`].
    pub async fn command(&self, command: Command) -> Result<Answer, CommandError> {
        let id = RequestId(format!("{:032x}", rand::random::<u128>()).into());
        match &self.forwarder {
            Some(forwarder) => forwarder.execute(self, id, command).await,
            None => self.command_with_id(id, command).await,
        }
    }

    /// Executes a command on this manager. A command that is resent with the same ID, even to
    /// another manager, is executed only once.
    ///
    /// # Errors
    ///
    /// Same as [`Self::command`]. After [`CommandError::NotLeader`], [`CommandError::Stale`] and
    /// [`CommandError::CommitTimeout`], the caller must resend the command to learn the outcome.
    pub(crate) async fn command_with_id(
        &self,
        id: RequestId,
        command: Command,
    ) -> Result<Answer, CommandError> {
        let (reply_tx, reply_rx) = oneshot::channel();
        let request = ManagerRequest::Command {
            id,
            command: Box::new(command),
            reply_tx,
        };
        self.request_tx
            .send(request)
            .await
            .map_err(|_| shutting_down())?;
        reply_rx.await.map_err(|_| shutting_down())?
    }

    /// Waits until [`Self::state`] contains everything that was committed before the call (raft's ReadIndex).
    ///
    /// # Errors
    ///
    /// Returns [`CommandError::NoQuorum`] if no quorum confirms it within 10 s.
    pub async fn read_index(&self) -> Result<(), CommandError> {
        let (reply_tx, reply_rx) = oneshot::channel();
        self.request_tx
            .send(ManagerRequest::ReadIndex { reply_tx })
            .await
            .map_err(|_| shutting_down())?;
        match tokio::time::timeout(READ_INDEX_TIMEOUT, reply_rx).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(shutting_down()),
            Err(_) => Err(CommandError::NoQuorum),
        }
    }

    /// Delivers a raft message from another manager. The caller must have verified that it comes
    /// from the member that it names.
    pub async fn deliver(&self, message: Message) {
        self.send(Input::Message(Box::new(message))).await;
    }

    /// Tells the control plane that a node is alive. A node's session numbers are increasing.
    pub async fn heartbeat(&self, node: NodeId, session: u64) {
        self.send(Input::Heartbeat { node, session }).await;
    }

    /// Delivers a node's report. Waits only while the queue is full. The next report repeats the
    /// contents of a lost one.
    pub async fn report(&self, node: NodeId, report: Report) {
        self.send(Input::Report { node, report }).await;
    }

    async fn send(&self, input: Input) {
        // A manager that has shut down needs no input.
        let _ = self.request_tx.send(ManagerRequest::Input(input)).await;
    }

    /// Returns this manager's current copy of the replicated state.
    pub fn state(&self) -> Arc<State> {
        self.state_rx.borrow().clone()
    }

    pub fn states(&self) -> watch::Receiver<Arc<State>> {
        self.state_rx.clone()
    }

    /// Returns a receiver for the assignments of all nodes, valid while this manager is the leader.
    pub fn published_assignments(&self) -> watch::Receiver<PublishedAssignments> {
        self.assignments_rx.clone()
    }

    /// Returns a receiver that is notified when a new assignment for the given node is published.
    pub(crate) fn assignment_changes(&self, node: &NodeId) -> watch::Receiver<()> {
        self.assignment_changes.subscribe(node)
    }

    /// Returns a receiver for the number of the last assignment that all nodes' load balancers have
    /// applied, valid while this manager is the leader.
    pub fn balancers_applied(&self) -> watch::Receiver<(u64, u64)> {
        self.balancers_applied_rx.clone()
    }

    pub fn raft_status(&self) -> watch::Receiver<Arc<RaftStatus>> {
        self.raft_status_rx.clone()
    }

    /// Runs a duty in each term in which this member is the leader, and cancels it when that term ends. Returns when the
    /// manager stops.
    pub async fn while_leader<F: Future<Output = ()>>(&self, duty: impl Fn() -> F) {
        let mut status = self.raft_status();
        let term_of = |status: &Arc<RaftStatus>| status.is_leader.then_some(status.term);
        loop {
            let term = term_of(&status.borrow_and_update());
            let serve = async {
                if term.is_some() {
                    duty().await;
                }
                std::future::pending::<()>().await;
            };
            let ends = async { status.wait_for(|now| term_of(now) != term).await.is_ok() };
            tokio::select! {
                () = serve => {}
                is_running = ends => if !is_running { return },
            }
        }
    }

    /// Returns the position in the replicated log, or `None` on a worker.
    pub async fn raft_progress(&self) -> Option<RaftProgress> {
        let (reply_tx, reply_rx) = oneshot::channel();
        let request = ManagerRequest::RaftProgress { reply_tx };
        self.request_tx.send(request).await.ok()?;
        reply_rx.await.ok()
    }
}

fn shutting_down() -> CommandError {
    CommandError::Stopped {
        reason: "it is shutting down".to_owned(),
    }
}

/// The task that owns the control plane.
struct EventLoop {
    control_plane: ControlPlane,
    disk: Disk,
    outbox: Outbox,
    state_tx: watch::Sender<Arc<State>>,
    assignments_tx: watch::Sender<PublishedAssignments>,
    /// The nodes whose assignments have changed since they were published.
    reassigned_nodes: Vec<NodeId>,
    assignment_changes: Arc<AssignmentChanges>,
    balancers_applied_tx: watch::Sender<(u64, u64)>,
    raft_status_tx: watch::Sender<Arc<RaftStatus>>,
    pending_commands: BTreeMap<RequestId, CommandReply>,
    /// Pending replies, sent after the corresponding state is published.
    replies: VecDeque<(RequestId, Result<Answer, CommandError>)>,
    read_index: ReadIndex,
    timer: Option<Timestamp>,
    clock: AdvancingClock,
    /// The disk error, while the disk is full.
    disk_full: Option<String>,
    /// The error that has stopped this manager from making decisions.
    disk_failure: Option<String>,
}

impl EventLoop {
    async fn run(
        mut self,
        mut request_rx: mpsc::Receiver<ManagerRequest>,
        mut disk_event_rx: mpsc::UnboundedReceiver<DiskEvent>,
        mut feedback_rx: mpsc::UnboundedReceiver<Input>,
    ) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.handle_input(Input::TimerExpired);
        self.publish();
        loop {
            let timer = self.timer_deadline();
            tokio::select! {
                // Poll in this order, because a busy manager must still send its raft heartbeats.
                biased;
                _ = ticks.tick(), if self.control_plane.needs_ticks() => self.handle_input(Input::Tick),
                Some(event) = disk_event_rx.recv() => {
                    self.handle_disk_event(event);
                    self.drain(|| disk_event_rx.try_recv().ok(), Self::handle_disk_event);
                }
                request = request_rx.recv() => {
                    let Some(request) = request else { break };
                    self.handle_request(request);
                    self.drain(|| request_rx.try_recv().ok(), Self::handle_request);
                }
                Some(feedback) = feedback_rx.recv() => self.handle_input(feedback),
                () = tokio::time::sleep_until(timer) => {
                    let now = self.clock.now();
                    self.timer.take_if(|at| *at <= now);
                    self.handle_input(Input::TimerExpired);
                }
            }
            self.start_read();
            self.publish();
            if let Some(pause) = self.batch_pause().filter(|_| request_rx.is_empty()) {
                tokio::time::sleep(pause).await;
            }
        }
    }

    fn batch_pause(&self) -> Option<Duration> {
        let nodes = u32::try_from(self.control_plane.state().nodes.len()).unwrap_or(u32::MAX);
        let pause = BATCH_PAUSE_PER_NODE
            .saturating_mul(nodes)
            .min(MAX_BATCH_PAUSE);
        (pause >= MIN_BATCH_PAUSE && self.control_plane.is_leader()).then_some(pause)
    }

    /// Asks the group once for all clients that wait for a read index.
    fn start_read(&mut self) {
        if self.disk_failure.is_some()
            && let Some(error) = self.unavailable()
        {
            self.read_index.reject_all(&error);
        }
        if let Some(id) = self.read_index.start(Instant::now(), rand::random()) {
            self.handle_input(Input::Read { id });
        }
    }

    /// Handles the remaining items in a queue, up to [`MAX_REQUESTS_PER_ITERATION`].
    fn drain<T>(&mut self, mut next: impl FnMut() -> Option<T>, handle: impl Fn(&mut Self, T)) {
        for _ in 0..MAX_REQUESTS_PER_ITERATION {
            let Some(item) = next() else { return };
            handle(self, item);
        }
    }

    fn handle_request(&mut self, request: ManagerRequest) {
        match request {
            ManagerRequest::Command {
                id,
                command,
                reply_tx,
            } => {
                if let Some(error) = self.unavailable() {
                    // The caller may have been cancelled.
                    let _ = reply_tx.send(Err(error));
                    return;
                }
                self.pending_commands.insert(id.clone(), reply_tx);
                self.handle_input(Input::Command { id, command });
            }
            ManagerRequest::ReadIndex { reply_tx } => self.read_index.wait(reply_tx),
            ManagerRequest::RaftProgress { reply_tx } => {
                let _ = reply_tx.send(self.control_plane.raft_progress());
            }
            ManagerRequest::Input(input) => self.handle_input(input),
        }
    }

    fn handle_disk_event(&mut self, event: DiskEvent) {
        match event {
            DiskEvent::Written { number } => {
                self.disk_full = None;
                self.handle_input(Input::Persisted { number });
            }
            DiskEvent::SnapshotSaved { index } => {
                self.handle_input(Input::SnapshotSaved { index });
            }
            DiskEvent::Full { reason } => {
                self.disk_full = Some(reason);
                self.reject_pending_commands();
                self.handle_input(Input::DiskFull);
            }
            DiskEvent::Failed { reason } => {
                tracing::error!(
                    reason,
                    "cannot write the manager's log: stopping this manager"
                );
                self.disk_failure = Some(reason);
                self.reject_pending_commands();
            }
        }
    }

    /// Returns the error for commands while this manager cannot write.
    fn unavailable(&self) -> Option<CommandError> {
        if let Some(reason) = self.disk_failure.clone() {
            return Some(CommandError::Stopped { reason });
        }
        let reason = self.disk_full.clone()?;
        Some(CommandError::DiskFull { reason })
    }

    fn reject_pending_commands(&mut self) {
        let Some(error) = self.unavailable() else {
            return;
        };
        for (_, reply_tx) in std::mem::take(&mut self.pending_commands) {
            let _ = reply_tx.send(Err(error.clone()));
        }
    }

    fn handle_input(&mut self, input: Input) {
        if self.disk_failure.is_some() {
            return;
        }
        let now = self.clock.now();
        for output in self.control_plane.handle(input, now) {
            match output {
                Output::Write(write) => self.disk.write(write),
                Output::Snapshot { meta, state } => self.disk.save_snapshot(meta, *state),
                Output::Install { meta, state } => self.disk.install_snapshot(meta, state),
                Output::Assign { node } => self.reassigned_nodes.push(node),
                Output::Reply { id, result } => self.replies.push_back((id, result)),
                Output::ReadReady { id } => self.read_index.confirm(id),
                Output::SetTimer(at) => self.timer = Some(at),
                Output::Send(message) => self.outbox.send(*message),
            }
        }
    }

    /// Publishes the state and then sends the replies, so that clients read their own writes.
    fn publish(&mut self) {
        if self.state_tx.borrow().version != self.control_plane.state().version {
            let state = self.control_plane.state_to_publish();
            self.state_tx.send_replace(Arc::new(state));
            // Publish even without new assignments, because the old ones keep the previous state in
            // memory.
            self.publish_assignments();
        } else if !self.reassigned_nodes.is_empty() {
            self.publish_assignments();
        }
        let applied = self.control_plane.balancers_applied();
        self.balancers_applied_tx
            .send_if_modified(|known| std::mem::replace(known, applied) != applied);
        for (id, result) in self.replies.drain(..) {
            if let Some(reply_tx) = self.pending_commands.remove(&id) {
                let _ = reply_tx.send(result);
            }
        }
        self.read_index.reply();
        let status = self.control_plane.raft_status();
        if **self.raft_status_tx.borrow() != status {
            self.outbox
                .retain_members(|member| status.members.contains(member));
            self.raft_status_tx.send_replace(Arc::new(status));
        }
    }

    fn publish_assignments(&mut self) {
        (self.assignments_tx).send_replace(self.control_plane.assignments().clone());
        self.assignment_changes
            .notify(self.reassigned_nodes.drain(..));
    }

    fn timer_deadline(&mut self) -> Instant {
        const NEVER: Duration = Duration::from_secs(3600);
        // The system clock may be changed in the meantime, and it keeps running while the machine
        // is suspended.
        const MAX_SLEEP: Duration = Duration::from_secs(30);
        let now = self.clock.now();
        let wait = self.timer.map_or(NEVER, |at| at.since(now).min(MAX_SLEEP));
        Instant::now() + wait
    }
}

#[cfg(test)]
mod tests;
