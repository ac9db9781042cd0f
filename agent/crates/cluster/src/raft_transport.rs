//! Carries raft messages between the managers.
//!
//! ```text
//! queue of a member ─► one stream (`/peer/raft`) ─► frames: length (u32, big-endian), message
//!                  └─► a snapshot uses a separate request (`/peer/raft/snapshot`)
//! ```
//!
//! A message that cannot be sent right away is dropped and reported to the control plane; raft
//! sends a newer one later.
//!
//! A stream also tells the receiver the sender's current address. A restarted manager has the state
//! up to the last commit index on its disk, which may predate the sender's move, and it gets no
//! newer state until it responds.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use scheduler::raft::{Message, SnapshotDelivery, codec, raft_id};
use scheduler::state::State;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use super::Membership;
use crate::manager::ManagerHandle;
use crate::manager::outbox::{RaftTransport, TransportFeedback};
use crate::peer::address_book::AddressBook;
use crate::peer::{
    Caller, Handler, PeerAddress, RequiredRole, Router, UpgradedStream, accept_upgrade, answer,
    caller_address, refuse,
};

/// Message size limit. A message holds at most 1 MiB of entries, but a single entry may be as large as
/// the log accepts.
const MAX_MESSAGE_BYTES: usize = 256 << 20;
/// Snapshot size limit. The state for a million tasks is a few hundred megabytes.
const MAX_SNAPSHOT_BYTES: usize = 1 << 30;
/// A message that takes longer would arrive too late to be useful.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between attempts to connect to a member, and between checks of its address.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

/// The state of this node's manager; `None` until it has started.
type StateReceiver = Option<watch::Receiver<Arc<State>>>;

/// Sends the messages of this node's manager to the other managers.
#[derive(Clone)]
pub struct PeerTransport {
    membership: Arc<Membership>,
    /// The state, which provides the members' addresses.
    state_rx: watch::Receiver<StateReceiver>,
}

impl PeerTransport {
    /// Creates the transport. The manager starts after its transport, and the caller then sends the
    /// manager's state to the returned channel.
    pub fn new(membership: Arc<Membership>) -> (Arc<Self>, watch::Sender<StateReceiver>) {
        let (state_tx, state_rx) = watch::channel(None);
        let transport = Self {
            membership,
            state_rx,
        };
        (Arc::new(transport), state_tx)
    }

    fn address_of(&self, member: u64) -> Option<PeerAddress> {
        let state = self
            .state_rx
            .borrow()
            .as_ref()
            .map(|state_rx| state_rx.borrow().clone());
        let from_state = state.and_then(|state| {
            let mut nodes = state.nodes.values();
            let row = nodes.find(|row| raft_id(&row.id) == member)?;
            let address = self.membership.address_book().address_of(row)?;
            Some(PeerAddress::manager(row.id.clone(), address))
        });
        from_state.or_else(|| {
            let mut managers = self.membership.managers().into_iter();
            managers.find(|manager| raft_id(&manager.node) == member)
        })
    }

    async fn send_messages(
        self,
        member: u64,
        mut message_rx: mpsc::Receiver<Message>,
        feedback: TransportFeedback,
    ) {
        let mut stream: Option<(PeerAddress, UpgradedStream)> = None;
        let mut connect_after = Instant::now();
        let mut check_address_at = Instant::now() + RECONNECT_INTERVAL;
        loop {
            let message = tokio::select! {
                biased;
                // A message written to a closed stream would be lost without an error. Followers
                // send nothing to each other until one of them requests votes, and that message
                // must not be lost.
                () = closed(&mut stream) => {
                    stream = None;
                    continue;
                }
                message = message_rx.recv() => message,
            };
            let Some(message) = message else { return };
            if codec::carries_snapshot(&message) {
                self.send_snapshot(member, message, feedback.clone());
                continue;
            }
            if let Some((peer, _)) = &stream
                && Instant::now() >= check_address_at
            {
                check_address_at = Instant::now() + RECONNECT_INTERVAL;
                if self.address_of(member).is_some_and(|now| now != *peer) {
                    // Messages to the old address would be lost without an error.
                    stream = None;
                }
            }
            if stream.is_none() && Instant::now() >= connect_after {
                stream = self.connect(member).await;
                connect_after = Instant::now() + RECONNECT_INTERVAL;
            }
            let Some((_, open)) = &mut stream else {
                feedback.lost(&message);
                continue;
            };
            let written = timeout(WRITE_TIMEOUT, write(open, &message)).await;
            if !matches!(written, Ok(Ok(()))) {
                stream = None;
                feedback.lost(&message);
            }
        }
    }

    async fn connect(&self, member: u64) -> Option<(PeerAddress, UpgradedStream)> {
        let peer = self.address_of(member)?;
        match self.membership.peers().upgrade(&peer, "/peer/raft").await {
            Ok(stream) => Some((peer, stream)),
            Err(error) => {
                tracing::debug!(manager = %peer.node, %error, "cannot connect to manager");
                None
            }
        }
    }

    /// Sends a snapshot on a dedicated connection, so that small messages do not wait behind it.
    fn send_snapshot(&self, member: u64, message: Message, feedback: TransportFeedback) {
        let peer = self.address_of(member);
        let peers = self.membership.peers().clone();
        tasks::spawn(async move {
            let sent = async {
                let mut request = Request::new(Body::from(codec::encode(&message).ok()?));
                *request.method_mut() = Method::POST;
                *request.uri_mut() = hyper::Uri::from_static("/peer/raft/snapshot");
                let response = peers
                    .request_within(&peer?, request, SNAPSHOT_TIMEOUT)
                    .await;
                response
                    .ok()
                    .filter(|response| response.status().is_success())
            };
            let delivery = match sent.await {
                Some(_) => SnapshotDelivery::Done,
                None => SnapshotDelivery::Failed,
            };
            feedback.snapshot_sent(delivery);
        });
    }
}

impl RaftTransport for PeerTransport {
    fn open(&self, member: u64, message_rx: mpsc::Receiver<Message>, feedback: TransportFeedback) {
        let transport = self.clone();
        tasks::spawn(async move { transport.send_messages(member, message_rx, feedback).await });
    }
}

/// Returns once the peer has closed the stream, and never returns if there is no stream. No data is
/// expected on the stream, so receiving a byte is also an error.
async fn closed(stream: &mut Option<(PeerAddress, UpgradedStream)>) {
    match stream {
        Some((_, open)) => drop(open.read_u8().await),
        None => std::future::pending().await,
    }
}

async fn write(stream: &mut UpgradedStream, message: &Message) -> std::io::Result<()> {
    let bytes = codec::encode(message).map_err(std::io::Error::other)?;
    let length = u32::try_from(bytes.len()).map_err(std::io::Error::other)?;
    let mut frame = Vec::with_capacity(4 + bytes.len());
    frame.extend(length.to_be_bytes());
    frame.extend(bytes);
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Receives the messages of the other managers.
#[must_use]
pub fn raft_routes(
    router: Router,
    node: &NodeId,
    manager: &ManagerHandle,
    address_book: &Arc<AddressBook>,
) -> Router {
    let own = raft_id(node);
    let message_handler: Handler = {
        let manager = manager.clone();
        let address_book = address_book.clone();
        Arc::new(move |caller, request| {
            let manager = manager.clone();
            address_book.record(&manager.state(), &caller.node, caller_address(&request));
            Box::pin(async move { receive_messages(manager, own, caller, request) })
        })
    };
    let snapshot_handler: Handler = {
        let manager = manager.clone();
        Arc::new(move |caller, request| {
            let manager = manager.clone();
            Box::pin(async move { receive_snapshot(&manager, own, &caller, request).await })
        })
    };
    router
        .route("/peer/raft", RequiredRole::Voter, message_handler)
        .route("/peer/raft/snapshot", RequiredRole::Voter, snapshot_handler)
}

fn receive_messages(
    manager: ManagerHandle,
    own: u64,
    caller: Caller,
    mut request: Request<Incoming>,
) -> Response<Body> {
    let Some((upgrading, response)) = accept_upgrade(&mut request) else {
        return refuse(
            StatusCode::BAD_REQUEST,
            "raft messages need an `Upgrade` header",
        );
    };
    tasks::spawn(async move {
        let Some(mut stream) = upgrading.connection().await else {
            return;
        };
        while let Some(message) = read(&mut stream).await {
            if !is_for_us(&message, own, &caller) {
                return tracing::warn!(node = %caller.node, "raft message with a wrong sender or receiver: closing stream");
            }
            manager.deliver(message).await;
        }
    });
    response
}

/// Reads the next message. Returns `None` at the end of the stream or for an invalid message.
async fn read(stream: &mut UpgradedStream) -> Option<Message> {
    let length = usize::try_from(stream.read_u32().await.ok()?).ok()?;
    if length > MAX_MESSAGE_BYTES {
        return None;
    }
    // Memory is allocated for received bytes only, and not for the announced length.
    let mut bytes = Vec::new();
    let mut limited = (&mut *stream).take(u64::try_from(length).ok()?);
    limited.read_to_end(&mut bytes).await.ok()?;
    if bytes.len() < length {
        return None;
    }
    codec::decode(&bytes).ok()
}

async fn receive_snapshot(
    manager: &ManagerHandle,
    own: u64,
    caller: &Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let message = Limited::new(request.into_body(), MAX_SNAPSHOT_BYTES)
        .collect()
        .await
        .ok()
        .and_then(|body| codec::decode(&body.to_bytes()).ok())
        .filter(|message| is_for_us(message, own, caller));
    let Some(message) = message else {
        return refuse(
            StatusCode::BAD_REQUEST,
            "this snapshot is not intended for this manager",
        );
    };
    manager.deliver(message).await;
    answer(&())
}

/// Returns whether the caller is the message's stated sender and this manager is its recipient.
fn is_for_us(message: &Message, own: u64, caller: &Caller) -> bool {
    message.to == own && message.from == raft_id(&caller.node)
}

#[cfg(test)]
mod tests;
