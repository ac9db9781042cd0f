//! The running containers that use a volume. A copy may stop them; afterward each returns to its
//! previous state, including paused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::reconcile::{slot, volume_copies};
use scheduler::state::State;
use tokio::time::timeout;
use tracing::warn;
use wharfie_api_types::x::container::{ContainerDetails, FreezerState};
use wharfie_model::id::{ContainerId, NodeId, TaskId};
use wharfie_model::operation::Interrupted;
use wharfie_model::task::{DesiredState, Task, TaskState};

use crate::Context;
use crate::docker::container_details::{Sizes, of_one};
use crate::docker::lifecycle::{self, wait_for_state};
use crate::docker::lookup;
use crate::error::EngineError;

/// Timeout for containers to restart. A container that takes longer or cannot be placed starts in
/// the background.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// Databases may need minutes to stop.
pub(in crate::x) const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// A transfer that moves no data for this long must not keep containers stopped.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// The exit code after SIGKILL.
const KILLED: i32 = 137;

pub(in crate::x) struct VolumeUsers {
    users: BTreeMap<ContainerId, User>,
}

struct User {
    run: TaskId,
    is_paused: bool,
    /// The pause of another backup is not restored, because nothing would end it.
    stays_paused: bool,
}

impl VolumeUsers {
    /// Finds the running containers, and asks their nodes which ones are paused.
    pub(super) async fn of(context: &Context, volumes: &[String]) -> Self {
        let state = context.state();
        let tasks: Vec<Arc<Task>> = volumes
            .iter()
            .flat_map(|name| volume_copies::users(&state, name))
            .collect();
        Self::among(context, tasks).await
    }

    /// Like [`Self::of`], for the running ones of these tasks.
    pub(in crate::x) async fn among(context: &Context, tasks: Vec<Arc<Task>>) -> Self {
        let state = context.state();
        let mut users = BTreeMap::new();
        for task in tasks {
            if !slot::is_live(&task) || task.desired != DesiredState::Running {
                continue;
            }
            let details = match lookup::container(&state, task.container.as_str()) {
                Ok(container) => of_one(context, &state, &container, Sizes::Skipped).await,
                // The container has been removed in the meantime.
                Err(_) => ContainerDetails::default(),
            };
            let is_paused = details.freezer == FreezerState::Frozen;
            let user = User {
                run: task.id.clone(),
                is_paused,
                stays_paused: is_paused && !details.is_paused_for_copy,
            };
            users.insert(task.container.clone(), user);
        }
        Self { users }
    }

    pub(super) fn paused(&self) -> BTreeSet<ContainerId> {
        let paused = self.users.iter().filter(|(_, user)| user.is_paused);
        paused.map(|(id, _)| id.clone()).collect()
    }

    /// Refuses to stop containers on a node where they may not start again.
    pub(in crate::x) fn check_restartable(
        &self,
        state: &State,
        volume: &str,
        node: &NodeId,
    ) -> Result<(), EngineError> {
        let node = state.nodes.get(node).filter(|_| !self.users.is_empty());
        let Some(node) = node.filter(|node| node.health.host.disk.is_some()) else {
            return Ok(());
        };
        Err(EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: format!(
                "node {} has disk pressure: the containers that use volume {volume} might not start again after the copy",
                node.name()
            ),
            hint: Some(
                "Free disk space on that node, or stop the containers yourself. `wharfie volume backup --pause` does not stop them.".to_owned(),
            ),
        })
    }

    /// Returns the state that each container returns to.
    pub(in crate::x) fn interrupted(&self) -> BTreeMap<ContainerId, Interrupted> {
        let previous = |user: &User| Interrupted {
            run: user.run.clone(),
            was_paused: user.stays_paused,
        };
        let users = self.users.iter();
        users
            .map(|(id, user)| (id.clone(), previous(user)))
            .collect()
    }
}

/// Waits until the containers that a copy of these volumes has stopped are running again, and pauses the ones that were
/// paused before.
pub(in crate::x) async fn resume(
    context: &Context,
    volumes: &[String],
    containers: &BTreeMap<ContainerId, Interrupted>,
) {
    let have_started = wait_for_state(context, |state| {
        let mut volumes = volumes.iter().filter_map(|name| state.volumes.get(name));
        let is_settled = |id| has_started(state, id) || stays_stopped(state, id);
        (containers.keys().all(is_settled)
            || volumes.any(|volume| volume_copies::is_unreachable(state, volume)))
        .then_some(())
    });
    // A container that does not start does not fail the copy; the client warns about it.
    let _ = timeout(RESTART_TIMEOUT, have_started).await;
    let state = context.state();
    for (id, previous) in containers {
        // A scheduled backup has no client to warn.
        let stopped = state.tasks.get(&previous.run);
        if stopped.is_some_and(|run| run.status.exit_code == Some(KILLED)) {
            warn!(container = %id, "a container was killed for a copy of its volume, and may have lost data; check its `stop_grace_period`");
        }
        if previous.was_paused
            && let Ok(container) = lookup::container(&state, id.as_str())
            && container.task.id != previous.run
            && let Err(error) = lifecycle::freeze(context, &state, &container).await
        {
            warn!(container = %id, %error, "cannot pause a container again after a copy of its volume");
        }
    }
}

/// Returns whether a user has stopped the container in the meantime.
fn stays_stopped(state: &State, container: &ContainerId) -> bool {
    state.container(container).is_some_and(|task| {
        let service = state.service_of(task);
        service.is_none_or(|service| state.is_stopped(&service.id, task.slot))
    })
}

/// Returns whether a container's last run has started or failed. A container that was merely
/// stopped is about to start again.
fn has_started(state: &State, container: &ContainerId) -> bool {
    state
        .container(container)
        .is_none_or(|task| match task.status.state {
            // A copy that ends early leaves containers that are still stopping.
            TaskState::Running => task.desired == DesiredState::Running,
            TaskState::Complete | TaskState::Failed | TaskState::Rejected => true,
            // A failover has left it on its lost node, so it never starts again.
            TaskState::Orphaned => true,
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting
            | TaskState::Shutdown => false,
        })
}
