//! Changes the [variables](wharfie_model::variables) of a stack. Nothing is deployed.

use std::sync::Arc;

use wharfie_model::variables::{StackVariables, VariableChanges};

use super::command::Reply;
use super::error::CommandError;
use super::history;
use crate::state::{Change, Draft, State};

pub(super) fn change(
    draft: &mut Draft<'_>,
    stack: String,
    changes: &VariableChanges,
) -> Result<Reply, CommandError> {
    let state = draft.state();
    let known = state.variables.get(&stack).cloned().unwrap_or_else(|| {
        Arc::new(StackVariables {
            stack: stack.clone(),
            ..StackVariables::default()
        })
    });
    let mut changed = known.changed(changes)?;
    let deployed = deployed_text(state, &stack);
    changed.former.retain(|(_, value)| {
        let quoted = serde_json::Value::from(value.reveal()).to_string();
        (quoted.get(1..quoted.len() - 1)).is_some_and(|text| deployed.contains(text))
    });
    if changed.values.is_empty() && changed.former.is_empty() {
        draft.push(Change::RemoveVariables(stack));
    } else if changed != *known {
        draft.push(Change::SetVariables(Arc::new(changed)));
    }
    Ok(Reply::Done)
}

/// Returns all definitions that a stack runs or can return to, as JSON.
fn deployed_text(state: &State, stack: &str) -> String {
    let services = state.stack_services(stack);
    let versions = services.flat_map(|service| service.versions.values().chain([&service.spec]));
    let history = history::deployments(state, stack).flat_map(|it| it.definition.services.values());
    let specs = versions.map(Arc::as_ref).chain(history);
    // A definition has only strings as keys, so it can be serialized.
    String::from_iter(specs.filter_map(|spec| serde_json::to_string(spec).ok()))
}
