//! Executes the node's operations using the drivers. The drivers do not know about each other; this
//! crate combines them. It never decides what to do; the node loop does.
//!
//! | file | operations |
//! |---|---|
//! | [`prepare`] | image, volumes, secrets, `/etc` files → bundle |
//! | [`run`] | create, connect, start, adopt, release |
//! | [`balancers`] | names, virtual addresses and ingress ports of services |
//! | [`connections`] | detects when a container accepts connections and when they have closed |
//! | [`readiness`] | when a container without a health check can take connections |
//! | [`exiting`] | reports an exit before the disk lets it complete |
//! | [`api_socket`] | the node's socket in containers that mount an engine socket |
//! | [`probe`] | health checks of running containers |
//! | [`hook`] | container lifecycle hooks |
//! | [`leases`] | renews the leases of containers that must not run twice |
//! | [`share`] | volumes of other containers, files of images |
//! | [`hidden_files`] | the files that an image's `VOLUME` hides |
//! | [`databases`] | keeps a second server off the files of a running database |
//! | [`hosts`] | the contents of `/etc/hosts` (pure) |
//! | [`reachability`] | probes of the overlay networks |
//! | [`serving`] | checks that the HTTP ingress and the containers listen for their clients |
//! | [`load`] | load reports for the leader |
//! | [`peers`], [`routing`] | detects dead hosts, and takes their containers out of the load balancers |
//! | [`node_info`] | the description of this machine for its registration |
//! | [`node_readiness`] | the URL that tells load balancers whether to use this node |
//! | [`monitoring`] | measurements of containers and of the host, metrics, and their history |
//!
//! # Example
//!
//! This example parses the generic resources that a node advertises, by count or by name.
//!
//! ```
//! use wharfie_host::node_info::GenericResources;
//!
//! let resources = GenericResources::parse(["ssd=2", "gpu=first,gpu=second"])?;
//! assert_eq!(resources.counted["ssd"], 2);
//! assert!(resources.named["gpu"].contains("second"));
//!
//! // One kind of resource cannot have both a count and names.
//! assert!(GenericResources::parse(["gpu=2", "gpu=first"]).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod api_socket;
mod balancers;
mod bind_copy;
mod connections;
mod databases;
mod exiting;
mod failure;
mod hidden_files;
mod hook;
mod hosts;
pub mod leases;
pub mod load;
mod logging;
pub mod monitoring;
pub mod node_info;
pub mod node_readiness;
pub mod peers;
pub mod plugins;
mod prepare;
mod probe;
mod queues;
pub mod reachability;
mod readiness;
mod routing;
mod run;
pub mod serving;
mod share;

pub use api_socket::ApiSockets;
pub use api_socket::is_docker_socket;
pub use hook::run_hook;
pub use share::{borrowed_mounts, first_to_mount, has_outdated_mounts};

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tracing::warn;
use wharfie_distribution::puller::Puller;
use wharfie_dns::NameServers;
use wharfie_image::Images;
use wharfie_ingress::IngressProcess;
use wharfie_model::assignment::{AssignedNetwork, Assignment};
use wharfie_model::container::ContainerDefaults;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::network::is_build_network;
use wharfie_model::run::FormerContainer;
use wharfie_network::Networks;
use wharfie_node::host::{
    AnonymousVolumes, ContainerPhase, Done, Host, HostContainer, HostEvent, Observed, Op, OpError,
};
use wharfie_runtime::{Containers, ExitEvent, ObservedContainer, Phase as DriverPhase};
use wharfie_sys::clock::Clock;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;
use wharfie_volume::Volumes;
use wharfie_volume::secret::Secrets;

/// The drivers of this machine.
pub struct Drivers {
    pub containers: Arc<Containers>,
    pub images: Arc<Images>,
    pub puller: Arc<Puller>,
    pub networks: Arc<Networks>,
    pub dns: Arc<NameServers>,
    pub http_ingress: Arc<IngressProcess>,
    pub api_sockets: ApiSockets,
    pub volumes: Arc<Volumes>,
    pub secrets: Arc<Secrets>,
    pub leases: leases::RunLeases,
    pub clock: Clock,
    /// Defaults for settings that a container leaves unset.
    pub defaults: ContainerDefaults,
    /// The parent of all containers' cgroups.
    pub cgroup_parent: PathBuf,
    /// How long load balancers need to notice that the node is not ready; zero without a readiness URL.
    pub readiness_delay: Duration,
}

/// Capacity of the event queue to the node loop.
const EVENT_QUEUE_LEN: usize = 256;

pub struct LinuxHost {
    drivers: Drivers,
    event_tx: mpsc::Sender<HostEvent>,
    /// The running containers that this process has started or adopted.
    running: Mutex<BTreeMap<ContainerId, RunningContainer>>,
    databases: databases::Servers,
    queues: queues::Queues,
    /// The last assignment.
    announced_tx: watch::Sender<Arc<Assignment>>,
    /// The last assignment without the unreachable containers, for [`balancers`].
    routing_tx: watch::Sender<Arc<routing::Routing>>,
    /// The last assignment that [`balancers`] has applied.
    applied_tx: watch::Sender<Arc<Assignment>>,
    /// The number of the last assignment whose virtual addresses [`balancers`] has tried to load into the containers.
    balanced_tx: watch::Sender<(u64, u64)>,
    /// Locks that keep two updates of one container's virtual addresses in order. Several
    /// containers share a lock.
    balance_locks: [tokio::sync::Mutex<()>; 16],
}

/// A running container.
struct RunningContainer {
    pid: u32,
    networks: Vec<wharfie_model::id::NetworkId>,
    probe: Option<AbortHandle>,
}

impl LinuxHost {
    /// Creates the host and starts the tasks that report exits and keep service networking up to
    /// date.
    pub fn new(
        drivers: Drivers,
        mut exits: mpsc::Receiver<ExitEvent>,
    ) -> (Arc<Self>, mpsc::Receiver<HostEvent>) {
        let (event_tx, event_rx) = mpsc::channel(EVENT_QUEUE_LEN);
        let (routing_tx, routing_rx) = watch::channel(Arc::default());
        let host = Arc::new(Self {
            drivers,
            event_tx: event_tx.clone(),
            running: Mutex::default(),
            databases: databases::Servers::default(),
            queues: queues::Queues::default(),
            announced_tx: watch::Sender::default(),
            routing_tx,
            applied_tx: watch::Sender::default(),
            balanced_tx: watch::Sender::default(),
            balance_locks: Default::default(),
        });
        tasks::spawn(async move {
            while let Some(ExitEvent {
                container,
                task,
                exit,
            }) = exits.recv().await
            {
                if event_tx
                    .send(HostEvent::Ended {
                        container,
                        task,
                        exit,
                    })
                    .await
                    .is_err()
                {
                    return;
                }
            }
        });
        tasks::spawn(balancers::run(Arc::downgrade(&host), routing_rx));
        let lost = host.drivers.networks.lost_interfaces();
        tasks::spawn(run::report_lost_interfaces(Arc::downgrade(&host), lost));
        (host, event_rx)
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<ContainerId, RunningContainer>> {
        self.running.lock()
    }

    async fn signal(&self, container: &ContainerId, signal: Option<&str>) -> Result<(), OpError> {
        let signal = match signal {
            Some(text) => wharfie_runtime::spec::parse_signal(text)?,
            None => self.drivers.containers.stop_signal(container)?,
        };
        self.drivers.containers.unpause_for_stop(container).await;
        self.drivers
            .containers
            .signal(container, signal)
            .await
            .map_err(OpError::from)
    }

    async fn remove(
        &self,
        container: &ContainerId,
        volumes: AnonymousVolumes,
        former: Option<&FormerContainer>,
    ) -> Result<Done, OpError> {
        let drivers = &self.drivers;
        // Do this first, so that it is repeated after a crash.
        let abandoned = match volumes {
            AnonymousVolumes::Abandon => drivers.volumes.abandon(container).await?,
            AnonymousVolumes::Keep | AnonymousVolumes::Remove => None,
        };
        // A container that was prepared but never started has not been released.
        drivers.secrets.remove(container).await?;
        if let Some(former) = former
            && let Err(error) = drivers.containers.keep_log(container, former.clone()).await
        {
            warn!(%container, %error, "cannot keep the log of a removed container");
        }
        drivers.containers.remove(container).await?;
        drivers.volumes.release(container).await;
        if volumes != AnonymousVolumes::Remove {
            return Ok(abandoned.map_or(Done::Ok, |replica| {
                Done::Abandoned(replica.name, replica.created_at)
            }));
        }
        let all = drivers.volumes.list().await?;
        for (name, volume) in all {
            if volume.is_some_and(|volume| self.is_last_holder(container, &volume))
                && self.borrower(&name).await?.is_none()
            {
                drivers.volumes.remove(&name).await?;
            }
        }
        Ok(Done::Ok)
    }

    async fn observe_all(&self) -> Result<Observed, OpError> {
        let drivers = &self.drivers;
        let mut observed = Observed::default();
        for container in drivers.containers.list().await? {
            let id = container.id.clone();
            let container = self.host_container(container).await;
            observed.containers.insert(id, container);
        }
        let networks = drivers.networks.observe().await?.into_iter();
        for network in networks.filter(|network| !is_build_network(&network.id)) {
            observed.networks.insert(network.id, None);
        }
        let volumes = drivers.volumes.list().await?;
        for (id, mounts) in wharfie_volume::anonymous_mounts(&volumes) {
            if let Some(container) = observed.containers.get_mut(&id) {
                container.anonymous_mounts = Some(mounts);
            }
        }
        for (name, volume) in volumes {
            let owner = volume.as_ref().and_then(|volume| volume.anonymous.as_ref());
            for (holder, _) in volume.iter().flat_map(|volume| volume.holders()) {
                if let Some(container) = observed.containers.get_mut(holder) {
                    container.anonymous_volumes = true;
                }
            }
            if let Some(replica) = owner.and_then(|owner| owner.abandoned_by()) {
                let latest = observed
                    .abandoned_volumes
                    .entry(replica.name.clone())
                    .or_default();
                *latest = replica.created_at.max(*latest);
            }
            observed
                .volumes
                .insert(name, volume.map(|volume| volume.spec));
        }
        self.release_exited(&observed).await;
        self.detach_unused_volumes(&observed);
        Ok(observed)
    }

    async fn host_container(&self, container: ObservedContainer) -> HostContainer {
        let phase = match container.phase {
            // The bundle may refer to processes that have ended: prepare it again.
            DriverPhase::Prepared => ContainerPhase::Unprepared,
            DriverPhase::Created { .. } => {
                // It is unknown how much of its network setup was completed.
                self.kill_unstarted(&container.id).await;
                ContainerPhase::Unprepared
            }
            DriverPhase::Running { started_at, pid } => {
                self.restore_database_claim(&container.id, pid).await;
                ContainerPhase::Unadopted { started_at }
            }
            DriverPhase::Ended(exit) => ContainerPhase::Ended(exit),
        };
        HostContainer {
            image_id: container.image.map(|image| image.id),
            ..HostContainer::new(container.task, phase)
        }
    }

    /// Kills a container that was created but not started, and waits until its shim has exited.
    async fn kill_unstarted(&self, id: &ContainerId) {
        if let Err(error) = self.drivers.containers.kill(id).await {
            warn!(container = %id, %error, "cannot kill a container that was created but not started");
        }
        for _ in 0..500 {
            let container = self.drivers.containers.observe(id).await;
            let is_created = |container: ObservedContainer| {
                matches!(container.phase, DriverPhase::Created { .. })
            };
            if container.is_ok_and(|container| !container.is_some_and(is_created)) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        warn!(container = %id, "the shim of a killed container has not exited");
    }

    /// Releases the interfaces, ports and secrets of containers that ended while no agent was running.
    async fn release_exited(&self, observed: &Observed) {
        let networks = &self.drivers.networks;
        let is_own = |id: &ContainerId| !networks.networks_of(id).iter().any(is_build_network);
        for id in networks.containers().into_iter().filter(is_own) {
            let alive = observed
                .containers
                .get(&id)
                .is_some_and(|container| container.phase.is_alive());
            if !alive && let Err(error) = self.drivers.networks.disconnect(&id).await {
                warn!(container = %id, %error, "cannot disconnect an exited container from its networks");
            }
        }
        let with_secrets = self.drivers.secrets.containers().unwrap_or_else(|error| {
            warn!(error = %ErrorChain(&error), "cannot list the secrets of exited containers");
            Vec::new()
        });
        for id in with_secrets {
            let alive =
                (observed.containers.get(&id)).is_some_and(|container| container.phase.is_alive());
            if !alive && let Err(error) = self.drivers.secrets.remove(&id).await {
                warn!(container = %id, %error, "cannot delete the secrets of an exited container");
            }
        }
    }

    /// Unmounts the volumes of containers that ended while no agent was running.
    fn detach_unused_volumes(&self, observed: &Observed) {
        let volumes = &self.drivers.volumes;
        for (id, _) in observed
            .containers
            .iter()
            .filter(|(_, it)| it.phase.is_alive())
        {
            match self.drivers.containers.bind_sources(id) {
                Ok(paths) => {
                    volumes.acquire(id, paths.iter().filter_map(|it| volumes.containing(it)))
                }
                Err(error) => {
                    warn!(container = %id, %error, "cannot read the mounts of a container: all volumes stay mounted while it runs");
                    volumes.acquire(id, observed.volumes.keys().map(String::as_str));
                }
            }
        }
        volumes.detach_all_unused(observed.volumes.keys().cloned());
    }

    /// Lowers the MTU of containers that were started before the network had a tunnel.
    async fn adjust_mtu(&self, network: &AssignedNetwork) {
        if network.overlay.is_none() {
            return;
        }
        let connected: Vec<(ContainerId, u32)> = (self.running().iter())
            .filter(|(_, container)| container.networks.contains(&network.id))
            .map(|(id, container)| (id.clone(), container.pid))
            .collect();
        for (container, pid) in connected {
            if let Err(error) = self.drivers.networks.adjust_mtu(&container, pid).await {
                warn!(%container, %error, "cannot lower the MTU of a container: its packets may be too large for the tunnel to other nodes");
            }
        }
    }

    async fn remove_network(&self, id: &wharfie_model::id::NetworkId) -> Result<(), OpError> {
        self.drivers
            .networks
            .remove(id)
            .await
            .map_err(OpError::from)
    }

    async fn perform(&self, op: &Op) -> Result<Done, OpError> {
        let drivers = &self.drivers;
        match op {
            Op::EnsureNetwork(network) => {
                drivers.networks.ensure(network).await?;
                self.adjust_mtu(network).await;
            }
            Op::RemoveNetwork(id) => self.remove_network(id).await?,
            Op::EnsureVolume(spec) => {
                drivers.volumes.ensure(spec, drivers.clock.date()).await?;
            }
            Op::RemoveVolume(name) => {
                if let Some(user) = self.borrower(name).await? {
                    return Err(OpError::new(format!("volume is in use - [{user}]")));
                }
                drivers.volumes.remove(name).await?;
            }
            Op::Prepare(run) => return self.prepare(run).await,
            Op::Start(run) => return self.start(run).await,
            Op::Adopt(run) => return self.adopt(run).await,
            Op::Reconnect(run) => self.reconnect(run).await?,
            Op::PostStart(run) => self.post_start(run).await?,
            Op::PreStop { run, limit } => {
                drivers
                    .containers
                    .unpause_for_stop(&run.task.container)
                    .await;
                self.pre_stop(run, *limit).await?;
            }
            Op::Drain { container, limit } => self.drain(container, *limit).await,
            Op::Signal { container, signal } => self.signal(container, signal.as_deref()).await?,
            Op::Kill(container) => {
                drivers.containers.kill(container).await?;
            }
            Op::Release(container) => self.release(container).await?,
            Op::Remove {
                container,
                volumes,
                former,
            } => return self.remove(container, *volumes, former.as_deref()).await,
        }
        Ok(Done::Ok)
    }
}

impl Host for LinuxHost {
    async fn observe(&self) -> Result<Observed, OpError> {
        self.observe_all().await
    }

    async fn execute(&self, op: &Op) -> Result<Done, OpError> {
        self.perform(op).await.map_err(failure::classify)
    }

    async fn announce(&self, assignment: &Arc<Assignment>) {
        self.drivers.dns.update(&assignment.networks).await;
        self.announced_tx.send_replace(assignment.clone());
        self.follow_assignment();
    }
}

/// Returns whether the process is alive. An exited process has left its namespaces, even as a
/// zombie.
fn has_namespaces(pid: u32) -> bool {
    std::fs::metadata(format!("/proc/{pid}/ns/net")).is_ok()
}

fn health_event(
    container: &ContainerId,
    task: &TaskId,
    health: wharfie_model::task::Health,
) -> HostEvent {
    HostEvent::Health {
        container: container.clone(),
        task: task.clone(),
        health,
    }
}
