//! Lets the node restart exited containers on its own while no manager responds.
//!
//! ```text
//! connected ─► the node reports an exit, and the leader decides on the next task
//! link lost ─► the node applies the same restart policy and back-off; the task stays the same
//! connected ─► the node reports how many times it has restarted each task, so that the leader does not create a second task
//! ```
//!
//! A restart counts from the moment the container is prepared again. A manager that returns during
//! the backoff is told of an ordinary exit, and makes the decision itself.

use std::collections::BTreeSet;

use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::id::TaskId;
use wharfie_model::restart;
use wharfie_model::task::{DesiredState, TaskState, TaskStatus};
use wharfie_model::task_report::{OfflineRestart, RestartCount};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::Clock;

use crate::assignment_store::OfflineRestarts;
use crate::backoff_ends::BackoffEnds;

/// Decides on restarts, and tracks the restarts that no manager has counted yet.
#[derive(Debug, Default)]
pub(super) struct OfflineRestarter {
    restarts: OfflineRestarts,
    /// Tasks whose restarts were reported in this session.
    reported: BTreeSet<TaskId>,
    backoff_ends: BackoffEnds,
}

/// The restart policy's decision when a task exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartDecision {
    /// The task is still running, or stays exited.
    Leave,
    WaitUntil(Timestamp),
    /// Restart the task. Holds the counts as of this restart.
    Restart(RestartCount),
}

impl OfflineRestarter {
    pub(super) fn new(restarts: OfflineRestarts) -> Self {
        Self {
            restarts,
            reported: BTreeSet::new(),
            backoff_ends: BackoffEnds::default(),
        }
    }

    pub(super) fn restarts(&self) -> &OfflineRestarts {
        &self.restarts
    }

    pub(super) fn decide(
        &mut self,
        task: &AssignedTask,
        status: &TaskStatus,
        clock: Clock,
    ) -> RestartDecision {
        let has_ended = matches!(
            status.state,
            TaskState::Complete | TaskState::Failed | TaskState::Rejected
        );
        if task.desired != DesiredState::Running || !has_ended || !task.autonomy.is_full() {
            return RestartDecision::Leave;
        }
        let before = self.tally(task);
        let Some(next) = restart::decide(&task.restart, status, before) else {
            return RestartDecision::Leave;
        };
        let start_after = self.backoff_ends.record(&task.id, next.start_after, clock);
        if restart::is_backing_off(&task.restart, start_after, clock.now()) {
            return RestartDecision::WaitUntil(start_after);
        }
        RestartDecision::Restart(RestartCount {
            restarts: before.restarts + 1,
            failures: next.failures,
        })
    }

    pub(super) fn record(&mut self, task: &TaskId, tally: RestartCount) {
        self.reported.remove(task);
        self.restarts.insert(task.clone(), tally);
    }

    /// Returns the restarts that have not yet been reported in this session.
    pub(super) fn take_unreported(&mut self) -> Vec<OfflineRestart> {
        let unreported: Vec<OfflineRestart> = self
            .restarts
            .iter()
            .filter(|(task, _)| !self.reported.contains(*task))
            .map(|(task, tally)| OfflineRestart {
                task: task.clone(),
                tally: *tally,
            })
            .collect();
        self.reported
            .extend(unreported.iter().map(|restart| restart.task.clone()));
        unreported
    }

    /// Marks all restarts as unreported, because a new session's manager has no report yet.
    pub(super) fn report_all_again(&mut self) {
        self.reported.clear();
    }

    /// Drops restarts that the leader has counted, and tasks that are no longer assigned. Returns
    /// whether anything was dropped.
    pub(super) fn drop_counted(&mut self, assignment: &Assignment) -> bool {
        self.backoff_ends.retain_assigned(assignment);
        let before = self.restarts.len();
        self.restarts.retain(|id, tally| {
            let task = assignment.tasks.iter().find(|task| task.id == *id);
            task.is_some_and(|task| task.restarts < tally.restarts)
        });
        self.restarts.len() != before
    }

    fn tally(&self, task: &AssignedTask) -> RestartCount {
        let counted = RestartCount {
            restarts: task.restarts,
            failures: task.failures,
        };
        let own = self.restarts.get(&task.id).copied();
        own.filter(|own| own.restarts > counted.restarts)
            .unwrap_or(counted)
    }
}
