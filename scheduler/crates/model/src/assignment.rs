//! A node's assignment: the tasks it must run, and everything it needs to know to run them.
//!
//! An assignment is always complete and carries a generation number. A node rejects older
//! generations, so lost, delayed and duplicated messages are harmless. The node removes containers
//! and networks that are not in its assignment, but never data: a volume is deleted only if the
//! assignment says so.

mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::rules::AssignedRules;
use crate::canary::CanaryRoute;
use crate::cluster::Secret;
use crate::container::{ContainerSpec, Protocol};
use crate::fencing::Autonomy;
use crate::http_route::BackendProtocol;
use crate::id::{ContainerId, NetworkId, NodeId, ServiceId, TaskId};
use crate::interruption::{AssignedQueue, WaitingClients};
use crate::join::Join;
use crate::load::MeasuredRoute;
use crate::network::{Ipv6Subnet, NetworkDriver, ParentInterface};
use crate::node::Role;
use crate::plugin::Plugin;
use crate::route_rules::TrustedProxies;
use crate::service::RestartPolicy;
use crate::source_ranges::SourceRanges;
use crate::task::{AnonymousMounts, DesiredState, StopRequest};
use crate::time::Timestamp;
use crate::virtual_address::VirtualAddress;
use crate::volume::VolumeSpec;

/// Prefix that makes a service name resolve to the container addresses instead of the virtual IP.
pub const TASKS_PREFIX: &str = "tasks.";

/// The complete desired state of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The cluster's epoch, increased by `cluster recover`. It is compared before the generation.
    #[serde(default)]
    pub epoch: u64,
    /// Incremented on every change; a node never reverts to an older generation.
    pub generation: u64,
    /// Addresses of all managers, in case the current one is lost. Empty on a standalone host.
    #[serde(default)]
    pub managers: Vec<(NodeId, SocketAddr)>,
    /// Trusted CA certificates in PEM format, signing CA first; empty on a standalone host.
    #[serde(default)]
    pub trusted_cas: Vec<String>,
    /// The desired role of the node; absent if the state does not know the node.
    #[serde(default)]
    pub role: Option<Role>,
    /// The host is shutting down, and the containers that can run on other nodes have moved there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_handed_over: bool,
    /// The node's availability is `drain`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    pub tasks: Vec<Arc<AssignedTask>>,
    pub networks: Vec<AssignedNetwork>,
    /// Ports that this node publishes for services, wherever their containers are.
    #[serde(default)]
    pub published: Vec<IngressPort>,
    /// HTTP ingress configuration. Identical on all ingress nodes, and empty on other nodes.
    #[serde(default)]
    pub http: HttpIngress,
    pub volumes: Vec<AssignedVolume>,
    #[serde(default, skip_serializing_if = "AssignedImages::is_empty")]
    pub images: AssignedImages,
    /// The managed plugins. Identical on all nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plugins: Vec<Arc<Plugin>>,
    /// Contents of the granted secrets and configs, by final name.
    pub secrets: BTreeMap<String, Vec<u8>>,
    pub configs: BTreeMap<String, Vec<u8>>,
    /// Registry credentials of containers whose images are not pulled yet.
    #[serde(default)]
    pub logins: BTreeMap<ContainerId, Secret>,
}

impl Assignment {
    /// Returns the epoch and generation. A node rejects any assignment whose number is not higher
    /// than its current one.
    pub fn number(&self) -> (u64, u64) {
        (self.epoch, self.generation)
    }
}

/// The images that a node keeps so that they survive the loss of another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssignedImages {
    /// Images of services, ordered by ID.
    pub copies: Vec<ImageCopy>,
    /// The nodes of whose own images this node keeps second copies.
    pub builders: BTreeSet<NodeId>,
}

impl AssignedImages {
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.builders.is_empty()
    }
}

/// An image to pull from another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageCopy {
    pub id: String,
    /// Such as `linux/amd64`; `None` for the node's own platform.
    pub platform: Option<String>,
}

/// The latest task of one container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AssignedTask {
    pub id: TaskId,
    pub container: ContainerId,
    /// The container's name, e.g. `shop-web-1`.
    pub name: String,
    /// The key in the Compose file, or the container's own name.
    pub service: String,
    pub stack: Option<String>,
    pub slot: u32,
    pub spec: Arc<ContainerSpec>,
    pub desired: DesiredState,
    pub stop: Option<StopRequest>,
    /// Whether the node, rather than the container itself, publishes the fixed ports through the
    /// ingress network. See [`Assignment::published`].
    #[serde(default)]
    pub uses_ingress: bool,
    /// The container's ports that the HTTP ingress sends requests to.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub routed_ports: BTreeSet<u16>,
    /// Whether the container is ready only when it listens on those ports. A service that sleeps has no
    /// other container that would show what to wait for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_listen: bool,
    /// Set while the service is [interrupted](crate::interruption).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_clients: Option<WaitingClients>,
    /// Granted generic resources of the node, as in [`Task::resources`]; the container's environment
    /// contains them too.
    ///
    /// [`Task::resources`]: crate::task::Task::resources
    #[serde(default)]
    pub resources: BTreeMap<String, Vec<String>>,
    /// In descending order of priority.
    pub interfaces: Vec<AssignedInterface>,
    /// The service's virtual IPs, each mapped to the container's own address on the same network
    /// and in the same family.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub virtual_addresses: BTreeMap<IpAddr, IpAddr>,
    /// Containers whose network, pid or ipc namespace or volumes this container shares, by kind.
    pub joins: BTreeMap<Join, ContainerId>,
    /// Sources of bind mounts that hold data on this node. If one is missing, the container fails.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub existing_paths: BTreeSet<String>,
    /// Whether the container adopts the abandoned anonymous volumes left under its name. It fails
    /// if the node has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopts_volumes: bool,
    /// Whether another service joins its network namespace, and may be the one that listens on its ports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_network_sidecars: bool,
    /// Whether a restored backup records anonymous volumes for the container on this node. The
    /// container fails if they are gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_anonymous_volumes: bool,
    /// The anonymous volumes that the container has had so far, possibly on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous_mounts: Option<AnonymousMounts>,
    /// Whether the node must hold off creating the container: after a restore, another worker may
    /// have newer data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Why the container must not start. The node fails it with this reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    #[serde(default, skip_serializing_if = "Autonomy::is_full")]
    pub autonomy: Autonomy,
    /// The services in the same stack that the container depends on. On host shutdown, it is
    /// stopped before them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Whether the container belongs to no service. A client is then waiting for the result of
    /// starting it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standalone: bool,
    /// The service for which the node reports the container's CPU usage, if it is scaled by it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reports_cpu_for: Option<ServiceId>,
    pub replaces: Option<ContainerId>,
    /// The host ports that the slot had before this run. The container prefers them to the other
    /// ports of a range.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub former_ports: BTreeMap<String, u16>,
    /// The restart policy that the node applies when no manager is reachable.
    #[serde(default)]
    pub restart: RestartPolicy,
    pub restarts: u32,
    /// Consecutive failures before this run.
    #[serde(default)]
    pub failures: u32,
    pub start_after: Timestamp,
    pub created_at: Timestamp,
    /// The creation time of the container's first task.
    #[serde(default)]
    pub container_created_at: Timestamp,
}

impl AssignedTask {
    /// Returns how long open connections may drain before the stop signal is sent. Returns `None`
    /// if the container is not stopping, or stops immediately: without its own network it receives
    /// no connections from load balancers, and a grace period of zero leaves no time to drain.
    pub fn drain_timeout(&self) -> Option<Duration> {
        let stop = self.stop.as_ref()?;
        let drains = self.desired >= DesiredState::Shutdown
            && !self.interfaces.is_empty()
            && stop.grace_seconds != Some(0);
        stop.drain.filter(|_| drains)
    }

    pub fn is_draining(&self) -> bool {
        self.drain_timeout().is_some()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedInterface {
    pub network: NetworkId,
    /// `eth0`, unless the user chose a name.
    pub name: String,
    /// IPv4, except on IPv6-only networks.
    pub address: IpAddr,
    pub prefix_len: u8,
    pub mac: String,
    /// `None` on internal networks, and on all but one of a container's networks of the same address family.
    pub default_gateway: Option<IpAddr>,
    /// The IPv6 address on a dual-stack network.
    #[serde(default)]
    pub ipv6: Option<AssignedIpv6>,
    /// Additional addresses of the interface that are not announced anywhere.
    #[serde(default)]
    pub link_local: Vec<IpAddr>,
}

/// The IPv6 address of an interface on a dual-stack network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedIpv6 {
    pub address: Ipv6Addr,
    pub prefix_len: u8,
    /// `None` under the same conditions as for the interface.
    pub default_gateway: Option<Ipv6Addr>,
}

impl AssignedInterface {
    /// Returns one address for each address family of the network.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv6 = self.ipv6.map(|ipv6| IpAddr::V6(ipv6.address));
        std::iter::once(self.address).chain(ipv6)
    }
}

/// A network with its DNS names, virtual IPs and tunnels.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AssignedNetwork {
    pub id: NetworkId,
    pub name: String,
    /// IPv4, except on IPv6-only networks.
    pub subnet: IpNet,
    pub gateway: IpAddr,
    /// The IPv6 subnet of a dual-stack network.
    #[serde(default)]
    pub ipv6: Option<Ipv6Subnet>,
    pub internal: bool,
    /// MTU in bytes; defaults to the host's.
    pub mtu: Option<u32>,
    /// Parent of the containers' interfaces. If set, the network has no bridge.
    #[serde(default)]
    pub parent: Option<ParentInterface>,
    /// Name of the bridge on the host, if the user chose one.
    pub bridge_name: Option<String>,
    /// `com.docker.network.bridge.enable_icc`: whether containers on the network may reach each
    /// other.
    pub inter_container: bool,
    pub masquerade: bool,
    /// DNS records: lowercase service names, aliases, container names and short ids, mapped to the
    /// addresses of serving containers in a stable order. A service with a virtual IP resolves only
    /// to that IP.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    /// The keys of `names` that resolve only if none of the client's other networks has them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub fallback_names: BTreeSet<String>,
    pub virtual_addresses: Vec<VirtualAddress>,
    /// One for each interrupted service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<AssignedQueue>,
    /// Tunnels to the other nodes; `None` while there are none.
    #[serde(default)]
    pub overlay: Option<AssignedOverlay>,
}

/// The VXLAN tunnels to the other nodes with endpoints on a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedOverlay {
    /// The driver that the user chose, for display only: `bridge` networks have tunnels, too.
    #[serde(default)]
    pub driver: NetworkDriver,
    /// VXLAN network identifier.
    pub vni: u32,
    /// Tunnel address of this node.
    pub local: IpAddr,
    /// This node's own address on the network, from which it forwards published ports to other nodes.
    pub address: Option<IpAddr>,
    /// The IPv6 counterpart of `address` on a dual-stack network.
    #[serde(default)]
    pub ipv6: Option<Ipv6Addr>,
    /// All endpoints on other nodes, in a stable order.
    pub remote: Vec<RemoteEndpoint>,
    /// The other nodes' own addresses on the network, from which they forward their clients' connections.
    #[serde(default)]
    pub ingress_addresses: Vec<IngressAddress>,
    /// The only targets on this node that nodes without containers on the network may reach.
    #[serde(default)]
    pub ingress_targets: Vec<IngressTarget>,
    /// Encryption keys; `None` if tunnel traffic is unencrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<WireGuardKeys>,
}

/// The public keys of the nodes on an encrypted network, in hex.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireGuardKeys {
    /// This node's public key, as known to the other nodes.
    pub own: String,
    /// Peer keys, by the tunnel address of each node with an endpoint. No packets are sent to a
    /// node without a key.
    pub peers: BTreeMap<IpAddr, String>,
}

/// A node's own address on a network, with its IPv6 address on a dual-stack network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IngressAddress {
    pub address: IpAddr,
    #[serde(default)]
    pub ipv6: Option<Ipv6Addr>,
}

/// A container port that a published port or a domain routes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IngressTarget {
    pub address: IpAddr,
    pub protocol: Protocol,
    pub port: u16,
}

impl AssignedOverlay {
    /// Returns this node's own address in the same family as `other`.
    pub fn address_like(&self, other: IpAddr) -> Option<IpAddr> {
        let mut own = self.address.into_iter().chain(self.ipv6.map(IpAddr::V6));
        own.find(|address| address.is_ipv4() == other.is_ipv4())
    }
}

/// An endpoint of an overlay network on another node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteEndpoint {
    pub address: IpAddr,
    pub mac: String,
    /// Tunnel address of that node.
    pub node: IpAddr,
    /// Whether the node can route responses back through the ingress node, which preserves the
    /// client's address.
    #[serde(default)]
    pub preserves_client_ip: bool,
}

/// A published port, forwarded to the containers of a service (ingress, Swarm's routing mesh).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IngressPort {
    pub service: String,
    /// The host address to bind; all addresses if absent.
    pub host_ip: Option<IpAddr>,
    pub port: u16,
    pub protocol: Protocol,
    pub target: u16,
    /// The network of the backends.
    pub network: NetworkId,
    /// Addresses of the containers that get new connections from this node, in a stable order. If
    /// empty, connections are refused.
    pub backends: Vec<IpAddr>,
    /// For UDP: the serving containers that this node passes over in favor of its own. They keep
    /// their flows, but get no new ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_backends: Vec<IpAddr>,
    /// The clients that may connect, besides the host itself.
    #[serde(default, skip_serializing_if = "SourceRanges::is_unrestricted")]
    pub source_ranges: SourceRanges,
}

/// The HTTP ingress: domains, and everything a node needs to serve them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpIngress {
    /// In a stable order.
    #[serde(with = "rules")]
    pub routes: Vec<AssignedRoute>,
    pub certificates: Vec<AssignedCertificate>,
    /// Responses to the certificate authorities' HTTP challenges, by token.
    pub challenges: BTreeMap<String, String>,
    /// Responses to TLS challenges, by domain.
    #[serde(default)]
    pub tls_challenges: BTreeMap<String, String>,
    /// The containers that the node has taken out of the routes because it cannot reach them. The
    /// managers leave it empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unreachable: BTreeMap<IpAddr, PeerState>,
    /// The addresses of all nodes, if there are routes. Their containers connect from them too, so they
    /// are never trusted proxies.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub node_addresses: BTreeSet<IpAddr>,
    /// From the node's own settings. The managers leave it empty.
    #[serde(skip_serializing_if = "TrustedProxies::is_empty")]
    pub trusted_proxies: TrustedProxies,
}

/// What a node's own probes say about another host, from best to worst. The names are those of SWIM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    #[default]
    Alive,
    /// Its containers get no new connections.
    Suspect,
    /// The connections to its containers are reset.
    Dead,
}

/// A route with its containers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedRoute {
    /// As in [`HttpRoute`](crate::http_route::HttpRoute).
    pub host: String,
    pub path: String,
    /// `stack_service`, for messages.
    pub service: String,
    #[serde(default)]
    pub stack: Option<String>,
    #[serde(default)]
    pub protocol: BackendProtocol,
    pub https: HttpsPolicy,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Arc<AssignedRules>>,
    /// The serving containers of all nodes.
    pub backends: Vec<SocketAddr>,
    /// Set if the node reports the route's requests to the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<MeasuredRoute>,
    /// How long a request waits for a backend. Set while the service is [interrupted](crate::interruption).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_timeout: Option<Duration>,
    /// Set if some of the backends get only a share of the requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryRoute>,
}

/// The condition for redirecting plain HTTP to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpsPolicy {
    Never,
    /// Once a certificate authority has issued the domain's certificate.
    WhenCertified,
    /// Always, even while there is no certificate, so that the route fails closed.
    Always,
}

/// The certificate for a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedCertificate {
    pub host: String,
    /// Certificate chain in PEM format, leaf first.
    pub chain: String,
    /// Private key in PEM format.
    pub key: Secret,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AssignedVolume {
    pub spec: VolumeSpec,
    /// Delete the volume with its data.
    pub remove: bool,
    /// Whether the volume previously existed on the node. If it is missing, the node must not
    /// replace it with an empty one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub must_exist: bool,
}
