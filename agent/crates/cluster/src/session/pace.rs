//! Spaces out the assignments of a node that is starting many containers. Does no I/O.
//!
//! Each container that starts changes the assignment of every node on its network. A node stores each assignment and
//! updates the virtual addresses in all of its containers, which takes processor time from the starts that remain. Changes
//! are never lost, because an assignment is a complete state.

use std::time::Duration;

use wharfie_model::task::{DesiredState, TaskState};

const PAUSE_PER_START: Duration = Duration::from_millis(10);
/// The longest delay of any change.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Returns the minimum time between an assignment with these tasks and the next. A single start causes no pause, so that
/// chains of dependencies and rolling updates are not slowed down.
pub(super) fn pause_after(tasks: impl Iterator<Item = (DesiredState, TaskState)>) -> Duration {
    let starts = tasks
        .filter(|(desired, state)| *desired == DesiredState::Running && *state < TaskState::Running)
        .count();
    let others = u32::try_from(starts.saturating_sub(1)).unwrap_or(u32::MAX);
    PAUSE_PER_START.saturating_mul(others).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    fn millis(tasks: &[(DesiredState, TaskState, usize)]) -> u128 {
        let tasks = (tasks.iter()).flat_map(|&(desired, state, n)| repeat_n((desired, state), n));
        pause_after(tasks).as_millis()
    }

    #[test]
    fn only_concurrent_starts_cause_a_pause() {
        let tasks = [
            (DesiredState::Running, TaskState::Preparing, 1),
            (DesiredState::Running, TaskState::Running, 50),
            (DesiredState::Running, TaskState::Failed, 50),
            (DesiredState::Ready, TaskState::Ready, 50),
            (DesiredState::Remove, TaskState::Assigned, 50),
        ];
        assert_eq!(millis(&tasks), 0);
        assert_eq!(millis(&[]), 0);
    }

    #[test]
    fn the_pause_grows_with_the_starts_up_to_a_limit() {
        let starting = |count| millis(&[(DesiredState::Running, TaskState::Assigned, count)]);
        assert_eq!([2, 5, 11, 5000].map(starting), [10, 40, 100, 100]);
    }
}
