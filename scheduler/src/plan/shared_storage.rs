//! Corrects the plan for the loss of a node by what the other nodes have mounted.
//!
//! Placement does not know that: a node checks its storage when it starts a container, which moves on if that fails.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::container::MountSource;
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;

use super::Plan;
use crate::reconcile::place;
use crate::state::State;

/// For each node, the reason why it cannot use a shared path, by path.
pub type Problems = BTreeMap<NodeId, BTreeMap<String, String>>;

/// Returns the shared directories that the hosts must have mounted for the containers that a plan moves.
pub fn paths(state: &State, plan: &Plan) -> BTreeSet<String> {
    let moved = plan.services.iter().filter(|it| !it.placements.is_empty());
    let services = moved.filter_map(|it| state.service_named(&plan.stack, &it.name));
    services.flat_map(|it| paths_of(state, &it.spec)).collect()
}

/// Moves the planned containers off the nodes that lack their storage. `lost` is the node that the plan does without.
pub fn correct(state: &State, plan: &mut Plan, lost: &NodeId, problems: &Problems) {
    for planned in &mut plan.services {
        let Some(service) = state.service_named(&plan.stack, &planned.name) else {
            continue;
        };
        let paths = paths_of(state, &service.spec);
        let problem = |node: &NodeId| paths.iter().find_map(|path| problems.get(node)?.get(path));
        let others = || state.nodes.values().filter(|it| it.id != *lost);
        for placement in &mut planned.placements {
            let node = others().find(|it| Some(it.name()) == placement.node.as_deref());
            let Some((node, reason)) = node.and_then(|it| Some((it.name(), problem(&it.id)?)))
            else {
                continue;
            };
            let next =
                others().find(|it| place::suits(&service.spec, it) && problem(&it.id).is_none());
            placement.node = next.map(|it| it.name().to_owned());
            if next.is_some() {
                planned.warnings.push(format!(
                    "{} would first fail on {node}: {reason}",
                    placement.container
                ));
            } else {
                placement.reason = format!("no other node has its storage ({node}: {reason})");
                planned.containers_after = planned.containers_after.saturating_sub(1);
            }
        }
    }
}

fn paths_of(state: &State, spec: &ServiceSpec) -> BTreeSet<String> {
    let paths = spec
        .container
        .mounts
        .iter()
        .filter_map(|mount| match &mount.source {
            MountSource::Bind { path, .. } => spec.container.is_shared_bind(mount).then_some(path),
            MountSource::Volume { name, .. } => {
                let volume = state
                    .volumes
                    .get(name)
                    .map(|it| &it.spec)
                    .or(spec.volume_templates.get(name))?;
                // A node mounts the other shared volumes itself.
                let is_mounted_by_host = volume.shared && volume.plugin().is_none();
                volume
                    .driver_opts
                    .get("device")
                    .filter(|it| is_mounted_by_host && it.starts_with('/') && !it.starts_with("//"))
            }
            MountSource::Anonymous { .. }
            | MountSource::Image { .. }
            | MountSource::Tmpfs { .. } => None,
        });
    paths.cloned().collect()
}
