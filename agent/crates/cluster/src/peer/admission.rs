//! Decides if a node with a valid certificate is admitted, and with which role. Reads the state from watch channels, and
//! is a pure function otherwise.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use scheduler::control_plane::RaftStatus;
use scheduler::raft::{Members, raft_id};
use scheduler::state::{State, Table};
use thiserror::Error;
use tokio::sync::watch;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, Role};
use wharfie_sys::tasks;

use super::CallerRole;
use crate::identity::NodeCertificate;

/// The reason for rejecting a node with a valid certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AdmissionError {
    #[error("this node was removed from the cluster")]
    Removed,
    #[error("this node is registered in the cluster with another key")]
    OtherKey,
}

/// This node's knowledge of the other nodes.
#[derive(Clone, Debug)]
pub enum Admission {
    /// A manager has the cluster's state, and the members of the raft group.
    Manager {
        state_rx: watch::Receiver<Arc<State>>,
        raft_status_rx: watch::Receiver<Arc<RaftStatus>>,
    },
    /// A worker knows the managers from its assignment.
    Worker(watch::Receiver<Arc<Assignment>>),
}

impl Admission {
    /// Returns the role with which the node is admitted.
    pub(super) fn admit(&self, claimed: &NodeCertificate) -> Result<CallerRole, AdmissionError> {
        match self {
            Self::Manager {
                state_rx,
                raft_status_rx,
            } => {
                let members = &raft_status_rx.borrow().members;
                admit_at_manager(&state_rx.borrow(), members, claimed)
            }
            Self::Worker(assignment) => Ok(admit_at_worker(&assignment.borrow().managers, claimed)),
        }
    }

    /// Returns a receiver that is notified when the result of [`Self::admit`] may have changed.
    /// Every connection waits for this, and the state changes far more often, so a single task
    /// watches on behalf of all of them.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        let (change_tx, change_rx) = watch::channel(());
        let mut admission = self.clone();
        let mut known = admission.members();
        tasks::spawn(async move {
            loop {
                tokio::select! {
                    () = admission.changed() => {}
                    () = change_tx.closed() => return,
                }
                let before = std::mem::replace(&mut known, admission.members());
                if !known
                    .as_ref()
                    .zip(before)
                    .is_some_and(|(now, before)| now.is_same(&before))
                {
                    change_tx.send_replace(());
                }
            }
        });
        change_rx
    }

    /// Returns the known members, or `None` on a worker, which has few connections.
    fn members(&self) -> Option<KnownMembers> {
        let Self::Manager {
            state_rx,
            raft_status_rx,
        } = self
        else {
            return None;
        };
        let state = state_rx.borrow().clone();
        Some(KnownMembers {
            nodes: state.nodes.clone(),
            removed: state.removed_nodes.clone(),
            raft: raft_status_rx.borrow().members.clone(),
            is_rotating: is_rotating(&state),
        })
    }

    /// Returns once one of the sources has changed. Never returns if they can no longer change.
    async fn changed(&mut self) {
        let changed = match self {
            Self::Manager {
                state_rx,
                raft_status_rx,
            } => tokio::select! {
                changed = state_rx.changed() => changed.is_ok(),
                changed = raft_status_rx.changed() => changed.is_ok(),
            },
            Self::Worker(assignment) => assignment.changed().await.is_ok(),
        };
        if !changed {
            std::future::pending::<()>().await;
        }
    }
}

/// Everything that [`admit_at_manager`] reads.
struct KnownMembers {
    nodes: Table<NodeId, Node>,
    removed: Arc<BTreeSet<NodeId>>,
    raft: Members,
    is_rotating: bool,
}

impl KnownMembers {
    fn is_same(&self, other: &Self) -> bool {
        self.nodes.is_same(&other.nodes)
            && Arc::ptr_eq(&self.removed, &other.removed)
            && self.raft == other.raft
            && self.is_rotating == other.is_rotating
    }
}

/// Decides admission on a manager. A node that is not in the state *yet* is admitted with the role
/// in its certificate, because this manager may be behind and would never catch up without the
/// other managers. A demoted manager may send raft messages until it is no longer a voter, since
/// its vote may be needed for that very change. So may a manager with an unknown key that it
/// obtained in a rotation that this manager missed.
fn admit_at_manager(
    state: &State,
    members: &Members,
    claimed: &NodeCertificate,
) -> Result<CallerRole, AdmissionError> {
    if state.removed_nodes.contains(&claimed.node) {
        return Err(AdmissionError::Removed);
    }
    let Some(row) = state.nodes.get(&claimed.node) else {
        return Ok(claimed.role.into());
    };
    let has_other_key =
        !row.public_key.is_empty() && row.public_key != claimed.public_key && !is_rotating(state);
    let is_voter = claimed.role == Role::Manager && members.contains(raft_id(&claimed.node));
    match (has_other_key, is_voter) {
        (true, true) => Ok(CallerRole::UnconfirmedVoter),
        (true, false) => Err(AdmissionError::OtherKey),
        (false, true) if row.role == Role::Worker => Ok(CallerRole::DemotedVoter),
        (false, _) => Ok(claimed.role.min(row.role).into()),
    }
}

/// Returns whether the nodes are rotating their keys. Connections that use old keys are closed when
/// the rotation ends.
fn is_rotating(state: &State) -> bool {
    let cluster = state.cluster.as_ref();
    cluster.is_some_and(|cluster| !cluster.certificate_authority.retiring.is_empty())
}

/// Decides admission on a worker. Until it has a list of managers, a worker admits every node with
/// a manager's certificate. It cannot tell a manager that was restored from an old backup from a
/// former manager that has kept its keys.
fn admit_at_worker(managers: &[(NodeId, SocketAddr)], claimed: &NodeCertificate) -> CallerRole {
    let is_known = managers.is_empty() || managers.iter().any(|(id, _)| *id == claimed.node);
    match claimed.role {
        Role::Manager if !is_known => CallerRole::UnlistedManager,
        role => role.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use scheduler::state::{Batch, Change};

    use super::*;

    fn certificate(node: &str, role: Role) -> NodeCertificate {
        NodeCertificate {
            node: NodeId::new(node),
            role,
            cluster: "c".into(),
            public_key: format!("key of {node}"),
            not_before: SystemTime::UNIX_EPOCH,
            not_after: SystemTime::UNIX_EPOCH,
        }
    }

    fn state(rows: &[(&str, &str)], removed: &[&str]) -> State {
        let row = |(id, role): &(&str, &str)| {
            let row = serde_json::json!({
                "id": id, "role": role, "description": {}, "labels": {}, "availability": "active",
                "status": "ready", "public_key": format!("key of {id}"),
            });
            Change::SetNode(Arc::new(serde_json::from_value(row).unwrap()))
        };
        let removed = removed
            .iter()
            .map(|id| Change::RemoveNode(NodeId::new(*id)));
        let mut state = State::default();
        let batch = Batch {
            changes: rows.iter().map(row).chain(removed).collect(),
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        state
    }

    fn members(voters: &[&str]) -> Members {
        Members {
            voters: voters.iter().map(|id| raft_id(&NodeId::new(*id))).collect(),
            ..Members::default()
        }
    }

    #[test]
    fn the_lower_role_of_certificate_and_state_applies() {
        use Role::{Manager, Worker};
        let check = |wanted: &str, claimed: Role, voters: &[&str], expected: CallerRole| {
            let state = state(&[("n1", wanted)], &[]);
            let admitted = admit_at_manager(&state, &members(voters), &certificate("n1", claimed));
            assert_eq!(admitted, Ok(expected), "{wanted} with {claimed}");
        };
        check("manager", Manager, &["n1"], CallerRole::Manager);
        check("manager", Worker, &["n1"], CallerRole::Worker);
        check("worker", Manager, &["n2"], CallerRole::Worker);
        check("worker", Worker, &["n2"], CallerRole::Worker);
        // Demoted, but still a voter.
        check("worker", Manager, &["n1", "n2"], CallerRole::DemotedVoter);
        check("worker", Worker, &["n1", "n2"], CallerRole::Worker);
    }

    #[test]
    fn refuses_removed_nodes_and_other_keys_but_not_unknown_nodes() {
        let state = state(&[("n1", "manager")], &["n2"]);
        let admit = |certificate: &NodeCertificate| {
            admit_at_manager(&state, &members(&["n2"]), certificate)
        };
        assert_eq!(
            admit(&certificate("n2", Role::Worker)),
            Err(AdmissionError::Removed)
        );
        let thief = NodeCertificate {
            public_key: "another".into(),
            ..certificate("n1", Role::Manager)
        };
        assert_eq!(admit(&thief), Err(AdmissionError::OtherKey));
        // This manager may have missed a rotation, and needs the raft messages to learn of it.
        let admitted = admit_at_manager(&state, &members(&["n1"]), &thief);
        assert_eq!(admitted, Ok(CallerRole::UnconfirmedVoter));
        assert_eq!(
            admit(&certificate("n3", Role::Manager)),
            Ok(CallerRole::Manager)
        );
    }

    #[test]
    fn a_worker_admits_the_managers_of_its_assignment() {
        let managers = [(NodeId::new("n1"), SocketAddr::from(([10, 0, 0, 1], 2377)))];
        let check = |managers: &[(NodeId, SocketAddr)], node, expected| {
            assert_eq!(
                admit_at_worker(managers, &certificate(node, Role::Manager)),
                expected
            );
        };
        check(&managers, "n1", CallerRole::Manager);
        check(&managers, "n2", CallerRole::UnlistedManager);
        check(&[], "n2", CallerRole::Manager);
    }
}
