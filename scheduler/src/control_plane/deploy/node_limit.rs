//! Gives the services of a deployment the [limit](wharfie_model::node_limit) of their stack.

use std::sync::Arc;

use wharfie_model::node::Node;
use wharfie_model::node_limit::NodeLimit;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;

use crate::control_plane::command::DeployOptions;
use crate::reconcile::place::violates_constraints;
use crate::state::State;

/// Returns the limit that a stack has after a deployment.
pub(super) fn of<'a>(
    state: &'a State,
    stack: &str,
    options: &'a DeployOptions,
) -> Option<&'a NodeLimit> {
    let known = || state.stacks.get(stack)?.node_limit.as_ref();
    options.node_limit.as_ref().or_else(known)
}

/// An administrator's service goes beyond the limit if its own constraints leave it no other node.
pub(super) fn apply(state: &State, stack: &mut Stack, options: &DeployOptions) {
    let nodes = || state.nodes.values().map(Arc::as_ref);
    let limit = of(state, &stack.name, options).filter(|limit| limit.applies_to(nodes()));
    for spec in stack.services.values_mut() {
        spec.node_limit = None;
        let fits = |limit: &NodeLimit, spec: &ServiceSpec| {
            let is_suitable = |node: &Node| limit.allows(node) && !violates_constraints(spec, node);
            spec.own_constraints().next().is_none() || nodes().any(is_suitable)
        };
        let own = limit.filter(|limit| spec.author.is_some() || fits(limit, spec));
        spec.node_limit = own.cloned();
    }
}
