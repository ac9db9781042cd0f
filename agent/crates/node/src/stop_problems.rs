//! The problems with stops that the leader has to learn about. They outlive the container, which may be removed before
//! the next report.

use wharfie_model::assignment::Assignment;
use wharfie_model::id::TaskId;
use wharfie_model::unclean_stop::StopProblem;

use crate::host_shutdown::HostShutdown;

pub(super) struct StopProblems {
    host_shutdown: HostShutdown,
    unreported: Vec<(TaskId, StopProblem)>,
    /// Kept while their tasks are assigned, because a report is lost with its session.
    reported: Vec<(TaskId, StopProblem)>,
}

impl StopProblems {
    pub(super) fn new(host_shutdown: HostShutdown) -> Self {
        Self {
            host_shutdown,
            unreported: Vec::new(),
            reported: Vec::new(),
        }
    }

    /// `name` is that of the task's container.
    pub(super) fn add(&mut self, task: TaskId, name: &str, problem: StopProblem) {
        if self.host_shutdown.requested.is_cancelled() {
            (self.host_shutdown.problem_tx).send_modify(|all| all.push(problem.describe(name)));
        }
        self.unreported.push((task, problem));
    }

    pub(super) fn take_unreported(
        &mut self,
        assignment: &Assignment,
    ) -> Vec<(TaskId, StopProblem)> {
        (self.reported).retain(|(id, _)| assignment.tasks.iter().any(|task| task.id == *id));
        self.reported.extend_from_slice(&self.unreported);
        std::mem::take(&mut self.unreported)
    }

    pub(super) fn report_all_again(&mut self) {
        self.unreported.append(&mut self.reported);
    }
}
