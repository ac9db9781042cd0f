//! Updates proceed in waves: a service keeps its old containers until the updates of its
//! dependencies have succeeded.
//!
//! ```text
//! db:   updating ─► completed
//! api:  waiting ─────────────► updating ─► paused
//! web:  waiting ─────────────────────────► paused; its old containers keep serving
//! ```
//!
//! Updates that ended before this one began are ignored. Canaries do not hold dependents back,
//! since they wait for a user. The [`members`] of a cluster wait for each other in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use wharfie_model::dependency;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{Dependency, DependencyCondition, Service};
use wharfie_model::task::{Task, WaitsFor};
use wharfie_model::time::Timestamp;

use super::{Gate, members};
use crate::reconcile::{owners, slot};
use crate::state::State;

/// Returns the gate for the successors of running containers.
pub(super) fn of_service(state: &State, service: &Service) -> Gate {
    if service.rollout.phase != RolloutPhase::Updating {
        return Gate::Open;
    }
    after_earlier_waves(state, service)
}

/// Returns the gate for a container of an update, or of a service that the deployment has added. A
/// migration's changes, for example, cannot be undone.
pub(super) fn of_task(state: &State, service: &Service, task: &Task) -> Gate {
    let is_new = (service.rollout.phase == RolloutPhase::Deploying || service.is_job())
        && !service.is_scheduled()
        && task.created_at == task.container_created_at;
    let is_in_wave = task.version == service.version
        && task.waits_for == WaitsFor::Dependencies
        && (is_new
            || service.rollout.phase == RolloutPhase::Updating
            || service.rollout.is_paused() && slot::is_held_back(task));
    if !is_in_wave {
        return Gate::Open;
    }
    let gate = after_earlier_waves(state, service);
    // A service that the deployment has added replaces nothing, and its owner may need it to start.
    let is_harmless = is_new && !slot::runs_once(state, service);
    if gate != Gate::Open || is_harmless {
        return gate;
    }
    owners::awaited(state, service, task).map_or(Gate::Open, |owner| {
        Gate::Waiting(format!("waiting for the update of {owner}"))
    })
}

fn after_earlier_waves(state: &State, service: &Service) -> Gate {
    if let Some(reason) = failure(state, service) {
        return Gate::Failed(reason);
    }
    // A container immediately loses the namespaces and volumes of a replaced owner, so its
    // successor cannot wait for the owner's other slots.
    let owners: Vec<_> = dependency::shared_with(&service.spec).into_iter().collect();
    let dependencies = earlier_waves(state, service).map(|(_, other)| other);
    let awaited = dependencies
        .chain(earlier_members(state, service))
        .find(|other| {
            let phase = other.rollout.phase;
            // The rollback of a stopped service goes on only when a user starts the service,
            // unless the rollback itself has stopped it.
            let is_idle = || {
                other.rollout.goes_back()
                    && other.rollout.held_slots.is_empty()
                    && slot::active(state, other).is_empty()
            };
            matches!(phase, RolloutPhase::Updating | RolloutPhase::RollingBack)
                && !is_idle()
                && !owners.iter().any(|(_, owner)| *owner == other.spec.name)
        });
    awaited.map_or(Gate::Open, |other| {
        Gate::Waiting(format!("waiting for the update of {}", other.spec.name))
    })
}

/// Whether the update of any service has failed, by stack.
#[derive(Default)]
struct FailedStacks(BTreeMap<String, bool>);

/// Returns the reason to pause a service's update: an earlier wave has failed.
pub fn failure(state: &State, service: &Service) -> Option<String> {
    let stack = service.stack.as_deref()?;
    // Without a failure, the search would visit all transitive dependencies.
    let has_failure = || {
        let mut services = state.stack_services(stack);
        services.any(|other| failed_outcome(other).is_some())
    };
    let may_fail = (!service.spec.depends_on.is_empty()
        || service.rollout.phase == RolloutPhase::Updating)
        && state.with_memo(|FailedStacks(known)| {
            *known.entry(stack.to_owned()).or_insert_with(has_failure)
        });
    may_fail.then(|| find_failure(state, service))?
}

/// Like [`failure`], but always searches.
pub fn find_failure(state: &State, service: &Service) -> Option<String> {
    let mut required = earlier_waves(state, service)
        .filter(|(dependency, _)| !can_do_without(service, dependency));
    let of_dependency = required.find_map(|(_, other)| {
        let (name, outcome) = (&other.spec.name, failed_outcome(other)?);
        Some(format!("the update of dependency {name} {outcome}"))
    });
    // A rollback goes on: the previous version has worked for the other members.
    let is_new = !service.rollout.goes_back();
    of_dependency.or_else(|| {
        let mut members = earlier_members(state, service).filter(|_| is_new);
        members.find_map(|other| {
            let (name, outcome) = (&other.spec.name, failed_outcome(other)?);
            Some(format!(
                "the update of {name}, which runs the same image, {outcome}"
            ))
        })
    })
}

fn failed_outcome(service: &Service) -> Option<&'static str> {
    match service.rollout.phase {
        RolloutPhase::Paused | RolloutPhase::RollbackPaused => Some("was paused"),
        RolloutPhase::RolledBack => Some("was rolled back"),
        RolloutPhase::Deploying
        | RolloutPhase::Updating
        | RolloutPhase::Canary
        | RolloutPhase::Completed
        | RolloutPhase::RollingBack => None,
    }
}

/// Returns whether the failure of a dependency holds nothing back. Migrations never block a
/// rollback: an older migration often rejects the schema that a newer one created.
pub(super) fn can_do_without(service: &Service, dependency: &Dependency) -> bool {
    let is_migration = dependency.condition == DependencyCondition::ServiceCompletedSuccessfully;
    !dependency.required || is_migration && service.rollout.goes_back()
}

/// Returns the end of the last update that the service waited for. The deadlines of its own
/// containers are measured from then.
pub(in crate::reconcile) fn released_at(state: &State, service: &Service) -> Timestamp {
    let ends = earlier_waves(state, service).filter_map(|(_, other)| other.rollout.ended_at);
    ends.max().unwrap_or_default()
}

/// Returns the direct and transitive dependencies whose rollouts began no earlier than the
/// service's rollout, or were in progress at that time.
fn earlier_waves<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (&'a Dependency, &'a Service)> {
    dependencies(state, service).filter(move |(_, other)| is_concurrent(service, other))
}

/// Like [`earlier_waves`], for the members of the service's cluster. They are searched only if the caller reads on.
fn earlier_members<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Service> {
    let members = iter::once_with(move || members::before(state, service)).flatten();
    members.filter(move |other| is_concurrent(service, other))
}

fn is_concurrent(service: &Service, other: &Service) -> bool {
    let (began, rollout) = (service.rollout.started_at, &other.rollout);
    // An earlier rollback results in the version that this deployment expects.
    let was_in_progress = rollout.phase != RolloutPhase::RolledBack
        && rollout.ended_at.is_none_or(|end| end >= began);
    rollout.started_at >= began || was_in_progress
}

/// Returns the direct and transitive dependencies. The search only goes as far as the caller reads, and most callers
/// stop at a direct dependency.
fn dependencies<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (&'a Dependency, &'a Service)> {
    let stack = service.stack.as_deref().unwrap_or_default();
    let (mut unvisited, mut seen) = (vec![service], BTreeSet::new());
    let of_next = move || {
        let dependent = unvisited.pop()?;
        let found: Vec<(&Dependency, &Service)> = (dependent.spec.depends_on.iter())
            .filter(|(name, _)| !dependent.rollout.skipped_dependencies.contains(*name))
            .filter(|(name, _)| seen.insert(*name))
            .filter_map(|(name, dependency)| {
                Some((dependency, &**state.service_named(stack, name)?))
            })
            .collect();
        unvisited.extend(found.iter().map(|(_, other)| *other));
        Some(found)
    };
    iter::from_fn(of_next).flatten()
}
