//! The agent's side of the runtime: sends requests to shims, reads records, and reports each run
//! that exits.
//!
//! All state is also on disk or in the kernel. For each running shim, one task holds a connection
//! to it. When the connection closes, the run has ended.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::oci::{LinuxResources, Spec};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::mpsc;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::run::FormerContainer;
use wharfie_model::time::Timestamp;
use wharfie_sys::durable::Durability;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::if_exists;
use wharfie_sys::tasks::blocking;

use super::cgroup::{Cgroup, FreezerState, UsageReader};
use super::health::HealthRecord;
use super::log::FormerLogs;
use super::mount_lock::MountLocks;
use super::overlay::Purpose;
use super::protocol::{Reply, Request};
use super::record::{self, BundleRecord, ExitRecord, RunRecord, StateRecord};
use super::runtime_error::ReadError;
use super::session::{self, AttachInput, AttachOutput, ExecSession};
use super::shim_connection::ShimConnection;
use super::spawner::Spawner;
use super::{
    Bundle, ContainerError, ExecRequest, ExitEvent, ImageUse, ObservedContainer, Phase, Stats,
    overlay, shim,
};
use crate::memfd_exe;

mod attach;
mod create;
mod hidden_pause;
mod host_shutdown;
mod watch;

pub use attach::AttachReservation;
use watch::{stop_shim, unknown_exit};

/// The layer below each container's writable layer; all containers share it.
pub(super) const INIT_LAYER: &str = "init-layer";
// All containers on a large host may exit at the same time.
const EXIT_EVENT_QUEUE_LEN: usize = 4096;
/// How long a background task waits before it reads a container's state again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Manages the containers under one root directory.
pub struct Containers {
    root: PathBuf,
    exec_root: PathBuf,
    spawner: Arc<Spawner>,
    exit_tx: mpsc::Sender<ExitEvent>,
    /// Changes when any container is paused or unpaused.
    freezer_tx: tokio::sync::watch::Sender<()>,
    /// The containers in a [hidden pause](Self::pause_hidden).
    hidden_pause_tx: tokio::sync::watch::Sender<BTreeSet<ContainerId>>,
    /// Containers with a run record whose shim has not written its state yet.
    creating: Mutex<BTreeSet<ContainerId>>,
    /// Locked while a run record is written, so that [`Self::begin_host_shutdown`] misses none.
    is_host_shutting_down: RwLock<bool>,
    pub(super) mount_locks: MountLocks,
    /// The clients that wait for a container to start.
    reserved: Mutex<Vec<attach::Reserved>>,
    /// Durability of exit codes and writable layers.
    pub(super) durability: Durability,
    purpose: Purpose,
}

impl Containers {
    /// Opens the driver, and adopts the shims of an earlier agent.
    ///
    /// `root` holds bundles, writable layers, logs and exit codes; `exec_root` (on tmpfs) holds
    /// sockets. The receiver gets an event for each run that ends from now on. The running program must
    /// call [`super::shim::run`] at the start of `main` if [`super::shim::is_shim`] returns true.
    pub async fn open(
        root: &Path,
        exec_root: &Path,
    ) -> Result<(Arc<Self>, mpsc::Receiver<ExitEvent>), ContainerError> {
        Self::open_with(root, exec_root, Path::new("/proc/self/exe")).await
    }

    /// Like [`Self::open`], with another program as the shim.
    pub async fn open_with(
        root: &Path,
        exec_root: &Path,
        program: &Path,
    ) -> Result<(Arc<Self>, mpsc::Receiver<ExitEvent>), ContainerError> {
        let program = program.to_owned();
        let copied =
            blocking(move || memfd_exe::copy(&program).map_err(io_error("copy", &program)));
        let spawner = Arc::new(Spawner::new(copied.await?));
        Self::open_below(root, exec_root, spawner, Purpose::Run).await
    }

    /// Opens a driver under different directories, whose shims share this driver's spawner. The files and exit
    /// codes of build steps may be lost on a power failure.
    pub async fn beside(
        &self,
        root: &Path,
        exec_root: &Path,
        purpose: Purpose,
    ) -> Result<(Arc<Self>, mpsc::Receiver<ExitEvent>), ContainerError> {
        Self::open_below(root, exec_root, self.spawner.clone(), purpose).await
    }

    async fn open_below(
        root: &Path,
        exec_root: &Path,
        spawner: Arc<Spawner>,
        purpose: Purpose,
    ) -> Result<(Arc<Self>, mpsc::Receiver<ExitEvent>), ContainerError> {
        let (exit_tx, exit_rx) = mpsc::channel(EXIT_EVENT_QUEUE_LEN);
        let (root, exec_root) = (root.to_owned(), exec_root.to_owned());
        let containers = blocking::<_, ContainerError>(move || {
            make_directory(&root)?;
            make_directory(&exec_root)?;
            let init_layer = root.join(INIT_LAYER);
            overlay::make_init_layer(&init_layer, purpose)
                .map_err(io_error("create", &init_layer))?;
            Ok(Arc::new(Self {
                root,
                exec_root,
                spawner,
                exit_tx,
                freezer_tx: tokio::sync::watch::Sender::new(()),
                hidden_pause_tx: tokio::sync::watch::Sender::default(),
                creating: Mutex::default(),
                is_host_shutting_down: RwLock::default(),
                mount_locks: MountLocks::default(),
                reserved: Mutex::default(),
                durability: match purpose {
                    Purpose::Run => Durability::Synced,
                    Purpose::Build => Durability::Atomic,
                },
                purpose,
            }))
        })
        .await?;
        containers.clone().adopt_shims().await?;
        Ok((containers, exit_rx))
    }

    /// Returns a container's directory, which is removed with the container.
    pub fn directory(&self, id: &ContainerId) -> PathBuf {
        self.root.join(id.as_str())
    }

    /// Returns the directory that holds the containers' directories and their shared layer.
    pub(super) fn root_path(&self) -> &Path {
        &self.root
    }

    /// Returns a container's current log file, to be read with [`super::log::LogReader`].
    pub fn log_path(&self, id: &ContainerId) -> PathBuf {
        self.directory(id).join(super::LOG)
    }

    /// Returns the logs of removed containers.
    pub fn former_logs(&self) -> FormerLogs {
        FormerLogs(self.root.with_file_name("former-logs"))
    }

    /// Keeps the log of a container that is about to be removed.
    pub async fn keep_log(&self, id: &ContainerId, container: FormerContainer) -> io::Result<()> {
        let (logs, log) = (self.former_logs(), self.log_path(id));
        blocking(move || logs.keep(&container, &log)).await
    }

    /// Returns the container's writable layer, which does not exist before its first run.
    pub fn writable_layer(&self, id: &ContainerId) -> PathBuf {
        self.directory(id).join("upper")
    }

    /// Returns the health check results from the last run, or `None` if there is no health check.
    /// An unusable record is only logged, because the next probe replaces it.
    pub async fn health_record(&self, id: &ContainerId) -> Option<HealthRecord> {
        let path = self.directory(id).join(HealthRecord::FILE);
        let bytes = tokio::fs::read(path).await;
        let record =
            bytes.and_then(|bytes| serde_json::from_slice(&bytes).map_err(io::Error::from));
        if_exists::found(record).unwrap_or_else(|error| {
            tracing::warn!(container = %id, %error, "cannot read the health record of a container");
            None
        })
    }

    /// Writes the bundle to disk. Replaces an earlier one; the writable layer is kept.
    pub async fn prepare(&self, id: &ContainerId, bundle: Bundle) -> Result<(), ContainerError> {
        let (directory, purpose) = (self.directory(id), self.purpose);
        blocking(move || {
            make_directory(&directory)?;
            overlay::inherit_etc(&directory, &bundle.layers, purpose)
                .map_err(io_error("create /etc in", &directory))?;
            let record = BundleRecord {
                image: bundle.image,
                layers: bundle.layers,
                mounted_layers: bundle.mounted_layers,
                warnings: bundle.warnings,
                stop_signal: bundle.stop_signal,
                init: bundle.init,
                log: bundle.log,
                stdin: bundle.stdin,
            };
            let path = directory.join(record::CONFIG);
            record::write(&directory, record::CONFIG, &bundle.spec, Durability::Atomic)
                .and_then(|()| {
                    record::write(&directory, record::BUNDLE, &record, Durability::Atomic)
                })
                .map_err(io_error("write", &path))
        })
        .await
    }

    /// Opens the gate. The container's program is running when this returns.
    ///
    /// # Errors
    ///
    /// [`ContainerError::Start`] with Docker's exit code and message if the program cannot be run.
    /// The run has then ended, and an [`ExitEvent`] follows.
    pub async fn start(&self, id: &ContainerId) -> Result<Timestamp, ContainerError> {
        let attached = self.attach_waiting(id).await;
        let reply = match attached.and_then(|()| self.connect(id)) {
            Ok(connection) => connection.call(&Request::Start).await,
            Err(error) => Err(error),
        };
        match reply {
            Ok(Reply::Started { at }) => Ok(at),
            Ok(Reply::Failed(error)) => Err(error.into()),
            Ok(reply) => Err(ContainerError::Shim {
                id: id.clone(),
                cause: io::Error::other(format!("unexpected reply {reply:?}")),
            }),
            Err(error) => Err(self.start_error(id, error).await),
        }
    }

    /// Returns the error for a request to a shim that has exited, taking the reason from its exit
    /// record.
    async fn start_error(&self, id: &ContainerId, error: io::Error) -> ContainerError {
        let observed = match self.observe(id).await {
            Ok(observed) => observed,
            Err(error) => return error,
        };
        match observed {
            Some(ObservedContainer {
                phase:
                    Phase::Ended(Exit {
                        code,
                        error: Some(message),
                        error_code: reason_code,
                        started_at: None,
                        ..
                    }),
                ..
            }) => ContainerError::Start {
                code,
                message,
                reason_code,
            },
            Some(ObservedContainer {
                phase: Phase::Created { .. } | Phase::Running { .. },
                ..
            }) => ContainerError::Shim {
                id: id.clone(),
                cause: error,
            },
            Some(_) => ContainerError::NotRunning { id: id.clone() },
            None => ContainerError::Unknown { id: id.clone() },
        }
    }

    /// Returns the signal that stops a container if the caller names none.
    pub fn stop_signal(&self, id: &ContainerId) -> Result<i32, ContainerError> {
        Ok((self.bundle(id)?).map_or(libc::SIGTERM, |bundle| bundle.stop_signal))
    }

    /// Sends a signal to PID 1. Does nothing if the container has exited.
    pub async fn signal(&self, id: &ContainerId, signal: i32) -> Result<(), ContainerError> {
        let Some(state) = self.live_state(id)? else {
            return self.require_exists(id);
        };
        state.process.signal(signal)?;
        if signal == libc::SIGKILL && self.is_paused(id)? {
            self.unpause(id).await?;
        }
        Ok(())
    }

    /// Kills all processes of the container, even if its program was never started.
    pub async fn kill(self: &Arc<Self>, id: &ContainerId) -> Result<(), ContainerError> {
        let (this, id) = (self.clone(), id.clone());
        blocking(move || {
            if let Some(state) = this.live_state(&id)? {
                state.process.signal(libc::SIGKILL)?;
            }
            if let Some(cgroup) = this.cgroup(&id)? {
                cgroup.kill()?;
            }
            this.require_exists(&id)
        })
        .await
    }

    /// Returns the state of one container, or `None` if it was never prepared.
    ///
    /// # Errors
    ///
    /// [`ContainerError::Io`] if it is unknown whether the container is running.
    pub async fn observe(
        &self,
        id: &ContainerId,
    ) -> Result<Option<ObservedContainer>, ContainerError> {
        // Reads three small files, which are usually in the page cache.
        self.observe_blocking(id)
    }

    /// Returns the state of all containers.
    pub async fn list(&self) -> Result<Vec<ObservedContainer>, ContainerError> {
        let ids = self.ids()?;
        let observed = ids.iter().map(|id| self.observe_blocking(id));
        observed.filter_map(Result::transpose).collect()
    }

    /// Returns the images and layers that the containers use.
    ///
    /// # Errors
    ///
    /// [`ContainerError::Damaged`] if the bundle record of a container is missing or damaged.
    pub fn image_uses(&self) -> Result<Vec<ImageUse>, ContainerError> {
        let mut uses = Vec::new();
        for id in self.ids()? {
            let directory = self.directory(&id);
            match self.bundle(&id)? {
                Some(bundle) => uses.push(ImageUse {
                    image: bundle.image,
                    layers: [bundle.layers, bundle.mounted_layers].concat(),
                }),
                // The container has never run, so nothing was mounted from its layers.
                None if !directory.join("upper").exists() => {}
                None => return Err(damaged_record(&id, directory.join(record::BUNDLE))),
            }
        }
        Ok(uses)
    }

    /// Returns one message for each setting of the current run that this host does not support.
    pub fn warnings(&self, id: &ContainerId) -> Vec<String> {
        let from_prepare = self.bundle(id).map(|bundle| Some(bundle?.warnings));
        let from_create = self.live_state(id).map(|state| Some(state?.warnings));
        let mut warnings = Vec::new();
        for found in [from_prepare, from_create] {
            match found {
                Ok(found) => warnings.extend(found.into_iter().flatten()),
                // The container has started, so the failure is only another warning.
                Err(error) => warnings.push(ErrorChain(&ContainerError::from(error)).to_string()),
            }
        }
        warnings
    }

    /// Runs a program in a running container.
    ///
    /// # Errors
    ///
    /// [`ContainerError::Start`] with Docker's exit code and message if the program cannot be run.
    pub async fn exec(
        &self,
        id: &ContainerId,
        request: ExecRequest,
    ) -> Result<ExecSession, ContainerError> {
        self.hidden_pause_ended(id).await;
        let connection = self.connect_to_running(id).await?;
        ExecSession::start(id, connection, request).await
    }

    /// Attaches to the standard streams of a created or running container. Earlier output is not sent.
    pub async fn attach(
        &self,
        id: &ContainerId,
    ) -> Result<(AttachOutput, AttachInput), ContainerError> {
        let connection = self.connect_to_running(id).await?;
        self.expect_done(id, connection.call(&Request::Attach).await)?;
        Ok(session::split_attached(id, connection))
    }

    /// Sets the size of the container's terminal.
    pub async fn resize(
        &self,
        id: &ContainerId,
        rows: u16,
        columns: u16,
    ) -> Result<(), ContainerError> {
        let connection = self.connect_to_running(id).await?;
        self.expect_done(
            id,
            connection.call(&Request::Resize { rows, columns }).await,
        )
    }

    pub async fn pause(&self, id: &ContainerId) -> Result<(), ContainerError> {
        self.hidden_pause_ended(id).await;
        self.freeze(id, FreezerState::Frozen).await
    }

    pub async fn unpause(&self, id: &ContainerId) -> Result<(), ContainerError> {
        self.hidden_pause_ended(id).await;
        self.freeze(id, FreezerState::Thawed).await
    }

    /// Unpauses a container that is about to be stopped. A frozen program would not see the signal,
    /// and would be killed.
    pub async fn unpause_for_stop(&self, id: &ContainerId) {
        self.hidden_pause_ended(id).await;
        let unpaused = match self.is_paused(id) {
            Ok(true) => self.unpause(id).await,
            other => other.map(drop),
        };
        if let Err(error) = unpaused {
            tracing::warn!(container = %id, %error, "cannot unpause a container before it stops");
        }
    }

    async fn freeze(&self, id: &ContainerId, target: FreezerState) -> Result<(), ContainerError> {
        let cgroup = self.running_cgroup(id)?;
        let freezer_tx = self.freezer_tx.clone();
        let freezing = blocking(move || {
            let result = cgroup.freeze(target);
            freezer_tx.send_replace(());
            Ok(result?)
        });
        self.unless_exited(id, freezing.await)
    }

    /// Returns [`ContainerError::NotRunning`] for an action on a cgroup that failed because the program has exited. No
    /// check before the action can rule that out, since the shim then removes the cgroup.
    fn unless_exited<T>(
        &self,
        id: &ContainerId,
        result: Result<T, ContainerError>,
    ) -> Result<T, ContainerError> {
        match result {
            Err(_) if !self.has_program(id)? => Err(ContainerError::NotRunning { id: id.clone() }),
            result => result,
        }
    }

    /// The shim outlives the program while it cleans up and records the exit.
    fn has_program(&self, id: &ContainerId) -> Result<bool, ContainerError> {
        match self.state(id)? {
            Some(state) => Ok(state.process.open()?.is_some()),
            None => Ok(false),
        }
    }

    /// Waits until [`Self::is_paused`] differs from `was_paused`.
    pub async fn pause_changed(&self, id: &ContainerId, was_paused: bool) {
        let mut freezer_rx = self.freezer_tx.subscribe();
        loop {
            match self.is_paused(id) {
                Ok(is_paused) if is_paused != was_paused => return,
                // The sender lives as long as `self`.
                Ok(_) => drop(freezer_rx.changed().await),
                Err(error) => {
                    let error = ErrorChain(&error).to_string();
                    tracing::warn!(container = %id, error, "cannot check whether a container is paused");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Changes a container's limits: immediately if it is running, or for its start if it is
    /// prepared.
    pub async fn set_limits(
        &self,
        id: &ContainerId,
        limits: LinuxResources,
    ) -> Result<(), ContainerError> {
        self.require_exists(id)?;
        let cgroup = match self.live_state(id)? {
            Some(_) => self.cgroup(id)?,
            None => None,
        };
        if let Some(cgroup) = cgroup {
            let limits = limits.clone();
            let updating = blocking(move || Ok(cgroup.update(&limits)?));
            match self.unless_exited(id, updating.await) {
                Ok(()) | Err(ContainerError::NotRunning { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let directory = self.directory(id);
        blocking(move || {
            let Some(mut spec) = record::read::<Spec>(&directory, record::CONFIG)? else {
                return Ok(());
            };
            let devices = std::mem::take(&mut spec.linux.resources.devices);
            spec.linux.resources = LinuxResources { devices, ..limits };
            let path = directory.join(record::CONFIG);
            record::write(&directory, record::CONFIG, &spec, Durability::Atomic)
                .map_err(io_error("write", &path))
        })
        .await
    }

    /// Returns whether the container is frozen, other than by a [hidden pause](Self::pause_hidden).
    pub fn is_paused(&self, id: &ContainerId) -> Result<bool, ContainerError> {
        // No hidden pause begins or ends while this is borrowed.
        let hidden = self.hidden_pause_tx.borrow();
        Ok(!hidden.contains(id) && self.is_frozen(id)?)
    }

    /// Returns whether the container's processes are frozen, or `false` if it has no processes.
    pub fn is_frozen(&self, id: &ContainerId) -> Result<bool, ContainerError> {
        // Every `up` asks for each container, and checking that the shim is alive takes most of that time.
        if let Some(state) = self.state(id)?
            && Cgroup::at(&state.cgroup)?.freeze_state()? != Some(FreezerState::Frozen)
        {
            return Ok(false);
        }
        let Some(cgroup) = self.cgroup(id)? else {
            return Ok(false);
        };
        Ok(cgroup.freeze_state()? == Some(FreezerState::Frozen))
    }

    /// Returns the host PIDs of the container's processes.
    pub async fn pids(&self, id: &ContainerId) -> Result<Vec<u32>, ContainerError> {
        let cgroup = self.running_cgroup(id)?;
        Ok(match self.live_state(id)?.filter(|_| !cgroup.is_real()) {
            Some(state) => state.process.sharing_mounts(),
            None => cgroup.pids()?,
        })
    }

    pub async fn stats(&self, id: &ContainerId) -> Result<Stats, ContainerError> {
        let cgroup = self.running_cgroup(id)?;
        if self.has_program(id)? {
            return blocking(move || Ok(cgroup.stats()?)).await;
        }
        Err(ContainerError::NotRunning { id: id.clone() })
    }

    /// Returns a reader for a running container's counters, which is cheaper than [`Self::stats`]
    /// and can be used repeatedly.
    pub fn usage_reader(&self, id: &ContainerId) -> Result<UsageReader, ContainerError> {
        let cgroup = self.running_cgroup(id)?;
        UsageReader::open(&cgroup)?.ok_or_else(|| ContainerError::NotRunning { id: id.clone() })
    }

    /// Kills the container and deletes all of its files. Succeeds if it does not exist.
    pub async fn remove(self: &Arc<Self>, id: &ContainerId) -> Result<(), ContainerError> {
        match self.kill(id).await {
            Ok(()) | Err(ContainerError::Unknown { .. }) => {}
            Err(error) => return Err(error),
        }
        if let Some(pidfd) = self.open_shim(id)? {
            stop_shim(&pidfd).await;
        }
        let (this, id) = (self.clone(), id.clone());
        blocking(move || {
            if let Some(cgroup) = this.cgroup(&id)? {
                cgroup.remove()?;
            }
            remove_all(&this.exec_directory(&id))?;
            // This record goes first, so that a copy can tell that files may be missing.
            let directory = this.directory(&id);
            record::delete(&directory, record::CONFIG).map_err(io_error("delete", &directory))?;
            remove_all(&directory)
        })
        .await
    }

    fn observe_blocking(
        &self,
        id: &ContainerId,
    ) -> Result<Option<ObservedContainer>, ContainerError> {
        let directory = self.directory(id);
        if !directory.exists() {
            return Ok(None);
        }
        let image = self.bundle(id)?.and_then(|bundle| bundle.image);
        let observed = |task, phase| {
            Ok(Some(ObservedContainer {
                id: id.clone(),
                task,
                phase,
                image,
            }))
        };
        let Some(task) = self.latest_task(id)? else {
            return observed(None, Phase::Prepared);
        };
        if let Some(exit) = self.exit(&directory, &task)? {
            let exit = self.with_cause(id, &task, exit)?;
            return observed(Some(task), Phase::Ended(exit));
        }
        if let Some(state) = self.live_state(id)?.filter(|state| state.task == task) {
            let pid = state.process.pid;
            let phase = match state.started_at {
                Some(started_at) => Phase::Running { pid, started_at },
                None => Phase::Created { pid },
            };
            return observed(Some(task), phase);
        }
        if self.creating().contains(id) {
            return observed(None, Phase::Prepared);
        }
        // The shim may have written its exit record since the first read.
        let exit = self.exit(&directory, &task)?.unwrap_or_else(unknown_exit);
        observed(Some(task), Phase::Ended(exit))
    }

    /// Returns the task of the latest run, from the run record or else from one of the shim's
    /// records.
    pub(super) fn latest_task(&self, id: &ContainerId) -> Result<Option<TaskId>, ReadError> {
        let directory = self.directory(id);
        if let Some(run) = record::salvage::<RunRecord>(&directory, record::RUN)? {
            return Ok(Some(run.task));
        }
        if let Some(state) = self.live_state(id)? {
            return Ok(Some(state.task));
        }
        Ok(record::salvage::<ExitRecord>(&directory, record::EXIT)?.map(|exit| exit.task))
    }

    fn bundle(&self, id: &ContainerId) -> Result<Option<BundleRecord>, ReadError> {
        record::salvage(&self.directory(id), record::BUNDLE)
    }

    fn exit(&self, directory: &Path, task: &TaskId) -> Result<Option<Exit>, ReadError> {
        let record = record::salvage::<ExitRecord>(directory, record::EXIT)?;
        Ok(record
            .filter(|record| record.task == *task)
            .map(|record| record.exit))
    }

    /// Returns the state record, which outlives a shim that was killed.
    fn state(&self, id: &ContainerId) -> Result<Option<StateRecord>, ReadError> {
        record::read(&self.exec_directory(id), record::STATE)
    }

    /// Returns the state record of a container whose shim is running.
    pub(super) fn live_state(&self, id: &ContainerId) -> Result<Option<StateRecord>, ReadError> {
        match self.state(id)? {
            Some(state) if state.shim.is_alive()? => Ok(Some(state)),
            _ => Ok(None),
        }
    }

    /// Returns whether a run has begun whose program has not been started yet.
    pub(super) fn is_starting(&self, id: &ContainerId) -> Result<bool, ReadError> {
        // In this order, because the state is written before `create` returns.
        let is_creating = self.creating().contains(id);
        Ok(is_creating || (self.live_state(id)?).is_some_and(|state| state.started_at.is_none()))
    }

    /// Opens a pidfd for a container's shim, if the shim is running.
    fn open_shim(&self, id: &ContainerId) -> Result<Option<OwnedFd>, ReadError> {
        (self.live_state(id)?).map_or(Ok(None), |state| state.shim.open())
    }

    fn ids(&self) -> Result<Vec<ContainerId>, ContainerError> {
        let entries = fs::read_dir(&self.root).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        Ok(entries
            .map_err(io_error("read", &self.root))?
            .into_iter()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .map(ContainerId::new)
            .collect())
    }

    pub(super) fn require_exists(&self, id: &ContainerId) -> Result<(), ContainerError> {
        if self.directory(id).exists() {
            return Ok(());
        }
        Err(ContainerError::Unknown { id: id.clone() })
    }

    /// Returns the container's exec directory. The ID is shortened because a socket path is limited
    /// to 108 bytes.
    fn exec_directory(&self, id: &ContainerId) -> PathBuf {
        self.exec_root.join(id.short())
    }

    fn cgroup(&self, id: &ContainerId) -> Result<Option<Cgroup>, ContainerError> {
        let directory = self.directory(id);
        let path = if let Some(state) = self.live_state(id)? {
            state.cgroup
        } else if let Some(run) = record::salvage::<RunRecord>(&directory, record::RUN)? {
            let exit = record::salvage::<ExitRecord>(&directory, record::EXIT)?;
            if exit.is_some_and(|exit| exit.task == run.task && exit.has_removed_cgroup) {
                return Ok(None);
            }
            run.cgroup
        } else if let Some(spec) = record::salvage::<Spec>(&directory, record::CONFIG)? {
            shim::cgroup_of(&spec, id.as_str())
        } else {
            return Ok(None);
        };
        Ok(Some(Cgroup::at(&path)?))
    }

    fn running_cgroup(&self, id: &ContainerId) -> Result<Cgroup, ContainerError> {
        self.require_exists(id)?;
        match self.live_state(id)? {
            Some(_) => self.cgroup(id)?,
            None => None,
        }
        .ok_or_else(|| ContainerError::NotRunning { id: id.clone() })
    }

    fn connect(&self, id: &ContainerId) -> io::Result<ShimConnection> {
        ShimConnection::connect(&self.exec_directory(id).join(record::SOCKET))
    }

    async fn connect_to_running(&self, id: &ContainerId) -> Result<ShimConnection, ContainerError> {
        match self.connect(id) {
            Ok(connection) => Ok(connection),
            Err(error) => Err(match self.start_error(id, error).await {
                ContainerError::Start { .. } => ContainerError::NotRunning { id: id.clone() },
                other => other,
            }),
        }
    }

    fn expect_done(
        &self,
        id: &ContainerId,
        reply: io::Result<Reply>,
    ) -> Result<(), ContainerError> {
        match reply {
            Ok(Reply::Done) => Ok(()),
            Ok(Reply::Failed(error)) => Err(error.into()),
            Ok(reply) => Err(ContainerError::Shim {
                id: id.clone(),
                cause: io::Error::other(format!("unexpected reply {reply:?}")),
            }),
            Err(error) => Err(ContainerError::Shim {
                id: id.clone(),
                cause: error,
            }),
        }
    }

    fn creating(&self) -> MutexGuard<'_, BTreeSet<ContainerId>> {
        self.creating.lock()
    }
}

pub(super) fn make_directory(path: &Path) -> Result<(), ContainerError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(io_error("create", path))
}

/// Creates the writable layer in a container's directory, along with everything else that its
/// overlay needs.
pub(super) fn make_overlay_directories(directory: &Path) -> Result<(), ContainerError> {
    for name in ["upper", "work", "rootfs"] {
        make_directory(&directory.join(name))?;
    }
    // The container's root has the mode of this directory; the agent's umask must not change it.
    let upper = directory.join("upper");
    fs::set_permissions(&upper, fs::Permissions::from_mode(0o755))
        .map_err(io_error("change the mode of", &upper))
}

fn remove_all(path: &Path) -> Result<(), ContainerError> {
    match wharfie_sys::tree::remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error("delete", path)(error))
        }
        _ => Ok(()),
    }
}

pub(super) fn damaged_record(id: &ContainerId, path: PathBuf) -> ContainerError {
    ContainerError::Damaged {
        id: id.clone(),
        path,
    }
}

pub(super) fn io_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> ContainerError {
    let path = path.to_owned();
    move |source| ContainerError::Io {
        action,
        path,
        source,
    }
}
