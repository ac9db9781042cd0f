//! Predicts which volumes `cluster restore` cannot place, and which it cannot write to.
//!
//! The new host takes the place of one manager, with its labels and its availability. A database is often constrained
//! to other nodes, and a volume is restored only where its containers can run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, Role};
use wharfie_model::time::Timestamp;

use crate::control_plane::force_new_cluster::RecoverError;
use crate::control_plane::restore::{NewHost, restore};
use crate::reconcile::data::loss;
use crate::reconcile::{place, volume_copies};
use crate::state::draft::IdGenerator;
use crate::state::{Draft, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    Survive,
    Lost,
}

/// Returns the volumes with `backup` that no node could take, each with the reason why the new host cannot.
///
/// # Errors
///
/// Fails if the state does not know `manager`.
pub fn unplaceable(
    saved: &State,
    manager: &NodeId,
    workers: Workers,
    now: Timestamp,
) -> Result<BTreeMap<String, String>, RecoverError> {
    let state = restore(
        saved.clone(),
        manager,
        NewHost::default(),
        &BTreeSet::new(),
        now,
    )?;
    let refusal = |name: &String, node: &Arc<Node>| {
        let mut replicas =
            volume_copies::moving_replicas(&state, std::slice::from_ref(name), &node.id);
        replicas.retain(|it| !it.status.state.is_terminal() && it.node.as_ref() != Some(&node.id));
        place::refusal_of_group(&state, &replicas, node)
    };
    let survivors = || {
        (saved.nodes.values()).filter(|it| it.role == Role::Worker && workers == Workers::Survive)
    };
    let lost = state.volumes.values().filter(|it| {
        it.spec.backup.is_some()
            && it.spec.is_plain()
            && (it.copies.is_lost() || it.node().is_some() && workers == Workers::Lost)
    });
    let unplaceable = lost.filter_map(|volume| {
        let name = &volume.spec.name;
        let reason = refusal(name, state.nodes.get(manager)?)?;
        (survivors().all(|it| refusal(name, it).is_some())).then(|| (name.clone(), reason))
    });
    Ok(unplaceable.collect())
}

/// Returns the volumes with `backup` that would be lost, and whose data no restore replaces because
/// they have a `driver` or `driver_opts`. `paths` are the devices that have files on the new host.
///
/// # Errors
///
/// Fails if the state does not know `manager`.
pub fn unwritable(
    saved: &State,
    manager: &NodeId,
    workers: Workers,
    paths: BTreeSet<String>,
    now: Timestamp,
) -> Result<BTreeSet<String>, RecoverError> {
    let host = NewHost {
        paths,
        ..NewHost::default()
    };
    let state = restore(saved.clone(), manager, host, &BTreeSet::new(), now)?.indexed();
    let mut ids = IdGenerator::new([0; 32]);
    let mut draft = Draft::new(&state, &mut ids, now);
    if workers == Workers::Lost {
        for node in state.nodes.values().filter(|it| it.role == Role::Worker) {
            loss::lose_node(&mut draft, node, |_| false);
        }
    }
    let (_, after) = draft.into_parts();
    let lost = (after.volumes.values())
        .filter(|it| it.spec.backup.is_some() && it.copies.is_lost() && !it.spec.is_plain());
    Ok(lost.map(|it| it.spec.name.clone()).collect())
}
