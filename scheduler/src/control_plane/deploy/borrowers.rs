//! Finds the services that need new containers because their `volumes_from` yields other mounts.
//!
//! A node restarts a borrower when its source's new container starts. `create` starts nothing, and
//! a rollback leaves exited services alone. The borrower would then keep writing to the old volume,
//! and switch to the new one at some later restart.

use std::collections::BTreeSet;

use wharfie_model::dependency::shared_with;
use wharfie_model::deployment::DeploymentCause;
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;

use crate::control_plane::command::{DeployOptions, Recreate, Start};
use crate::reconcile::slot;
use crate::state::State;

/// Returns the borrowers to replace, given the state before the deployment.
pub(super) fn to_replace(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    options: &DeployOptions,
    cause: DeploymentCause,
) -> BTreeSet<String> {
    if options.recreate == Recreate::Never {
        return BTreeSet::new();
    }
    let gets_other_mounts = |source: &&Service| {
        let (name, old) = (&source.spec.name, &source.spec.container);
        let new = stack.services.get(name).filter(|_| selected.contains(name));
        new.is_some_and(|new| {
            new.container.mounts != old.mounts || new.container.volumes_from != old.volumes_from
        })
    };
    let is_not_started = |service: &&Service| {
        options.start != Start::Now
            || cause != DeploymentCause::Up
                && !state
                    .service_tasks(&service.id)
                    .any(|task| slot::is_serving(task))
    };
    // A rollback does not bring back a removed container, so a new borrower could not start.
    let will_exist = |source: &&Service| {
        cause == DeploymentCause::Up || state.service_tasks(&source.id).next().is_some()
    };
    let is_left_behind = |borrower: &Service| {
        let sources = sources(state, &stack.name, borrower);
        sources.iter().any(gets_other_mounts)
            && sources.iter().all(will_exist)
            && (is_not_started(&borrower) || sources.iter().any(is_not_started))
    };
    (state.stack_services(&stack.name))
        .filter(|service| is_left_behind(service))
        .map(|service| service.spec.name.clone())
        .collect()
}

/// Returns the services in `volumes_from`, directly or through others.
fn sources<'a>(state: &'a State, stack: &str, borrower: &'a Service) -> Vec<&'a Service> {
    let (mut found, mut unvisited) = (Vec::<&Service>::new(), vec![borrower]);
    while let Some(service) = unvisited.pop() {
        for (kind, name) in shared_with(&service.spec) {
            if kind == "volumes"
                && let Some(source) = state.service_named(stack, name)
                && found.iter().all(|known| known.id != source.id)
            {
                found.push(source);
                unvisited.push(source);
            }
        }
    }
    found
}
