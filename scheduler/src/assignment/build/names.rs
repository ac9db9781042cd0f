//! The DNS records and virtual IPs of each network.
//!
//! | name | service with one container | with several and a virtual IP |
//! |---|---|---|
//! | service, aliases, `hostname`, `STACK_SERVICE` | its address while it runs | the virtual IP |
//! | `tasks.SERVICE`, `tasks.STACK_SERVICE` | its address | the addresses of all serving containers |
//! | container, short id | its address | its address |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{placeholders, spec_of};
use crate::assignment::VirtualAddress;
use crate::model::container::NetworkMode;
use crate::model::id::NetworkId;
use crate::model::network::Attachment;
use crate::model::node::NodeStatus;
use crate::model::service::{Service, ServiceSpec};
use crate::model::task::{DesiredState, Task, TaskState};
use crate::reconcile::slot;
use crate::state::State;

/// The DNS records and virtual IPs of one network.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DnsRecords {
    pub(super) names: BTreeMap<String, Vec<IpAddr>>,
    pub(super) virtual_addresses: Vec<VirtualAddress>,
}

/// The contribution of one service to the records of a network.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ServiceNames {
    names: BTreeMap<String, BTreeSet<IpAddr>>,
    virtual_addresses: Vec<VirtualAddress>,
}

/// The running containers of a service on one network.
#[derive(Default)]
struct ServiceContainers {
    /// Running, healthy and not being stopped.
    serving: BTreeSet<IpAddr>,
    /// Running and not being stopped.
    available: BTreeSet<IpAddr>,
    running: BTreeSet<IpAddr>,
    aliases: BTreeSet<String>,
}

/// The records of a service by network.
pub(super) fn of(state: &State, service: &Service) -> BTreeMap<NetworkId, ServiceNames> {
    let mut tables: BTreeMap<NetworkId, ServiceNames> = BTreeMap::new();
    let mut members: BTreeMap<NetworkId, ServiceContainers> = BTreeMap::new();
    for task in state.service_tasks(&service.id) {
        if task.status.state != TaskState::Running || is_on_lost_node(state, task) {
            continue;
        }
        let Some(spec) = spec_of(state, task) else {
            continue;
        };
        // After a failed update, two containers have one name: it means the one that serves.
        let current = slot::current(state, service, task.slot);
        let has_name = current.is_none_or(|current| {
            current.container == task.container || current.status.state != TaskState::Running
        });
        for attachment in &task.attachments {
            let table = tables.entry(attachment.network.clone()).or_default();
            for address in attachment.addresses() {
                if has_name {
                    table.add(&task.name, address);
                }
                table.add(task.container.short(), address);
            }
            let members = members.entry(attachment.network.clone()).or_default();
            members.add(task, attachment);
            members
                .aliases
                .extend(aliases(state, spec, &attachment.network));
            // Message brokers advertise this name to their clients.
            let hostname = placeholders::hostname(state, spec, task);
            members.aliases.extend(hostname);
        }
    }
    for id in service.virtual_addresses.keys() {
        members.entry(id.clone()).or_default();
    }
    for (id, members) in members {
        let virtual_addresses: Vec<IpAddr> = service
            .all_virtual_addresses()
            .filter(|(network, _)| **network == id)
            .map(|(_, address)| address)
            .collect();
        let table = tables.entry(id).or_default();
        table.add_members(service, &virtual_addresses, members);
    }
    tables
}

impl DnsRecords {
    /// Merges the records of all services on a network.
    pub(super) fn of<'a>(tables: impl Iterator<Item = &'a ServiceNames>) -> Self {
        let mut names: BTreeMap<&str, BTreeSet<IpAddr>> = BTreeMap::new();
        let mut virtual_addresses = Vec::new();
        for table in tables {
            for (name, addresses) in &table.names {
                names.entry(name).or_default().extend(addresses);
            }
            virtual_addresses.extend(table.virtual_addresses.iter().cloned());
        }
        Self {
            names: names
                .into_iter()
                .map(|(name, addresses)| (name.to_owned(), addresses.into_iter().collect()))
                .collect(),
            virtual_addresses,
        }
    }
}

/// True if the task's node is down: its containers are unreachable.
fn is_on_lost_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| state.nodes.get(node));
    node.is_none_or(|node| node.status == NodeStatus::Down)
}

impl ServiceContainers {
    fn add(&mut self, task: &Task, attachment: &Attachment) {
        self.running.extend(attachment.addresses());
        if task.desired > DesiredState::Running {
            return;
        }
        self.available.extend(attachment.addresses());
        if slot::is_serving(task) {
            self.serving.extend(attachment.addresses());
        }
    }
}

impl ServiceNames {
    fn add(&mut self, name: &str, address: IpAddr) {
        let name = name.to_ascii_lowercase();
        self.names.entry(name).or_default().insert(address);
    }

    fn add_members(
        &mut self,
        service: &Service,
        virtual_addresses: &[IpAddr],
        members: ServiceContainers,
    ) {
        // Standalone containers have no service name.
        let name = (!service.is_standalone()).then_some(&service.spec.name);
        // Services of other stacks use it, as in Swarm: their own may have the same name.
        let full_name = name.map(|_| service.full_name());
        // An unhealthy container is better than none, as clients cache an unknown name.
        let containers = if members.serving.is_empty() {
            &members.running
        } else {
            &members.serving
        };
        let names = name.into_iter().chain(&full_name);
        for alias in names.chain(&members.aliases) {
            if virtual_addresses.is_empty() {
                self.add_all(alias, containers);
            } else {
                self.add_all(alias, virtual_addresses);
            }
        }
        for name in name.into_iter().chain(&full_name) {
            self.add_all(&format!("tasks.{name}"), containers);
        }
        // As for names, and for published ports.
        let backends = if members.serving.is_empty() {
            &members.available
        } else {
            &members.serving
        };
        for address in virtual_addresses {
            let backends = backends.iter().copied();
            self.virtual_addresses.push(VirtualAddress {
                service: service.spec.name.clone(),
                address: *address,
                backends: backends
                    .filter(|backend| backend.is_ipv4() == address.is_ipv4())
                    .collect(),
            });
        }
    }

    fn add_all<'a>(&mut self, name: &str, addresses: impl IntoIterator<Item = &'a IpAddr>) {
        for address in addresses {
            self.add(name, *address);
        }
    }
}

fn aliases(state: &State, spec: &ServiceSpec, network: &NetworkId) -> Vec<String> {
    let NetworkMode::Attached(requested) = &spec.container.network else {
        return Vec::new();
    };
    let name = state
        .networks
        .get(network)
        .map(|network| &network.spec.name);
    requested
        .iter()
        .filter(|request| Some(&request.network) == name)
        .flat_map(|request| request.aliases.iter().cloned())
        .collect()
}
