//! Networks, and the addresses on them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use super::id::{NetworkId, NodeId};
use super::lease::Leases;
use super::time::Timestamp;

/// The id and name of the network for build steps. Each node has its own, which is not part of any
/// assignment.
pub const BUILD_NETWORK: &str = "build";
/// The range that each node takes the subnet of that network from.
pub const BUILD_SUBNETS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 0, 0), 16);

/// Returns whether this is the network for build steps.
pub fn is_build_network(id: &NetworkId) -> bool {
    id.as_str() == BUILD_NETWORK
}

/// A private or public Curve25519 key for encrypted networks.
pub type WireGuardKey = [u8; 32];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NetworkSpec {
    /// Final name, e.g. `shop_default`.
    pub name: String,
    pub driver: NetworkDriver,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// No route to the outside, and no published ports.
    pub internal: bool,
    pub attachable: bool,
    pub enable_ipv6: bool,
    /// `enable_ipv4: false`; used together with `enable_ipv6`.
    pub ipv6_only: bool,
    /// Not managed by this stack: it must exist, and `down` keeps it.
    pub external: bool,
    /// The cluster chooses one if absent.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    /// The range that dynamic addresses are allocated from; the whole subnet when absent.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub ip_range: Option<Ipv4Net>,
    /// The corresponding IPv6 settings, if IPv6 is enabled.
    pub ipv6: Ipv6Pool,
    /// Addresses that are never assigned to containers, by name.
    pub aux_addresses: BTreeMap<String, IpAddr>,
}

/// The IPv6 addresses that a Compose file configures for a network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Ipv6Pool {
    /// The cluster chooses one if absent.
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub subnet: Option<Ipv6Net>,
    pub gateway: Option<Ipv6Addr>,
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub ip_range: Option<Ipv6Net>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NetworkDriver {
    /// A bridge network. In a cluster it spans all nodes, so the same file works on one host and on
    /// many.
    #[default]
    Bridge,
    Overlay,
    /// Containers are the host's neighbors on its own network: see [`ParentInterface`].
    Macvlan,
    Ipvlan,
}

impl NetworkDriver {
    /// Returns the driver with this Docker name.
    pub fn of_name(name: &str) -> Option<Self> {
        match name {
            "" | "default" | "bridge" => Some(Self::Bridge),
            "overlay" => Some(Self::Overlay),
            "macvlan" => Some(Self::Macvlan),
            "ipvlan" => Some(Self::Ipvlan),
            _ => None,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Overlay => "overlay",
            Self::Macvlan => "macvlan",
            Self::Ipvlan => "ipvlan",
        }
    }

    /// Returns whether the host can reach the containers, and so can publish their ports,
    /// load-balance them, and tunnel to other nodes.
    pub fn has_bridge(self) -> bool {
        matches!(self, Self::Bridge | Self::Overlay)
    }
}

/// The host's interface whose network the containers join. Each node has one with this name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentInterface {
    pub name: String,
    pub kind: ChildKind,
}

/// The kind of interface that a container gets on top of its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChildKind {
    /// The interface has its own MAC address.
    Macvlan(MacvlanMode),
    /// The interface shares the parent's MAC address.
    Ipvlan,
}

/// Source: ip-link(8), "MACVLAN and MACVTAP Type Support".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MacvlanMode {
    /// Containers reach each other directly.
    Bridge,
    Private,
    Vepa,
    Passthru,
}

/// An error in the options of a macvlan or ipvlan network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParentError {
    #[error(
        "a network with the driver `{driver}` needs the option `parent`: the name of the host's interface, such as eth0"
    )]
    Missing { driver: &'static str },
    #[error("a network with the driver `{driver}` cannot be encrypted: use the driver `overlay`")]
    Encrypted { driver: &'static str },
    #[error("`{mode}` is not supported as `{option}`: use {usable}")]
    Mode {
        option: &'static str,
        mode: String,
        usable: &'static str,
    },
}

impl NetworkSpec {
    /// Returns whether the host can publish the ports of containers on this network, and route
    /// domains to them.
    pub fn can_publish(&self) -> bool {
        !self.internal && self.driver.has_bridge()
    }

    /// Returns whether the `encrypted` option is set. As in Docker, it needs no value.
    pub fn is_encrypted(&self) -> bool {
        let value = self.driver_opts.get("encrypted");
        value.is_some_and(|value| !matches!(value.as_str(), "false" | "0"))
    }

    /// Returns the parent of a macvlan or ipvlan network, or `None` for other networks.
    ///
    /// # Errors
    ///
    /// Returns [`ParentError`] if an option is missing or not supported.
    pub fn parent(&self) -> Result<Option<ParentInterface>, ParentError> {
        let option = |name: &str| self.driver_opts.get(name).map(String::as_str);
        let kind = match self.driver {
            NetworkDriver::Bridge | NetworkDriver::Overlay => return Ok(None),
            NetworkDriver::Macvlan => ChildKind::Macvlan(match option("macvlan_mode") {
                None | Some("" | "bridge") => MacvlanMode::Bridge,
                Some("private") => MacvlanMode::Private,
                Some("vepa") => MacvlanMode::Vepa,
                Some("passthru") => MacvlanMode::Passthru,
                Some(mode) => {
                    return Err(ParentError::Mode {
                        option: "macvlan_mode",
                        mode: mode.to_owned(),
                        usable: "bridge, private, vepa or passthru",
                    });
                }
            }),
            NetworkDriver::Ipvlan => match option("ipvlan_mode") {
                None | Some("" | "l2") => ChildKind::Ipvlan,
                Some(mode) => {
                    return Err(ParentError::Mode {
                        option: "ipvlan_mode",
                        mode: mode.to_owned(),
                        usable: "l2",
                    });
                }
            },
        };
        let name = option("parent").filter(|name| !name.is_empty());
        let driver = self.driver.as_str();
        if self.is_encrypted() {
            return Err(ParentError::Encrypted { driver });
        }
        let name = name.ok_or(ParentError::Missing { driver })?.to_owned();
        Ok(Some(ParentInterface { name, kind }))
    }
}

/// A network in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub spec: NetworkSpec,
    pub stack: Option<String>,
    /// IPv4, except on IPv6-only networks.
    pub subnet: IpNet,
    pub gateway: IpAddr,
    /// The IPv6 subnet of a dual-stack network.
    #[serde(default)]
    pub ipv6: Option<Ipv6Subnet>,
    /// VXLAN network identifier (RFC 7348) of the tunnels between nodes: 4097 to 16777215, zero until
    /// the cluster has several nodes.
    #[serde(default)]
    pub vni: u32,
    /// One address per node, from which the node forwards published ports to containers on other
    /// nodes.
    #[serde(default)]
    pub node_addresses: BTreeMap<NodeId, IpAddr>,
    /// The IPv6 addresses of the nodes on a dual-stack network.
    #[serde(default)]
    pub node_addresses_ipv6: BTreeMap<NodeId, Ipv6Addr>,
    /// The addresses of removed containers and services.
    #[serde(default, skip_serializing_if = "Leases::is_empty")]
    pub leases: Leases,
    /// Whether the network is being removed: no more containers are attached, and the row is
    /// removed with its last task.
    pub removing: bool,
    /// The network with the changed definition, which replaces this one after its last task has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Box<Network>>,
    pub created_at: Timestamp,
}

/// The IPv6 subnet of a network and its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Subnet {
    pub subnet: Ipv6Net,
    pub gateway: Ipv6Addr,
}

impl Network {
    /// Returns one subnet per address family.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        let ipv6 = self.ipv6.map(|ipv6| IpNet::V6(ipv6.subnet));
        std::iter::once(self.subnet).chain(ipv6)
    }

    /// Returns the subnets that no other network may overlap: its own and its successor's.
    pub fn reserved_subnets(&self) -> impl Iterator<Item = IpNet> {
        let successor = self.successor.iter();
        self.subnets()
            .chain(successor.flat_map(|successor| successor.subnets()))
    }

    /// Returns the subnet in the same family as `address`, or the only subnet.
    pub fn subnet_for(&self, address: IpAddr) -> IpNet {
        self.subnets()
            .find(|subnet| subnet.addr().is_ipv4() == address.is_ipv4())
            .unwrap_or(self.subnet)
    }

    /// Returns the range that dynamic addresses in the same family as `address` are allocated from.
    pub fn range_for(&self, address: IpAddr) -> IpNet {
        let range = match address {
            IpAddr::V4(_) => self.spec.ip_range.map(IpNet::V4),
            IpAddr::V6(_) => self.spec.ipv6.ip_range.map(IpNet::V6),
        };
        range.unwrap_or_else(|| self.subnet_for(address))
    }

    /// Returns whether the network has fewer than 64 dynamic addresses, which is too few to spare
    /// any that no container needs.
    pub fn is_small(&self) -> bool {
        let range = self.range_for(self.gateway);
        range.max_prefix_len() - range.prefix_len() < 6
    }

    /// Returns the purpose of a reserved address that no container can have, such as `the gateway`.
    pub fn reserved_use(&self, address: IpAddr) -> Option<&'static str> {
        let subnet = self.subnet_for(address);
        // Reserving both ends would leave a two-address link with no usable address (RFC 3021).
        let has_ends = subnet.prefix_len() + 1 < subnet.max_prefix_len();
        let mut others = self.spec.aux_addresses.values();
        let ipv6_gateway = self.ipv6.map(|ipv6| IpAddr::V6(ipv6.gateway));
        if address == self.gateway || Some(address) == ipv6_gateway {
            Some("the gateway")
        } else if has_ends && address == subnet.network() {
            Some("the subnet itself")
        } else if has_ends && address.is_ipv4() && address == subnet.broadcast() {
            Some("broadcasts")
        } else {
            others
                .any(|other| *other == address)
                .then_some("another device")
        }
    }

    /// Returns the subnet that IPv6 addresses are allocated from.
    pub fn ipv6_subnet(&self) -> Option<Ipv6Subnet> {
        match (self.subnet, self.gateway) {
            (IpNet::V6(subnet), IpAddr::V6(gateway)) => Some(Ipv6Subnet { subnet, gateway }),
            _ => self.ipv6,
        }
    }
}

/// The addresses of a task on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub network: NetworkId,
    /// IPv4, except on IPv6-only networks.
    pub address: IpAddr,
    /// The IPv6 address on a dual-stack network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    /// `02:42:0a:01:02:03`: derived from the address, unless the user chose one.
    pub mac: String,
}

impl Attachment {
    /// Returns one address for each address family of the network.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + Clone {
        std::iter::once(self.address).chain(self.ipv6.map(IpAddr::V6))
    }

    /// Returns the IPv6 address, on both dual-stack and IPv6-only networks.
    pub fn ipv6_address(&self) -> Option<Ipv6Addr> {
        match self.address {
            IpAddr::V6(address) => Some(address),
            IpAddr::V4(_) => self.ipv6,
        }
    }
}

/// Derives a MAC address as Docker does: `02:42` followed by the IPv4 address. For IPv6, the host
/// part is folded to four bytes.
pub fn mac_of(address: IpAddr) -> String {
    let [a, b, c, d] = match address {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => {
            let host = address.to_bits() as u64;
            ((host >> 32) as u32 ^ host as u32).to_be_bytes()
        }
    };
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}
