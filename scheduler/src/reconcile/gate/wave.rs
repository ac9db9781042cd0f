//! Updates go in waves: a service keeps its old containers until the updates of its dependencies have succeeded.
//!
//!     db:   updating ─► completed
//!     api:  waiting ─────────────► updating ─► paused
//!     web:  waiting ─────────────────────────► held; its old containers go on serving
//!
//! Only updates of the same deployment, or of a later one, count. Canaries hold no dependent back: they wait for a user.

use std::collections::BTreeSet;

use super::Gate;
use crate::dependency;
use crate::model::rollout::RolloutPhase;
use crate::model::service::{Dependency, Service};
use crate::model::task::{DesiredState, Task, WaitsFor};
use crate::model::time::Timestamp;
use crate::reconcile::slot;
use crate::state::State;

/// The gate for a container that is to replace a running one of another version. Open for all others.
pub(super) fn gate(state: &State, service: &Service, task: &Task) -> Gate {
    let is_update = service.rollout.phase == RolloutPhase::Updating
        && task.version == service.version
        && task.waits_for == WaitsFor::Dependencies;
    if !is_update {
        return Gate::Open;
    }
    let replaces_running = || {
        state.service_tasks(&service.id).any(|old| {
            let runs = old.desired == DesiredState::Running && slot::is_live(old);
            old.slot == task.slot && old.version != task.version && runs
        })
    };
    match of_dependencies(state, service) {
        Some(gate) if replaces_running() => gate,
        _ => Gate::Open,
    }
}

/// The end of the last update that the service has waited for: the deadlines of its own containers count from there.
pub(in crate::reconcile) fn released_at(state: &State, service: &Service) -> Timestamp {
    let earlier = earlier_waves(state, service).into_iter();
    let ends = earlier.filter_map(|(_, other)| other.rollout.ended_at);
    ends.max().unwrap_or_default()
}

/// The worst state of the earlier waves; `None` if they hold nothing back.
fn of_dependencies(state: &State, service: &Service) -> Option<Gate> {
    let mut waiting = None;
    for (dependency, other) in earlier_waves(state, service) {
        let name = &other.spec.name;
        let failure = match other.rollout.phase {
            RolloutPhase::Deploying | RolloutPhase::Canary | RolloutPhase::Completed => continue,
            RolloutPhase::Updating | RolloutPhase::RollingBack => {
                waiting.get_or_insert_with(|| format!("waiting for the update of {name}"));
                continue;
            }
            RolloutPhase::Paused | RolloutPhase::RollbackPaused => "is paused",
            RolloutPhase::RolledBack => "was rolled back",
        };
        if dependency.required {
            let reason = format!("the update of dependency {name} {failure}");
            return Some(Gate::Failed(reason));
        }
    }
    waiting.map(Gate::Waiting)
}

/// The direct and indirect dependencies whose rollouts have begun with that of the service, or later.
fn earlier_waves<'a>(state: &'a State, service: &'a Service) -> Vec<(&'a Dependency, &'a Service)> {
    let stack = service.stack.as_deref().unwrap_or_default();
    // A container loses the namespaces and volumes of a replaced owner at once: its successor cannot wait.
    let owners = dependency::shared_with(&service.spec).into_iter();
    let mut seen: BTreeSet<&str> = owners.map(|(_, owner)| owner).collect();
    let (mut unvisited, mut waves) = (vec![service], Vec::new());
    while let Some(dependent) = unvisited.pop() {
        for (name, dependency) in &dependent.spec.depends_on {
            let found = state.service_named(stack, name);
            let Some(other) = found.filter(|_| seen.insert(name)) else {
                continue;
            };
            unvisited.push(other);
            if other.rollout.started_at >= service.rollout.started_at {
                waves.push((dependency, other.as_ref()));
            }
        }
    }
    waves
}
