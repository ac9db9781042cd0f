//! The parts of the assignments that several nodes share. They are read once rather than once per
//! node, and only where the state has changed.
//!
//! ```text
//! service ─► ServicePart ┐
//! service ─► ServicePart ┼─► NetworkInputs: DNS records and endpoints ─► all nodes on the network
//! service ─► ServicePart ┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use wharfie_model::assignment::AssignedVolume;
use wharfie_model::copies::CopyKind;
use wharfie_model::http_route::HostCertificate;
use wharfie_model::id::{NetworkId, NodeId, ServiceId};
use wharfie_model::node::Role;
use wharfie_model::service::Service;

use super::names::{self, DnsRecords};
use super::overlay::{self, EndpointOnNode, TargetsByNode};
use super::published::{self, IngressService};
use crate::state::{State, Table};

/// Data that is common to all nodes, or indexed by node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedInputs {
    pub(super) managers: Arc<[(NodeId, SocketAddr)]>,
    pub(super) trusted_cas: Arc<[String]>,
    /// HTTP ingress certificates issued by ACME authorities.
    pub(super) certificates: Arc<[Arc<HostCertificate>]>,
    /// Whether there are several nodes connected by tunnels.
    pub(super) spans_nodes: bool,
    pub(super) networks: Table<NetworkId, NetworkInputs>,
    pub(super) ingress_services: Table<ServiceId, IngressService>,
    pub(super) volumes: Arc<BTreeMap<NodeId, Vec<AssignedVolume>>>,
}

/// The shared data of one network.
#[derive(Debug, Default, PartialEq)]
pub(super) struct NetworkInputs {
    pub(super) dns: DnsRecords,
    pub(super) endpoints: Vec<EndpointOnNode>,
    pub(super) ingress_targets: TargetsByNode,
}

/// The parts of [`SharedInputs`] by service.
#[derive(Debug, Default)]
pub(super) struct ServiceParts {
    parts: BTreeMap<ServiceId, ServicePart>,
    /// Services with tasks, in any state, or with a virtual IP on a network.
    on_networks: BTreeMap<NetworkId, BTreeSet<ServiceId>>,
    /// Services whose containers share namespaces or volumes with others.
    joining: BTreeSet<ServiceId>,
    /// Services whose published ports and domains [depend on other
    /// services](published::depends_on_others).
    updating: BTreeSet<ServiceId>,
}

/// The contribution of one service.
#[derive(Debug, Default, PartialEq)]
struct ServicePart {
    networks: BTreeSet<NetworkId>,
    names: BTreeMap<NetworkId, names::ServiceNames>,
    endpoints: BTreeMap<NetworkId, Vec<EndpointOnNode>>,
    ingress_targets: BTreeMap<NetworkId, TargetsByNode>,
}

/// The shared data that has changed.
#[derive(Debug, Default)]
pub(super) struct ChangedInputs {
    pub(super) networks: BTreeSet<NetworkId>,
    /// Services whose ingress ports have changed, on all nodes.
    pub(super) ingress_services: BTreeSet<ServiceId>,
}

impl ServiceParts {
    pub(super) fn read(state: &State) -> (Self, SharedInputs) {
        let ca = state
            .cluster
            .as_ref()
            .map(|cluster| cluster.certificate_authority.trusted());
        let mut shared = SharedInputs {
            managers: managers(state).into(),
            trusted_cas: ca.unwrap_or_default().into(),
            certificates: state.certificates.values().cloned().collect(),
            spans_nodes: overlay::spans_nodes(state),
            volumes: Arc::new(volumes(state)),
            ..SharedInputs::default()
        };
        let services = state.services.keys().cloned().collect();
        let networks = state.networks.keys().cloned().collect();
        let mut parts = Self::default();
        parts.update(&mut shared, state, &services, &networks);
        (parts, shared)
    }

    /// Returns the services with tasks or a virtual IP on a network.
    pub(super) fn on(&self, network: &NetworkId) -> impl Iterator<Item = &ServiceId> {
        self.on_networks.get(network).into_iter().flatten()
    }

    /// Returns the services whose assignments depend on other services' containers.
    pub(super) fn joining(&self) -> &BTreeSet<ServiceId> {
        &self.joining
    }

    /// Re-reads the data of these services and networks.
    pub(super) fn update(
        &mut self,
        shared: &mut SharedInputs,
        state: &State,
        services: &BTreeSet<ServiceId>,
        networks: &BTreeSet<NetworkId>,
    ) -> ChangedInputs {
        let mut changed = ChangedInputs::default();
        let mut affected = networks.clone();
        for id in self.updating.difference(services) {
            let row = state.services.get(id);
            if shared.set_entrance(id, row.and_then(|row| IngressService::of(state, row))) {
                changed.ingress_services.insert(id.clone());
            }
        }
        for id in services {
            let row = state.services.get(id);
            if row.is_some_and(|row| published::depends_on_others(state, row)) {
                self.updating.insert(id.clone());
            } else {
                self.updating.remove(id);
            }
            if shared.set_entrance(id, row.and_then(|row| IngressService::of(state, row))) {
                changed.ingress_services.insert(id.clone());
            }
            let part = row.map_or_else(ServicePart::default, |row| ServicePart::of(state, row));
            affected.extend(part.networks().cloned());
            affected.extend(self.set(id, row.map(|_| part)));
            if row.is_some_and(|row| joins(row)) {
                self.joining.insert(id.clone());
            } else {
                self.joining.remove(id);
            }
        }
        for id in affected {
            if self.read_network(shared, state, &id) || networks.contains(&id) {
                changed.networks.insert(id);
            }
        }
        changed
    }

    /// Replaces a service's part. Returns the networks of the previous part.
    fn set(&mut self, id: &ServiceId, part: Option<ServicePart>) -> Vec<NetworkId> {
        let before = match part {
            Some(part) => self.parts.insert(id.clone(), part),
            None => self.parts.remove(id),
        };
        let networks: Vec<NetworkId> = before
            .iter()
            .flat_map(ServicePart::networks)
            .cloned()
            .collect();
        for network in &networks {
            if let Some(services) = self.on_networks.get_mut(network) {
                services.remove(id);
            }
        }
        for network in self
            .parts
            .get(id)
            .into_iter()
            .flat_map(ServicePart::networks)
        {
            let services = self.on_networks.entry(network.clone()).or_default();
            services.insert(id.clone());
        }
        networks
    }

    /// Re-reads a network's data. Returns whether it changed.
    fn read_network(&mut self, shared: &mut SharedInputs, state: &State, id: &NetworkId) -> bool {
        let row = state.networks.get(id);
        if row.is_none() && self.on(id).next().is_none() {
            self.on_networks.remove(id);
            return shared.networks.remove(id).is_some();
        }
        let parts = || self.on(id).filter_map(|service| self.parts.get(service));
        let dns = DnsRecords::of(parts().filter_map(|part| part.names.get(id)));
        let mut endpoints = Vec::new();
        if shared.spans_nodes {
            let of_services = parts().filter_map(|part| part.endpoints.get(id));
            endpoints.extend(of_services.flatten().cloned());
            endpoints.extend(
                row.iter()
                    .flat_map(|row| overlay::node_endpoints(state, row)),
            );
            endpoints.sort();
            endpoints.dedup();
        }
        let mut ingress_targets = TargetsByNode::new();
        for (node, targets) in parts()
            .filter_map(|part| part.ingress_targets.get(id))
            .flatten()
        {
            ingress_targets
                .entry(node.clone())
                .or_default()
                .extend(targets);
        }
        let next = NetworkInputs {
            dns,
            endpoints,
            ingress_targets,
        };
        if shared.networks.get(id).is_some_and(|known| **known == next) {
            return false;
        }
        shared.networks.insert(id.clone(), Arc::new(next));
        true
    }
}

impl SharedInputs {
    /// Returns true if the ingress service has changed.
    fn set_entrance(&mut self, id: &ServiceId, ingress_service: Option<IngressService>) -> bool {
        if self.ingress_services.get(id).map(|known| &**known) == ingress_service.as_ref() {
            return false;
        }
        match ingress_service {
            Some(ingress_service) => self
                .ingress_services
                .insert(id.clone(), Arc::new(ingress_service)),
            None => self.ingress_services.remove(id),
        };
        true
    }
}

/// Returns whether the service's assignments depend on other services' containers.
fn joins(service: &Service) -> bool {
    let specs = service.versions.values().chain([&service.spec]);
    specs
        .into_iter()
        .any(|spec| spec.container.shares_with_others())
}

impl ServicePart {
    fn of(state: &State, service: &Arc<Service>) -> Self {
        let tasks = state.service_tasks(&service.id);
        let attachments = tasks.flat_map(|task| &task.attachments);
        Self {
            networks: attachments
                .map(|attachment| attachment.network.clone())
                .collect(),
            names: names::of(state, service),
            endpoints: overlay::endpoints(state, &service.id),
            ingress_targets: overlay::ingress_targets(state, service),
        }
    }

    /// Returns the networks with tasks or virtual IPs. A virtual IP exists before the first
    /// container does.
    fn networks(&self) -> impl Iterator<Item = &NetworkId> {
        self.networks.iter().chain(self.names.keys())
    }
}

/// Returns the manager addresses, ordered by node id.
fn managers(state: &State) -> Vec<(NodeId, SocketAddr)> {
    if state.cluster.is_none() {
        return Vec::new();
    }
    let nodes = state.nodes.values();
    nodes
        .filter(|node| node.role == Role::Manager)
        .filter_map(|node| Some((node.id.clone(), node.address?)))
        .collect()
}

pub(super) fn volumes(state: &State) -> BTreeMap<NodeId, Vec<AssignedVolume>> {
    let mut volumes: BTreeMap<NodeId, Vec<AssignedVolume>> = BTreeMap::new();
    for volume in state.volumes.values() {
        for (node, kind) in volume.copies.iter() {
            if !kind.is_assigned() && kind != CopyKind::Obsolete {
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
