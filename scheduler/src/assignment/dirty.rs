//! The parts of the assignments that a batch of changes affects.

use std::collections::BTreeSet;

use wharfie_model::container::ContainerSpec;
use wharfie_model::data::Data;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::{NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::node::{Node, Role};
use wharfie_model::task::Task;

use crate::reconcile::data::awaited;
use crate::state::{Change, State};

/// The parts of the assignments that are marked dirty. Unmarked assignments have not changed.
#[derive(Debug, Default)]
pub struct DirtyNodes {
    /// Unknown changes: every assignment must be published again.
    pub(super) all: bool,
    /// The cluster data in every assignment.
    pub(super) common: bool,
    /// Nodes with a changed row or changed volumes.
    pub(super) nodes: BTreeSet<NodeId>,
    /// Changed tasks. May contain duplicates.
    pub(super) tasks: Vec<TaskId>,
    /// Services with changed tasks.
    pub(super) services: BTreeSet<ServiceId>,
    /// Services whose changed row affects all their tasks.
    pub(super) rows: BTreeSet<ServiceId>,
    pub(super) networks: BTreeSet<NetworkId>,
    pub(super) volumes: bool,
}

impl DirtyNodes {
    /// Marks everything affected by the changes between the two states.
    pub fn by(changes: &[Change], before: &State, after: &State) -> Self {
        if awaited::node(before).is_some() != awaited::node(after).is_some() {
            return Self::all();
        }
        let mut dirty = Self::default();
        for change in changes {
            dirty.add_change(change, [before, after]);
        }
        dirty
    }

    /// Marks everything.
    pub fn all() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    pub fn extend(&mut self, other: Self) {
        self.all |= other.all;
        self.common |= other.common;
        self.nodes.extend(other.nodes);
        self.tasks.extend(other.tasks);
        self.services.extend(other.services);
        self.rows.extend(other.rows);
        self.networks.extend(other.networks);
        self.volumes |= other.volumes;
    }

    fn add_change(&mut self, change: &Change, states: [&State; 2]) {
        match change {
            Change::SetTask(row) => {
                self.row(row);
                states[0]
                    .tasks
                    .get(&row.id)
                    .into_iter()
                    .for_each(|row| self.row(row));
            }
            Change::RemoveTask(id) | Change::Observe(id, _) | Change::Desire(id, ..) => {
                self.task(id, states);
            }
            Change::ForgetContainer(id) => {
                let runs: BTreeSet<&TaskId> = states
                    .into_iter()
                    .flat_map(|state| state.container_tasks(id))
                    .map(|run| &run.id)
                    .collect();
                for run in runs {
                    self.task(run, states);
                }
            }
            Change::SetService(row) => self.service(&row.id, states),
            Change::RemoveService(id) => self.service(id, states),
            Change::SetStack(row) => self.stack(&row.name, states),
            Change::RemoveStack(name) => self.stack(name, states),
            Change::SetNode(row) => self.node(&row.id, states),
            Change::SetNetwork(row) => drop(self.networks.insert(row.id.clone())),
            Change::RemoveNetwork(id) => drop(self.networks.insert(id.clone())),
            Change::SetVolume(row) => self.volume(&row.spec.name, states),
            Change::RemoveVolume(name) => self.volume(name, states),
            Change::SetData(row) => self.data(&row.data.key(), states),
            Change::RemoveData(key) => self.data(key, states),
            Change::SetSecret(row) => {
                self.content(&row.spec.name, states, |spec| spec.secret_names().collect())
            }
            Change::RemoveSecret(name) => {
                self.content(name, states, |spec| spec.secret_names().collect())
            }
            Change::SetConfig(row) => {
                self.content(&row.spec.name, states, |spec| spec.config_names().collect())
            }
            Change::RemoveConfig(name) => {
                self.content(name, states, |spec| spec.config_names().collect())
            }
            Change::SetCluster(_)
            | Change::RemoveCluster
            | Change::RemoveNode(_)
            | Change::SetPlugin(_)
            | Change::RemovePlugin(_)
            | Change::SetCertificate(_)
            | Change::RemoveCertificate(_) => {
                self.common = true;
            }
            Change::SteadySince(_)
            | Change::SetAddressCursor(..)
            | Change::SetSource(_)
            | Change::RemoveSource(_)
            | Change::AddUncleanStop(_)
            | Change::SetAlerts(_)
            | Change::SetDeployment(_)
            | Change::RemoveDeployment(_)
            | Change::SetAcmeAccount(_)
            | Change::SetLocalAuthority(_)
            | Change::SetRepository(_)
            | Change::SetUiAccess(_) => {}
        }
    }

    /// Marks a service, and the owner of its network namespace.
    fn service(&mut self, id: &ServiceId, states: [&State; 2]) {
        let owners = states.into_iter().filter_map(|state| {
            let service = state.services.get(id)?;
            Some(
                &state
                    .service_named(service.stack.as_deref()?, super::network_owner(service)?)?
                    .id,
            )
        });
        self.rows.extend(owners.chain([id]).cloned());
    }

    fn task(&mut self, id: &TaskId, states: [&State; 2]) {
        let rows = states.into_iter().filter_map(|state| state.tasks.get(id));
        rows.for_each(|row| self.row(row));
    }

    fn row(&mut self, task: &Task) {
        if !self.services.contains(&task.service) {
            self.services.insert(task.service.clone());
        }
        if self.tasks.last() != Some(&task.id) {
            self.tasks.push(task.id.clone());
        }
    }

    fn stack(&mut self, name: &str, states: [&State; 2]) {
        let services = states
            .into_iter()
            .flat_map(|state| state.stack_services(name));
        self.rows.extend(services.map(|service| service.id.clone()));
    }

    fn data(&mut self, key: &str, states: [&State; 2]) {
        for record in states.into_iter().filter_map(|state| state.data.get(key)) {
            match &record.data {
                Data::HostPath { stack, .. } => self.stack(stack, states),
                Data::AnonymousVolumes { container, .. } => {
                    let tasks = states.into_iter().flat_map(|state| state.tasks.values());
                    let named = tasks.filter(|task| task.name == *container);
                    self.rows.extend(named.map(|task| task.service.clone()));
                }
                Data::Volume { .. } => {}
            }
        }
    }

    /// Marks the effects of a node change. Other nodes see a manager's address and role, a node's
    /// endpoints while it is up, its key for encrypted networks, whether it preserves client
    /// addresses, and whether it is an ingress node.
    fn node(&mut self, id: &NodeId, [before, after]: [&State; 2]) {
        let known = |state: &State| state.nodes.get(id).cloned();
        let (old, new) = (known(before), known(after));
        let shared = |node: &Node| {
            let preserves_client_ip = node.description.preserves_client_ip;
            (node.role, node.address, preserves_client_ip)
        };
        let is_worker = new.as_ref().is_some_and(|node| node.role == Role::Worker);
        let joins = old.is_none() && is_worker && before.nodes.len() > 1;
        if !joins && old.as_deref().map(shared) != new.as_deref().map(shared) {
            self.common = true;
        }
        let is_ingress = |state: &State| super::overlay::is_ingress_node(state, id);
        if old.is_some() && is_ingress(before) != is_ingress(after) {
            self.common = true;
        }
        let key = |node: &Node| node.description.wireguard_key.clone();
        if old.as_deref().map(key) != new.as_deref().map(key) {
            let networks = after.networks.values();
            let encrypted = networks.filter(|network| super::overlay::is_encrypted(after, network));
            self.networks
                .extend(encrypted.map(|network| network.id.clone()));
        }
        if old.map(|node| node.status) != new.map(|node| node.status) {
            let tasks = after.node_tasks(id);
            self.services.extend(tasks.map(|task| task.service.clone()));
        }
        self.nodes.insert(id.clone());
    }

    fn volume(&mut self, name: &str, states: [&State; 2]) {
        let rows = states
            .into_iter()
            .filter_map(|state| state.volumes.get(name));
        for row in rows {
            self.nodes.extend(row.copies.managed().cloned());
        }
        self.volumes = true;
    }

    fn content(
        &mut self,
        name: &str,
        states: [&State; 2],
        names: impl Fn(&ContainerSpec) -> Vec<&String>,
    ) {
        for service in states.into_iter().flat_map(|state| state.services.values()) {
            let specs = service.versions.values().chain([&service.spec]);
            let mut needed = specs.clone().flat_map(|spec| names(&spec.container));
            let mut of_routes = specs
                .flat_map(|spec| &spec.routes)
                .flat_map(HttpRoute::secrets);
            if needed.any(|needed| needed == name) || of_routes.any(|secret| secret == name) {
                self.rows.insert(service.id.clone());
            }
        }
    }
}
