//! Finds the definition that a task runs.

use std::sync::Arc;

use wharfie_model::service::ServiceSpec;
use wharfie_model::task::Task;

use crate::state::State;

/// Returns the spec of the version that a task runs.
pub fn spec_of<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<ServiceSpec>> {
    let service = state.service_of(task)?;
    Some(service.versions.get(&task.version).unwrap_or(&service.spec))
}
