//! Lifecycle hooks: runs `post_start` and `pre_stop` commands inside the container.
//!
//! ```text
//! start ──► post_start, run sequentially ─────► running ──► pre_stop ──► stop signal
//!              └──one fails──► the container is stopped, and its task has failed
//! ```
//!
//! A marker file next to the bundle names the run whose `post_start` commands have finished.
//! Without it, an agent that adopts the container resumes them: each command has an idempotency key,
//! so none of them runs twice.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tracing::warn;
use wharfie_model::container::Hook;
use wharfie_model::id::ContainerId;
use wharfie_model::task::DesiredState;
use wharfie_node::host::{Hooks, OpError, Run};
use wharfie_runtime::{Containers, ExecRequest};

use super::probe::run_inside;
use super::{LinuxHost, has_namespaces};

/// The file with the id of the task whose `post_start` commands have all run.
const MARKER: &str = "post_start";
const TIMED_OUT: &str = "timed out";

impl LinuxHost {
    /// Runs the `post_start` commands, and waits for the container's [ports](crate::readiness).
    ///
    /// # Errors
    ///
    /// Names the command that failed, with the last line of its output. Later commands are not run.
    pub(super) async fn post_start(&self, run: &Run) -> Result<(), OpError> {
        let id = &run.task.container;
        for (number, hook) in (0..).zip(&run.task.spec.post_start) {
            let containers = &self.drivers.containers;
            run_hook(containers, id, "post_start", Some(number), hook, None).await?;
        }
        self.wait_until_ready(run).await;
        let written = tokio::fs::write(self.marker(id), run.task.id.as_str()).await;
        if let Err(error) = written {
            warn!(container = %id, %error, "cannot record that post_start has run");
        }
        Ok(())
    }

    /// Runs the `pre_stop` commands, for at most `limit` altogether. A failed command does not prevent the others.
    ///
    /// # Errors
    ///
    /// Names the first command that failed or timed out.
    pub(super) async fn pre_stop(&self, run: &Run, limit: Option<Duration>) -> Result<(), OpError> {
        let (containers, id) = (&self.drivers.containers, &run.task.container);
        // A stop that the node has decided on is forgotten if the agent dies, so the container may run on.
        let is_resumed = run.task.desired != DesiredState::Running;
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        let mut result = Ok(());
        for (number, hook) in (0..).zip(&run.task.spec.pre_stop) {
            let number = is_resumed.then_some(number);
            let running = run_hook(containers, id, "pre_stop", number, hook, limit);
            let ended = match deadline {
                Some(deadline) => timeout_at(deadline, running).await,
                None => Ok(running.await),
            };
            let Ok(ended) = ended else {
                return result.and(Err(failure("pre_stop", hook, TIMED_OUT)));
            };
            // A command such as `redis-cli shutdown` ends the container, and is killed along with it.
            let pid = self.running().get(id).map(|container| container.pid);
            if pid.is_some_and(|pid| !has_namespaces(pid)) {
                break;
            }
            result = result.and(ended);
        }
        result
    }

    /// Returns the hook state of an adopted container.
    pub(super) async fn hooks_of_adopted(&self, run: &Run) -> Hooks {
        let done = tokio::fs::read_to_string(self.marker(&run.task.container)).await;
        match done {
            Ok(task) if task == run.task.id.as_str() => Hooks::Idle,
            _ if self.awaited_ports(run).await.is_some() => Hooks::AfterStart,
            Ok(_) | Err(_) => Hooks::after_start_of(&run.task),
        }
    }

    fn marker(&self, id: &ContainerId) -> PathBuf {
        self.drivers.containers.directory(id).join(MARKER)
    }
}

/// Runs one command in a container, for at most `limit`. `kind` is the name of the attribute that it comes from.
/// If this run of the container has already started a command with the same `kind` and `number`, that one is
/// waited for instead.
///
/// # Errors
///
/// Names the command with its exit code and the last line of its output.
pub async fn run_hook(
    containers: &Containers,
    id: &ContainerId,
    kind: &str,
    number: Option<u64>,
    hook: &Hook,
    limit: Option<Duration>,
) -> Result<(), OpError> {
    let request = ExecRequest {
        idempotency_key: number.map(|number| format!("{kind} {number}")),
        ..request(hook)
    };
    let (ended, output) = run_inside(containers, id, request, limit).await;
    let outcome = match ended {
        Ok(Some(0)) => return Ok(()),
        Ok(Some(code)) => format!("exited with code {code}"),
        Ok(None) => TIMED_OUT.to_owned(),
        Err(error) => error.to_string(),
    };
    let output = String::from_utf8_lossy(&output);
    let last_line = (output.lines().rev().map(str::trim))
        .find(|line| !line.is_empty())
        .map(|line| format!(": {line}"))
        .unwrap_or_default();
    Err(failure(kind, hook, &(outcome + &last_line)))
}

fn failure(kind: &str, hook: &Hook, outcome: &str) -> OpError {
    OpError::new(format!(
        "{kind} command `{}` {outcome}",
        hook.command.join(" ")
    ))
}

fn request(hook: &Hook) -> ExecRequest {
    let variable = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => format!("{name}={value}"),
        None => name.clone(),
    };
    ExecRequest {
        args: hook.command.clone(),
        env: hook.environment.iter().map(variable).collect(),
        working_dir: hook.working_dir.clone(),
        user: hook.user.clone(),
        privileged: hook.privileged,
        ..ExecRequest::default()
    }
}
