//! Volumes: directories whose data outlives containers.
//!
//! ```text
//! root/<name>/volume.json    the volume's record, with a copy in `volume.json.copy`: see [`durable`]
//! root/<name>/_data/         its data, and the mount point for its `driver_opts`
//! root/<name>/subpaths/…     bind mounts of subdirectories, for containers that use `subpath`, each with a `.path` file
//! root/.removing-<name>/     a volume that is being deleted
//! root/.copy-<id>/           a copy of a volume's data that is not complete yet: see [`staging`]
//! root/.swapping             the volumes that are being replaced together: see [`swap`]
//! root/.plugin-<id>          how to reach a managed plugin
//! root/.restored-<name>/     a volume from a backup, which the next start moves into place
//! ```
//!
//! | module | what it does | pure |
//! |---|---|---|
//! | [`options`] | translates `driver_opts` to arguments of mount(2) | yes |
//! | [`mounts`] | mounts and unmounts, based on the kernel's mount table | |
//! | [`users`] | unmounts a volume after its last user | |
//! | [`by_name`] | tracks the containers that mount an anonymous volume by its name | |
//! | [`moved`] | gives a container the anonymous volumes that have moved with it | |
//! | [`host_directory`] | reads and receives the directory of a bind mount that moves | |
//! | [`populate`] | populates a new volume from an image | |
//! | [`plugin`] | calls Docker's volume plugins | |
//! | [`shared`] | checks that shared storage is mounted and responds | |
//! | [`staging`] | replaces the data of a volume atomically | |
//! | [`secret`] | the files of secrets and configs | |
//!
//! The caller decides whether a volume may be removed or replaced.
//!
//! # Example
//!
//! This example creates a named volume in a temporary directory and lists the volumes.
//!
//! ```
//! use wharfie_model::{time::Timestamp, volume::VolumeSpec};
//! use wharfie_volume::Volumes;
//!
//! let runtime = tokio::runtime::Runtime::new()?;
//! let root = tempfile::tempdir()?;
//! let volumes = Volumes::open(root.path())?;
//!
//! let spec = VolumeSpec { name: "shop_data".to_owned(), ..VolumeSpec::default() };
//! let data = runtime.block_on(volumes.ensure(&spec, Timestamp::EPOCH))?;
//!
//! assert_eq!(data, root.path().join("shop_data/_data"));
//! assert!(runtime.block_on(volumes.list())?.contains_key("shop_data"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod host_directory;
pub mod plugin;
pub mod secret;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use wharfie_model::id::ContainerId;
use wharfie_model::sha256::Sha256;
use wharfie_model::time::Timestamp;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::tasks::blocking;
use wharfie_sys::{durable, if_exists};

use options::MountOptions;

mod abandoned;
mod by_name;
mod mounts;
mod moved;
mod options;
mod populate;
mod shared;
mod staging;
mod swap;
mod users;

pub use abandoned::Replica;
pub use by_name::MountByName;
pub use moved::anonymous_mounts;
pub use staging::{StagedVolume, UnusedVolume, install_restored};
pub use users::MountGuard;

/// The record of a volume, as stored in `volume.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredVolume {
    pub spec: VolumeSpec,
    /// `None` for a named volume.
    pub anonymous: Option<AnonymousOwner>,
    /// Other containers that have mounted the anonymous volume by name, most recent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounted_by: Vec<MountByName>,
    pub created_at: Timestamp,
}

impl StoredVolume {
    fn anonymous(name: String, owner: AnonymousOwner, created_at: Timestamp) -> Self {
        let spec = VolumeSpec {
            name,
            driver: "local".to_owned(),
            ..VolumeSpec::default()
        };
        Self {
            spec,
            anonymous: Some(owner),
            mounted_by: Vec::new(),
            created_at,
        }
    }
}

/// The container and the mount point that an anonymous volume belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnonymousOwner {
    pub container: ContainerId,
    /// Absolute path in the container.
    pub target: String,
    /// The previous owner, which takes the volume back if it runs again, as after a failed update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<ContainerId>,
    /// The owners before the previous one, most recent first. A cluster that is restored from a
    /// backup runs one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<ContainerId>,
    /// The replica, or `None` for a container without a service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<Replica>,
    /// Whether the container was removed without a user requesting it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_abandoned: bool,
}

impl AnonymousOwner {
    fn new(container: &ContainerId, target: &str) -> Self {
        Self {
            container: container.clone(),
            target: target.to_owned(),
            before: None,
            earlier: Vec::new(),
            replica: None,
            is_abandoned: false,
        }
    }

    /// Returns the volume's former owners, most recent first.
    fn former(&self) -> impl Iterator<Item = &ContainerId> {
        self.before.iter().chain(&self.earlier)
    }

    /// Makes this container the successor of the current owner.
    fn after(self, current: &Self) -> Self {
        Self {
            before: Some(current.container.clone()),
            earlier: current.former().take(MAX_EARLIER_OWNERS).cloned().collect(),
            ..self
        }
    }
}

/// The volumes under one root directory.
#[derive(Clone)]
pub struct Volumes {
    root: Arc<Path>,
    /// Serializes record changes, which are rare and short.
    change_lock: Arc<Mutex<()>>,
    /// Serializes work on each volume's data, which may wait for a server. Acquired before
    /// `change_lock`.
    data_locks: Arc<Mutex<BTreeMap<String, Weak<DataLock>>>>,
    users: Arc<parking_lot::Mutex<users::Users>>,
    probes: Arc<shared::Probes>,
}

/// A lock that counts how many times the volume is attached while someone holds a reference to it.
type DataLock = Mutex<u64>;

impl Volumes {
    /// Opens the directory, finishes interrupted removals, and restores damaged records from their copies.
    pub fn open(root: &Path) -> Result<Self, VolumeError> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(root)
            .map_err(io_error("create", root))?;
        swap::recover(root).map_err(io_error("finish the restore in", root))?;
        for entry in fs::read_dir(root).map_err(io_error("read", root))? {
            let entry = entry.map_err(io_error("read", root))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let unfinished = [REMOVING, staging::COPY, staging::RESTORED];
            if unfinished.iter().any(|prefix| name.starts_with(prefix)) {
                if let Err(error) = delete(&entry.path()) {
                    // The next start, or another removal by the user, retries.
                    tracing::warn!(%error, "cannot delete the remaining files of a removed volume, retrying at the next start");
                }
            } else if !name.starts_with('.') {
                durable::restore::<StoredVolume>(&entry.path().join(RECORD));
            }
        }
        let volumes = Self {
            root: root.into(),
            change_lock: Arc::default(),
            data_locks: Arc::default(),
            users: Arc::default(),
            probes: Arc::default(),
        };
        for (name, stored) in volumes.read_all()? {
            if let (None, Err(error)) = (stored, volumes.read(&name)) {
                // The other volumes are not affected.
                tracing::warn!(%error, volume = name, "cannot use a volume");
            }
        }
        Ok(volumes)
    }

    /// Creates a volume if it does not exist, and returns its data directory. An anonymous volume
    /// stays anonymous.
    ///
    /// # Errors
    ///
    /// [`VolumeError::OptionsDiffer`] if it exists with different `driver_opts`. Different labels
    /// replace the old ones.
    pub async fn ensure(&self, spec: &VolumeSpec, now: Timestamp) -> Result<PathBuf, VolumeError> {
        let stored = StoredVolume {
            spec: spec.clone(),
            anonymous: None,
            mounted_by: Vec::new(),
            created_at: now,
        };
        self.change(move |volumes| volumes.create(stored)).await
    }

    /// Creates a container's anonymous volume at `target`, and returns its name.
    ///
    /// A second call returns the same volume. If `inherit` names the container being replaced, that
    /// container's volume is reused with its data.
    pub async fn anonymous(
        &self,
        container: &ContainerId,
        target: &str,
        inherit: Option<&ContainerId>,
        now: Timestamp,
    ) -> Result<String, VolumeError> {
        let owner = AnonymousOwner::new(container, target);
        let inherit = inherit.cloned();
        self.change(move |volumes| volumes.create_anonymous(owner, inherit, now))
            .await
    }

    /// Passes all anonymous volumes of a replaced container to its successor, including volumes
    /// that the successor does not mount, because a rollback needs them again. Returns whether the
    /// successor has any.
    pub async fn take_over(
        &self,
        container: &ContainerId,
        replaced: &ContainerId,
        now: Timestamp,
    ) -> Result<bool, VolumeError> {
        let (container, replaced) = (container.clone(), replaced.clone());
        self.change(move |volumes| {
            let all = volumes.read_all()?;
            let is_party = |id: &ContainerId| *id == container || *id == replaced;
            let targets: BTreeSet<&str> = (all.values().flatten())
                .filter_map(|stored| stored.anonymous.as_ref())
                .filter(|owner| is_party(&owner.container) || owner.former().any(is_party))
                .map(|owner| owner.target.as_str())
                .collect();
            for target in &targets {
                let owner = AnonymousOwner::new(&container, target);
                volumes.create_anonymous(owner, Some(replaced.clone()), now)?;
            }
            Ok(!targets.is_empty())
        })
        .await
    }

    /// Mounts the volume's `driver_opts`, if it has any, and returns the directory to bind-mount
    /// into the container.
    ///
    /// `subpath` must exist in the volume, and its links must not escape the volume. Call
    /// [`Self::acquire`] or [`Self::guard`] first, or the mounts may be removed at any time.
    pub async fn attach(&self, name: &str, subpath: Option<&str>) -> Result<PathBuf, VolumeError> {
        match self.inspect(name).await {
            Ok(stored) if stored.spec.is_shared() && stored.spec.plugin().is_none() => {
                self.attach_shared(&stored.spec, subpath).await
            }
            // This restores a damaged record, or reports it.
            _ => self.mount(name, subpath).await,
        }
    }

    /// Like [`Self::attach`], for a backup. It gets the files that running containers see, even if the volume's
    /// `device` is another directory by now, and does not make a restore fail.
    pub async fn attach_for_reading(&self, name: &str) -> Result<PathBuf, VolumeError> {
        let data = self.data_path(name);
        match self.inspect(name).await.map(|it| it.spec) {
            Ok(spec) if spec.is_plain() => Ok(data),
            // A mount would hide the file systems below it.
            Ok(ref spec) if let Some(source) = spec.bind_source() => Ok(source.into()),
            Ok(spec)
                if spec.host_device().is_some()
                    && self.is_acquired(name)
                    && mounts::is_mounted(&data)? =>
            {
                Ok(data)
            }
            _ => self.attach(name, None).await,
        }
    }

    async fn mount(&self, name: &str, subpath: Option<&str>) -> Result<PathBuf, VolumeError> {
        let subpath = subpath.map(str::to_owned);
        self.with_attachments(name, move |volumes, name, attachments| {
            let stored = {
                let _lock = volumes.change_lock.blocking_lock();
                volumes.read_or_restore(name)?
            };
            *attachments += 1;
            let data = volumes.data_path(name);
            if let Some(driver) = stored.spec.plugin() {
                volumes.mount_with_plugin(&stored.spec, driver)?;
            } else if let Some(options) = MountOptions::parse(&stored.spec)? {
                mounts::mount(&options, &data)?;
            }
            match subpath {
                None => Ok(data),
                Some(subpath) => mounts::bind_subpath(&volumes.root.join(name), &data, &subpath),
            }
        })
        .await
    }

    /// Repeats the [`Self::attach`] that has returned this path, whose mounts do not survive a
    /// reboot. Does nothing for any other path.
    pub async fn reattach(&self, path: &Path) -> Result<(), VolumeError> {
        if let Some(name) = self.name_of(path) {
            self.attach(&name, None).await?;
            return Ok(());
        }
        let Some(name) = self.containing(path) else {
            return Ok(());
        };
        let (volume, mount_point) = (self.directory(name), path.to_owned());
        if let Some(subpath) = blocking(move || mounts::subpath_at(&volume, &mount_point)).await? {
            self.attach(name, Some(&subpath)).await?;
        }
        Ok(())
    }

    /// Undoes [`Self::attach`]. The caller must ensure that no container still uses the volume.
    pub async fn detach(&self, name: &str) -> Result<(), VolumeError> {
        self.with_data(name, |volumes, name| {
            mounts::unmount_below(&volumes.root.join(name))?;
            if let Err(error) = volumes.unmount_from_plugin(name) {
                tracing::warn!(%error, volume = name, "cannot unmount a volume, retrying at the next start");
            }
            Ok(())
        })
        .await
    }

    /// Copies the image's directory at `target` to an empty volume, with owners, modes and
    /// attributes.
    ///
    /// `layers` are the image's unpacked layers, uppermost first. The volume must be attached. Does
    /// nothing if the volume is not empty, or the image has no directory there. The next call
    /// finishes or repeats an interrupted copy, and keeps whatever else has been written meanwhile.
    pub async fn populate(
        &self,
        name: &str,
        layers: &[PathBuf],
        target: &str,
    ) -> Result<(), VolumeError> {
        let (layers, target) = (layers.to_vec(), target.to_owned());
        self.with_data(name, move |volumes, name| {
            let hidden =
                populate::HiddenCopy::new(volumes.data_path(name), volumes.read(name)?.created_at);
            populate::populate(&volumes.root.join(name), &hidden, &layers, &target)
        })
        .await
    }

    /// Deletes a volume with its data, if it exists.
    ///
    /// File systems that `driver_opts` have mounted are unmounted first, and keep their data.
    pub async fn remove(&self, name: &str) -> Result<(), VolumeError> {
        self.with_data(name, |volumes, name| {
            let path = volumes.root.join(name);
            mounts::unmount_below(&path)?;
            volumes.remove_from_plugin(name)?;
            let removing = volumes.root.join(format!("{REMOVING}{name}"));
            // Delete the leftovers of an earlier attempt that failed halfway.
            if removing.exists() {
                delete(&removing)?;
            }
            let renamed = {
                let _lock = volumes.change_lock.blocking_lock();
                fs::rename(&path, &removing)
            };
            match renamed {
                Ok(()) => delete(&removing),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(io_error("remove", &path)(error)),
            }
        })
        .await
    }

    /// Returns all volumes by name, with `None` for a volume whose record is corrupt.
    pub async fn list(&self) -> Result<BTreeMap<String, Option<StoredVolume>>, VolumeError> {
        let volumes = self.clone();
        blocking(move || volumes.read_all()).await
    }

    pub async fn inspect(&self, name: &str) -> Result<StoredVolume, VolumeError> {
        let (volumes, name) = (self.clone(), name.to_owned());
        blocking(move || volumes.read(&name)).await
    }

    /// Returns the directory that contains every path that [`Self::attach`] returns for a volume.
    pub fn directory(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Returns the name of the volume whose [directory](Self::directory) contains this path.
    pub fn containing<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.strip_prefix(&self.root).ok()?.iter().next()?.to_str()
    }

    /// Returns a volume's data directory (Docker's `Mountpoint`). The volume does not need to
    /// exist.
    pub fn data_path(&self, name: &str) -> PathBuf {
        self.root.join(name).join("_data")
    }

    /// Returns the name of the volume with this data directory.
    pub fn name_of(&self, data: &Path) -> Option<String> {
        let name = data.strip_prefix(&self.root).ok()?.parent()?.to_str()?;
        (self.data_path(name) == data).then(|| name.to_owned())
    }

    async fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let lock = self.change_lock.clone().lock_owned().await;
        let volumes = self.clone();
        blocking(move || {
            // The work continues if its caller is canceled.
            let _lock = lock;
            work(&volumes)
        })
        .await
    }

    /// Runs work on the data of one volume. Other volumes do not wait for it.
    async fn with_data<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Self, &str) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        self.with_attachments(name, |volumes, name, _| work(volumes, name))
            .await
    }

    /// Like [`Self::with_data`], with the count of the [`DataLock`].
    async fn with_attachments<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Self, &str, &mut u64) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let (volumes, name) = (self.clone(), checked(name)?.to_owned());
        let mut lock = self.data_lock(&name).await.lock_owned().await;
        // The work keeps the lock, and continues if its caller is canceled.
        blocking(move || work(&volumes, &name, &mut lock)).await
    }

    async fn data_lock(&self, name: &str) -> Arc<DataLock> {
        let mut locks = self.data_locks.lock().await;
        locks.retain(|_, lock| lock.strong_count() > 0);
        let in_use = locks.get(name).and_then(Weak::upgrade);
        let lock = in_use.unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }

    fn create(&self, mut stored: StoredVolume) -> Result<PathBuf, VolumeError> {
        let name = checked(&stored.spec.name)?.to_owned();
        MountOptions::parse(&stored.spec)?;
        if let Some(former) = stored.spec.set_aside_from.take() {
            self.rename(&former, &name)?;
        }
        match self.read_or_restore(&name) {
            // The cluster has forgotten an earlier volume with the name. None of its data is in this directory.
            Ok(existing)
                if (existing.spec.is_shared()
                    || existing.spec.plugin().is_some()
                        && existing.spec.plugin() != stored.spec.plugin())
                    && !existing.spec.has_same_storage(&stored.spec)
                    && self.is_detached(&name)? =>
            {
                let record = self.plugin_file(&name);
                if_exists::found(fs::remove_file(&record)).map_err(io_error("remove", &record))?;
                self.write(&stored)?;
            }
            Ok(existing) if !existing.spec.has_same_storage(&stored.spec) => {
                return Err(VolumeError::OptionsDiffer { name });
            }
            Ok(existing) => {
                stored.created_at = existing.created_at;
                stored.anonymous = stored.anonymous.or_else(|| existing.anonymous.clone());
                stored.mounted_by.clone_from(&existing.mounted_by);
                if existing != stored {
                    self.write(&stored)?;
                }
            }
            Err(error @ (VolumeError::NotFound { .. } | VolumeError::Damaged { .. })) => {
                if let VolumeError::Damaged { path, .. } = &error {
                    let path = path.display();
                    tracing::warn!(volume = name, %path, "replacing the damaged record of a volume, its data is kept");
                }
                let data = self.data_path(&name);
                fs::create_dir_all(&data).map_err(io_error("create", &data))?;
                self.write(&stored)?;
            }
            Err(error) => return Err(error),
        }
        Ok(self.data_path(&name))
    }

    /// Renames a volume's directory, unless that has been done. The caller then rewrites the record.
    fn rename(&self, former: &str, name: &str) -> Result<(), VolumeError> {
        let (from, to) = (self.root.join(checked(former)?), self.root.join(name));
        if !to.try_exists().map_err(io_error("read", &to))? {
            mounts::detach_below(&from.join(mounts::SUBPATHS))?;
            if_exists::found(fs::rename(&from, to)).map_err(io_error("rename", &from))?;
        }
        Ok(())
    }

    fn create_anonymous(
        &self,
        owner: AnonymousOwner,
        inherit: Option<ContainerId>,
        now: Timestamp,
    ) -> Result<String, VolumeError> {
        let all = self.read_all()?;
        let volume_of = |container: &ContainerId| anonymous_of(&all, container, &owner.target);
        let known = volume_of(&owner.container).or_else(|| volume_of(inherit.as_ref()?));
        if let Some((stored, holder)) = known {
            if holder.container != owner.container {
                self.write(&StoredVolume {
                    anonymous: Some(owner.after(holder)),
                    ..stored.clone()
                })?;
            }
            return Ok(stored.spec.name.clone());
        }
        let mut hash = Sha256::new();
        hash.update(owner.container.as_str());
        hash.update([0]);
        hash.update(&owner.target);
        let name = hex::encode(hash.finalize());
        self.create(StoredVolume::anonymous(name.clone(), owner, now))?;
        Ok(name)
    }

    /// Like [`Self::read`], but restores a missing or corrupt record from its copy. The caller
    /// holds the change lock.
    fn read_or_restore(&self, name: &str) -> Result<StoredVolume, VolumeError> {
        match self.read(name) {
            Err(error @ (VolumeError::Damaged { .. } | VolumeError::NotFound { .. })) => {
                durable::restore(&self.root.join(name).join(RECORD)).ok_or(error)
            }
            read => read,
        }
    }

    fn read(&self, name: &str) -> Result<StoredVolume, VolumeError> {
        let name = checked(name)?;
        let path = self.root.join(name).join(RECORD);
        match durable::read(&path) {
            Ok(Some(stored)) => Ok(stored),
            Ok(None) => Err(VolumeError::NotFound {
                name: name.to_owned(),
            }),
            Err(durable::ReadError::Io(error)) => Err(io_error("read", &path)(error)),
            Err(durable::ReadError::Damaged(source)) => Err(VolumeError::Damaged {
                name: name.to_owned(),
                path,
                source,
            }),
        }
    }

    fn read_all(&self) -> Result<BTreeMap<String, Option<StoredVolume>>, VolumeError> {
        let mut volumes = BTreeMap::new();
        for entry in fs::read_dir(&self.root).map_err(io_error("read", &self.root))? {
            let entry = entry.map_err(io_error("read", &self.root))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let stored = match self.read(&name) {
                Ok(stored) => Some(stored),
                // Not completely created, or not a volume at all.
                Err(VolumeError::NotFound { .. } | VolumeError::InvalidName { .. }) => continue,
                // The other volumes are still listed.
                Err(_) => None,
            };
            volumes.insert(name, stored);
        }
        Ok(volumes)
    }

    /// Writes a record atomically, so that either the old or the new record survives a power
    /// failure.
    fn write(&self, stored: &StoredVolume) -> Result<(), VolumeError> {
        let path = self.root.join(&stored.spec.name).join(RECORD);
        let written =
            durable::write(&path, stored).and_then(|()| fs::File::open(&self.root)?.sync_all());
        written.map_err(io_error("write", &path))
    }
}

/// Returns a container's anonymous volume at a path, along with its current owner. This is the
/// container's own volume, or else the volume that its successor has taken over.
fn anonymous_of<'a>(
    all: &'a BTreeMap<String, Option<StoredVolume>>,
    container: &ContainerId,
    target: &str,
) -> Option<(&'a StoredVolume, &'a AnonymousOwner)> {
    let at_target: Vec<(&StoredVolume, &AnonymousOwner)> = (all.values().flatten())
        .filter_map(|stored| Some((stored, stored.anonymous.as_ref()?)))
        .filter(|(_, owner)| Path::new(&owner.target) == Path::new(target))
        .collect();
    let own = at_target
        .iter()
        .find(|(_, owner)| owner.container == *container);
    let taken_over = || {
        let mut volumes = at_target.iter();
        volumes.find(|(_, owner)| owner.former().any(|former| former == container))
    };
    own.or_else(taken_over).copied()
}

/// Maximum number of earlier owners kept, which exceeds the number of updates that a service has
/// between two backups.
const MAX_EARLIER_OWNERS: usize = 256;
const RECORD: &str = "volume.json";
const REMOVING: &str = ".removing-";

/// Validates a name by Docker's rules. A valid name is a single path component.
fn checked(name: &str) -> Result<&str, VolumeError> {
    let is_valid = (1..=255 - REMOVING.len()).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
    if !is_valid {
        return Err(VolumeError::InvalidName {
            name: name.to_owned(),
        });
    }
    Ok(name)
}

/// Unmounts everything under a directory, and deletes it.
fn delete(path: &Path) -> Result<(), VolumeError> {
    mounts::unmount_below(path)?;
    match wharfie_sys::tree::remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error("remove", path)(error))
        }
        _ => Ok(()),
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> VolumeError {
    let path = path.to_owned();
    move |source| VolumeError::Io {
        action,
        path,
        source,
    }
}

/// An error from a volume operation.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("volume `{name}` does not exist")]
    NotFound { name: String },
    #[error(
        "`{name}` is not a valid volume name: begin with a letter or digit, followed by letters, digits, `_`, `.` and `-`"
    )]
    InvalidName { name: String },
    #[error(
        "the record of volume `{name}` ({path}) is damaged, but its data is kept; redeploy the stack that declares the \
         volume, or remove the volume and its data with `wharfie volume rm {name}`"
    )]
    Damaged {
        name: String,
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("volume `{name}` exists with different driver options")]
    OptionsDiffer { name: String },
    #[error("invalid driver options of volume `{name}`: {reason}")]
    Options { name: String, reason: String },
    #[error("cannot open the subpath `{subpath}` of the volume")]
    Subpath { subpath: String, source: io::Error },
    #[error("the subpath `{subpath}` points outside the volume")]
    SubpathOutside { subpath: String },
    #[error("the storage is unavailable: {reason}")]
    Unavailable { reason: String },
    #[error("{path} is in use")]
    Busy { path: PathBuf },
    #[error(
        "the data of volume `{name}` is stored at the location set in its driver options, and cannot be replaced here"
    )]
    Mounted { name: String },
    #[error("volume `{name}` was used during the copy, so its data was not replaced")]
    UsedMeanwhile { name: String },
    #[error("{path} has data from an earlier use of this host: move it elsewhere, or delete it")]
    Leftover { path: PathBuf },
    #[error("cannot move {path}: {obstacle}")]
    Immovable {
        path: PathBuf,
        obstacle: host_directory::Obstacle,
    },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the node is shutting down")]
    Interrupted,
}

impl From<tokio::task::JoinError> for VolumeError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Interrupted
    }
}

#[cfg(test)]
mod tests;
