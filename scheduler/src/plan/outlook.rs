//! Runs the passes to completion on simulated nodes where everything succeeds immediately.
//!
//! ```text
//! reconcile ─► each container advances one step ─► … ─► nothing to do ─► the clock advances to the next timer ─► …
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::id::ServiceId;
use wharfie_model::node::NodeStatus;
use wharfie_model::service::{DependencyCondition, Service};
use wharfie_model::task::{DesiredState, Health, HealthStatus, Task, TaskState, TaskStatus};

use crate::reconcile::{rebalance, reconcile, slot};
use crate::state::draft::Draft;
use crate::state::{Change, State, is_on_node};

/// Step limit. Rolling out a thousand containers one by one takes a few thousand steps.
const MAX_STEPS: usize = 20_000;
/// Maximum number of consecutive timers that change nothing.
const MAX_IDLE_STEPS: usize = 100;

pub(super) fn settle(draft: &mut Draft<'_>) {
    stop_schedules(draft);
    rebalance::suspend(draft);
    let completing = completing(draft.state());
    let mut active = starting(draft.state());
    // A running service is settled, even if it is about to exit.
    active.extend(completing.iter().cloned());
    // Otherwise the first decision would pause an update again because of the container that it
    // already failed on.
    for change in steps(draft, &completing, &mut active) {
        draft.push(change);
    }
    let mut idle = 0;
    for _ in 0..MAX_STEPS {
        let before = draft.len();
        let wake_at = reconcile(draft);
        for change in steps(draft, &completing, &mut active) {
            draft.push(change);
        }
        if draft.len() > before {
            idle = 0;
            continue;
        }
        idle += 1;
        match wake_at.filter(|_| idle < MAX_IDLE_STEPS) {
            Some(at) => draft.now = at.max(draft.now.plus(Duration::from_millis(1))),
            None => return,
        }
    }
}

/// Keeps the clock from advancing through every occurrence of a schedule.
fn stop_schedules(draft: &mut Draft<'_>) {
    let services = draft.state().services.values();
    let scheduled: Vec<Arc<Service>> = services
        .filter(|service| service.is_scheduled())
        .cloned()
        .collect();
    for mut service in scheduled {
        if let Some(job) = Arc::make_mut(&mut service).job_mut() {
            job.stop();
        }
        draft.push(Change::SetService(service));
    }
}

/// Returns the services that other services expect to exit, such as migrations.
fn completing(state: &State) -> BTreeSet<ServiceId> {
    let dependents = state.services.values();
    let names = dependents.flat_map(|service| {
        let stack = service.stack.as_deref().unwrap_or_default();
        let ends = |condition| condition == DependencyCondition::ServiceCompletedSuccessfully;
        service
            .spec
            .depends_on
            .iter()
            .filter(move |(_, dependency)| ends(dependency.condition))
            .filter_map(move |(name, _)| state.service_named(stack, name))
    });
    names.map(|service| service.id.clone()).collect()
}

/// Returns the services with a container that has not started yet.
fn starting(state: &State) -> BTreeSet<ServiceId> {
    let tasks = state.tasks.values();
    let unstarted = tasks.filter(|task| task.status.state < TaskState::Running);
    unstarted.map(|task| task.service.clone()).collect()
}

/// Returns the next report for each container of the `active` services. A service stays active once
/// it has been unsettled, because it is settled as soon as its containers have a node.
fn steps(
    draft: &Draft<'_>,
    completing: &BTreeSet<ServiceId>,
    active: &mut BTreeSet<ServiceId>,
) -> Vec<Change> {
    let state = draft.state();
    let is_up = |task: &Task| {
        let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
        node.is_some_and(|node| node.status != NodeStatus::Down)
    };
    active.extend(state.unsettled_services().map(|service| service.id.clone()));
    let services = active.iter().filter_map(|id| state.services.get(id));
    let tasks = services.flat_map(|service| {
        let tasks = state.service_tasks(&service.id);
        tasks.map(move |task| (service, task))
    });
    tasks
        .filter(|(_, task)| is_on_node(task) && is_up(task) && is_last_run(state, task))
        .filter_map(|(service, task)| {
            let ends = service.is_job() && !service.is_scheduled()
                || service.spec.pre_start_of.is_some()
                || completing.contains(&service.id);
            step(draft, service, task, ends)
        })
        .collect()
}

fn is_last_run(state: &State, task: &Task) -> bool {
    let mut runs = state.container_tasks(&task.container).rev();
    let last = runs.find(|run| is_on_node(run));
    last.is_some_and(|last| last.id == task.id)
}

fn step(draft: &Draft<'_>, service: &Service, task: &Arc<Task>, ends: bool) -> Option<Change> {
    let state = task.status.state;
    let report = |state: TaskState| {
        let mut status = TaskStatus {
            started_at: (state == TaskState::Running).then_some(draft.now),
            ..TaskStatus::new(state, draft.now, "planned")
        };
        let is_checked = service.spec.container.healthcheck.is_some() || is_awaited(draft, service);
        if state == TaskState::Running && is_checked {
            status.health = Some(Box::new(Health {
                status: HealthStatus::Healthy,
                failing_streak: 0,
                retries: 1,
                last_probe: None,
                is_paused: false,
                healthy_after: None,
                was_healthy: true,
            }));
        }
        Some(Change::Observe(task.id.clone(), Box::new(status)))
    };
    match task.desired {
        DesiredState::Remove if state.is_terminal() => {
            Some(Change::ForgetContainer(task.container.clone()))
        }
        DesiredState::Shutdown | DesiredState::Remove if !state.is_terminal() => {
            report(TaskState::Shutdown)
        }
        DesiredState::Ready | DesiredState::Running if state < TaskState::Ready => {
            report(TaskState::Ready)
        }
        DesiredState::Running if state < TaskState::Running && task.start_after <= draft.now => {
            report(TaskState::Running)
        }
        DesiredState::Running if state == TaskState::Running && ends => report(TaskState::Complete),
        DesiredState::Running
            if state == TaskState::Running && is_awaited_by_update(service, task) =>
        {
            report(TaskState::Running)
        }
        _ => None,
    }
}

/// Returns whether an update in progress is waiting for this new container to become healthy.
fn is_awaited_by_update(service: &Service, task: &Task) -> bool {
    !service.rollout.has_ended() && task.version == service.version && !slot::is_serving(task)
}

/// Returns whether a dependent waits for the service to become healthy, which implies that its
/// image has a health check.
fn is_awaited(draft: &Draft<'_>, service: &Service) -> bool {
    let stack = service.stack.as_deref().unwrap_or_default();
    let mut others = draft.state().stack_services(stack);
    others.any(|other| {
        let dependency = other.spec.depends_on.get(&service.spec.name);
        dependency
            .is_some_and(|dependency| dependency.condition == DependencyCondition::ServiceHealthy)
    })
}
