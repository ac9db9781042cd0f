//! Finds the containers that keep a deployment from finishing, although wharfie keeps trying to run them.
//!
//! A command does not wait for these, so the leader records the deployment as failed by the same rules. It completes after
//! all if the containers recover.

use wharfie_model::rollout::{MIN_RUN, RolloutPhase};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::time::Timestamp;

use super::build::service_status;
use super::{ContainerStatus, ServicePhase, ServiceStatus};
use crate::reconcile::{restart, rollout, slot};
use crate::state::State;

/// Number of restarts after which a container counts as failed. With backoff, this many restarts
/// take several seconds, which is enough for a program that merely started before its dependencies.
pub const MAX_RESTARTS: u32 = 5;

impl ServiceStatus {
    /// Returns a container that no node can run now.
    pub fn unplaced(&self) -> Option<&ContainerStatus> {
        self.containers.iter().find(|container| {
            if container.one_off {
                // A `run` container is assigned to a node before that node has capacity for it.
                return container.state == TaskState::Pending;
            }
            let is_refused = container.is_unplaced()
                && !container.is_suspended
                && self.phase == ServicePhase::Progressing;
            container.desired != DesiredState::Remove
                && (is_refused || container.waits_for_node.is_some())
        })
    }

    /// Returns whether the service is changing, and so may free what an [unplaced](Self::unplaced) container needs.
    pub fn may_make_room(&self) -> bool {
        match self.phase {
            ServicePhase::Progressing => self.unplaced().is_none(),
            ServicePhase::Removing => true,
            ServicePhase::Waiting | ServicePhase::Settled | ServicePhase::Failed => false,
        }
    }
}

/// Returns why the unfinished rollout of a service is stuck.
pub(crate) fn obstacle(state: &State, service: &Service) -> Option<String> {
    failing_container(state, service).or_else(|| unplaced_container(state, service))
}

/// Returns how a container has failed that no rollout monitors: a job at any time, and any other within its first second.
pub(crate) fn crash(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let mut new = slot::last_tasks(state, service).filter(|task| task.version == service.version);
    new.find_map(|task| {
        let failed = if task.status.state.is_terminal() {
            task
        } else {
            restart::failed_run_before(state, task)?
        };
        let ran = failed.status.finished_at?.since(failed.status.started_at?);
        let counts = failed.status.state == TaskState::Failed
            && (service.is_job() || ran < MIN_RUN)
            && (restart::is_final(state, task) || task.restarts >= MAX_RESTARTS)
            && recovery_time(task).is_none_or(|at| at > now);
        let reason = rollout::failure(state, failed).filter(|_| counts)?;
        Some(format!("container {}: {reason}", task.slot))
    })
}

/// Returns the time at which a container that is serving has recovered from a [`crash`].
pub(crate) fn recovery_time(task: &Task) -> Option<Timestamp> {
    slot::is_serving(task).then(|| task.status.at.plus(MIN_RUN))
}

fn failing_container(state: &State, service: &Service) -> Option<String> {
    // An `update_config` says how many containers may fail, and the rollout applies that.
    if service.rollout.phase != RolloutPhase::Deploying && !service.has_automatic_update() {
        return None;
    }
    let mut new = slot::last_tasks(state, service).filter(|task| task.version == service.version);
    new.find_map(|task| {
        let crash_loop = || {
            let is_looping = task.restarts >= MAX_RESTARTS
                && !slot::is_serving(task)
                && task.status.state != TaskState::Complete;
            is_looping.then(|| format!("{} keeps restarting", task.name))
        };
        let unhealthy = restart::unhealthy_reason(state, task);
        let unhealthy = unhealthy.map(|reason| format!("container {} is {reason}", task.name));
        unhealthy.or_else(crash_loop)
    })
}

fn unplaced_container(state: &State, service: &Service) -> Option<String> {
    let mut tasks = state.service_tasks(&service.id);
    if !tasks.any(|task| slot::is_refused(task) || state.is_status_stale(task)) {
        return None;
    }
    let status = service_status(state, service);
    let container = status.unplaced()?;
    let mut others = state.stack_services(service.stack.as_deref()?);
    if others.any(|other| service_status(state, other).may_make_room()) {
        return None;
    }
    let name = &container.name;
    Some(match &container.waits_for_node {
        Some(reason) => format!("container {name} is waiting {reason}"),
        None => format!("no node can run container {name}: {}", container.reason),
    })
}
