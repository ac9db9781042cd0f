//! The leader's end of the sessions: one for each node, the newest.
//!
//!     Hello ─► [`check_hello`] ─► Welcome ─► Heartbeat, Report ─► control plane
//!                                    └─────◄ Assign, each time the assignment changes
//!
//! A session ends when the node opens another one, when this manager no longer leads, when the node was removed, or
//! after a long silence. The dispatcher does not decide that a node is down: it passes the heartbeats on to the control
//! plane, which does.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use scheduler::control_plane::{Command, RaftStatus};
use scheduler::model::id::NodeId;
use scheduler::model::node::{NodeDescription, Role};
use scheduler::raft;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::manager::ManagerHandle;
use crate::cluster::peer;
use crate::cluster::peer::Caller;
use crate::cluster::peer::address_book::AddressBook;
use crate::cluster::session::admission::{LeaderInfo, check_hello};
use crate::cluster::session::connection::{self, Connection};
use crate::cluster::session::message::{FromNode, Hello, ToNode, Welcome};
use crate::system::body::Body;
use crate::system::tasks;

/// For the first frame of a node.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// For the node to read the last frame and close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection without any frame for so long is closed. The node counts as down long before.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The leader answers each heartbeat of a node: so it keeps to the cluster's interval, and wakes only once for both. After so
/// long without one it sends its own, and checks the session. That is above the default interval, and below its timeout.
const HEARTBEAT_FALLBACK: Duration = Duration::from_millis(1250);
/// The leader connects to the new address of a manager before it accepts it: the other managers depend on it.
const ADDRESS_CONNECT_ATTEMPTS: u32 = 5;
const ADDRESS_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const ADDRESS_CONNECT_PAUSE: Duration = Duration::from_secs(1);
/// After the last attempt has failed.
const ADDRESS_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Opens sessions for a manager. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Dispatcher {
    manager: ManagerHandle,
    sessions: Arc<Sessions>,
    address_book: Arc<AddressBook>,
}

/// The newest session of each node.
#[derive(Debug, Default)]
struct Sessions {
    last_number: AtomicU64,
    newest: Mutex<BTreeMap<NodeId, (u64, CancellationToken)>>,
}

impl Sessions {
    /// Closes the node's session before, if there is one.
    fn open(&self, node: &NodeId) -> (u64, CancellationToken) {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let replaced = CancellationToken::new();
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, older)) = newest.insert(node.clone(), (number, replaced.clone())) {
            older.cancel();
        }
        (number, replaced)
    }

    fn close(&self, node: &NodeId, number: u64) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest
            .get(node)
            .is_some_and(|(newest, _)| *newest == number)
        {
            newest.remove(node);
        }
    }
}

impl Dispatcher {
    pub fn new(manager: ManagerHandle, address_book: Arc<AddressBook>) -> Self {
        Self {
            manager,
            address_book,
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
        // A manager that does not lead records addresses as well: it may have to reach the other managers.
        self.address_book
            .record(&self.manager.state(), &node, hello.address);
        let last_frame = match check_hello(&hello, &node, &self.leader_info(&node)) {
            Some(refusal) => Some(refusal),
            None => {
                let (number, replaced) = self.sessions.open(&node);
                let mut session = Session {
                    dispatcher: &self,
                    node: &node,
                    number,
                    hello: &hello,
                    welcome: self.welcome(connection.last_received_rx.is_some()),
                    last_heartbeat: Instant::now(),
                    description_update: None,
                    address_update: None,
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

    fn leader_info(&self, node: &NodeId) -> LeaderInfo {
        let status = self.manager.raft_status().borrow().clone();
        let state = self.manager.state();
        let leader = status.leader.filter(|_| !status.is_leader);
        let leader = leader.and_then(|member| {
            let mut nodes = state.nodes.values();
            let row = nodes.find(|row| raft::raft_id(&row.id) == member)?;
            Some((row.id.clone(), self.address_book.address_of(row)?))
        });
        LeaderInfo {
            is_leader: status.is_leader,
            leader,
            epoch: state.cluster.as_ref().map_or(0, |cluster| cluster.epoch),
            knows_node: state.nodes.contains_key(node),
        }
    }

    /// Within a process, no heartbeats are needed.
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
    /// The last one that the control plane has got.
    last_heartbeat: Instant,
    /// Commands in flight that update the node in the replicated state.
    description_update: Option<JoinHandle<()>>,
    address_update: Option<JoinHandle<()>>,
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
        // Only containers that are drained wait for the balancers.
        let mut has_draining_tasks = false;
        let mut current = published.borrow().number(self.node);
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
                    Some(FromNode::Report(report)) => {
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
                permit = connection.bulk_tx.reserve(), if is_outdated => {
                    // The assignment is built only now, outside of the control plane.
                    let assignments = published.borrow().clone();
                    let assignment = assignments.assignment(self.node);
                    current = assignment.as_ref().map(|assignment| assignment.number());
                    sent = current;
                    let permit = permit.ok()?;
                    if let Some(assignment) = assignment {
                        has_draining_tasks = assignment.tasks.iter().any(|task| task.is_draining());
                        balancers_applied.mark_changed();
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

    /// Tells the control plane that the node lives.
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
            let reason = "the node was removed from the cluster".to_owned();
            return ControlFlow::Break(Some(ToNode::Refused { reason }));
        }
        let welcome = self.dispatcher.welcome(true);
        let frame = if welcome == self.welcome {
            ToNode::Heartbeat
        } else {
            ToNode::Welcome(welcome)
        };
        self.welcome = welcome;
        // If the queue is full, the frames in it show as well that this manager leads.
        let _ = connection.urgent_tx.try_send(frame);
        if last_received > self.last_heartbeat {
            // A part of a long report, which is not complete yet.
            self.heartbeat(last_received).await;
        }
        if last_received.elapsed() > IDLE_TIMEOUT {
            warn!(node = %self.node, session = self.number, "closing the session of a silent node");
            return ControlFlow::Break(None);
        }
        ControlFlow::Continue(())
    }

    /// Writes the description and the address of the node to the replicated state, if they differ. A command that was
    /// refused, or overtaken by one of an older session, is repeated at the next heartbeat.
    fn update_node(&mut self) {
        if is_finished(self.description_update.as_ref()) {
            self.description_update = self.update_description(&self.hello.description);
        }
        if is_finished(self.address_update.as_ref()) {
            self.address_update = self.update_address(self.hello.address);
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
        let manager = self.dispatcher.manager.clone();
        let (node, role) = (self.node.clone(), row.role);
        Some(tasks::spawn(async move {
            if role == Role::Manager && !is_reachable(address).await {
                warn!(%node, %address, "cannot reach a manager at its new address: keeping the old one");
                return tokio::time::sleep(ADDRESS_RETRY_INTERVAL).await;
            }
            info!(%node, %address, "node has a new address");
            let command = Command::SetNodeAddress {
                node: node.clone(),
                address,
            };
            if let Err(error) = manager.command(command).await {
                warn!(%node, %error, "cannot update the node's address");
            }
        }))
    }
}

fn is_finished(update: Option<&JoinHandle<()>>) -> bool {
    update.is_none_or(JoinHandle::is_finished)
}

async fn is_reachable(address: SocketAddr) -> bool {
    for _ in 0..ADDRESS_CONNECT_ATTEMPTS {
        let connecting = TcpStream::connect(address);
        if let Ok(Ok(_)) = timeout(ADDRESS_CONNECT_TIMEOUT, connecting).await {
            return true;
        }
        tokio::time::sleep(ADDRESS_CONNECT_PAUSE).await;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::manager::{self, ManagerConfig, StartMode};
    use crate::system::encryption::NodeKey;

    /// With a short heartbeat interval, a node would otherwise take its leader for silent.
    #[tokio::test]
    async fn the_leader_answers_each_heartbeat() {
        let (dir, node) = (tempfile::tempdir().unwrap(), NodeId::new("n1"));
        let manager = manager::start(ManagerConfig {
            dir: dir.path().to_owned(),
            node: node.clone(),
            key: NodeKey::for_tests(),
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
        Dispatcher::new(manager, Arc::default())
            .serve(node, leader)
            .await;
        let mut answers = 0;
        while let Some(frame) = worker.frame_rx.recv().await {
            answers += usize::from(frame == ToNode::Heartbeat);
        }
        assert!(answers >= 8, "{answers} answers");
    }
}
