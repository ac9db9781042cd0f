//! Finds the services that keep their containers, but restart because of another service.
//!
//! | the service has | it restarts when the other service |
//! |---|---|
//! | `depends_on` with `restart: true` | is replaced |
//! | `volumes_from` | is replaced or scaled, or has `volumes_from` on a service that is |
//! | a shared namespace | is replaced, is scaled, starts or restarts |
//!
//! The nodes notice the last two cases, even for services that a command does not name, so the
//! passes alone do not show them.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::dependency::shared_with;
use wharfie_model::service::{Service, UpdateOrder};

use super::{Action, Plan, ServicePlan, running};
use crate::reconcile::{owners, slot};
use crate::state::State;

/// Adds these restarts to a plan, given the states before the command, right after it, and at the end.
pub(super) fn add_restarts(plan: &mut Plan, before: &State, commanded: &State, after: &State) {
    let stack = plan.stack.as_str();
    let mut reasons: BTreeMap<&str, String> = BTreeMap::new();
    let mut replaced: BTreeSet<&str> = BTreeSet::new();
    for service in commanded.stack_services(stack) {
        let name = service.spec.name.as_str();
        if is_replaced(before, after, service) {
            replaced.insert(name);
        }
        let rollout = &service.rollout;
        for dependent in rollout.dependents.iter().chain(&rollout.due_dependents) {
            let row = commanded.service_named(stack, dependent);
            let is_cause = replaced.contains(name) || !reasons.contains_key(dependent.as_str());
            if is_cause && row.is_some_and(|row| is_restarted(commanded, after, row)) {
                reasons.insert(dependent.as_str(), format!("{name} is replaced"));
            }
        }
    }
    let mut shares: Vec<(&str, &str, &str)> = Vec::new();
    for service in commanded.stack_services(stack) {
        let name = service.spec.name.as_str();
        let owners = shared_with(&service.spec).into_iter();
        shares.extend(owners.map(|(kind, owner)| (name, kind, owner)));
    }
    let planned = |name: &str| plan.services.iter().find(|service| service.name == name);
    let mut sidecars: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for &(name, kind, owner) in &shares {
        if kind == "network" && replaced.contains(owner) && planned(name).is_some_and(serves) {
            sidecars.entry(owner).or_default().push(name.to_owned());
        }
    }
    shares.retain(|(name, _, _)| planned(name).is_some_and(keeps_running));
    let mut remounted = replaced.clone();
    for &(name, kind, owner) in &shares {
        let rows = (before.service_named(stack, name)).zip(before.service_named(stack, owner));
        if rows.is_some_and(|(sharer, owner)| owners::changes_pairs(before, after, sharer, owner)) {
            reasons.insert(name, format!("{owner} is scaled"));
            remounted.extend((kind == "volumes").then_some(name));
        }
    }
    // Each round follows the chains of shared volumes and namespaces by at least one link.
    loop {
        let known = (reasons.len(), remounted.len());
        for &(name, kind, owner) in &shares {
            let is_affected = if kind == "volumes" {
                remounted.contains(owner) && remounted.insert(name)
            } else {
                replaced.contains(owner)
                    || reasons.contains_key(owner)
                    || planned(owner).is_some_and(|owner| {
                        owner.restart.is_some()
                            || owner.containers_before == 0 && owner.containers_after > 0
                    })
            };
            if is_affected {
                let event = if replaced.contains(owner) {
                    "replaced"
                } else {
                    "restarted"
                };
                reasons.insert(name, format!("{owner} is {event}"));
            }
        }
        if known == (reasons.len(), remounted.len()) {
            break;
        }
    }
    let starts_first = |name: &str| {
        let replacement = planned(name).and_then(|owner| owner.replacement.as_ref());
        replacement.is_some_and(|how| how.order == UpdateOrder::StartFirst)
    };
    let early: BTreeMap<&str, &str> = (shares.into_iter())
        .filter(|&(name, _, owner)| {
            replaced.contains(owner)
                && starts_first(owner)
                && may_move_early(commanded, stack, name, owner)
        })
        .map(|(name, _, owner)| (name, owner))
        .collect();
    for service in &mut plan.services {
        // The ports that they serve do not respond in the new container until they have moved.
        if let Some(how) = service.replacement.as_mut().filter(|how| !how.interrupts)
            && let Some(names) = sidecars.remove(service.name.as_str())
        {
            how.interrupts = true;
            how.sidecars = names;
        }
        if service.restart.is_none() && keeps_running(service) {
            service.restart = reasons.remove(service.name.as_str());
        }
        if let Some(owner) = early.get(service.name.as_str()) {
            service.restart = Some(format!(
                "{owner} is replaced (early, if {owner} is slow to become healthy)"
            ));
        }
    }
}

/// Returns whether a service may join its owner's new container before that is accepted.
fn may_move_early(state: &State, stack: &str, name: &str, owner: &str) -> bool {
    let row = |name: &str| state.service_named(stack, name);
    row(owner).is_some_and(|owner| owner.spec.container.healthcheck.is_some())
        && row(name).is_some_and(|service| owners::is_sidecar(state, service, owner))
}

/// Returns whether the passes restart one of a service's containers.
fn is_restarted(commanded: &State, after: &State, service: &Service) -> bool {
    let last_runs = running(after, service);
    running(commanded, service)
        .into_iter()
        .any(|(container, run)| {
            last_runs
                .get(container)
                .is_some_and(|last| last.id != run.id)
        })
}

/// Returns whether the sharers of one of a service's slots get another container. A new container
/// that has not been accepted yet does not count as the one that they have.
fn is_replaced(before: &State, after: &State, service: &Service) -> bool {
    // Sharers outlive a container that was removed.
    if before.slots(&service.id).is_empty() {
        return (after.service_tasks(&service.id)).any(|task| slot::has_run(task));
    }
    let container = |state: &State, number: u32| {
        let row = state.service(&service.id)?;
        slot::last(state, row, number)?;
        owners::container(state, row, number, None, None)
    };
    before.slots(&service.id).keys().any(|number| {
        let both = container(before, *number).zip(container(after, *number));
        both.is_some_and(|(old, new)| old != new)
    })
}

/// Returns whether a service has containers that run before and after the command.
fn keeps_running(service: &ServicePlan) -> bool {
    matches!(
        service.action,
        Action::Keep | Action::Update | Action::Orphan
    ) && serves(service)
}

/// Returns whether a service runs before and after the command, in the same or in new containers.
fn serves(service: &ServicePlan) -> bool {
    service.one_shot.is_none()
        && service.schedule.is_none()
        && service.containers_before.min(service.containers_after) > service.containers_started
}
