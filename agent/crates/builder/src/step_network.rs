//! The network for build steps: a dedicated bridge that exists while a build runs.
//!
//! Its subnet is taken from 198.18.0.0/15, which no real network uses (RFC 2544), so it never
//! overlaps with a stack's subnet. Steps cannot reach each other. They take turns using network
//! namespaces that live as long as the builds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use ipnet::{IpNet, Ipv4Net};
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;
use wharfie_dns::{DnsView, NameServers, Upstream};
use wharfie_model::assignment::{AssignedInterface, AssignedNetwork};
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_model::network::mac_of;
use wharfie_model::network::{BUILD_NETWORK, BUILD_SUBNETS, is_build_network};
use wharfie_network::{Endpoint, Networks};
use wharfie_runtime::every_group;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::namespace::HeldNamespace;
use wharfie_sys::proc::routes::{HostRoute, host_routes};

use super::BuildError;
use super::error::{Cause, StepNetworkError};

/// The subnet's prefix length. The first address of each subnet belongs to the bridge.
const PREFIX_LEN: u8 = 24;

pub(super) struct StepNetwork {
    networks: Arc<Networks>,
    dns: Arc<NameServers>,
    state: tokio::sync::Mutex<StepNetworkState>,
    /// Namespaces that no step is currently using.
    idle: Mutex<Vec<StepNamespace>>,
    /// Number of running builds.
    builds: AtomicUsize,
}

/// See [`StepNetwork::begin_build`].
pub(super) struct RunningBuild(Arc<StepNetwork>);

impl Drop for RunningBuild {
    fn drop(&mut self) {
        self.0.builds.fetch_sub(1, Ordering::Relaxed);
        self.0.clone().clean_up(None);
    }
}

#[derive(Default)]
struct StepNetworkState {
    network: Option<AssignedNetwork>,
    addresses: BTreeMap<ContainerId, Ipv4Addr>,
}

/// A network namespace with an address and a name server. Steps reuse it one after another, because
/// creating one takes longer than most steps.
struct StepNamespace {
    /// The container ID under which the network driver knows the namespace.
    id: ContainerId,
    held: HeldNamespace,
}

/// A namespace in use.
pub(super) struct UsedNamespace {
    network: Arc<StepNetwork>,
    namespace: Option<StepNamespace>,
}

impl UsedNamespace {
    pub(super) fn path(&self) -> PathBuf {
        let pid = self.namespace.as_ref().map(|used| used.held.pid());
        PathBuf::from(format!("/proc/{}/ns/net", pid.unwrap_or_default()))
    }

    /// Releases the namespace for the next step. All processes in it must have exited.
    pub(super) fn give_back(mut self) {
        self.network.idle().extend(self.namespace.take());
    }
}

/// A canceled step may still have a process in its namespace, so the namespace is not reused.
impl Drop for UsedNamespace {
    fn drop(&mut self) {
        if let Some(namespace) = self.namespace.take() {
            self.network.clone().clean_up(Some(namespace));
        }
    }
}

impl StepNetwork {
    pub(super) fn new(networks: Arc<Networks>, dns: Arc<NameServers>) -> Arc<Self> {
        Arc::new(Self {
            networks,
            dns,
            state: tokio::sync::Mutex::default(),
            idle: Mutex::default(),
            builds: AtomicUsize::new(0),
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<StepNamespace>> {
        self.idle.lock()
    }

    /// Removes the network that a killed process has left.
    pub(super) async fn remove_leftover(&self) {
        for container in self.networks.containers() {
            if self
                .networks
                .networks_of(&container)
                .iter()
                .any(is_build_network)
            {
                self.disconnect(&container).await;
            }
        }
        let observed = self.networks.observe().await.unwrap_or_else(|error| {
            warn!(error = %ErrorChain(&error), "cannot look for the network of an earlier build");
            Vec::new()
        });
        if observed.iter().any(|network| is_build_network(&network.id)) {
            self.remove().await;
        }
    }

    async fn remove(&self) {
        if let Err(error) = self.networks.remove(&NetworkId::new(BUILD_NETWORK)).await {
            warn!(error = %ErrorChain(&error), "cannot remove the build network");
        }
    }

    /// Keeps the network between the steps of a build, until the guard is dropped.
    pub(super) fn begin_build(self: &Arc<Self>) -> RunningBuild {
        self.builds.fetch_add(1, Ordering::Relaxed);
        RunningBuild(self.clone())
    }

    /// Removes a namespace in the background. If no build is running, removes all namespaces and
    /// the network.
    fn clean_up(self: Arc<Self>, namespace: Option<StepNamespace>) {
        // If there is no runtime, the process is exiting, and the next startup removes the network.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let work = async move {
            let mut state = self.state.lock().await;
            let mut unused = Vec::from_iter(namespace);
            let is_unused = self.builds.load(Ordering::Relaxed) == 0;
            if is_unused {
                unused.append(&mut self.idle());
            }
            for StepNamespace { id, held } in unused {
                self.disconnect(&id).await;
                state.addresses.remove(&id);
                drop(held);
            }
            if is_unused && state.addresses.is_empty() && state.network.take().is_some() {
                self.remove().await;
            }
        };
        runtime.spawn(work.boxed());
    }

    /// Returns the host's address as seen by steps.
    pub(super) async fn gateway(&self) -> Result<IpAddr, BuildError> {
        let mut state = self.state.lock().await;
        Ok(self.ensure(&mut state).await?.gateway)
    }

    /// Creates the network, unless it exists.
    async fn ensure(&self, state: &mut StepNetworkState) -> Result<AssignedNetwork, BuildError> {
        if let Some(network) = &state.network {
            return Ok(network.clone());
        }
        let network = free_network()?;
        self.networks
            .ensure(&network)
            .await
            .map_err(StepNetworkError::Create)?;
        Ok(state.network.insert(network).clone())
    }

    /// Returns a namespace that is connected to the network.
    pub(super) async fn namespace(self: &Arc<Self>) -> Result<UsedNamespace, BuildError> {
        let idle = self.idle().pop();
        let namespace = match idle {
            Some(idle) => idle,
            None => self.new_namespace().await?,
        };
        Ok(UsedNamespace {
            network: self.clone(),
            namespace: Some(namespace),
        })
    }

    async fn new_namespace(self: &Arc<Self>) -> Result<StepNamespace, BuildError> {
        let held = HeldNamespace::new(set_defaults).await.map_err(failed)?;
        let id = ContainerId::new(hex::encode(rand::random::<[u8; 32]>()));
        let (network, address) = {
            let mut state = self.state.lock().await;
            let network = self.ensure(&mut state).await?;
            let address = free_address(&network, &state.addresses)?;
            state.addresses.insert(id.clone(), address);
            (network, address)
        };
        let namespace = StepNamespace { id, held };
        let interface = AssignedInterface {
            network: network.id.clone(),
            name: "eth0".into(),
            address: address.into(),
            prefix_len: PREFIX_LEN,
            mac: mac_of(address.into()),
            default_gateway: Some(network.gateway),
            ipv6: None,
            link_local: Vec::new(),
        };
        let endpoint = Endpoint {
            interface: &interface,
            network: &network,
        };
        let view = DnsView {
            networks: Vec::new(),
            links: BTreeMap::new(),
            own_names: BTreeMap::new(),
            virtual_addresses: BTreeMap::new(),
            upstream: Upstream::Host,
        };
        let (id, pid) = (&namespace.id, namespace.held.pid());
        let connected = async {
            let connected = self.networks.connect(id, pid, &[endpoint], &[]).await;
            connected.map_err(failed)?;
            self.dns.serve(id, pid, view).await.map_err(failed)
        };
        if let Err(error) = connected.await {
            self.clone().clean_up(Some(namespace));
            return Err(error);
        }
        Ok(namespace)
    }

    /// Gives a container without a network its loopback interface.
    pub(super) async fn isolate(
        &self,
        container: &ContainerId,
        pid: u32,
    ) -> Result<(), BuildError> {
        let connected = self.networks.connect(container, pid, &[], &[]).await;
        connected.map(drop).map_err(failed)
    }

    /// Disconnects a container. Succeeds if it was never connected.
    pub(super) async fn disconnect(&self, container: &ContainerId) {
        self.dns.stop(container).await;
        if let Err(error) = self.networks.disconnect(container).await {
            warn!(error = %ErrorChain(&error), "cannot disconnect a build step");
        }
    }
}

fn failed(error: impl Into<Cause>) -> BuildError {
    StepNetworkError::Connect(error.into()).into()
}

/// Applies the same defaults as in a container's own namespace: any user may ping and listen on any
/// port.
fn set_defaults() -> std::io::Result<()> {
    std::fs::write("/proc/sys/net/ipv4/ping_group_range", every_group())?;
    std::fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")
}

/// Returns a network on the first subnet that the host has no route to.
fn free_network() -> Result<AssignedNetwork, BuildError> {
    let used = host_routes().map_err(StepNetworkError::Routes)?;
    let subnets = BUILD_SUBNETS.subnets(PREFIX_LEN).into_iter().flatten();
    let is_free = |subnet: &Ipv4Net| {
        let overlaps =
            |route: &HostRoute| route.network.contains(subnet) || subnet.contains(&route.network);
        !used.iter().any(overlaps)
    };
    let subnet = subnets.filter(is_free).last();
    let subnet = subnet.ok_or(StepNetworkError::NoSubnet)?;
    Ok(AssignedNetwork {
        parent: None,
        id: NetworkId::new(BUILD_NETWORK),
        name: BUILD_NETWORK.into(),
        subnet: IpNet::V4(subnet),
        gateway: Ipv4Addr::from(u32::from(subnet.network()) + 1).into(),
        ipv6: None,
        internal: false,
        mtu: None,
        bridge_name: None,
        inter_container: false,
        masquerade: true,
        names: BTreeMap::new(),
        fallback_names: BTreeSet::new(),
        queues: Vec::new(),
        virtual_addresses: Vec::new(),
        overlay: None,
    })
}

fn free_address(
    network: &AssignedNetwork,
    taken: &BTreeMap<ContainerId, Ipv4Addr>,
) -> Result<Ipv4Addr, BuildError> {
    let hosts = match network.subnet {
        IpNet::V4(subnet) => subnet.hosts(),
        IpNet::V6(_) => return Err(StepNetworkError::NoIpv4.into()),
    };
    let is_free = |address: &Ipv4Addr| {
        *address != network.gateway && !taken.values().any(|used| used == address)
    };
    hosts
        .into_iter()
        .find(is_free)
        .ok_or_else(|| StepNetworkError::NoAddress.into())
}
