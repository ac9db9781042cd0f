//! The nodes whose loss would stop a service of a stack, because no other node can take it over.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::id::NodeId;
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use crate::reconcile::data::{self, Access, records};
use crate::reconcile::{own_volumes, place, slot, ties};
use crate::state::State;

/// Returns the names of such services, by the name of their node. It is empty on a single host.
pub(super) fn of(state: &State, stack: &str) -> BTreeMap<String, Vec<String>> {
    let mut required: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let services = (state.stack_services(stack))
        .filter(|service| state.nodes.len() > 1 && service.removal.is_none());
    for service in services {
        let node = only_node(state, stack, service).and_then(|id| state.nodes.get(id));
        if let Some(node) = node.filter(|_| !slot::runs_once(state, service)) {
            let names = required.entry(node.name().to_owned()).or_default();
            names.push(service.spec.name.clone());
        }
    }
    required
}

/// Returns the node of all replicas, if none of them could run elsewhere.
fn only_node<'a>(state: &'a State, stack: &str, service: &'a Service) -> Option<&'a NodeId> {
    let tasks = || slot::last_tasks(state, service);
    let nodes: BTreeSet<&NodeId> = tasks().filter_map(|task| task.node.as_ref()).collect();
    let node = nodes.first().copied().filter(|_| nodes.len() == 1)?;
    let has_data = |task: &Task| {
        let spec = own_volumes::with_names(state, &service.spec, task);
        let mounted = data::mounted(stack, &spec.container, Access::Any);
        let mut copies = mounted.iter().filter_map(|it| records::copies(state, it));
        data::keeps_anonymous_volumes(service, task) || copies.any(|it| it.primary() == Some(node))
    };
    let is_only_match = || {
        let mut others = state.nodes.values().filter(|other| other.id != *node);
        service.spec.constraints().next().is_some()
            && others.all(|other| place::violates_constraints(&service.spec, other))
    };
    let stays = |task: &Task| has_data(task) || ties::holding(state, service, task).is_some();
    (tasks().all(|task| stays(task)) || is_only_match()).then_some(node)
}
