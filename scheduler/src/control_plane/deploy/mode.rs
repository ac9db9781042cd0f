//! Checks a change of `deploy.mode` or of whether a service has a schedule, and new constraints of a
//! global service.
//!
//! A global service has separate data on each node, whereas replicas share the data on one node.
//! Jobs keep no anonymous volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::data::Data;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{DesiredState, Task};

use crate::control_plane::error::CommandError;
use crate::reconcile::data::{self, Access};
use crate::reconcile::{place, slot};
use crate::state::State;

/// Rejects a definition under which the next update would move containers away from their data.
pub(super) fn check_change(
    state: &State,
    stack: &str,
    old: &Service,
    new: &ServiceSpec,
) -> Result<(), CommandError> {
    if old.removal.is_some() {
        return Ok(());
    }
    if new.mode.is_on_each_node() {
        return keeps_a_node_with_data(state, stack, old, new);
    }
    if !old.is_on_each_node() {
        return Ok(());
    }
    let is_on_several_nodes = |mounted: &Data| {
        let holders = slot::last_tasks(state, old)
            .filter(|task| data::held_by(state, task).contains(mounted));
        holders
            .map(|task| &task.node)
            .collect::<BTreeSet<_>>()
            .len()
            > 1
    };
    let mut mounted = data::mounted(stack, &new.container, Access::Any).into_iter();
    mounted.find(is_on_several_nodes).map_or(Ok(()), |data| {
        Err(CommandError::DataOnEachNode {
            service: new.name.clone(),
            data: data.to_string(),
        })
    })
}

/// Rejects constraints under which a global service would leave every node that has its data.
fn keeps_a_node_with_data(
    state: &State,
    stack: &str,
    old: &Service,
    new: &ServiceSpec,
) -> Result<(), CommandError> {
    let stays = |task: &Arc<Task>| {
        let node = task.node.as_ref().and_then(|id| state.nodes.get(id));
        node.is_some_and(|node| !place::violates_constraints(new, node))
    };
    let containers =
        || slot::last_tasks(state, old).filter(|task| task.desired != DesiredState::Remove);
    let is_changed =
        old.spec.placement.constraints != new.placement.constraints || !old.is_on_each_node();
    if !is_changed || containers().any(stays) {
        return Ok(());
    }
    let mounted = data::mounted(stack, &new.container, Access::Write);
    let mut held = containers().flat_map(|task| data::held_by(state, task));
    let needed =
        held.find(|data| mounted.contains(data) || matches!(data, Data::AnonymousVolumes { .. }));
    needed.map_or(Ok(()), |data| {
        Err(CommandError::ConstraintsLeaveData {
            service: new.name.clone(),
            data: data.to_string(),
        })
    })
}

/// Like [`check_change`], but an update that has not finished can always be undone.
pub(in crate::control_plane) fn check_rollback(
    state: &State,
    stack: &str,
    old: &Service,
    new: &ServiceSpec,
) -> Result<(), CommandError> {
    if !old.rollout.is_finished() {
        return Ok(());
    }
    check_change(state, stack, old, new)
}

/// Rejects a change that leaves a container with anonymous volumes without a successor.
pub(in crate::control_plane) fn keeps_anonymous_volumes(
    state: &State,
    old: &Service,
    new: &Service,
) -> Result<(), CommandError> {
    let becomes_job = new.is_job() || new.is_scheduled();
    let is_same_kind = !becomes_job && old.is_on_each_node() == new.is_on_each_node();
    if is_same_kind || old.is_scheduled() || old.removal.is_some() {
        return Ok(());
    }
    let dropped = slot::last_tasks(state, old)
        .filter(|task| data::keeps_anonymous_volumes(old, task))
        .find(|task| becomes_job || !slot::is_wanted(state, new, task.slot));
    dropped.map_or(Ok(()), |task| {
        Err(CommandError::ModeDropsVolumes {
            service: new.spec.name.clone(),
            container: task.name.clone(),
        })
    })
}
