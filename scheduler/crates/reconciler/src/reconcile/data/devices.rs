//! Volumes that mount a host directory or disk (`driver_opts: {o: bind, device: /srv/db}`), whose
//! data may predate the volume.
//!
//! Like any other volume, such a volume gets its node with its first container. Until then, each
//! deployment and `volume discard` restrict it to the first of these groups that has a node
//! satisfying the placement constraints:
//!
//! 1. the nodes with files at the device's path, or only the deploying node if it is one of them;
//! 2. the nodes with an empty directory there;
//! 3. the deploying node, where the user can create it.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::survey::Survey;
use crate::reconcile::place;
use crate::state::{Change, Draft, State};

/// Returns the paths to query the nodes for.
pub(super) fn paths<'a>(state: &'a State, stack: &'a Stack) -> impl Iterator<Item = &'a str> {
    unplaced(state, stack).filter_map(VolumeSpec::host_device)
}

/// Writes the candidates to the rows of the stack's volumes.
pub(super) fn record(draft: &mut Draft<'_>, stack: &Stack, survey: &Survey) {
    let state = draft.state();
    let changed = unplaced(state, stack).filter_map(|spec| {
        let known = state.volumes.get(&spec.name)?;
        let candidates = candidates(state, stack.services.values(), spec, survey);
        let mut volume = Volume::clone(known);
        volume.copies.limit_to(candidates);
        (volume != **known).then_some(volume)
    });
    for volume in changed.collect::<Vec<_>>() {
        draft.push(Change::SetVolume(Arc::new(volume)));
    }
}

/// Returns the node for a one-off container that is the first user of such a volume: `preferred`,
/// if it is a candidate.
pub fn one_off_node(
    state: &State,
    stack: &Stack,
    spec: &ServiceSpec,
    survey: &Survey,
    preferred: NodeId,
) -> NodeId {
    let mut nodes = unplaced(state, stack)
        .filter(|volume| mounts(spec, volume))
        .map(|volume| candidates(state, stack.services.values(), volume, survey));
    let other = nodes.find(|nodes| !nodes.is_empty() && !nodes.contains(&preferred));
    other
        .and_then(|mut nodes| nodes.pop_first())
        .unwrap_or(preferred)
}

/// Returns a stack's volumes that have a device but no node.
fn unplaced<'a>(state: &'a State, stack: &'a Stack) -> impl Iterator<Item = &'a VolumeSpec> {
    stack.volumes.values().filter(|spec| {
        let known = state.volumes.get(&spec.name);
        state.nodes.len() > 1
            && spec.host_device().is_some()
            && known.is_none_or(|known| known.node().is_none())
    })
}

/// Returns the candidate nodes for a volume that some of these services mount. Empty means any
/// node.
pub fn candidates<'a>(
    state: &State,
    services: impl Iterator<Item = &'a ServiceSpec>,
    volume: &VolumeSpec,
    survey: &Survey,
) -> BTreeSet<NodeId> {
    let Some(path) = volume.host_device() else {
        return BTreeSet::new();
    };
    let users: Vec<_> = services.filter(|spec| mounts(spec, volume)).collect();
    // A drained node keeps its claim to files, but gets no new data.
    let may_keep = |node: &NodeId| {
        let node = state.nodes.get(node);
        node.is_some_and(|node| {
            !users
                .iter()
                .any(|spec| place::violates_constraints(spec, node))
        })
    };
    let may_get = |node: &NodeId| {
        let node = state.nodes.get(node);
        node.is_some_and(|node| users.iter().all(|spec| place::suits(spec, node)))
    };
    let with_path = (survey.found.iter()).filter(|(_, listing)| listing.contains_key(path));
    let groups: [BTreeSet<NodeId>; 3] = [
        survey.holders(path).into_iter().filter(may_keep).collect(),
        with_path
            .map(|(node, _)| node.clone())
            .filter(may_get)
            .collect(),
        Some(survey.origin.clone())
            .filter(may_get)
            .into_iter()
            .collect(),
    ];
    match groups.into_iter().find(|nodes| !nodes.is_empty()) {
        Some(nodes) if nodes.contains(&survey.origin) && survey.has_files(&survey.origin, path) => {
            BTreeSet::from([survey.origin.clone()])
        }
        Some(nodes) => nodes,
        None => BTreeSet::new(),
    }
}

fn mounts(spec: &ServiceSpec, volume: &VolumeSpec) -> bool {
    spec.container
        .named_volumes()
        .any(|name| name == volume.name)
}
