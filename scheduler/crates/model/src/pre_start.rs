//! What a `pre_start` step takes from its service.
//!
//! As in Docker Compose, it shares the service's networks, mounts and variables, but not its process
//! settings, limits or privileges.

use std::sync::Arc;

use crate::container::{ContainerSpec, NetworkAttachment, NetworkMode};
use crate::service::{Placement, ServiceMode, ServiceSpec};

/// Returns whether this is a step of the named service.
pub fn is_step_of(step: &ServiceSpec, service: &str) -> bool {
    step.pre_start_of.as_deref() == Some(service)
}

/// Returns the mode of a step whose service has this mode.
pub fn mode(step: &ServiceSpec, service: ServiceMode) -> ServiceMode {
    let completions = match service {
        ServiceMode::Global | ServiceMode::GlobalJob if step.per_replica => {
            return ServiceMode::GlobalJob;
        }
        ServiceMode::Replicated { replicas: count }
        | ServiceMode::ReplicatedJob {
            completions: count, ..
        } if step.per_replica => count,
        ServiceMode::Replicated { .. }
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::Standalone { .. }
        | ServiceMode::Global
        | ServiceMode::GlobalJob => 1,
    };
    ServiceMode::ReplicatedJob {
        completions,
        concurrent: 0,
    }
}

/// Gives a step the attributes that it cannot set itself.
pub fn inherit(step: &mut ServiceSpec, service: &ServiceSpec) {
    step.mode = mode(step, service.mode);
    step.placement = Placement {
        max_replicas_per_node: 0,
        ..service.placement.clone()
    };
    step.content_digest.clone_from(&service.content_digest);
    let service = ContainerSpec::clone(&service.container);
    step.container = Arc::new(ContainerSpec {
        platform: service.platform,
        pull_policy: service.pull_policy,
        logging: service.logging,
        network: without_identity(service.network),
        dns: service.dns,
        dns_search: service.dns_search,
        dns_options: service.dns_options,
        extra_hosts: service.extra_hosts,
        mounts: service.mounts,
        volumes_from: service.volumes_from,
        secrets: service.secrets,
        configs: service.configs,
        // Files in the mounts must have the same owners in the step and in the service.
        userns: service.userns,
        ..ContainerSpec::clone(&step.container)
    });
}

/// Passes a change of a service on to its step, for an update without the Compose file. An image or a
/// variable counts as inherited if it equals the service's.
pub fn apply_change(step: &mut ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) {
    inherit(step, new);
    let (own, old, new) = (
        Arc::make_mut(&mut step.container),
        &old.container,
        &new.container,
    );
    if own.image == old.image {
        own.image.clone_from(&new.image);
    }
    let mut overrides = std::mem::replace(&mut own.environment, new.environment.clone());
    overrides.retain(|name, value| old.environment.get(name) != Some(value));
    own.environment.extend(overrides);
}

/// Returns a service's networks without the aliases and addresses that clients use to reach it.
fn without_identity(mut mode: NetworkMode) -> NetworkMode {
    if let NetworkMode::Attached(networks) = &mut mode {
        for network in networks {
            *network = NetworkAttachment {
                network: std::mem::take(&mut network.network),
                priority: network.priority,
                gateway_priority: network.gateway_priority,
                ..NetworkAttachment::default()
            };
        }
    }
    mode
}
