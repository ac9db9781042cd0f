//! Restarts the containers of a service that a user has chosen, a few at a time, so that the others
//! keep serving.
//!
//! ```text
//! 1 restarted, serves    2 restarted, starting    3 waits    4 waits        parallelism 1
//! ```
//!
//! A container that is not serving is restarted immediately, since it has no clients. When a
//! restarted container fails, the others are left alone until it has recovered: the cause, such as
//! a changed file, would bring them down as well.
//!
//! A dependent with `restart: true` keeps serving until its dependencies have been restarted and
//! meet its conditions again.

use std::sync::Arc;

use wharfie_model::rollout::min_run;
use wharfie_model::service::{RollingRestart, Service};
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use super::gate::{self, Gate};
use super::rollout::failure;
use super::{disruption, slot};
use crate::state::{Change, Draft, State};

/// The containers that a restart has not reached yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestart {
    pub containers: u32,
    /// What the containers are waiting for besides their turn: a dependency, an unavailable replica,
    /// or a restarted container that has failed.
    pub gate: Gate,
}

/// Returns the remainder of a restart, or `None` if no restart is in progress.
pub fn pending(state: &State, service: &Service) -> Option<PendingRestart> {
    let restart = service.restart.as_ref()?;
    let mut restarted = restarted(state, service, restart);
    let failure = restarted.find_map(|task| {
        let reason = failure(state, task).filter(|_| !slot::is_serving(task))?;
        Some(format!("container {}: {reason}", task.slot))
    });
    let gate = match failure.map_or_else(|| dependencies(state, service, restart), Gate::Failed) {
        Gate::Open => disruption::exhausted(state, service)
            .map_or(Gate::Open, |error| Gate::Waiting(error.to_string())),
        closed => closed,
    };
    Some(PendingRestart {
        containers: u32::try_from(restart.pending.len()).unwrap_or(u32::MAX),
        gate,
    })
}

/// Restarts the next containers. Returns the time of the next step, if a step is waiting on a
/// timer.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let restarting: Vec<Arc<Service>> = draft
        .state()
        .unsettled_services()
        .filter(|service| service.restart.is_some())
        .cloned()
        .collect();
    let steps = restarting.iter().filter_map(|service| step(draft, service));
    steps.min()
}

fn step(draft: &mut Draft<'_>, service: &Arc<Service>) -> Option<Timestamp> {
    let mut restart = (**service.restart.as_ref()?).clone();
    // An update replaces the containers anyway.
    if restart.version != service.version || service.removal.is_some() {
        restart.pending.clear();
    }
    let active = slot::reachable(draft.state(), service);
    restart.pending.retain(|slot| active.contains(slot));
    restart.restarted.retain(|slot| active.contains(slot));
    let (mut busy, mut wake_at) = (0, None);
    for task in restarted(draft.state(), service, &restart) {
        match proven_at(task) {
            Some(at) if at <= draft.now => {}
            proven_at => {
                busy += 1;
                wake_at = [wake_at, proven_at].into_iter().flatten().min();
            }
        }
    }
    let limit = service.parallelism(active.len());
    let mut next: Vec<(bool, u32, Option<Arc<Task>>)> = Vec::new();
    for number in &restart.pending {
        let current = slot::for_command(draft.state(), service, *number).cloned();
        let serves = current.as_ref().is_some_and(|task| slot::is_serving(task));
        next.push((serves, *number, current));
    }
    next.sort_by_key(|(serves, number, _)| (*serves, *number));
    let is_held = dependencies(draft.state(), service, &restart) != Gate::Open;
    for (serves, number, current) in next {
        if serves && (is_held || busy >= limit) {
            break;
        }
        if disruption::admit(draft, current.as_slice()).is_err() {
            continue;
        }
        busy += 1;
        restart.pending.remove(&number);
        restart.restarted.insert(number);
        if let Some(task) = current.filter(|task| task.desired != DesiredState::Remove) {
            slot::restart(draft, &task, &restart.stop, restart.waits_for);
        }
    }
    let rest = (!restart.pending.is_empty()).then(|| Box::new(restart));
    let current = draft.state().service(&service.id).cloned()?;
    if current.restart != rest {
        draft.push(Change::SetService(Arc::new(Service {
            restart: rest,
            ..(*current).clone()
        })));
    }
    wake_at
}

/// Returns whether a container could start again immediately.
fn dependencies(state: &State, service: &Service, restart: &RollingRestart) -> Gate {
    if restart.waits_for == WaitsFor::Nothing {
        return Gate::Open;
    }
    let stack = service.stack.as_deref().unwrap_or_default();
    let is_restarting = |name: &&String| {
        let dependency = state.service_named(stack, name);
        dependency.is_some_and(|dependency| dependency.restart.is_some())
    };
    let restarting = service.spec.depends_on.keys().find(is_restarting);
    match (
        gate::gate_for(state, service, restart.waits_for),
        restarting,
    ) {
        (Gate::Open, Some(name)) => Gate::Waiting(format!("waiting for {name} to restart")),
        (gate, _) => gate,
    }
}

/// Returns the latest runs of the containers that were restarted.
fn restarted<'a>(
    state: &'a State,
    service: &'a Service,
    restart: &'a RollingRestart,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let slots = restart.restarted.iter();
    slots.filter_map(|slot| slot::for_command(state, service, *slot))
}

/// Returns the time from which a restarted container is considered good, or `None` while it is not
/// serving.
fn proven_at(task: &Task) -> Option<Timestamp> {
    if task.status.state == TaskState::Complete {
        return Some(task.status.at);
    }
    slot::is_serving(task).then(|| task.status.at.plus(min_run(task)))
}
