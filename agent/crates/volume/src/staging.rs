//! Replaces a volume's data atomically, once the new data is complete.
//!
//! ```text
//! stage ─► root/.copy-<id>/_data receives the data ─► replace ─► root/<name>
//!             └──── dropped, or the process dies ─► deleted, at the latest by the next start
//! ```
//!
//! The replacement is rejected if a container has attached the volume in the meantime
//! ([`UnusedVolume`]).
//!
//! A cluster that is restored from a backup gets its volumes together with its state. They are
//! staged as `root/.restored-<name>` until the next start ([`install_restored`]).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::unistd::syncfs;
use tokio::runtime::Handle;
use wharfie_model::time::Timestamp;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::durable;
use wharfie_sys::tasks;

use super::swap::{self, Swap};
use super::{
    DataLock, RECORD, StoredVolume, VolumeError, Volumes, checked, delete, io_error, mounts,
};

pub(super) const COPY: &str = ".copy-";
pub(super) const RESTORED: &str = ".restored-";

/// An empty directory for the data of a volume. It is deleted with its content unless it becomes a volume.
pub struct StagedVolume {
    volumes: Volumes,
    /// The staging directory. After the new data has been put in place, it holds the former data.
    path: PathBuf,
}

/// A volume that no container uses, and whose data may be replaced until one does.
pub struct UnusedVolume {
    name: String,
    lock: Arc<DataLock>,
    attachments: u64,
}

impl Volumes {
    /// Returns a handle for an unused volume, which does not need to exist. The caller must ensure
    /// that no container currently uses it.
    pub async fn unused(&self, name: &str) -> Result<UnusedVolume, VolumeError> {
        let name = checked(name)?.to_owned();
        let lock = self.data_lock(&name).await;
        let attachments = *lock.lock().await;
        Ok(UnusedVolume {
            name,
            lock,
            attachments,
        })
    }

    /// Like [`StagedVolume::replace`], for distinct volumes. If one is refused, none is replaced.
    pub async fn replace_all(
        &self,
        mut pairs: Vec<(StagedVolume, UnusedVolume)>,
        now: Timestamp,
    ) -> Result<(), VolumeError> {
        // Two callers must take their locks in the same order.
        pairs.sort_by(|(_, one), (_, other)| one.name.cmp(&other.name));
        let mut locked = Vec::new();
        for (staged, volume) in pairs {
            let (staged, name) = (staged.synced().await?, volume.name);
            let attachments = volume.lock.lock_owned().await;
            if *attachments != volume.attachments {
                return Err(VolumeError::UsedMeanwhile { name });
            }
            locked.push((staged, name, attachments));
        }
        // The closure owns the locks, so no container starts until the exchanges have finished.
        self.change(move |volumes| {
            locked
                .iter()
                .try_for_each(|(staged, name, _)| staged.prepare(name.clone(), now))?;
            let swaps = locked
                .iter()
                .map(|(staged, name, _)| Swap::new(&staged.path, volumes.directory(name)));
            (swaps
                .collect::<io::Result<Vec<_>>>()
                .and_then(|swaps| swap::all(&volumes.root, &swaps)))
            .map_err(io_error("replace volumes in", &volumes.root))
        })
        .await
    }

    pub async fn stage(&self) -> Result<StagedVolume, VolumeError> {
        self.change(|volumes| {
            let name = format!("{COPY}{}", hex::encode(rand::random::<[u8; 8]>()));
            let staged = StagedVolume {
                volumes: volumes.clone(),
                path: volumes.root.join(name),
            };
            let data = staged.data();
            fs::create_dir_all(&data).map_err(io_error("create", &data))?;
            Ok(staged)
        })
        .await
    }
}

impl StagedVolume {
    /// Returns the directory that receives the data.
    pub fn data(&self) -> PathBuf {
        self.path.join("_data")
    }

    /// Makes this the data of a volume, which is created if it does not exist. After a power
    /// failure, the volume has either its former data or the new data.
    ///
    /// # Errors
    ///
    /// [`VolumeError::UsedMeanwhile`] if a container has started with the volume, as happens when a
    /// copy is abandoned.
    pub async fn replace(self, volume: UnusedVolume, now: Timestamp) -> Result<(), VolumeError> {
        let volumes = self.volumes.clone();
        volumes.replace_all(vec![(self, volume)], now).await
    }

    /// Does everything but the exchange.
    fn prepare(&self, name: String, now: Timestamp) -> Result<(), VolumeError> {
        let stored = match self.volumes.read_or_restore(&name) {
            Ok(stored) if !stored.spec.is_plain() => return Err(VolumeError::Mounted { name }),
            Ok(stored) => stored,
            Err(VolumeError::NotFound { .. } | VolumeError::Damaged { .. }) => {
                new_record(&name, now)
            }
            Err(error) => return Err(error),
        };
        let target = self.volumes.directory(&name);
        mounts::copy_subpath_records(&target, &self.path)
            .map_err(io_error("copy the subpaths of", &target))?;
        self.write_record(&stored)?;
        mounts::unmount_below(&target)
    }

    /// Leaves this directory for the next start, which makes it the volume. Until then, nothing
    /// changes.
    pub async fn keep_for_restart(self, name: &str, now: Timestamp) -> Result<(), VolumeError> {
        let name = checked(name)?.to_owned();
        let staged = self.synced().await?;
        let volumes = staged.volumes.clone();
        volumes
            .change(move |volumes| {
                let former = volumes.root.join(&name);
                if former.exists() {
                    return Err(VolumeError::Leftover { path: former });
                }
                staged.write_record(&new_record(&name, now))?;
                let target = volumes.root.join(format!("{RESTORED}{name}"));
                Swap::new(&staged.path, target.clone())
                    .and_then(|it| swap::all(&volumes.root, &[it]))
                    .map_err(io_error("create", &target))
            })
            .await
    }

    /// Syncs the data to disk. That may take minutes, so no lock is held.
    pub async fn synced(self) -> Result<Self, VolumeError> {
        tasks::blocking(move || {
            // Sync all files with one call, since syncing each would take milliseconds per file.
            let synced = File::open(&self.path).and_then(|directory| Ok(syncfs(&directory)?));
            synced.map_err(io_error("write", &self.path))?;
            Ok(self)
        })
        .await
    }

    fn write_record(&self, stored: &StoredVolume) -> Result<(), VolumeError> {
        let path = self.path.join(RECORD);
        durable::write(&path, stored).map_err(io_error("write", &path))
    }
}

fn new_record(name: &str, created_at: Timestamp) -> StoredVolume {
    let spec = VolumeSpec {
        name: name.to_owned(),
        driver: "local".to_owned(),
        ..VolumeSpec::default()
    };
    StoredVolume {
        spec,
        anonymous: None,
        mounted_by: Vec::new(),
        created_at,
    }
}

impl Drop for StagedVolume {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        let remove = move || {
            if let Err(error) = delete(&path) {
                tracing::warn!(%error, "cannot delete an old copy of a volume, retrying at the next start");
            }
        };
        // Deleting may take a long time, and must not block a request's thread.
        if Handle::try_current().is_ok() {
            drop(tasks::spawn_blocking(remove));
        } else {
            remove();
        }
    }
}

/// Puts the volumes of a restored cluster in place. If a start is interrupted, the next start
/// finishes the job.
pub fn install_restored(root: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(name) = name.strip_prefix(RESTORED) {
            fs::rename(entry.path(), root.join(name))?;
        }
    }
    File::open(root)?.sync_all()
}
