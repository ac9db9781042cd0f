//! Starts and stops a node's long-lived tasks. They own their state and communicate over
//! [`Channels`].
//!
//! ```text
//! session ───assignment───► assignment store ───► node loop ───► host
//!   ▲ ├─────manager link────► node loop, reachability  │
//!   │ └──balancers applied──► node loop                │
//!   └──────────report──────────────┴───────────────────┤
//!                      status, operation errors ─► API ┘
//! ```

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use wharfie_api::remote::RemoteListener;
use wharfie_cluster::acme::{self, AcmeConfig};
use wharfie_cluster::manager::worker::Statuses;
use wharfie_cluster::peer::Identities;
use wharfie_cluster::session::{self, SessionConfig};
use wharfie_cluster::wireguard_keys::WireGuardKeyStore;
use wharfie_cluster::{Membership, audit, autolock, fence_command};
use wharfie_compose::settings::{
    BackupSettings, ImageGcSettings, MetricsSettings, ReadinessSettings,
};
use wharfie_distribution::follow;
use wharfie_distribution::registry::HostedRegistry;
use wharfie_host::load::{self, LoadChannels};
use wharfie_host::monitoring::Monitoring;
use wharfie_host::monitoring::host_health::{self, HealthChecks};
use wharfie_host::node_info::OwnDescription;
use wharfie_host::node_readiness::{self, ReadinessInputs};
use wharfie_host::reachability::{self, ProbeChannels};
use wharfie_host::serving::{self, ServingProblems};
use wharfie_host::{Drivers, LinuxHost, peers};
use wharfie_model::assignment::Assignment;
use wharfie_model::id::NodeId;
use wharfie_network::{Networks, wireguard};
use wharfie_node::assignment_store::{self, AssignmentStore, LastKnown, OfflineRestarts};
use wharfie_node::host::OpError;
use wharfie_node::{ManagerLink, NodeChannels, OperationErrors, SessionReport};
use wharfie_runtime::ExitEvent;
use wharfie_runtime::log::FormerLogs;
use wharfie_sys::clock::Clock;
use wharfie_sys::host_network;
use wharfie_sys::tasks;

use super::host_shutdown::{self, ShutdownChannels};
use super::role::NodeRole;
use super::{RunError, allocator};

/// Capacity of the report queue. Reports are sent at most once per node loop iteration, so the
/// session only falls behind while disconnected.
const REPORT_QUEUE_LEN: usize = 64;

/// Both ends of the channels between the tasks.
pub(super) struct Channels {
    /// Session → assignment store.
    pub(super) assignment_tx: watch::Sender<Arc<Assignment>>,
    pub(super) assignment_rx: watch::Receiver<Arc<Assignment>>,
    /// Session → node loop, reachability.
    pub(super) manager_link_tx: watch::Sender<ManagerLink>,
    pub(super) manager_link_rx: watch::Receiver<ManagerLink>,
    /// Session → node loop.
    pub(super) balancers_applied_tx: watch::Sender<(u64, u64)>,
    pub(super) balancers_applied_rx: watch::Receiver<(u64, u64)>,
    /// Node loop, reachability, health checks → session.
    pub(super) report_tx: mpsc::Sender<SessionReport>,
    pub(super) report_rx: mpsc::Receiver<SessionReport>,
    /// Node loop → assignment store.
    pub(super) offline_restart_tx: watch::Sender<OfflineRestarts>,
    pub(super) offline_restart_rx: watch::Receiver<OfflineRestarts>,
    /// Node loop → API of a worker.
    pub(super) status_tx: watch::Sender<Statuses>,
    pub(super) status_rx: watch::Receiver<Statuses>,
    /// Node loop → API.
    pub(super) operation_error_tx: watch::Sender<OperationErrors>,
    pub(super) operation_error_rx: watch::Receiver<OperationErrors>,
}

impl Channels {
    pub(super) fn new(last_known: &LastKnown) -> Self {
        let (assignment_tx, assignment_rx) = watch::channel(Arc::default());
        let (manager_link_tx, manager_link_rx) = watch::channel(ManagerLink::Reconnecting);
        let (balancers_applied_tx, balancers_applied_rx) = watch::channel((0, 0));
        let (report_tx, report_rx) = mpsc::channel(REPORT_QUEUE_LEN);
        let (offline_restart_tx, offline_restart_rx) =
            watch::channel(last_known.offline_restarts.clone());
        let (status_tx, status_rx) = watch::channel(Arc::default());
        let (operation_error_tx, operation_error_rx) = watch::channel(OperationErrors::new());
        Self {
            assignment_tx,
            assignment_rx,
            manager_link_tx,
            manager_link_rx,
            balancers_applied_tx,
            balancers_applied_rx,
            report_tx,
            report_rx,
            offline_restart_tx,
            offline_restart_rx,
            status_tx,
            status_rx,
            operation_error_tx,
            operation_error_rx,
        }
    }
}

/// The parts of an opened node that its tasks work with.
pub(super) struct TaskConfig {
    pub(super) node: NodeId,
    pub(super) clock: Clock,
    pub(super) acme: AcmeConfig,
    pub(super) backup: Option<BackupSettings>,
    pub(super) image_gc: ImageGcSettings,
    pub(super) membership: Arc<Membership>,
    pub(super) role: NodeRole,
    pub(super) own_description: Arc<OwnDescription>,
    pub(super) wireguard_keys: WireGuardKeyStore,
    pub(super) drivers: Drivers,
    pub(super) exit_event_rx: mpsc::Receiver<ExitEvent>,
    pub(super) store: AssignmentStore,
    pub(super) last_known: LastKnown,
    /// The last known assignment, and all later ones.
    pub(super) last_known_rx: watch::Receiver<Arc<Assignment>>,
    /// Assignments from managers that have been persisted.
    pub(super) assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub(super) context: Arc<wharfie_api::Context>,
    pub(super) monitoring: Monitoring,
    pub(super) metrics: MetricsSettings,
    pub(super) readiness: Option<ReadinessSettings>,
    /// The file in which [`peers`] keeps the hosts that have answered.
    pub(super) answered_peers: PathBuf,
    /// The directories whose free space is checked.
    pub(super) checked_directories: Arc<[PathBuf]>,
    pub(super) listeners: Vec<UnixListener>,
    pub(super) remote: Vec<RemoteListener>,
    pub(super) registry: Option<(Arc<HostedRegistry>, TcpListener)>,
    /// One of `listeners`.
    pub(super) socket: PathBuf,
    pub(super) shutdown: CancellationToken,
}

/// Deletes expired logs of former containers, even for stacks that never change.
async fn expire_logs(logs: FormerLogs) {
    let mut hours = tokio::time::interval(std::time::Duration::from_secs(3600));
    loop {
        hours.tick().await;
        let logs = logs.clone();
        let expire = move || logs.expire(std::time::SystemTime::now());
        let _ = wharfie_sys::tasks::spawn_blocking(expire).await;
    }
}

/// Gives the network driver this node's private keys, and announces the public key. Does so
/// immediately, and again in the returned future after each new certificate.
fn follow_wireguard_keys(
    mut store: WireGuardKeyStore,
    mut identities: Identities,
    networks: Arc<Networks>,
    description: Arc<OwnDescription>,
) -> impl Future<Output = ()> {
    let mut update = move |identities: &mut Identities| {
        let identity = identities.borrow_and_update().clone();
        let keys = identity.map_or_else(Vec::new, |identity| store.keys_for(&identity));
        let public_key = keys.last().map(wireguard::public_key);
        networks.set_wireguard_keys(keys);
        description.set_wireguard_key(public_key.map(hex::encode).unwrap_or_default());
    };
    update(&mut identities);
    async move {
        while identities.changed().await.is_ok() {
            update(&mut identities);
        }
    }
}

/// The running tasks. They all stop with the node loop.
pub(super) struct Tasks {
    node_loop: JoinHandle<Result<(), OpError>>,
    api_server: JoinHandle<()>,
    /// Background tasks, which are aborted when the set is dropped.
    background: JoinSet<()>,
    shutdown: CancellationToken,
}

impl Tasks {
    pub(super) fn start(config: TaskConfig, channels: Channels) -> Self {
        let manager = config.role.manager;
        let containers = config.drivers.containers.clone();
        let puller = config.drivers.puller.clone();
        let wireguard_keys = follow_wireguard_keys(
            config.wireguard_keys,
            config.membership.identities(),
            config.drivers.networks.clone(),
            config.own_description.clone(),
        );
        let (serving_tx, serving_rx) = watch::channel(ServingProblems::default());
        let health_checks = HealthChecks {
            plugins: config.context.plugins.clone(),
            serving_rx,
            directories: config.checked_directories,
            networks: config.drivers.networks.clone(),
            host_shutdown: config.context.host_shutdown.clone(),
            manager_link_rx: channels.manager_link_rx.clone(),
            report_tx: channels.report_tx.clone(),
        };
        let image_copies = wharfie_api::keep_image_copies(
            config.context.clone(),
            config.image_gc,
            config.last_known_rx.clone(),
        );
        let leases = (config.drivers.leases.clone()).keep(
            config.membership.clone(),
            manager.clone(),
            config.last_known_rx,
        );
        let readiness_delay = config.drivers.readiness_delay;
        let (host, host_event_rx) = LinuxHost::new(config.drivers, config.exit_event_rx);
        let last_assignment = config.last_known.assignment.as_ref();

        let mut background = JoinSet::new();
        background.spawn(allocator::trim_when_idle(manager.states()).boxed());
        background.spawn(expire_logs(containers.former_logs()).boxed());
        background.spawn(
            follow::run(
                manager.clone(),
                puller,
                wharfie_api::deployer(config.context.clone()),
            )
            .boxed(),
        );
        if let Some((registry, listener)) = config.registry {
            background.spawn(registry.serve(listener, config.shutdown.clone()).boxed());
        }
        let certificates = acme::run(manager.clone(), config.acme);
        background.spawn(host_network::run(certificates));
        background.spawn(wireguard_keys.boxed());
        background.spawn(leases.boxed());
        let audit_log = config.context.audit.clone();
        background.spawn(audit::run(audit_log, config.membership.clone(), manager.clone()).boxed());
        background.spawn(config.context.plugins.clone().run().boxed());
        background.spawn(fence_command::run(manager.clone()).boxed());
        background.spawn(wharfie_api::run_operations(config.context.clone()).boxed());
        background.spawn(wharfie_api::run_backups(config.context.clone(), config.backup).boxed());
        background
            .spawn(wharfie_api::collect_images(config.context.clone(), config.image_gc).boxed());
        background.spawn(image_copies.boxed());
        background
            .spawn(autolock::follow(config.context.key_file.clone(), manager.states()).boxed());
        background.spawn(
            session::agent::run(SessionConfig {
                node: config.node,
                description_rx: config.own_description.subscribe(),
                managers: wharfie_cluster::known_managers(&config.membership, &manager),
                announced_managers_rx: config.membership.announced_managers(),
                identities: config.membership.identities(),
                peers: config.membership.peers().clone(),
                local_dispatcher: config.role.dispatcher,
                last_accepted: last_assignment.map_or((0, 0), |assignment| assignment.number()),
                assignment_tx: channels.assignment_tx,
                manager_link_tx: channels.manager_link_tx,
                balancers_applied_tx: channels.balancers_applied_tx,
                report_rx: channels.report_rx,
            })
            .boxed(),
        );
        background.spawn(
            host_shutdown::run(ShutdownChannels {
                stages: config.context.host_shutdown.clone(),
                containers: containers.clone(),
                assignment_rx: config.assignment_rx.clone(),
                manager_link_rx: channels.manager_link_rx.clone(),
                raft_status_rx: manager.raft_status(),
                readiness_delay,
                exit: config.shutdown.clone(),
            })
            .boxed(),
        );
        if let Some(settings) = config.readiness {
            let inputs = ReadinessInputs::new(
                &host,
                config.assignment_rx.clone(),
                channels.manager_link_rx.clone(),
                config.context.host_shutdown.clone(),
            );
            background.spawn(node_readiness::run(settings.address, inputs).boxed());
        }
        background.spawn(serving::run(host.clone(), manager.clone(), serving_tx).boxed());
        background.spawn(host_health::run(health_checks).boxed());
        background.spawn(config.monitoring.run(config.metrics).boxed());
        background.spawn(async move { config.own_description.watch_routes().await }.boxed());
        background.spawn(
            assignment_store::store_offline_restarts(config.store, channels.offline_restart_rx)
                .boxed(),
        );
        let (broken_tunnels_tx, broken_tunnels_rx) = watch::channel(BTreeSet::new());
        background.spawn(
            reachability::run(ProbeChannels {
                assignment_rx: config.assignment_rx.clone(),
                manager_link_rx: channels.manager_link_rx.clone(),
                report_tx: channels.report_tx.clone(),
                containers,
                broken_tunnels_tx,
            })
            .boxed(),
        );
        let manager_link_rx = channels.manager_link_rx.clone();
        background.spawn(
            peers::run(
                host.clone(),
                manager_link_rx,
                broken_tunnels_rx,
                config.answered_peers,
            )
            .boxed(),
        );
        background.spawn(
            load::run(LoadChannels {
                containers: config.context.containers.clone(),
                http_ingress: config.context.http_ingress.clone(),
                assignment_rx: config.assignment_rx.clone(),
                manager_link_rx: channels.manager_link_rx.clone(),
                report_tx: channels.report_tx.clone(),
            })
            .boxed(),
        );
        let node_channels = NodeChannels {
            assignment_rx: config.assignment_rx,
            manager_link_rx: channels.manager_link_rx,
            balancers_applied_rx: channels.balancers_applied_rx,
            host_event_rx,
            report_tx: channels.report_tx,
            offline_restart_tx: channels.offline_restart_tx,
            status_tx: channels.status_tx,
            operation_error_tx: channels.operation_error_tx,
            host_shutdown: config.context.host_shutdown.clone(),
            shutdown: config.shutdown.clone(),
        };
        let node_loop = wharfie_node::run(host, config.clock, config.last_known, node_channels);
        let api_server = wharfie_api::serve(
            config.context,
            config.listeners,
            config.remote,
            config.socket,
            config.shutdown.clone(),
        );
        Self {
            node_loop: tasks::spawn(node_loop),
            api_server: tasks::spawn(api_server),
            background,
            shutdown: config.shutdown,
        }
    }

    /// Waits until the node loop has exited, and stops all other tasks.
    ///
    /// # Errors
    ///
    /// Returns [`RunError::Host`] if the node loop could not observe the host.
    pub(super) async fn join(self) -> Result<(), RunError> {
        let result = self.node_loop.await;
        self.shutdown.cancel();
        let _ = self.api_server.await;
        drop(self.background);
        match result {
            Ok(result) => Ok(result?),
            Err(error) => {
                warn!(%error, "the node loop panicked");
                Ok(())
            }
        }
    }
}
