//! Gives a service that rolls back the `pre_start` steps of its earlier version.

use std::sync::Arc;

use wharfie_model::deploy_options::Start;
use wharfie_model::pre_start::{self, is_step_of};
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState};

use crate::reconcile::service_rows::new_service;
use crate::reconcile::{service_rows, slot};
use crate::state::history::deployments;
use crate::state::{Change, Draft, State};

/// Gives a service the steps of the version that it has just begun to roll back to, without running
/// them.
pub fn roll_back(draft: &mut Draft<'_>, back: &Service) {
    let stack = back.stack.as_deref().unwrap_or_default();
    for step in deployed(draft.state(), back) {
        if !back.spec.depends_on.contains_key(&step.spec.name) {
            service_rows::remove(draft, &step, StopRequest::default());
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
            new_service(draft, stack, &spec, Start::Now);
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
pub fn earlier_definition<'a>(
    state: &'a State,
    stack: &'a str,
    back: &ServiceSpec,
    name: &str,
) -> Option<&'a ServiceSpec> {
    let is_restored = |spec: &ServiceSpec| {
        spec.container.with_current_names() == back.container.with_current_names()
            && spec.content_digest == back.content_digest
    };
    let recorded = deployments(state, stack)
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

pub fn deployed(state: &State, service: &Service) -> Vec<Arc<Service>> {
    let services = state.stack_services(service.stack.as_deref().unwrap_or_default());
    let steps = services
        .filter(|step| step.removal.is_none() && is_step_of(&step.spec, &service.spec.name));
    steps.cloned().collect()
}
