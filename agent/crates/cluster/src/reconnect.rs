//! Leads a node back to managers that have moved.
//!
//! A node that was offline while all managers got new addresses knows only the old ones and would
//! never find a manager, but the leader knows the node's address. The same applies to all workers
//! after `cluster restore` at a new address. If the node has moved as well, only a user can
//! [tell it](Membership::reconnect) where a manager is.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use hyper::body::Incoming;
use hyper::{Request, Response};
use scheduler::state::State;
use tokio::time::{MissedTickBehavior, interval, timeout};
use wharfie_api_types::x::cluster::JoinResponse;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState};
use wharfie_model::node_health::AfterRestore;
use wharfie_sys::body::Body;

use super::{ClusterError, Membership, advertise, known_managers};
use crate::join;
use crate::manager::ManagerHandle;
use crate::peer::{Handler, PeerAddress, RequiredRole, Router, answer, read_json};

const PATH: &str = "/peer/managers";
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for an announcement. Most of these nodes are powered off and do not even refuse the
/// connection.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PARALLEL_CALLS: usize = 32;

impl Membership {
    /// Looks for this node's managers at these addresses, and contacts them there from now on. An address counts only if a
    /// manager that the node knows proves its identity there.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::NoToken`] on a standalone host, and [`ClusterError::NoKnownManager`] if no manager is found.
    pub async fn reconnect(
        &self,
        manager: &ManagerHandle,
        names: &[String],
    ) -> Result<JoinResponse, ClusterError> {
        let identity = self.identities().borrow().clone();
        let identity = identity.ok_or(ClusterError::NoToken)?;
        let addresses = advertise::resolve_managers(names).await?;
        let known = known_managers(self, manager).into_iter();
        let mut managers: BTreeMap<NodeId, SocketAddr> =
            known.map(|peer| (peer.node, peer.address)).collect();
        let guesses = managers.keys().flat_map(|node| {
            let guess = |address: &SocketAddr| PeerAddress::manager(node.clone(), *address);
            addresses.iter().map(guess)
        });
        let guesses: Vec<PeerAddress> = guesses.collect();
        let answers = join_all(guesses.iter().map(|guess| self.peers().is_at(guess))).await;
        if !answers.contains(&true) {
            return Err(ClusterError::NoKnownManager { addresses });
        }
        for (found, _) in guesses.into_iter().zip(answers).filter(|(_, is_at)| *is_at) {
            (self.address_book).record(&manager.state(), &found.node, Some(found.address));
            managers.insert(found.node, found.address);
        }
        self.announce_managers(&Vec::from_iter(managers));
        Ok(JoinResponse {
            cluster: identity.certificate.cluster.clone(),
            node: self.node.clone(),
            role: identity.role(),
            renamed_to: None,
        })
    }

    fn announce_managers(&self, managers: &[(NodeId, SocketAddr)]) {
        self.store_managers(managers);
        self.announced_managers_tx.send_replace(self.managers());
    }
}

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
            membership.announce_managers(&managers);
            answer(&())
        }
        Err(error) => error.refusal(),
    }
}
