//! Mounts that belong to other objects: another container's volumes (`volumes_from`, or an
//! anonymous volume by name), and an image's files.
//!
//! Each container's volumes and bind mounts are recorded next to its bundle, so that other
//! containers can mount them and its successor can take them over. The records also show whether a
//! volume is still borrowed. A second record keeps what the container has borrowed, so that it still
//! has those mounts after their source has been removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use wharfie_distribution::puller::ImageRequest;
use wharfie_model::container::{MountSource, VolumesFrom};
use wharfie_model::id::ContainerId;
use wharfie_model::join::Join;
use wharfie_model::task::{BorrowedVolumes, DesiredState};
use wharfie_model::volume::is_generated_name;
use wharfie_node::host::{OpError, Run};
use wharfie_runtime::Containers;
use wharfie_runtime::spec::{ResolvedMount, ResolvedSource, normalize_path};
use wharfie_runtime::user::layers;
use wharfie_sys::{durable, if_exists, tasks};
use wharfie_volume::{MountByName, StoredVolume};

use super::LinuxHost;

/// The file in a container's directory that records its volumes.
const VOLUMES: &str = "volumes.json";
/// The file in a container's directory that records its [`Borrowed`] mounts.
const BORROWED: &str = "volumes-from.json";

/// The mounts of each source in `volumes_from`, as they were when the source last existed.
type Borrowed = BTreeMap<Join, Vec<ResolvedMount>>;

/// Returns the first candidate whose recorded mounts include a host path or something under it.
pub async fn first_to_mount(
    containers: &Containers,
    candidates: Vec<ContainerId>,
    source: &Path,
) -> io::Result<Option<ContainerId>> {
    let is_below = |mount: &ResolvedMount| matches!(&mount.source, ResolvedSource::Host { path, .. } if path.starts_with(source));
    for id in candidates {
        if read_mounts(containers, &id).await?.iter().any(is_below) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// Returns whether a source in `volumes_from` has other mounts than the container has borrowed from
/// it. The container gets them at its next start.
pub async fn has_outdated_mounts(
    containers: &Containers,
    id: &ContainerId,
    join: &Join,
    source: &ContainerId,
) -> io::Result<bool> {
    let mut borrowed: Borrowed = read_record(containers.directory(id).join(BORROWED)).await?;
    Ok(borrowed.remove(join).unwrap_or_default() != read_mounts(containers, source).await?)
}

/// Returns the mounts that a container got through `volumes_from` when it was last prepared.
pub async fn borrowed_mounts(
    containers: &Containers,
    id: &ContainerId,
) -> io::Result<Vec<ResolvedMount>> {
    let borrowed: Borrowed = read_record(containers.directory(id).join(BORROWED)).await?;
    let mut mounts = read_mounts(containers, id).await?;
    mounts.retain(|mount| (borrowed.values().flatten()).any(|it| it.source == mount.source));
    Ok(mounts)
}

async fn read_mounts(containers: &Containers, id: &ContainerId) -> io::Result<Vec<ResolvedMount>> {
    read_record(containers.directory(id).join(VOLUMES)).await
}

async fn read_record<T: DeserializeOwned + Default>(path: PathBuf) -> io::Result<T> {
    match if_exists::found(tokio::fs::read(path).await)? {
        Some(text) => Ok(serde_json::from_slice(&text)?),
        None => Ok(T::default()),
    }
}

/// Replaces a record in a container's directory. It must survive a power failure, because a
/// container that stays stopped never writes it again, and others still mount its volumes.
///
/// A sync delays the start, so an empty record has no file, and an unchanged one is not written.
async fn write_record<T: Serialize + Default + PartialEq>(
    directory: PathBuf,
    name: &'static str,
    record: T,
) -> io::Result<()> {
    let (text, is_empty) = (serde_json::to_vec(&record)?, record == T::default());
    tasks::blocking(move || {
        fs::create_dir_all(&directory)?;
        let path = directory.join(name);
        let is_current = match if_exists::found(fs::read(&path))? {
            Some(recorded) => recorded == text,
            None => is_empty,
        };
        if is_current {
            return Ok(());
        }
        durable::replace(&path, &text)
    })
    .await
}

impl LinuxHost {
    /// Records the mounts that other containers can share.
    pub(super) async fn share(
        &self,
        id: &ContainerId,
        mounts: &[ResolvedMount],
    ) -> Result<(), OpError> {
        let is_shared = |mount: &&ResolvedMount| {
            matches!(
                mount.source,
                ResolvedSource::Host { .. } | ResolvedSource::Link(_)
            )
        };
        let shared: Vec<_> = mounts.iter().filter(is_shared).collect();
        let directory = self.drivers.containers.directory(id);
        write_record(directory, VOLUMES, shared)
            .await
            .map_err(OpError::from)
    }

    /// Returns a container's recorded mounts, or none if it is not prepared yet.
    async fn recorded_mounts(&self, id: &ContainerId) -> Result<Vec<ResolvedMount>, OpError> {
        Ok(read_mounts(&self.drivers.containers, id).await?)
    }

    /// Finds a container on this node that has the volume through `volumes_from` and is not being
    /// removed.
    pub(super) async fn borrower(&self, volume: &str) -> io::Result<Option<ContainerId>> {
        let assignment = self.announced_tx.borrow().clone();
        let others = (assignment.tasks.iter())
            .filter(|task| task.desired != DesiredState::Remove)
            .filter(|task| !task.spec.volumes_from.is_empty());
        let others = others.map(|task| task.container.clone()).collect();
        let directory = self.drivers.volumes.directory(volume);
        first_to_mount(&self.drivers.containers, others, &directory).await
    }

    /// Returns whether the container owns the anonymous volume and no other container that uses it
    /// will remain.
    pub(super) fn is_last_holder(&self, id: &ContainerId, volume: &StoredVolume) -> bool {
        let assignment = self.announced_tx.borrow();
        let mut others = (assignment.tasks.iter())
            .filter(|task| task.desired != DesiredState::Remove && task.container != *id);
        (volume.anonymous.as_ref()).is_some_and(|owner| owner.container == *id)
            && !others.any(|task| {
                volume
                    .holders()
                    .any(|(holder, _)| *holder == task.container)
                    || task
                        .spec
                        .named_volumes()
                        .any(|name| name == volume.spec.name)
            })
    }

    /// Records the anonymous volumes that a container mounts by their names. Returns true if there are any.
    pub(super) async fn record_mounts_by_name(&self, run: &Run) -> Result<bool, OpError> {
        let mut has_any = false;
        for mount in &run.task.spec.mounts {
            if let MountSource::Volume { name, .. } = &mount.source
                && is_generated_name(name)
            {
                let mount = MountByName {
                    container: run.task.container.clone(),
                    target: mount.target.clone(),
                };
                has_any |= self.drivers.volumes.record_mount(name, mount).await?;
            }
        }
        Ok(has_any)
    }

    /// Gives a container back the anonymous volume that it mounted by its generated name, as Docker
    /// Compose does with the volumes of a container that it recreates. A volume that the cluster
    /// knows by this name remains a named volume.
    pub(super) async fn restore_anonymous_volume(
        &self,
        id: &ContainerId,
        target: &str,
    ) -> Result<(), OpError> {
        // A corrupt record is rewritten with the bundle.
        let mounts = match read_mounts(&self.drivers.containers, id).await {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                return Ok(());
            }
            mounts => mounts?,
        };
        let wanted = normalize_path(target);
        let mount = (mounts.iter()).find(|mount| normalize_path(&mount.target) == wanted);
        let Some(ResolvedSource::Host { path, .. }) = mount.map(|mount| &mount.source) else {
            return Ok(());
        };
        let volumes = &self.drivers.volumes;
        let Some(name) = volumes.name_of(path).filter(|name| is_generated_name(name)) else {
            return Ok(());
        };
        let assignment = self.announced_tx.borrow().clone();
        let mut named = assignment.volumes.iter();
        if !named.any(|volume| volume.spec.name == name) {
            let now = self.drivers.clock.date();
            volumes.make_anonymous(&name, id, target, now).await?;
        }
        Ok(())
    }

    /// Returns the mounts of other containers (`volumes_from`), except at paths where this
    /// container has its own.
    ///
    /// A container that is not prepared yet has no mounts. The bundle is rewritten right before the
    /// start, which waits for the other container.
    pub(super) async fn shared(
        &self,
        run: &Run,
        own: &[ResolvedMount],
    ) -> Result<Vec<ResolvedMount>, OpError> {
        let target = |mount: &ResolvedMount| mount.target.trim_end_matches('/').to_owned();
        let mut taken: BTreeSet<String> = own.iter().map(target).collect();
        let mut mounted = Vec::new();
        let borrowed = self.borrow(run).await?;
        for from in &run.task.spec.volumes_from {
            for mount in borrowed.get(&from.key()).into_iter().flatten().cloned() {
                if taken.insert(target(&mount)) {
                    mounted.push(ResolvedMount {
                        read_only: mount.read_only || from.read_only,
                        ..mount
                    });
                }
            }
        }
        Ok(mounted)
    }

    /// Records the current mounts of each source in `volumes_from`, and returns the record.
    async fn borrow(&self, run: &Run) -> Result<Borrowed, OpError> {
        if run.task.spec.volumes_from.is_empty() {
            return Ok(Borrowed::new());
        }
        let directory = self.drivers.containers.directory(&run.task.container);
        let mut borrowed: Borrowed = read_record(directory.join(BORROWED)).await?;
        for from in &run.task.spec.volumes_from {
            if let Some(source) = run.task.joins.get(&from.key()) {
                let is_prepared = self.own_image(source).await?.is_some();
                let mounts = self.recorded_mounts(source).await?;
                if is_prepared || !mounts.is_empty() {
                    borrowed.insert(from.key(), mounts);
                }
            }
        }
        write_record(directory, BORROWED, borrowed.clone()).await?;
        Ok(borrowed)
    }

    /// Returns the volumes that a prepared container mounts through `volumes_from`, or `None` if it
    /// has no such sources.
    pub(super) async fn borrowed_volumes(
        &self,
        run: &Run,
    ) -> Result<Option<BorrowedVolumes>, OpError> {
        if run.task.spec.volumes_from.is_empty() {
            return Ok(None);
        }
        let mut names = BTreeSet::new();
        for mount in borrowed_mounts(&self.drivers.containers, &run.task.container).await? {
            if let ResolvedSource::Host { path, .. } = &mount.source {
                names.extend(self.drivers.volumes.containing(path).map(str::to_owned));
            }
        }
        Ok(Some(Arc::new(names)))
    }

    /// Mounts the `driver_opts` and subpaths of the volumes from `volumes_from`. Nothing else
    /// does if their source stays stopped or is gone.
    pub(super) async fn attach_borrowed(&self, run: &Run) -> Result<(), OpError> {
        if run.task.spec.volumes_from.is_empty() {
            return Ok(());
        }
        for mount in self.recorded_mounts(&run.task.container).await? {
            if let ResolvedSource::Host { path, .. } = &mount.source {
                let volumes = &self.drivers.volumes;
                volumes.acquire(&run.task.container, volumes.containing(path));
                volumes.reattach(path).await?;
            }
        }
        Ok(())
    }

    /// Fails if a source in `volumes_from` is gone, and the container has never had its mounts. It
    /// would otherwise start without its data.
    pub(super) async fn check_volume_sources(&self, run: &Run) -> Result<(), OpError> {
        let sources = run.task.spec.volumes_from.iter().map(VolumesFrom::key);
        let gone: Vec<Join> = sources
            .filter(|source| !run.task.joins.contains_key(source))
            .collect();
        if gone.is_empty() {
            return Ok(());
        }
        let directory = self.drivers.containers.directory(&run.task.container);
        let borrowed: Borrowed = read_record(directory.join(BORROWED)).await?;
        match gone.iter().find(|source| !borrowed.contains_key(source)) {
            Some(Join::Volumes(name)) => Err(OpError::new(format!(
                "it mounts the volumes of {name}, which has no container"
            ))),
            Some(Join::Namespace(_)) | None => Ok(()),
        }
    }

    /// Mounts the files of an image, or of a directory in it.
    pub(super) async fn image_files(
        &self,
        run: &Run,
        name: &str,
        subpath: Option<&str>,
    ) -> Result<ResolvedSource, OpError> {
        let puller = &self.drivers.puller;
        let spec = run.task.spec.of_mounted_image(name);
        let image = puller.ensure(ImageRequest::of(&spec, None)).await?;
        let (layers, _guard) = self
            .drivers
            .images
            .open_layers(&image.config.diff_ids)
            .await?;
        let path = Path::new(subpath.unwrap_or_default());
        let is_inside =
            |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
        if !path.components().all(is_inside) {
            return Err(OpError::new(format!(
                "`{}` is not a path inside image {name}",
                path.display()
            )));
        }
        let parts = layers::locate(&layers, path)?;
        match parts.as_slice() {
            [] => Err(OpError::new(format!(
                "image {name} has nothing at `{}`",
                path.display()
            ))),
            [only] => Ok(ResolvedSource::Host {
                path: only.clone(),
                recursive: false,
                writable_below: false,
                propagation: None,
            }),
            _ => Ok(ResolvedSource::Layers(parts)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[tokio::test]
    async fn the_record_of_mounts_is_replaced_as_a_whole_and_only_if_it_differs() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(VOLUMES);
        let write_nothing = || {
            write_record(
                directory.path().into(),
                VOLUMES,
                Vec::<ResolvedMount>::new(),
            )
        };
        let inode = || fs::metadata(&path).unwrap().ino();
        write_nothing().await.unwrap();
        assert!(!path.exists());

        fs::write(&path, "[{").unwrap();
        let torn = inode();
        write_nothing().await.unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "[]");
        let whole = inode();
        assert_ne!(whole, torn);

        write_nothing().await.unwrap();
        assert_eq!(inode(), whole);
    }
}
