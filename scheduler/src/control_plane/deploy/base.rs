//! Keeps a deployment from undoing a command that began after it (guarantee C11).
//!
//! ```text
//! up ─► base ─► pulls, snapshots ───────────────► the leader applies it, unless that undoes …
//!                      … stop, down, scale, rollback or up ─┘
//! ```
//!
//! If two deployments overlap, the one that was requested later wins, whichever reaches the leader first. The managers'
//! clocks decide only that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use crate::control_plane::{CommandError, history};
use crate::state::State;

/// What a stack was like when a deployment was requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// By the clock of the manager that has received the request.
    pub(super) requested_at: Timestamp,
    /// The time of the last decision that the manager knew.
    known_until: Timestamp,
    /// Whether a user had stopped it, by service.
    is_stopped: BTreeMap<String, bool>,
}

impl Base {
    pub fn of(state: &State, stack: &str, now: Timestamp) -> Self {
        let services = state
            .stack_services(stack)
            .filter(|service| service.removal.is_none());
        let services =
            services.map(|service| (service.spec.name.clone(), is_stopped(state, service)));
        Self {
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
        &self,
        before: &State,
        after: &State,
        stack: &str,
    ) -> Result<(), CommandError> {
        let later = history::deployments(before, stack).filter(|record| {
            record.at > self.known_until && record.requested_at > self.requested_at
        });
        let deployed: BTreeSet<&String> = later.flat_map(|record| record.affected()).collect();
        let is_undone = |name: &&String| {
            let was_stopped = self.is_stopped.get(*name).copied();
            match (present(before, stack, name), present(after, stack, name)) {
                (None, None) => false,
                (None, Some(_)) => deployed.contains(name) || was_stopped.is_some(),
                (Some(_), None) => deployed.contains(name),
                (Some(old), Some(new)) => {
                    let is_changed = old.version != new.version || old.spec != new.spec;
                    let is_started = is_stopped(before, old) && !is_stopped(after, new);
                    is_changed && deployed.contains(name)
                        || is_started && was_stopped == Some(false)
                }
            }
        };
        let mut names = self.is_stopped.keys().chain(deployed.iter().copied());
        match names.find(is_undone) {
            Some(service) => Err(CommandError::Overtaken {
                service: service.clone(),
            }),
            None => Ok(()),
        }
    }
}

fn present<'a>(state: &'a State, stack: &str, name: &str) -> Option<&'a Arc<Service>> {
    state
        .service_named(stack, name)
        .filter(|service| service.removal.is_none())
}

fn is_stopped(state: &State, service: &Service) -> bool {
    match &service.job {
        Some(job) if service.is_scheduled() => job.is_stopped,
        _ => state.has_stopped_slots(&service.id),
    }
}
