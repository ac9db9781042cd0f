//! Indexes over the tables, derived and never stored.
//!
//! | index | content |
//! |---|---|
//! | services | the tasks of a service, and the latest task in each slot |
//! | unsettled | services that a decision must examine |
//! | constrained | services with placement constraints, or with a tie to their host |
//! | interrupted | services for which new connections wait |
//! | unfinished | services with an update in progress |
//! | nodes | the tasks of a node, and the resources that they use |
//! | unavailable | nodes that are down, drained or shutting down, or removed although they have tasks |
//! | containers | the tasks of a container |
//! | names | the services of a stack by name |
//! | networks | the networks by name |
//! | network sidecars | the services that join the network namespace of a service |
//!
//! A service is settled if its row requests nothing else and each of its slots has one container
//! that is at the current version, placed, desired to run, and neither exited nor unhealthy. As
//! long as no node changes, all passes skip settled services, so the cost of a decision is
//! proportional to the pending work rather than to the size of the cluster.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;

use wharfie_model::container::{ContainerSpec, NetworkMode};
use wharfie_model::id::{ContainerId, NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::network::Network;
use wharfie_model::node::{Availability, Node, NodeStatus};
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::slot::Slot;
use wharfie_model::task::{DesiredState, HealthStatus, Task, TaskState};

use super::reads::Watcher;
use super::{SharedMap, Table};
use crate::state::resource_usage::{Claim, Load, holds_resources};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Index {
    services: SharedMap<ServiceId, ServiceEntry>,
    unsettled: SharedMap<ServiceId, ()>,
    constrained: SharedMap<ServiceId, ()>,
    interrupted: SharedMap<ServiceId, ()>,
    unfinished: SharedMap<ServiceId, ()>,
    nodes: SharedMap<NodeId, NodeEntry>,
    unavailable: SharedMap<NodeId, ()>,
    /// The last task of each container.
    containers: SharedMap<ContainerId, TaskId>,
    /// The earlier tasks of restarted containers, oldest first.
    earlier_runs: SharedMap<ContainerId, Vec<TaskId>>,
    /// Service ids by stack and name, without standalone containers.
    names: SharedMap<String, SharedMap<String, ServiceId>>,
    networks: Groups<String, NetworkId>,
    /// By stack and name of the service that they join.
    network_sidecars: Groups<(String, String), ServiceId>,
    /// The entry returned for unknown services.
    empty: ServiceEntry,
}

/// Sets by key. None of them is empty.
type Groups<K, V> = SharedMap<K, BTreeSet<V>>;

/// Index data of one service. It exists before the first task, and outlives the service's row while
/// there are tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ServiceEntry {
    row: Option<Arc<Service>>,
    pub(super) tasks: Table<TaskId, Task>,
    /// The last task of each slot.
    pub(super) slots: Table<u32, Task>,
    /// Number of unsettled tasks.
    unsettled: usize,
    /// Number of rows of slots, and of those with a successor or a hold.
    slot_rows: usize,
    busy_slots: usize,
}

/// Data of a node with tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct NodeEntry {
    pub(super) tasks: Table<TaskId, Task>,
    pub(super) load: Load,
}

impl Index {
    /// See [`State::watch`](super::State::watch).
    pub(super) fn watch(&self, before: &Self, watcher: &mut Watcher) -> Self {
        Self {
            services: watcher.table(&before.services, &self.services),
            unsettled: watcher.table(&before.unsettled, &self.unsettled),
            constrained: watcher.table(&before.constrained, &self.constrained),
            interrupted: watcher.table(&before.interrupted, &self.interrupted),
            unfinished: watcher.table(&before.unfinished, &self.unfinished),
            nodes: watcher.table(&before.nodes, &self.nodes),
            unavailable: watcher.table(&before.unavailable, &self.unavailable),
            containers: watcher.table(&before.containers, &self.containers),
            earlier_runs: watcher.table(&before.earlier_runs, &self.earlier_runs),
            names: watcher.table(&before.names, &self.names),
            networks: watcher.table(&before.networks, &self.networks),
            network_sidecars: watcher.table(&before.network_sidecars, &self.network_sidecars),
            empty: ServiceEntry::default(),
        }
    }

    pub(super) fn service(&self, id: &ServiceId) -> &ServiceEntry {
        self.services.get(id).unwrap_or(&self.empty)
    }

    pub(super) fn node(&self, id: &NodeId) -> Option<&NodeEntry> {
        self.nodes.get(id)
    }

    /// Returns a container's runs, oldest first.
    pub(super) fn runs(&self, id: &ContainerId) -> impl DoubleEndedIterator<Item = &TaskId> {
        let before = self.earlier_runs.get(id).map_or(&[][..], Vec::as_slice);
        before.iter().chain(self.containers.get(id))
    }

    pub(super) fn names(&self, stack: &str) -> Option<&SharedMap<String, ServiceId>> {
        self.names.get(stack)
    }

    pub(super) fn network_named(&self, name: &str) -> Option<&NetworkId> {
        self.networks.get(name)?.first()
    }

    pub(super) fn has_network_sidecars(&self, stack: &str, service: &str) -> bool {
        self.network_sidecars
            .contains_key(&(stack.to_owned(), service.to_owned()))
    }

    pub(super) fn unsettled(&self) -> impl Iterator<Item = &ServiceId> {
        self.unsettled.keys()
    }

    pub(super) fn is_restless(&self, id: &ServiceId) -> bool {
        self.unsettled.contains_key(id)
    }

    pub(super) fn interrupted(&self) -> impl Iterator<Item = &ServiceId> {
        self.interrupted.keys()
    }

    pub(super) fn constrained(&self) -> impl Iterator<Item = &ServiceId> {
        self.constrained.keys()
    }

    pub(super) fn unfinished(&self) -> impl Iterator<Item = &ServiceId> {
        self.unfinished.keys()
    }

    pub(super) fn unavailable(&self) -> impl Iterator<Item = &NodeId> {
        self.unavailable.keys()
    }

    /// Marks every service as unsettled.
    #[cfg(debug_assertions)]
    pub(super) fn mark_all_unsettled(&mut self) {
        let services = self
            .services
            .iter()
            .filter(|(_, entry)| entry.row.is_some());
        self.unsettled = services.map(|(id, _)| (id.clone(), ())).collect();
    }

    pub(super) fn set_service(&mut self, row: &Arc<Service>) {
        if let Some(stack) = &row.stack
            && !row.is_standalone()
        {
            let name = row.spec.name.clone();
            self.names
                .get_or_default(stack)
                .insert(name, row.id.clone());
        }
        let constrained = row.spec.constraints().next().is_some()
            || !row.spec.has_own_placement() && row.spec.container.host_tie().is_some();
        set_membership(&mut self.constrained, &row.id, constrained);
        set_membership(&mut self.interrupted, &row.id, row.interruption.is_some());
        set_membership(&mut self.unfinished, &row.id, !row.rollout.is_finished());
        let known = self.services.get_or_default(&row.id);
        let before = known.row.replace(row.clone());
        if before
            .as_ref()
            .is_none_or(|before| before.version != row.version)
        {
            let tasks = known.tasks.values();
            known.unsettled = tasks.filter(|task| !is_settled(task, Some(row))).count();
        }
        set_membership(&mut self.unsettled, &row.id, !known.is_settled());
        self.update_claims(&row.id, before.as_deref(), Some(row));
        let (old, new) = (before.as_deref().and_then(as_sidecar), as_sidecar(row));
        regroup(&mut self.network_sidecars, old, new);
    }

    pub(super) fn remove_service(&mut self, row: &Service) {
        if let Some(stack) = &row.stack
            && let Some(names) = self.names.get_mut(stack)
        {
            if names.get(&row.spec.name) == Some(&row.id) {
                names.remove(&row.spec.name);
            }
            if names.is_empty() {
                self.names.remove(stack);
            }
        }
        self.update_claims(&row.id, Some(row), None);
        regroup(&mut self.network_sidecars, as_sidecar(row), None);
        set_membership(&mut self.constrained, &row.id, false);
        set_membership(&mut self.interrupted, &row.id, false);
        set_membership(&mut self.unfinished, &row.id, false);
        set_membership(&mut self.unsettled, &row.id, false);
        if let Some(known) = self.services.get_mut(&row.id) {
            known.row = None;
            (known.slot_rows, known.busy_slots) = (0, 0);
            known.unsettled = known.tasks.len();
            if known.tasks.is_empty() {
                self.services.remove(&row.id);
            }
        }
    }

    pub(super) fn set_network(&mut self, before: Option<&Network>, after: Option<&Network>) {
        let entry = |row: &Network| (row.spec.name.clone(), row.id.clone());
        regroup(&mut self.networks, before.map(entry), after.map(entry));
    }

    /// Updates the index after a slot's row was added, replaced or removed.
    pub(super) fn set_slot(&mut self, id: &ServiceId, before: Option<&Slot>, row: Option<&Slot>) {
        let busy = |slot: Option<&Slot>| usize::from(slot.is_some_and(|slot| !slot.is_at_rest()));
        if let Some(known) = self
            .services
            .get_mut(id)
            .filter(|known| known.row.is_some())
        {
            known.slot_rows =
                known.slot_rows + usize::from(row.is_some()) - usize::from(before.is_some());
            known.busy_slots = known.busy_slots + busy(row) - busy(before);
            set_membership(&mut self.unsettled, id, !known.is_settled());
        }
    }

    /// `row` is `None` for a removed node.
    pub(super) fn set_node(&mut self, id: &NodeId, row: Option<&Node>) {
        let unavailable = match row {
            Some(node) => {
                node.status == NodeStatus::Down
                    || node.availability == Availability::Drain
                    || node.health.is_shutting_down()
            }
            None => self.nodes.contains_key(id),
        };
        set_membership(&mut self.unavailable, id, unavailable);
    }

    /// Updates the index after a task's row was replaced.
    pub(super) fn set_task(
        &mut self,
        before: Option<&Arc<Task>>,
        row: &Arc<Task>,
        nodes: &Table<NodeId, Node>,
    ) {
        if before.is_none() {
            self.add_run(row);
        }
        let known = self.services.get_or_default(&row.service);
        known.set_task(before, row);
        let at_rest = known.is_settled();
        let service = known.row.clone();
        set_membership(
            &mut self.unsettled,
            &row.service,
            !at_rest && service.is_some(),
        );
        self.move_to_node(before, row, service.as_deref());
        if before.is_none_or(|before| before.node != row.node) {
            let former = before.iter().filter_map(|before| before.node.as_ref());
            for node in former.chain(&row.node) {
                self.update_removed_node(node, nodes);
            }
        }
    }

    /// A removed node is unavailable as long as it has tasks.
    fn update_removed_node(&mut self, node: &NodeId, nodes: &Table<NodeId, Node>) {
        if !nodes.contains_key(node) {
            set_membership(&mut self.unavailable, node, self.nodes.contains_key(node));
        }
    }

    fn add_run(&mut self, row: &Task) {
        let (container, run) = (row.container.clone(), row.id.clone());
        let Some(last) = self.containers.insert(container.clone(), run.clone()) else {
            return;
        };
        // Ids are ascending, but rows may arrive in another order.
        let (earlier, later) = if last < run { (last, run) } else { (run, last) };
        let before = self.earlier_runs.get_or_default(&container);
        let at = before.partition_point(|known| *known < earlier);
        before.insert(at, earlier);
        self.containers.insert(container, later);
    }

    fn remove_run(&mut self, row: &Task) {
        let mut before = self.earlier_runs.remove(&row.container).unwrap_or_default();
        if self.containers.get(&row.container) != Some(&row.id) {
            before.retain(|run| *run != row.id);
        } else if let Some(last) = before.pop() {
            self.containers.insert(row.container.clone(), last);
        } else {
            self.containers.remove(&row.container);
        }
        if !before.is_empty() {
            self.earlier_runs.insert(row.container.clone(), before);
        }
    }

    pub(super) fn remove_task(&mut self, row: &Arc<Task>, nodes: &Table<NodeId, Node>) {
        self.remove_run(row);
        let mut service = None;
        if let Some(known) = self.services.get_mut(&row.service) {
            known.remove_task(row);
            service.clone_from(&known.row);
            let (at_rest, last) = (known.is_settled(), known.tasks.is_empty());
            set_membership(
                &mut self.unsettled,
                &row.service,
                !at_rest && service.is_some(),
            );
            if last && service.is_none() {
                self.services.remove(&row.service);
            }
        }
        if let Some(node) = &row.node {
            self.remove_from_node(node, row, service.as_deref());
            self.update_removed_node(node, nodes);
        }
    }

    /// Moves a task and its resources to its current node.
    fn move_to_node(
        &mut self,
        before: Option<&Arc<Task>>,
        row: &Arc<Task>,
        service: Option<&Service>,
    ) {
        let stays = before.filter(|before| before.node == row.node);
        if let Some(before) = before
            && stays.is_none()
            && let Some(node) = &before.node
        {
            self.remove_from_node(node, before, service);
        }
        let Some(node) = &row.node else {
            return;
        };
        let known = self.nodes.get_or_default(node);
        known.tasks.insert(row.id.clone(), row.clone());
        let old = stays.filter(|before| holds_resources(before));
        let new = holds_resources(row).then_some(row);
        let claimed = |task: &Task| (task.version, task.desired == DesiredState::Ready);
        if old.map(|before| claimed(before)) == new.map(|row| claimed(row)) {
            return;
        }
        if let Some(before) = old {
            known.load.remove(&claim(service, before));
        }
        if let Some(row) = new {
            known.load.add(&claim(service, row));
        }
    }

    fn remove_from_node(&mut self, node: &NodeId, row: &Task, service: Option<&Service>) {
        let Some(known) = self.nodes.get_mut(node) else {
            return;
        };
        known.tasks.remove(&row.id);
        if holds_resources(row) {
            known.load.remove(&claim(service, row));
        }
        if known.tasks.is_empty() {
            self.nodes.remove(node);
        }
    }

    /// Updates the nodes' loads after a change of a service's reservations or ports.
    fn update_claims(&mut self, id: &ServiceId, before: Option<&Service>, after: Option<&Service>) {
        let known = self
            .services
            .get(id)
            .filter(|entry| !entry.tasks.is_empty());
        let Some(known) = known else {
            return;
        };
        let rows = before.into_iter().chain(after);
        // The last number represents versions that are in neither row: they use the current spec.
        let mut versions = rows.flat_map(|row| row.versions.keys()).chain([&u64::MAX]);
        let differs = |version: &u64| {
            let (old, new) = (spec(before, *version), spec(after, *version));
            let is_same = old
                .zip(new)
                .is_some_and(|(old, new)| std::ptr::eq(old, new));
            !is_same && old.map(Claim::of) != new.map(Claim::of)
        };
        if !versions.any(differs) {
            return;
        }
        for task in known.tasks.values().filter(|task| holds_resources(task)) {
            let node = task.node.as_ref().and_then(|node| self.nodes.get_mut(node));
            if let Some(node) = node {
                node.load.remove(&claim(before, task));
                node.load.add(&claim(after, task));
            }
        }
    }
}

impl ServiceEntry {
    fn set_task(&mut self, before: Option<&Arc<Task>>, row: &Arc<Task>) {
        let service = self.row.as_deref();
        let unsettled = |task: &Task| usize::from(!is_settled(task, service));
        self.unsettled += unsettled(row);
        self.unsettled -= before.map_or(0, |before| unsettled(before));
        self.tasks.insert(row.id.clone(), row.clone());
        if self
            .slots
            .get(&row.slot)
            .is_none_or(|last| last.id <= row.id)
        {
            self.slots.insert(row.slot, row.clone());
        }
    }

    fn remove_task(&mut self, row: &Task) {
        self.tasks.remove(&row.id);
        self.unsettled -= usize::from(!is_settled(row, self.row.as_deref()));
        if self
            .slots
            .get(&row.slot)
            .is_some_and(|last| last.id == row.id)
        {
            let before = self.tasks.values().rfind(|other| other.slot == row.slot);
            match before.cloned() {
                Some(before) => self.slots.insert(row.slot, before),
                None => self.slots.remove(&row.slot),
            };
        }
    }

    fn is_settled(&self) -> bool {
        let Some(row) = &self.row else {
            return false;
        };
        let replicas = match row.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::Standalone { .. } => 1,
            ServiceMode::Global | ServiceMode::GlobalJob | ServiceMode::ReplicatedJob { .. } => {
                return false;
            }
        };
        let last = self.slots.last().map_or(0, |(slot, _)| *slot);
        self.unsettled == 0
            && self.busy_slots == 0
            && self.slot_rows == self.slots.len()
            && row.removal.is_none()
            && row.restart.is_none()
            && !row.is_rebalancing()
            && !row.is_rebalance_due()
            && row.job.is_none()
            // It depends on the containers of other services.
            && !row.spec.container.shares_with_others()
            && last == replicas
            && self.slots.len() == self.tasks.len()
            && u32::try_from(self.slots.len()) == Ok(replicas)
    }
}

/// Returns whether the task is placed, desired to run, not ended and not unhealthy.
fn is_settled(task: &Task, service: Option<&Service>) -> bool {
    let health = task.status.health.as_ref();
    health.is_none_or(|health| health.status != HealthStatus::Unhealthy)
        && service.is_some_and(|service| service.version == task.version)
        && task.desired == DesiredState::Running
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal()
}

/// Returns the resources that a task uses.
pub(super) fn claim(service: Option<&Service>, task: &Task) -> Claim {
    let claim = spec(service, task.version).map_or_else(Claim::default, Claim::of);
    if task.desired == DesiredState::Ready && service.is_some_and(Service::is_standalone) {
        claim.before_start()
    } else {
        claim
    }
}

/// Returns the spec of a version, or the current spec if the version is unknown.
fn spec(service: Option<&Service>, version: u64) -> Option<&ContainerSpec> {
    let service = service?;
    let spec = service.versions.get(&version).unwrap_or(&service.spec);
    Some(&spec.container)
}

/// Adds a key to a set or removes it, without a write if nothing changes.
/// Returns a service's entry in [`Index::network_sidecars`].
fn as_sidecar(row: &Service) -> Option<((String, String), ServiceId)> {
    let NetworkMode::Service(owner) = &row.spec.container.network else {
        return None;
    };
    let stack = row.stack.clone().filter(|_| !row.is_standalone())?;
    Some(((stack, owner.clone()), row.id.clone()))
}

/// Replaces one member of the groups with another.
fn regroup<K: Ord + Hash + Clone, V: Ord + Clone>(
    groups: &mut Groups<K, V>,
    before: Option<(K, V)>,
    after: Option<(K, V)>,
) {
    if before == after {
        return;
    }
    if let Some((key, member)) = before
        && let Some(group) = groups.get_mut(&key)
    {
        group.remove(&member);
        if group.is_empty() {
            groups.remove(&key);
        }
    }
    if let Some((key, member)) = after {
        groups.get_or_default(&key).insert(member);
    }
}

fn set_membership<K: Ord + Hash + Clone>(set: &mut SharedMap<K, ()>, key: &K, is_member: bool) {
    if set.contains_key(key) == is_member {
        return;
    }
    if is_member {
        set.insert(key.clone(), ());
    } else {
        set.remove(key);
    }
}
