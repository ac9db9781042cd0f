//! Limits the number of containers in a stack, and the bytes that the managers replicate for it.
//!
//! Every manager keeps a record for each container, even if no node has room for it. A mistyped number would otherwise
//! exhaust their memory.

use std::collections::BTreeMap;

use serde::Serialize;
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;

use crate::control_plane::error::CommandError;
use crate::state::{Change, State};

const MAX_CONTAINERS: u64 = 10_000;
/// Many decisions write a service again, with all its versions.
const MAX_DEFINITION_BYTES: usize = 4 << 20;
/// A much larger log entry would never reach the other managers, and would block all later ones.
const MAX_WRITTEN_BYTES: usize = 48 << 20;

/// Checks everything in a stack except for its secrets and configs.
pub(super) fn check_definition(stack: &Stack) -> Result<(), CommandError> {
    let resources = (&stack.networks, &stack.volumes);
    let files = (&stack.working_dir, &stack.config_files);
    let bytes = encoded_len(&(&stack.services, resources, files));
    check_bytes(&stack.name, "definition", bytes, MAX_DEFINITION_BYTES)
}

/// Checks what a deployment adds to the log.
pub(super) fn check_written(stack: &str, changes: &[Change]) -> Result<(), CommandError> {
    let what = "deployment, with its encoded secrets and configs,";
    check_bytes(stack, what, encoded_len(&changes), MAX_WRITTEN_BYTES)
}

fn check_bytes(stack: &str, what: &str, bytes: usize, limit: usize) -> Result<(), CommandError> {
    if bytes <= limit {
        return Ok(());
    }
    Err(CommandError::TooManyBytes {
        stack: stack.to_owned(),
        what: what.to_owned(),
        mebibytes: bytes.div_ceil(1 << 20),
        limit: limit >> 20,
    })
}

/// Returns the size in the log. What cannot be encoded exceeds every limit.
pub(in crate::control_plane) fn encoded_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |bytes| bytes.len())
}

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
pub(super) fn containers(spec: &ServiceSpec) -> u64 {
    let count = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { completions, .. } => completions,
        ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::Standalone { .. } => 1,
    };
    let scaled = spec.autoscaled().map_or(0, |(settings, _)| settings.max);
    count.max(scaled).into()
}
