//! Keeps a deployment from undoing a command that began after it (guarantee C11).
//!
//! ```text
//! up ─► base ─► pulls, snapshots ───────────────► the leader applies it, unless that undoes …
//!                      … stop, down, scale, rollback or up ─┘
//! ```
//!
//! If two deployments overlap, the one that was requested later wins, whichever reaches the leader first. The managers'
//! clocks decide only that.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::deploy_options::Base;
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use crate::control_plane::{CommandError, history};
use crate::state::State;

/// Returns the base of a deployment that is requested now.
pub fn base_of(state: &State, stack: &str, now: Timestamp) -> Base {
    let services = state
        .stack_services(stack)
        .filter(|service| service.removal.is_none());
    let services = services.map(|service| (service.spec.name.clone(), is_stopped(state, service)));
    Base {
        requested_at: now,
        known_until: state.at,
        is_stopped: services.collect(),
    }
}

/// Compares the states right before and after the deployment.
///
/// # Errors
///
/// [`CommandError::Overtaken`] if it brings back, starts or changes a service that a later command has removed,
/// stopped or changed.
pub(super) fn check(
    base: &Base,
    before: &State,
    after: &State,
    stack: &str,
) -> Result<(), CommandError> {
    let later = history::deployments(before, stack)
        .filter(|record| record.at > base.known_until && record.requested_at > base.requested_at);
    let deployed: BTreeSet<&String> = later.flat_map(|record| record.affected()).collect();
    let is_undone = |name: &&String| {
        let was_stopped = base.is_stopped.get(*name).copied();
        match (present(before, stack, name), present(after, stack, name)) {
            (None, None) => false,
            (None, Some(_)) => deployed.contains(name) || was_stopped.is_some(),
            (Some(_), None) => deployed.contains(name),
            (Some(old), Some(new)) => {
                let is_changed = old.version != new.version || old.spec != new.spec;
                let is_started = is_stopped(before, old) && !is_stopped(after, new);
                is_changed && deployed.contains(name) || is_started && was_stopped == Some(false)
            }
        }
    };
    let mut names = base.is_stopped.keys().chain(deployed.iter().copied());
    match names.find(is_undone) {
        Some(service) => Err(CommandError::Overtaken {
            service: service.clone(),
        }),
        None => Ok(()),
    }
}

fn present<'a>(state: &'a State, stack: &str, name: &str) -> Option<&'a Arc<Service>> {
    state
        .service_named(stack, name)
        .filter(|service| service.removal.is_none())
}

pub(in crate::control_plane) fn is_stopped(state: &State, service: &Service) -> bool {
    match &service.job {
        Some(job) if service.is_scheduled() => job.is_stopped,
        _ => state.has_stopped_slots(&service.id),
    }
}
