//! Scales services by their load, and wakes those that sleep.
//!
//! ```text
//! load reports ─► reading ─► trend ─► policy ─► is there room? ─► the number of replicas
//! └───── only on the leader ─────┘
//! ```
//!
//! Only the number of replicas and the last steps are replicated. A new leader starts a new trend,
//! so it removes no replica until it has seen the load for a whole `scale_down_after`.

mod policy;
mod reading;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::autoscale::ScalingCause;
use wharfie_model::service::Service;
use wharfie_model::task::{StopRequest, Task, TaskState};
use wharfie_model::time::Timestamp;

use self::policy::Decision;
use self::reading::Replica;
use super::{allocate, data, gate, place, services, slot};
use crate::state::{Change, Draft, State};

/// How long a replica that is starting holds back further ones. It may never start.
const START_PATIENCE: Duration = Duration::from_secs(60);
const WAKE_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// Limits how often requests start a program that exits at once.
const EXIT_DELAY: Duration = Duration::from_secs(2);

/// Returns how long a request waits for a container, if the service may be asleep or waking up. A stopped replica
/// suspends the autoscaler.
pub fn wake_timeout(state: &State, service: &Service) -> Option<Duration> {
    let (settings, _) = service.spec.autoscaled()?;
    (settings.min == 0 && !state.has_stopped_slots(&service.id))
        .then(|| settings.wake_timeout.unwrap_or(WAKE_TIMEOUT))
}

pub(super) fn pass(draft: &mut Draft<'_>) {
    let state = draft.state();
    let measured: Vec<Arc<Service>> = (draft.load().autoscaled())
        .filter_map(|id| state.services.get(id))
        .filter(|service| service.removal.is_none() && !state.has_stopped_slots(&service.id))
        .cloned()
        .collect();
    for service in measured {
        if let Some(decision) = decide(draft, &service) {
            apply(draft, &service, decision);
        }
    }
}

/// Returns the step that is due and possible. A step that keeps the number explains an obstacle.
fn decide(draft: &mut Draft<'_>, service: &Service) -> Option<Decision> {
    let (settings, from) = service.spec.autoscaled()?;
    if from == 0 {
        let is_wanted = reading::has_waiting_request(draft.load(), service, draft.now);
        return is_wanted.then(|| Decision::new(1, "a request arrived"));
    }
    if settings.min == 0
        && has_only_exited(draft.state(), service, from, draft.now)
        && reading::has_waiting_request(draft.load(), service, draft.now)
    {
        // The request then wakes the service.
        let asleep = Decision::new(0, "its containers have exited");
        return without_loss(draft.state(), service, from, asleep);
    }
    let trend = draft.load().trend(&service.id)?;
    if !trend.is_current(service.revision, draft.now) {
        return None;
    }
    let decision = policy::decide(&settings, from, trend, &service.scaling_steps)?;
    if decision.to > from {
        let may_grow = !is_starting(draft.state(), service, from, draft.now);
        may_grow.then(|| within_capacity(draft, service, from, decision))
    } else if decision.to < from {
        without_loss(draft.state(), service, from, decision)
    } else {
        Some(decision)
    }
}

fn apply(draft: &mut Draft<'_>, service: &Service, Decision { to, reason }: Decision) {
    let Some((_, from)) = service.spec.autoscaled() else {
        return;
    };
    let last = service.scaling_steps.last();
    if to == from && last.is_some_and(|last| last.from == last.to && last.reason == reason) {
        return;
    }
    let mut scaled = service.clone();
    if to < from {
        // The `--timeout` of an earlier command does not apply.
        scaled.stop = StopRequest::default();
    }
    scaled.rescale(to, ScalingCause::Load, reason, draft.now);
    draft.push(Change::SetService(Arc::new(scaled)));
}

/// Returns whether all replicas have exited for good, at least [`EXIT_DELAY`] ago.
fn has_only_exited(state: &State, service: &Service, replicas: u32, now: Timestamp) -> bool {
    let slots = reading::replicas(state, service, replicas);
    let is_recent =
        |task: &Arc<Task>| task.status.at <= now && now.since(task.status.at) < EXIT_DELAY;
    slots.values().all(|it| *it == Replica::Exited)
        && !slot::last_tasks(state, service).any(is_recent)
}

/// Returns whether it is too early to tell that more replicas would help: none serves, or one is
/// about to.
fn is_starting(state: &State, service: &Service, replicas: u32, now: Timestamp) -> bool {
    let slots = reading::replicas(state, service, replicas);
    let is_new = |number: u32| {
        let last = slot::last(state, service, number);
        last.is_none_or(|task| now.since(task.container_created_at) < START_PATIENCE)
    };
    !slots.values().any(|it| *it == Replica::Serving)
        || (slots.iter()).any(|(number, it)| *it == Replica::Unavailable && is_new(*number))
}

/// Limits a scale-up to the replicas that get a node now. Any others would hold up each later
/// update, and make `up` fail.
fn within_capacity(
    draft: &mut Draft<'_>,
    service: &Service,
    from: u32,
    wanted: Decision,
) -> Decision {
    let mark = draft.mark();
    apply(draft, service, wanted.clone());
    services::pass(draft);
    let open = gate::pass(draft);
    let open = allocate::pass(draft, open);
    place::pass(draft, open);
    let unplaced = (from + 1..=wanted.to).find_map(|number| {
        let task = slot::last(draft.state(), service, number)?;
        (task.status.state < TaskState::Assigned).then(|| (number, task.status.reason.clone()))
    });
    draft.rewind(mark);
    match unplaced {
        None => wanted,
        Some((number, _)) if number > from + 1 => Decision::new(number - 1, wanted.reason),
        Some((_, reason)) => {
            Decision::new(from, format!("another replica could not start: {reason}"))
        }
    }
}

/// Allows a scale-down only if the remaining replicas serve, and the others have no data.
fn without_loss(state: &State, service: &Service, from: u32, wanted: Decision) -> Option<Decision> {
    let remaining = reading::replicas(state, service, wanted.to);
    if !service.rollout.is_finished() || remaining.values().any(|it| *it == Replica::Unavailable) {
        return None;
    }
    if let Some((number, _)) = remaining.iter().find(|(_, it)| **it == Replica::Exited) {
        let name = service.container_name(*number);
        return Some(Decision::new(
            from,
            format!("{name} has exited, and the others do its work"),
        ));
    }
    let with_data: BTreeSet<&String> = (state.service_tasks(&service.id))
        .filter(|task| task.slot > wanted.to)
        .filter(|task| data::keeps_anonymous_volumes(service, task))
        .map(|task| &task.name)
        .collect();
    Some(match with_data.first() {
        None => wanted,
        Some(name) => Decision::new(
            from,
            format!(
                "{name} has anonymous volumes: mount a `tmpfs` or a named volume on each `VOLUME` of its image"
            ),
        ),
    })
}
