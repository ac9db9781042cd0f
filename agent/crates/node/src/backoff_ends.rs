//! Times restart back-offs with the node's clock.
//!
//! A back-off ends at a date, because shims and managers have only the wall clock in common. The
//! node converts that date once, when it first sees it, so that setting the system clock neither
//! delays nor hastens the restart.

use std::collections::BTreeMap;

use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::id::TaskId;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::Clock;

/// The end of each task's latest back-off.
#[derive(Clone, Debug, Default)]
pub(super) struct BackoffEnds(BTreeMap<TaskId, BackoffEnd>);

#[derive(Clone, Copy, Debug)]
struct BackoffEnd {
    date: Timestamp,
    /// The same moment on the node's clock.
    time: Timestamp,
}

impl BackoffEnds {
    /// Returns the back-offs of an assignment. Those that are also in `before` keep their ends.
    pub(super) fn of(assignment: &Assignment, before: Option<&Self>, clock: Clock) -> Self {
        let tasks = (assignment.tasks.iter()).filter(|task| task.start_after != Timestamp::EPOCH);
        let ends = tasks.map(|task| {
            let known = before.and_then(|before| before.0.get(&task.id));
            let end = BackoffEnd::new(task.start_after, known, clock);
            (task.id.clone(), end)
        });
        Self(ends.collect())
    }

    /// Returns when an assigned task may start, on the node's clock.
    pub(super) fn start_after(&self, task: &AssignedTask) -> Timestamp {
        (self.0.get(&task.id)).map_or(task.start_after, |end| end.time)
    }

    /// Records the date at which a task's back-off ends, and returns it on the node's clock.
    pub(super) fn record(&mut self, task: &TaskId, date: Timestamp, clock: Clock) -> Timestamp {
        let end = BackoffEnd::new(date, self.0.get(task), clock);
        self.0.insert(task.clone(), end);
        end.time
    }

    /// Drops the tasks that are no longer assigned.
    pub(super) fn retain_assigned(&mut self, assignment: &Assignment) {
        (self.0).retain(|id, _| assignment.tasks.iter().any(|task| task.id == *id));
    }
}

impl BackoffEnd {
    fn new(date: Timestamp, known: Option<&Self>, clock: Clock) -> Self {
        match known {
            Some(known) if known.date == date => *known,
            Some(_) | None => Self {
                date,
                time: clock.time_of(date),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_step_during_a_back_off_does_not_move_its_end() {
        let (task, mut ends) = (TaskId::new("web:1"), BackoffEnds::default());
        let clock = Clock::start();
        let date = clock.date().plus(Duration::from_secs(30));
        let end = ends.record(&task, date, clock);
        let stepped = Clock::stepped_from(Timestamp::EPOCH);
        assert_eq!(ends.record(&task, date, stepped), end);
        let next = date.plus(Duration::from_secs(60));
        assert!(ends.record(&task, next, stepped) < end);
    }
}
