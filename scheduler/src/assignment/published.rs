//! A service's published ports and domains, and their backend containers.
//!
//! Each container is reached as specified by its own version. So during an update, and after a
//! failed one, old containers receive connections on their old network and container port. A host
//! port or domain that only old containers have is kept until they are gone, or until another
//! service is ready to take it over.
//!
//! Every node spreads a port's connections over all backends, except as
//! [`prefer_local`](wharfie_model::service::UpdatePolicy::prefer_local) says.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use wharfie_model::assignment::{AssignedCertificate, AssignedRoute, IngressPort};
use wharfie_model::canary::CanaryRoute;
use wharfie_model::container::{NetworkMode, Protocol, PublishedPort};
use wharfie_model::http_route::{HttpRoute, INGRESS_PORTS, wildcard};
use wharfie_model::id::{NetworkId, NodeId};
use wharfie_model::load::MeasuredRoute;
use wharfie_model::node::{Node, NodeStatus};
use wharfie_model::service::{Service, ServiceMode, ServiceSpec};
use wharfie_model::source_ranges::SourceRanges;
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::overlay::preserves_client_ip;
use super::{http, rules, spec_of, trial};
use crate::reconcile::slot;
use crate::state::State;
use crate::state::ingress::{ingress_network, ingress_networks, is_published, spans_nodes};

/// Returns whether the nodes publish a service's ports. In a cluster they do so for every service:
/// even a single container may run on any node, and may move. A container that was started before
/// the cluster existed keeps its port, and its node does not claim that port.
pub(super) fn uses_ingress(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let in_cluster = || state.cluster.is_some() || spans_nodes(state);
    !service.is_standalone() && (service.uses_ingress() || spec.uses_ingress() || in_cluster())
}

/// A service with ingress ports or domains.
#[derive(Debug, PartialEq)]
pub(super) struct IngressService {
    /// The networks that connections are forwarded on.
    networks: BTreeSet<NetworkId>,
    ports: Vec<ServedPort>,
    /// Routes with all serving containers as backends. The ingress passes on the client's address,
    /// so no container has to be on the node that the client connects to.
    routes: Vec<AssignedRoute>,
    /// The certificates from the stack's secrets.
    certificates: Vec<AssignedCertificate>,
    /// The domains whose certificates come from an authority.
    issued_hosts: BTreeSet<String>,
}

/// A host port and the containers that receive its connections.
#[derive(Debug, PartialEq)]
struct ServedPort {
    /// The port, without backends.
    port: IngressPort,
    backends: Vec<(IpAddr, NodeId)>,
    /// The nodes whose backends also get connections from nodes that have backends of their own.
    spread_to: BTreeSet<NodeId>,
    /// The nodes on which a container of the service binds the port itself.
    bound_on: BTreeSet<NodeId>,
    /// Whether only old containers have the port. It takes precedence over the same port of a
    /// service that is not serving yet.
    is_former: bool,
}

/// A domain and path, and the containers that receive its requests.
#[derive(Debug)]
pub struct ServedRoute<'a> {
    pub route: &'a HttpRoute,
    /// The containers, each with the route from its own version, which specifies its port.
    pub containers: Vec<(Backend<'a>, &'a HttpRoute)>,
}

/// A running container that is not being stopped.
#[derive(Clone, Copy, Debug)]
pub struct Backend<'a> {
    pub task: &'a Task,
    node: &'a NodeId,
    spec: &'a ServiceSpec,
    /// The network on which the container is reached.
    network: &'a NetworkId,
}

/// The backends of a service.
struct Backends<'a> {
    state: &'a State,
    service: &'a Service,
    /// The ingress network of the latest version that has one.
    network: &'a NetworkId,
    all: Vec<Backend<'a>>,
}

/// The number and protocol of a host port.
type HostPort = (u16, Protocol);

/// Returns the ingress ports of one node.
pub(super) fn ports<'a>(
    ingress_services: impl Iterator<Item = &'a IngressService>,
    node: &NodeId,
) -> Vec<IngressPort> {
    let mut all: Vec<(bool, IngressPort)> = ingress_services
        .flat_map(|service| service.ports(node))
        .collect();
    all.sort_by_cached_key(|(is_former, port)| {
        (!is_former, port.backends.is_empty(), port.clone())
    });
    let mut by_port: BTreeMap<HostPort, Vec<IngressPort>> = BTreeMap::new();
    for (_, port) in all {
        let chosen = by_port.entry((port.port, port.protocol)).or_default();
        let collides = |other: &IngressPort| {
            other.host_ip == port.host_ip
                || other.service != port.service && overlap(other.host_ip, port.host_ip)
        };
        if !chosen.iter().any(collides) {
            chosen.push(port);
        }
    }
    let mut published: Vec<IngressPort> = by_port.into_values().flatten().collect();
    published.sort();
    published
}

/// Returns whether two host addresses differ and one includes the other.
fn overlap(one: Option<IpAddr>, other: Option<IpAddr>) -> bool {
    let (Some(one), Some(other)) = (one, other) else {
        return true;
    };
    one.is_ipv4() == other.is_ipv4() && (one.is_unspecified() || other.is_unspecified())
}

/// Returns a service's routes, including routes that only its old containers have.
pub fn served_routes<'a>(state: &'a State, service: &'a Service) -> Vec<ServedRoute<'a>> {
    if service.removal.is_some() || !is_published(service) {
        return Vec::new();
    }
    match Backends::of(state, service) {
        Some(backends) => backends.routes(),
        None => (service.spec.routes.iter())
            .map(|route| ServedRoute {
                route,
                containers: Vec::new(),
            })
            .collect(),
    }
}

impl IngressService {
    /// Returns `None` if the service has no ingress ports or domains, or no network on which to
    /// reach its containers.
    pub(super) fn of(state: &State, service: &Service) -> Option<Self> {
        if service.removal.is_some() || !is_published(service) {
            return None;
        }
        let backends = Backends::of(state, service)?;
        let (ports, routes) = (backends.ports(), backends.routes());
        let assigned = |served: &ServedRoute<'_>| {
            let addresses = served.addresses(|_| true);
            let protocol = served.containers.first().map(|(_, own)| own.protocol);
            let versions = served.containers.iter().map(|(it, _)| it.task.version);
            AssignedRoute {
                protocol: protocol.unwrap_or(served.route.protocol),
                rules: rules::assigned(state, service, served.route),
                measured: service.is_measured().then(|| MeasuredRoute {
                    service: service.id.clone(),
                    version: versions.min().unwrap_or(service.version),
                    wake_timeout: crate::reconcile::autoscale::wake_timeout(state, service),
                }),
                canary: served.canary(service),
                ..http::route(service, served.route, addresses)
            }
        };
        (!ports.is_empty() || !routes.is_empty()).then(|| Self {
            networks: (backends.all.iter().map(|each| each.network))
                .chain([backends.network])
                .cloned()
                .collect(),
            ports,
            routes: routes.iter().map(assigned).collect(),
            certificates: (routes.iter())
                .filter_map(|served| http::given_certificate(state, served.route))
                .collect(),
            issued_hosts: (routes.iter())
                .filter(|served| served.route.tls.issuance().is_some())
                .map(|served| served.route.host.clone())
                .collect(),
        })
    }

    pub(super) fn routes(&self) -> &[AssignedRoute] {
        &self.routes
    }

    pub(super) fn may_sleep(&self) -> bool {
        let mut measured = self.routes.iter().filter_map(|it| it.measured.as_ref());
        measured.any(|it| it.wake_timeout.is_some())
    }

    pub(super) fn certificates(&self) -> &[AssignedCertificate] {
        &self.certificates
    }

    pub(super) fn issued_hosts(&self) -> &BTreeSet<String> {
        &self.issued_hosts
    }

    pub(super) fn networks(&self) -> &BTreeSet<NetworkId> {
        &self.networks
    }

    /// Returns the ports on one node. The flag is [`ServedPort::is_former`].
    fn ports(&self, node: &NodeId) -> Vec<(bool, IngressPort)> {
        let on_node = |served: &ServedPort| {
            let has_local = served.backends.iter().any(|(_, holder)| holder == node);
            let (mut backends, mut other_backends) = (Vec::new(), Vec::new());
            for (address, holder) in &served.backends {
                if !has_local || holder == node || served.spread_to.contains(holder) {
                    backends.push(*address);
                } else if served.port.protocol == Protocol::Udp {
                    other_backends.push(*address);
                }
            }
            let port = IngressPort {
                backends,
                other_backends,
                ..served.port.clone()
            };
            (served.is_former, port)
        };
        let free = self
            .ports
            .iter()
            .filter(|port| !port.bound_on.contains(node));
        free.map(on_node).collect()
    }
}

impl ServedRoute<'_> {
    fn addresses(&self, is_meant: impl Fn(&Task) -> bool) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        for (backend, own) in self.containers.iter().filter(|(it, _)| is_meant(it.task)) {
            let with_port = |address| Some(SocketAddr::new(address, own.port?));
            addresses.extend(backend.addresses().filter_map(with_port));
        }
        addresses
    }

    /// Returns the split of the requests, if the route has both canaries and other containers. A
    /// paused update has no analysis, so its canaries have no share.
    fn canary(&self, service: &Service) -> Option<CanaryRoute> {
        let rules = service.split_traffic()?;
        let backends = self.addresses(|task| task.version == service.version);
        let has_others = (self.containers.iter()).any(|(it, _)| it.task.version != service.version);
        (has_others && !backends.is_empty()).then(|| CanaryRoute {
            version: service.version,
            backends,
            share: service.analysis().map(|it| it.share).unwrap_or_default(),
            max_latency: rules.max_latency,
            header: rules.header.clone(),
            cookie: rules.cookie.clone(),
        })
    }
}

impl Backend<'_> {
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let attachments = self.task.attachments.iter();
        let own = attachments.filter(|attachment| attachment.network == *self.network);
        own.flat_map(|attachment| attachment.addresses())
    }
}

impl<'a> Backends<'a> {
    fn of(state: &'a State, service: &'a Service) -> Option<Self> {
        let backend = |task: &'a Arc<Task>| {
            let spec = spec_of(state, task)?;
            let backend = Backend {
                task,
                node: task.node.as_ref()?,
                spec,
                network: ingress_network(state, spec)?,
            };
            backend.addresses().next().map(|_| backend)
        };
        let running = (state.service_tasks(&service.id))
            .filter(|task| is_running(task) && task.desired <= DesiredState::Running);
        let mut all: Vec<Backend<'a>> = running.filter_map(backend).collect();
        // A node that is down is the last resort: it still carries traffic if only its daemon has stopped.
        if all.iter().any(|each| is_reachable(state, each.task)) {
            all.retain(|each| is_reachable(state, each.task));
        }
        Some(Self {
            state,
            service,
            network: ingress_networks(state, service).next()?,
            all,
        })
    }

    /// Returns the specs of the old containers. A container that `up` adopts from Docker Compose
    /// has bound its ports itself.
    fn former_specs(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        let old = (self.all.iter()).filter(|each| each.task.version != self.service.version);
        old.map(|each| each.spec)
            .filter(|spec| !matches!(spec.mode, ServiceMode::Standalone { .. }))
    }

    fn ports(&self) -> Vec<ServedPort> {
        let (state, service) = (self.state, self.service);
        let of_spec = |spec: &'a ServiceSpec| {
            let is_used = uses_ingress(state, service, spec);
            let ports = spec.container.ports.iter().filter(move |_| is_used);
            ports.filter_map(|port| Some((port.ingress_port()?, port.protocol)))
        };
        let mut ports: BTreeSet<HostPort> = self.former_specs().flat_map(of_spec).collect();
        ports.retain(|port| !is_port_claimed(state, service, *port));
        if needs_ports(state, service) {
            ports.extend(of_spec(&service.spec));
        }
        ports.into_iter().flat_map(|port| self.port(port)).collect()
    }

    /// Returns one entry for each host address of the port.
    fn port(&self, port: HostPort) -> Vec<ServedPort> {
        let current = mappings(&self.service.spec, port);
        let of_backend = |backend: &Backend<'_>| {
            let own = mappings(backend.spec, port);
            // The port replaces the HTTP ingress, through which the old containers were reached.
            let mut routed = backend.spec.routes.iter().filter_map(|route| route.port);
            let was_routed = is_for_http(port)
                && routed.any(|routed| current.iter().all(|(_, target)| *target == routed));
            if own.is_empty() && was_routed {
                current.clone()
            } else {
                own
            }
        };
        let mut backends = self.all.clone();
        backends.retain(|each| !of_backend(each).is_empty());
        // As in Docker, a failing health check does not close the port.
        if backends.iter().any(|each| slot::is_serving(each.task)) {
            backends.retain(|each| slot::is_serving(each.task));
        }
        let unproven = trial::unproven(self.service, backends.iter().map(|each| each.task));
        backends.retain(|each| !unproven.contains(&each.task.id));
        let chosen = most_common(backends.iter().map(of_backend), current.clone());
        backends.retain(|each| of_backend(each) == chosen);
        let mut addresses = Vec::new();
        for backend in &backends {
            addresses.extend(
                backend
                    .addresses()
                    .map(|address| (address, backend.node.clone())),
            );
        }
        addresses.sort();
        let network = most_common(backends.iter().map(|each| each.network), self.network);
        let served = |(host_ip, target)| ServedPort {
            port: IngressPort {
                service: self.service.full_name(),
                host_ip,
                port: port.0,
                protocol: port.1,
                target,
                network: network.clone(),
                backends: Vec::new(),
                other_backends: Vec::new(),
                source_ranges: self.source_ranges(&backends, port, host_ip),
            },
            backends: addresses.clone(),
            spread_to: self.spread_to(&backends),
            bound_on: self.bound_on(port),
            is_former: current.is_empty(),
        };
        chosen.into_iter().map(served).collect()
    }

    /// Returns the clients that both the current version and all backends allow. A restriction thus
    /// applies as soon as it is deployed, and for as long as one of its containers serves.
    fn source_ranges(
        &self,
        backends: &[Backend<'_>],
        (number, protocol): HostPort,
        host_ip: Option<IpAddr>,
    ) -> SourceRanges {
        let is_same = |port: &&PublishedPort| {
            (port.ingress_port(), port.protocol) == (Some(number), protocol)
                && (port.host_ip == host_ip || overlap(port.host_ip, host_ip))
        };
        let mut ranges = SourceRanges::default();
        let mut restrict = |spec: &ServiceSpec| {
            for port in spec.container.ports.iter().filter(is_same) {
                ranges = ranges.intersection(&port.source_ranges);
            }
        };
        restrict(&self.service.spec);
        for backend in backends {
            restrict(backend.spec);
        }
        ranges
    }

    /// Returns [`ServedPort::spread_to`]. A container must not lose the addresses of its clients
    /// unless the file says so.
    fn spread_to(&self, backends: &[Backend<'_>]) -> BTreeSet<NodeId> {
        let is_included = |node: &&NodeId| match self.service.spec.policy.prefer_local {
            Some(prefers_local) => !prefers_local,
            None => preserves_client_ip(self.state, node),
        };
        let nodes = backends.iter().map(|each| each.node);
        nodes.filter(is_included).cloned().collect()
    }

    /// Returns the nodes with a container whose version publishes the port in host mode instead, or
    /// uses the host network, or with a container that has the port from a range.
    fn bound_on(&self, port: HostPort) -> BTreeSet<NodeId> {
        let binds = |spec: &Arc<ServiceSpec>| {
            spec.container.network == NetworkMode::Host
                || publishes(spec, port) && mappings(spec, port).is_empty()
        };
        let tasks = self.state.service_tasks(&self.service.id);
        tasks
            .filter(|task| {
                !task.status.state.is_terminal()
                    && spec_of(self.state, task)
                        .is_some_and(|spec| binds(spec) || has_from_range(task, spec, port))
            })
            .filter_map(|task| task.node.clone())
            .collect()
    }

    fn routes(&self) -> Vec<ServedRoute<'a>> {
        let mut routes = Vec::from_iter(&self.service.spec.routes);
        for route in self.former_specs().flat_map(|spec| &spec.routes) {
            let is_known = routes.iter().any(|other| is_same_route(route, other));
            if !is_known && !is_route_claimed(self.state, route) {
                routes.push(route);
            }
        }
        routes.into_iter().map(|route| self.route(route)).collect()
    }

    fn route(&self, route: &'a HttpRoute) -> ServedRoute<'a> {
        let with_own_route = |backend: &Backend<'a>| {
            let mut own = backend.spec.routes.iter();
            let same_name = own.clone().find(|own| is_same_route(route, own));
            // The container has served the domain on the same port, or has published that port
            // without any domain.
            let has_domain = |own: &HttpRoute| {
                own.host == route.host || wildcard(&route.host).as_ref() == Some(&own.host)
            };
            let mut targets = backend.spec.container.ports.iter().map(|port| port.target);
            let own = same_name
                .or_else(|| own.find(|own| own.port == route.port && has_domain(own)))
                .or_else(|| {
                    (backend.spec.routes.is_empty() && targets.any(|port| Some(port) == route.port))
                        .then_some(route)
                })?;
            // A route that is going away must not lead to a new container past the new rules.
            let is_covered = own.rules == route.rules || self.service.spec.routes.contains(route);
            let fits = (is_covered || same_name.is_some())
                && own.rules.passthrough == route.rules.passthrough;
            (fits && slot::is_serving(backend.task)).then_some((*backend, own))
        };
        let mut containers: Vec<_> = self.all.iter().filter_map(with_own_route).collect();
        let tasks = containers.iter().map(|(it, _)| it.task);
        let unproven = trial::in_first_second(self.service, tasks);
        containers.retain(|(it, _)| !unproven.contains(&it.task.id));
        let unpromoted = trial::unpromoted(self.service, containers.iter().map(|(it, _)| it.task));
        let is_promoted = |it: &Backend<'_>| !unpromoted.contains(&it.task.id);
        containers.retain(|(it, _)| is_promoted(it) || it.task.version == self.service.version);
        let promoted = containers.iter().filter(|(it, _)| is_promoted(it));
        let protocol = most_common(promoted.map(|(_, own)| own.protocol), route.protocol);
        containers.retain(|(_, own)| own.protocol == protocol);
        ServedRoute { route, containers }
    }
}

/// Returns the value that most containers have, for settings that allow only one value. `current`
/// wins a tie.
fn most_common<T: Ord>(values: impl Iterator<Item = T>, current: T) -> T {
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    let most = (counts.into_iter()).max_by_key(|(value, count)| (*count, *value == current));
    most.map_or(current, |(value, _)| value)
}

/// Returns the host addresses on which a spec has an ingress port, with the container ports.
fn mappings(spec: &ServiceSpec, (number, protocol): HostPort) -> Vec<(Option<IpAddr>, u16)> {
    let ports = spec.container.ports.iter();
    let same =
        ports.filter(|port| port.ingress_port() == Some(number) && port.protocol == protocol);
    same.map(|port| (port.host_ip, port.target)).collect()
}

fn is_same_route(one: &HttpRoute, other: &HttpRoute) -> bool {
    one.host == other.host && one.path == other.path
}

fn is_for_http((number, protocol): HostPort) -> bool {
    protocol == Protocol::Tcp && INGRESS_PORTS.contains(&number)
}

/// Returns the services and containers that are not being removed.
fn present(state: &State) -> impl Iterator<Item = &Arc<Service>> {
    state
        .services
        .values()
        .filter(|service| service.removal.is_none())
}

fn has_current_task(state: &State, service: &Service, is_meant: fn(&Task) -> bool) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    tasks.any(|task| {
        task.version == service.version && task.desired == DesiredState::Running && is_meant(task)
    })
}

/// Returns whether the HTTP ingress needs this host port, or another service is serving on it or
/// about to bind it.
fn is_port_claimed(state: &State, own: &Service, port: HostPort) -> bool {
    let claims = |other: &Arc<Service>| {
        let binds =
            !uses_ingress(state, other, &other.spec) || mappings(&other.spec, port).is_empty();
        has_current_task(
            state,
            other,
            if binds {
                slot::is_live
            } else {
                slot::is_serving
            },
        )
    };
    is_for_http(port) && present(state).any(|service| service.has_routes())
        || present(state)
            .any(|other| other.id != own.id && publishes(&other.spec, port) && claims(other))
}

/// Returns whether another service serves this route, or a port of the HTTP ingress is published.
fn is_route_claimed(state: &State, route: &HttpRoute) -> bool {
    present(state).any(|other| {
        let has_route = other.has_routes()
            && other
                .spec
                .routes
                .iter()
                .any(|own| is_same_route(route, own));
        let takes_http =
            (INGRESS_PORTS.iter()).any(|number| publishes(&other.spec, (*number, Protocol::Tcp)));
        has_route && has_current_task(state, other, slot::is_serving)
            || takes_http && needs_ports(state, other)
    })
}

/// Returns whether a container has bound this port as one of a range.
fn has_from_range(task: &Task, spec: &ServiceSpec, (number, protocol): HostPort) -> bool {
    spec.container.ports.iter().any(|port| {
        port.protocol == protocol
            && port.host_range().is_some()
            && task.status.ports.get(&port.key()) == Some(&number)
    })
}

fn publishes(spec: &ServiceSpec, (number, protocol): HostPort) -> bool {
    let mut ports = spec.container.ports.iter();
    ports.any(|port| port.protocol == protocol && port.published == Some((number, number)))
}

/// Returns whether a container needs the published ports, or is about to. As in Docker, a stopped
/// container releases its ports.
fn needs_ports(state: &State, service: &Service) -> bool {
    state.service_tasks(&service.id).any(|task| {
        let is_only_created =
            task.desired == DesiredState::Ready && state.is_stopped(&service.id, task.slot);
        !task.status.state.is_terminal() && !is_only_created
    })
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

fn is_reachable(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    node.is_some_and(|node: &Arc<Node>| node.status == NodeStatus::Ready)
}
