//! The leader's end of the sessions, one per node.
//!
//! ```text
//! Hello ─► [`check_hello`] ─► Welcome ─► Heartbeat, Report ─► control plane
//!                                └─────◄ Assign, when the assignment has changed and any pause is over
//! ```
//!
//! A session ends when the node opens another one, when this manager loses leadership, when the
//! node is removed, or after a long silence. The dispatcher does not decide that a node is down; it
//! forwards heartbeats to the control plane, which does.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use scheduler::control_plane::node_claims::{self, ClaimError};
use scheduler::control_plane::{Command, RaftStatus};
use scheduler::raft;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use wharfie_model::assignment::Assignment;
use wharfie_model::id::NodeId;
use wharfie_model::node::{NodeConflict, NodeDescription};
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use crate::manager::ManagerHandle;
use crate::peer;
use crate::peer::address_book::AddressBook;
use crate::peer::{Caller, Peers};
use crate::session::address_change;
use crate::session::admission::{LeaderInfo, check_hello};
use crate::session::connection::{self, Connection};
use crate::session::message::{FromNode, Hello, ToNode, Welcome};
use crate::session::pace;
use crate::session::table::SessionTable;

/// Timeout for a node's first frame.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the node has to read the last frame and close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection with no frames for this long is closed. The node counts as down long before that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval after which the leader sends its own heartbeat and checks the session if the node has
/// sent none. Normally the leader responds to each of the node's heartbeats, so it follows the
/// cluster's interval and wakes only once for both. The value is above the default interval and
/// below its timeout.
const HEARTBEAT_FALLBACK: Duration = Duration::from_millis(1250);

/// Opens sessions for a manager. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Dispatcher {
    manager: ManagerHandle,
    sessions: Arc<SessionTable>,
    address_book: Arc<AddressBook>,
    peers: Peers,
}

impl Dispatcher {
    pub fn new(manager: ManagerHandle, address_book: Arc<AddressBook>, peers: Peers) -> Self {
        Self {
            manager,
            address_book,
            peers,
            sessions: Arc::default(),
        }
    }

    pub(super) fn raft_status(&self) -> watch::Receiver<Arc<RaftStatus>> {
        self.manager.raft_status()
    }

    /// Serves [`PATH`](super::PATH).
    pub fn handler(&self) -> peer::Handler {
        let dispatcher = self.clone();
        Arc::new(move |caller, request| {
            let dispatcher = dispatcher.clone();
            Box::pin(async move { dispatcher.accept(caller, request) })
        })
    }

    fn accept(self, caller: Caller, mut request: Request<Incoming>) -> Response<Body> {
        let Some((upgrading, response)) = peer::accept_upgrade(&mut request) else {
            return peer::refuse(
                StatusCode::UPGRADE_REQUIRED,
                "a session needs an `Upgrade` header",
            );
        };
        tasks::spawn(async move {
            if let Some(stream) = upgrading.connection().await {
                self.serve(caller.node, connection::over_stream(stream))
                    .await;
            }
        });
        response
    }

    /// Serves the session of a node until it ends.
    pub async fn serve(self, node: NodeId, mut connection: Connection<ToNode, FromNode>) {
        let hello = match timeout(HELLO_TIMEOUT, connection.frame_rx.recv()).await {
            Ok(Some(FromNode::Hello(hello))) => hello,
            Ok(Some(FromNode::Heartbeat | FromNode::Report(_)) | None) | Err(_) => return,
        };
        let last_frame = match self.admit(&node, &hello, &connection) {
            Err(refusal) => Some(refusal),
            Ok((number, replaced)) => {
                let mut session = Session {
                    dispatcher: &self,
                    node: &node,
                    number,
                    hello: &hello,
                    welcome: self.welcome(connection.last_received_rx.is_some()),
                    last_heartbeat: Instant::now(),
                    description_update: None,
                    address_update: None,
                    conflict_update: None,
                };
                let last_frame = session.run(&mut connection, replaced).await;
                self.sessions.close(&node, number);
                last_frame
            }
        };
        if let Some(last_frame) = last_frame
            && connection.urgent_tx.send(last_frame).await.is_ok()
        {
            let closed = async { while connection.frame_rx.recv().await.is_some() {} };
            let _ = timeout(CLOSE_TIMEOUT, closed).await;
        }
    }

    /// Opens the session, or returns the only frame that the node gets.
    fn admit(
        &self,
        node: &NodeId,
        hello: &Hello,
        connection: &Connection<ToNode, FromNode>,
    ) -> Result<(u64, CancellationToken), ToNode> {
        let last_received_rx = connection.last_received_rx.clone();
        if last_received_rx.is_some() {
            (self.check_claims(hello)).map_err(|error| ToNode::refused(error.to_string()))?;
        }
        let state = self.manager.state();
        if let Some(refusal) = check_hello(hello, node, &self.leader_info(node)) {
            // Followers also record addresses, because they may have to reach the other managers.
            if !hello.is_clone {
                self.address_book.record(&state, node, hello.address);
            }
            return Err(refusal);
        }
        let known_address = state.nodes.get(node).and_then(|row| row.address);
        let timeout = Duration::from_millis(self.welcome(true).suspect_after_millis);
        let session = (self.sessions).open(hello, last_received_rx, known_address, timeout)?;
        self.address_book.record(&state, node, hello.address);
        Ok(session)
    }

    fn check_claims(&self, hello: &Hello) -> Result<(), ClaimError> {
        let state = self.manager.state();
        let known = state.nodes.get(&hello.node).and_then(|row| row.address);
        if let Some(address) = hello.address.filter(|address| Some(*address) != known) {
            node_claims::check_address(&state, address)?;
        }
        node_claims::check_description(&hello.description)
    }

    /// Returns the leader and its current address, if it is another manager and is known.
    pub(super) fn other_leader(&self) -> Option<(NodeId, SocketAddr)> {
        let status = self.manager.raft_status().borrow().clone();
        let member = status.leader.filter(|_| !status.is_leader)?;
        let state = self.manager.state();
        let mut nodes = state.nodes.values();
        let row = nodes.find(|row| raft::raft_id(&row.id) == member)?;
        Some((row.id.clone(), self.address_book.address_of(row)?))
    }

    fn leader_info(&self, node: &NodeId) -> LeaderInfo {
        let state = self.manager.state();
        LeaderInfo {
            is_leader: self.manager.raft_status().borrow().is_leader,
            leader: self.other_leader(),
            epoch: state.cluster.as_ref().map_or(0, |cluster| cluster.epoch),
            knows_node: state.nodes.contains_key(node),
        }
    }

    /// Builds the Welcome frame. An in-process session needs no heartbeats.
    fn welcome(&self, over_stream: bool) -> Welcome {
        let state = self.manager.state();
        let settings = state.cluster.as_ref().map(|cluster| &cluster.settings);
        let settings = settings.cloned().unwrap_or_default();
        Welcome {
            heartbeat_millis: if over_stream {
                settings.heartbeat_millis
            } else {
                0
            },
            suspect_after_millis: settings.suspect_after_millis,
        }
    }
}

/// An open session.
struct Session<'a> {
    dispatcher: &'a Dispatcher,
    node: &'a NodeId,
    number: u64,
    hello: &'a Hello,
    welcome: Welcome,
    /// The last heartbeat passed to the control plane.
    last_heartbeat: Instant,
    /// Commands in flight that update the node in the replicated state.
    description_update: Option<JoinHandle<()>>,
    address_update: Option<JoinHandle<()>>,
    conflict_update: Option<JoinHandle<()>>,
}

impl Session<'_> {
    /// Runs the session. Returns the last frame for the node, if it is to get one.
    async fn run(
        &mut self,
        connection: &mut Connection<ToNode, FromNode>,
        replaced: CancellationToken,
    ) -> Option<ToNode> {
        let manager = &self.dispatcher.manager;
        let welcome = ToNode::Welcome(self.welcome);
        connection.urgent_tx.send(welcome).await.ok()?;
        info!(node = %self.node, session = self.number, "node connected");
        self.heartbeat(Instant::now()).await;
        self.update_node();
        let mut raft_status = manager.raft_status();
        let published = manager.published_assignments();
        let mut assignment_changes = manager.assignment_changes(self.node);
        let mut balancers_applied = manager.balancers_applied();
        let mut sent: Option<(u64, u64)> = None;
        // Only draining containers wait for the load balancers.
        let mut has_draining_tasks = false;
        let mut current = published.borrow().number(self.node);
        let mut paused_until: Option<Instant> = None;
        let mut fallback = tokio::time::interval(HEARTBEAT_FALLBACK);
        fallback.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_outdated = current.is_some() && current != sent;
            tokio::select! {
                () = replaced.cancelled() => return None,
                frame = connection.frame_rx.recv() => match frame {
                    Some(FromNode::Heartbeat) => {
                        self.heartbeat(Instant::now()).await;
                        fallback.reset();
                        if let ControlFlow::Break(last_frame) = self.send_heartbeat(connection).await {
                            return last_frame;
                        }
                    }
                    Some(FromNode::Report(mut report)) => {
                        if connection.last_received_rx.is_some() {
                            node_claims::bound_report(&mut report);
                        }
                        self.heartbeat(Instant::now()).await;
                        manager.report(self.node.clone(), *report).await;
                    }
                    Some(FromNode::Hello(_)) => return None,
                    None => {
                        debug!(node = %self.node, session = self.number, "node disconnected");
                        return None;
                    }
                },
                Ok(()) = assignment_changes.changed() => current = published.borrow().number(self.node),
                () = sleep_until(paused_until.unwrap_or_else(Instant::now)), if paused_until.is_some() => paused_until = None,
                permit = connection.bulk_tx.reserve(), if is_outdated && paused_until.is_none() => {
                    // The assignment is built only now, outside of the control plane.
                    let assignments = published.borrow().clone();
                    let assignment = assignments.assignment(self.node);
                    current = assignment.as_ref().map(|assignment| assignment.number());
                    sent = current;
                    let permit = permit.ok()?;
                    if let Some(assignment) = assignment {
                        has_draining_tasks = assignment.tasks.iter().any(|task| task.is_draining());
                        balancers_applied.mark_changed();
                        paused_until = self.end_of_pause(&assignment);
                        permit.send(ToNode::Assign(assignment));
                    }
                }
                Ok(()) = balancers_applied.changed(), if has_draining_tasks => {
                    let number = *balancers_applied.borrow_and_update();
                    let frame = ToNode::BalancersApplied { number };
                    connection.urgent_tx.send(frame).await.ok()?;
                }
                Ok(()) = raft_status.changed() => {
                    if !raft_status.borrow_and_update().is_leader {
                        let leader = self.dispatcher.leader_info(self.node).leader;
                        return Some(ToNode::NotLeader { leader });
                    }
                }
                _ = fallback.tick() => {
                    if let ControlFlow::Break(last_frame) = self.send_heartbeat(connection).await {
                        return last_frame;
                    }
                }
            }
        }
    }

    /// Returns the earliest time for the assignment after this one, or `None` if it may follow at once.
    fn end_of_pause(&self, assignment: &Assignment) -> Option<Instant> {
        let state = self.dispatcher.manager.state();
        let tasks = (assignment.tasks.iter())
            .filter_map(|task| Some((task.desired, state.tasks.get(&task.id)?.status.state)));
        let pause = pace::pause_after(tasks);
        (!pause.is_zero()).then(|| Instant::now() + pause)
    }

    /// Tells the control plane that the node is alive.
    async fn heartbeat(&mut self, at: Instant) {
        self.last_heartbeat = at;
        let manager = &self.dispatcher.manager;
        manager.heartbeat(self.node.clone(), self.number).await;
    }

    /// Updates the node's row, and sends the leader's heartbeat. Ends the session of a node that was removed, or is silent for
    /// too long.
    async fn send_heartbeat(
        &mut self,
        connection: &Connection<ToNode, FromNode>,
    ) -> ControlFlow<Option<ToNode>> {
        self.update_node();
        let Some(last_received) = connection.last_received() else {
            return ControlFlow::Continue(());
        };
        if !self.dispatcher.leader_info(self.node).knows_node {
            let refusal = ToNode::refused("the node was removed from the cluster");
            return ControlFlow::Break(Some(refusal));
        }
        let welcome = self.dispatcher.welcome(true);
        let frame = if welcome == self.welcome {
            ToNode::Heartbeat
        } else {
            ToNode::Welcome(welcome)
        };
        self.welcome = welcome;
        // If the queue is full, the queued frames also show that this manager is the leader.
        let _ = connection.urgent_tx.try_send(frame);
        if last_received > self.last_heartbeat {
            // A part of a long report, which is not complete yet.
            self.heartbeat(last_received).await;
        }
        if last_received.elapsed() > IDLE_TIMEOUT {
            warn!(node = %self.node, session = self.number, "closing the session of an unresponsive node");
            return ControlFlow::Break(None);
        }
        ControlFlow::Continue(())
    }

    /// Writes the node's description, address and conflict to the replicated state, if they differ.
    /// A command that was rejected, or overtaken by a command from an older session, is retried at
    /// the next heartbeat.
    fn update_node(&mut self) {
        if is_finished(self.description_update.as_ref()) {
            self.description_update = self.update_description(&self.hello.description);
        }
        if is_finished(self.address_update.as_ref()) {
            self.address_update = self.update_address(self.hello.address);
        }
        if is_finished(self.conflict_update.as_ref()) {
            self.conflict_update = self.update_conflict();
        }
    }

    fn update_description(&self, description: &NodeDescription) -> Option<JoinHandle<()>> {
        let state = self.dispatcher.manager.state();
        let row = state.nodes.get(self.node);
        if row.is_some_and(|row| row.description == *description) {
            return None;
        }
        let (manager, node) = (self.dispatcher.manager.clone(), self.node.clone());
        let description = description.clone();
        Some(tasks::spawn(async move {
            let command = Command::RegisterNode {
                node: node.clone(),
                description,
            };
            if let Err(error) = manager.command(command).await {
                debug!(%node, %error, "cannot update the node's description");
            }
        }))
    }

    fn update_address(&self, address: Option<SocketAddr>) -> Option<JoinHandle<()>> {
        let state = self.dispatcher.manager.state();
        let (row, address) = (state.nodes.get(self.node)?, address?);
        if row.address == Some(address) || state.cluster.is_none() {
            return None;
        }
        let Dispatcher { manager, peers, .. } = self.dispatcher;
        let change = address_change::apply(manager.clone(), peers.clone(), row.clone(), address);
        Some(tasks::spawn(change))
    }

    fn update_conflict(&self) -> Option<JoinHandle<()>> {
        let state = self.dispatcher.manager.state();
        let (row, address) = (state.nodes.get(self.node)?, self.hello.address?);
        let clone = self.dispatcher.sessions.clone_of(self.node);
        let conflict = match clone {
            Some(refused) => Some(NodeConflict::Clone {
                kept: address,
                refused,
            }),
            None if row.address == Some(address) => None,
            None => address_change::live_holder(&state, self.node, address).map(|holder| {
                let holder = holder.name().to_owned();
                NodeConflict::Address { address, holder }
            }),
        };
        if row.conflict == conflict {
            return None;
        }
        let (manager, node) = (self.dispatcher.manager.clone(), self.node.clone());
        if let Some(conflict) = &conflict {
            warn!(%node, %conflict, "conflict between two hosts");
        }
        Some(tasks::spawn(async move {
            let command = Command::SetNodeConflict {
                node: node.clone(),
                conflict,
            };
            if let Err(error) = manager.command(command).await {
                debug!(%node, %error, "cannot update the node's conflict");
            }
        }))
    }
}

fn is_finished(update: Option<&JoinHandle<()>>) -> bool {
    update.is_none_or(JoinHandle::is_finished)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manager::{self, ManagerConfig, StartMode};
    use wharfie_sys::encryption::NodeKey;

    /// With a short heartbeat interval, a node would otherwise consider its leader silent.
    #[tokio::test]
    async fn the_leader_responds_to_each_heartbeat() {
        let (dir, node) = (tempfile::tempdir().unwrap(), NodeId::new("n1"));
        let manager = manager::start(ManagerConfig {
            dir: dir.path().to_owned(),
            node: node.clone(),
            key: NodeKey::for_tests(),
            removed_stacks: Default::default(),
            start_mode: StartMode::NewCluster,
            transport: None,
        })
        .unwrap();
        let hello = Box::new(Hello {
            node: node.clone(),
            description: NodeDescription::default(),
            address: None,
            epoch: 0,
            generation: 0,
            process: 1,
            is_clone: false,
        });
        let register = Command::RegisterNode {
            node: node.clone(),
            description: hello.description.clone(),
        };
        manager.command(register).await.unwrap();
        let (mut leader, mut worker) = connection::in_process();
        leader.last_received_rx = Some(watch::channel(Instant::now()).1);
        let heartbeats = std::iter::repeat_n(FromNode::Heartbeat, 8);
        // A second `Hello` ends the session.
        let hello = [FromNode::Hello(hello)];
        for frame in hello.clone().into_iter().chain(heartbeats).chain(hello) {
            worker.urgent_tx.send(frame).await.unwrap();
        }
        Dispatcher::new(manager, Arc::default(), Peers::new(watch::channel(None).1))
            .serve(node, leader)
            .await;
        let mut answers = 0;
        while let Some(frame) = worker.frame_rx.recv().await {
            answers += usize::from(frame == ToNode::Heartbeat);
        }
        assert!(answers >= 8, "{answers} answers");
    }
}
