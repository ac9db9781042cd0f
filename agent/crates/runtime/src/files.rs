//! Access to a container's files from outside: with its mounts for `cp`, without them for `export`.
//!
//! ```text
//! running  /proc/PID/root of process 1: its mount namespace, with all volumes
//! stopped  the overlay and its bind mounts, mounted in a namespace that ends with the thread
//! export   a read-only overlay of the writable layer and the image
//! ```
//!
//! A process in the container may replace any name by a symlink at any time (CVE-2018-15664). So a
//! name is never joined to a path of the host: the kernel resolves each one below the root's
//! descriptor. No program or library of the container is run or loaded (CVE-2019-14271). A
//! container that is starting has no root of its own yet, and its overlay must not be mounted a
//! second time, so access waits for the start.
//!
//! This module opens the [`Root`]. [`wharfie_archive`] packs and unpacks its files, and [`changes`] compares them with
//! the image.

pub(crate) mod changes;

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, fstat, stat};
use tokio::time::{sleep, timeout};
use wharfie_archive::root_dir::RootDir;
use wharfie_archive::{Root, RootOptions};
use wharfie_model::id::ContainerId;
use wharfie_sys::proc::process::if_running;

use super::driver::{Containers, INIT_LAYER, damaged_record, io_error, make_overlay_directories};
use super::mount_lock::MountGuard;
use super::oci::{Mount, Spec};
use super::overlay::Overlay;
use super::record::{self, BundleRecord, StateRecord};
use super::runtime_error::{ErrorContext, ReadError, RuntimeError};
use super::user_namespace::IdMap;
use super::{ContainerError, overlay, rootfs};

/// Thread stack size. Directories may be nested two thousand levels deep, and untouched memory
/// costs nothing.
const STACK_BYTES: usize = 16 << 20;

/// How long to wait for a container that is starting, or for another writer.
const BUSY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The way to a container's files.
enum Access {
    Running(RunningRoot),
    Stopped(MountGuard),
}

struct RunningRoot {
    directory: OwnedFd,
    /// When its namespace ends, the kernel detaches the volumes from the root, and their paths lead
    /// to the writable layer instead.
    _namespace: OwnedFd,
}

impl Containers {
    /// Runs `work` on a container's files, in a new thread. Unless nothing else uses the container,
    /// `work` must only read: see [`Self::change_root`].
    pub async fn with_root<T: Send + 'static>(
        self: &Arc<Self>,
        id: &ContainerId,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        let (this, id, access) = (self.clone(), id.clone(), self.access(id).await?);
        in_thread(move || {
            let root = this.root(&id, &access)?;
            if let Access::Stopped(guard) = access {
                drop(guard);
            }
            let result = work(&root);
            this.require_intact(&id)?;
            Ok(result)
        })
        .await
    }

    /// Like [`Self::with_root`], but `work` may write.
    ///
    /// # Errors
    ///
    /// [`ContainerError::StartedDuringCopy`] if another run has begun, whose overlay may hide the
    /// changes.
    pub async fn change_root<T: Send + 'static>(
        self: &Arc<Self>,
        id: &ContainerId,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        let (this, owned, access) = (self.clone(), id.clone(), self.access(id).await?);
        let run = self.latest_task(id)?;
        let changing = in_thread(move || Ok((work(&this.root(&owned, &access)?), access)));
        let (result, _access) = changing.await?;
        self.require_intact(id)?;
        if self.latest_task(id)? != run {
            return Err(ContainerError::StartedDuringCopy { id: id.clone() });
        }
        Ok(result)
    }

    /// Runs `work` on a read-only view of a container's own files, without any of its mounts.
    pub async fn with_own_files<T: Send + 'static>(
        &self,
        id: &ContainerId,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Result<T, ContainerError> {
        let own = vec![self.writable_layer(id), self.root_path().join(INIT_LAYER)];
        let layers = [own, self.image_layers(id)?].concat();
        make_overlay_directories(&self.directory(id))?;
        let result = with_layers(layers, work).await?;
        self.require_intact(id)?;
        Ok(result)
    }

    /// Returns the host paths that a container mounts.
    pub fn bind_sources(&self, id: &ContainerId) -> Result<Vec<PathBuf>, ContainerError> {
        let binds = self.spec(id)?.mounts.into_iter().filter(is_bind);
        Ok(binds.filter_map(|mount| mount.source).collect())
    }

    /// Waits until the container is either running, or stopped and without a writer.
    async fn access(&self, id: &ContainerId) -> Result<Access, ContainerError> {
        let waiting = async {
            loop {
                let locking = timeout(POLL_INTERVAL, self.mount_locks.lock(id));
                let guard = locking.await.ok();
                if self.is_starting(id)? {
                    drop(guard);
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                let running = self.live_state(id)?.filter(|it| it.started_at.is_some());
                let root = running.map_or(Ok(None), |state| root_of(&state))?;
                if let Some(access) = root.map(Access::Running).or(guard.map(Access::Stopped)) {
                    return Ok(access);
                }
            }
        };
        let busy = |_| ContainerError::FilesBusy { id: id.clone() };
        timeout(BUSY_TIMEOUT, waiting).await.map_err(busy)?
    }

    /// Fails if the removal of the container has begun, which deletes files from under its overlay.
    pub fn require_intact(&self, id: &ContainerId) -> Result<(), ContainerError> {
        let path = self.directory(id).join(record::CONFIG);
        if path.try_exists().map_err(io_error("read", &path))? {
            return Ok(());
        }
        Err(ContainerError::Unknown { id: id.clone() })
    }

    fn image_layers(&self, id: &ContainerId) -> Result<Vec<PathBuf>, ContainerError> {
        let directory = self.directory(id);
        self.require_exists(id)?;
        let bundle: BundleRecord = record::read(&directory, record::BUNDLE)?
            .ok_or_else(|| damaged_record(id, directory.join(record::BUNDLE)))?;
        Ok(bundle.layers)
    }

    /// Returns the OCI configuration that the container was prepared with.
    pub fn spec(&self, id: &ContainerId) -> Result<Spec, ContainerError> {
        let directory = self.directory(id);
        self.require_exists(id)?;
        record::read(&directory, record::CONFIG)?
            .ok_or_else(|| damaged_record(id, directory.join(record::CONFIG)))
    }

    fn root(&self, id: &ContainerId, access: &Access) -> Result<Root, ContainerError> {
        let (directory, spec) = (self.directory(id), self.spec(id)?);
        let mut placeholders = Vec::new();
        let (root, ids) = match access {
            Access::Running(root) => {
                let root = root
                    .directory
                    .try_clone()
                    .map_err(io_error("open", &directory))?;
                (root, IdMap::of(&spec.linux))
            }
            Access::Stopped(_) => (
                self.mount_stopped(id, &directory, &spec, &mut placeholders)?,
                None,
            ),
        };
        // An ID-shifted mount rejects new files owned by the host's root.
        ids.map(IdMap::act_as_root).transpose()?;
        let options = RootOptions {
            read_only: spec.root.readonly,
            ids: ids.map(IdMap::owners),
            user: Some((spec.process.user.uid, spec.process.user.gid))
                .filter(|user| *user != (0, 0)),
        };
        let mut root = Root::new(RootDir::new(root), options);
        root.placeholders = placeholders;
        Ok(root)
    }

    /// Mounts a stopped container's file system in this thread's own mount namespace. Adds the
    /// files that cannot be mounted, such as secrets, to `placeholders`.
    fn mount_stopped(
        &self,
        id: &ContainerId,
        directory: &Path,
        spec: &Spec,
        placeholders: &mut Vec<PathBuf>,
    ) -> Result<OwnedFd, ContainerError> {
        leave_mount_namespace()?;
        make_overlay_directories(directory)?;
        let overlay = Overlay {
            layers: self.image_layers(id)?,
            init_layer: self.root_path().join(INIT_LAYER),
            upper: directory.join("upper"),
            work: directory.join("work"),
            root: directory.join("rootfs"),
            durability: self.durability,
        };
        let root = RootDir::new(overlay.mount(None)?);
        for mount in spec.mounts.iter().filter(|it| is_bind(it) || is_image(it)) {
            if let Err(error) = rootfs::mount_entry(&root, mount, None, None) {
                // The source may be missing, e.g. a directory that existed only during the run.
                if is_image(mount) || mount.source.as_deref().is_some_and(is_directory_on_disk) {
                    return Err(error.into());
                }
                tracing::debug!(?error, "cannot repeat a mount of a stopped container");
                protect_mount_point(&root, &mount.destination)?;
                if root
                    .open(&mount.destination, OFlag::O_PATH | OFlag::O_DIRECTORY)
                    .is_err()
                {
                    placeholders.push(mount.destination.clone());
                }
            }
        }
        Ok(root
            .open(Path::new("/"), OFlag::O_PATH | OFlag::O_DIRECTORY)
            .context("open", "/")?)
    }
}

/// Runs `work` on the files of an image, given by its layers (uppermost first), in a new thread.
pub async fn with_layers<T: Send + 'static>(
    layers: Vec<PathBuf>,
    work: impl FnOnce(&Root) -> T + Send + 'static,
) -> Result<T, ContainerError> {
    in_thread(move || {
        let directory = match layers.as_slice() {
            [only] => RootDir::open_host(only).context("open", only)?,
            layers => {
                leave_mount_namespace()?;
                RootDir::new(overlay::mount_layers(layers)?)
            }
        };
        let options = RootOptions {
            read_only: true,
            ..RootOptions::default()
        };
        Ok(work(&Root::new(directory, options)))
    })
    .await
}

/// Runs `work` on a host directory, in a new thread.
pub async fn with_host_directory<T: Send + 'static>(
    directory: PathBuf,
    work: impl FnOnce(&Root) -> T + Send + 'static,
) -> Result<T, ContainerError> {
    in_thread(move || {
        let root = Root::of_host(&directory).context("open", &directory)?;
        Ok(work(&root))
    })
    .await
}

/// Runs `work` in a new thread. It may change its mount namespace, so it cannot use one of tokio's
/// threads.
async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ContainerError> + Send + 'static,
) -> Result<T, ContainerError> {
    let (result_tx, result_rx) = tokio::sync::oneshot::channel();
    let run = move || {
        // The caller may have been cancelled.
        let _ = result_tx.send(work());
    };
    std::thread::Builder::new()
        .name("files".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(run)
        .map_err(io_error("start a thread for", Path::new("files")))?;
    result_rx.await.unwrap_or_else(|_| {
        let error = RuntimeError::new("read", "files", "the thread panicked");
        Err(error.into())
    })
}

/// Moves this thread to a private mount namespace, whose mounts disappear when the thread exits.
fn leave_mount_namespace() -> Result<(), RuntimeError> {
    unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS)
        .context("leave", "the host's mount namespace")?;
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )
    .context("set propagation of", "/")
}

fn is_bind(mount: &Mount) -> bool {
    let mut options = mount.options.iter();
    mount.kind.as_deref() == Some("bind")
        || options.any(|option| matches!(option.as_str(), "bind" | "rbind"))
}

fn is_image(mount: &Mount) -> bool {
    mount.kind.as_deref() == Some("overlay")
        && !(mount.options.iter()).any(|option| option.starts_with("upperdir="))
}

fn is_directory_on_disk(source: &Path) -> bool {
    source.is_absolute() && !source.starts_with("/proc") && source.is_dir()
}

/// Makes a path read-only, because the mount of the next run would hide what is written there.
fn protect_mount_point(root: &RootDir, target: &Path) -> Result<(), RuntimeError> {
    let file = match root.open(target, OFlag::O_PATH) {
        Err(Errno::ENOENT | Errno::ENOTDIR) => return Ok(()),
        opened => opened.context("open", target)?,
    };
    rootfs::bind_read_only(&file).context("protect", target)
}

/// Returns the root of a container's PID 1, or `None` if the process has just exited.
fn root_of(state: &StateRecord) -> Result<Option<RunningRoot>, ReadError> {
    let Some(process) = state.process.open()? else {
        return Ok(None);
    };
    let path = format!("/proc/{}/root", state.process.pid);
    let open_root = || -> nix::Result<Option<RunningRoot>> {
        let namespace = format!("/proc/{}/ns/mnt", state.process.pid);
        let namespace = open(namespace.as_str(), OFlag::O_CLOEXEC, Mode::empty())?;
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let root = open(path.as_str(), flags, Mode::empty())?;
        // If the process is alive now, its pid was not reused when the path was opened.
        super::kernel::pidfd_signal(&process, 0)?;
        // A started process has switched its root; the host's root must never be returned.
        let (own, host) = (fstat(&root)?, stat("/")?);
        let root = RunningRoot {
            directory: root,
            _namespace: namespace,
        };
        Ok(((own.st_dev, own.st_ino) != (host.st_dev, host.st_ino)).then_some(root))
    };
    let root = if_running(open_root().map_err(Into::into));
    Ok(root.map_err(|error| ReadError::new(path, error))?.flatten())
}
