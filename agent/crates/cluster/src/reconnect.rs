//! Lets the leader announce the managers to unresponsive nodes.
//!
//! A node that was offline while all managers got new addresses knows only the old ones and would
//! never find a manager, but the leader knows the node's address. The same applies to all workers
//! after `cluster restore` at a new address.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use hyper::body::Incoming;
use hyper::{Request, Response};
use scheduler::state::State;
use tokio::time::{MissedTickBehavior, interval, timeout};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::node_health::AfterRestore;
use wharfie_sys::body::Body;

use super::Membership;
use crate::join;
use crate::manager::ManagerHandle;
use crate::peer::{Handler, PeerAddress, RequiredRole, Router, answer, read_json};

const PATH: &str = "/peer/managers";
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for an announcement. Most of these nodes are powered off and do not even refuse the
/// connection.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PARALLEL_CALLS: usize = 32;

/// Announces the managers to all nodes that are down or silent, while this manager is the leader.
/// Runs for the lifetime of the node.
pub async fn contact_down_nodes(membership: Arc<Membership>, manager: ManagerHandle) {
    let mut rounds = interval(ANNOUNCE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        if !manager.raft_status().borrow().is_leader {
            continue;
        }
        let state = manager.state();
        let managers = join::managers(&state);
        let down = down_nodes(&state, &membership.node);
        let calls = futures::stream::iter(down).for_each_concurrent(MAX_PARALLEL_CALLS, |node| {
            let (membership, managers) = (&membership, &managers);
            async move {
                let call = membership.peers().call::<()>(&node, PATH, managers);
                if let Ok(Ok(())) = timeout(ANNOUNCE_TIMEOUT, call).await {
                    tracing::debug!(node = %node.node, "announced the managers to a node that is down");
                }
            }
        });
        calls.await;
    }
}

/// Includes the workers that a restore is waiting for: once they are marked as down, their
/// containers are replaced.
fn down_nodes(state: &State, own: &NodeId) -> Vec<PeerAddress> {
    let is_missing = |node: &Node| {
        node.state() != NodeState::Ready || node.health.after_restore == Some(AfterRestore::Awaited)
    };
    state
        .nodes
        .values()
        .filter(|node| is_missing(node) && node.id != *own)
        .filter_map(|node| Some(PeerAddress::member(node.id.clone(), node.address?)))
        .collect()
}

/// Adds the route on which every node receives the leader's announcements.
#[must_use]
pub fn reconnect_routes(router: Router, membership: &Arc<Membership>) -> Router {
    let membership = membership.clone();
    let handler: Handler = Arc::new(move |_caller, request| {
        let membership = membership.clone();
        Box::pin(async move { take_announcement(&membership, request).await })
    });
    router.route(PATH, RequiredRole::Manager, handler)
}

async fn take_announcement(membership: &Membership, request: Request<Incoming>) -> Response<Body> {
    match read_json::<Vec<(NodeId, SocketAddr)>>(request.into_body()).await {
        Ok(managers) => {
            membership.store_managers(&managers);
            membership
                .announced_managers_tx
                .send_replace(membership.managers());
            answer(&())
        }
        Err(error) => error.refusal(),
    }
}
