//! Restarts the containers of a service that a user has chosen, a few at a time, so that the others go on serving.
//!
//!     1 restarted, serves    2 restarted, starting    3 waits    4 waits        parallelism 1
//!
//! A container that does not serve is restarted at once: it answers no client. When a restarted container fails, the others
//! are left alone until it has recovered: the cause, such as a changed file, would end them as well.

use std::sync::Arc;

use super::rollout::failure;
use super::slot;
use crate::model::rollout::min_run;
use crate::model::service::{RollingRestart, Service};
use crate::model::task::{DesiredState, Task, TaskState};
use crate::model::time::Timestamp;
use crate::state::{Change, Draft, State};

/// The containers that a restart has not reached yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRestart {
    pub containers: u32,
    /// Set if they wait for a restarted container that has failed.
    pub failure: Option<String>,
}

/// The rest of a restart; `None` without one.
pub fn pending(state: &State, service: &Service) -> Option<PendingRestart> {
    let restart = service.restart.as_ref()?;
    let mut restarted = restarted(state, service, restart);
    Some(PendingRestart {
        containers: u32::try_from(restart.pending.len()).unwrap_or(u32::MAX),
        failure: restarted.find_map(|task| {
            let reason = failure(state, task).filter(|_| !slot::is_serving(task))?;
            Some(format!("container {}: {reason}", task.slot))
        }),
    })
}

/// Restarts the next containers. Returns the time of the next step, if one waits for time to pass.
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
    for (serves, number, current) in next {
        if serves && busy >= limit {
            break;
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

/// The last runs of the containers that were restarted.
fn restarted<'a>(
    state: &'a State,
    service: &'a Service,
    restart: &'a RollingRestart,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let slots = restart.restarted.iter();
    slots.filter_map(|slot| slot::for_command(state, service, *slot))
}

/// The time from which on a restarted container counts as good; `None` while it does not serve.
fn proven_at(task: &Task) -> Option<Timestamp> {
    if task.status.state == TaskState::Complete {
        return Some(task.status.at);
    }
    slot::is_serving(task).then(|| task.status.at.plus(min_run(task)))
}
