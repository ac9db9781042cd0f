//! The node's process. Opens everything in order, serves until shutdown, and leaves containers
//! running.
//!
//! ```text
//! lock ─► identity ─► drivers ─► stored assignment ─► role (manager or worker) ─► API ─► [`tasks`]
//! ```
//!
//! Starting after a crash is an ordinary start: each driver adopts whatever the previous process
//! left behind.

pub mod allocator;
mod config;
mod data_formats;
mod drivers;
mod host_shutdown;
mod kept_sockets;
pub mod log;
mod node_id;
pub mod preflight;
mod process;
mod role;
pub mod rootless;
mod stop_containers;
mod tasks;
mod user_remap;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wharfie_api::Events;
use wharfie_api::ProxyServer;
use wharfie_builder::{Builder, SandboxConfig, Sandboxes};
use wharfie_cluster::audit::{AuditLog, Recorder};
use wharfie_cluster::autolock::{self, KeyFile};
use wharfie_cluster::identity::{IdentityStoreError, Store};
use wharfie_cluster::manager::{ManagerError, is_log_readable};
use wharfie_cluster::wireguard_keys::WireGuardKeyStore;
use wharfie_cluster::{ClusterError, Membership, MembershipConfig, transition};
use wharfie_distribution::registry::{HostedRegistry, RegistryServerError};
use wharfie_host::ApiSockets;
use wharfie_host::Drivers;
use wharfie_host::monitoring::{Monitoring, host_health};
use wharfie_host::node_info::OwnDescription;
use wharfie_host::plugins::Plugins;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::Role;
use wharfie_network::networkd;
use wharfie_node::assignment_store::{self, AssignmentStore, AssignmentStoreError, LastKnown};
use wharfie_sys::clock::{Clock, wall_time};
use wharfie_sys::encryption::{EncryptionError, NodeKey};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::spawn;

pub use self::config::DaemonConfig;
pub use self::kept_sockets::KeptSockets;
pub use self::stop_containers::stop_containers;
pub use self::user_remap::{UserRemapError, user_remap};
pub use wharfie_host::node_info::{GenericResources, ResourcesError};

use self::drivers::{is_default_instance, open_drivers};
use self::preflight::HostCapabilities;
use self::process::Pidfile;
use self::role::{NodeRole, RoleConfig};
use self::tasks::{Channels, TaskConfig, Tasks};

/// The reason why a node exited without an error.
#[derive(Debug)]
pub enum ExitReason {
    Stopped,
    /// The process must restart immediately, because the node has a different role or address. The
    /// new process keeps none of the old process's memory, but should reuse its sockets.
    Restart(KeptSockets),
}

/// An error that keeps a node from starting.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{}", preflight::describe(.0))]
    MissingFeatures(Vec<preflight::MissingFeature>),
    #[error(transparent)]
    Rootless(#[from] rootless::RootlessError),
    #[error("another node is already using {root}")]
    InUse { root: PathBuf },
    #[error(
        "wharfie {last} wrote the files in {root}, which {own} cannot read: reinstall {last}, or the release before it",
        own = env!("CARGO_PKG_VERSION")
    )]
    NewerData { root: PathBuf, last: String },
    #[error(
        "a development build wrote the files in {root}, which no release can read. To take over its volumes, stop \
         its containers (`wharfie agent stop --containers` of that build, or a reboot), and run `mv {root} {root}.old`. \
         Then, before `wharfie up`, run this for each NAME in {root}.old/volumes: \
         `tar -C {root}.old/volumes/NAME/_data --xattrs --numeric-owner -cf - . | wharfie volume restore NAME -`"
    )]
    OlderData { root: PathBuf },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot take over the containers")]
    Containers(#[from] wharfie_runtime::ContainerError),
    #[error("cannot open the image store")]
    Images(#[from] wharfie_image::ImageError),
    #[error("cannot take over the networks")]
    Networks(#[from] wharfie_network::NetworkError),
    #[error("cannot open the volumes")]
    Volumes(#[from] wharfie_volume::VolumeError),
    #[error("cannot delete the secrets of containers")]
    Secrets(#[from] wharfie_volume::secret::SecretError),
    #[error(
        "container {container} was killed, but has not exited: one of its processes may be blocked on disk I/O"
    )]
    StillRunning { container: ContainerId },
    #[error("cannot stop the plugins: {0}")]
    Plugins(wharfie_node::host::OpError),
    #[error("cannot start the manager")]
    Manager(#[from] ManagerError),
    #[error("cannot register the node")]
    Register(#[source] scheduler::control_plane::CommandError),
    #[error("cannot observe the host: {0}")]
    Host(wharfie_node::host::OpError),
    #[error(transparent)]
    Listen(#[from] wharfie_api::ListenError),
    #[error("cannot use the node's key")]
    Key(#[from] EncryptionError),
    #[error(
        "cannot read the node's identity or its copy (on a worker, move `cluster` out of the data root, start the node \
         and join again; on a manager, see \"Troubleshooting\" in docs/how-to/operating.md)"
    )]
    Store(#[from] IdentityStoreError),
    #[error("cannot listen for remote clients on {address}")]
    Remote {
        address: String,
        source: std::io::Error,
    },
    #[error(transparent)]
    Registry(#[from] RegistryServerError),
    #[error("cannot open the node's cluster membership")]
    Cluster(#[from] ClusterError),
    #[error("cannot open the assignment store")]
    AssignmentStore(#[from] AssignmentStoreError),
}

impl From<wharfie_node::host::OpError> for RunError {
    fn from(error: wharfie_node::host::OpError) -> Self {
        Self::Host(error)
    }
}

/// Runs a node until `shutdown`.
///
/// # Errors
///
/// Returns [`RunError`] if the node cannot start. Once it is serving, it handles errors itself.
pub fn run(
    config: DaemonConfig,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<ExitReason, RunError>> {
    // Boxing keeps the compiler from instantiating the whole node again in the caller's crate.
    Box::pin(serve(config, shutdown))
}

async fn serve(
    mut config: DaemonConfig,
    shutdown: CancellationToken,
) -> Result<ExitReason, RunError> {
    let mut kept_sockets = KeptSockets::take_over();
    data_formats::check(&config.data_root)?;
    check_host()?;
    process::raise_open_file_limit();
    process::reset_umask();
    let sockets = config.listen.iter().chain(&config.read_only_socket);
    process::create_data_root(&config.data_root, sockets)?;
    process::create_exec_root(&config.exec_root)?;
    let for_containers = ApiSockets::path(&config.exec_root);
    process::create_directory(for_containers.parent().unwrap_or(&config.exec_root))?;
    config.listen.push(for_containers);
    let _lock = process::lock(&config.data_root)?;
    data_formats::claim(&config.data_root)?;
    rootless::start_uplink().await?;
    let recorder = Recorder::default();
    let Some(key) = unlock_key(&config, &mut kept_sockets, &recorder, &shutdown).await? else {
        remove_sockets(&config);
        return Ok(ExitReason::Stopped);
    };
    let identity_store = Store::new(&config.data_root, &key)?;
    let transition = transition::complete(&config.data_root, &identity_store)?;
    let node = node_id::read_or_create(&config.data_root, &identity_store)?;
    let membership = open_membership(&config, &node, &key)?;
    let key_file = KeyFile::new(&key, &config.data_root, &config.exec_root);
    if membership.role() != Some(Role::Manager) && NodeKey::is_locked(&config.data_root) {
        // The node was a manager, and from now on must start without an unlock key.
        key_file.store(None).await?;
    }
    let restart = membership.restart_requested();
    let shutdown = cancelled_by_either(&shutdown, &restart);
    let clock = Clock::start();
    let _pidfile = config.pidfile.as_deref().map(Pidfile::write).transpose()?;

    let (drivers, exit_event_rx) = open_drivers(&config, &membership, clock).await?;
    let store = open_assignment_store(&config.data_root, &key)?;
    let last_known = read_last_known(&membership, &store);
    let channels = Channels::new(&last_known);
    let assignments = assignment_store::store_assignments(
        store.clone(),
        last_known.assignment.clone(),
        channels.assignment_rx.clone(),
    );

    let audit = AuditLog::open(
        &config.data_root.join("audit"),
        node.clone(),
        config.description().hostname,
        recorder.clone(),
    );
    let api_proxy = ProxyServer::default();
    let role = NodeRole::open(RoleConfig {
        config: &config,
        membership: &membership,
        transition,
        assignment_rx: assignments.last_known_rx.clone(),
        status_rx: channels.status_rx.clone(),
        api_proxy: &api_proxy,
        audit: &audit,
        peer_images: drivers.puller.peer_images(),
    });
    let role = match role.await {
        Err(RunError::Manager(ManagerError::OtherNode { node })) => {
            warn!(%node, data_root = %config.data_root.display(), "the file node-id is wrong: restoring the id from the manager's log");
            node_id::write(&config.data_root, &node)?;
            return Ok(ExitReason::Restart(kept_sockets));
        }
        role => role?,
    };

    let builder = open_builder(&config, &drivers).await?;
    let monitoring = Monitoring::new(
        node.clone(),
        role.manager.clone(),
        &drivers,
        &config.data_root,
    );
    let own_description = Arc::new(OwnDescription::new(config.description()));
    let events = Arc::new(Events::open(&config.data_root.join("events")));
    let buildkit = wharfie_api::new_buildkit(
        node.clone(),
        builder.clone(),
        drivers.images.clone(),
        role.manager.clone(),
        events.clone(),
    );
    let context = Arc::new(wharfie_api::Context {
        own_description: own_description.clone(),
        node: node.clone(),
        description: config.description(),
        data_root: config.data_root.clone(),
        defaults: config.defaults.clone(),
        registry_mirrors: config.registry_mirrors.clone(),
        insecure_registries: config.insecure_registries.clone(),
        manager: role.manager.clone(),
        membership: membership.clone(),
        key_file,
        containers: drivers.containers.clone(),
        images: drivers.images.clone(),
        puller: drivers.puller.clone(),
        builder: builder.clone(),
        volumes: drivers.volumes.clone(),
        plugins: Plugins::new(
            &drivers,
            &config.data_root,
            &config.exec_root,
            assignments.last_known_rx.clone(),
        ),
        networks: drivers.networks.clone(),
        http_ingress: drivers.http_ingress.clone(),
        exporter: monitoring.exporter.clone(),
        history: monitoring.history.clone(),
        webhooks: config.webhooks.clone(),
        ui: config.ui.clone(),
        read_only_socket: config.read_only_socket.clone(),
        operation_errors: channels.operation_error_rx.clone(),
        events,
        audit: audit.clone(),
        host_shutdown: Default::default(),
        execs: Default::default(),
        buildkit,
        mirrors: Default::default(),
        quorum_backoff: Default::default(),
    });
    api_proxy.open(&context);
    let listeners = open_sockets(&config, &mut kept_sockets).await?;

    let mut remote = Vec::new();
    for address in &config.remote {
        let listener = wharfie_api::remote::bind(address).await;
        remote.push(listener.map_err(|source| RunError::Remote {
            address: address.address.clone(),
            source,
        })?);
    }

    let registry = match &config.registry {
        Some(settings) => {
            let peer_images = drivers.puller.peer_images();
            Some(HostedRegistry::open(settings, peer_images, &role.manager, recorder).await?)
        }
        None => None,
    };

    let networks = drivers.networks.clone();
    let history = monitoring.history.clone();
    let tasks = Tasks::start(
        TaskConfig {
            node: node.clone(),
            clock,
            acme: config.acme.clone(),
            backup: config.backup.clone(),
            image_gc: config.image_gc,
            membership,
            role,
            own_description,
            wireguard_keys: WireGuardKeyStore::open(&config.data_root, &key)?,
            drivers,
            exit_event_rx,
            store,
            last_known,
            last_known_rx: assignments.last_known_rx,
            assignment_rx: assignments.from_manager_rx,
            context,
            monitoring,
            metrics: config.metrics.clone(),
            readiness: config.readiness,
            answered_peers: config.exec_root.join("answered-peers.json"),
            checked_directories: host_health::directories(&config.data_root, &config.exec_root),
            listeners,
            remote,
            registry,
            socket: ApiSockets::path(&config.exec_root),
            shutdown,
        },
        channels,
    );
    info!(%node, data_root = %config.data_root.display(), "node started");
    notify_systemd();
    let result = tasks.join().await;
    audit.close().await;
    history.flush(wall_time());
    builder.stop().await;
    if is_default_instance(&config) && networks.names_except(|_| false).is_empty() {
        networkd::remove_exclusion().await;
    }
    if restart.is_cancelled() && result.is_ok() {
        return Ok(ExitReason::Restart(kept_sockets));
    }
    remove_sockets(&config);
    result?;
    Ok(ExitReason::Stopped)
}

/// Opens the API's sockets, or reuses kept sockets. Afterward, exactly these sockets are kept.
async fn open_sockets(
    config: &DaemonConfig,
    kept: &mut KeptSockets,
) -> Result<Vec<UnixListener>, RunError> {
    let mut before = std::mem::take(kept);
    let mut listeners = Vec::new();
    for path in &config.listen {
        let listener = match before.take(path) {
            Some(listener) => listener,
            None => wharfie_api::listen(path, config.group.as_deref()).await?,
        };
        if let Err(error) = kept.add(path, &listener) {
            warn!(%error, "clients will not be able to connect during a restart");
        }
        listeners.push(listener);
    }
    Ok(listeners)
}

fn remove_sockets(config: &DaemonConfig) {
    for path in config.listen.iter().chain(&config.read_only_socket) {
        // Another program may have removed it already.
        let _ = std::fs::remove_file(path);
    }
}

fn notify_systemd() {
    if let Err(error) = process::notify_systemd() {
        warn!(%error, "cannot notify systemd that the node has started");
    }
}

/// Reads the node's key. If it is locked, waits until a user unlocks it. Returns `None` if the node
/// is stopped first.
async fn unlock_key(
    config: &DaemonConfig,
    kept_sockets: &mut KeptSockets,
    recorder: &Recorder,
    shutdown: &CancellationToken,
) -> Result<Option<NodeKey>, RunError> {
    let (data_root, exec_root) = (&config.data_root, &config.exec_root);
    if !NodeKey::is_locked(data_root) {
        return open_key(data_root).map(Some);
    }
    if let Some(key) = autolock::unlock_again(data_root, exec_root) {
        return Ok(Some(key));
    }
    let listeners = open_sockets(config, kept_sockets).await?;
    warn!("this manager is locked: it stays inactive until you run `wharfie cluster unlock`");
    notify_systemd();
    tokio::select! {
        (key, unlock_key) = wharfie_api::locked::wait_for_unlock(data_root, &listeners, recorder) => {
            autolock::remember(exec_root, Some(&unlock_key));
            Ok(Some(key))
        }
        () = shutdown.cancelled() => Ok(None),
    }
}

/// Reports everything that this host lacks up front, rather than when the first container needs it.
fn check_host() -> Result<(), RunError> {
    let capabilities = HostCapabilities::probe();
    for preflight::MissingFeature { feature, remedy } in preflight::missing_optional(&capabilities)
    {
        warn!("this host lacks {feature}. {remedy}");
    }
    let missing = preflight::missing_required(&capabilities);
    if missing.is_empty() {
        Ok(())
    } else {
        Err(RunError::MissingFeatures(missing))
    }
}

fn open_membership(
    config: &DaemonConfig,
    node: &NodeId,
    key: &NodeKey,
) -> Result<Arc<Membership>, RunError> {
    let membership_config = MembershipConfig {
        data_root: config.data_root.clone(),
        listen: config.listen_addr.clone(),
        advertise: config.advertise_addr.clone(),
    };
    let description = config.description();
    let membership = Membership::open(&membership_config, node.clone(), description, key)?;
    Ok(membership)
}

async fn open_builder(config: &DaemonConfig, drivers: &Drivers) -> Result<Arc<Builder>, RunError> {
    let sandboxes = Sandboxes::open(SandboxConfig {
        containers: &drivers.containers,
        networks: drivers.networks.clone(),
        dns: drivers.dns.clone(),
        defaults: drivers.defaults.clone(),
        data_root: &config.data_root,
        exec_root: &config.exec_root,
    });
    let (images, puller) = (drivers.images.clone(), drivers.puller.clone());
    Ok(Arc::new(Builder::new(images, puller, sandboxes.await?)))
}

fn open_key(root: &Path) -> Result<NodeKey, RunError> {
    // A node in a cluster has an identity, and a standalone host has a log.
    let decrypts_state = |key: &NodeKey| {
        let identity = Store::new(root, key).and_then(|store| store.identity());
        matches!(identity, Ok(Some(_))) || is_log_readable(&root.join("manager/wal"), key)
    };
    Ok(NodeKey::open(root, decrypts_state)?)
}

fn open_assignment_store(root: &Path, key: &NodeKey) -> Result<AssignmentStore, RunError> {
    let encryptor = Arc::new(key.encryptor("assignment")?);
    let store = AssignmentStore::open(&root.join("cluster/assignment"), encryptor)?;
    Ok(store)
}

/// Reads the last assignment of a node in a cluster. A standalone host has its manager's log
/// instead. A corrupt file is treated as missing.
fn read_last_known(membership: &Membership, store: &AssignmentStore) -> LastKnown {
    if membership.role().is_none() {
        return LastKnown::default();
    }
    store.read().unwrap_or_else(|error| {
        warn!(error = %ErrorChain(&error), "cannot read the last assignment: waiting for a manager");
        LastKnown::default()
    })
}

fn cancelled_by_either(
    shutdown: &CancellationToken,
    restart: &CancellationToken,
) -> CancellationToken {
    let either = shutdown.child_token();
    let (cancelled, restart) = (either.clone(), restart.clone());
    spawn(async move {
        tokio::select! {
            () = restart.cancelled() => cancelled.cancel(),
            () = cancelled.cancelled() => {}
        }
    });
    either
}
