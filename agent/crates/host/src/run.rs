//! Starts, adopts and releases containers: creates the process, connects it, and later frees its ports,
//! addresses and secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};

use tokio::sync::watch;
use tracing::warn;
use wharfie_dns::{DnsView, Upstream};
use wharfie_image::Image;
use wharfie_model::assignment::{AssignedNetwork, AssignedTask};
use wharfie_model::container::{MountSource, NamespaceMode, NetworkMode, PublishedPort};
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_model::join::Namespace;
use wharfie_model::task::Health;
use wharfie_model::time::Timestamp;
use wharfie_network::{BoundPort, Endpoint, NetworkError};
use wharfie_node::host::{Done, Hooks, HostEvent, NamespaceIds, OpError, Run};
use wharfie_runtime::health::{HealthMonitor, HealthRecord};
use wharfie_runtime::spec;
use wharfie_runtime::spec::ImageDefaults;
use wharfie_runtime::{ContainerError, Phase};

use super::connections::Listeners;
use super::prepare::{etc_files, hostname};
use super::{LinuxHost, RunningContainer, has_namespaces};

/// Reports containers that have lost an interface, until the host is dropped.
pub(super) async fn report_lost_interfaces(host: Weak<LinuxHost>, mut lost: watch::Receiver<()>) {
    while lost.changed().await.is_ok() {
        let Some(host) = host.upgrade() else { return };
        let running: Vec<ContainerId> = host.running().keys().cloned().collect();
        for container in running {
            host.report_missing_interfaces(&container).await;
        }
    }
}

/// Refuses to start a container if the container whose namespace it shares is missing. Restarts and
/// `run --no-deps` do not wait for dependencies.
fn check_joins(run: &Run) -> Result<(), OpError> {
    let spec = &run.task.spec;
    let is_shared = |mode: &NamespaceMode| {
        matches!(
            mode,
            NamespaceMode::Container(_) | NamespaceMode::Service(_)
        )
    };
    let shares_network = matches!(
        spec.network,
        NetworkMode::Container(_) | NetworkMode::Service(_)
    );
    for (kind, shares) in [
        (Namespace::Network, shares_network),
        (Namespace::Pid, is_shared(&spec.pid)),
        (Namespace::Ipc, is_shared(&spec.ipc)),
    ] {
        if shares && !run.task.joins.contains_key(&kind.into()) {
            return Err(OpError::new(format!(
                "the container whose {kind} namespace it shares does not exist"
            )));
        }
    }
    Ok(())
}

impl LinuxHost {
    pub(super) async fn start(&self, run: &Run) -> Result<Done, OpError> {
        let (volumes, id) = (&self.drivers.volumes, &run.task.container);
        volumes.acquire(id, run.task.spec.named_volumes());
        let started = self.mount_and_start(run).await;
        if started.is_err() {
            volumes.release(id).await;
        }
        started
    }

    async fn mount_and_start(&self, run: &Run) -> Result<Done, OpError> {
        let task = &run.task;
        check_joins(run)?;
        self.check_volume_sources(run).await?;
        let image = self.image(run).await?;
        // Subpaths and `driver_opts` may have been unmounted since the container was prepared. A new
        // tmpfs needs the files of the image again, and shared storage is checked again.
        let has_device = run.volumes.iter().any(|volume| !volume.is_plain());
        let has_subpath = task.spec.mounts.iter().any(|mount| {
            matches!(
                mount.source,
                MountSource::Volume {
                    subpath: Some(_),
                    ..
                }
            )
        });
        if !task.joins.is_empty() || has_subpath || has_device || !task.spec.shared_binds.is_empty()
        {
            self.write_bundle(run, &image).await?;
        } else {
            // An abandoned restore must not replace the data from now on.
            for name in task.spec.named_volumes() {
                self.drivers.volumes.attach(name, None).await?;
            }
            // Its own addresses may have changed since it was prepared.
            let containers = &self.drivers.containers;
            etc_files(&self.complete(run), &hostname(run, containers), containers).await?;
        }
        self.attach_borrowed(run).await?;
        let borrowed_volumes = self.borrowed_volumes(run).await?;
        let defaults = Self::image_defaults(&image);
        let created = self
            .drivers
            .containers
            .create_with_lease(
                &task.container,
                &task.id,
                self.drivers.leases.acquire(task).await?,
            )
            .await;
        let pid = created?.pid;
        let started = self.connect_and_open(run, &defaults, pid).await;
        match started {
            Ok((started_at, ports)) => {
                let warnings = self.drivers.containers.warnings(&task.container);
                for warning in &warnings {
                    warn!(
                        warning,
                        "a container setting behaves differently on this host"
                    );
                }
                self.watch_for_exit(task, pid);
                self.forget_health(&task.container).await;
                let listeners = Listeners::declared(run, Some(&image), pid);
                let health = self.register(run, &defaults, listeners.clone(), started_at, None);
                self.balance_again(run, pid).await;
                let ignores_health =
                    (task.waiting_clients.as_ref()).is_some_and(|it| it.ignores_health);
                let is_ready =
                    health.is_some() && !ignores_health || self.is_ready_soon(run, listeners).await;
                Ok(Done::Started {
                    pid,
                    started_at,
                    ports,
                    health,
                    hooks: if is_ready {
                        Hooks::after_start_of(task)
                    } else {
                        Hooks::AfterStart
                    },
                    namespaces: namespaces_of(pid),
                    networks: self.networks_of(&task.container),
                    borrowed_volumes,
                    warnings,
                })
            }
            Err(error) => {
                // Cleans up after the failed start, and returns the original error.
                let _ = self.drivers.containers.kill(&task.container).await;
                if let Err(error) = self.release(&task.container).await {
                    warn!(container = %task.container, error = error.reason, "cannot clean up after a failed start");
                }
                Err(error)
            }
        }
    }

    /// Fills in settings that the user left unset with this host's defaults.
    pub(super) fn complete(&self, run: &Run) -> Run {
        let mut task = AssignedTask::clone(&run.task);
        task.spec = Arc::new(self.drivers.defaults.complete(&task.spec));
        Run {
            task: Arc::new(task),
            ..run.clone()
        }
    }

    async fn connect_and_open(
        &self,
        run: &Run,
        image: &ImageDefaults,
        pid: u32,
    ) -> Result<(Timestamp, BTreeMap<String, u16>), OpError> {
        let balanced = self.until_balanced();
        self.claim_database(run, image, pid).await?;
        let id = &run.task.container;
        let ports = match self.connect(run, pid).await {
            Ok(ports) => ports,
            // The container's process exited during setup, so connecting failed. `start` returns
            // the actual reason.
            Err(error) if !has_namespaces(pid) => {
                let started = self.drivers.containers.start(id).await;
                return Err(started.map_or_else(OpError::from, |_| error));
            }
            Err(error) => return Err(error),
        };
        if !run.task.virtual_addresses.is_empty() {
            balanced.await;
        }
        let started = self.drivers.containers.start(id).await?;
        Ok((started, ports))
    }

    /// Connects a container to its networks, and serves its DNS. Returns the bound ports.
    async fn connect(&self, run: &Run, pid: u32) -> Result<BTreeMap<String, u16>, OpError> {
        let id = &run.task.container;
        let mut ports = BTreeMap::new();
        if has_own_network(&run.task.spec.network) {
            let endpoints: Vec<Endpoint<'_>> = (run.task.interfaces.iter())
                .zip(&run.networks)
                .map(|(interface, network)| Endpoint { interface, network })
                .collect();
            let (mut ingress, own) = ports_of(&run.task);
            // This node does not publish a port while an old container of the service binds it.
            let announced = self.announced_tx.borrow().clone();
            ingress.retain(|port| {
                (announced.published.iter()).any(|published| {
                    port.ingress_port() == Some(published.port)
                        && port.protocol == published.protocol
                })
            });
            let networks = &self.drivers.networks;
            networks.wait_for_ports(id, &ingress, &own).await;
            networks.check_ports_free(&ingress).await?;
            let kept = with_former_ports(&own, &run.task.former_ports);
            let connected = match networks.connect(id, pid, &endpoints, &kept).await {
                // Another port of the range may be free.
                Err(NetworkError::PortInUse { .. }) if kept != own => {
                    networks.connect(id, pid, &endpoints, &own).await
                }
                connected => connected,
            };
            ports = bound(&own, &connected?.ports);
            self.serve_names(run, pid).await?;
        }
        Ok(ports)
    }

    fn networks_of(&self, container: &ContainerId) -> BTreeSet<NetworkId> {
        let networks = self.drivers.networks.networks_of(container);
        networks.into_iter().collect()
    }

    /// Gives a running container exactly the interfaces in its assignment. Unchanged interfaces are
    /// not touched.
    pub(super) async fn reconnect(&self, run: &Run) -> Result<(), OpError> {
        let id = &run.task.container;
        let pid = self.running().get(id).map(|container| container.pid);
        // It may have exited, which is reported by an event.
        let Some(pid) = pid.filter(|pid| has_namespaces(*pid)) else {
            return Ok(());
        };
        let connected = self.connect(run, pid).await;
        if connected.is_err() {
            // The container still works on its other networks.
            self.serve_names(run, pid).await?;
        }
        if let Some(container) = self.running().get_mut(id) {
            container.networks = ids(&run.networks);
        }
        self.balance_again(run, pid).await;
        self.report_missing_interfaces(id).await;
        connected.map(drop)
    }

    /// Tells the node which networks a container has interfaces on, if it lacks one.
    async fn report_missing_interfaces(&self, id: &ContainerId) {
        let Some(wanted) = self
            .running()
            .get(id)
            .map(|running| running.networks.clone())
        else {
            return;
        };
        let networks = self.networks_of(id);
        if wanted.iter().all(|network| networks.contains(network)) {
            return;
        }
        let container = id.clone();
        let event = HostEvent::InterfacesMissing {
            container,
            networks,
        };
        // The receiver lives as long as the process.
        let _ = self.event_tx.send(event).await;
    }

    async fn serve_names(&self, run: &Run, pid: u32) -> Result<(), OpError> {
        let id = &run.task.container;
        let view = DnsView {
            networks: ids(&run.networks),
            links: (run.task.spec.links.iter())
                .map(|(alias, name)| (alias.to_lowercase(), name.to_lowercase()))
                .collect(),
            own_names: own_names(run),
            virtual_addresses: run.task.virtual_addresses.clone(),
            upstream: upstream(&self.complete(run)),
        };
        self.drivers.dns.serve(id, pid, view).await?;
        self.queue_in(id, pid).await;
        (self.balance(id, pid, &ids(&run.networks)).await).map_err(OpError::from)
    }

    /// Applies what was announced between the container's connection and its registration.
    async fn balance_again(&self, run: &Run, pid: u32) {
        if has_own_network(&run.task.spec.network)
            && let Err(error) = self
                .balance(&run.task.container, pid, &ids(&run.networks))
                .await
            && has_namespaces(pid)
        {
            warn!(%error, "cannot update the virtual IPs of services in a container");
        }
    }

    /// Adopts a container that an earlier agent process has started.
    pub(super) async fn adopt(&self, run: &Run) -> Result<Done, OpError> {
        let id = &run.task.container;
        let phase = self
            .drivers
            .containers
            .observe(id)
            .await?
            .map(|container| container.phase);
        let Some(Phase::Running { pid, started_at }) = phase else {
            // The container has exited, which is reported by an event.
            return Ok(Done::Ok);
        };
        let mut ports = BTreeMap::new();
        if has_own_network(&run.task.spec.network) {
            let adopted = self.drivers.networks.adopt(id).await;
            ports = match adopted? {
                Some(adopted) => {
                    self.serve_names(run, pid).await?;
                    bound(&run.task.spec.ports, &adopted.ports)
                }
                // The record of its interfaces is lost: connect it again.
                None => self.connect(run, pid).await?,
            };
        }
        let own = self.own_image(id).await?;
        let listeners = Listeners::declared(run, own.as_deref(), pid);
        let defaults = match own.map_or_else(|| self.image_of_spec(run), Ok) {
            Ok(image) => Self::image_defaults(&image),
            // A missing image does not affect the running container.
            Err(error) => {
                warn!(%error, "cannot read the image of a running container: the image's health check will not run");
                ImageDefaults::default()
            }
        };
        // The managers keep the last report, so this is no reason to fail a running container.
        let borrowed_volumes = self.borrowed_volumes(run).await.unwrap_or_else(|error| {
            warn!(%error, "cannot read which volumes a running container borrows");
            None
        });
        let last = self.last_health(id).await;
        let health = self.register(run, &defaults, listeners, started_at, last);
        self.balance_again(run, pid).await;
        Ok(Done::Started {
            pid,
            started_at,
            ports,
            health,
            hooks: self.hooks_of_adopted(run).await,
            namespaces: namespaces_of(pid),
            networks: self.networks_of(id),
            borrowed_volumes,
            warnings: self.drivers.containers.warnings(id),
        })
    }

    /// Registers a running container, and starts its health check.
    fn register(
        &self,
        run: &Run,
        defaults: &ImageDefaults,
        listeners: Listeners,
        started_at: Timestamp,
        last: Option<HealthRecord>,
    ) -> Option<Health> {
        let pid = listeners.pid;
        let watched = spec::effective_healthcheck(defaults, &run.task.spec).map(|mut check| {
            // Docker's clients get Docker's timing.
            check.allows_early_probes &= !run.task.is_standalone;
            let clock = self.drivers.clock;
            // The start is in the future if the system clock has been set back since.
            let started_at = clock.time_of(started_at).min(clock.now());
            let monitor = HealthMonitor::new(check, started_at);
            match last {
                Some(last) => {
                    self.watch_health(run, monitor.resume(&last.health), last.probes, listeners)
                }
                None => self.watch_health(run, monitor, Vec::new(), listeners),
            }
        });
        let (probe, health) = watched.unzip();
        let container = RunningContainer {
            pid,
            networks: ids(&run.networks),
            probe,
        };
        if let Some(RunningContainer {
            probe: Some(probe), ..
        }) = self.running().insert(run.task.container.clone(), container)
        {
            probe.abort();
        }
        health
    }

    /// Releases what an exited container holds. Idempotent, and continues after an error.
    pub(super) async fn release(&self, container: &ContainerId) -> Result<(), OpError> {
        if let Some(RunningContainer {
            probe: Some(probe), ..
        }) = self.running().remove(container)
        {
            probe.abort();
        }
        self.databases.release(container);
        self.close_queue(container).await;
        self.drivers.dns.stop(container).await;
        let disconnected = self.drivers.networks.disconnect(container).await;
        let wiped = self.drivers.secrets.remove(container).await;
        self.drivers.volumes.release(container).await;
        disconnected?;
        wiped.map_err(OpError::from)
    }

    /// Returns the image that the container was prepared from, even if its name now refers to
    /// another image.
    async fn image(&self, run: &Run) -> Result<Arc<Image>, OpError> {
        let own = self.own_image(&run.task.container).await?;
        own.map_or_else(|| self.image_of_spec(run), Ok)
    }

    /// Returns the image that the task names, for a container whose record is damaged.
    fn image_of_spec(&self, run: &Run) -> Result<Arc<Image>, OpError> {
        let spec = &run.task.spec;
        let architecture = wharfie_image::Platform::host().architecture;
        let name = spec.pin.as_ref().map_or(spec.image.as_str(), |pin| {
            let id = pin.id_for(&architecture);
            id.unwrap_or(&spec.image)
        });
        Ok(self.drivers.images.resolve(name)?)
    }

    /// Returns the image of a previously prepared container, if the image still exists.
    pub(super) async fn own_image(
        &self,
        container: &ContainerId,
    ) -> Result<Option<Arc<Image>>, ContainerError> {
        let observed = self.drivers.containers.observe(container).await?;
        let image = observed.and_then(|observed| observed.image);
        Ok(image.and_then(|image| self.drivers.images.resolve(&image.id).ok()))
    }
}

/// Returns the inode numbers of the namespaces that containers can share. The result is empty for
/// an exited process, which has left them.
fn namespaces_of(pid: u32) -> NamespaceIds {
    let number = |file: &str| {
        let namespace = std::fs::metadata(format!("/proc/{pid}/ns/{file}"));
        namespace.ok().map(|namespace| namespace.ino())
    };
    (Namespace::ALL.into_iter())
        .filter_map(|kind| Some((kind, number(kind.file_name())?)))
        .collect()
}

fn has_own_network(mode: &NetworkMode) -> bool {
    match mode {
        NetworkMode::Attached(_) | NetworkMode::None => true,
        NetworkMode::Host | NetworkMode::Container(_) | NetworkMode::Service(_) => false,
    }
}

fn ids(networks: &[Arc<AssignedNetwork>]) -> Vec<NetworkId> {
    networks.iter().map(|network| network.id.clone()).collect()
}

/// Returns a container's names with its addresses. As in the zones, the first network that has a
/// name takes precedence.
fn own_names(run: &Run) -> BTreeMap<String, Vec<IpAddr>> {
    let task = &run.task;
    let mut names = BTreeMap::new();
    let NetworkMode::Attached(attachments) = &task.spec.network else {
        return names;
    };
    // A `run` container is created from a service, but does not answer to its name.
    let service = (!task.is_standalone).then_some(&task.service);
    for (interface, network) in task.interfaces.iter().zip(&run.networks) {
        let aliases = (attachments.iter())
            .filter(|attachment| attachment.network == network.name)
            .flat_map(|attachment| &attachment.aliases);
        for name in [&task.name]
            .into_iter()
            .chain(service)
            .chain(&task.spec.hostname)
            .chain(aliases)
        {
            let addresses = || interface.addresses().collect();
            names.entry(name.to_lowercase()).or_insert_with(addresses);
        }
    }
    names
}

fn upstream(run: &Run) -> Upstream {
    if run.networks.iter().all(|network| network.internal) {
        return Upstream::Disabled;
    }
    match run.task.spec.dns.as_slice() {
        [] => Upstream::Host,
        servers => Upstream::Servers(servers.to_vec()),
    }
}

/// Narrows each range to the port that the container's slot had before.
fn with_former_ports(
    published: &[PublishedPort],
    former: &BTreeMap<String, u16>,
) -> Vec<PublishedPort> {
    let mut ports = published.to_vec();
    for port in &mut ports {
        if port.host_range().is_some()
            && let Some(number) = former.get(&port.key())
        {
            port.published = Some((*number, *number));
        }
    }
    ports
}

/// Returns the host port of each published port. `ports` were bound in the order of `published`.
fn bound(published: &[PublishedPort], ports: &[BoundPort]) -> BTreeMap<String, u16> {
    let mut unclaimed = ports.to_vec();
    let host_port = |wanted: &PublishedPort| {
        let is_meant = |bound: &BoundPort| {
            let in_range = |(first, last): (u16, u16)| (first..=last).contains(&bound.port);
            let is_same_ip = match wanted.host_ip {
                Some(ip) => ip == bound.host_ip,
                None => bound.host_ip.is_unspecified(),
            };
            (bound.target, bound.protocol) == (wanted.target, wanted.protocol)
                && is_same_ip
                && wanted.published.is_none_or(in_range)
        };
        let number = unclaimed.iter().find(|bound| is_meant(bound))?.port;
        // A container port may be published again, on a host port that the kernel chooses.
        unclaimed.retain(|bound| !(bound.port == number && is_meant(bound)));
        Some((wanted.key(), number))
    };
    published.iter().filter_map(host_port).collect()
}

/// Splits the published ports into ingress ports, which every node serves for the whole service,
/// and the container's own ports.
fn ports_of(task: &AssignedTask) -> (Vec<PublishedPort>, Vec<PublishedPort>) {
    let ports = task.spec.ports.iter().cloned();
    ports.partition(|port| task.uses_ingress && port.is_ingress())
}
