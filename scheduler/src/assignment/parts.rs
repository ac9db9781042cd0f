//! The parts that assignments are assembled from. Nodes share most of them.
//!
//! ```text
//! task ────► Run ────────────────────────────► its node
//! service ─► ServicePart ─► NetworkPart ─────► the nodes on the network
//!        └─► IngressService ─► HttpIngress ──► the ingress nodes
//! ```
//!
//! Assembling has no access to the state, so an assignment cannot change unless a part does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use wharfie_model::assignment::{
    AssignedImages, AssignedNetwork, AssignedTask, AssignedVolume, Assignment, HttpIngress,
};
use wharfie_model::cluster::Secret;
use wharfie_model::content::StoredContent;
use wharfie_model::copies::CopyKind;
use wharfie_model::data::is_path;
use wharfie_model::id::{NetworkId, NodeId, ServiceId, TaskId};
use wharfie_model::interruption::AssignedQueue;
use wharfie_model::network::Network;
use wharfie_model::network_options::NetworkOptions;
use wharfie_model::node::{Availability, Node, Role};
use wharfie_model::node_health::Handover;
use wharfie_model::plugin::Plugin;
use wharfie_model::service::Service;
use wharfie_model::task::Task;

use super::names::{self, DnsRecords};
use super::overlay::{self, EndpointOnNode, Overlay, TargetsByNode, TunnelEnd};
use super::published::{self, IngressService};
use super::{assigned, epoch, login, queues, spec_of};
use crate::state::{SharedMap, State, Table, ingress, is_on_node};

/// The parts of all assignments at one revision. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AssignmentInputs {
    pub(super) cluster: Arc<ClusterPart>,
    pub(super) nodes: Table<NodeId, NodePart>,
    pub(super) volumes: Arc<BTreeMap<NodeId, Vec<AssignedVolume>>>,
    pub(super) images: Arc<BTreeMap<NodeId, AssignedImages>>,
    /// Only nodes that have runs.
    pub(super) runs: SharedMap<NodeId, Table<TaskId, Run>>,
    pub(super) networks: Table<NetworkId, NetworkPart>,
    pub(super) ingress_services: Table<ServiceId, IngressService>,
    pub(super) http: Arc<HttpIngress>,
}

/// What all nodes receive.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ClusterPart {
    pub(super) epoch: u64,
    /// Ordered by node id.
    managers: Vec<(NodeId, SocketAddr)>,
    trusted_cas: Vec<String>,
    plugins: Vec<Arc<Plugin>>,
    /// Whether there are several nodes connected by tunnels.
    spans_nodes: bool,
}

/// What a node is told about itself.
#[derive(Debug, PartialEq)]
pub(super) struct NodePart {
    role: Role,
    is_handed_over: bool,
    is_drained: bool,
    pub(super) is_ingress: bool,
    tunnel_end: Option<TunnelEnd>,
}

/// The latest run of a container that a node has or may have.
#[derive(Debug, PartialEq)]
pub(super) struct Run {
    task: Arc<AssignedTask>,
    networks: Vec<NetworkId>,
    login: Option<Secret>,
    secrets: Vec<Arc<StoredContent>>,
    configs: Vec<Arc<StoredContent>>,
}

/// The contribution of one service to its networks.
#[derive(Debug, PartialEq)]
pub(super) struct ServicePart {
    /// The networks of its tasks, in any state, and of its virtual IPs.
    pub(super) networks: BTreeSet<NetworkId>,
    names: BTreeMap<NetworkId, names::ServiceNames>,
    queues: BTreeMap<NetworkId, AssignedQueue>,
    endpoints: BTreeMap<NetworkId, Vec<EndpointOnNode>>,
    ingress_targets: BTreeMap<NetworkId, TargetsByNode>,
}

#[derive(Debug, PartialEq)]
pub(super) struct NetworkPart {
    /// The network without its tunnels, which each node sees differently.
    common: AssignedNetwork,
    overlay: Option<Overlay>,
}

impl AssignmentInputs {
    /// Assembles a node's complete assignment.
    pub(crate) fn assignment(&self, node: &NodeId, generation: u64) -> Assignment {
        let own = self.nodes.get(node);
        let runs = Vec::from_iter(self.runs.get(node).into_iter().flat_map(Table::values));
        let mut used = BTreeSet::from_iter(runs.iter().flat_map(|run| &run.networks));
        let (published, http) = if own.is_some_and(|own| own.is_ingress) {
            used.extend(self.ingress_networks());
            let services = self.ingress_services.values().map(AsRef::as_ref);
            let mut http = (*self.http).clone();
            if own.is_some_and(|own| own.role != Role::Manager) {
                http = super::http::without_ui(http);
            }
            (published::ports(services, node), http)
        } else {
            (Vec::new(), HttpIngress::default())
        };
        let tunnel_end = own.and_then(|own| own.tunnel_end.as_ref());
        let networks = used.into_iter().filter_map(|id| self.networks.get(id));
        let login = |run: &&Arc<Run>| Some((run.task.container.clone(), run.login.clone()?));
        Assignment {
            epoch: self.cluster.epoch,
            generation,
            managers: self.cluster.managers.clone(),
            trusted_cas: self.cluster.trusted_cas.clone(),
            role: own.map(|own| own.role),
            is_handed_over: own.is_some_and(|own| own.is_handed_over),
            is_drained: own.is_some_and(|own| own.is_drained),
            plugins: self.cluster.plugins.clone(),
            tasks: runs.iter().map(|run| run.task.clone()).collect(),
            networks: networks
                .map(|network| network.seen_from(node, tunnel_end))
                .collect(),
            volumes: self.volumes.get(node).cloned().unwrap_or_default(),
            images: self.images.get(node).cloned().unwrap_or_default(),
            secrets: contents(runs.iter().flat_map(|run| &run.secrets)),
            configs: contents(runs.iter().flat_map(|run| &run.configs)),
            logins: runs.iter().filter_map(login).collect(),
            published,
            http,
        }
    }

    /// Returns the networks that every ingress node has.
    pub(super) fn ingress_networks(&self) -> impl Iterator<Item = &NetworkId> {
        // Creating the network again would take as long as the rest of waking a service.
        let services = self.ingress_services.values();
        let needed = services.filter(|service| self.cluster.spans_nodes || service.may_sleep());
        needed.flat_map(|service| service.networks())
    }
}

impl ClusterPart {
    pub(super) fn of(state: &State) -> Self {
        let cluster = state.cluster.as_ref();
        let nodes = cluster.into_iter().flat_map(|_| state.nodes.values());
        let managers = nodes.filter(|node| node.role == Role::Manager);
        Self {
            epoch: epoch(state),
            managers: managers
                .filter_map(|node| Some((node.id.clone(), node.address?)))
                .collect(),
            trusted_cas: cluster
                .map_or_else(Vec::new, |cluster| cluster.certificate_authority.trusted()),
            plugins: state.plugins.values().cloned().collect(),
            spans_nodes: ingress::spans_nodes(state),
        }
    }
}

impl NodePart {
    pub(super) fn of(state: &State, node: &Node) -> Self {
        Self {
            role: node.role,
            is_handed_over: node.health.handover == Some(Handover::Complete),
            is_drained: node.availability == Availability::Drain,
            is_ingress: ingress::is_ingress_node(state, &node.id),
            tunnel_end: TunnelEnd::of(node),
        }
    }
}

impl Run {
    /// Returns `None` unless the task is the latest run of its container on its node.
    pub(super) fn of(state: &State, task: &Task) -> Option<Self> {
        let mut runs = state.container_tasks(&task.container);
        runs.rfind(|run| run.node == task.node && is_on_node(run))
            .filter(|last| last.id == task.id)?;
        let (service, spec) = (state.service_of(task)?, spec_of(state, task)?);
        let granted = |table: &Table<String, StoredContent>, names: Vec<&String>| {
            let needed = names
                .into_iter()
                .filter(|_| !task.status.state.is_terminal());
            Vec::from_iter(needed.filter_map(|name| table.get(name).cloned()))
        };
        Some(Self {
            task: Arc::new(assigned(state, service, spec, task)),
            networks: task
                .attachments
                .iter()
                .map(|own| own.network.clone())
                .collect(),
            login: login(state, task),
            secrets: granted(&state.secrets, spec.container.secret_names().collect()),
            configs: granted(&state.configs, spec.container.config_names().collect()),
        })
    }
}

impl ServicePart {
    pub(super) fn of(state: &State, service: &Service) -> Self {
        let names = names::of(state, service);
        let tasks = state.service_tasks(&service.id);
        let attached = tasks
            .flat_map(|task| &task.attachments)
            .map(|own| &own.network);
        Self {
            // A virtual IP exists before the first container does.
            networks: attached.chain(names.keys()).cloned().collect(),
            names,
            queues: queues::of(state, service),
            endpoints: overlay::endpoints(state, &service.id),
            ingress_targets: overlay::ingress_targets(state, service),
        }
    }
}

impl NetworkPart {
    pub(super) fn of(state: &State, network: &Network, services: &[&ServicePart]) -> Self {
        let id = &network.id;
        let (options, _) = NetworkOptions::parse(&network.spec.driver_opts);
        let dns = DnsRecords::of(services.iter().filter_map(|part| part.names.get(id)));
        let endpoints = services.iter().filter_map(|part| part.endpoints.get(id));
        let targets = services
            .iter()
            .filter_map(|part| part.ingress_targets.get(id));
        Self {
            common: AssignedNetwork {
                id: id.clone(),
                name: network.spec.name.clone(),
                subnet: network.subnet,
                gateway: network.gateway,
                ipv6: network.ipv6,
                internal: network.spec.internal,
                parent: network.spec.parent().ok().flatten(),
                mtu: options.mtu,
                bridge_name: options.bridge_name,
                inter_container: options.inter_container,
                masquerade: options.masquerade,
                names: dns.names,
                fallback_names: dns.fallback_names,
                virtual_addresses: dns.virtual_addresses,
                queues: (services.iter())
                    .filter_map(|part| part.queues.get(id).cloned())
                    .collect(),
                overlay: None,
            },
            overlay: Overlay::of(state, network, endpoints.flatten(), targets),
        }
    }

    fn seen_from(&self, node: &NodeId, end: Option<&TunnelEnd>) -> AssignedNetwork {
        let overlay = self.overlay.as_ref().zip(end);
        AssignedNetwork {
            overlay: overlay.map(|(overlay, end)| overlay.seen_from(node, end)),
            ..self.common.clone()
        }
    }
}

pub(super) fn volumes(state: &State) -> BTreeMap<NodeId, Vec<AssignedVolume>> {
    let mut volumes: BTreeMap<NodeId, Vec<AssignedVolume>> = BTreeMap::new();
    for volume in state.volumes.values() {
        for (node, kind) in volume.copies.iter() {
            let is_assigned = kind.is_assigned() && !volume.is_for_move;
            // A host directory is never deleted.
            let is_obsolete = kind == CopyKind::Obsolete && !is_path(&volume.spec.name);
            if !is_assigned && !is_obsolete {
                continue;
            }
            let of_node = volumes.entry(node.clone()).or_default();
            of_node.push(AssignedVolume {
                spec: volume.spec.clone(),
                remove: volume.removing || kind == CopyKind::Obsolete,
                must_exist: kind == CopyKind::Primary,
            });
        }
    }
    volumes
}

fn contents<'a>(rows: impl Iterator<Item = &'a Arc<StoredContent>>) -> BTreeMap<String, Vec<u8>> {
    let unique = BTreeMap::from_iter(rows.map(|row| (&row.spec.name, &row.spec.content)));
    let contents = unique.into_iter();
    contents
        .filter_map(|(name, content)| Some((name.clone(), content.clone()?)))
        .collect()
}
