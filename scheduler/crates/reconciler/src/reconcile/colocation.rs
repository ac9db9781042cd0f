//! The groups of containers that must share a node.
//!
//! ```text
//! app ── network_mode ──► vpn ◄── pid ── monitor ── volumes_from ──► logs      one group
//! ```
//!
//! A tie binds both of its ends. It connects slots, so a group has both the old and the new
//! container of an update.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::ServiceId;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task};

use crate::reconcile::joined::joined_containers;
use crate::state::State;
use crate::state::specs::spec_of;

type SlotKey = (ServiceId, u32);

/// For each slot, the slots with which it shares a namespace or volumes, in either direction.
pub(super) struct Ties(BTreeMap<SlotKey, BTreeSet<SlotKey>>);

impl Ties {
    /// Reads the ties of all containers, including those that an update in progress will add.
    pub(super) fn of(state: &State) -> Self {
        let may_share = |service: &&Arc<Service>| {
            let mut specs = service.versions.values().chain([&service.spec]);
            specs.any(|spec| spec.container.shares_with_others())
        };
        let mut ties: BTreeMap<SlotKey, BTreeSet<SlotKey>> = BTreeMap::new();
        for service in state.services.values().filter(may_share) {
            let next = (!service.rollout.has_ended()).then_some(&service.spec);
            let tasks = state.service_tasks(&service.id);
            for task in tasks.filter(|task| stays(state, task)) {
                for spec in spec_of(state, task).into_iter().chain(next) {
                    let joined = joined_containers(state, service, &spec.container, task);
                    for owner in joined.values().filter_map(|id| state.container(id)) {
                        ties.entry(key(task)).or_default().insert(key(owner));
                        ties.entry(key(owner)).or_default().insert(key(task));
                    }
                }
            }
        }
        Self(ties)
    }

    /// Returns the tasks of all containers that must share a node with one of these, directly or
    /// through others. Their own slots are included, except those that are tied to nothing.
    pub(super) fn group<'a>(&self, state: &'a State, tasks: &[&Task]) -> Vec<&'a Arc<Task>> {
        let staying = tasks.iter().filter(|task| stays(state, task));
        let mut open: Vec<SlotKey> = staying.map(|task| key(task)).collect();
        let mut found: BTreeMap<ServiceId, BTreeSet<u32>> = BTreeMap::new();
        while let Some(slot) = open.pop() {
            if let Some(others) = self.0.get(&slot)
                && found.entry(slot.0.clone()).or_default().insert(slot.1)
            {
                open.extend(others.iter().cloned());
            }
        }
        let mut members = Vec::new();
        for (service, slots) in &found {
            let tasks = state.tasks_of(service).values();
            members.extend(tasks.filter(|task| slots.contains(&task.slot) && stays(state, task)));
        }
        members
    }
}

fn key(task: &Task) -> SlotKey {
    (task.service.clone(), task.slot)
}

/// Returns whether the task's container is not being removed.
fn stays(state: &State, task: &Task) -> bool {
    (state.container(&task.container)).is_some_and(|last| last.desired != DesiredState::Remove)
}
