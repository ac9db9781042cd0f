//! Restarts the dependents with `restart: true` of a service whose containers are replaced.
//!
//! ```text
//! db:   first container replaced ─► rollout finished ─┐
//! web:  no update ────────────────────────────────────┴► restarts
//! api:  waiting ──────────────────────────────────────► updating ─► fails ─► the containers that it has kept restart
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::dependency;
use wharfie_model::id::ServiceId;
use wharfie_model::rollout::{Rollout, RolloutPhase};
use wharfie_model::service::{RollingRestart, Service};
use wharfie_model::task::{DesiredState, StopRequest, Task, WaitsFor};

use crate::reconcile::slot::{self, RerunCause};
use crate::state::{Change, Draft, is_on_node};

/// Marks a service's dependents for a restart, because one of its containers is being replaced.
/// Dependents that use the namespaces or volumes of its only container restart immediately, since
/// they lose them now.
pub(super) fn mark(draft: &mut Draft<'_>, service: &Service) {
    let known = draft.state().services.get(&service.id);
    let names = known.map(|known| known.rollout.dependents.clone());
    let Some(names) = names.filter(|names| !names.is_empty()) else {
        return;
    };
    let stack = service.stack.as_deref().unwrap_or_default();
    let shares = |name: &String| {
        let dependent = draft.state().service_named(stack, name);
        dependent.is_some_and(|dependent| {
            let mut owners = dependency::shared_with(&dependent.spec).into_iter();
            owners.any(|(_, owner)| owner == service.spec.name)
        })
    };
    let (now, later): (BTreeSet<_>, BTreeSet<_>) = names.into_iter().partition(shares);
    change(draft, &service.id, |rollout| {
        rollout.dependents.clear();
        rollout.due_dependents.extend(later);
    });
    // The sharers of several replicas follow one by one, as their nodes report the new owners.
    if slot::active(draft.state(), service).len() <= 1 {
        restart(draft, service, &now);
    }
    restart_due(draft, &service.id);
}

/// Performs the restarts that were waiting for a service's rollout to end: its own old containers,
/// and its dependents if the new containers are good.
pub(super) fn restart_due(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.state().services.get(id).cloned() else {
        return;
    };
    let rollout = &service.rollout;
    if let Some(last_task) = rollout.restart_up_to.filter(|_| rollout.has_ended()) {
        change(draft, id, |rollout| rollout.restart_up_to = None);
        if restart_containers(draft, &service, last_task, "a dependency") {
            restart(
                draft,
                &service,
                &rollout.dependents.iter().cloned().collect(),
            );
        }
    }
    if rollout.is_finished() && !rollout.due_dependents.is_empty() {
        change(draft, id, |rollout| rollout.due_dependents.clear());
        restart(draft, &service, &rollout.due_dependents);
    }
    // The rollout has replaced no container, and only a skipped slot can resume it.
    if rollout.is_finished() && rollout.skipped_slots.is_empty() && !rollout.dependents.is_empty() {
        change(draft, id, |rollout| rollout.dependents.clear());
    }
}

/// Restarts dependents. A dependent with a rollout in progress waits for it to end, since the
/// rollout may replace the containers anyway.
fn restart(draft: &mut Draft<'_>, service: &Service, names: &BTreeSet<String>) {
    let stack = service.stack.as_deref().unwrap_or_default();
    for name in names {
        let Some(dependent) = draft.state().service_named(stack, name).cloned() else {
            continue;
        };
        let rollout = &dependent.rollout;
        // The containers of the same deployment have waited for the new dependency.
        let last_task = if rollout.started_at >= service.rollout.started_at
            && rollout.tasks_before >= service.rollout.tasks_before
        {
            rollout.tasks_before
        } else {
            draft.phase_start().tasks_before
        };
        if rollout.has_ended() || rollout.phase == RolloutPhase::Deploying {
            restart_containers(draft, &dependent, last_task, &service.spec.name);
        } else {
            change(draft, &dependent.id, |rollout| {
                rollout.restart_up_to = Some(last_task);
            });
        }
    }
}

/// Restarts the containers of older versions, and those whose tasks have a number up to `last_task`. Replicas take turns.
/// Returns true if there is a container.
fn restart_containers(
    draft: &mut Draft<'_>,
    service: &Service,
    last_task: u64,
    replaced: &str,
) -> bool {
    let state = draft.state();
    let outdated: Vec<Arc<Task>> = (state.slots(&service.id).keys())
        .filter_map(|slot| slot::for_command(state, service, *slot))
        .filter(|task| task.desired == DesiredState::Running && !task.status.state.is_terminal())
        // A task that is still waiting for its dependencies must keep waiting for all of them.
        .filter(|task| is_on_node(task) || task.waits_for != WaitsFor::Dependencies)
        .filter(|task| task.id.number() <= last_task || task.version != service.version)
        .cloned()
        .collect();
    // It has been running: it must not stay down for another dependency that is stopped or has failed.
    let waits_for = WaitsFor::UnfailedDependencies;
    let stop = StopRequest {
        drain: Some(service.drain_timeout()),
        ..StopRequest::default()
    };
    let has_lost_owner = !dependency::shared_with(&service.spec).is_empty();
    if outdated.len() > 1 && !has_lost_owner && !service.is_job() {
        let restart = RollingRestart {
            version: service.version,
            pending: outdated.iter().map(|task| task.slot).collect(),
            restarted: BTreeSet::new(),
            stop,
            waits_for,
        };
        update(draft, &service.id, |service| {
            service.restart = Some(Box::new(restart))
        });
        return true;
    }
    for task in &outdated {
        let reason = format!("restarting, because {replaced} is replaced");
        slot::interrupt(draft, task, &stop, RerunCause::User(waits_for), reason);
    }
    !outdated.is_empty()
}

fn change(draft: &mut Draft<'_>, id: &ServiceId, change: impl FnOnce(&mut Rollout)) {
    update(draft, id, |service| change(&mut service.rollout));
}

fn update(draft: &mut Draft<'_>, id: &ServiceId, change: impl FnOnce(&mut Service)) {
    if let Some(service) = draft.state().services.get(id) {
        let mut changed = Service::clone(service);
        change(&mut changed);
        draft.push(Change::SetService(Arc::new(changed)));
    }
}
