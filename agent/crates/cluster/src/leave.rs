//! Lets a node leave its cluster, and a manager continue without the others.
//!
//! ```text
//! manager ──LeaveCluster──► demoted ──retried until it is no longer a voter────► removed
//! worker  ──LeaveCluster───────────────────────────────────────────────────────► removed
//! ```

use std::time::Duration;

use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::{Command, Force};
use tokio::time::{Instant, sleep};
use tracing::warn;
use wharfie_model::node::Role;

use super::transition::Transition;
use super::{ClusterError, Membership};
use crate::join::{LeaveProgress, LeaveRequest, call_managers};
use crate::manager::ManagerHandle;
use crate::peer::PeerError;

/// Timeout for demotion. The other managers remove a voter within seconds, even if a new leader
/// must be elected first.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(30);
const DEMOTION_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Membership {
    /// Removes this node from its cluster, along with all containers that it runs there. Volumes
    /// keep their data. The process restarts afterward.
    ///
    /// With [`Force::Yes`], a manager can leave too, and the node leaves even if no manager
    /// responds.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] on failure, in which case the node is still in the cluster.
    pub async fn leave(
        &self,
        manager: Option<&ManagerHandle>,
        force: Force,
    ) -> Result<(), ClusterError> {
        let _change = self.change_lock.lock().await;
        if self.restart.is_cancelled() {
            return Err(ClusterError::Restarting);
        }
        let role = self.role().ok_or(ClusterError::NotMember)?;
        let mut left = match (role, manager) {
            (Role::Manager, Some(manager)) => self.leave_as_manager(manager, force).await,
            _ => self.call_leave(force).await,
        };
        if let Ok(LeaveProgress::Demoted) = left {
            left = self.wait_for_removal(force).await;
        }
        let transition = match left {
            Ok(LeaveProgress::Standalone) => Transition::Standalone,
            Ok(LeaveProgress::Removed | LeaveProgress::Demoted) => Transition::Left,
            Err(error) if force == Force::Yes && !is_refusal(&error) => {
                warn!(%error, "no manager is responding: leaving anyway; the cluster still lists this node");
                Transition::Left
            }
            Err(error) => return Err(error),
        };
        transition.schedule(&self.config.data_root)?;
        self.restart.cancel();
        Ok(())
    }

    async fn leave_as_manager(
        &self,
        manager: &ManagerHandle,
        force: Force,
    ) -> Result<LeaveProgress, ClusterError> {
        let node = self.node.clone();
        let answer = tokio::select! {
            // The group stops replicating to a demoted manager, whose commands then only time out.
            biased;
            () = self.demoted(manager) => return Ok(LeaveProgress::Demoted),
            answer = manager.command(Command::LeaveCluster { node, force }) => answer,
        };
        match answer {
            Ok(answer) => Ok(answer.reply.into()),
            Err(CommandError::NotLeader { .. }) => self.call_leave(force).await,
            // Nobody responds to the raft messages of a manager that was removed while it was
            // partitioned.
            Err(CommandError::CommitTimeout) if self.has_other_managers(manager) => {
                self.call_leave(force).await
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns once the manager's own state says that this node is a worker.
    async fn demoted(&self, manager: &ManagerHandle) {
        let mut states = manager.states();
        let is_demoted = states.wait_for(|state| {
            let row = state.nodes.get(&self.node);
            row.is_some_and(|row| row.role == Role::Worker)
        });
        if is_demoted.await.is_err() {
            // The manager has shut down, which the command reports.
            std::future::pending::<()>().await;
        }
    }

    fn has_other_managers(&self, manager: &ManagerHandle) -> bool {
        !super::known_managers(self, manager).is_empty()
    }

    /// Retries the request until the group has removed this voter. In the meantime a new leader may
    /// be elected, during which no manager can respond.
    async fn wait_for_removal(&self, force: Force) -> Result<LeaveProgress, ClusterError> {
        let deadline = Instant::now() + DEMOTION_TIMEOUT;
        loop {
            sleep(DEMOTION_POLL_INTERVAL).await;
            let left = self.call_leave(force).await;
            let is_late = Instant::now() >= deadline;
            match left {
                Ok(LeaveProgress::Demoted) if is_late => {
                    return Err(ClusterError::DemotionPending);
                }
                Ok(LeaveProgress::Demoted) => {}
                Err(error) if !is_late && !is_refusal(&error) => {}
                left => return left,
            }
        }
    }

    /// Sends the leave request. The managers close a removed node's connections, which may lose the
    /// response. A second request then shows that the node was removed.
    async fn call_leave(&self, force: Force) -> Result<LeaveProgress, ClusterError> {
        let request = LeaveRequest {
            force,
            address: self.address(),
        };
        let mut left = call_managers(self, "/peer/leave", &request).await;
        if matches!(left, Err(ClusterError::NoManagerAnswered { .. })) {
            left = call_managers(self, "/peer/leave", &request).await;
        }
        match left {
            Err(error) if is_removed(&error) => Ok(LeaveProgress::Removed),
            left => left,
        }
    }

    /// Makes this manager the only manager of its cluster after the majority is permanently lost.
    /// The process restarts afterward.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if this node is not a cluster manager or the change cannot be
    /// stored.
    pub fn force_new_cluster(&self) -> Result<(), ClusterError> {
        match self.role() {
            Some(Role::Manager) => {
                Transition::ForceNewCluster.schedule(&self.config.data_root)?;
                self.restart.cancel();
                Ok(())
            }
            Some(Role::Worker) => Err(self.not_a_manager()),
            None => Err(ClusterError::NotMember),
        }
    }

    /// Returns the error that a worker gives for requests that only managers can serve.
    pub fn not_a_manager(&self) -> ClusterError {
        let managers = self.managers().into_iter();
        ClusterError::NotManager {
            managers: managers.map(|manager| manager.address).collect(),
        }
    }
}

/// Returns whether the cluster has already removed this node.
fn is_removed(error: &ClusterError) -> bool {
    matches!(error, ClusterError::Peer(error) if error.is_removal())
}

/// Returns `true` if a manager rejected the request, or `false` if none could respond.
fn is_refusal(error: &ClusterError) -> bool {
    match error {
        ClusterError::NoManagerAnswered { .. } => false,
        ClusterError::Refused(error) => !matches!(
            error,
            CommandError::NoQuorum
                | CommandError::NotLeader { .. }
                | CommandError::Stopped { .. }
                | CommandError::UnknownNode { .. }
        ),
        // 403 is the response to a node that was already removed.
        ClusterError::Peer(PeerError::Refused { status, .. }) => *status != 403,
        ClusterError::Peer(_) => false,
        _ => true,
    }
}
