//! The driver's records: one small file per network and per connected container, and one for the
//! ingress ports. The next agent process reads them.
//!
//! The kernel keeps bridges, interfaces and rules when the agent dies, and the records identify
//! what they belong to. Records are valid for one boot: the first agent process after a reboot
//! deletes them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wharfie_model::assignment::{AssignedNetwork, AssignedOverlay, IngressPort};
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_model::network::Ipv6Subnet;
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::if_exists;

use super::address::link_local;
use super::bound_port::BoundPort;
use super::netlink::Isolation;

/// The part of a network that becomes kernel objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NetworkRecord {
    pub(super) id: NetworkId,
    pub(super) name: String,
    pub(super) bridge: String,
    pub(super) subnet: IpNet,
    pub(super) gateway: IpAddr,
    #[serde(default)]
    pub(super) ipv6: Option<Ipv6Subnet>,
    pub(super) internal: bool,
    pub(super) inter_container: bool,
    pub(super) masquerade: bool,
    pub(super) mtu: Option<u32>,
    #[serde(default)]
    pub(super) overlay: Option<AssignedOverlay>,
    /// The name of the tunnel's interface.
    #[serde(default)]
    pub(super) tunnel: Option<String>,
    /// MTU of the tunnels in bytes, measured when the network is created.
    #[serde(default)]
    pub(super) tunnel_mtu: Option<u32>,
    /// MTU of the host's default route in bytes, measured when the network is created, and then kept.
    #[serde(default)]
    pub(super) uplink_mtu: Option<u32>,
}

impl NetworkRecord {
    pub(super) fn new(network: &AssignedNetwork, bridge: String) -> Self {
        Self {
            id: network.id.clone(),
            name: network.name.clone(),
            bridge,
            subnet: network.subnet.trunc(),
            gateway: network.gateway,
            ipv6: network.ipv6,
            internal: network.internal,
            inter_container: network.inter_container,
            masquerade: network.masquerade,
            mtu: network.mtu,
            overlay: network.overlay.clone(),
            tunnel: None,
            tunnel_mtu: None,
            uplink_mtu: None,
        }
    }

    /// Returns the network's subnets, one for each of its address families.
    pub(super) fn subnets(&self) -> impl Iterator<Item = IpNet> {
        let ipv6 = self.ipv6.map(|ipv6| IpNet::V6(ipv6.subnet.trunc()));
        std::iter::once(self.subnet).chain(ipv6)
    }

    /// Returns the gateways of the subnets.
    pub(super) fn gateways(&self) -> impl Iterator<Item = IpAddr> {
        let ipv6 = self.ipv6.map(|ipv6| IpAddr::V6(ipv6.gateway));
        std::iter::once(self.gateway).chain(ipv6)
    }

    pub(super) fn has_ipv6(&self) -> bool {
        self.gateways().any(|gateway| gateway.is_ipv6())
    }

    pub(super) fn is_encrypted(&self) -> bool {
        let overlay = self.overlay.as_ref();
        overlay.is_some_and(|overlay| overlay.encryption.is_some())
    }

    pub(super) fn isolation(&self) -> Isolation {
        if self.inter_container {
            Isolation::Open
        } else {
            Isolation::Isolated
        }
    }

    /// Returns this network's MTU, or `None` for the kernel's default.
    pub(super) fn effective_mtu(&self) -> Option<u32> {
        match (self.mtu, self.tunnel_mtu) {
            (Some(chosen), Some(tunnel)) => Some(chosen.min(tunnel)),
            (chosen, tunnel) => chosen.or(tunnel).or(self.uplink_mtu),
        }
    }
}

/// The interfaces and published ports of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContainerRecord {
    pub(super) id: ContainerId,
    pub(super) interfaces: Vec<InterfaceRecord>,
    /// The container address that published ports route to. IPv4, if the container has an IPv4
    /// address.
    pub(super) forward_to: Option<IpAddr>,
    /// The IPv6 address that published ports route to, if `forward_to` is IPv4.
    #[serde(default)]
    pub(super) forward_to_ipv6: Option<Ipv6Addr>,
    pub(super) ports: Vec<BoundPort>,
}

impl ContainerRecord {
    /// Returns the container address that a port on this host address routes to.
    pub(super) fn target(&self, host: IpAddr) -> Option<IpAddr> {
        (self.targets().into_iter()).find(|target| target.is_ipv4() == host.is_ipv4())
    }

    pub(super) fn targets(&self) -> Vec<IpAddr> {
        let ipv6 = self.forward_to_ipv6.map(IpAddr::V6);
        self.forward_to.into_iter().chain(ipv6).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InterfaceRecord {
    pub(super) network: NetworkId,
    /// The name of the host's end.
    pub(super) veth: String,
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The IPv6 address, if `address` is IPv4.
    #[serde(default)]
    pub(super) ipv6: Option<Ipv6Addr>,
    /// Additional addresses that the user has set.
    #[serde(default)]
    pub(super) link_local: Vec<IpAddr>,
    pub(super) mac: String,
    /// Index of the parent host interface, or `None` for an interface on a bridge.
    #[serde(default)]
    pub(super) parent: Option<u32>,
}

impl InterfaceRecord {
    /// Returns all addresses that the interface may send from, including the link-local address
    /// that the kernel derives from its MAC address.
    pub(super) fn addresses(&self, mac: [u8; 6]) -> Vec<IpAddr> {
        let mut addresses = self.network_addresses();
        addresses.extend(&self.link_local);
        if addresses.iter().any(IpAddr::is_ipv6) {
            addresses.push(link_local(mac).into());
        }
        addresses
    }

    /// Returns the interface's addresses on the network.
    pub(super) fn network_addresses(&self) -> Vec<IpAddr> {
        let ipv6 = self.ipv6.map(IpAddr::V6);
        std::iter::once(self.address).chain(ipv6).collect()
    }
}

/// The container behind each virtual IP.
pub(super) type HostBackends = BTreeMap<IpAddr, IpAddr>;

/// The directory of records.
pub(super) struct Records {
    networks: PathBuf,
    containers: PathBuf,
    services: PathBuf,
    host: PathBuf,
}

/// Name of the record that [`Records::write_ingress_ports`] writes.
const PUBLISHED: &str = "published";
/// Name of the record that [`Records::write_host_backends`] writes.
const BACKENDS: &str = "backends";

impl Records {
    /// Opens the directory, and deletes the records of an earlier boot.
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        let records = Self {
            networks: root.join("networks"),
            containers: root.join("containers"),
            services: root.join("services"),
            host: root.join("host"),
        };
        let is_stale = if_exists::text(root.join("boot_id"))? != boot;
        for directory in [
            &records.networks,
            &records.containers,
            &records.services,
            &records.host,
        ] {
            if is_stale {
                match fs::remove_dir_all(directory) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
            fs::create_dir_all(directory)?;
        }
        fs::write(root.join("boot_id"), boot)?;
        Ok(records)
    }

    pub(super) fn networks(&self) -> io::Result<BTreeMap<NetworkId, NetworkRecord>> {
        let records: Vec<NetworkRecord> = read_all(&self.networks)?;
        Ok(records
            .into_iter()
            .map(|record| (record.id.clone(), record))
            .collect())
    }

    pub(super) fn containers(&self) -> io::Result<BTreeMap<ContainerId, ContainerRecord>> {
        let records: Vec<ContainerRecord> = read_all(&self.containers)?;
        Ok(records
            .into_iter()
            .map(|record| (record.id.clone(), record))
            .collect())
    }

    /// Returns the ingress ports that this node has published.
    pub(super) fn ingress_ports(&self) -> io::Result<Vec<IngressPort>> {
        let records: Vec<Vec<IngressPort>> = read_all(&self.services)?;
        Ok(records.into_iter().flatten().collect())
    }

    pub(super) fn write_ingress_ports(&self, ports: &[IngressPort]) -> io::Result<()> {
        match ports {
            [] => remove(&self.services, PUBLISHED),
            ports => write(&self.services, PUBLISHED, &ports),
        }
    }

    /// Returns the container that the host reaches through each virtual IP.
    pub(super) fn host_backends(&self) -> io::Result<HostBackends> {
        let records: Vec<HostBackends> = read_all(&self.host)?;
        Ok(records.into_iter().flatten().collect())
    }

    pub(super) fn write_host_backends(&self, backends: &HostBackends) -> io::Result<()> {
        if backends.is_empty() {
            remove(&self.host, BACKENDS)
        } else {
            write(&self.host, BACKENDS, backends)
        }
    }

    pub(super) fn write_network(&self, record: &NetworkRecord) -> io::Result<()> {
        write(&self.networks, record.id.as_str(), record)
    }

    pub(super) fn write_container(&self, record: &ContainerRecord) -> io::Result<()> {
        write(&self.containers, record.id.as_str(), record)
    }

    pub(super) fn delete_network(&self, id: &NetworkId) -> io::Result<()> {
        remove(&self.networks, id.as_str())
    }

    pub(super) fn delete_container(&self, id: &ContainerId) -> io::Result<()> {
        remove(&self.containers, id.as_str())
    }
}

fn read_all<T: DeserializeOwned>(directory: &Path) -> io::Result<Vec<T>> {
    let mut records = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        match serde_json::from_slice(&fs::read(&path)?) {
            Ok(record) => records.push(record),
            // Records are replaced atomically, so this record is from another version. The caller
            // recreates its object.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "ignoring an unreadable record")
            }
        }
    }
    Ok(records)
}

/// Replaces a record atomically. It does not need to survive a power failure, since its object does
/// not either.
fn write(directory: &Path, id: &str, record: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(record)?;
    durable::replace_with(&file(directory, id)?, Durability::Atomic, |file| {
        file.write_all(&bytes)
    })
}

fn remove(directory: &Path, id: &str) -> io::Result<()> {
    match fs::remove_file(file(directory, id)?) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn file(directory: &Path, id: &str) -> io::Result<PathBuf> {
    if id.is_empty()
        || !id
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("`{id}` is not a valid identifier"),
        ));
    }
    Ok(directory.join(format!("{id}.json")))
}
