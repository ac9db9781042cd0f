//! Decides what another node may do with the repository.
//!
//! A manager may do anything. A worker may read it and append to it, so a compromised one cannot destroy what is there.
//! A removed node still has the token, and may do nothing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::future::select_ok;
use http::{Method, StatusCode};
use thiserror::Error;
use wharfie_cluster::Membership;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_cluster::peer::{Caller, CallerRole, Handler, RequiredRole, Router, answer, read_json};
use wharfie_model::id::NodeId;
use wharfie_model::node::Role;

use super::lock_owners;

const MEMBER_PATH: &str = "/peer/member";
/// Not `keys`: restic gives up after it has tried 20 of them.
const APPENDED_KINDS: [&str; 4] = ["data", "index", "locks", "snapshots"];

pub(super) enum Rights {
    All,
    Append(NodeId),
}

#[derive(Debug, Error)]
pub(super) enum Refusal {
    #[error("this node was removed from the cluster")]
    Removed,
    #[error("no manager confirms that this node is in the cluster")]
    NoManager,
}

impl Refusal {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Removed => StatusCode::FORBIDDEN,
            Self::NoManager => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Adds the route on which a manager tells whether a node is in the cluster.
pub fn manager_routes(router: Router, manager: &ManagerHandle) -> Router {
    let manager = manager.clone();
    let handler: Handler = Arc::new(move |_, request| {
        let manager = manager.clone();
        Box::pin(async move {
            match read_json::<NodeId>(request.into_body()).await {
                Ok(node) => answer(&!manager.state().removed_nodes.contains(&node)),
                Err(error) => error.refusal(),
            }
        })
    });
    router.route(MEMBER_PATH, RequiredRole::Member, handler)
}

impl Rights {
    pub(super) async fn of(caller: Caller, membership: &Membership) -> Result<Self, Refusal> {
        if caller.role == CallerRole::Manager {
            return Ok(Self::All);
        }
        // A manager does not admit removed nodes, but a worker does not know them.
        if membership.role() == Some(Role::Worker) && !is_member(&caller.node, membership).await? {
            return Err(Refusal::Removed);
        }
        Ok(Self::Append(caller.node))
    }

    /// `path` is relative to the repository. The server never overwrites a file, whatever the rights.
    pub(super) fn allow(&self, data_root: &Path, method: &Method, path: &str) -> io::Result<bool> {
        let Self::Append(node) = self else {
            return Ok(true);
        };
        Ok(match (method, path.split_once('/')) {
            (&Method::GET | &Method::HEAD, _) => true,
            (&Method::POST, Some((kind, _))) => APPENDED_KINDS.contains(&kind),
            (&Method::DELETE, Some(("locks", lock))) if !lock.contains(['/', '.']) => {
                lock_owners::may_remove(data_root, lock, node)?
            }
            _ => false,
        })
    }
}

/// Returns the first answer of any manager.
async fn is_member(node: &NodeId, membership: &Membership) -> Result<bool, Refusal> {
    let managers = membership.managers();
    if managers.is_empty() {
        return Err(Refusal::NoManager);
    }
    let calls = managers
        .iter()
        .map(|it| Box::pin(membership.peers().call::<bool>(it, MEMBER_PATH, node)));
    let first = select_ok(Vec::from_iter(calls))
        .await
        .map(|(answer, _)| answer);
    first.map_err(|_| Refusal::NoManager)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::SystemTime;

    use super::*;
    use crate::node_repository::DIRECTORY;

    #[test]
    fn a_worker_appends_and_removes_only_its_own_or_expired_locks() {
        let root = tempfile::tempdir().unwrap();
        let (root, worker) = (root.path(), NodeId::new("worker"));
        let locks = root.join(DIRECTORY).join("locks");
        fs::create_dir_all(&locks).unwrap();
        for (lock, owner) in [("own", &worker), ("other", &NodeId::new("other"))] {
            File::create(locks.join(lock)).unwrap();
            lock_owners::record(root, lock, owner).unwrap();
        }
        File::create(locks.join("manager")).unwrap();
        let expired = File::create(locks.join("expired")).unwrap();
        expired.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let allows = |request: &str| {
            let (method, path) = request.split_once(' ').unwrap();
            (Rights::Append(worker.clone()).allow(root, &method.parse().unwrap(), path)).unwrap()
        };
        let allowed = "GET config,GET keys/,POST data/a,POST index/a,POST snapshots/a,POST locks/a,DELETE locks/own,DELETE locks/expired";
        allowed
            .split(',')
            .for_each(|it| assert!(allows(it), "{it}"));
        let refused = "POST ,POST config,POST keys/a,DELETE config,DELETE data/a,DELETE index/a,DELETE keys/a,DELETE snapshots/a,DELETE locks/other,DELETE locks/manager,DELETE locks/../config";
        refused
            .split(',')
            .for_each(|it| assert!(!allows(it), "{it}"));
    }
}
