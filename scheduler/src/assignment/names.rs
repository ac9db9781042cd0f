//! The DNS records and virtual IPs of each network.
//!
//! | name | with a virtual IP | without |
//! |---|---|---|
//! | service, `STACK_SERVICE`, aliases, `hostname` | the virtual IP, to which the nodes add its slot addresses | the addresses of the serving containers |
//! | `tasks.` and one of these names | the addresses of the serving containers | the same |
//! | container, short id, a `hostname` with a template | the container's address, to which the nodes may add its source address | the container's address |
//!
//! The name of a service with a virtual IP also resolves while the service waits for a container,
//! unless a running container has the same name. As in Docker, the name of a single stopped
//! container does not resolve. During an [interruption](wharfie_model::interruption), all names of the stopped
//! containers keep resolving.
//!
//! An update may change a service's networks. A client that shares several networks with the
//! service then gets the address on the network with the most containers. On the other networks,
//! the names are fallbacks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use wharfie_model::assignment::TASKS_PREFIX;
use wharfie_model::container::{NetworkAttachment, NetworkMode};
use wharfie_model::content_template::is_template;
use wharfie_model::id::NetworkId;
use wharfie_model::network::Attachment;
use wharfie_model::node::NodeStatus;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{EndpointMode, Service, ServiceMode, ServiceSpec};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::virtual_address::VirtualAddress;

use super::{placeholders, senders, spec_of, trial};
use crate::reconcile::allocate::spare;
use crate::reconcile::slot;
use crate::state::State;

/// The DNS records and virtual IPs of one network.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DnsRecords {
    pub(super) names: BTreeMap<String, Vec<IpAddr>>,
    pub(super) fallback_names: BTreeSet<String>,
    pub(super) virtual_addresses: Vec<VirtualAddress>,
}

/// The contribution of one service to the records of a network.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ServiceNames {
    names: Names,
    /// The names of a service without a running container. They are used only if no other service
    /// has them.
    standby_names: Names,
    /// Whether another network is preferred for reaching the service.
    is_fallback: bool,
    virtual_addresses: Vec<VirtualAddress>,
}

#[derive(Debug, Default, PartialEq)]
struct Names(BTreeMap<String, BTreeSet<IpAddr>>);

/// A service's containers on one network, oldest first.
#[derive(Default)]
struct Members<'a> {
    /// Running, healthy, past their [trial], and not being stopped.
    serving: Vec<&'a Attachment>,
    /// Running and not being stopped.
    available: Vec<&'a Attachment>,
    running: Vec<&'a Attachment>,
    /// About to run, or on a node that is down but may still carry traffic.
    unconfirmed: Vec<&'a Attachment>,
    /// The unconfirmed containers that were running when their node went down.
    last_known: Vec<&'a Attachment>,
    /// Those that were serving when an interruption began.
    interrupted: Vec<&'a Attachment>,
    aliases: BTreeSet<&'a str>,
}

/// Returns a service's records by network.
pub(super) fn of(state: &State, service: &Service) -> BTreeMap<NetworkId, ServiceNames> {
    let mut tables: BTreeMap<NetworkId, ServiceNames> = BTreeMap::new();
    let mut members: BTreeMap<&NetworkId, Members<'_>> = BTreeMap::new();
    let tasks = state.service_tasks(&service.id).map(AsRef::as_ref);
    let unproven = trial::unproven(service, tasks.filter(|task| !is_on_lost_node(state, task)));
    for task in state.service_tasks(&service.id) {
        let is_running = task.status.state == TaskState::Running && !is_on_lost_node(state, task);
        let may_run = slot::is_live(task) && task.desired == DesiredState::Running;
        if !is_running && !may_run {
            continue;
        }
        let Some(spec) = spec_of(state, task) else {
            continue;
        };
        for attachment in &task.attachments {
            let members = members.entry(&attachment.network).or_default();
            if !is_running {
                members.unconfirmed.push(attachment);
                if task.status.state == TaskState::Running {
                    members.last_known.push(attachment);
                }
                continue;
            }
            members.add_running(task, attachment, unproven.contains(&task.id));
            (members.aliases).extend(aliases(state, spec, &attachment.network));
            let table = tables.entry(attachment.network.clone()).or_default();
            for name in container_names(state, service, spec, task) {
                table.names.add(&name, attachment.addresses());
            }
        }
    }
    for stopped in service.interruption.iter().flat_map(|it| &it.stopped) {
        for attachment in &stopped.attachments {
            let members = members.entry(&attachment.network).or_default();
            members.interrupted.push(attachment);
            (members.aliases).extend(aliases(state, &service.spec, &attachment.network));
            let table = tables.entry(attachment.network.clone()).or_default();
            (table.standby_names).add(&stopped.name, attachment.addresses());
        }
    }
    let requested = service.virtual_addresses.keys();
    for id in requested.filter(|id| request(state, &service.spec, id).is_some()) {
        let members = members.entry(id).or_default();
        if members.running.is_empty() {
            members.aliases.extend(aliases(state, &service.spec, id));
        }
    }
    let rank = |id: &NetworkId, members: &Members<'_>| {
        let stays = known_good_spec(service).is_some_and(|spec| request(state, spec, id).is_some());
        (members.serving.len(), members.running.len(), stays)
    };
    let best = members.iter().map(|(id, members)| rank(id, members)).max();
    for (id, members) in members {
        let table = tables.entry(id.clone()).or_default();
        table.is_fallback = Some(rank(id, &members)) < best;
        table.add_names(state, service, id, &members);
        table.add_virtual_addresses(state, service, id, &members);
    }
    let leaving = (state.service_tasks(&service.id))
        .filter(|task| task.desired > DesiredState::Running)
        .filter(|task| {
            state
                .container(&task.container)
                .is_some_and(|last| last.id == task.id)
        })
        .flat_map(|task| spare::kept(state, service, task).map(|kept| (task.slot, kept)));
    let forwarded: BTreeMap<_, _> = (service.all_spare_attachments().chain(leaving))
        .map(|(slot, spare)| ((&spare.network, spare.address), (slot, spare)))
        .collect();
    for (slot, spare) in forwarded.into_values() {
        if let Some(backend) = spare_backend(state, service, slot, spare) {
            let table = tables.entry(spare.network.clone()).or_default();
            let direct_clients = direct_clients(state, service, spare);
            let pairs = spare.addresses().zip(backend.addresses());
            (table.virtual_addresses).extend(pairs.map(|(address, backend)| VirtualAddress {
                is_single: true,
                direct_clients: direct_clients.clone(),
                ..VirtualAddress::new(&service.spec.name, address, vec![backend])
            }));
        }
    }
    tables
}

/// Returns the version that the service reverts to if its unfinished update is rolled back.
fn known_good_spec(service: &Service) -> Option<&ServiceSpec> {
    let rollout = &service.rollout;
    if rollout.is_finished() || rollout.phase == RolloutPhase::RollingBack {
        return Some(&service.spec);
    }
    service.versions.get(&rollout.previous?).map(AsRef::as_ref)
}

impl DnsRecords {
    /// Merges the records of all services on a network.
    pub(super) fn of<'a>(tables: impl Iterator<Item = &'a ServiceNames>) -> Self {
        let mut names: BTreeMap<&str, BTreeSet<IpAddr>> = BTreeMap::new();
        let mut all_names = names.clone();
        let mut virtual_addresses = Vec::new();
        let mut fallback_names = BTreeSet::new();
        for table in tables {
            if table.is_fallback {
                fallback_names.extend(
                    table
                        .names
                        .0
                        .keys()
                        .chain(table.standby_names.0.keys())
                        .cloned(),
                );
            }
            for (name, addresses) in &table.names.0 {
                names.entry(name).or_default().extend(addresses);
            }
            for (name, addresses) in &table.standby_names.0 {
                all_names.entry(name).or_default().extend(addresses);
            }
            virtual_addresses.extend(table.virtual_addresses.iter().cloned());
        }
        // Names of running containers override the standby names.
        all_names.append(&mut names);
        Self {
            names: all_names
                .into_iter()
                .map(|(name, addresses)| (name.to_owned(), addresses.into_iter().collect()))
                .collect(),
            fallback_names,
            virtual_addresses,
        }
    }
}

impl ServiceNames {
    fn add_names(
        &mut self,
        state: &State,
        service: &Service,
        network: &NetworkId,
        members: &Members<'_>,
    ) {
        // As in Swarm, services in other stacks use the full name: their own stack may have a
        // service with the same name.
        let full_name = service.full_name();
        let mut names = members.aliases.clone();
        // Standalone containers have no service name.
        if !service.is_standalone() {
            names.extend([service.spec.name.as_str(), &full_name]);
        }
        // An unhealthy container is better than none, because clients cache negative responses.
        let containers =
            first_non_empty([&members.serving, &members.running, &members.interrupted]);
        let containers = || containers.iter().flat_map(|own| own.addresses());
        let is_virtual = resolves_to_virtual_ip(state, service, network);
        let is_expected = || {
            let mut tasks = state.service_tasks(&service.id);
            !is_single(state, service) || tasks.any(|task| is_to_run(state, task))
        };
        for name in names {
            if !is_virtual {
                self.names.add(name, containers());
            } else if !members.running.is_empty() {
                self.names.add(name, virtual_addresses(service, network));
            } else if is_expected() {
                (self.standby_names).add(name, virtual_addresses(service, network));
            }
            if !service.is_standalone() {
                (self.names).add(&format!("{TASKS_PREFIX}{name}"), containers());
            }
        }
    }

    fn add_virtual_addresses(
        &mut self,
        state: &State,
        service: &Service,
        network: &NetworkId,
        members: &Members<'_>,
    ) {
        let is_single = is_single(state, service);
        let backends = if is_single && service.open_canary().is_none() {
            members.only_backend()
        } else {
            // Same rule as for names and published ports.
            first_non_empty([&members.serving, &members.available, &members.last_known])
        };
        // A program may resolve the name only once, while the other replicas are still starting.
        let replicas =
            (members.available.iter().chain(&members.unconfirmed)).filter(|_| !is_single);
        let replicas = Vec::from_iter(replicas.copied());
        for address in virtual_addresses(service, network) {
            let in_family = |containers: &[&Attachment]| {
                let all = containers.iter().flat_map(|own| own.addresses());
                let mut addresses =
                    Vec::from_iter(all.filter(|own| own.is_ipv4() == address.is_ipv4()));
                addresses.sort();
                addresses
            };
            let mut shared = VirtualAddress {
                is_single,
                replicas: in_family(&replicas),
                ..VirtualAddress::new(&service.spec.name, address, in_family(backends))
            };
            let facts = senders::Facts {
                network,
                is_resolved: resolves_to_virtual_ip(state, service, network),
                available: &in_family(&members.available),
            };
            senders::add(state, service, &facts, &mut shared);
            self.virtual_addresses.push(shared);
        }
    }
}

impl Names {
    fn add(&mut self, name: &str, addresses: impl Iterator<Item = IpAddr>) {
        for address in addresses {
            let name = name.to_ascii_lowercase();
            self.0.entry(name).or_default().insert(address);
        }
    }
}

impl<'a> Members<'a> {
    fn add_running(&mut self, task: &Task, attachment: &'a Attachment, is_unproven: bool) {
        self.running.push(attachment);
        if task.desired > DesiredState::Running {
            return;
        }
        self.available.push(attachment);
        if slot::is_serving(task) && !is_unproven {
            self.serving.push(attachment);
        }
    }

    /// Returns the backend of a single-replica service. Like the container's own address, the
    /// virtual IP works from before the container starts until it exits. During an update it stays
    /// with the old container until that container is retired, by which time the new one is
    /// listening.
    fn only_backend(&self) -> &[&'a Attachment] {
        let best = first_non_empty([
            &self.serving,
            &self.available,
            &self.running,
            &self.unconfirmed,
        ]);
        best.get(..1).unwrap_or_default()
    }
}

fn first_non_empty<T, const N: usize>(lists: [&Vec<T>; N]) -> &[T] {
    let found = lists.into_iter().find(|list| !list.is_empty());
    found.map_or(&[], Vec::as_slice)
}

fn is_single(state: &State, service: &Service) -> bool {
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas <= 1,
        ServiceMode::Global
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::GlobalJob
        | ServiceMode::Standalone { .. } => state.slots(&service.id).len() <= 1,
    }
}

/// Returns whether the task is running or waiting to run.
fn is_to_run(state: &State, task: &Task) -> bool {
    !task.status.state.is_terminal()
        && task.desired <= DesiredState::Running
        && !state.is_stopped(&task.service, task.slot)
}

/// Returns whether the task's node is down, which makes its containers unreachable.
fn is_on_lost_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    node.is_none_or(|node| node.status == NodeStatus::Down)
}

/// A virtual IP from an earlier definition keeps working, but only for clients that already know it.
fn resolves_to_virtual_ip(state: &State, service: &Service, network: &NetworkId) -> bool {
    service.virtual_addresses.contains_key(network)
        && service.spec.endpoint_mode == EndpointMode::Vip
        && !request(state, &service.spec, network).is_some_and(NetworkAttachment::has_fixed_address)
}

fn virtual_addresses(service: &Service, network: &NetworkId) -> impl Iterator<Item = IpAddr> {
    let all = service.all_virtual_addresses();
    all.filter_map(move |(id, address)| (id == network).then_some(address))
}

/// Returns the container that a spare address forwards to. While a container holds the address
/// itself, the address forwards only to another container that serves in its place: before the
/// holder is healthy, and while it is stopping.
fn spare_backend<'a>(
    state: &'a State,
    service: &Service,
    slot: u32,
    spare: &Attachment,
) -> Option<&'a Attachment> {
    let started: Vec<&Task> = (state.service_tasks(&service.id))
        .filter(|task| task.slot == slot && slot::is_live(task))
        .filter(|task| task.desired != DesiredState::Ready && !is_on_lost_node(state, task))
        .map(AsRef::as_ref)
        .collect();
    let serves = |task: &Task| task.desired == DesiredState::Running && slot::is_serving(task);
    let backend = match started.iter().find(|task| task.has_address(spare)) {
        Some(holder) if serves(holder) => return None,
        Some(_) => *(started.iter()).find(|other| serves(other) && !other.has_address(spare))?,
        None => (started.into_iter()).min_by_key(|task| task.desired > DesiredState::Running)?,
    };
    (backend.attachments.iter()).find(|attachment| attachment.network == spare.network)
}

/// Returns the clients that bypass redirection. Other replicas may need to reach a starting or
/// stopping replica, as members of a cluster do.
fn direct_clients(state: &State, service: &Service, spare: &Attachment) -> Vec<IpAddr> {
    let live = || (state.service_tasks(&service.id)).filter(|task| slot::is_live(task));
    if !live().any(|task| task.desired != DesiredState::Ready && task.has_address(spare)) {
        return Vec::new();
    }
    let attachments = live().flat_map(|task| &task.attachments);
    let on_network = attachments.filter(|attachment| attachment.network == spare.network);
    on_network.map(|attachment| attachment.address).collect()
}

/// Returns the names that refer to one running container.
fn container_names(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    task: &Task,
) -> Vec<String> {
    let mut names = vec![task.container.short().to_owned()];
    // After a failed update, two containers share a name. It refers to the serving container.
    let has_name = slot::owner(state, service, task.slot).is_none_or(|current| {
        current.container == task.container || current.status.state != TaskState::Running
    });
    if has_name {
        names.push(task.name.clone());
        names.extend(task.inherited_hostname.as_deref().map(str::to_owned));
        if spec.container.hostname.as_deref().is_some_and(is_template) {
            names.extend(placeholders::hostname(state, spec, task));
        }
    }
    names
}

/// Returns the aliases shared by all containers of a version.
fn aliases<'a>(state: &State, spec: &'a ServiceSpec, network: &NetworkId) -> Vec<&'a str> {
    let request = request(state, spec, network);
    let declared = request.into_iter().flat_map(|request| &request.aliases);
    // Message brokers advertise this name to their clients.
    let hostname = (spec.container.hostname.iter()).filter(|name| !is_template(name));
    declared.chain(hostname).map(String::as_str).collect()
}

fn request<'a>(
    state: &State,
    spec: &'a ServiceSpec,
    network: &NetworkId,
) -> Option<&'a NetworkAttachment> {
    let NetworkMode::Attached(requested) = &spec.container.network else {
        return None;
    };
    let name = &state.networks.get(network)?.spec.name;
    requested.iter().find(|request| request.network == *name)
}
