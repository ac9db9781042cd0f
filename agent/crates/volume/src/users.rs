//! Unmounts a volume's `driver_opts` and subpaths after their last user, as Docker does.
//!
//! A user registers before it calls [`Volumes::attach`]. Both that call and the unmount take the
//! volume's data lock, so a user never finds a bare mount point. Containers outlive this process:
//! nothing is unmounted until [`Volumes::detach_all_unused`] confirms that they are registered.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use wharfie_model::id::ContainerId;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::options::MountOptions;
use super::{VolumeError, Volumes, mounts};

/// How long a container's release waits. An unmount that waits for a server continues afterwards.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a plugin, which may have to detach a disk before another host can have it.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Users {
    containers: BTreeMap<ContainerId, BTreeSet<String>>,
    /// The volume of each [`MountGuard`].
    guards: Vec<String>,
    /// The volumes whose unmount is about to be retried.
    retries: BTreeSet<String>,
    is_complete: bool,
}

impl Users {
    fn may_use(&self, volume: &str) -> bool {
        !self.is_complete
            || self.guards.iter().any(|name| name == volume)
            || self.containers.values().any(|names| names.contains(volume))
    }
}

/// Keeps a volume's mounts in place for work in this process, such as a copy.
#[must_use]
pub struct MountGuard {
    volumes: Volumes,
    name: String,
}

impl Drop for MountGuard {
    fn drop(&mut self) {
        let mut users = self.volumes.users.lock();
        if let Some(index) = users.guards.iter().position(|name| *name == self.name) {
            users.guards.swap_remove(index);
        }
        drop(users);
        // Without a runtime, the next start of the node unmounts it.
        if Handle::try_current().is_ok() {
            self.volumes.detach_if_unused(self.name.clone());
        }
    }
}

impl Volumes {
    /// Keeps a volume's mounts in place until the guard is dropped.
    pub fn guard(&self, name: &str) -> MountGuard {
        self.users.lock().guards.push(name.to_owned());
        MountGuard {
            volumes: self.clone(),
            name: name.to_owned(),
        }
    }

    /// Keeps the mounts of these volumes in place until the container is [released](Self::release).
    pub fn acquire<'a>(&self, container: &ContainerId, names: impl IntoIterator<Item = &'a str>) {
        let mut users = self.users.lock();
        let known = users.containers.entry(container.clone()).or_default();
        known.extend(names.into_iter().map(str::to_owned));
    }

    /// Returns a placeholder for [`Self::attach`] if a container must not mount the volume before it starts: a
    /// plugin may attach its disk to only one host, where the container's predecessor still runs.
    pub async fn defer_mount(
        &self,
        container: &ContainerId,
        name: &str,
        subpath: Option<&str>,
    ) -> Result<Option<PathBuf>, VolumeError> {
        let is_starting = self.users.lock().containers.contains_key(container);
        let Some(driver) = self.shared_plugin(name).await.filter(|_| !is_starting) else {
            return Ok(None);
        };
        self.plugin(&driver).await?;
        Ok(Some(match subpath {
            // Nothing is there, so `cp` fails rather than write to another directory.
            Some(_) => self.directory(name).join("not-mounted"),
            None => self.data_path(name),
        }))
    }

    /// An unreadable record is reported by the next mount.
    async fn shared_plugin(&self, name: &str) -> Option<String> {
        let spec = self.inspect(name).await.ok()?.spec;
        spec.plugin().filter(|_| spec.shared).map(str::to_owned)
    }

    /// Returns whether a container keeps the volume's mounts in place.
    pub fn is_acquired(&self, name: &str) -> bool {
        let users = self.users.lock();
        users.containers.values().any(|names| names.contains(name))
    }

    /// Unmounts the volumes that only this container has used. Failures are logged.
    pub async fn release(&self, container: &ContainerId) {
        let names = self.users.lock().containers.remove(container);
        for name in names.into_iter().flatten() {
            let limit = self
                .shared_plugin(&name)
                .await
                .map_or(RELEASE_TIMEOUT, |_| HANDOVER_TIMEOUT);
            // The task logs its own error.
            let _ = timeout(limit, self.detach_if_unused(name)).await;
        }
    }

    /// Unmounts, in the background, what an earlier process has left. All running containers must
    /// have [acquired](Self::acquire) their volumes.
    pub fn detach_all_unused(&self, names: impl IntoIterator<Item = String>) {
        self.users.lock().is_complete = true;
        for name in names {
            self.detach_if_unused(name);
        }
    }

    fn retry_later(self, name: String) {
        if self.users.lock().retries.insert(name.clone()) {
            tasks::spawn(async move {
                sleep(RETRY_DELAY).await;
                self.users.lock().retries.remove(&name);
                self.detach_if_unused(name);
            });
        }
    }

    fn detach_if_unused(&self, name: String) -> JoinHandle<()> {
        let volumes = self.clone();
        tasks::spawn(async move {
            let detached = volumes.with_data(&name, |volumes, name| {
                if volumes.users.lock().may_use(name) {
                    return Ok(());
                }
                mounts::detach_below(&volumes.directory(name).join(mounts::SUBPATHS))?;
                // A mount at the data directory of a plain volume is the administrator's.
                if MountOptions::parse(&volumes.read(name)?.spec)?.is_some() {
                    mounts::detach_below(&volumes.data_path(name))?;
                }
                volumes.unmount_from_plugin(name)
            });
            match detached.await {
                Ok(()) | Err(VolumeError::NotFound { .. } | VolumeError::Interrupted) => {}
                Err(error) => {
                    tracing::warn!(error = %ErrorChain(&error), volume = name, "cannot unmount an unused volume");
                    if matches!(error, VolumeError::Unavailable { .. }) {
                        volumes.retry_later(name);
                    }
                }
            }
        })
    }
}
