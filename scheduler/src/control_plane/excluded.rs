//! `agent --remove-stack`: the way out if the definition of a stack keeps the managers from running.
//!
//! Such a manager never looks at the definitions. It replaces them with blank ones in the state that it publishes. As
//! the leader, it commits the same before it decides anything else, and the stack is then removed as by `down`.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::deployment::Deployment;
use wharfie_model::operation::Outcome;
use wharfie_model::service::{Service, ServiceSpec};

use super::error::CommandError;
use super::{history, operation, services};
use crate::operations;
use crate::state::draft::IdGenerator;
use crate::state::{Change, Draft, State};

#[derive(Debug, Default)]
pub(super) struct ExcludedStacks(pub(super) BTreeSet<String>);

impl ExcludedStacks {
    /// Fails if the state has a definition of one of the stacks.
    pub(super) fn check(&self, state: &State) -> Result<(), CommandError> {
        match self.0.iter().find(|stack| is_defined(state, stack)) {
            Some(stack) => Err(CommandError::StackExcluded {
                stack: stack.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Discards the definitions, and begins to remove the stacks. Their volumes are kept.
    pub(super) fn remove(&self, draft: &mut Draft<'_>) {
        for stack in &self.0 {
            if !is_defined(draft.state(), stack) {
                continue;
            }
            operation::deploy::end_pending(draft, stack, &Outcome::Canceled, |_| true);
            let blanks = of_stack(draft.state(), stack).map(|it| Change::SetService(blank(it)));
            let records = history::deployments(draft.state(), stack);
            let records =
                records.map(|it| Change::RemoveDeployment(Deployment::key(stack, it.number)));
            for change in Vec::from_iter(blanks.chain(records)) {
                draft.push(change);
            }
            services::remove_keeping_volumes(draft, stack);
        }
    }

    pub(super) fn hidden_in(&self, state: &State) -> State {
        if self.check(state).is_ok() {
            return state.clone();
        }
        let mut ids = IdGenerator::new([0; 32]);
        let mut draft = Draft::new(state, &mut ids, state.at);
        self.remove(&mut draft);
        draft.state().clone()
    }
}

fn is_defined(state: &State, stack: &str) -> bool {
    of_stack(state, stack).any(|it| it.removal.is_none() || *it.spec != blank_spec(&it.spec))
        || operations::pending_deployments(state, stack)
            .next()
            .is_some()
}

fn of_stack<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
    (state.services.values()).filter(move |it| it.stack.as_deref() == Some(stack))
}

fn blank(service: &Service) -> Arc<Service> {
    let spec = Arc::new(blank_spec(&service.spec));
    let versions = service.versions.keys().map(|it| (*it, spec.clone()));
    Arc::new(Service {
        versions: versions.collect(),
        spec,
        ..service.clone()
    })
}

/// Keeps what names the containers, and what stops them gracefully.
fn blank_spec(spec: &ServiceSpec) -> ServiceSpec {
    let mut blank = ServiceSpec {
        name: spec.name.clone(),
        mode: spec.mode,
        container_name: spec.container_name.clone(),
        ..ServiceSpec::default()
    };
    let container = Arc::make_mut(&mut blank.container);
    container
        .stop_signal
        .clone_from(&spec.container.stop_signal);
    container.stop_grace = spec.container.stop_grace;
    blank
}
