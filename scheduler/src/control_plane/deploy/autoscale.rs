//! Leaves the number of replicas of an autoscaled service to the autoscaler.
//!
//! | the deployment | the number of replicas |
//! |---|---|
//! | creates the service | is the one in the file |
//! | scales it | is the requested one, which must be within `min` and `max` |
//! | replaces the containers of a sleeping service | is one, so that the new version has to prove itself |
//! | does anything else | stays, as far as `min` and `max` allow |

use std::collections::BTreeSet;

use wharfie_model::autoscale::{Autoscale, ScalingCause, ScalingStep};
use wharfie_model::autoscale_check;
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::{Task, WaitsFor};
use wharfie_model::time::Timestamp;

use crate::control_plane::command::DeployOptions;
use crate::control_plane::error::CommandError;
use crate::reconcile::slot;
use crate::state::{Draft, State};

pub(in crate::control_plane) const SCALED_BY_USER: &str = "scaled by the user";

/// Checks the selected services that are autoscaled, and gives them their current number of replicas.
pub(super) fn keep_replicas(
    state: &State,
    stack: &mut Stack,
    selected: &BTreeSet<String>,
    options: &DeployOptions,
) -> Result<(), CommandError> {
    for spec in (selected.iter()).filter_map(|name| stack.services.get(name)) {
        check(spec, stack.services.values())?;
    }
    for (name, spec) in &mut stack.services {
        let Some((settings, written)) = spec.autoscaled() else {
            continue;
        };
        if options.scale.contains_key(name) {
            check_range(name, &settings, written)?;
            continue;
        }
        let old = state.service_named(&stack.name, name);
        let replicas = match old.filter(|it| it.removal.is_none()).map(|it| it.spec.mode) {
            Some(ServiceMode::Replicated { replicas }) => settings.clamp(replicas),
            Some(_) | None => settings.clamp(written),
        };
        spec.mode = ServiceMode::Replicated { replicas };
    }
    Ok(())
}

pub(super) fn check<'a>(
    spec: &ServiceSpec,
    stack: impl IntoIterator<Item = &'a ServiceSpec>,
) -> Result<(), CommandError> {
    autoscale_check::check(spec, stack).map_err(|reason| CommandError::Autoscale {
        service: spec.name.clone(),
        reason,
    })
}

/// Rejects a number of replicas that the autoscaler would not keep.
pub(in crate::control_plane) fn check_range(
    service: &str,
    settings: &Autoscale,
    replicas: u32,
) -> Result<(), CommandError> {
    if settings.clamp(replicas) == replicas {
        return Ok(());
    }
    Err(CommandError::OutsideAutoscale {
        service: service.to_owned(),
        min: settings.min,
        max: settings.max,
        replicas,
    })
}

/// Rejects going to sleep during an update. The next request would wake the unproven version.
pub(super) fn check_sleep(old: &Service, new: &ServiceSpec) -> Result<(), CommandError> {
    let falls_asleep = matches!(new.autoscaled(), Some((_, 0))) && !old.is_asleep();
    if falls_asleep && old.rollout.is_unfinished_update() {
        let service = new.name.clone();
        return Err(CommandError::SleepInUpdate { service });
    }
    Ok(())
}

/// Gives a sleeping service whose containers are replaced its first replica.
pub(super) fn wake(spec: &mut ServiceSpec) {
    if let Some((_, 0)) = spec.autoscaled() {
        spec.mode = ServiceMode::Replicated { replicas: 1 };
    }
}

/// Gives the update of a sleeping service a container to replace, which keeps serving if the update fails.
pub(super) fn start_previous_version(draft: &mut Draft<'_>, old: &Service, new: &Service) {
    let was_deployed = old.rollout.deployed_version == Some(old.version);
    if was_deployed
        && new.rollout.previous == Some(old.version)
        && slot::last(draft.state(), new, 1).is_none()
    {
        let container = Task {
            waits_for: WaitsFor::UnfailedDependencies,
            ..slot::new_container(draft, old, 1, None, None)
        };
        slot::fill(draft, container);
    }
}

/// Records how a deployment has changed the number of replicas.
pub(super) fn record(old: &Service, new: &mut Service, options: &DeployOptions, at: Timestamp) {
    let is_updated = new.version != old.version;
    let Some(((_, from), (_, to))) = old.spec.autoscaled().zip(new.spec.autoscaled()) else {
        return new.scaling_steps.clear();
    };
    let reason = if to == from {
        return;
    } else if options.scale.contains_key(&new.spec.name) {
        SCALED_BY_USER
    } else if is_updated && from == 0 {
        "an update needs a running container"
    } else {
        "a deployment changed the limits"
    };
    new.record_scaling(ScalingStep {
        at,
        from,
        to,
        cause: ScalingCause::Command,
        reason: reason.to_owned(),
    });
}
