//! Forwards commands from a follower to the leader.
//!
//! ```text
//! command ─► own manager ──NotLeader──► the leader, over [`PATH`] ─► response
//!    ▲            ▲                        │ NotLeader, no response        │
//!    │            └── a pause ─────────────┘                               ▼
//!    └──────────────── once its own manager also has the change ◄──────────┘
//! ```
//!
//! The command keeps its ID across attempts, so it is executed only once even if a response is
//! lost. The caller gets the response once the local manager has the change, so it reads its own
//! writes there.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use scheduler::control_plane::{Answer, Command, CommandError, RaftStatus};
use scheduler::raft::raft_id;
use scheduler::state::RequestId;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;

use super::ManagerHandle;
use crate::peer;
use crate::peer::address_book::AddressBook;
use crate::peer::{PeerAddress, Peers};

/// The path on which the leader accepts commands from other managers.
pub const PATH: &str = "/peer/command";
/// Total timeout across all attempts.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for one attempt, since leadership may have changed in the meantime.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
/// Delay between retries. An election takes about a second.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// After this many redirects between managers, the local manager is asked again.
const MAX_REDIRECTS: u32 = 3;
/// Command size limit, enough for a stack with all its configs and secrets.
const MAX_COMMAND_BYTES: usize = 64 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct ForwardedCommand {
    id: RequestId,
    command: Command,
}

/// Finds the leader for commands of this node's manager.
#[derive(Clone, Debug)]
pub(super) struct LeaderForwarder {
    /// This node.
    pub(super) node: NodeId,
    pub(super) peers: Peers,
    pub(super) address_book: Arc<AddressBook>,
}

/// The outcome of one attempt.
#[derive(Debug)]
enum Attempt {
    Answered(Result<Answer, CommandError>),
    /// The command may or may not have been executed.
    Lost,
}

#[derive(Debug, PartialEq, Eq)]
enum NextStep {
    Return,
    /// Ask this manager.
    Redirect(NodeId),
    /// Ask the local manager again after a delay.
    Retry,
}

impl LeaderForwarder {
    pub(super) async fn execute(
        &self,
        manager: &ManagerHandle,
        id: RequestId,
        command: Command,
    ) -> Result<Answer, CommandError> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        // `None` means the local manager.
        let mut leader: Option<PeerAddress> = None;
        let mut redirects = 0;
        loop {
            let attempt = match &leader {
                None => {
                    let answer = manager.command_with_id(id.clone(), command.clone());
                    match timeout_at(deadline, answer).await {
                        Ok(result) => Attempt::Answered(result),
                        Err(_) => return Err(CommandError::CommitTimeout),
                    }
                }
                Some(leader) => {
                    redirects += 1;
                    tokio::select! {
                        attempt = self.send(leader, &id, &command) => attempt,
                        () = leader_changed(manager, &leader.node) => Attempt::Lost,
                    }
                }
            };
            let step = next_step(&attempt, &self.node, redirects);
            if step == NextStep::Return
                && let Attempt::Answered(result) = attempt
            {
                let answer = result?;
                if leader.is_some() {
                    wait_for_revision(manager, answer.revision, deadline).await;
                }
                return Ok(answer);
            }
            if Instant::now() >= deadline {
                return Err(timeout_error(attempt));
            }
            leader = match step {
                NextStep::Redirect(node) => self.address_of(manager, node),
                NextStep::Return | NextStep::Retry => None,
            };
            if leader.is_none() {
                redirects = 0;
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn address_of(&self, manager: &ManagerHandle, node: NodeId) -> Option<PeerAddress> {
        let state = manager.state();
        let address = self.address_book.address_of(state.nodes.get(&node)?)?;
        Some(PeerAddress::manager(node, address))
    }

    async fn send(&self, leader: &PeerAddress, id: &RequestId, command: &Command) -> Attempt {
        let forwarded = ForwardedCommand {
            id: id.clone(),
            command: command.clone(),
        };
        let Ok(json) = serde_json::to_vec(&forwarded) else {
            return Attempt::Lost;
        };
        let request = Request::post(PATH).body(Body::from(json));
        let Ok(request) = request else {
            return Attempt::Lost;
        };
        let exchange = async {
            let response = self
                .peers
                .request_within(leader, request, ATTEMPT_TIMEOUT)
                .await
                .ok()?;
            if response.status() != StatusCode::OK {
                return None;
            }
            let body = Limited::new(response.into_body(), MAX_COMMAND_BYTES)
                .collect()
                .await
                .ok()?;
            serde_json::from_slice(&body.to_bytes()).ok()
        };
        match timeout(ATTEMPT_TIMEOUT, exchange).await {
            Ok(Some(result)) => Attempt::Answered(result),
            Ok(None) | Err(_) => Attempt::Lost,
        }
    }
}

fn next_step(attempt: &Attempt, own: &NodeId, redirects: u32) -> NextStep {
    match attempt {
        // A leader with a full disk transfers its leadership.
        Attempt::Answered(Err(CommandError::DiskFull { .. })) if redirects > 0 => NextStep::Retry,
        Attempt::Answered(Err(CommandError::NotLeader {
            leader: Some(leader),
        })) if leader != own && redirects < MAX_REDIRECTS => NextStep::Redirect(leader.clone()),
        Attempt::Lost
        | Attempt::Answered(Err(
            CommandError::NotLeader { .. } | CommandError::Stale | CommandError::CommitTimeout,
        )) => NextStep::Retry,
        Attempt::Answered(_) => NextStep::Return,
    }
}

/// Returns the error to report when the deadline has passed.
fn timeout_error(last_attempt: Attempt) -> CommandError {
    match last_attempt {
        // An earlier attempt may have reached the log of a leader that has since stepped down.
        Attempt::Answered(Err(CommandError::NotLeader { .. })) => CommandError::CommitTimeout,
        Attempt::Answered(Err(error)) => error,
        Attempt::Answered(Ok(_)) | Attempt::Lost => CommandError::CommitTimeout,
    }
}

/// Returns once the leader is no longer the manager that was asked, which may never respond.
async fn leader_changed(manager: &ManagerHandle, asked: &NodeId) {
    let mut status = manager.raft_status();
    let (asked, term) = (raft_id(asked), status.borrow().term);
    let has_changed = |status: &Arc<RaftStatus>| {
        status.term > term && status.leader.is_some_and(|leader| leader != asked)
    };
    if status.wait_for(has_changed).await.is_err() {
        // The local manager has shut down, but the leader may still respond.
        std::future::pending::<()>().await;
    }
}

/// Waits until the local manager has the change. If that times out, the command was still executed.
async fn wait_for_revision(manager: &ManagerHandle, revision: u64, deadline: Instant) {
    let mut states = manager.states();
    let reached = states.wait_for(|state| state.version >= revision);
    let _ = timeout_at(deadline, reached).await;
}

/// Serves [`PATH`].
pub fn handler(manager: ManagerHandle) -> peer::Handler {
    Arc::new(move |_caller, request| {
        let manager = manager.clone();
        Box::pin(async move { execute_forwarded(&manager, request).await })
    })
}

async fn execute_forwarded(manager: &ManagerHandle, request: Request<Incoming>) -> Response<Body> {
    let body = Limited::new(request.into_body(), MAX_COMMAND_BYTES).collect();
    let body = match body.await {
        Ok(body) => body.to_bytes(),
        Err(error) => return peer::refuse(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let ForwardedCommand { id, command } = match serde_json::from_slice(&body) {
        Ok(forwarded) => forwarded,
        Err(error) => return peer::refuse(StatusCode::BAD_REQUEST, error.to_string()),
    };
    peer::answer(&manager.command_with_id(id, command).await)
}

#[cfg(test)]
mod tests;
