//! The containers that build steps run in.
//!
//! ```text
//! layers of the previous step ─► sandbox ─► its writable layer: the layer of this step
//! ```
//!
//! They belong to the builder: they are not part of the node's assignment, and they live in their
//! own directory. A sandbox is removed when its handle is dropped and no thread works on its files.
//! Sandboxes left by a killed process are removed at the next startup.

use std::collections::HashMap;
use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tracing::warn;
use wharfie_archive::Root;
use wharfie_dns::NameServers;
use wharfie_model::container::ContainerDefaults;
use wharfie_model::id::ContainerId;
use wharfie_model::run::Exit;
use wharfie_network::Networks;
use wharfie_runtime::files::with_host_directory;
use wharfie_runtime::spec::BuiltSpec;
use wharfie_runtime::{
    Bundle, ContainerError, Containers, ExitEvent, LogOptions, Purpose, Stdin, cgroup_parent,
};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;
use wharfie_volume::secret::Secrets;

use super::cache_mount::CacheMounts;
use super::download_cache::DownloadCache;
use super::step_network::StepNetwork;

/// The parent of the steps' cgroups.
const CGROUP_PARENT: &str = "/wharfie";

pub struct Sandboxes {
    pub(super) containers: Arc<Containers>,
    pub(super) network: Arc<StepNetwork>,
    pub(super) secrets: Secrets,
    pub(super) caches: CacheMounts,
    /// Files sent by clients, stored separately for each directory.
    pub(super) client_files: CacheMounts,
    pub(super) downloads: DownloadCache,
    pub(super) defaults: ContainerDefaults,
    pub(super) temporary: PathBuf,
    /// Waiters for the exit of each step.
    exits: Mutex<HashMap<ContainerId, oneshot::Sender<Exit>>>,
}

/// The drivers and directories of the node that the builder uses.
pub struct SandboxConfig<'a> {
    pub containers: &'a Containers,
    pub networks: Arc<Networks>,
    pub dns: Arc<NameServers>,
    pub defaults: ContainerDefaults,
    pub data_root: &'a Path,
    pub exec_root: &'a Path,
}

impl Sandboxes {
    /// Opens the sandbox directories and removes anything left by a killed process.
    ///
    /// # Errors
    ///
    /// Returns [`ContainerError`] if the directories are unusable.
    pub async fn open(config: SandboxConfig<'_>) -> Result<Arc<Self>, ContainerError> {
        let root = config.data_root.join("build");
        let exec_root = config.exec_root.join("build");
        let directory = root.join("containers");
        let (containers, exit_event_rx) = config
            .containers
            .beside(&directory, &exec_root, Purpose::Build)
            .await?;
        let temporary = root.join("tmp");
        let _ = wharfie_sys::tree::remove(&temporary);
        std::fs::create_dir_all(&temporary).map_err(|source| ContainerError::Io {
            action: "create",
            path: temporary.clone(),
            source,
        })?;
        // Contexts and cache mounts hold setuid programs and devices of untrusted code.
        let closed = std::fs::set_permissions(&root, Permissions::from_mode(0o700));
        closed.map_err(|source| ContainerError::Io {
            action: "change the mode of",
            path: root.clone(),
            source,
        })?;
        let sandboxes = Arc::new(Self {
            temporary,
            containers,
            network: StepNetwork::new(config.networks, config.dns),
            secrets: Secrets::new(&exec_root),
            caches: CacheMounts::new(root.join("cache")),
            client_files: CacheMounts::new(root.join("contexts")),
            downloads: DownloadCache::new(root.join("downloads")),
            defaults: config.defaults,
            exits: Mutex::default(),
        });
        sandboxes.remove_all().await;
        tasks::spawn(report_exits(Arc::downgrade(&sandboxes), exit_event_rx));
        Ok(sandboxes)
    }

    /// Removes all sandboxes, and their network.
    pub(super) async fn remove_all(&self) {
        let sandboxes = self.containers.list().await.unwrap_or_else(|error| {
            warn!(error = %ErrorChain(&error), "cannot list the sandboxes of earlier builds");
            Vec::new()
        });
        for sandbox in sandboxes {
            self.remove(&sandbox.id).await;
        }
        self.network.remove_leftover().await;
    }

    /// Creates a sandbox on the given layers, topmost first. It can be used once it is prepared.
    pub(super) fn create(
        self: &Arc<Self>,
        layers: Vec<PathBuf>,
    ) -> Result<Sandbox, ContainerError> {
        let id = ContainerId::new(hex::encode(rand::random::<[u8; 32]>()));
        let sandbox = Sandbox {
            lease: Arc::new(Lease {
                id: id.clone(),
                sandboxes: self.clone(),
                runtime: Handle::current(),
            }),
            id,
            sandboxes: self.clone(),
            layers,
        };
        let directory = self.containers.directory(&sandbox.id);
        DirBuilder::new()
            .mode(0o700)
            .create(&directory)
            .map_err(|source| ContainerError::Io {
                action: "create",
                path: directory,
                source,
            })?;
        Ok(sandbox)
    }

    /// Creates a directory that is removed on drop or at the next startup.
    pub(super) fn temporary_directory(&self) -> std::io::Result<tempfile::TempDir> {
        tempfile::tempdir_in(&self.temporary)
    }

    /// Removes a sandbox with all that it holds.
    async fn remove(&self, id: &ContainerId) {
        self.exits().remove(id);
        self.network.disconnect(id).await;
        if let Err(error) = self.secrets.remove(id).await {
            warn!(%error, "cannot remove the secrets of a build step");
        }
        if let Err(error) = self.containers.remove(id).await {
            warn!(error = %ErrorChain(&error), "cannot remove the container of a build step");
        }
    }

    fn exits(&self) -> MutexGuard<'_, HashMap<ContainerId, oneshot::Sender<Exit>>> {
        self.exits.lock()
    }
}

async fn report_exits(
    sandboxes: std::sync::Weak<Sandboxes>,
    mut exit_event_rx: mpsc::Receiver<ExitEvent>,
) {
    while let Some(event) = exit_event_rx.recv().await {
        let Some(sandboxes) = sandboxes.upgrade() else {
            return;
        };
        let waiting = sandboxes.exits().remove(&event.container);
        if let Some(waiting) = waiting {
            // The build may have been cancelled.
            let _ = waiting.send(event.exit);
        }
    }
}

/// A container of one step.
pub(super) struct Sandbox {
    pub(super) id: ContainerId,
    pub(super) sandboxes: Arc<Sandboxes>,
    /// The layers, topmost first.
    pub(super) layers: Vec<PathBuf>,
    lease: Arc<Lease>,
}

/// Removes a sandbox when it is dropped.
///
/// A step is cancelled when another one fails, but its threads keep running. Each of them shares
/// the lease, so that none creates a file during the removal, or moves a half-deleted directory
/// into the image store.
struct Lease {
    id: ContainerId,
    sandboxes: Arc<Sandboxes>,
    runtime: Handle,
}

/// The directory that holds a step's changes. The sandbox exists for as long as this value does.
pub(super) struct WritableLayer {
    path: PathBuf,
    _lease: Arc<Lease>,
}

impl AsRef<Path> for WritableLayer {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

impl Sandbox {
    /// Prepares a place to write files, without a process.
    pub(super) async fn prepare_files(&self) -> Result<(), ContainerError> {
        self.prepare(BuiltSpec::default()).await
    }

    /// Writes the bundle.
    pub(super) async fn prepare(&self, built: BuiltSpec) -> Result<(), ContainerError> {
        let bundle = Bundle {
            spec: built.spec,
            image: None,
            layers: self.layers.clone(),
            // A build already protects all its layers from garbage collection.
            mounted_layers: Vec::new(),
            warnings: built.warnings,
            stop_signal: libc::SIGKILL,
            init: false,
            log: LogOptions::default(),
            stdin: Stdin::Closed,
        };
        let prepared = self
            .spawn(|sandboxes, id| async move { sandboxes.containers.prepare(&id, bundle).await });
        prepared.await?
    }

    /// Runs an operation that creates parts of the sandbox. It completes even if the step is
    /// cancelled, and only then is the sandbox removed.
    pub(super) fn spawn<F>(
        &self,
        operation: impl FnOnce(Arc<Sandboxes>, ContainerId) -> F,
    ) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let lease = self.lease.clone();
        let operation = operation(self.sandboxes.clone(), self.id.clone());
        tasks::spawn(async move {
            let _lease = lease;
            operation.await
        })
    }

    /// Runs `work` on the files, in a new thread. No program may run in the sandbox.
    pub(super) async fn with_root<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        let work = self.with_lease(work);
        self.sandboxes.containers.with_root(&self.id, work).await
    }

    /// Like [`Self::with_root`], but `work` sees only the writable layer.
    pub(super) async fn with_changes<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        with_host_directory(self.changes().path, self.with_lease(work)).await
    }

    fn with_lease<T, W: FnOnce(&Root) -> T>(&self, work: W) -> impl FnOnce(&Root) -> T + use<T, W> {
        let lease = self.lease.clone();
        move |root| {
            let _lease = lease;
            work(root)
        }
    }

    pub(super) fn changes(&self) -> WritableLayer {
        WritableLayer {
            path: self.sandboxes.containers.writable_layer(&self.id),
            _lease: self.lease.clone(),
        }
    }

    /// Returns a receiver for the exit of the next run. Must be called before the run starts.
    pub(super) fn exit(&self) -> oneshot::Receiver<Exit> {
        let (exit_tx, exit_rx) = oneshot::channel();
        self.sandboxes.exits().insert(self.id.clone(), exit_tx);
        exit_rx
    }

    /// Returns the cgroup path, relative to the root of each hierarchy.
    pub(super) async fn cgroup(&self, chosen_parent: Option<&str>) -> PathBuf {
        let parent = match chosen_parent {
            Some(chosen) => cgroup_parent::resolve(chosen).await,
            None => CGROUP_PARENT.into(),
        };
        parent.join(self.id.as_str())
    }
}

/// Sandboxes of finished steps, kept until the next step starts or the build ends.
///
/// A step's result may be written to disk next. That write would have to wait for the removal,
/// which takes one second per GB on a file system with `discard`.
#[derive(Default)]
pub(super) struct UsedSandboxes(Mutex<Vec<Sandbox>>);

impl UsedSandboxes {
    pub(super) fn keep(&self, sandbox: Sandbox) {
        self.lock().push(sandbox);
    }

    /// Removes the sandboxes in the background.
    pub(super) fn remove(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Sandbox>> {
        self.0.lock()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let (sandboxes, id) = (self.sandboxes.clone(), self.id.clone());
        // If the runtime has shut down, the next startup removes the sandbox.
        tasks::spawn_on(&self.runtime, async move { sandboxes.remove(&id).await });
    }
}
