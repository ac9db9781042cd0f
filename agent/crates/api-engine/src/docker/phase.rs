//! Docker's container states: `running`, `exited`, `Up 3 minutes (healthy)`.

use std::time::Duration;

use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_api_types::x::container::FreezerState;
use wharfie_model::id::ContainerId;
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState};
use wharfie_model::time::Timestamp;
use wharfie_syntax::human;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Created,
    Running,
    Paused,
    Restarting,
    /// Stopped for a drain or a copy. Docker has no such state, so its clients see `exited`.
    Held,
    Removing,
    Exited,
}

impl Phase {
    /// The state reported while the container's node is unresponsive. Typed clients accept only
    /// Docker's state names.
    pub(crate) const STALE: &str = "dead";

    /// All of Docker's state names.
    pub(crate) const NAMES: [&str; 7] = [
        "created",
        "running",
        "paused",
        "restarting",
        "removing",
        "exited",
        "dead",
    ];

    /// Returns the phase of a container.
    pub fn of(state: &State, container: &ContainerId, freezer: FreezerState) -> Self {
        let runs = || state.container_tasks(container).map(AsRef::as_ref);
        let phase = Self::of_runs(runs(), freezer);
        let is_held = |task: &Task| slot::maintenance_hold(state, task).is_some();
        if phase != Self::Restarting || !runs().next_back().is_some_and(is_held) {
            return phase;
        }
        // The next run exists as soon as the current one is told to stop.
        match runs().find(|run| run.status.state == TaskState::Running) {
            Some(stopping) => Self::of_runs([stopping].into_iter(), freezer),
            None => Self::Held,
        }
    }

    /// Derives the phase from the runs of a container, oldest first.
    fn of_runs<'a>(runs: impl DoubleEndedIterator<Item = &'a Task>, freezer: FreezerState) -> Self {
        let mut runs = runs.rev();
        let Some(task) = runs.next() else {
            return Self::Removing;
        };
        let ran_before = runs.any(|run| run.status.started_at.is_some());
        let has_run = ran_before || slot::has_run(task) || task.status.exit_code.is_some();
        match task.status.state {
            TaskState::Running if freezer == FreezerState::Frozen => Self::Paused,
            TaskState::Running => Self::Running,
            _ if task.desired == DesiredState::Remove => Self::Removing,
            // `Exited (0)` would claim that the program has succeeded.
            TaskState::Shutdown | TaskState::Orphaned if !has_run => Self::Created,
            TaskState::Complete | TaskState::Shutdown | TaskState::Failed | TaskState::Orphaned => {
                Self::Exited
            }
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting
                if ran_before =>
            {
                match task.desired {
                    DesiredState::Running => Self::Restarting,
                    _ => Self::Exited,
                }
            }
            TaskState::Rejected if ran_before => Self::Exited,
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting
            | TaskState::Rejected => Self::Created,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Held | Self::Exited => "exited",
        }
    }

    /// Returns the state used in lists, filters and counts, which is never more optimistic than
    /// what is known.
    pub(crate) fn listed(self, state: &State, task: &Task) -> &'static str {
        if self.is_active() && state.is_status_stale(task) {
            Self::STALE
        } else {
            self.as_str()
        }
    }

    pub(crate) fn has_processes(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }

    /// Returns whether the phase implies activity that only the container's node can confirm.
    pub fn is_active(self) -> bool {
        self.has_processes() || self == Self::Restarting
    }

    /// Returns the `STATUS` column of `docker ps`.
    pub(crate) fn status_text(
        self,
        task: &Task,
        last_ended_run: Option<&Task>,
        now: Timestamp,
    ) -> String {
        let elapsed =
            |at: Option<Timestamp>| human::duration(at.map_or(Duration::ZERO, |at| now.since(at)));
        let uptime = || elapsed(task.status.started_at);
        let exit_code = last_ended_run.map_or(0, shown_exit_code);
        let since_exit = || elapsed(last_ended_run.and_then(|run| run.status.finished_at));
        match self {
            Self::Created => "Created".to_owned(),
            Self::Removing => "Removal In Progress".to_owned(),
            Self::Paused => format!("Up {} (Paused)", uptime()),
            Self::Running => match task.status.health.as_ref().map(|health| health.status) {
                None => format!("Up {}", uptime()),
                Some(HealthStatus::Starting) => format!("Up {} (health: starting)", uptime()),
                Some(health) => format!("Up {} ({})", uptime(), health_name(health)),
            },
            Self::Restarting => format!("Restarting ({exit_code}) {} ago", since_exit()),
            Self::Held => format!("Exited ({exit_code}) {} ago (held)", since_exit()),
            Self::Exited => format!("Exited ({exit_code}) {} ago", since_exit()),
        }
    }
}

/// Returns the exit code for the fields of the Engine API that cannot say "unknown".
///
/// It is 0 until the run has ended. If nobody saw the end, because the node was lost, it is 255,
/// which dockerd reports for a container that it finds dead.
pub fn shown_exit_code(run: &Task) -> i32 {
    let status = &run.status;
    match status.exit_code {
        Some(code) => code,
        None if status.started_at.is_some() && status.state.is_terminal() => 255,
        None => 0,
    }
}

/// Returns the container's health status, if it has a health check. The result is never more
/// optimistic than what is known.
pub(crate) fn known_health(state: &State, task: &Task) -> Option<&'static str> {
    let health = task.status.health.as_ref()?;
    Some(health_name(if state.is_status_stale(task) {
        HealthStatus::Unhealthy
    } else {
        health.status
    }))
}

pub(crate) fn health_name(status: HealthStatus) -> &'static str {
    match status {
        HealthStatus::Starting => "starting",
        HealthStatus::Healthy => "healthy",
        HealthStatus::Unhealthy => "unhealthy",
    }
}

#[cfg(test)]
mod tests {
    use scheduler::state::testing::draw;

    use super::*;

    #[test]
    fn a_container_that_never_ran_has_not_exited() {
        let state = draw("c shutdown");
        let ran = Task::clone(state.tasks.values().next().unwrap());
        let phase = |runs: &[&Task]| Phase::of_runs(runs.iter().copied(), FreezerState::Thawed);
        assert_eq!(phase(&[&ran]), Phase::Exited);
        for end in [TaskState::Shutdown, TaskState::Orphaned] {
            let mut unstarted = ran.clone();
            unstarted.status.state = end;
            unstarted.status.started_at = None;
            assert_eq!(phase(&[&unstarted]), Phase::Created);
            assert_eq!(phase(&[&ran, &unstarted]), Phase::Exited);
        }
    }

    #[test]
    fn a_container_that_was_lost_with_its_node_has_not_succeeded() {
        let state = draw("c shutdown");
        let mut run = Task::clone(state.tasks.values().next().unwrap());
        run.status.exit_code = None;
        run.status.state = TaskState::Running;
        assert_eq!(shown_exit_code(&run), 0);
        run.status.state = TaskState::Orphaned;
        let text = Phase::Exited.status_text(&run, Some(&run), state.at);
        assert!(text.starts_with("Exited (255)"), "{text}");
        run.status.exit_code = Some(0);
        assert_eq!(shown_exit_code(&run), 0);
    }
}
