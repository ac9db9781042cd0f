//! Keeps a stack's dependencies acyclic when one service rolls back on its own.
//!
//! A deployment may have reversed a dependency. The previous version of one service and the current
//! version of the other would then wait for each other on the next start.

use std::sync::Arc;

use wharfie_model::dependency::{Cycle, DependencyGraph};
use wharfie_model::service::Service;

use crate::state::State;

/// Removes the entries of `depends_on` that would close a cycle from a service that is rolling back.
///
/// # Errors
///
/// Returns the [`Cycle`] if it shares the namespaces or volumes of a service that depends on it.
pub(super) fn break_cycles(state: &State, mut back: Service) -> Result<Service, Cycle> {
    let Some(stack) = &back.stack else {
        return Ok(back);
    };
    let others = || {
        let others = state.stack_services(stack).filter(|it| it.id != back.id);
        others.map(|other| &*other.spec)
    };
    let graph = DependencyGraph::new(others().chain([&*back.spec]));
    let mut spec = (*back.spec).clone();
    let closes_cycle = |name: &str| graph.with_dependencies([name]).contains(&back.spec.name);
    spec.depends_on.retain(|name, _| !closes_cycle(name));
    DependencyGraph::new(others().chain([&spec])).start_order()?;
    back.spec = Arc::new(spec);
    back.versions.insert(back.version, back.spec.clone());
    Ok(back)
}
