//! Finds the definitions that [`autoscale`](crate::autoscale) cannot apply to.

use crate::autoscale::{Autoscale, AutoscaleError, cpu_limit_millis, full_cpu_millis};
use crate::container::{MountSource, NetworkAttachment};
use crate::content_template::is_template;
use crate::dependency::shared_with;
use crate::pre_start::is_step_of;
use crate::service::{DependencyCondition, ServiceMode, ServiceSpec};

/// Checks a service's `autoscale`, if it has one. `stack` has the services next to it.
///
/// # Errors
///
/// Returns the first reason why it cannot work.
pub fn check<'a>(
    spec: &ServiceSpec,
    stack: impl IntoIterator<Item = &'a ServiceSpec>,
) -> Result<(), AutoscaleError> {
    let Some(settings) = &spec.policy.autoscale else {
        return Ok(());
    };
    check_replicas(spec)?;
    check_settings(settings, spec)?;
    (stack.into_iter()).try_for_each(|other| check_neighbor(settings, spec, other))
}

fn check_settings(settings: &Autoscale, spec: &ServiceSpec) -> Result<(), AutoscaleError> {
    let targets = [settings.cpu, settings.requests];
    let needs_target = settings.max > settings.min_awake() && targets == [None, None];
    let limit = cpu_limit_millis(&spec.container);
    let is_unreachable = settings.cpu.zip(limit).is_some_and(|(percent, limit)| {
        full_cpu_millis(&spec.container).saturating_mul(percent.into()) > limit.saturating_mul(90)
    });
    if settings.max < settings.min_awake() {
        Err(AutoscaleError::EmptyRange)
    } else if needs_target || targets.contains(&Some(0)) {
        Err(AutoscaleError::NoTarget)
    } else if is_unreachable {
        Err(AutoscaleError::UnreachableCpu)
    } else if settings.min == 0 && !spec.gets_requests() {
        Err(AutoscaleError::NothingWakes)
    } else if settings.requests.is_some() && !spec.gets_requests() {
        Err(AutoscaleError::NothingCounts)
    } else if settings.min == 0 && !spec.container.ports.is_empty() {
        Err(AutoscaleError::PublishedPorts)
    } else {
        Ok(())
    }
}

/// Checks that replicas can come and go.
fn check_replicas(spec: &ServiceSpec) -> Result<(), AutoscaleError> {
    let container = &spec.container;
    let is_fixed = |it: &NetworkAttachment| it.has_fixed_address() || it.mac_address.is_some();
    let mut writable = container.mounts.iter().filter(|mount| !mount.read_only);
    let own_data = writable.find(|mount| match &mount.source {
        MountSource::Volume { name: source, .. } | MountSource::Bind { path: source, .. } => {
            is_template(source) && source.contains(".Task.")
        }
        MountSource::Anonymous { .. } => true,
        MountSource::Image { .. } | MountSource::Tmpfs { .. } => false,
    });
    if !matches!(spec.mode, ServiceMode::Replicated { .. }) {
        Err(AutoscaleError::NotReplicated)
    } else if spec.container_name.is_some() {
        Err(AutoscaleError::FixedName)
    } else if container.requested_networks().iter().any(is_fixed) {
        Err(AutoscaleError::FixedAddress)
    } else if let Some(mount) = own_data {
        Err(AutoscaleError::OwnData(mount.target.clone()))
    } else if let Some((_, owner)) = shared_with(spec).first() {
        Err(AutoscaleError::Shared((*owner).to_owned()))
    } else {
        Ok(())
    }
}

fn check_neighbor(
    settings: &Autoscale,
    spec: &ServiceSpec,
    other: &ServiceSpec,
) -> Result<(), AutoscaleError> {
    let condition = other.depends_on.get(&spec.name).map(|it| it.condition);
    let mut servers = (other.routes.iter()).filter_map(|it| it.rules.forward_auth.as_ref());
    let is_asked = servers.any(|server| server.service.as_ref() == Some(&spec.name));
    if other.per_replica && is_step_of(other, &spec.name) {
        Err(AutoscaleError::PerReplicaStep)
    } else if (shared_with(other).iter()).any(|(_, owner)| *owner == spec.name) {
        Err(AutoscaleError::Shared(other.name.clone()))
    } else if condition == Some(DependencyCondition::ServiceCompletedSuccessfully) {
        Err(AutoscaleError::Awaited(other.name.clone()))
    } else if is_asked && settings.follows_requests() {
        Err(AutoscaleError::ForwardAuth(other.name.clone()))
    } else {
        Ok(())
    }
}
