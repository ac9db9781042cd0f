//! Replaces the content of an external secret or config while services use it.
//!
//! The running containers keep the [former content](super::former_content), and a deployment of each stack replaces them. A
//! migration or a job gets the new content with the next `up`, which would run it again.

use std::collections::BTreeMap;

use wharfie_model::content::{ContentSpec, StoredContent};
use wharfie_model::deployment::DeploymentCause;
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;

use super::command::{Dependencies, DeployOptions, Reply, Start};
use super::error::CommandError;
use super::resource::{self, ContentKind};
use super::{deploy, former_content, history};
use crate::reconcile::slot;
use crate::state::{Draft, State};

pub(super) fn replace(
    draft: &mut Draft<'_>,
    kind: ContentKind,
    mut spec: ContentSpec,
    by: &str,
) -> Result<Reply, CommandError> {
    let name = spec.name.clone();
    let Some(known) = kind.all(draft.state()).get(&name).cloned() else {
        return resource::create_content(draft, kind, spec);
    };
    if let Some(stack) = known.stack.clone() {
        let kind = kind.as_str().into();
        return Err(CommandError::ContentOfStack { kind, name, stack });
    }
    spec.is_template = known.spec.is_template;
    if spec.labels.is_empty() {
        spec.labels.clone_from(&known.spec.labels);
    }
    if spec.content != known.spec.content {
        former_content::set_aside(draft, kind, &known);
    }
    draft.push(kind.set(StoredContent {
        spec,
        ..StoredContent::clone(&known)
    }));
    for ((stack, is_stopped), services) in outdated(draft.state(), kind, &name) {
        let Some(last) = history::deployments(draft.state(), &stack).last().cloned() else {
            continue;
        };
        let options = DeployOptions {
            services,
            dependencies: Dependencies::Ignore,
            start: if is_stopped { Start::Later } else { Start::Now },
            by: by.to_owned(),
            commit: history::running_commit(draft.state(), &stack).cloned(),
            ..DeployOptions::default()
        };
        let definition = current_definition(draft.state(), &last.definition);
        deploy::deploy_because(draft, definition, &options, DeploymentCause::Up)?;
    }
    Ok(Reply::Done)
}

/// Returns the services that have a former content, by their stack and by whether they are stopped.
fn outdated(state: &State, kind: ContentKind, name: &str) -> BTreeMap<(String, bool), Vec<String>> {
    let is_outdated = |service: &Service| {
        service.removal.is_none()
            && !service.is_standalone()
            && (service.is_scheduled() || !slot::runs_once(state, service))
            && former_content::has_former(&service.spec.container, kind, name)
    };
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for service in state.services.values().filter(|it| is_outdated(it)) {
        if let Some(stack) = &service.stack {
            let key = (stack.clone(), deploy::base::is_stopped(state, service));
            let names = groups.entry(key).or_default();
            names.push(service.spec.name.clone());
        }
    }
    groups
}

/// Returns the services as they are now, which after an automatic rollback differs from the last deployment.
fn current_definition(state: &State, last: &Stack) -> Stack {
    let services = state.stack_services(&last.name);
    let mut definition = Stack {
        services: (services.filter(|service| service.removal.is_none()))
            .map(|service| (service.spec.name.clone(), service.spec.before_autoscaling()))
            .collect(),
        ..last.clone()
    };
    former_content::restore(state, &mut definition);
    deploy::storage::with_current_settings(state, definition)
}
