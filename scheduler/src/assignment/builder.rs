//! Builds the [`parts`] of the assignments, one at a time, and compares each with its
//! previous version.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::Arc;

use wharfie_model::id::{NetworkId, NodeId, ServiceId, TaskId};

use super::http;
use super::parts::{self, AssignmentInputs, ClusterPart, NetworkPart, NodePart, Run, ServicePart};
use super::published::IngressService;
use crate::images;
use crate::state::{State, Table};

/// What a part is built for. A subject follows those whose parts it uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Cluster,
    Volumes,
    Images,
    Node(NodeId),
    Task(TaskId),
    Service(ServiceId),
    Network(NetworkId),
    Http,
}

#[derive(Debug, Default)]
pub(super) struct PartBuilder {
    pub(super) inputs: AssignmentInputs,
    /// The node of each run.
    run_nodes: BTreeMap<TaskId, NodeId>,
    services: BTreeMap<ServiceId, ServicePart>,
    /// The reverse of [`ServicePart::networks`].
    network_services: BTreeSet<(NetworkId, ServiceId)>,
}

/// The work for one state, and the recipients of the parts that have changed.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) due: BTreeSet<Subject>,
    affects_all: bool,
    affects_ingress: bool,
    nodes: BTreeSet<NodeId>,
    networks: BTreeSet<NetworkId>,
}

impl Round {
    pub(super) fn of(due: BTreeSet<Subject>) -> Self {
        Self {
            due,
            ..Self::default()
        }
    }
}

impl Subject {
    /// Returns the subjects of all parts.
    pub(super) fn all(state: &State) -> BTreeSet<Self> {
        let mut all = Self::of_changed_rows(state, &State::default());
        all.extend([Self::Cluster, Self::Volumes, Self::Images, Self::Http]);
        all
    }

    /// Returns the subjects whose own rows were added, changed or removed.
    pub(super) fn of_changed_rows(state: &State, before: &State) -> BTreeSet<Self> {
        let nodes = state.nodes.changed_keys(&before.nodes).cloned();
        let tasks = state.tasks.changed_keys(&before.tasks).cloned();
        let services = state.services.changed_keys(&before.services).cloned();
        let networks = state.networks.changed_keys(&before.networks).cloned();
        let mut subjects = BTreeSet::from_iter(nodes.map(Self::Node));
        subjects.extend(tasks.map(Self::Task));
        subjects.extend(services.map(Self::Service));
        subjects.extend(networks.map(Self::Network));
        subjects
    }

    pub(super) fn exists(&self, state: &State) -> bool {
        match self {
            Self::Cluster | Self::Volumes | Self::Images | Self::Http => true,
            Self::Node(id) => state.nodes.contains_key(id),
            Self::Task(id) => state.tasks.contains_key(id),
            Self::Service(id) => state.services.contains_key(id),
            Self::Network(id) => state.networks.contains_key(id),
        }
    }
}

impl AssignmentInputs {
    /// Builds all parts from scratch.
    #[cfg(any(test, debug_assertions))]
    pub(crate) fn read(state: &State) -> Self {
        let (mut builder, mut round) = (PartBuilder::default(), Round::of(Subject::all(state)));
        while let Some(subject) = round.due.pop_first() {
            builder.build(state, &subject, &mut round);
        }
        builder.inputs
    }
}

impl PartBuilder {
    /// Builds or removes the parts of a subject.
    pub(super) fn build(&mut self, state: &State, subject: &Subject, round: &mut Round) {
        let inputs = &mut self.inputs;
        match subject {
            Subject::Cluster => {
                round.affects_all |= replace(&mut inputs.cluster, ClusterPart::of(state))
            }
            Subject::Volumes => replace_by_node(&mut inputs.volumes, parts::volumes(state), round),
            Subject::Images => replace_by_node(&mut inputs.images, images::assigned(state), round),
            Subject::Node(id) => {
                let part = state.nodes.get(id).map(|row| NodePart::of(state, row));
                if set(&mut inputs.nodes, id, part) {
                    round.nodes.insert(id.clone());
                }
            }
            Subject::Task(id) => self.build_run(state, id, round),
            Subject::Service(id) => self.build_service(state, id, round),
            Subject::Network(id) => {
                let services = Vec::from_iter(
                    self.services_on(id)
                        .filter_map(|service| self.services.get(service)),
                );
                let part = state
                    .networks
                    .get(id)
                    .map(|row| NetworkPart::of(state, row, &services));
                if set(&mut self.inputs.networks, id, part) {
                    round.networks.insert(id.clone());
                }
            }
            Subject::Http => {
                let services = inputs.ingress_services.values().map(AsRef::as_ref);
                let http = http::ingress(state, services);
                round.affects_ingress |= replace(&mut inputs.http, http);
            }
        }
    }

    /// Returns the nodes that have a part which has changed in this round, including removed nodes.
    pub(super) fn recipients(&self, state: &State, round: Round) -> BTreeSet<NodeId> {
        let mut nodes = round.nodes;
        let affects_ingress = round.affects_ingress
            || !round.networks.is_empty()
                && self
                    .inputs
                    .ingress_networks()
                    .any(|id| round.networks.contains(id));
        if round.affects_all || affects_ingress {
            let all = self.inputs.nodes.iter();
            let affected = all.filter(|(_, own)| round.affects_all || own.is_ingress);
            nodes.extend(affected.map(|(id, _)| id.clone()));
        }
        for service in round.networks.iter().flat_map(|id| self.services_on(id)) {
            let tasks = state.service_tasks(service);
            nodes.extend(
                tasks
                    .filter_map(|task| self.run_nodes.get(&task.id))
                    .cloned(),
            );
        }
        nodes
    }

    fn services_on<'a>(&'a self, network: &'a NetworkId) -> impl Iterator<Item = &'a ServiceId> {
        let pairs = self
            .network_services
            .range((network.clone(), ServiceId::new(""))..);
        pairs.map_while(move |(other, service)| (other == network).then_some(service))
    }

    fn build_run(&mut self, state: &State, id: &TaskId, round: &mut Round) {
        let task = state.tasks.get(id);
        let new = task.and_then(|task| Some((task.node.clone()?, Run::of(state, task)?)));
        if let Some(former) = self.run_nodes.remove(id)
            && new.as_ref().is_none_or(|(node, _)| *node != former)
        {
            let runs = self.inputs.runs.get_or_default(&former);
            runs.remove(id);
            if runs.is_empty() {
                self.inputs.runs.remove(&former);
            }
            round.nodes.insert(former);
        }
        if let Some((node, run)) = new {
            if set(self.inputs.runs.get_or_default(&node), id, Some(run)) {
                round.nodes.insert(node.clone());
            }
            self.run_nodes.insert(id.clone(), node);
        }
    }

    fn build_service(&mut self, state: &State, id: &ServiceId, round: &mut Round) {
        let row = state.services.get(id);
        let ingress = row.and_then(|row| IngressService::of(state, row));
        if set(&mut self.inputs.ingress_services, id, ingress) {
            round.affects_ingress = true;
            round.due.insert(Subject::Http);
        }
        let part = row.map(|row| ServicePart::of(state, row));
        if self.services.get(id) == part.as_ref() {
            return;
        }
        for network in self
            .services
            .remove(id)
            .into_iter()
            .flat_map(|old| old.networks)
        {
            self.network_services.remove(&(network.clone(), id.clone()));
            round.due.insert(Subject::Network(network));
        }
        if let Some(part) = part {
            for network in &part.networks {
                self.network_services.insert((network.clone(), id.clone()));
                round.due.insert(Subject::Network(network.clone()));
            }
            self.services.insert(id.clone(), part);
        }
    }
}

/// Returns whether the part has changed.
fn replace<T: PartialEq>(known: &mut Arc<T>, part: T) -> bool {
    let has_changed = **known != part;
    if has_changed {
        *known = Arc::new(part);
    }
    has_changed
}

/// Replaces a part that has a share for each node, and notes the nodes whose share has changed.
fn replace_by_node<T: PartialEq>(
    known: &mut Arc<BTreeMap<NodeId, T>>,
    part: BTreeMap<NodeId, T>,
    round: &mut Round,
) {
    let nodes = known.keys().chain(part.keys());
    let changed = nodes.filter(|node| known.get(*node) != part.get(*node));
    round.nodes.extend(changed.cloned());
    *known = Arc::new(part);
}

/// Sets or removes a part. Returns whether it has changed.
fn set<K: Ord + Hash + Clone, T: PartialEq>(
    table: &mut Table<K, T>,
    key: &K,
    part: Option<T>,
) -> bool {
    if table.get(key).map(|known| &**known) == part.as_ref() {
        return false;
    }
    match part {
        Some(part) => table.insert(key.clone(), Arc::new(part)),
        None => table.remove(key),
    };
    true
}
