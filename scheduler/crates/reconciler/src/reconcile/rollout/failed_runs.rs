//! Decides whether a run counts as a failure of its version, and says why.

use wharfie_model::task::{HealthStatus, Task, TaskState};

use crate::state::State;

/// Returns a new container's failure, if the container itself is at fault. A requested stop or the
/// loss of its node is not its fault.
pub fn failure(state: &State, new: &Task) -> Option<String> {
    let status = &new.status;
    if matches!(status.state, TaskState::Failed | TaskState::Rejected) {
        return Some(match status.exit_code {
            Some(code) if status.state == TaskState::Failed && !status.reason.contains("exit") => {
                format!("it exited with code {code}: {}", status.reason)
            }
            _ => status.reason.clone(),
        });
    }
    if status.state.is_terminal() {
        return None;
    }
    if new.failures > 0 {
        let runs = state.container_tasks(&new.container);
        let ended = runs.rev().find(|run| run.status.state.is_terminal());
        let reason = ended.map_or("it ended", |run| run.status.reason.as_str());
        return Some(match new.failures {
            1 => reason.to_owned(),
            many => format!("{reason}, {many} times in a row"),
        });
    }
    let health = status.health.as_ref()?;
    let is_unhealthy = health.status == HealthStatus::Unhealthy;
    is_unhealthy.then(|| match health.failures() {
        Some(failures) => format!("it is unhealthy ({failures})"),
        None => "it is unhealthy".to_owned(),
    })
}
