//! The node's end of a session: finds the leader and stays connected for as long as it remains the
//! leader.
//!
//! ```text
//! find_leader ──Welcome──► run_session ──NotLeader, silence, end──► find_leader …
//!  │                          └─► assignments, [`ManagerLink::Connected`]
//!  ├── no manager responds for a while ─► [`ManagerLink::Lost`]
//!  ├── the cluster has removed the node ─► [`ManagerLink::Removed`]
//!  └── another host has the node's session ─► [`ManagerLink::RefusedAsClone`], until the process exits
//! ```
//!
//! If this node's own manager is the leader, the session stays within the process. Reports for an
//! earlier session are dropped, because a new session begins with a full report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper::StatusCode;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, error, info, warn};
use wharfie_model::assignment::Assignment;
use wharfie_model::cluster::ClusterSettings;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeDescription;
use wharfie_model::task_report::Report;
use wharfie_node::{ManagerLink, SessionReport};
use wharfie_sys::tasks;

use crate::peer::{AdmissionError, Identities, PeerAddress, PeerError, Peers};
use crate::session::connection::{self, Connection};
use crate::session::dispatcher::Dispatcher;
use crate::session::leader_discovery::{LeaderSearch, SearchStep};
use crate::session::message::{Duplicate, FromNode, Hello, ToNode, Welcome};

/// Timeout for connecting to a manager and getting its response.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Extra time before a silent session ends. If this process was itself stopped for a while, frames
/// from the leader may still be unread.
const SILENCE_GRACE: Duration = Duration::from_millis(250);
/// Delay before retrying the local manager after it has just lost leadership.
const LOCAL_RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Interval between requests from a clone.
const CLONE_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Longer than any session.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The node that opens sessions, and its ends of the channels.
pub struct SessionConfig {
    pub node: NodeId,
    /// The node's description. A change ends the session, and the next session announces it.
    pub description_rx: watch::Receiver<NodeDescription>,
    /// The managers that are known at the start; assignments bring newer ones.
    pub managers: Vec<PeerAddress>,
    /// The managers that a leader has announced to this node.
    pub announced_managers_rx: watch::Receiver<Vec<PeerAddress>>,
    pub identities: Identities,
    pub peers: Peers,
    /// This node's own manager, if it has one.
    pub local_dispatcher: Option<Dispatcher>,
    /// Epoch and generation of the assignment on disk.
    pub last_accepted: (u64, u64),
    pub assignment_tx: watch::Sender<Arc<Assignment>>,
    pub manager_link_tx: watch::Sender<ManagerLink>,
    pub balancers_applied_tx: watch::Sender<(u64, u64)>,
    pub report_rx: mpsc::Receiver<SessionReport>,
}

/// A session that was just opened.
struct OpenSession {
    connection: Connection<FromNode, ToNode>,
    welcome: Welcome,
    /// The leader's address; `None` for this node's own manager.
    peer: Option<PeerAddress>,
    /// The description in the Hello.
    description: NodeDescription,
}

/// A manager's response to a Hello.
enum HandshakeResult {
    Welcome(Box<OpenSession>),
    NotLeader(Option<PeerAddress>),
    Refused(String),
    Removed,
    Duplicate(Duplicate, String),
    NoAnswer,
}

struct AgentSession {
    config: SessionConfig,
    search: LeaderSearch,
    /// The number of the current session.
    session: u64,
    /// See [`Hello::process`].
    process: u64,
    /// The time at which [`ManagerLink::Reconnecting`] becomes [`ManagerLink::Lost`].
    link_lost_at: Instant,
}

/// Keeps the node connected until the node loop exits.
pub async fn run(config: SessionConfig) {
    let managers = config.managers.iter();
    let others = managers.filter(|manager| manager.node != config.node);
    let mut agent = AgentSession {
        search: LeaderSearch::new(others.cloned().collect()),
        session: 0,
        process: rand::random(),
        link_lost_at: Instant::now() + ClusterSettings::default().suspect_after(),
        config,
    };
    loop {
        let Some(open) = agent.find_leader().await else {
            return;
        };
        agent.session += 1;
        match &open.peer {
            Some(peer) => {
                info!(leader = %peer.node, address = %peer.address, "connected to leader");
            }
            None => debug!("this node is the leader: its session is local"),
        }
        agent.set_link(ManagerLink::Connected {
            session: agent.session,
        });
        agent.run_session(open).await;
        agent.set_link(ManagerLink::Reconnecting);
        if agent.config.report_rx.is_closed() {
            return;
        }
        agent.search.restart();
    }
}

impl AgentSession {
    fn set_link(&self, link: ManagerLink) {
        self.config.manager_link_tx.send_replace(link);
    }

    fn is_clone(&self) -> bool {
        *self.config.manager_link_tx.borrow() == ManagerLink::RefusedAsClone
    }

    /// Contacts managers until one opens a session. Returns `None` if the node loop has exited.
    async fn find_leader(&mut self) -> Option<OpenSession> {
        let mut asking = BTreeSet::new();
        // The node keeps retrying and logs each reason once.
        let mut refusals = BTreeSet::new();
        let mut answers: FuturesUnordered<BoxFuture<'static, (PeerAddress, HandshakeResult)>> =
            FuturesUnordered::new();
        let mut local_status = (self.config.local_dispatcher.as_ref()).map(Dispatcher::raft_status);
        // Add jitter so that nodes do not all connect at the same moment after an election.
        let mut next_step_at = Instant::now() + Duration::from_millis(50).mul_f64(rand::random());
        loop {
            if let Some(dispatcher) = self.config.local_dispatcher.clone()
                && is_leader(local_status.as_mut())
                && let Some(open) = self.connect_locally(dispatcher).await
            {
                return Some(open);
            }
            let is_reconnecting =
                *self.config.manager_link_tx.borrow() == ManagerLink::Reconnecting;
            tokio::select! {
                // A report for the session that has ended.
                report = self.config.report_rx.recv() => { report?; }
                () = changed(local_status.as_mut()) => {}
                () = changed(Some(&mut self.config.announced_managers_rx)) => {
                    let managers = self.config.announced_managers_rx.borrow_and_update().clone();
                    self.search.set_managers(managers);
                    self.search.restart();
                    next_step_at = Instant::now();
                }
                Some((peer, answer)) = answers.next(), if !answers.is_empty() => {
                    asking.remove(&peer);
                    match answer {
                        HandshakeResult::Welcome(open) => return Some(*open),
                        HandshakeResult::NotLeader(Some(leader)) if leader.node != self.config.node => {
                            if self.search.prefer(leader) {
                                next_step_at = Instant::now();
                            }
                        }
                        HandshakeResult::NotLeader(_) | HandshakeResult::NoAnswer => {}
                        // Until this is resolved, the node must not start containers the way it
                        // does without a manager.
                        HandshakeResult::Duplicate(Duplicate::Suspected, _) => {
                            self.link_lost_at = Instant::now() + ClusterSettings::default().suspect_after();
                        }
                        HandshakeResult::Duplicate(Duplicate::Confirmed, reason) => {
                            if !self.is_clone() {
                                error!(reason, "this node is a clone: stopping its containers");
                                self.set_link(ManagerLink::RefusedAsClone);
                            }
                            next_step_at = Instant::now() + CLONE_RETRY_PAUSE;
                        }
                        HandshakeResult::Removed => {
                            if *self.config.manager_link_tx.borrow() != ManagerLink::Removed {
                                error!("{}: stopping its containers. Run `wharfie leave` here, and join again", AdmissionError::Removed);
                                self.set_link(ManagerLink::Removed);
                            }
                        }
                        HandshakeResult::Refused(reason) => {
                            if refusals.insert(reason.clone()) {
                                warn!(manager = %peer.node, reason, "manager refused the session");
                            }
                        }
                    }
                }
                () = sleep_until(next_step_at) => match self.next_search_step() {
                    SearchStep::Ask(peer, wait) => {
                        next_step_at = Instant::now() + wait;
                        if asking.insert(peer.clone()) {
                            answers.push(Box::pin(self.connect(peer)));
                        }
                    }
                    SearchStep::Pause(wait) => next_step_at = Instant::now() + wait,
                },
                () = sleep_until(self.link_lost_at), if is_reconnecting => self.set_link(ManagerLink::Lost),
            }
        }
    }

    /// This node's own manager names the leader as any other manager does. After all managers have moved, it may be
    /// the only one that this node can reach.
    fn next_search_step(&mut self) -> SearchStep {
        let local = self.config.local_dispatcher.as_ref();
        if let Some((node, address)) = local.and_then(Dispatcher::other_leader) {
            self.search.prefer(PeerAddress::manager(node, address));
        }
        self.search.next_step(rand::random())
    }

    fn hello(&self) -> Hello {
        let current = self.config.assignment_tx.borrow().number();
        let (epoch, generation) = current.max(self.config.last_accepted);
        let identity = self.config.identities.borrow().clone();
        Hello {
            node: self.config.node.clone(),
            description: self.description(),
            address: identity.map(|identity| identity.credentials.advertise),
            epoch,
            generation,
            process: self.process,
            is_clone: self.is_clone(),
        }
    }

    async fn connect_locally(&self, dispatcher: Dispatcher) -> Option<OpenSession> {
        let (connection, other_end) = connection::in_process();
        tasks::spawn(dispatcher.serve(self.config.node.clone(), other_end));
        match handshake(connection, self.hello(), None).await {
            HandshakeResult::Welcome(open) => Some(*open),
            HandshakeResult::NotLeader(_)
            | HandshakeResult::Refused(_)
            | HandshakeResult::Removed
            | HandshakeResult::Duplicate(..)
            | HandshakeResult::NoAnswer => {
                sleep(LOCAL_RETRY_PAUSE).await;
                None
            }
        }
    }

    fn connect(&self, peer: PeerAddress) -> BoxFuture<'static, (PeerAddress, HandshakeResult)> {
        let (peers, hello) = (self.config.peers.clone(), self.hello());
        Box::pin(async move {
            let answer = async {
                match peers.upgrade(&peer, super::PATH).await {
                    Ok(stream) => {
                        let connection = connection::over_stream(stream);
                        handshake(connection, hello, Some(peer.clone())).await
                    }
                    // Either the node or the manager has to be upgraded.
                    Err(PeerError::Refused {
                        status, message, ..
                    }) if status == StatusCode::UPGRADE_REQUIRED.as_u16() => {
                        HandshakeResult::Refused(message)
                    }
                    Err(error) if error.is_removal() => HandshakeResult::Removed,
                    // Another node has this node's ID.
                    Err(PeerError::Refused {
                        status, message, ..
                    }) if status == StatusCode::FORBIDDEN.as_u16() => HandshakeResult::Refused(
                        format!("{message}: run `wharfie leave` here, and join again"),
                    ),
                    Err(error) => {
                        debug!(manager = %peer.node, %error, "cannot open session");
                        HandshakeResult::NoAnswer
                    }
                }
            };
            let answer = timeout(HANDSHAKE_TIMEOUT, answer).await;
            (peer, answer.unwrap_or(HandshakeResult::NoAnswer))
        })
    }

    /// Returns the node's description, including the digest of the CA that signed its certificate.
    fn description(&self) -> NodeDescription {
        let identity = self.config.identities.borrow();
        let ca = identity.as_ref().map(|identity| identity.ca.clone());
        NodeDescription {
            ca: ca.unwrap_or_default(),
            ..self.config.description_rx.borrow().clone()
        }
    }

    /// Runs a session until one of the two sides ends it.
    async fn run_session(&mut self, mut open: OpenSession) {
        let mut welcome = open.welcome;
        let mut heartbeats = heartbeats(welcome);
        let mut local_status = match open.peer {
            Some(_) => (self.config.local_dispatcher.as_ref()).map(Dispatcher::raft_status),
            None => None,
        };
        let mut report: Option<Report> = None;
        let mut in_grace = false;
        loop {
            if self.description() != open.description {
                return debug!("the node's description has changed: opening a new session");
            }
            let last_received = open.connection.last_received();
            let suspect_after = Duration::from_millis(welcome.suspect_after_millis.max(1));
            self.link_lost_at = last_received.unwrap_or_else(Instant::now) + suspect_after;
            let silent_at = if last_received.is_none() {
                Instant::now() + NEVER
            } else if in_grace {
                self.link_lost_at.max(Instant::now() + SILENCE_GRACE)
            } else {
                self.link_lost_at
            };
            tokio::select! {
                frame = open.connection.frame_rx.recv() => {
                    in_grace = false;
                    match frame {
                        Some(ToNode::Welcome(changed)) => {
                            welcome = changed;
                            heartbeats = self::heartbeats(welcome);
                        }
                        Some(ToNode::Heartbeat) => {}
                        Some(ToNode::Assign(assignment)) => self.accept(assignment),
                        Some(ToNode::BalancersApplied { number }) => {
                            self.config.balancers_applied_tx.send_replace(number);
                        }
                        Some(ToNode::NotLeader { leader }) => {
                            if let Some((node, address)) = leader {
                                self.search.prefer(PeerAddress::manager(node, address));
                            }
                            return;
                        }
                        Some(ToNode::Refused { reason, .. }) => {
                            return warn!(reason, "manager ended the session");
                        }
                        None => return,
                    }
                }
                next = self.config.report_rx.recv(), if report.is_none() => match next {
                    Some(next) if next.session == self.session => report = Some(next.report),
                    // A report for an earlier session.
                    Some(_) => {}
                    None => return,
                },
                permit = open.connection.bulk_tx.reserve(), if report.is_some() => match (permit, report.take()) {
                    (Ok(permit), Some(report)) => permit.send(FromNode::Report(Box::new(report))),
                    _ => return,
                },
                _ = heartbeats.tick() => {
                    // If the queue is full, the queued frames also show that the node is alive.
                    let _ = open.connection.urgent_tx.try_send(FromNode::Heartbeat);
                }
                () = sleep_until(silent_at) => {
                    if in_grace {
                        return info!("no heartbeat from the leader: looking for another manager");
                    }
                    in_grace = true;
                }
                () = changed(Some(&mut self.config.identities)) => {}
                () = changed(Some(&mut self.config.description_rx)) => {}
                () = changed(local_status.as_mut()) => {
                    if is_leader(local_status.as_mut()) {
                        return;
                    }
                }
            }
        }
    }

    /// Passes an assignment on if it is newer than the last one. An assignment that matches the one
    /// on disk confirms it.
    fn accept(&mut self, assignment: Arc<Assignment>) {
        let managers = assignment
            .managers
            .iter()
            .filter(|(node, _)| *node != self.config.node)
            .map(|(node, address)| PeerAddress::manager(node.clone(), *address))
            .collect();
        self.search.set_managers(managers);
        let current = self.config.assignment_tx.borrow().number();
        if assignment.number() > current && assignment.number() >= self.config.last_accepted {
            self.config.assignment_tx.send_replace(assignment);
        }
    }
}

async fn handshake(
    mut connection: Connection<FromNode, ToNode>,
    hello: Hello,
    peer: Option<PeerAddress>,
) -> HandshakeResult {
    let description = hello.description.clone();
    let hello = FromNode::Hello(Box::new(hello));
    if connection.urgent_tx.send(hello).await.is_err() {
        return HandshakeResult::NoAnswer;
    }
    match connection.frame_rx.recv().await {
        Some(ToNode::Welcome(welcome)) => HandshakeResult::Welcome(Box::new(OpenSession {
            connection,
            welcome,
            peer,
            description,
        })),
        Some(ToNode::NotLeader { leader }) => HandshakeResult::NotLeader(
            leader.map(|(node, address)| PeerAddress::manager(node, address)),
        ),
        Some(ToNode::Refused { reason, duplicate }) => match duplicate {
            Some(duplicate) => HandshakeResult::Duplicate(duplicate, reason),
            None => HandshakeResult::Refused(reason),
        },
        // No manager sends these before a Welcome.
        Some(ToNode::Heartbeat | ToNode::Assign(_) | ToNode::BalancersApplied { .. }) | None => {
            HandshakeResult::NoAnswer
        }
    }
}

fn heartbeats(welcome: Welcome) -> tokio::time::Interval {
    let period = match welcome.heartbeat_millis {
        0 => NEVER,
        millis => Duration::from_millis(millis),
    };
    let mut heartbeats = tokio::time::interval_at(Instant::now() + period, period);
    heartbeats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    heartbeats
}

type RaftStatusReceiver = watch::Receiver<Arc<scheduler::control_plane::RaftStatus>>;

fn is_leader(local_status: Option<&mut RaftStatusReceiver>) -> bool {
    local_status.is_some_and(|status| status.borrow_and_update().is_leader)
}

/// Returns once the value has changed. Never returns if there is no receiver or its sender is gone.
async fn changed<T>(watched: Option<&mut watch::Receiver<T>>) {
    if let Some(watched) = watched
        && watched.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
