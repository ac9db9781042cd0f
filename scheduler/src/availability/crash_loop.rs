//! Recognizes a container that keeps exiting, also in the moments when it runs.
//!
//! ```text
//! run ✗ run ✗ run ✗ run ──────────── twice the longest of those runs ────────────►
//!                 └─ the loop begins                                             └─ and is over
//! ```

use std::time::Duration;

use wharfie_model::quantity::plural;
use wharfie_model::restart::MIN_SUCCESSFUL_RUN;
use wharfie_model::task::{Task, TaskState};
use wharfie_model::time::Timestamp;

use crate::reconcile::restart;
use crate::state::State;

const MIN_EXITS: usize = 3;
/// Runs that the restart policy counts as successful are a loop too, if they fail within this time.
const WINDOW: Duration = Duration::from_mins(15);

/// Describes the crash loop that a container's latest run is part of.
pub(super) fn of(state: &State, task: &Task, now: Timestamp) -> Option<String> {
    // These have other explanations.
    if restart::is_final(state, task) || restart::start_error(state, task).is_some() {
        return None;
    }
    let runs = earlier_runs(state, task);
    let last = runs.first().map_or(&task.status, |run| &run.status);
    let failed = runs
        .iter()
        .filter(|it| it.status.state == TaskState::Failed);
    let durations = Vec::from_iter(failed.filter_map(|run| {
        let (start, end) = run.status.started_at.zip(run.status.finished_at)?;
        (task.created_at.since(start) <= WINDOW).then(|| end.since(start))
    }));
    let longest = durations.iter().max().copied().unwrap_or_default();
    let has_recovered = (task.status.started_at)
        .is_some_and(|start| now.since(start) >= MIN_SUCCESSFUL_RUN.max(2 * longest));
    let exits = durations.len().max(task.failures as usize);
    (exits >= MIN_EXITS && !has_recovered).then(|| {
        let restarts = plural(task.restarts, "time");
        format!("{} was restarted {restarts}: {}", task.name, last.reason)
    })
}

/// Returns the known runs of the slot since a user last started it, newest first.
fn earlier_runs<'a>(state: &'a State, task: &'a Task) -> Vec<&'a Task> {
    let former = state.former_tasks(&task.service).map(|(run, _)| run);
    let mut runs: Vec<&Task> = (former.chain(state.container_tasks(&task.container)))
        .map(AsRef::as_ref)
        .filter(|run: &&Task| run.slot == task.slot && run.id < task.id)
        .collect();
    runs.sort_by(|one, other| other.id.cmp(&one.id));
    runs.truncate(task.restarts as usize);
    runs
}
