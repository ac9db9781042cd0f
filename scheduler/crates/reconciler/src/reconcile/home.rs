//! A stack's home node, which stands in for the one host that its Compose file was written for.
//!
//! The first deployment chooses it, and later ones keep it, whichever node they come through:
//!
//! 1. the node with data that the stack has kept since `down`, preferring the deploying node;
//! 2. the deploying node, if it accepts the stack's containers;
//! 3. the node of the first container that needs a home node. This also replaces a node that was removed.
//!
//! [`ties`](super::ties) says which services must run there.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::content_template::is_template;
use wharfie_model::copies::Copies;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::node_limit::NodeLimit;
use wharfie_model::service::{ServiceMode, ServiceSpec};
use wharfie_model::stack::StackRecord;
use wharfie_model::survey::Survey;

use super::data::{self, Access, host_paths, records};
use crate::state::{Change, Draft, State};

/// Returns a stack's home node, unless it has none yet or the node was removed.
pub fn of<'a>(state: &'a State, stack: &str) -> Option<&'a NodeId> {
    let home = state.stacks.get(stack)?.home.as_ref();
    home.filter(|home| state.nodes.contains_key(*home))
}

/// Returns whether a stack's [limit](StackRecord::node_limit) allows a node.
pub(super) fn is_within_limit(state: &State, stack: &str, node: &Node) -> bool {
    node_limit(state, stack).is_none_or(|limit| limit.allows(node))
}

/// Returns a stack's [limit](StackRecord::node_limit), if it is in force.
pub fn node_limit<'a>(state: &'a State, stack: &str) -> Option<&'a NodeLimit> {
    let limit = state.stacks.get(stack)?.node_limit.as_ref();
    limit.filter(|limit| limit.applies_to(state.nodes.values().map(Arc::as_ref)))
}

/// Stores the home node and the nodes with devices, after a deployment has stored its services.
pub fn record(draft: &mut Draft<'_>, stack: &str, survey: &Survey) {
    let state = draft.state();
    let Some(known) = state.stacks.get(stack) else {
        return;
    };
    let home = of(state, stack).or_else(|| choose(state, stack, &survey.origin));
    let record = StackRecord {
        device_nodes: device_nodes(state, known, home, survey),
        home: home.cloned(),
        ..StackRecord::clone(known)
    };
    if record != **known {
        draft.push(Change::SetStack(Arc::new(record)));
    }
}

/// Makes a node the home node of a stack that has none.
pub(super) fn settle(draft: &mut Draft<'_>, stack: &str, node: &NodeId) {
    let known = draft.state().stacks.get(stack);
    if let Some(known) = known.filter(|_| of(draft.state(), stack).is_none()) {
        let record = StackRecord {
            home: Some(node.clone()),
            ..StackRecord::clone(known)
        };
        draft.push(Change::SetStack(Arc::new(record)));
    }
}

/// Returns whether a container of this definition creates data that belongs on the home node. Replicas with volumes of
/// their own are meant to outlast a node, so they spread.
pub(super) fn creates_data(state: &State, stack: &str, spec: &ServiceSpec) -> bool {
    let is_single = spec.mode == ServiceMode::Replicated { replicas: 1 };
    let written = data::mounted(stack, &spec.container, Access::Write);
    // A reader decides about the node too, if it comes before the writer.
    let is_data = |data: &Data| match data {
        Data::HostPath { path, .. } => {
            written.contains(data) || host_paths::is_stateful(state, stack, path)
        }
        Data::Volume { .. } | Data::AnonymousVolumes { .. } => true,
    };
    let is_new = |data: &Data| {
        let is_shared = matches!(data, Data::Volume { name }
            if state.volumes.get(name).is_some_and(|volume| volume.spec.is_shared()));
        !is_shared
            && (is_single || !is_template(data.name()))
            && !records::copies(state, data).is_some_and(Copies::is_bound)
            && is_data(data)
    };
    let container = &spec.container;
    let has_anonymous_volumes = || {
        let is_mounted = |path: &String| container.mounts.iter().any(|it| it.target == *path);
        let mut of_image = container.pin.iter().flat_map(|pin| &pin.volumes);
        of_image.any(|path| !is_mounted(path))
            || (container.mounts.iter())
                .any(|it| matches!(it.source, MountSource::Anonymous { .. }))
    };
    spec.placement.spread.is_empty()
        && !spec.mode.is_on_each_node()
        && ((data::mounted(stack, container, Access::Any).iter()).any(is_new)
            || is_single && has_anonymous_volumes())
}

fn choose<'a>(state: &'a State, stack: &str, origin: &NodeId) -> Option<&'a NodeId> {
    let holders: Vec<&NodeId> = (state.stack_services(stack))
        .filter(|service| !service.spec.has_own_placement())
        .flat_map(|service| data::mounted(stack, &service.spec.container, Access::Write))
        .filter_map(|data| records::copies(state, &data)?.primary())
        .collect();
    let deploying = (state.nodes.get(origin))
        .filter(|node| {
            node.state() == NodeState::Ready && node.availability == Availability::Active
        })
        .filter(|node| is_within_limit(state, stack, node))
        .map(|node| &node.id);
    let own = holders.iter().find(|node| **node == origin);
    own.or(holders.first()).copied().or(deploying)
}

/// A service keeps its node while that may have its devices, and while no other node has them: they may be unplugged.
fn device_nodes(
    state: &State,
    known: &StackRecord,
    home: Option<&NodeId>,
    survey: &Survey,
) -> BTreeMap<String, NodeId> {
    let node_of = |spec: &ServiceSpec| {
        spec.container.host_devices().next()?;
        let may_have_all = |node: &&NodeId| {
            (spec.container.host_devices()).all(|path| !survey.is_missing(node, path))
        };
        let recorded = known.device_nodes.get(&spec.name);
        let current = (recorded.filter(|node| state.nodes.contains_key(*node))).or(home);
        let mut candidates = current.into_iter().chain(home).chain(survey.found.keys());
        let node = candidates.find(may_have_all).or(current)?;
        (Some(node) != home).then(|| (spec.name.clone(), node.clone()))
    };
    let services = state.stack_services(&known.name);
    services.filter_map(|it| node_of(&it.spec)).collect()
}
