//! `POST /containers/{id}/wait`: responds with the exit code once a container has exited, or with
//! an error if the code is unknown.
//!
//! The headers are sent immediately, because the docker CLI does not start the container until it
//! has received them.

use scheduler::state::State;
use wharfie_api_types::docker::container::{WaitError, WaitResponse};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::Task;
use wharfie_sys::tasks;

use super::lookup;
use crate::Context;
use crate::error::bad_request;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// The code of a run whose end nobody has seen, for clients that ignore the error. dockerd uses it
/// for containers that exited while it was down.
const UNKNOWN_EXIT_CODE: i32 = 255;

/// An exit code, or the reason why it is unknown.
type Exit = Result<i32, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    NotRunning,
    NextExit,
    Removed,
}

/// `POST /containers/{id}/wait?condition=`
pub fn wait(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let condition = match request.params.get("condition") {
        None | Some("not-running") => Condition::NotRunning,
        Some("next-exit") => Condition::NextExit,
        Some("removed") => Condition::Removed,
        Some(other) => return Err(bad_request(format!("invalid condition: \"{other}\""))),
    };
    // Subscribe before sending the headers, so that no later change is missed.
    let mut states = context.watch();
    let state = states.borrow_and_update().clone();
    let container = lookup::container(&state, id)?;
    let mut watcher = ExitWatcher::new(&state, &container.id, condition);
    let name = container.task.name.clone();
    let (body_tx, response) = response::stream("application/json");
    tasks::spawn(async move {
        loop {
            let state = states.borrow_and_update().clone();
            if let Some(exit) = watcher.exit(&state) {
                let body = Sorted(WaitResponse {
                    status_code: exit.clone().unwrap_or(UNKNOWN_EXIT_CODE).into(),
                    error: exit.err().map(|reason| WaitError {
                        message: format!("the exit code of container {name} is unknown: {reason}"),
                    }),
                });
                // Fails when the client has disconnected.
                let _ = body_tx.send(response::json_line(&body)).await;
                return;
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = body_tx.closed() => return,
            }
        }
    });
    Ok(response)
}

/// Checks successive states until the condition is met.
struct ExitWatcher {
    container: ContainerId,
    condition: Condition,
    /// The last run that exited before the wait began. [`Condition::NextExit`] requires a later
    /// run.
    previous_run: Option<TaskId>,
    /// The run that was in progress when the wait began. [`Condition::NotRunning`] waits for it, even
    /// if a restart has already added the next one.
    awaited_run: Option<TaskId>,
    /// The result if the container is gone in the next state.
    exit: Exit,
}

impl ExitWatcher {
    fn new(state: &State, container: &ContainerId, condition: Condition) -> Self {
        let runs = || state.container_tasks(container);
        let last_ended = runs().rfind(|task| task.status.state.is_terminal());
        Self {
            container: container.clone(),
            condition,
            previous_run: last_ended.map(|task| task.id.clone()),
            awaited_run: runs()
                .find(|task| is_running(task))
                .map(|task| task.id.clone()),
            // A container that was only created has the exit code 0, as in Docker.
            exit: Ok(0),
        }
    }

    /// Returns the result once the condition is met.
    fn exit(&mut self, state: &State) -> Option<Exit> {
        let mut has_exited = false;
        for task in state.container_tasks(&self.container) {
            let is_awaited = self.condition == Condition::NotRunning
                && self.awaited_run.as_ref() == Some(&task.id);
            if task.status.state.is_terminal() {
                self.exit = exit_of(task);
                has_exited |=
                    (self.previous_run.as_ref()).is_none_or(|previous| task.id > *previous);
                if is_awaited {
                    return Some(self.exit.clone());
                }
            } else if is_running(task) {
                if self.condition == Condition::NextExit && has_exited {
                    break;
                }
                self.exit = Err("it was removed".into());
                if is_awaited {
                    return None;
                }
            }
        }
        let is_gone = state.container(&self.container).is_none();
        let is_met = match self.condition {
            // A container that was only created, or waits for its restart, is not running.
            Condition::NotRunning => {
                !(state.container_tasks(&self.container)).any(|task| is_running(task))
            }
            Condition::NextExit => has_exited || is_gone,
            Condition::Removed => is_gone,
        };
        is_met.then(|| self.exit.clone())
    }
}

fn is_running(task: &Task) -> bool {
    task.status.started_at.is_some() && !task.status.state.is_terminal()
}

/// Returns Docker's exit code for a run that has ended. If the process could not start, the task
/// already has a code from 125 to 127.
fn exit_of(task: &Task) -> Exit {
    let status = &task.status;
    match status.exit_code {
        Some(code) => Ok(code),
        None if status.started_at.is_none() => Ok(125),
        None => Err(status.reason.clone()),
    }
}

#[cfg(test)]
mod tests;
