//! Images: references, registries, and a content store of verified blobs and unpacked layers.
//!
//! ```text
//! registry ─pull─┐
//! nodes ─pull────┤                      ┌─► layers/…  directories for overlayfs, one per layer
//! tar ─load──────┼─► verify ─► blobs/… ─┤
//! rootfs ─import─┘                      └─► images.json  the metadata: images and their names
//! ```
//!
//! | module | what it does | pure |
//! |---|---|---|
//! | [`reference`](mod@reference) | `busybox` → `docker.io/library/busybox:latest` | yes |
//! | [`digest`] | `sha256:…` and hashing streams | yes |
//! | [`artifact`] | pulls OCI artifacts that are not images | |
//! | [`build_cache`] | build caches in registries and directories | |
//! | [`peer`] | pulls images from other nodes, over any transport | |
//! | [`delta`] | encodes a layer against another one | |
//! | [`dedup`] | lets unused layers share files | |
//! | [`proof`] | proves that a digest refers to an image | |
//! | [`index`] | names for multi-platform images | |
//! | [`hosted`] | the repositories of this node's registry | |
//! | [`platform`] | selects the image in an index that best matches this host | yes |
//! | [`config`] | parses an image's config: defaults for its containers | yes |
//! | [`credentials`] | registry credentials | |
//! | [`progress`] | pull progress, for progress bars and Docker's JSON lines | |
//!
//! No content enters the store before its digest was verified. Nothing of an image is executed here, and
//! no path of a layer is followed outside the directory that the layer is unpacked to.
//!
//! This crate never runs a container, and never depends on another driver.
//!
//! # Example
//!
//! This example parses an image reference, which gets Docker's default registry, namespace and tag.
//!
//! ```
//! use wharfie_image::Reference;
//!
//! let reference: Reference = "nginx".parse()?;
//! assert_eq!(reference.path(), "library/nginx");
//! assert_eq!(reference.tag(), Some("latest"));
//! assert_eq!(reference.to_string(), "nginx:latest");
//!
//! // Repository names must be lowercase.
//! assert!("shop/Web".parse::<Reference>().is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]
// The client on macOS needs only a part of this crate.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unreachable_pub, unused_imports)
)]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::Semaphore;
use wharfie_model::image::{ImagePin, Variants};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::blocking;

pub mod annotations;
pub mod artifact;
pub mod config;
pub mod credentials;
pub mod digest;
pub mod error;
mod image;
mod manifest;
pub mod platform;
pub mod progress;
pub mod reference;
mod registry;
mod removal;

#[cfg(target_os = "linux")]
mod archive;
#[cfg(target_os = "linux")]
mod assemble;
#[cfg(target_os = "linux")]
mod build_cache;
#[cfg(target_os = "linux")]
mod built;
#[cfg(target_os = "linux")]
mod collect;
#[cfg(target_os = "linux")]
mod dedup;
#[cfg(target_os = "linux")]
mod delta;
#[cfg(target_os = "linux")]
pub mod hosted;
#[cfg(target_os = "linux")]
mod index;
#[cfg(target_os = "linux")]
mod layer;
#[cfg(target_os = "linux")]
mod login;
#[cfg(target_os = "linux")]
mod metadata;
#[cfg(target_os = "linux")]
pub mod peer;
#[cfg(target_os = "linux")]
pub mod plugin;
#[cfg(target_os = "linux")]
mod proof;
#[cfg(target_os = "linux")]
mod pull;
#[cfg(target_os = "linux")]
mod push;
#[cfg(target_os = "linux")]
mod recovery;
#[cfg(target_os = "linux")]
mod second_copy;
#[cfg(target_os = "linux")]
mod split;
#[cfg(target_os = "linux")]
mod spool;
#[cfg(target_os = "linux")]
mod store;
#[cfg(target_os = "linux")]
mod transfer;
#[cfg(target_os = "linux")]
#[cfg(target_os = "linux")]
mod usage;
#[cfg(target_os = "linux")]
mod variants;

pub use config::{ExecutionParameters, ImageConfig};
pub use credentials::Credentials;
pub use digest::Digest;
pub use error::archive::ArchiveError;
pub use error::peer::PeerPullError;
pub use error::registry::RegistryError;
pub use error::store::StoreError;
pub use error::{ErrorKind, ImageError};
pub use image::{Image, ImageId, UsedImage, UsedImages};
pub use manifest::Descriptor;
pub use manifest::ManifestError;
pub use manifest::write::OciIndex;
pub use platform::Platform;
pub use progress::{LayerState, Progress, ProgressEvent, ProgressReader};
pub use reference::{Reference, ReferenceError};
pub use registry::RegistryHosts;
pub use registry::{ThroughputGuard, client as http_client};
pub use removal::{ContainerUse, Prune, Pruned, Removal, Removed};

#[cfg(target_os = "linux")]
pub use self::{
    archive::SaveOptions,
    build_cache::{CacheForm, CachePlace, ImportedCache},
    built::{CachedStep, CachedSteps},
    dedup::{ComparedLayers, LayerGuard},
    index::Attestation,
    layer::LayerError,
    layer::deferred::DeferredContents,
    metadata::LayerRecords,
    metadata::SecondCopy,
    peer::DeltaRequest,
    peer::{BlobError, BlobStream, ImageProviders, PeerManifest, PeerSources},
    proof::DigestProof,
    push::Pushed,
    second_copy::OwnImage,
    transfer::{DeltaUpload, MAX_DELTA_BASES},
};

/// What the targets in `tests/fuzz` call. No other crate should use it.
#[doc(hidden)]
#[cfg(target_os = "linux")]
pub mod internal {
    pub use crate::layer::{LayerContent, LayerLimits, unpack as unpack_layer};
    pub use crate::manifest::{Document, IndexEntry, Manifest, select};
}

#[cfg(target_os = "linux")]
use layer::LayerLimits;
#[cfg(target_os = "linux")]
use metadata::{LayerRecord, MetadataStore};
#[cfg(target_os = "linux")]
use store::ContentStore;

/// Maximum number of concurrent layer downloads across all pulls, like dockerd's
/// `max-concurrent-downloads`.
const MAX_CONCURRENT_DOWNLOADS: usize = 3;
/// Maximum number of concurrent unpacks. Each one keeps two threads busy.
const MAX_CONCURRENT_UNPACKS: usize = 2;
/// Delay before the first retry of a registry request. It doubles with each further attempt.
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// The images stored under one root directory.
#[cfg(target_os = "linux")]
pub struct Images {
    store: Arc<ContentStore>,
    limits: LayerLimits,
    retry_backoff: Duration,
    /// The committed metadata. Replaced as a whole, so that readers never wait for a writer.
    view: RwLock<Arc<MetadataView>>,
    /// Unpacked layers that no committed image has yet.
    pending_layers: Mutex<BTreeMap<Digest, LayerRecord>>,
    /// Held by the single writer of the metadata.
    update_lock: tokio::sync::Mutex<()>,
    /// Held for reading while content is added, and for writing by the garbage collector.
    gc_lock: Arc<tokio::sync::RwLock<()>>,
    /// Whether the last garbage collection had to be skipped.
    is_gc_due: AtomicBool,
    /// Held for reading by each [`LayerGuard`], and for writing while a layer is deduplicated.
    dedup_lock: Arc<tokio::sync::RwLock<()>>,
    /// The deltas that are arriving from other nodes, by image and layer.
    arriving: Mutex<HashMap<(ImageId, Digest), std::sync::Weak<spool::Spool>>>,
    used: Arc<UsedImages>,
    layer_locks: Mutex<HashMap<Digest, std::sync::Weak<tokio::sync::Mutex<()>>>>,
    pulls: Mutex<Vec<InFlight>>,
    downloads: Semaphore,
    unpacks: Semaphore,
    client: Mutex<Option<reqwest::Client>>,
    registry_hosts: RegistryHosts,
}

/// A consistent view of the metadata, with the configs of its images parsed.
#[cfg(target_os = "linux")]
#[derive(Default)]
struct MetadataView {
    metadata: MetadataStore,
    images: BTreeMap<ImageId, Arc<Image>>,
}

type PullOutcome = Result<Arc<Image>, Arc<ImageError>>;

/// A pull in progress, which later callers join.
struct InFlight {
    reference: Reference,
    options: PullOptions,
    /// A reader rather than a writer, since readers end only when all writers are dropped.
    progress: ProgressReader,
    outcome: WeakShared<BoxFuture<'static, PullOutcome>>,
}

/// When a metadata change is written to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Now,
    /// With the next update. The change may be lost until then.
    WithNextUpdate,
}

/// Options of a pull.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PullOptions {
    /// The platform; defaults to this host's.
    pub platform: Option<Platform>,
    pub credentials: Credentials,
    /// The pull fails if the name resolves to a different image than this one.
    pub expected: Option<ImageId>,
}

/// The image that a name resolves to in its registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteImage {
    /// The image for one platform.
    pub id: ImageId,
    /// The index of all platforms, or the manifest if there is no index.
    pub digest: Digest,
    /// That document's media type and size in bytes, if a registry sent it.
    pub document: Option<(String, u64)>,
    /// Exposed ports, such as `80/tcp`.
    pub exposed_ports: BTreeSet<String>,
    /// The paths of its `VOLUME` instructions.
    pub volumes: BTreeSet<String>,
    pub platforms: Vec<Platform>,
    /// The same platforms, with the image IDs that are known.
    pub variants: Variants,
    /// The diff ID of each layer, and its compressed size in bytes. Empty if no registry sent them.
    pub layers: Vec<(Digest, u64)>,
}

impl RemoteImage {
    /// Returns the pin with which every node gets this image for its platform.
    pub fn into_pin(self) -> ImagePin {
        ImagePin {
            variants: self.variants,
            volumes: self.volumes,
            ..ImagePin::new(self.id.to_string(), Some(self.digest.to_string()))
        }
    }
}

/// Options of `docker import`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImportOptions {
    pub reference: Option<Reference>,
    /// Lines of a Dockerfile: `CMD`, `ENTRYPOINT`, `ENV`, `EXPOSE`, `LABEL`, `USER`, `VOLUME`, `WORKDIR`, `STOPSIGNAL`.
    pub changes: Vec<String>,
    pub message: String,
    /// The platform; defaults to this host's.
    pub platform: Option<Platform>,
}

/// An image that was loaded from an archive.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadedImage {
    pub image: Arc<Image>,
    /// The names that it had in the archive.
    pub tags: Vec<Reference>,
}

/// Bytes on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Unpacked layers, each counted once.
    pub layers: u64,
    /// Blobs as downloaded, mostly compressed.
    pub blobs: u64,
}

#[cfg(target_os = "linux")]
impl Images {
    /// Opens or creates the store under `root`, repairs corrupt content, and cleans up after an
    /// interrupted process.
    ///
    /// Only one process at a time may have a store open. Layers in `used` are never removed.
    pub async fn open(
        root: &Path,
        registry_hosts: RegistryHosts,
        used: UsedImages,
    ) -> Result<Arc<Self>, ImageError> {
        Self::open_with(
            root,
            registry_hosts,
            used,
            LayerLimits::default(),
            INITIAL_RETRY_BACKOFF,
        )
        .await
    }

    async fn open_with(
        root: &Path,
        registry_hosts: RegistryHosts,
        used: UsedImages,
        limits: LayerLimits,
        retry_backoff: Duration,
    ) -> Result<Arc<Self>, ImageError> {
        let root = root.to_owned();
        let used = Arc::new(used);
        let used_images = used.clone();
        let (store, view) = blocking::<_, ImageError>(move || {
            let (store, metadata) = ContentStore::open(&root)?;
            let mut metadata = match metadata {
                Some(metadata) => metadata,
                None => recover(&store, &used_images)?,
            };
            store.restore_layers(&mut metadata, limits);
            proof::remove_unproven_names(&store, &mut metadata);
            let view = MetadataView::new(&store, metadata, &MetadataView::default());
            store.gc(&view.metadata, used_layers(&used_images).as_ref());
            Ok((store, view))
        })
        .await?;
        Ok(Arc::new(Self {
            store: Arc::new(store),
            limits,
            retry_backoff,
            view: RwLock::new(Arc::new(view)),
            pending_layers: Mutex::default(),
            update_lock: tokio::sync::Mutex::default(),
            gc_lock: Arc::default(),
            is_gc_due: AtomicBool::new(false),
            dedup_lock: Arc::default(),
            arriving: Mutex::default(),
            used,
            layer_locks: Mutex::default(),
            pulls: Mutex::default(),
            downloads: Semaphore::new(MAX_CONCURRENT_DOWNLOADS),
            unpacks: Semaphore::new(MAX_CONCURRENT_UNPACKS),
            client: Mutex::default(),
            registry_hosts,
        }))
    }

    /// Finds an image by name, by `name@sha256:…`, by ID, or by ID prefix.
    ///
    /// # Errors
    ///
    /// [`ImageError::NoSuchImage`], [`ImageError::AmbiguousId`], [`ImageError::Reference`].
    pub fn resolve(&self, reference: &str) -> Result<Arc<Image>, ImageError> {
        let resolved = self.view().metadata.resolve(reference)?;
        self.image(&resolved.id)
    }

    /// Returns all images, newest first. For a multi-platform name, only the image for this host is
    /// listed.
    pub fn list(&self) -> Vec<Arc<Image>> {
        let view = self.view();
        let parts = view.metadata.parts();
        let images = view
            .images
            .values()
            .filter(|image| !parts.contains(&image.id));
        let mut images: Vec<_> = images.cloned().collect();
        images.sort_by(|a, b| {
            b.config
                .created
                .cmp(&a.config.created)
                .then(a.id.cmp(&b.id))
        });
        images
    }

    #[cfg(test)]
    fn layers(&self, image: &Image) -> Vec<PathBuf> {
        self.layer_paths(&image.config.diff_ids)
    }

    /// Returns the directories for layers that are given from bottom to top.
    ///
    /// overlayfs accepts each directory only once, and identical layers are common, such as the
    /// empty layers from `WORKDIR`. Only the topmost occurrence is kept, since it covers everything
    /// that the others have.
    fn layer_paths(&self, diff_ids: &[Digest]) -> Vec<PathBuf> {
        let mut known = BTreeSet::new();
        let layers = diff_ids.iter().rev().filter(|id| known.insert(**id));
        layers.map(|id| self.store.layer_path(id)).collect()
    }

    /// Returns the directory that contains all layers.
    pub fn layers_root(&self) -> PathBuf {
        self.store.layers_root()
    }

    /// Pulls an image, or its missing layers, from its registry.
    ///
    /// Concurrent callers that pull the same image share one pull, which is canceled when the last
    /// caller cancels.
    pub async fn pull(
        self: &Arc<Self>,
        reference: &Reference,
        options: PullOptions,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        let (outcome, reader) = self.join_or_start(reference, options, progress);
        let outcome = match reader {
            None => outcome.await,
            Some(reader) => {
                let forward = progress.forward(reader);
                tokio::pin!(forward);
                tokio::select! {
                    outcome = outcome.clone() => outcome,
                    () = &mut forward => outcome.await,
                }
            }
        };
        outcome.map_err(|error| Arc::try_unwrap(error).unwrap_or_else(ImageError::Shared))
    }

    /// Returns the pull in flight with the same options and a reader of its progress, or a new pull.
    fn join_or_start(
        self: &Arc<Self>,
        reference: &Reference,
        options: PullOptions,
        progress: &Progress,
    ) -> (
        Shared<BoxFuture<'static, PullOutcome>>,
        Option<ProgressReader>,
    ) {
        let mut pulls = self.pulls.lock();
        pulls.retain(|pull| {
            pull.outcome
                .upgrade()
                .is_some_and(|outcome| outcome.peek().is_none())
        });
        let same = pulls
            .iter()
            .find(|pull| pull.reference == *reference && pull.options == options);
        if let Some((pull, outcome)) = same.and_then(|pull| Some((pull, pull.outcome.upgrade()?))) {
            return (outcome, Some(pull.progress.clone()));
        }
        let images = self.clone();
        let (name, pull_options, writer) = (reference.clone(), options.clone(), progress.clone());
        let pull = async move {
            let pulled = images.pull_once(&name, &pull_options, &writer).await;
            pulled.map_err(Arc::new)
        };
        let outcome = pull.boxed().shared();
        if let Some(weak) = outcome.downgrade() {
            let (reference, progress) = (reference.clone(), progress.reader());
            pulls.push(InFlight {
                reference,
                options,
                progress,
                outcome: weak,
            });
        }
        (outcome, None)
    }

    /// Gives an image one more name. If another image had that name, it loses it.
    pub async fn tag(&self, source: &str, target: &Reference) -> Result<Arc<Image>, ImageError> {
        let source = self.view().metadata.resolve(source)?;
        let id = source.id;
        let Some(name) = target.tag().and_then(|tag| target.with_tag(tag).ok()) else {
            return Err(ImageError::DigestTag {
                reference: target.to_string(),
            });
        };
        self.update(move |metadata| match metadata.images.get_mut(&id) {
            Some(image) => {
                image.updated = pull::now();
                (image.is_cached, image.second_copy) = (false, None);
                match source.name.and_then(|source| metadata.indexes.get(&source)) {
                    Some(index) => metadata.set_index(name, id, index.clone()),
                    None => metadata.set_name(name, id),
                }
                Ok(())
            }
            None => Err(ImageError::NoSuchImage {
                reference: id.to_string(),
            }),
        })
        .await?;
        self.image(&id)
    }

    /// Removes a name, and also the image if that was its last name.
    ///
    /// `used_by` is called only if the image itself would be deleted.
    pub async fn remove(
        &self,
        reference: &str,
        removal: Removal,
        used_by: impl Fn(&ImageId) -> ContainerUse,
    ) -> Result<Vec<Removed>, ImageError> {
        let remove = |metadata: &mut MetadataStore| metadata.remove(reference, removal, &used_by);
        let (removed, _) = self.reclaim(remove).await?;
        Ok(removed)
    }

    /// Removes the `selected` images that no container uses.
    pub async fn prune(
        &self,
        which: Prune,
        selected: &BTreeSet<ImageId>,
        used_by: impl Fn(&ImageId) -> ContainerUse,
    ) -> Result<Pruned, ImageError> {
        let before = self.disk_usage().layers;
        let (removed, blobs) = self
            .reclaim(|metadata| {
                let mut removed = Vec::new();
                let parts = metadata.parts();
                let all = metadata.images.keys().filter(|id| !parts.contains(id));
                let all: Vec<ImageId> = all.copied().collect();
                for id in all.into_iter().filter(|id| selected.contains(id)) {
                    let names = metadata.names_of(&id);
                    let is_dangling = !names.iter().any(|name| name.tag().is_some());
                    if (is_dangling || which == Prune::Unused)
                        && used_by(&id) == ContainerUse::Unused
                    {
                        removed.extend(metadata.prune(id, &used_by));
                    }
                }
                metadata.prune_artifacts();
                Ok(removed)
            })
            .await?;
        let layers = before.saturating_sub(self.disk_usage().layers);
        Ok(Pruned {
            removed,
            reclaimed: blobs + layers,
        })
    }

    pub fn disk_usage(&self) -> DiskUsage {
        let blobs = self.store.blobs().unwrap_or_else(|error| {
            tracing::warn!(error = %ErrorChain(&error), "cannot measure the blobs of images");
            Default::default()
        });
        DiskUsage {
            layers: self.layer_bytes(),
            blobs: blobs.values().sum(),
        }
    }

    /// Returns the number of bytes available on the store's file system.
    pub fn free_space(&self) -> Result<u64, ImageError> {
        let path = self.layers_root();
        let disk = nix::sys::statvfs::statvfs(&path);
        let disk = disk.map_err(|errno| store::failed("measure", &path, errno.into()))?;
        Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
    }

    /// Returns the size of all unpacked layers, from memory.
    pub fn layer_bytes(&self) -> u64 {
        let view = self.view();
        let layers = view.metadata.layers_in_use();
        let records = (layers.iter()).filter_map(|layer| view.metadata.layers.get(layer));
        records.map(|layer| layer.size).sum()
    }

    fn view(&self) -> Arc<MetadataView> {
        self.view.read().clone()
    }

    fn image(&self, id: &ImageId) -> Result<Arc<Image>, ImageError> {
        let image = self.view().images.get(id).cloned();
        image.ok_or_else(|| ImageError::NoSuchImage {
            reference: id.to_string(),
        })
    }

    /// Returns whether the store has a layer and its description.
    pub fn has_layer(&self, diff_id: &Digest) -> bool {
        self.layer_record(diff_id).is_some() && self.store.has_layer(diff_id)
    }

    /// Returns the blob that a layer in this store was unpacked from.
    fn blob_of(&self, diff_id: &Digest) -> Option<Descriptor> {
        Some(self.layer_record(diff_id)?.blob)
    }

    /// Returns a layer's description. An update adds it to the view before removing the pending
    /// entry, so this lookup order always finds it.
    fn layer_record(&self, diff_id: &Digest) -> Option<LayerRecord> {
        let pending = self.pending_layers().get(diff_id).cloned();
        pending.or_else(|| self.view().metadata.layers.get(diff_id).cloned())
    }

    fn pending_layers(&self) -> MutexGuard<'_, BTreeMap<Digest, LayerRecord>> {
        self.pending_layers.lock()
    }

    fn layer_lock(&self, diff_id: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.layer_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(diff_id).and_then(std::sync::Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(tokio::sync::Mutex::default());
        locks.insert(*diff_id, Arc::downgrade(&lock));
        lock
    }

    /// Updates the metadata: on disk first, then for readers.
    async fn update<T>(
        &self,
        change: impl FnOnce(&mut MetadataStore) -> Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        self.update_with(Durability::Now, change).await
    }

    async fn update_with<T>(
        &self,
        durability: Durability,
        change: impl FnOnce(&mut MetadataStore) -> Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        let _only_writer = self.update_lock.lock().await;
        let old = self.view();
        let mut metadata = old.metadata.clone();
        metadata.layers.extend(self.pending_layers().clone());
        let outcome = change(&mut metadata)?;
        let store = self.store.clone();
        let new = blocking::<_, ImageError>(move || {
            proof::verify_new_names(&store, &old.metadata, &mut metadata)?;
            let new = MetadataView::new(&store, metadata, &old);
            if durability == Durability::Now {
                store.commit(&new.metadata)?;
            }
            Ok(new)
        })
        .await?;
        let new = Arc::new(new);
        *self.view.write() = new.clone();
        // Layers from other pulls in progress are not in any image yet, so they stay pending.
        self.pending_layers()
            .retain(|diff_id, _| !new.metadata.layers.contains_key(diff_id));
        Ok(outcome)
    }

    /// Removes entries from the metadata, and then their content. Also returns the freed bytes of blobs.
    ///
    /// On a full disk the content is deleted first, to make room for the metadata. After a crash in between,
    /// [`ContentStore::restore_layers`] drops the images whose content is gone.
    async fn reclaim<T>(
        &self,
        change: impl Fn(&mut MetadataStore) -> Result<T, ImageError>,
    ) -> Result<(T, u64), ImageError> {
        match self.update(&change).await {
            Err(ImageError::Store(StoreError::NoSpace { .. })) => {}
            outcome => return Ok((outcome?, self.gc().await)),
        }
        let outcome = self
            .update_with(Durability::WithNextUpdate, &change)
            .await?;
        let freed = self.gc().await;
        let _only_writer = self.update_lock.lock().await;
        let (store, view) = (self.store.clone(), self.view());
        match blocking(move || Ok(store.commit_on_full_disk(&view.metadata)?)).await {
            // Another process has taken the space. The removal has happened, and the next update records it.
            Err(error @ ImageError::Store(StoreError::NoSpace { .. })) => {
                tracing::warn!(%error, "cannot record the removal of images yet");
            }
            committed => committed?,
        }
        Ok((outcome, freed))
    }

    /// Removes content that neither an image nor a container needs, and returns the freed bytes of blobs.
    /// While an image is being added it does nothing; a later run collects the garbage.
    async fn gc(&self) -> u64 {
        let lock = self.gc_lock.try_write();
        self.is_gc_due.store(lock.is_err(), Ordering::Relaxed);
        let Ok(_nothing_is_added) = lock else {
            return 0;
        };
        let _only_writer = self.update_lock.lock().await;
        self.pending_layers().clear();
        let (store, view, used) = (self.store.clone(), self.view(), self.used.clone());
        let swept = blocking::<_, ImageError>(move || {
            Ok(store.gc(&view.metadata, used_layers(&used).as_ref()))
        })
        .await;
        swept.unwrap_or(0)
    }

    fn client(&self) -> Result<reqwest::Client, ImageError> {
        let mut client = self.client.lock();
        match &*client {
            Some(client) => Ok(client.clone()),
            None => Ok(client.insert(registry::client()?).clone()),
        }
    }
}

#[cfg(target_os = "linux")]
impl MetadataView {
    /// Parses the configs that `old` does not have. An image whose config cannot be read is left out,
    /// with a warning.
    fn new(store: &ContentStore, mut metadata: MetadataStore, old: &Self) -> Self {
        let in_use = metadata.layers_in_use();
        metadata.layers.retain(|layer, _| in_use.contains(layer));
        let mut images = BTreeMap::new();
        for (id, record) in &metadata.images {
            let (config, config_json) = match old.images.get(id) {
                Some(image) => (image.config.clone(), image.config_json.clone()),
                None => match read_config(store, id) {
                    Ok(read) => read,
                    Err(error) => {
                        tracing::warn!(image = %id, error = %ErrorChain(&error), "image cannot be used");
                        continue;
                    }
                },
            };
            let (tags, digests) = metadata
                .names_of(id)
                .into_iter()
                .partition(|name| name.tag().is_some());
            let sizes = record
                .diff_ids
                .iter()
                .filter_map(|layer| metadata.layers.get(layer));
            let size = sizes.map(|layer| layer.size).sum();
            let (manifest, updated) = (record.manifest, record.updated);
            let image = Image {
                id: *id,
                tags,
                digests,
                config,
                config_json,
                manifest,
                size,
                updated,
            };
            images.insert(*id, Arc::new(image));
        }
        Self { metadata, images }
    }
}

/// Rebuilds lost metadata from the content store and warns about names that cannot be restored.
#[cfg(target_os = "linux")]
fn recover(store: &ContentStore, used: &UsedImages) -> Result<MetadataStore, StoreError> {
    let used = used().unwrap_or_else(|error| {
tracing::warn!(error = %ErrorChain(&*error), "cannot restore image names from the containers");
Vec::new()
});
    let metadata = recovery::rebuild(store, &used)?;
    let images = metadata.images.len();
    let is_named = |id: &&ImageId| metadata.names.values().any(|named| named == *id);
    let untagged = metadata.images.keys().filter(|id| !is_named(id)).count();
    if images > 0 {
        tracing::warn!(
            images,
            untagged,
            "the image metadata (images.json) was lost and has been rebuilt; tag untagged images with `docker tag ID NAME`, or pull, load or import them again"
        );
        if let Err(error) = store.commit(&metadata) {
            // The next update writes it.
            tracing::warn!(%error, "cannot write the rebuilt image metadata");
        }
    }
    Ok(metadata)
}

/// Returns the directories of layers that containers use, or `None` if they cannot be listed.
fn used_layers(used: &UsedImages) -> Option<BTreeSet<PathBuf>> {
    match used() {
        Ok(used) => Some(used.into_iter().flat_map(|image| image.layers).collect()),
        Err(error) => {
            tracing::warn!(
                reason = ErrorChain(&*error).to_string(),
                "unused image layers are not removed, because the layers in use cannot be listed"
            );
            None
        }
    }
}

#[cfg(target_os = "linux")]
fn read_config(
    store: &ContentStore,
    id: &ImageId,
) -> Result<(Arc<ImageConfig>, Arc<[u8]>), ImageError> {
    let json = store.read(id)?;
    Ok((Arc::new(ImageConfig::parse(&json)?), json.into()))
}

#[cfg(target_os = "linux")]
impl std::fmt::Debug for Images {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Images")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
