//! Requests and grants [run leases](wharfie_model::fencing). Any manager that is part of a quorum can
//! grant them, and nothing is stored.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use scheduler::control_plane::CommandError;
use scheduler::reconcile::fencing;
use tokio::time::timeout;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::node::Role;

use crate::Membership;
use crate::manager::ManagerHandle;
use crate::peer::{Handler, PeerAddress, RequiredRole, Router, answer, read_json, refuse};

const PATH: &str = "/peer/lease";
/// Leaves time for more attempts before a lease expires.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the route on which a manager grants leases.
#[must_use]
pub fn routes(router: Router, manager: &ManagerHandle) -> Router {
    let manager = manager.clone();
    let handler: Handler = Arc::new(move |caller, request| {
        let manager = manager.clone();
        Box::pin(async move {
            let tasks: Vec<TaskId> = match read_json(request.into_body()).await {
                Ok(tasks) => tasks,
                Err(error) => return error.refusal(),
            };
            match grant(&manager, &caller.node, &tasks).await {
                Ok(granted) => answer(&granted),
                Err(error) => refuse(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            }
        })
    });
    router.route(PATH, RequiredRole::Member, handler)
}

/// Asks all managers at once. Returns the tasks whose leases the first answer renews, or `None` without
/// an answer.
pub async fn request(
    membership: &Membership,
    manager: &ManagerHandle,
    assignment: &Assignment,
    tasks: &[TaskId],
) -> Option<Vec<TaskId>> {
    let others = assignment
        .managers
        .iter()
        .filter(|(node, _)| node != membership.node());
    let others = others.map(|(node, address)| Some(PeerAddress::manager(node.clone(), *address)));
    let own = (membership.role() != Some(Role::Worker)).then_some(None);
    let ask = |peer: Option<PeerAddress>| async move {
        match peer {
            Some(peer) => membership.peers().call(&peer, PATH, &tasks).await.ok(),
            None => grant(manager, membership.node(), tasks).await.ok(),
        }
    };
    let mut answers: FuturesUnordered<_> = others.chain(own).map(ask).collect();
    let first = async {
        loop {
            if let Some(granted) = answers.next().await? {
                return Some(granted);
            }
        }
    };
    timeout(REQUEST_TIMEOUT, first).await.ok()?
}

async fn grant(
    manager: &ManagerHandle,
    node: &NodeId,
    tasks: &[TaskId],
) -> Result<Vec<TaskId>, CommandError> {
    manager.read_index().await?;
    let state = manager.state();
    Ok(tasks
        .iter()
        .filter(|task| fencing::may_renew(&state, node, task))
        .cloned()
        .collect())
}
