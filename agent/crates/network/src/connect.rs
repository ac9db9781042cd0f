//! Connects one container: veth pairs with one end on a bridge and the other in the container's namespace.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use futures::future::join_all;
use ipnet::IpNet;
use wharfie_model::assignment::AssignedInterface;
use wharfie_model::container::PublishedPort;
use wharfie_model::id::ContainerId;
use wharfie_sys::namespace::NetworkNamespace;

use super::address::{Instance, is_interface_name, parse_mac};
use super::interface_removal::InterfaceDeleter;
use super::netlink::{Netlink, VethPair};
use super::ports::{self, HeldPort};
use super::record::{ContainerRecord, InterfaceRecord};
use super::sysctl::{self, Ipv6};
use super::{Connected, Endpoint, NetworkError, Networks, child, kernel, source_route};

/// Number of times to poll for carrier. The kernel usually needs less than a millisecond.
const CARRIER_TRIES: u32 = 200;
const CARRIER_PAUSE: Duration = Duration::from_millis(1);

impl Networks {
    /// Gives the container its interfaces and ports.
    ///
    /// A running container, which has an earlier record, gets every interface that can be created,
    /// and the error for the others is returned.
    pub(super) async fn connect_in_namespace(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        endpoints: &[Endpoint<'_>],
        ports: &[PublishedPort],
        before: Option<&ContainerRecord>,
    ) -> Result<Connected, NetworkError> {
        let (mut possible, mut wanted, mut impossible) = (Vec::new(), Vec::new(), None);
        for endpoint in endpoints {
            match self.interface_record(container, endpoint).await {
                Ok(record) => {
                    possible.push(*endpoint);
                    wanted.push(record);
                }
                Err(error) if before.is_none() => return Err(error),
                Err(error) => impossible = impossible.or(Some(error)),
            }
        }
        let changed = self
            .change_interfaces(container, namespace, &possible, ports, &wanted, before)
            .await;
        if changed.is_err()
            && let Some(before) = before
            && let Err(error) = self.keep_interfaces(namespace, &wanted, before).await
        {
            tracing::warn!(container = container.short(), %error, "cannot undo the failed change of a container's networks");
        }
        match (changed, impossible) {
            (Ok(_), Some(error)) => Err(error),
            (changed, _) => changed,
        }
    }

    /// Creates missing interfaces, deletes surplus ones, and binds the ports.
    async fn change_interfaces(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        endpoints: &[Endpoint<'_>],
        ports: &[PublishedPort],
        wanted: &[InterfaceRecord],
        before: Option<&ContainerRecord>,
    ) -> Result<Connected, NetworkError> {
        let old = before.map_or(&[][..], |record| &record.interfaces);
        let mut surplus = Vec::new();
        for interface in old.iter().filter(|interface| !wanted.contains(interface)) {
            surplus.push(interface.name.clone());
            self.deleter
                .delete(&interface.veth)
                .await
                .map_err(kernel("remove an interface"))?;
        }
        let targets = targets(endpoints);
        let held = self.bind_ports(container, ports, &targets)?;
        // Run both concurrently, since one waits for the kernel and the other for `nft`. The record
        // is written first, so that a later agent process finds half-created interfaces.
        let record = self.write_record(container, wanted, &targets, &held)?;
        let (created, finished) = tokio::join!(
            self.create_interfaces(container, namespace, endpoints, wanted, &surplus),
            self.commit_connection(record, held)
        );
        created.and(finished)
    }

    /// Cleans up after an error, leaving a running container with only its ports and the interfaces
    /// that it had before and should keep.
    async fn keep_interfaces(
        &self,
        namespace: &NetworkNamespace,
        wanted: &[InterfaceRecord],
        before: &ContainerRecord,
    ) -> Result<(), NetworkError> {
        let old = &before.interfaces;
        let (kept, new): (Vec<_>, Vec<_>) =
            (wanted.iter().cloned()).partition(|interface| old.contains(interface));
        let surplus = old.iter().filter(|interface| !wanted.contains(interface));
        let inside = (namespace.run(Netlink::open).await)
            .map_err(kernel("enter the container's network namespace"))?;
        for interface in surplus.chain(&new) {
            // An interface on a bridge is deleted along with its peer.
            let deleted = self.deleter.delete(&interface.veth).await;
            deleted.map_err(kernel("remove an interface"))?;
            let deleted = inside.delete(&interface.name).await;
            deleted.map_err(kernel("remove an interface of the container"))?;
        }
        let record = ContainerRecord {
            interfaces: kept,
            ..before.clone()
        };
        let written = self.records.write_container(&record);
        written.map_err(kernel("record a container"))?;
        self.update_and_commit(|state| state.set_container(record))
            .await
    }

    /// Creates the missing interfaces, and sets their addresses and routes.
    async fn create_interfaces(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        endpoints: &[Endpoint<'_>],
        wanted: &[InterfaceRecord],
        surplus: &[String],
    ) -> Result<(), NetworkError> {
        let inside = prepare_namespace(namespace).await?;
        for name in surplus {
            // Interfaces on a bridge were deleted along with their peers.
            let deleted = inside.delete(name).await;
            deleted.map_err(kernel("remove an interface of the container"))?;
        }
        for (endpoint, interface) in endpoints.iter().zip(wanted) {
            // The kernel decides whether the interface exists: the record may be from an earlier run of the
            // container.
            let link = inside.link(&interface.name).await;
            let is_missing = link
                .map_err(kernel("look up the container's interfaces"))?
                .is_none();
            match &endpoint.network.parent {
                _ if !is_missing => {}
                Some(parent) => {
                    child::create(&self.netlink, namespace, endpoint, parent, interface).await?;
                }
                None => {
                    self.create_interface(container, namespace, endpoint, interface)
                        .await?;
                }
            }
            let index = configure(namespace, &inside, endpoint).await?;
            if source_route::is_needed(endpoints) {
                source_route::add(&inside, index, endpoint).await;
            }
        }
        for interface in wanted {
            self.wait_for_carrier(&interface.veth).await;
        }
        Ok(())
    }

    /// Returns once the bridge forwards the interface's packets. Before that, a program's first
    /// packet would be lost and retransmitted after a second at the earliest.
    async fn wait_for_carrier(&self, veth: &str) {
        for _ in 0..CARRIER_TRIES {
            match self.netlink.is_operating(veth).await {
                Ok(false) => tokio::time::sleep(CARRIER_PAUSE).await,
                // An interface that cannot be queried is not waited for.
                Ok(true) | Err(_) => return,
            }
        }
        tracing::warn!(
            veth,
            "the interface is not passing traffic yet; the first packets may be lost"
        );
    }

    /// Builds the record for an interface to create. Its name and MAC address are validated because
    /// they become rule text.
    async fn interface_record(
        &self,
        container: &ContainerId,
        Endpoint { interface, network }: &Endpoint<'_>,
    ) -> Result<InterfaceRecord, NetworkError> {
        if !is_interface_name(&interface.name) {
            return Err(NetworkError::InvalidName {
                name: interface.name.clone(),
            });
        }
        if parse_mac(&interface.mac).is_none() {
            return Err(NetworkError::InvalidMac {
                mac: interface.mac.clone(),
            });
        }
        let parent = match &network.parent {
            Some(parent) => Some(child::parent_index(&self.netlink, parent).await?),
            None => None,
        };
        Ok(InterfaceRecord {
            network: network.id.clone(),
            veth: self.instance.veth(container, &network.id),
            name: interface.name.clone(),
            address: interface.address,
            ipv6: interface.ipv6.map(|ipv6| ipv6.address),
            link_local: interface.link_local.clone(),
            mac: interface.mac.clone(),
            parent,
        })
    }

    async fn create_interface(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        endpoint: &Endpoint<'_>,
        interface: &InterfaceRecord,
    ) -> Result<(), NetworkError> {
        let unknown = || NetworkError::UnknownNetwork {
            network: endpoint.network.name.clone(),
        };
        let network =
            (self.state().networks.get(&interface.network).cloned()).ok_or_else(unknown)?;
        let bridge = self
            .netlink
            .link(&network.bridge)
            .await
            .map_err(kernel("look up a bridge"))?;
        let pair = VethPair {
            host_name: &interface.veth,
            alias: self.instance.alias(container.as_str()),
            bridge: bridge.ok_or_else(unknown)?.index,
            isolation: network.isolation(),
            name: &interface.name,
            mac: parse_mac(&interface.mac).ok_or_else(|| NetworkError::InvalidMac {
                mac: interface.mac.clone(),
            })?,
            mtu: network.effective_mtu(),
        };
        let fd = namespace.as_fd().as_raw_fd();
        let mut created = self.netlink.add_veth(&pair, fd).await;
        if created
            .as_ref()
            .is_err_and(|error| error.raw_os_error() == Some(libc::EEXIST))
        {
            // Remove an interface left by an interrupted run.
            self.deleter
                .delete(&interface.veth)
                .await
                .map_err(kernel("remove an old interface"))?;
            created = self.netlink.add_veth(&pair, fd).await;
        }
        created.map_err(|source| match source.raw_os_error() {
            Some(libc::EXFULL) => NetworkError::BridgeFull {
                network: network.name.clone(),
            },
            _ => kernel(format!("connect to network `{}`", network.name))(source),
        })
    }

    /// Binds the published ports, unless they are bound already. On error all of them are released.
    fn bind_ports(
        &self,
        container: &ContainerId,
        ports: &[PublishedPort],
        targets: &[IpAddr],
    ) -> Result<Vec<HeldPort>, NetworkError> {
        if targets.is_empty() {
            if !ports.is_empty() {
                tracing::warn!(
                    container = container.short(),
                    "ports are not published: none of the container's networks is reachable from the host"
                );
            }
            return Ok(Vec::new());
        }
        // Bound by an earlier call, or adopted.
        if self
            .state()
            .held
            .get(container)
            .is_some_and(|held| !held.is_empty())
        {
            return Ok(Vec::new());
        }
        let mut held = Vec::new();
        for port in ports {
            let addresses = ports::addresses_to_bind(port.host_ip);
            held.extend(self.hold(port, &addresses)?);
        }
        Ok(held)
    }

    /// Writes the container's record, with the ports that it has already.
    fn write_record(
        &self,
        container: &ContainerId,
        interfaces: &[InterfaceRecord],
        targets: &[IpAddr],
        held: &[HeldPort],
    ) -> Result<ContainerRecord, NetworkError> {
        let mut ports: Vec<_> = held.iter().map(|held| held.port.clone()).collect();
        // Without a target, the ports of a running container become free.
        if let Some(held) = self.state().held.get(container)
            && !targets.is_empty()
        {
            ports.extend(held.iter().map(|held| held.port.clone()));
        }
        let record = ContainerRecord {
            id: container.clone(),
            interfaces: interfaces.to_vec(),
            forward_to: targets.first().copied(),
            forward_to_ipv6: targets.get(1).and_then(|target| match target {
                IpAddr::V4(_) => None,
                IpAddr::V6(address) => Some(*address),
            }),
            ports,
        };
        self.records
            .write_container(&record)
            .map_err(kernel("record a container"))?;
        Ok(record)
    }

    /// Keeps the ports bound, and loads the firewall rules of the container.
    async fn commit_connection(
        &self,
        record: ContainerRecord,
        held: Vec<HeldPort>,
    ) -> Result<Connected, NetworkError> {
        let ports = record.ports.clone();
        let outdated = self.state().without(&record.id, &ports);
        for other in &outdated {
            self.records
                .write_container(other)
                .map_err(kernel("record a container"))?;
        }
        self.update_and_commit(|state| {
            for other in outdated {
                state.containers.insert(other.id.clone(), other);
            }
            state
                .held
                .entry(record.id.clone())
                .or_default()
                .extend(held);
            state.set_container(record);
        })
        .await?;
        Ok(Connected { ports })
    }
}

/// Deletes the host's ends of the veth pairs, and with them the container's. Without a record they are found by
/// their alias.
pub(super) async fn delete_interfaces(
    netlink: &Netlink,
    deleter: &InterfaceDeleter,
    instance: &Instance,
    container: &ContainerId,
    record: Option<&ContainerRecord>,
) -> Result<(), NetworkError> {
    let names: Vec<String> = match record {
        Some(record) => record
            .interfaces
            .iter()
            .map(|interface| interface.veth.clone())
            .collect(),
        None => {
            let alias = instance.alias(container.as_str());
            let links = netlink.links().await.map_err(kernel("list interfaces"))?;
            links
                .into_iter()
                .filter(|link| link.alias.as_deref() == Some(&alias))
                .map(|link| link.name)
                .collect()
        }
    };
    let deletions = names.iter().map(async |name| {
        let deleted = deleter.delete(name).await;
        deleted.map_err(kernel(format!("remove interface `{name}`")))
    });
    join_all(deletions).await.into_iter().collect()
}

/// Returns the addresses that published ports route to, at most one per family and IPv4 first. They
/// belong to the interface with the default route, which carries the responses to external clients.
fn targets(endpoints: &[Endpoint<'_>]) -> Vec<IpAddr> {
    let target = |is_ipv4: bool| {
        let address = |endpoint: &Endpoint<'_>| {
            (endpoint.interface.addresses()).find(|address| address.is_ipv4() == is_ipv4)
        };
        let has_default_route = |endpoint: &Endpoint<'_>| {
            default_gateways(endpoint.interface).any(|gateway| gateway.is_ipv4() == is_ipv4)
        };
        let reachable: Vec<_> = (endpoints.iter())
            .filter(|endpoint| !endpoint.network.internal && endpoint.network.parent.is_none())
            .filter(|endpoint| address(endpoint).is_some())
            .collect();
        let chosen = (reachable
            .iter()
            .find(|endpoint| has_default_route(endpoint)))
        .or(reachable.first());
        chosen.and_then(|endpoint| address(endpoint))
    };
    target(true).into_iter().chain(target(false)).collect()
}

/// Returns the gateways of the interface's default routes, at most one per family.
fn default_gateways(interface: &AssignedInterface) -> impl Iterator<Item = IpAddr> {
    let ipv6 = interface.ipv6.and_then(|ipv6| ipv6.default_gateway);
    (interface.default_gateway.into_iter()).chain(ipv6.map(IpAddr::V6))
}

/// Prepares the namespace: brings up the loopback interface, and disables IPv6 on new interfaces unless they
/// have IPv6 addresses.
async fn prepare_namespace(namespace: &NetworkNamespace) -> Result<Netlink, NetworkError> {
    let prepare = || {
        // `default` and not `all`: programs may listen on ::1.
        sysctl::set_ipv6("default", Ipv6::Disabled)?;
        Netlink::open()
    };
    let action = "enter the container's network namespace";
    let inside = namespace.run(prepare).await.map_err(kernel(action))?;
    // The loopback interface has index 1 in every namespace.
    inside
        .set_up(1)
        .await
        .map_err(kernel("bring up the container's loopback interface"))?;
    Ok(inside)
}

/// Sets addresses and routes inside the namespace, and brings the interface up. Existing ones are kept. Returns the
/// interface's index.
async fn configure(
    namespace: &NetworkNamespace,
    inside: &Netlink,
    endpoint: &Endpoint<'_>,
) -> Result<u32, NetworkError> {
    let interface = endpoint.interface;
    let name = &interface.name;
    let failed = |what: &str| kernel(format!("{what} interface `{name}` of the container"));
    let link = inside.link(name).await.map_err(failed("look up"))?;
    let missing = || failed("find")(io::Error::from_raw_os_error(libc::ENODEV));
    let index = link.ok_or_else(missing)?.index;
    let addresses = addresses(interface);
    if addresses.iter().any(|address| address.addr().is_ipv6()) {
        let name = name.clone();
        let switch = namespace.run(move || sysctl::set_ipv6(&name, Ipv6::Static));
        switch.await.map_err(failed("enable IPv6 on"))?;
    }
    for address in addresses {
        let added = inside.add_address(index, address).await;
        added.map_err(failed("address"))?;
    }
    inside.set_up(index).await.map_err(failed("bring up"))?;
    for gateway in default_gateways(interface) {
        let routed = inside.add_default_route(gateway).await;
        routed.map_err(failed("route through"))?;
    }
    Ok(index)
}

/// Returns the interface's addresses on the network and its link-local addresses.
fn addresses(interface: &AssignedInterface) -> Vec<IpNet> {
    let main = IpNet::new(interface.address, interface.prefix_len);
    let ipv6 = (interface.ipv6).map(|ipv6| IpNet::new(ipv6.address.into(), ipv6.prefix_len));
    let link_local = interface.link_local.iter().map(|address| {
        let prefix_len = match address {
            IpAddr::V4(address) if address.is_link_local() => 16,
            IpAddr::V6(address) if address.is_unicast_link_local() => 64,
            // The example in the Compose specification is not a link-local address, so it becomes
            // an address of the container alone.
            IpAddr::V4(_) => 32,
            IpAddr::V6(_) => 128,
        };
        IpNet::new(*address, prefix_len)
    });
    (std::iter::once(main).chain(ipv6).chain(link_local))
        .filter_map(Result::ok)
        .collect()
}
