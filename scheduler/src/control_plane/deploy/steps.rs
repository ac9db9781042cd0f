//! Keeps a service's `pre_start` steps in line with its deployed version. They are services of their
//! own, so `scale` or `start` would otherwise run a step of another version on live data.

use std::sync::Arc;

use wharfie_model::pre_start::{self, is_step_of};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, Task};

use super::keeps_definition;
use crate::control_plane::CommandError;
use crate::control_plane::command::DeployOptions;
use crate::reconcile::pre_start_steps::{deployed, earlier_definition};
use crate::state::State;

/// Replaces the file's steps with the deployed ones, for each service that keeps its deployed
/// definition.
pub(super) fn keep_deployed(state: &State, stack: &mut Stack, options: &DeployOptions) {
    let kept = (state.stack_services(&stack.name))
        .filter(|old| old.removal.is_none() && keeps_definition(state, old, options));
    for old in kept {
        let Some(mut main) = stack.services.get(&old.spec.name).cloned() else {
            continue;
        };
        stack.services.retain(|name, spec| {
            let is_added = is_step_of(spec, &main.name) && !old.spec.depends_on.contains_key(name);
            if is_added {
                main.depends_on.remove(name);
            }
            !is_added
        });
        let steps = deployed(state, old);
        for step in &steps {
            let name = &step.spec.name;
            let Some(condition) = old.spec.depends_on.get(name) else {
                continue;
            };
            main.depends_on.insert(name.clone(), *condition);
            let mut spec = ServiceSpec::clone(&step.spec);
            // The file must stay valid. The step keeps its deployed container all the same.
            pre_start::inherit(&mut spec, &main);
            spec.depends_on.retain(|name, _| {
                stack.services.contains_key(name) || steps.iter().any(|it| it.spec.name == *name)
            });
            stack.services.insert(name.clone(), spec);
        }
        stack.services.insert(main.name.clone(), main);
    }
}

/// Rejects a scale-up in the middle of an update, if either version has `per_replica` steps. An added
/// replica may get the old version, whose steps are gone.
pub(super) fn check_scale(
    state: &State,
    old: &Service,
    new: ServiceMode,
) -> Result<(), CommandError> {
    let (ServiceMode::Replicated { replicas: before }, ServiceMode::Replicated { replicas }) =
        (old.spec.mode, new)
    else {
        return Ok(());
    };
    let is_old =
        |task: &Arc<Task>| task.version != old.version && task.desired == DesiredState::Running;
    let previous = (old.rollout.previous).and_then(|version| old.versions.get(&version));
    let stack = old.stack.as_deref().unwrap_or_default();
    let had_steps = |spec: &Arc<ServiceSpec>| {
        (spec.depends_on.keys())
            .filter_map(|name| earlier_definition(state, stack, spec, name))
            .any(|step| step.per_replica)
    };
    let has_steps = || {
        deployed(state, old)
            .iter()
            .any(|step| step.spec.per_replica)
    };
    if replicas > before
        && old.rollout.is_unfinished_update()
        && (old.rollout.is_paused() || state.service_tasks(&old.id).any(is_old))
        && (has_steps() || previous.is_some_and(had_steps))
    {
        let service = old.spec.name.clone();
        return Err(CommandError::StepsAhead { service });
    }
    Ok(())
}

/// Returns whether this is a step that `scale` leaves stopped, because it belongs to a paused update.
/// One that `create` has prepared runs.
pub(crate) fn is_on_hold(state: &State, step: &Service) -> bool {
    owner(state, step).is_some_and(|owner| owner.rollout.is_paused())
        && (state.service_tasks(&step.id)).all(|task| task.desired != DesiredState::Ready)
}

/// Returns the service that a step belongs to, or `None` if this is no step.
pub(super) fn owner<'a>(state: &'a State, step: &Service) -> Option<&'a Arc<Service>> {
    state.service_named(step.stack.as_deref()?, step.spec.pre_start_of.as_deref()?)
}
