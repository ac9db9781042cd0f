//! Build caches outside this node: in a registry, in a directory, or inline in an image.
//!
//! ```text
//! export: steps ─► their layers, compressed ─► config, manifest ─► registry or directory
//! import: manifest, config ─► steps ┄ when something needs a layer ┄► fetch ─► verify ─► unpack ─► verify
//! ```
//!
//! Nothing in a cache is trusted: a layer is used only if its content matches the digest that the
//! step names, and a step is found only by a key that covers everything it depends on.
//!
//! | module | what it does | pure |
//! |---|---|---|
//! | [`format`](mod@format) | BuildKit's cache format | yes |
//! | [`directory`] | blobs and manifests in a directory | |

mod directory;
mod format;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use thiserror::Error;
use wharfie_model::sorted_json;
use wharfie_sys::tasks::blocking;

use self::directory::CacheDirectory;
use self::format::{CACHE_CONFIG, CacheConfig, CacheRecord, inline_records};
use super::manifest::write::{Entry, OciIndex, OciManifest};
use super::manifest::{Descriptor, MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, OCI_INDEX, OCI_MANIFEST};
use super::push::MAX_CONCURRENT_UPLOADS;
use super::push::PushedBlob;
use super::registry::Registry;
use super::{
    CachedSteps, Credentials, Digest, ImageError, Images, Progress, Reference, RegistryError,
    StoreError,
};

/// The annotation with the digest of a layer's uncompressed archive.
const DIFF_ID: &str = "containerd.io/uncompressed";
/// Maximum number of images in an index that are searched for a cache.
const MAX_IMAGES: usize = 20;

/// The location of a cache.
#[derive(Clone, Debug)]
pub enum CachePlace {
    Repository {
        reference: Reference,
        credentials: Credentials,
    },
    Directory {
        path: PathBuf,
        /// The tag, or the digest, of its manifest.
        name: String,
    },
}

/// The kind of manifest that lists the parts of a cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CacheForm {
    /// An image manifest, which all registries accept.
    #[default]
    Manifest,
    /// An index, which old versions of BuildKit need.
    Index,
}

/// A cache whose layers can be fetched.
pub struct ImportedCache {
    /// The results that may be stored under one of this node's keys.
    pub steps: CachedSteps,
    /// The blob of each layer.
    blobs: BTreeMap<Digest, Descriptor>,
    source: CacheSource,
}

enum CacheSource {
    Registry(Box<Registry>),
    Directory(CacheDirectory),
    /// All layers are on this node.
    Local,
}

/// The reason a cache cannot be used.
#[derive(Debug, Error)]
pub enum CacheError {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the cache is damaged: its {part} is invalid")]
    Json {
        part: &'static str,
        source: serde_json::Error,
    },
    #[error("the cache is damaged: {0}")]
    Format(#[from] format::FormatError),
    #[error("{0}")]
    Directory(String),
    #[error("it has no build cache")]
    NoCache,
}

/// A manifest or an index, of a cache or of an image.
#[derive(Deserialize)]
struct Wire {
    config: Option<WireDescriptor>,
    #[serde(default)]
    layers: Vec<WireDescriptor>,
    #[serde(default)]
    manifests: Vec<WireDescriptor>,
}

#[derive(Clone, Deserialize)]
struct WireDescriptor {
    #[serde(flatten)]
    blob: Descriptor,
    #[serde(default)]
    annotations: Option<BTreeMap<String, String>>,
}

/// The image config fields that an inline cache needs.
#[derive(Deserialize)]
struct InlineConfig {
    rootfs: InlineRootFs,
    /// Base64 of the records, as JSON.
    #[serde(rename = "moby.buildkit.cache.v0", default)]
    cache: Option<String>,
}

#[derive(Deserialize)]
struct InlineRootFs {
    #[serde(default)]
    diff_ids: Vec<Digest>,
}

impl CacheSource {
    async fn manifest(&self, name: &str) -> Result<Vec<u8>, CacheError> {
        match self {
            Self::Registry(registry) => Ok(registry.manifest(name).await?.body),
            Self::Directory(directory) => directory.manifest(name).await,
            Self::Local => Err(CacheError::NoCache),
        }
    }

    async fn small_blob(&self, blob: &Descriptor) -> Result<Vec<u8>, CacheError> {
        match self {
            Self::Registry(registry) => Ok(registry.small_blob(blob, MAX_CONFIG_BYTES).await?),
            Self::Directory(directory) => directory.small_blob(&blob.digest).await,
            Self::Local => Err(CacheError::NoCache),
        }
    }
}

impl Images {
    /// Reads which steps a cache has, without fetching their layers.
    pub async fn import_cache(&self, place: &CachePlace) -> Result<ImportedCache, CacheError> {
        let (source, name) = match place {
            CachePlace::Repository {
                reference,
                credentials,
            } => {
                if let Some(local) = self.cache_of_image(reference) {
                    return Ok(local);
                }
                let registry = self.cache_registry(reference, credentials)?;
                let source = CacheSource::Registry(Box::new(registry));
                (source, reference.manifest_key())
            }
            CachePlace::Directory { path, name } => {
                let directory = CacheDirectory::new(path.clone());
                (CacheSource::Directory(directory), name.clone())
            }
        };
        let manifest = parse::<Wire>("manifest", &source.manifest(&name).await?)?;
        let is_config = |blob: &&WireDescriptor| blob.blob.media_type == CACHE_CONFIG;
        let config = manifest
            .config
            .iter()
            .chain(&manifest.manifests)
            .find(is_config);
        let (steps, blobs) = match config {
            Some(config) => {
                let config: CacheConfig = parse("config", &source.small_blob(&config.blob).await?)?;
                let layers = manifest.layers.iter().chain(&manifest.manifests);
                let layer = |layer: &WireDescriptor| {
                    let diff_id = layer.annotations.as_ref()?.get(DIFF_ID)?.parse().ok()?;
                    Some((diff_id, layer.blob.clone()))
                };
                let blobs: BTreeMap<Digest, Descriptor> = layers.filter_map(layer).collect();
                let diff_ids = blobs.iter().map(|(layer, blob)| (blob.digest, *layer));
                (config.steps(&diff_ids.collect())?, blobs)
            }
            None => inline_caches(&source, manifest).await?,
        };
        Ok(ImportedCache {
            steps,
            blobs,
            source,
        })
    }

    /// Returns the inline cache of an image on this node.
    fn cache_of_image(&self, reference: &Reference) -> Option<ImportedCache> {
        let image = self.resolve(&reference.to_string()).ok()?;
        let config = serde_json::from_slice(&image.config_json).ok()?;
        let blobs = &image.config.diff_ids;
        let config = inline_config(&config, blobs).ok()??;
        let same = blobs.iter().map(|layer| (*layer, *layer)).collect();
        let steps = config.steps(&same).ok()?;
        Some(ImportedCache {
            steps,
            blobs: BTreeMap::new(),
            source: CacheSource::Local,
        })
    }

    fn cache_registry(
        &self,
        reference: &Reference,
        credentials: &Credentials,
    ) -> Result<Registry, ImageError> {
        Ok(Registry::new(
            self.client()?,
            &self.registry_hosts,
            reference,
            credentials.clone(),
            self.retry_backoff,
        )?)
    }

    /// Fetches a layer. The caller keeps it from garbage collection: see [`Self::keep_layers`].
    pub async fn fetch_layer(
        &self,
        cache: &ImportedCache,
        diff_id: &Digest,
    ) -> Result<(), CacheError> {
        let blob = cache.blobs.get(diff_id).ok_or(CacheError::NoCache)?;
        let progress = Progress::new();
        match &cache.source {
            CacheSource::Registry(registry) => {
                self.pull_layer(registry, blob, diff_id, &progress).await?;
            }
            CacheSource::Directory(directory) => {
                let lock = self.layer_lock(diff_id);
                let _lock = lock.lock().await;
                if !self.has_layer(diff_id) {
                    let file = directory.copy_blob(blob, &self.store).await?;
                    let (blob, id) = (blob.clone(), diff_id.short());
                    self.unpack_layer(file, blob, *diff_id, &id, &progress)
                        .await?;
                }
            }
            CacheSource::Local => return Err(CacheError::NoCache),
        }
        Ok(())
    }

    /// Finalizes fetched layers so that they can be stacked. They are given bottom layer first.
    pub async fn settle_layers(&self, diff_ids: &[Digest]) -> Result<(), ImageError> {
        let (store, layers) = (self.store.clone(), diff_ids.to_vec());
        let pending = self.pending_layers().clone();
        blocking(move || {
            for (index, layer) in layers.iter().enumerate() {
                if let Some(record) = pending.get(layer) {
                    store.inherit_ownership(&layers[..=index], &record.implied)?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Writes a cache with these steps. Layers that only an imported cache has are copied from there.
    pub async fn export_cache(
        &self,
        place: &CachePlace,
        form: CacheForm,
        steps: &CachedSteps,
        imported: &[ImportedCache],
    ) -> Result<(), CacheError> {
        let layers: BTreeSet<Digest> = steps
            .values()
            .flat_map(|step| step.diff_ids.iter().copied())
            .collect();
        let mut blobs = BTreeMap::new();
        for layer in layers {
            blobs.extend(
                self.exported_blob(&layer, imported)
                    .await?
                    .map(|blob| (layer, blob)),
            );
        }
        let digests = blobs.iter().map(|(layer, blob)| (*layer, blob.digest));
        let config = CacheConfig::new(steps, &digests.collect());
        let config = sorted_json::to_vec(&config);
        let config_blob = Descriptor {
            media_type: CACHE_CONFIG.to_owned(),
            digest: Digest::of(&config),
            size: config.len() as u64,
        };
        let (media_type, manifest) = cache_manifest(form, &config_blob, &blobs);
        match place {
            CachePlace::Repository {
                reference,
                credentials,
            } => {
                let registry = self.cache_registry(reference, credentials)?;
                let mut uploads = Vec::new();
                for (layer, blob) in &blobs {
                    uploads.push(self.upload_cached(&registry, layer, blob, imported));
                }
                let uploads =
                    futures::stream::iter(uploads).buffer_unordered(MAX_CONCURRENT_UPLOADS);
                uploads.try_collect::<Vec<()>>().await?;
                let store = self.store.clone();
                blocking(move || Ok::<_, ImageError>(store.put(&config)?)).await?;
                self.push_blob(&registry, PushedBlob::file(&config_blob), &Progress::new())
                    .await?;
                let key = reference.manifest_key();
                registry.put_manifest(&key, media_type, &manifest).await?;
            }
            CachePlace::Directory { path, name } => {
                for (layer, blob) in &blobs {
                    self.fetch_exported(layer, blob, imported).await?;
                }
                let files = blobs
                    .values()
                    .map(|blob| self.store.blob_path(&blob.digest));
                let files = files.collect();
                let directory = CacheDirectory::new(path.clone());
                directory
                    .write(files, config, (media_type, manifest), name)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns a layer's blob for registries, or `None` if the layer is not available anywhere.
    async fn exported_blob(
        &self,
        diff_id: &Digest,
        imported: &[ImportedCache],
    ) -> Result<Option<Descriptor>, ImageError> {
        let mut records = self.layer_records(&[*diff_id]).into_values();
        if records.any(|record| record.unportable.is_some()) {
            return Ok(None);
        }
        let mut known = imported.iter().filter_map(|cache| cache.blobs.get(diff_id));
        let known = known.next().cloned();
        Ok(self.registry_blob(diff_id).await?.or(known))
    }

    async fn upload_cached(
        &self,
        registry: &Registry,
        diff_id: &Digest,
        blob: &Descriptor,
        imported: &[ImportedCache],
    ) -> Result<(), CacheError> {
        if !registry.has_blob(blob.digest).await? {
            self.fetch_exported(diff_id, blob, imported).await?;
            self.push_blob(registry, PushedBlob::file(blob), &Progress::new())
                .await?;
        }
        Ok(())
    }

    /// Fetches the blob of a layer that was never needed here.
    async fn fetch_exported(
        &self,
        diff_id: &Digest,
        blob: &Descriptor,
        imported: &[ImportedCache],
    ) -> Result<(), CacheError> {
        if self.store.blob_path(&blob.digest).exists() {
            return Ok(());
        }
        let mut caches = imported.iter();
        match caches.find(|cache| cache.blobs.contains_key(diff_id)) {
            Some(cache) => self.fetch_layer(cache, diff_id).await,
            None => Err(CacheError::NoCache),
        }
    }

    /// Returns the value of a config's `moby.buildkit.cache.v0`: the steps that its image consists
    /// of.
    pub fn inline_cache(steps: &CachedSteps, image: &[Digest]) -> String {
        let records = serde_json::to_vec(&inline_records(steps, image));
        STANDARD.encode(records.unwrap_or_default())
    }
}

impl ImportedCache {
    pub fn has_layer(&self, diff_id: &Digest) -> bool {
        self.blobs.contains_key(diff_id)
    }
}

/// Returns the steps and blobs of all images that a manifest or index references.
async fn inline_caches(
    source: &CacheSource,
    manifest: Wire,
) -> Result<(CachedSteps, BTreeMap<Digest, Descriptor>), CacheError> {
    let mut images = Vec::new();
    for entry in manifest.manifests.iter().take(MAX_IMAGES) {
        let body = source.manifest(&entry.blob.digest.to_string()).await?;
        images.push(parse::<Wire>("manifest", &body)?);
    }
    images.push(manifest);
    let (mut steps, mut blobs) = (CachedSteps::new(), BTreeMap::new());
    let mut has_cache = false;
    for image in images {
        // Attestations have a config of another kind.
        let Some(config) = image.config.filter(|_| !image.layers.is_empty()) else {
            continue;
        };
        let Ok(config) =
            serde_json::from_slice::<InlineConfig>(&source.small_blob(&config.blob).await?)
        else {
            continue;
        };
        let layers: Vec<Digest> = image.layers.iter().map(|layer| layer.blob.digest).collect();
        let Some(cache) = inline_config(&config, &layers)? else {
            continue;
        };
        let diff_ids = layers
            .iter()
            .copied()
            .zip(config.rootfs.diff_ids.iter().copied());
        steps.extend(cache.steps(&diff_ids.collect())?);
        let of_layers = image.layers.into_iter().map(|layer| layer.blob);
        blobs.extend(config.rootfs.diff_ids.into_iter().zip(of_layers));
        has_cache = true;
    }
    has_cache
        .then_some((steps, blobs))
        .ok_or(CacheError::NoCache)
}

/// Parses the inline cache in the config of an image with these blobs.
fn inline_config(
    config: &InlineConfig,
    blobs: &[Digest],
) -> Result<Option<CacheConfig>, CacheError> {
    let Some(text) = &config.cache else {
        return Ok(None);
    };
    let json = STANDARD.decode(text).map_err(|_| CacheError::NoCache)?;
    let records: Option<Vec<CacheRecord>> = parse("config", &json)?;
    Ok(Some(CacheConfig::of_image(
        records.unwrap_or_default(),
        blobs,
    )))
}

fn parse<T: serde::de::DeserializeOwned>(part: &'static str, json: &[u8]) -> Result<T, CacheError> {
    serde_json::from_slice(json).map_err(|source| CacheError::Json { part, source })
}

/// Returns the media type and contents of the manifest that lists all parts.
fn cache_manifest(
    form: CacheForm,
    config: &Descriptor,
    blobs: &BTreeMap<Digest, Descriptor>,
) -> (&'static str, Vec<u8>) {
    // Several layers may have the same content.
    let layers = blobs
        .iter()
        .map(|(diff_id, blob)| Entry::new(blob.clone()).with_annotations([(DIFF_ID, diff_id)]));
    let mut entries: Vec<Entry> = layers.collect();
    match form {
        CacheForm::Manifest => (OCI_MANIFEST, OciManifest::new(config, &entries).to_json()),
        CacheForm::Index => {
            entries.push(Entry::new(config.clone()));
            (OCI_INDEX, OciIndex::new(&entries).to_json())
        }
    }
}

#[cfg(test)]
mod tests;
