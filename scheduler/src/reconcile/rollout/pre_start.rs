//! Gives the `pre_start` steps of a rolled-back service their earlier definitions, without running
//! them. Otherwise the next `scale` or `start` would run a step of the rejected version.

use std::sync::Arc;

use wharfie_model::pre_start;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};

use super::slots::has_completed;
use crate::control_plane::history;
use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

/// `back` is the service's row just after its rollback has begun. The steps in `named` are rolled
/// back on their own.
pub(crate) fn roll_back(draft: &mut Draft<'_>, back: &Service, named: &[String]) {
    let services = (draft.state()).stack_services(back.stack.as_deref().unwrap_or_default());
    let steps: Vec<Arc<Service>> = services
        .filter(|step| pre_start::is_step_of(&step.spec, &back.spec.name))
        .filter(|step| step.removal.is_none() && !named.contains(&step.spec.name))
        .cloned()
        .collect();
    for step in steps {
        let state = draft.state();
        let mut restored = Service::clone(&step);
        if let Some(mut spec) = earlier_definition(state, back, &step).cloned() {
            spec.mode = pre_start::mode(&spec, back.spec.mode);
            restored.spec = Arc::new(spec);
            // A new version number would run the step.
            restored
                .versions
                .insert(step.version, restored.spec.clone());
        }
        let slots = slot::layout(state, &restored);
        let is_done = slots.keys().all(|number| {
            slot::last(state, &step, *number)
                .is_some_and(|task| task.version == step.version && has_completed(state, task))
        });
        let mut rejected: Vec<Arc<Task>> = Vec::new();
        if !is_done {
            // As after `rm`, the step stays out of the way until a command needs it.
            rejected.extend(state.service_tasks(&step.id).cloned());
            restored.stopped_slots.extend(slots.keys());
            restored.removed_slots.extend(slots.keys());
        }
        draft.push(Change::SetService(Arc::new(restored)));
        for task in rejected {
            slot::dismiss(draft, &step, &task, DesiredState::Remove);
        }
    }
}

/// Returns the step as it was deployed along with the restored version. The step's own previous
/// version serves only once the history has dropped that deployment, since it may have failed too.
fn earlier_definition<'a>(
    state: &'a State,
    back: &'a Service,
    step: &'a Service,
) -> Option<&'a ServiceSpec> {
    let is_restored = |spec: &ServiceSpec| {
        spec.container == back.spec.container && spec.content_digest == back.spec.content_digest
    };
    let deployments: Vec<_> = history::deployments(state, back.stack.as_deref()?).collect();
    let mut stacks = deployments.into_iter().map(|it| &it.definition.services);
    match stacks.rfind(|services| services.get(&back.spec.name).is_some_and(is_restored)) {
        Some(services) => services.get(&step.spec.name),
        None => step
            .versions
            .get(&step.rollout.previous?)
            .map(AsRef::as_ref),
    }
}

/// Returns whether this is a step of an update that has failed or was paused. Scaling the service
/// does not retry it.
pub(crate) fn is_of_paused_update(state: &State, step: &Service) -> bool {
    let service = (step.stack.as_deref().zip(step.spec.pre_start_of.as_deref()))
        .and_then(|(stack, name)| state.service_named(stack, name));
    service.is_some_and(|service| service.rollout.is_paused())
}
