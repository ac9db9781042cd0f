//! Tells a load balancer in front of the cluster whether to send clients to this node.
//!
//! ```text
//! starting ── first assignment applied ──► ready ◄──► drained
//!                                            └──────► shutting down, or removed from the cluster
//! ```
//!
//! The answer depends only on what this node knows. In particular, it does not depend on reaching a
//! manager: a node without one keeps serving, and an election or a lost quorum would take all nodes
//! out of the load balancer at once.

mod server;

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::id::ContainerId;
use wharfie_node::{HostShutdown, ManagerLink};

use crate::LinuxHost;

/// The sources of the [`Facts`].
pub struct ReadinessInputs {
    /// Assignments from managers.
    assignment_rx: watch::Receiver<Arc<Assignment>>,
    /// The applied assignment, which may be the one that an earlier process stored.
    applied_rx: watch::Receiver<Arc<Assignment>>,
    manager_link_rx: watch::Receiver<ManagerLink>,
    host_shutdown: HostShutdown,
    /// Whether an earlier process has set up the networks since the host booted.
    was_serving: bool,
}

/// Everything that decides whether the node is ready.
#[derive(Clone, Copy, Debug, Default)]
struct Facts {
    has_started: bool,
    is_drained: bool,
    is_shutting_down: bool,
    is_expelled: bool,
}

impl Facts {
    /// Returns why the node is not ready, for its log. This is the only list of reasons.
    fn obstacle(self) -> Option<&'static str> {
        let reasons = [
            (self.is_shutting_down, "the host is shutting down"),
            (self.is_expelled, "the cluster does not accept it"),
            (self.is_drained, "it is drained"),
            (!self.has_started, "it is starting"),
        ];
        let found = reasons.into_iter().find(|(applies, _)| *applies);
        found.map(|(_, reason)| reason)
    }
}

impl ReadinessInputs {
    /// Must be called before the node loop starts.
    pub fn new(
        host: &LinuxHost,
        assignment_rx: watch::Receiver<Arc<Assignment>>,
        manager_link_rx: watch::Receiver<ManagerLink>,
        host_shutdown: HostShutdown,
    ) -> Self {
        Self {
            assignment_rx,
            applied_rx: host.applied_tx.subscribe(),
            manager_link_rx,
            host_shutdown,
            was_serving: !host.drivers.networks.names_except(|_| false).is_empty(),
        }
    }

    /// Reads the current facts. A node that `had_started` never starts again.
    fn facts(&self, had_started: bool) -> Facts {
        let assigned = self.assignment_rx.borrow().clone();
        let applied = self.applied_rx.borrow().clone();
        let link = *self.manager_link_rx.borrow();
        // Generation 0 is what a channel holds before anything was assigned.
        let is_assigned = assigned.generation > 0;
        let is_current = is_assigned && applied.number() >= assigned.number();
        // After a boot, the stored assignment may name containers that are gone. It counts only if
        // no manager has a better one.
        let trusts_stored = self.was_serving || link == ManagerLink::Lost;
        let latest = if is_assigned { &assigned } else { &applied };
        Facts {
            has_started: had_started || is_current || applied.generation > 0 && trusts_stored,
            is_drained: latest.is_drained,
            is_shutting_down: self.host_shutdown.requested.is_cancelled(),
            is_expelled: matches!(link, ManagerLink::Removed | ManagerLink::RefusedAsClone),
        }
    }
}

/// Serves the readiness URL. Never returns.
pub async fn run(address: SocketAddr, inputs: ReadinessInputs) {
    let last = Mutex::new(Facts::default());
    let is_ready = move || {
        let mut last = last.lock();
        let facts = inputs.facts(last.has_started);
        match facts.obstacle() {
            obstacle if obstacle == last.obstacle() => {}
            Some(reason) => info!(reason, "telling load balancers that the node is not ready"),
            None => info!("telling load balancers that the node is ready"),
        }
        *last = facts;
        facts.obstacle().is_none()
    };
    server::run(address, Arc::new(is_ready)).await;
}

impl LinuxHost {
    /// Keeps a container of a drained node serving until load balancers have noticed, if it binds
    /// ports itself. The node's other ports go on leading to the containers on other nodes.
    pub(super) async fn wait_for_load_balancers(&self, container: &ContainerId) {
        let assignment = self.announced_tx.borrow().clone();
        let binds_ports = |task: &Arc<AssignedTask>| {
            task.container == *container
                && (task.spec.ports.iter()).any(|port| !(task.uses_ingress && port.is_ingress()))
        };
        if assignment.is_drained && assignment.tasks.iter().any(binds_ports) {
            tokio::time::sleep(self.drivers.readiness_delay).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The generations belong to the assignment from a manager and to the applied assignment.
    fn inputs(generations: [u64; 2], link: ManagerLink, was_serving: bool) -> ReadinessInputs {
        let [assignment_rx, applied_rx] = generations.map(|generation| {
            let assignment = Assignment {
                generation,
                ..Assignment::default()
            };
            watch::channel(Arc::new(assignment)).1
        });
        ReadinessInputs {
            assignment_rx,
            applied_rx,
            manager_link_rx: watch::channel(link).1,
            host_shutdown: HostShutdown::default(),
            was_serving,
        }
    }

    fn is_ready(inputs: &ReadinessInputs, had_started: bool) -> bool {
        inputs.facts(had_started).obstacle().is_none()
    }

    const CONNECTED: ManagerLink = ManagerLink::Connected { session: 1 };

    #[test]
    fn after_a_boot_the_stored_assignment_counts_only_without_managers() {
        let check = |generations, link| is_ready(&inputs(generations, link, false), false);
        assert!(!check([0, 0], ManagerLink::Lost));
        assert!(!check([0, 5], ManagerLink::Reconnecting));
        assert!(!check([7, 5], CONNECTED));
        assert!(check([7, 7], CONNECTED));
        assert!(check([0, 5], ManagerLink::Lost));
    }

    #[test]
    fn a_restarted_agent_needs_no_manager() {
        let check =
            |generations| is_ready(&inputs(generations, ManagerLink::Reconnecting, true), false);
        assert!(!check([0, 0]));
        assert!(check([0, 5]));
    }

    #[test]
    fn a_started_node_stays_ready_without_managers_but_not_after_its_removal() {
        let check = |link| is_ready(&inputs([7, 5], link, false), true);
        assert!(check(CONNECTED));
        assert!(check(ManagerLink::Reconnecting));
        assert!(check(ManagerLink::Lost));
        assert!(!check(ManagerLink::Removed));
        assert!(!check(ManagerLink::RefusedAsClone));
    }
}
