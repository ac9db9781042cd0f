//! Renews the [run leases](wharfie_model::fencing) of this node's containers. Their shims enforce them,
//! so that they also expire if this process is paused or dead.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_cluster::{Membership, run_lease};
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::fencing::{Autonomy, LEASE_DURATION, LEASE_EXPIRED};
use wharfie_model::id::TaskId;
use wharfie_model::reason::ReasonCode;
use wharfie_node::host::OpError;
use wharfie_runtime::lease::{LeaseFile, RequestTime};
use wharfie_sys::if_exists;

const RENEW_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A directory with one file for each lease, named after its task.
#[derive(Clone)]
pub struct RunLeases(PathBuf);

impl RunLeases {
    pub fn new(exec_root: &Path) -> Self {
        Self(exec_root.join("leases"))
    }

    /// Runs for the lifetime of the node.
    pub async fn keep(
        self,
        membership: Arc<Membership>,
        manager: ManagerHandle,
        mut assignment_rx: watch::Receiver<Arc<Assignment>>,
    ) {
        loop {
            let next = Instant::now() + RENEW_INTERVAL;
            let assignment = assignment_rx.borrow_and_update().clone();
            let leased = assignment
                .tasks
                .iter()
                .filter(|it| it.autonomy == Autonomy::Leased);
            let tasks = Vec::from_iter(leased.map(|it| it.id.clone()));
            self.delete_expired();
            if !tasks.is_empty()
                && let Err(error) = self.renew(&membership, &manager, &assignment, &tasks).await
            {
                warn!(%error, "cannot store the lease of a container");
            }
            tokio::select! {
                changed = assignment_rx.changed() => if changed.is_err() { return },
                () = sleep_until(next), if !tasks.is_empty() => {}
            }
        }
    }

    /// Waits for the first lease of a run. Returns `None` if it needs none.
    pub(super) async fn acquire(&self, task: &AssignedTask) -> Result<Option<LeaseFile>, OpError> {
        if task.autonomy != Autonomy::Leased {
            return Ok(None);
        }
        let file = self.file(&task.id);
        let granted = async {
            while file.remaining().is_none() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let expired = |_| OpError {
            reason_code: Some(ReasonCode::LeaseExpired),
            ..OpError::new(LEASE_EXPIRED)
        };
        timeout(LEASE_DURATION, granted).await.map_err(expired)?;
        Ok(Some(file))
    }

    async fn renew(
        &self,
        membership: &Membership,
        manager: &ManagerHandle,
        assignment: &Assignment,
        tasks: &[TaskId],
    ) -> std::io::Result<()> {
        let requested = RequestTime::now()?;
        let granted = run_lease::request(membership, manager, assignment, tasks).await;
        let mut granted = granted.iter().flatten().filter(|task| tasks.contains(task));
        granted.try_for_each(|task| self.file(task).renew(requested))
    }

    fn delete_expired(&self) {
        for entry in if_exists::entries_or_warn(&self.0) {
            if LeaseFile(entry.path()).remaining().is_none() {
                // The next round retries.
                let _ = std::fs::remove_file(entry.path());
            }
        }
    }

    fn file(&self, task: &TaskId) -> LeaseFile {
        LeaseFile(self.0.join(task.as_str()))
    }
}
