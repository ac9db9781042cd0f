//! Rejects commands that would leave canaries without a baseline or without requests.

use std::sync::Arc;

use wharfie_model::http_route::HttpRoute;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use crate::control_plane::CommandError;
use crate::reconcile::slot;
use crate::state::State;

/// Rejects a scale at which the canaries would be all there is, and so get every request.
pub(crate) fn check_scale(state: &State, service: &Service) -> Result<(), CommandError> {
    let Some(canary) = service
        .split_traffic()
        .and(service.spec.policy.canary.as_ref())
    else {
        return Ok(());
    };
    let mut tasks = state.service_tasks(&service.id);
    let has_baseline = tasks.any(|it| it.version != service.version && slot::is_serving(it));
    let containers = slot::layout(state, service).len();
    if has_baseline && (1..=canary.replicas as usize).contains(&containers) {
        return Err(CommandError::NoBaseline {
            service: service.spec.name.clone(),
            canaries: canary.replicas,
        });
    }
    Ok(())
}

/// Rejects replacing all containers at once, as `create` does, while the file asks for canaries.
pub(crate) fn check_not_bypassed(state: &State, service: &Service) -> Result<(), CommandError> {
    let is_baseline =
        |task: &Arc<Task>| task.desired != DesiredState::Remove && slot::has_run(task);
    if service.open_canary().is_some() && state.service_tasks(&service.id).any(is_baseline) {
        let service = service.spec.name.clone();
        return Err(CommandError::CanaryBypassed { service });
    }
    Ok(())
}

/// Rejects an update whose canaries would get no requests: a route speaks only one protocol at a time.
pub(crate) fn check_protocols(state: &State, service: &Service) -> Result<(), CommandError> {
    let serving = (state.service_tasks(&service.id)).filter(|task| slot::is_serving(task));
    let mut old = (serving.filter_map(|task| service.versions.get(&task.version)))
        .flat_map(|spec| &spec.routes);
    let is_changed = |old: &HttpRoute| {
        (service.spec.routes.iter())
            .any(|new| new.host == old.host && new.path == old.path && new.protocol != old.protocol)
    };
    if service.split_traffic().is_some() && old.any(is_changed) {
        let service = service.spec.name.clone();
        return Err(CommandError::CanaryProtocol { service });
    }
    Ok(())
}
