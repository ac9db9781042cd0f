//! Compares the replicas of a service that serve with those that it declares.
//!
//! ```text
//! declared ─┬─ stopped by a user, or has done its work ──────────────► not missed
//!           ├─ serves ─────────────────┬─────────────────────────────► available
//!           │                          └─ keeps exiting ─────────────► crash loop
//!           ├─ is starting because of a command or the autoscaler ───► not missed until its deadline
//!           └─ anything else ────────────────────────────────────────► missing
//! ```
//!
//! A replica counts as missing unless there is a known good reason for its absence, so a new way
//! to fail needs no new case here.

mod crash_loop;

use std::collections::BTreeSet;

use wharfie_model::schedule::JobResult;
use wharfie_model::service::{RestartCondition, Service, ServiceMode};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use crate::reconcile::gate::{self, Gate};
use crate::reconcile::{place, restart, slot};
use crate::state::State;
use crate::why;

/// The replicas of a service, with one sentence for each that is not available.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    pub(crate) declared: usize,
    pub(crate) serving: usize,
    pub(crate) missing: Vec<String>,
    pub(crate) crash_loops: Vec<String>,
}

impl Availability {
    pub(crate) fn of(state: &State, service: &Service, now: Timestamp) -> Self {
        if service.removal.is_some() || service.is_one_off() {
            return Self::default();
        }
        let slots = slot::reachable(state, service);
        let serving = slots_with(state, service, |task| is_serving(state, task));
        let restarted = slots_with(state, service, |task| task.restarts > 0);
        let others = OtherContainers::of(state, service);
        let killed = Vec::from_iter(killed(state, service));
        let must_serve = (!slots.is_subset(&serving) || !killed.is_empty())
            && is_long_running(state, service, &slots);
        let mut found = Self {
            declared: slots.len() + killed.len(),
            serving: slots.intersection(&serving).count(),
            ..Self::default()
        };
        if slots.is_empty() && has_no_node(state, service) {
            found
                .missing
                .push("no node meets its placement constraints".to_owned());
        }
        for number in slots {
            let task = || slot::owner(state, service, number);
            if restarted.contains(&number)
                && let Some(cause) = task().and_then(|task| crash_loop::of(state, task, now))
            {
                found.crash_loops.push(cause);
            } else if must_serve && !serving.contains(&number) {
                found.missing.extend(match task() {
                    Some(task) => absence(state, service, task, &others, now),
                    None => uncreated(state, service, number, now),
                });
            }
        }
        let killed = killed.into_iter().filter(|_| must_serve);
        (found.missing).extend(killed.map(|slot| kill_notice(service, slot)));
        found
    }
}

/// What the containers that a service is leaving behind mean for their successors.
struct OtherContainers {
    /// The slots that have lost a container with its node.
    lost_slots: BTreeSet<u32>,
    /// Whether one is stopping, after which a container that fits on no node may fit.
    is_making_room: bool,
}

impl OtherContainers {
    fn of(state: &State, service: &Service) -> Self {
        let is_lost = |task: &Task| task.status.state == TaskState::Orphaned;
        let is_stopping = |task: &Task| task.desired > DesiredState::Running && slot::is_live(task);
        let mut tasks = state.service_tasks(&service.id);
        Self {
            lost_slots: slots_with(state, service, is_lost),
            is_making_room: tasks.any(|it| is_stopping(it) && !state.is_status_stale(it)),
        }
    }
}

/// Returns whether a global service with clients declares no replica only because it suits no node.
fn has_no_node(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    spec.mode == ServiceMode::Global
        && !(spec.routes.is_empty() && spec.container.ports.is_empty())
        && !state.has_stopped_slots(&service.id)
        && (state.nodes.values()).all(|node| place::violates_constraints(spec, node))
}

/// Returns why the last run of a scheduled service has failed. One that was stopped has no result.
pub(crate) fn run_failure(service: &Service) -> Option<String> {
    let job = service.job.as_ref().filter(|job| !job.is_stopped)?;
    let mut outcomes = job.runs.iter().filter_map(|run| run.outcome.as_ref());
    let last = outcomes.rfind(|outcome| outcome.result != JobResult::Stopped)?;
    (last.result == JobResult::Failed).then(|| last.reason.clone())
}

/// Returns the declared slots that stay empty because their container was killed.
pub(crate) fn killed<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = u32> {
    let slots = state.held_slots(&service.id, &Hold::Killed);
    slots
        .into_iter()
        .filter(|slot| slot::is_wanted(state, service, *slot))
}

pub(crate) fn kill_notice(service: &Service, slot: u32) -> String {
    let name = service.container_name(slot);
    format!(
        "{name} was killed, and is not restarted until the service is started or deployed again"
    )
}

/// Returns whether the container is known to serve. Whoever has paused it knows that it does not.
pub(crate) fn is_serving(state: &State, task: &Task) -> bool {
    task.desired == DesiredState::Running && slot::is_serving(task) && !state.is_status_stale(task)
}

fn slots_with(state: &State, service: &Service, matches: impl Fn(&Task) -> bool) -> BTreeSet<u32> {
    let tasks = state.service_tasks(&service.id);
    (tasks.filter(|task| matches(task)).map(|task| task.slot)).collect()
}

/// Returns whether the containers are meant to keep running. Compose files do not mark the services
/// that only prepare something, so those are recognized by their exit code, and by having no clients.
fn is_long_running(state: &State, service: &Service, slots: &BTreeSet<u32>) -> bool {
    let spec = &service.spec;
    let is_ad_hoc = service.is_standalone()
        && !service.is_from_docker_compose()
        && spec.restart.condition == RestartCondition::Never;
    if is_ad_hoc || service.is_scheduled() || slot::runs_once(state, service) {
        return false;
    }
    let has_clients = !spec.routes.is_empty()
        || !spec.container.ports.is_empty()
        || spec.container.healthcheck.is_some();
    let has_completed = |slot: &u32| {
        slot::owner(state, service, *slot).is_some_and(|task| {
            task.status.state == TaskState::Complete && restart::is_final(state, task)
        })
    };
    has_clients || slots.is_empty() || !slots.iter().all(has_completed)
}

/// Returns why the container of a slot does not serve, unless it is expected to need more time.
fn absence(
    state: &State,
    service: &Service,
    task: &Task,
    others: &OtherContainers,
    now: Timestamp,
) -> Option<String> {
    let (name, status) = (&task.name, &task.status);
    let explain = || format!("{name}: {}", why::waiting_container(state, task).reason);
    if state.is_status_stale(task) {
        return Some(explain());
    }
    if let Some(error) = restart::start_error(state, task) {
        return Some(format!("{name} cannot start: {error}"));
    }
    if let Some(reason) = restart::unhealthy_reason(state, task) {
        return Some(format!("{name} is {reason}"));
    }
    let is_replaced = status.state == TaskState::Shutdown && gate::is_updating(service);
    if restart::is_final(state, task) && !is_replaced {
        let reason = &status.reason;
        return Some(format!("{name} has exited, and is not restarted: {reason}"));
    }
    if task.failures > 0 {
        let before = restart::run_before(state, task).map_or(status, |run| &run.status);
        return Some(format!("{name} is restarting: {}", before.reason));
    }
    if others.lost_slots.contains(&task.slot) && task.waits_for == WaitsFor::UnfailedDependencies {
        return Some(format!(
            "{name} was lost with its node, and is being replaced"
        ));
    }
    if status.state < TaskState::Assigned {
        if let Gate::Failed(reason) = gate::gate_of_task(state, service, task) {
            return Some(format!("{name} cannot start: {reason}"));
        }
        if status.is_unschedulable() && !others.is_making_room {
            return Some(explain());
        }
    }
    is_overdue(state, service, task, now).then(|| match status.state {
        TaskState::Running => format!("{name} has not become healthy in time"),
        _ => explain(),
    })
}

/// Applies the deadlines of updates, and the time that a request waits for a sleeping service.
fn is_overdue(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    let status = &task.status;
    let (since, limit) = match status.state {
        TaskState::Starting | TaskState::Running => (
            status.started_at.unwrap_or(status.at),
            service.start_timeout(),
        ),
        _ => (task.created_at, service.progress_deadline()),
    };
    let is_waking = task.slot == 1 && service.rollout.is_finished();
    let wake_timeout =
        crate::reconcile::autoscale::wake_timeout(state, service).filter(|_| is_waking);
    now.since(since) > limit || wake_timeout.is_some_and(|it| now.since(task.created_at) > it)
}

/// Like [`absence`], for a slot that has no container.
fn uncreated(state: &State, service: &Service, slot: u32, now: Timestamp) -> Option<String> {
    let name = service.container_name(slot);
    let is_overdue = now.since(service.updated_at) > service.progress_deadline();
    match gate::gate(state, service) {
        Gate::Failed(reason) => Some(format!("{name} cannot start: {reason}")),
        Gate::Waiting(reason) => is_overdue.then(|| format!("{name}: {reason}")),
        Gate::Open => is_overdue.then(|| format!("{name} has not been created")),
    }
}
