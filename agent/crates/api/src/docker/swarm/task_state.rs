//! A task's state in Swarm's terms, which also depends on the task's health and on its node.

use scheduler::state::State;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;
use wharfie_model::task::{HealthStatus, Task, TaskState};

/// Returns a task's state in Swarm's terms, where `running` means ready to serve, because proxies
/// send requests to all running tasks.
pub(super) fn swarm_state(state: &State, task: &Task) -> TaskState {
    let health = task.status.health.as_ref();
    match task.status.state {
        ended if ended.is_terminal() => ended,
        _ if is_down(state, task.node.as_ref()) => TaskState::Orphaned,
        TaskState::Running
            if health.is_some_and(|health| health.status != HealthStatus::Healthy) =>
        {
            TaskState::Starting
        }
        other => other,
    }
}

pub(super) fn is_down(state: &State, node: Option<&NodeId>) -> bool {
    node.and_then(|id| state.nodes.get(id))
        .is_some_and(|node| node.state() != NodeState::Ready)
}

#[cfg(test)]
mod tests {
    use super::*;
    use scheduler::state::testing::draw;

    #[test]
    fn a_task_counts_as_running_once_it_is_healthy() {
        for (drawing, expected) in [
            ("c running", TaskState::Running),
            ("c running health=starting", TaskState::Starting),
            ("c running health=unhealthy", TaskState::Starting),
            ("c running health=healthy", TaskState::Running),
            ("c failed health=starting", TaskState::Failed),
        ] {
            let state = draw(drawing);
            let task = state.tasks.values().next().unwrap();
            assert_eq!(swarm_state(&state, task), expected, "{drawing}");
        }
    }
}
