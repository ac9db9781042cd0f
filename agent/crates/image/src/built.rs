//! Images that are made on this host: layers from directories, and configs from a builder.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use wharfie_dockerfile::image::ImageDocument;
use wharfie_model::image::BuildRecord;
use wharfie_model::sorted_json;
use wharfie_sys::tasks::blocking;

use super::annotations::annotate;
use super::config::check_layer_count;
use super::digest::{BackgroundHash, Hashing};
use super::error::store::StoreError;
use super::layer::pack::{pack, pack_new};
use super::manifest::{Descriptor, manifest_type, oci_manifest};
use super::metadata::{LayerRecord, LayerRecords, MetadataStore, StepRecord};
use super::pull::now;
use super::store::failed;
use super::{DeferredContents, Digest, Durability, Image, ImageError, ImageId, Images, Reference};

/// Maximum number of cached steps. The oldest are evicted first.
const MAX_CACHED_STEPS: usize = 2000;
/// Size limit for layers that only the cache has.
const MAX_CACHED_BYTES: u64 = 20 << 30;

/// Results of build steps, by their keys.
pub type CachedSteps = BTreeMap<String, CachedStep>;

#[derive(Clone, Debug, PartialEq)]
pub struct CachedStep {
    /// All layers up to and including the step's own, bottom layer first.
    pub diff_ids: Vec<Digest>,
    /// RFC 3339.
    pub created: String,
}

impl Images {
    /// Keeps new layers from garbage collection, and all layers from deduplication, for as long as the guard lives.
    pub async fn keep_layers(&self) -> tokio::sync::RwLockReadGuard<'_, ()> {
        self.gc_lock.read().await
    }

    /// Returns what is known about an image that was built for a service.
    pub fn build_record(&self, id: &ImageId) -> Option<BuildRecord> {
        self.view().metadata.images.get(id)?.build.clone()
    }

    /// Returns the image with this name and its record, before a build takes the name.
    pub fn former_build(&self, name: &str) -> Option<(ImageId, BuildRecord)> {
        let id = self.resolve(name).ok()?.id;
        Some((id, self.build_record(&id)?))
    }

    /// Stores the record of an image that was just built.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::Store`] if the metadata cannot be written.
    pub async fn record_build(&self, id: ImageId, build: BuildRecord) -> Result<(), ImageError> {
        self.update(move |metadata| {
            (metadata.images.entry(id)).and_modify(|record| record.build = Some(build));
            Ok(())
        })
        .await
    }

    /// Returns the descriptions of layers that images have.
    pub fn layer_records(&self, diff_ids: &[Digest]) -> LayerRecords {
        let record = |id: &Digest| Some((*id, self.layer_record(id)?));
        diff_ids.iter().filter_map(record).collect()
    }

    /// Returns the size of each layer in bytes, or 0 for a layer that is not on this node.
    pub fn layer_sizes(&self, diff_ids: &[Digest]) -> Vec<u64> {
        let records = self.layer_records(diff_ids);
        let size = |id: &Digest| records.get(id).map_or(0, |record| record.size);
        diff_ids.iter().map(size).collect()
    }

    /// Returns the type, digest and size of an image's manifest.
    pub async fn manifest(&self, image: &Image) -> Result<Descriptor, ImageError> {
        self.describe(image.manifest).await
    }

    /// Returns the descriptor of whatever a name refers to, which may be an index.
    pub async fn manifest_of(&self, name: &str) -> Result<Descriptor, ImageError> {
        let view = self.view();
        let resolved = view.metadata.resolve(name)?;
        let index = resolved
            .name
            .and_then(|name| view.metadata.indexes.get(&name)?.manifest);
        match index {
            Some(index) => self.describe(index).await,
            None => self.manifest(&*self.image(&resolved.id)?).await,
        }
    }

    async fn describe(&self, digest: Digest) -> Result<Descriptor, ImageError> {
        let store = self.store.clone();
        blocking(move || {
            let body = store.read(&digest)?;
            Ok(Descriptor {
                media_type: manifest_type(&body),
                digest,
                size: body.len() as u64,
            })
        })
        .await
    }

    /// Returns the layers that a step produced earlier, if they still exist.
    pub fn cached_step(&self, key: &str) -> Option<CachedStep> {
        let view = self.view();
        let record = view.metadata.steps.get(key)?;
        let is_complete = record.diff_ids.iter().all(|layer| self.has_layer(layer));
        is_complete.then(|| CachedStep {
            diff_ids: record.diff_ids.clone(),
            created: record.created.clone(),
        })
    }

    /// Returns whether the cache has any step that was built on these layers.
    pub fn has_step_on(&self, diff_ids: &[Digest]) -> bool {
        let view = self.view();
        let mut results = view.metadata.steps.values().map(|step| &step.diff_ids);
        results.any(|result| {
            result
                .split_last()
                .is_some_and(|(_, lower)| lower == diff_ids)
        })
    }

    /// Adds step results to the cache. Reused results count as new. `layers` describes their
    /// layers, since other builds and prunes may have removed the descriptions.
    pub async fn cache_steps(
        &self,
        steps: CachedSteps,
        mut layers: LayerRecords,
        durability: Durability,
    ) -> Result<(), ImageError> {
        let used = now();
        layers.retain(|layer, _| self.store.has_layer(layer));
        let add = move |metadata: &mut MetadataStore| {
            metadata.layers.extend(layers);
            let records = steps.into_iter();
            let records = records.map(|(key, CachedStep { diff_ids, created })| {
                let record = StepRecord {
                    diff_ids,
                    created,
                    used,
                };
                (key, record)
            });
            metadata.steps.extend(records);
            while metadata.steps.len() > MAX_CACHED_STEPS
                || metadata.cached_bytes() > MAX_CACHED_BYTES
            {
                let oldest = metadata.steps.iter().min_by_key(|(_, step)| step.used);
                let Some(oldest) = oldest.map(|(key, _)| key.clone()) else {
                    break;
                };
                metadata.steps.remove(&oldest);
            }
            Ok(())
        };
        self.update_with(durability, add).await
    }

    /// Returns the size in bytes of the layers that only cached steps have.
    pub fn cached_bytes(&self) -> u64 {
        self.view().metadata.cached_bytes()
    }

    /// Removes steps whose last use was at least `age` ago, the oldest first, until `enough` bytes are free. Returns the
    /// freed bytes.
    pub async fn prune_steps(&self, age: Duration, enough: u64) -> Result<u64, ImageError> {
        let prune = |metadata: &mut MetadataStore| {
            let before = metadata.cached_bytes();
            // Within one build, remove the last step first, since it is useless without the steps
            // below it.
            let mut expired: Vec<_> = (metadata.steps.iter())
                .filter(|(_, step)| now().saturating_sub(step.used) >= age.as_secs())
                .map(|(key, step)| (step.used, Reverse(step.diff_ids.len()), key.clone()))
                .collect();
            expired.sort();
            for (_, _, key) in expired {
                if enough <= before && before - metadata.cached_bytes() >= enough {
                    break;
                }
                metadata.steps.remove(&key);
            }
            Ok(before - metadata.cached_bytes())
        };
        let (layers, blobs) = self.reclaim(prune).await?;
        Ok(layers + blobs)
    }

    /// Creates a layer from a directory in the format that overlayfs writes, moves it into the
    /// store, and returns its diff ID. The `deferred` contents are written concurrently.
    /// `directory` is dropped only after the move, even if the caller is cancelled.
    ///
    /// The caller must protect the layer from garbage collection until an image or the cache has
    /// it. See [`Self::keep_layers`].
    pub async fn add_layer(
        &self,
        directory: impl AsRef<Path> + Send + 'static,
        deferred: DeferredContents,
    ) -> Result<Digest, ImageError> {
        let store = self.store.clone();
        let (diff_id, record) = blocking::<_, ImageError>(move || {
            // Only its digest is needed now: see `ContentStore::layer_blob`.
            let packed = pack_new(directory.as_ref(), deferred, BackgroundHash::default());
            let hashed = packed.and_then(|(hash, packed)| Ok((hash.finish()?, packed)));
            let ((digest, bytes), packed) = hashed.map_err(StoreError::NewLayer)?;
            store.place_layer(directory.as_ref(), &digest, packed.split.as_ref())?;
            let blob = Descriptor::plain_layer(digest, bytes);
            let record = LayerRecord {
                blob,
                compressed: None,
                size: packed.size,
                implied: Vec::new(),
                unportable: packed.unportable,
            };
            Ok((digest, record))
        })
        .await?;
        self.pending_layers().insert(diff_id, record);
        Ok(diff_id)
    }

    /// Adds an image whose layers are in the store.
    pub async fn add_built(
        &self,
        config: Vec<u8>,
        diff_ids: Vec<Digest>,
        layers: LayerRecords,
        names: Vec<Reference>,
        annotations: &BTreeMap<String, String>,
    ) -> Result<Arc<Image>, ImageError> {
        let unportable = |diff_id: &Digest| layers.get(diff_id)?.unportable.clone();
        if let Some(reason) = diff_ids.iter().find_map(unportable) {
            return Err(ImageError::Unportable { reason });
        }
        let record = |diff_id: &Digest| Some(layers.get(diff_id)?.blob.clone());
        let blobs: Option<Vec<Descriptor>> = diff_ids.iter().map(record).collect();
        let blobs = blobs.ok_or_else(|| ImageError::Interrupted {
            reason: "a layer was removed".to_owned(),
        })?;
        let manifest = annotate(
            oci_manifest(&config, blobs).to_json(),
            &sorted_json::to_value(annotations),
        );
        self.add_image_with(config, manifest, diff_ids, layers, names)
            .await
    }

    /// Creates an image from a document and the files that a container wrote on top of the
    /// document's layers. `is_intact` is called when the files have been read, and must return
    /// false if their removal has begun.
    pub async fn commit(
        &self,
        changes: PathBuf,
        is_intact: impl FnOnce() -> bool + Send + 'static,
        mut document: ImageDocument,
        names: Vec<Reference>,
    ) -> Result<Arc<Image>, ImageError> {
        check_layer_count(document.rootfs.diff_ids.len() + 1)?;
        let _no_gc = self.gc_lock.read().await;
        let (store, limits) = (self.store.clone(), self.limits);
        let (diff_id, record) = blocking::<_, ImageError>(move || {
            let file = Hashing::new(store.temporary()?);
            // A container that never ran has written nothing.
            std::fs::create_dir_all(&changes).map_err(|error| failed("create", &changes, error))?;
            let packed = pack(&changes, file);
            if !is_intact() {
                return Err(ImageError::Interrupted {
                    reason: "the container was removed during the commit".to_owned(),
                });
            }
            let (file, packed) = packed.map_err(|error| failed("pack", &changes, error))?;
            if let Some(reason) = packed.unportable {
                return Err(ImageError::Unportable { reason });
            }
            let (digest, bytes, file) = file.finish();
            let path = file.into_temp_path();
            let reader =
                std::fs::File::open(&path).map_err(|error| failed("read", &path, error))?;
            let never_cancelled = std::sync::atomic::AtomicBool::new(false);
            let unpacked = store.unpack(reader, &digest, None, limits, &never_cancelled)?;
            store.keep_layer_blob(path, &digest)?;
            let blob = Descriptor::plain_layer(digest, bytes);
            Ok((unpacked.diff_id, LayerRecord::new(blob, unpacked)))
        })
        .await?;
        self.pending_layers().insert(diff_id, record);
        document.rootfs.diff_ids.push(diff_id.to_string());
        let diff_ids = document.rootfs.diff_ids.iter().map(|id| id.parse());
        let diff_ids: Vec<Digest> =
            diff_ids
                .collect::<Result<_, _>>()
                .map_err(|_| ImageError::Interrupted {
                    reason: "the image has an invalid layer id".to_owned(),
                })?;
        let config = serde_json::to_vec(&document).map_err(|error| ImageError::Interrupted {
            reason: error.to_string(),
        })?;
        let layers = self.layer_records(&diff_ids);
        self.add_built(config, diff_ids, layers, names, &BTreeMap::new())
            .await
    }
}
