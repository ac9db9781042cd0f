//! Keeps a service's `pre_start` steps in line with its deployed version. They are services of their
//! own, so `scale` or `start` would otherwise run a step of another version on live data.

use std::sync::Arc;

use wharfie_model::pre_start::{self, is_step_of};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::slot::Hold;
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState};

use super::{keeps_definition, new_service};
use crate::control_plane::command::DeployOptions;
use crate::control_plane::{CommandError, history, services};
use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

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

/// Gives a service the steps of the version that it has just begun to roll back to, without running
/// them.
pub(crate) fn roll_back(draft: &mut Draft<'_>, back: &Service) {
    let stack = back.stack.as_deref().unwrap_or_default();
    for step in deployed(draft.state(), back) {
        if !back.spec.depends_on.contains_key(&step.spec.name) {
            services::remove(draft, &step, StopRequest::default());
        }
    }
    for name in back.spec.depends_on.keys() {
        let earlier = earlier_definition(draft.state(), stack, &back.spec, name);
        let Some(mut spec) = earlier
            .filter(|it| is_step_of(it, &back.spec.name))
            .cloned()
        else {
            continue;
        };
        pre_start::inherit(&mut spec, &back.spec);
        if draft.state().service_named(stack, name).is_none() {
            new_service(draft, stack, &spec, &DeployOptions::default());
        }
        if let Some(step) = draft.state().service_named(stack, name).cloned() {
            redefine(draft, &step, spec);
        }
    }
}

/// Replaces a step's definition. It keeps its version number, since a new one would run it.
fn redefine(draft: &mut Draft<'_>, step: &Service, spec: ServiceSpec) {
    let state = draft.state();
    let mut changed = step.clone();
    changed.removal = None;
    changed.spec = Arc::new(spec);
    changed.versions.insert(step.version, changed.spec.clone());
    let has_completed = |task: &Arc<Task>| {
        task.version == step.version
            && task.status.state == TaskState::Complete
            && task.desired != DesiredState::Remove
    };
    let slots = slot::layout(state, &changed);
    let mut unfinished: Vec<Arc<Task>> = Vec::new();
    if !(slots.keys()).all(|number| slot::last(state, step, *number).is_some_and(has_completed)) {
        // As after `rm`, the step stays out of the way until a command needs it.
        unfinished.extend(state.service_tasks(&step.id).cloned());
        slot::stop(draft, &step.id, slots.into_keys(), &[Hold::Removed]);
    }
    draft.push(Change::SetService(Arc::new(changed)));
    for task in unfinished {
        slot::dismiss(draft, step, &task);
    }
}

/// Returns a dependency as it was deployed along with the restored version. Its own previous version
/// serves only once the history has dropped that deployment, since it may have failed too.
fn earlier_definition<'a>(
    state: &'a State,
    stack: &'a str,
    back: &ServiceSpec,
    name: &str,
) -> Option<&'a ServiceSpec> {
    let is_restored = |spec: &ServiceSpec| {
        spec.container.with_current_names() == back.container.with_current_names()
            && spec.content_digest == back.content_digest
    };
    let recorded = history::deployments(state, stack)
        .map(|deployment| &deployment.definition.services)
        .filter(|services| services.get(&back.name).is_some_and(is_restored))
        .filter_map(|services| services.get(name));
    recorded.last().or_else(|| {
        let step = state.service_named(stack, name)?;
        step.versions
            .get(&step.rollout.previous?)
            .map(AsRef::as_ref)
    })
}

fn deployed(state: &State, service: &Service) -> Vec<Arc<Service>> {
    let services = state.stack_services(service.stack.as_deref().unwrap_or_default());
    let steps = services
        .filter(|step| step.removal.is_none() && is_step_of(&step.spec, &service.spec.name));
    steps.cloned().collect()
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
