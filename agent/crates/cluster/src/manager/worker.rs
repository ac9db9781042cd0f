//! Stands in for the manager on a worker: exposes this node's data to the API and rejects commands.
//!
//! ```text
//! assignment, statuses ─► [`WorkerState`] ─► state ─► API
//! command ─► rejected, with the addresses of the managers
//! ```
//!
//! A worker knows nothing about the cluster beyond its own tasks, and its API shows only those.

mod view;

use std::sync::Arc;

use scheduler::assignment::PublishedAssignments;
use scheduler::control_plane::CommandError;
use scheduler::state::State;
use tokio::sync::{mpsc, watch};
use wharfie_model::assignment::Assignment;
use wharfie_model::node::Node;
use wharfie_sys::tasks;

pub use self::view::Statuses;
use self::view::WorkerState;
use super::{ManagerHandle, ManagerRequest, REQUEST_QUEUE_LEN};

/// Starts the stand-in. `node` is this node's own row, as far as it knows it itself.
///
/// Must be called within a tokio runtime.
pub fn start(
    node: Node,
    mut assignment_rx: watch::Receiver<Arc<Assignment>>,
    mut status_rx: watch::Receiver<Statuses>,
) -> ManagerHandle {
    let (request_tx, mut request_rx) = mpsc::channel(REQUEST_QUEUE_LEN);
    let (state_tx, state_rx) = watch::channel(Arc::new(State::default()));
    let (_, assignments_rx) = watch::channel(PublishedAssignments::default());
    let (_, raft_status_rx) = watch::channel(Arc::default());
    let first = assignment_rx.borrow_and_update().clone();
    tasks::spawn(async move {
        let mut worker = WorkerState::new(node);
        let statuses = status_rx.borrow_and_update().clone();
        state_tx.send_replace(Arc::new(worker.build(&first, &statuses)));
        loop {
            tokio::select! {
                request = request_rx.recv() => match request {
                    Some(request) => refuse(request, &assignment_rx.borrow()),
                    None => return,
                },
                Ok(()) = assignment_rx.changed() => {}
                Ok(()) = status_rx.changed() => {}
            }
            let assignment = assignment_rx.borrow_and_update().clone();
            let statuses = status_rx.borrow_and_update().clone();
            if worker.is_outdated(&assignment, &statuses) {
                state_tx.send_replace(Arc::new(worker.build(&assignment, &statuses)));
            }
        }
    });
    ManagerHandle {
        request_tx,
        state_rx,
        assignments_rx,
        assignment_changes: Arc::default(),
        balancers_applied_rx: watch::channel((0, 0)).1,
        raft_status_rx,
        forwarder: None,
    }
}

fn refuse(request: ManagerRequest, assignment: &Assignment) {
    match request {
        ManagerRequest::Command { reply_tx, .. } => {
            let managers = assignment
                .managers
                .iter()
                .map(|(_, address)| address.ip().to_string())
                .collect();
            // The caller may have been cancelled.
            let _ = reply_tx.send(Err(CommandError::NotAManager { managers }));
        }
        // A worker shows only its own tasks, and is the authority on them.
        ManagerRequest::ReadIndex { reply_tx } => drop(reply_tx.send(Ok(()))),
        // Reports go to the leader, in the node's session. A worker has no part in the log.
        ManagerRequest::Input(_) | ManagerRequest::RaftProgress { .. } => {}
    }
}
