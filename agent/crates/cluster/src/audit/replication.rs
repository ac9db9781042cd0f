//! Copies the audit log to every manager: both ends of `/peer/audit`.
//!
//! ```text
//! the log has grown ─► no entries ════════════► manager
//!                                 ◄════════════ the ends of its streams
//!                      the entries that it lacks ═►
//! ```
//!
//! A worker sends only its own entries. A manager passes on all that it has, so a new manager also gets the entries of
//! nodes that are gone. Senders remember nothing, so restarts and lost messages need no handling.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use thiserror::Error;
use tokio::time::sleep;
use wharfie_api_types::x::audit::AuditEntry;
use wharfie_model::node::Role;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::log::AuditLog;
use super::recorder::{printable, sanitize};
use super::stream::Positions;
use crate::manager::ManagerHandle;
use crate::peer::{
    Caller, CallerRole, Handler, PeerAddress, PeerError, RequiredRole, Router, answer, read_json,
    refuse,
};
use crate::{Membership, known_managers};

const PATH: &str = "/peer/audit";
/// The requests of one command share an exchange, and do not compete with it.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Even the largest entries stay below the size limit of a request.
const ENTRIES_PER_REQUEST: usize = 64;
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

#[derive(Debug, Error)]
enum SendError {
    #[error("cannot read the audit log")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// Keeps one sender running for each manager, so that a dead manager does not delay the others.
pub(super) async fn run(log: &Arc<AuditLog>, membership: &Membership, manager: &ManagerHandle) {
    let (mut ends_rx, mut announced_rx) = (log.ends(), membership.announced_managers());
    let mut receivers = BTreeSet::new();
    let mut senders = FuturesUnordered::new();
    loop {
        for to in known_managers(membership, manager) {
            if receivers.insert(to.clone()) {
                senders.push(keep_sending(log, membership, manager, to).boxed());
            }
        }
        let may_have_changed = async {
            // A node becomes a manager by a request, which leaves an entry.
            tokio::select! {
                _ = ends_rx.changed() => {}
                _ = announced_rx.changed() => {}
            }
            sleep(BATCH_DELAY).await;
        };
        tokio::select! {
            () = may_have_changed => {}
            Some(former) = senders.next() => {
                receivers.remove(&former);
            }
        }
    }
}

/// Sends new entries to a node until it is no longer a manager, and then returns it.
async fn keep_sending(
    log: &Arc<AuditLog>,
    membership: &Membership,
    manager: &ManagerHandle,
    to: PeerAddress,
) -> PeerAddress {
    let mut ends_rx = log.ends();
    let mut backoff = MIN_BACKOFF;
    while known_managers(membership, manager).contains(&to) {
        let mut ends = ends_rx.borrow_and_update().clone();
        if membership.role() != Some(Role::Manager) {
            ends.retain(|node| node == membership.node());
        }
        match send(log, membership, &to, &ends).await {
            Ok(()) => {
                backoff = MIN_BACKOFF;
                // The log has the sender, so this does not fail.
                let _ = ends_rx.changed().await;
                sleep(BATCH_DELAY).await;
            }
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                tracing::debug!(manager = %to.node, error, "cannot send audit entries; retrying");
                sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
    }
    to
}

async fn send(
    log: &Arc<AuditLog>,
    membership: &Membership,
    to: &PeerAddress,
    ends: &Positions,
) -> Result<(), SendError> {
    if *ends == Positions::default() {
        return Ok(());
    }
    let peers = membership.peers();
    let theirs: Positions = peers.call(to, PATH, &Vec::<AuditEntry>::new()).await?;
    for (stream, end) in ends.ahead_of(&theirs) {
        let entries = log.read(&stream, theirs.of(&stream), end).await?;
        for chunk in entries.chunks(ENTRIES_PER_REQUEST) {
            peers.call::<Positions>(to, PATH, &chunk).await?;
        }
    }
    Ok(())
}

/// Accepts the entries of other nodes.
#[must_use]
pub fn routes(router: Router, log: &Arc<AuditLog>, manager: &ManagerHandle) -> Router {
    let (log, manager) = (log.clone(), manager.clone());
    let handler: Handler = Arc::new(move |caller, request| {
        Box::pin(receive(log.clone(), manager.clone(), caller, request))
    });
    router.route(PATH, RequiredRole::Member, handler)
}

async fn receive(
    log: Arc<AuditLog>,
    manager: ManagerHandle,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let mut entries: Vec<AuditEntry> = match read_json(request.into_body()).await {
        Ok(entries) => entries,
        Err(error) => return error.refusal(),
    };
    let state = manager.state();
    let row = state.nodes.get(&caller.node);
    let name = row.map_or(caller.node.as_str(), |row| row.name());
    if !admit(&caller, name, &mut entries) {
        let message = "a worker may send only its own audit entries";
        return refuse(StatusCode::FORBIDDEN, message);
    }
    if entries.is_empty() {
        let mut ends = log.ends().borrow().clone();
        ends.retain(|node| caller.role == CallerRole::Manager || *node == caller.node);
        return answer(&ends);
    }
    if caller.role != CallerRole::Manager {
        log.limit_shares(&caller.node, &mut entries);
    }
    let stored = tasks::blocking::<_, io::Error>(move || {
        log.merge(&entries)?;
        // A manager that has just joined does not know the members yet.
        log.prune(|node| state.cluster.is_none() || state.nodes.get(node).is_some())
    });
    match stored.await {
        Ok(()) => answer(&Positions::default()),
        Err(error) => {
            let message = format!("cannot write the audit log: {error}");
            refuse(StatusCode::SERVICE_UNAVAILABLE, message)
        }
    }
}

/// Returns whether the caller may send these entries. A worker's entries get its true name, and are made safe to print.
fn admit(caller: &Caller, name: &str, entries: &mut [AuditEntry]) -> bool {
    if caller.role == CallerRole::Manager {
        return true;
    }
    for entry in entries.iter_mut() {
        entry.node = printable(name);
        sanitize(&mut entry.attempt);
    }
    entries.iter().all(|entry| entry.node_id == caller.node)
}

#[cfg(test)]
mod tests {
    use wharfie_api_types::x::audit::Attempt;
    use wharfie_model::id::NodeId;
    use wharfie_model::time::Timestamp;

    use super::*;

    #[test]
    fn a_worker_cannot_speak_for_another_node() {
        let check = |role, node_id: &str| {
            let node = NodeId::new("caller");
            let mut entries = [AuditEntry {
                time: Timestamp::EPOCH,
                node: "leader".to_owned(),
                node_id: NodeId::new(node_id),
                sequence: 1,
                attempt: Attempt::new("a\nb", "socket", "stack.deploy"),
            }];
            let is_admitted = admit(&Caller { node, role }, "true-name", &mut entries);
            is_admitted.then(|| format!("{} {}", entries[0].node, entries[0].attempt.user))
        };
        let own = check(CallerRole::Worker, "caller");
        assert_eq!(own.as_deref(), Some("true-name a?b"));
        assert_eq!(check(CallerRole::Worker, "other"), None);
        assert_eq!(check(CallerRole::DemotedVoter, "other"), None);
        assert!(check(CallerRole::Manager, "other").is_some());
    }
}
