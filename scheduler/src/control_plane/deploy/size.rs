//! Limits the number of containers in a stack.
//!
//! Every manager keeps a record for each container, even if no node has room for it. A mistyped number would otherwise
//! exhaust their memory.

use std::collections::BTreeMap;

use wharfie_model::service::{ServiceMode, ServiceSpec};

use crate::control_plane::error::CommandError;
use crate::state::State;

const MAX_CONTAINERS: u64 = 10_000;

/// Checks the stack as it would be with these services, which replace those with the same names.
pub(super) fn check<'a>(
    state: &State,
    stack: &str,
    services: impl Iterator<Item = &'a ServiceSpec>,
) -> Result<(), CommandError> {
    let deployed = state.stack_services(stack).filter(|it| !it.is_standalone());
    let mut counts: BTreeMap<&str, u64> = deployed
        .map(|service| (service.spec.name.as_str(), containers(&service.spec)))
        .collect();
    let before: u64 = counts.values().sum();
    for spec in services {
        counts.insert(&spec.name, containers(spec));
    }
    let containers: u64 = counts.values().sum();
    match counts.into_iter().max_by_key(|(_, count)| *count) {
        Some((largest, _)) if containers > MAX_CONTAINERS.max(before) => {
            Err(CommandError::TooManyContainers {
                stack: stack.to_owned(),
                containers,
                limit: MAX_CONTAINERS,
                largest: largest.to_owned(),
            })
        }
        _ => Ok(()),
    }
}

/// Returns the most containers that a service may have. A global service counts as one, since its size is the cluster's.
fn containers(spec: &ServiceSpec) -> u64 {
    let count = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::Standalone { .. } => 1,
    };
    let scaled = spec.autoscaled().map_or(0, |(settings, _)| settings.max);
    count.max(scaled).into()
}
