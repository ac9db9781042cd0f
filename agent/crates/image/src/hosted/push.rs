//! Accepts a pushed manifest together with the blobs that were uploaded for it.
//!
//! ```text
//! manifest ─► all its references stored? ─┬─► image: its layers are unpacked and verified ─► names
//!                                         ├─► index: one name for its images
//!                                         └─► anything else is an artifact
//! ```
//!
//! A repository serves only what it has: a manifest cannot reference another repository's blob, or
//! claim another image's layer by the layer's ID. The content of a rejected push is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;

use tempfile::{NamedTempFile, TempPath};
use thiserror::Error;
use wharfie_sys::tasks::blocking;

use super::{HostedRecord, Links, describe, read_links};
use crate::config::{ConfigError, ImageConfig};
use crate::digest::Hashing;
use crate::error::store::StoreError;
use crate::manifest::{
    Descriptor, Document, IndexEntry, MAX_CONFIG_BYTES, Manifest, ManifestError,
};
use crate::metadata::{IndexRecord, LayerRecord};
use crate::pull::now;
use crate::recovery::uncompressed_digest;
use crate::store::failed;
use crate::{Digest, Image, ImageError, Images, Progress, Reference};

/// Maximum number of artifacts. The metadata is rewritten on each push and must stay small.
const MAX_ARTIFACTS: usize = 10_000;

/// A partially received blob. Its file is deleted on drop.
pub struct BlobUpload(Hashing<NamedTempFile>);

/// A complete blob that no manifest references yet. Its file is deleted on drop.
#[derive(Debug)]
pub struct UploadedBlob {
    pub digest: Digest,
    /// Bytes.
    pub size: u64,
    pub path: TempPath,
}

/// The blobs that were uploaded to one repository.
pub type UploadedBlobs = BTreeMap<Digest, Arc<UploadedBlob>>;

/// The reason for refusing a manifest.
#[derive(Debug, Error)]
pub enum PushError {
    #[error("the manifest references {digest}, which this repository does not have")]
    Missing { digest: Digest },
    #[error("the registry already has {MAX_ARTIFACTS} artifacts that are not images: remove some")]
    Full,
    #[error(transparent)]
    Image(#[from] ImageError),
}

impl From<StoreError> for PushError {
    fn from(error: StoreError) -> Self {
        Self::Image(error.into())
    }
}

impl From<tokio::task::JoinError> for PushError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Image(error.into())
    }
}

impl BlobUpload {
    /// Returns the number of bytes received.
    pub fn length(&self) -> u64 {
        self.0.length()
    }

    pub fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.0.append(bytes)
    }

    pub fn finish(self) -> UploadedBlob {
        let (digest, size, file) = self.0.finish();
        UploadedBlob {
            digest,
            size,
            path: file.into_temp_path(),
        }
    }
}

impl Images {
    pub fn begin_upload(&self) -> Result<BlobUpload, ImageError> {
        Ok(BlobUpload(Hashing::new(self.store.temporary()?)))
    }

    /// Mounts a blob from one repository for use in another.
    pub async fn mount_blob(
        self: &Arc<Self>,
        from: &Reference,
        blob: Digest,
    ) -> Result<Option<UploadedBlob>, ImageError> {
        let Some(size) = self.hosted_blob_size(from, blob).await? else {
            return Ok(None);
        };
        let path = self.hosted_blob(blob, size).await?;
        let path = self.store.link(&path)?;
        Ok(Some(UploadedBlob {
            digest: blob,
            size,
            path,
        }))
    }

    /// Accepts a manifest under a tag or its digest. An image gets this name on the node. Returns
    /// what the manifest references.
    ///
    /// # Errors
    ///
    /// Returns [`PushError`] if a blob is missing or an image does not match its config.
    pub async fn accept_manifest(
        self: &Arc<Self>,
        name: &Reference,
        body: Vec<u8>,
        media_type: Option<&str>,
        uploaded: UploadedBlobs,
    ) -> Result<HostedRecord, PushError> {
        let accepted = {
            let _no_gc = self.gc_lock.read().await;
            self.accept(name, body, media_type, uploaded).await
        };
        if accepted.is_err() {
            self.gc().await;
        }
        accepted
    }

    async fn accept(
        self: &Arc<Self>,
        name: &Reference,
        body: Vec<u8>,
        media_type: Option<&str>,
        uploaded: UploadedBlobs,
    ) -> Result<HostedRecord, PushError> {
        let document = match Document::parse(&body, media_type) {
            Ok(document) => Some(document),
            Err(ManifestError::NotAnImage { .. }) => None,
            Err(error) => return Err(ImageError::from(error).into()),
        };
        let (images, repository) = (self.clone(), name.clone());
        let (body, record) = blocking::<_, PushError>(move || {
            images.keep_content(&repository, &body, &uploaded)?;
            images.store.put(&body)?;
            let record = describe(&images.store, &body, now())?;
            Ok((body, record))
        })
        .await?;
        let by_digest = name.with_digest(Digest::of(&body));
        let mut names = vec![name.clone(), by_digest];
        names.dedup();
        match document {
            Some(Document::Image(manifest)) => {
                self.accept_image(manifest, body, names.clone()).await?;
            }
            Some(Document::Index(entries)) => {
                let images = self.images_of(entries).await?;
                if images.is_empty() {
                    return self.accept_artifact(name, record).await;
                }
                let index = self.index_record(&images, &record).await?;
                self.name_index(&images, index, names.clone()).await?;
            }
            None => return self.accept_artifact(name, record).await,
        }
        let hosted = record.clone();
        self.update(move |metadata| {
            // From now on, the index represents its parts.
            for part in record.manifests.iter().skip(1) {
                let part = names[0].with_digest(*part);
                metadata.indexes.remove(&part);
                metadata.names.remove(&part);
                metadata.hosted.remove(&part);
            }
            for name in names {
                metadata.host(name, record.clone());
            }
            Ok(())
        })
        .await?;
        Ok(hosted)
    }

    async fn accept_artifact(
        &self,
        name: &Reference,
        record: HostedRecord,
    ) -> Result<HostedRecord, PushError> {
        if self.view().metadata.artifact_count() >= MAX_ARTIFACTS {
            return Err(PushError::Full);
        }
        let (name, hosted) = (name.clone(), record.clone());
        self.update(move |metadata| {
            metadata.host_artifact(name, record);
            Ok(())
        })
        .await?;
        Ok(hosted)
    }

    /// Moves the uploaded blobs that a manifest references into the store.
    fn keep_content(
        &self,
        repository: &Reference,
        body: &[u8],
        uploaded: &UploadedBlobs,
    ) -> Result<(), PushError> {
        let links: Links = serde_json::from_slice(body)
            .map_err(|error| ImageError::from(ManifestError::from(error)))?;
        let view = self.view();
        for digest in links.blobs().chain(links.manifests()) {
            match uploaded.get(&digest) {
                Some(blob) => self.store.keep(self.store.link(&blob.path)?, &digest)?,
                None => {
                    let has_it = |record: &HostedRecord| {
                        record.blobs.contains(&digest) || record.manifests.contains(&digest)
                    };
                    if self.find_record(&view, repository, has_it).is_none() {
                        return Err(PushError::Missing { digest });
                    }
                }
            }
        }
        Ok(())
    }

    async fn accept_image(
        &self,
        manifest: Manifest,
        body: Vec<u8>,
        names: Vec<Reference>,
    ) -> Result<(), ImageError> {
        let (store, config) = (self.store.clone(), manifest.config);
        let config_json = blocking::<_, ImageError>(move || {
            let path = store.blob_path(&config.digest);
            let file = path.metadata();
            let size = file.map_err(|error| failed("read", &path, error))?.len();
            if size > MAX_CONFIG_BYTES {
                return Err(ManifestError::Ambiguous {
                    what: format!("its config has {size} bytes"),
                }
                .into());
            }
            Ok(store.read(&config.digest)?)
        })
        .await?;
        let config = ImageConfig::parse(&config_json)?;
        if config.diff_ids.len() != manifest.layers.len() {
            let (config, manifest) = (config.diff_ids.len(), manifest.layers.len());
            return Err(ConfigError::LayerCount { config, manifest }.into());
        }
        for (layer, diff_id) in manifest.layers.iter().zip(&config.diff_ids) {
            self.accept_layer(layer, diff_id).await?;
        }
        self.add_image(config_json, body, config.diff_ids, names)
            .await?;
        Ok(())
    }

    /// Unpacks a layer or, if the node already has a layer with this ID, verifies that it is the
    /// same layer.
    async fn accept_layer(&self, layer: &Descriptor, diff_id: &Digest) -> Result<(), ImageError> {
        let lock = self.layer_lock(diff_id);
        let _lock = lock.lock().await;
        if !self.has_layer(diff_id) {
            let path = self.store.blob_path(&layer.digest);
            let link = self.store.link(&path)?;
            let (name, progress) = (diff_id.short(), Progress::new());
            let unpacked = self.unpack_layer(link, layer.clone(), *diff_id, &name, &progress);
            return unpacked.await;
        }
        let is_form = |record: &LayerRecord| {
            let mut forms = std::iter::once(&record.blob).chain(&record.compressed);
            forms.any(|form| form.digest == layer.digest)
        };
        if self.layer_records(&[*diff_id]).values().any(is_form) {
            return Ok(());
        }
        let (store, layer, expected) = (self.store.clone(), layer.clone(), *diff_id);
        let max_bytes = self.limits.bytes;
        blocking(move || {
            let path = store.layer_blob(&layer)?;
            let actual = File::open(&path).and_then(|file| uncompressed_digest(file, max_bytes));
            let actual = actual.map_err(|error| failed("read", &path, error))?;
            if actual == expected {
                return Ok(());
            }
            let what = format!("the content of layer {}", layer.digest);
            Err(StoreError::Digest {
                what,
                expected,
                actual,
            }
            .into())
        })
        .await
    }

    /// Returns the images that an index references, excluding attestations and other artifacts.
    async fn images_of(&self, entries: Vec<IndexEntry>) -> Result<Vec<Arc<Image>>, ImageError> {
        let store = self.store.clone();
        let ids = blocking::<_, ImageError>(move || {
            let mut ids = Vec::new();
            for entry in entries {
                if read_links(&store, &entry.content.digest)?.is_none() {
                    continue;
                }
                let manifest = store.read(&entry.content.digest)?;
                if let Ok(Document::Image(manifest)) = Document::parse(&manifest, None) {
                    ids.push(manifest.config.digest);
                }
            }
            Ok(ids)
        })
        .await?;
        Ok(ids.iter().filter_map(|id| self.image(id).ok()).collect())
    }

    /// Describes an index like the node's other indexes, including the blobs that do not belong to
    /// its images.
    async fn index_record(
        &self,
        images: &[Arc<Image>],
        record: &HostedRecord,
    ) -> Result<IndexRecord, ImageError> {
        let (store, own) = (self.store.clone(), record.clone());
        let manifests: Vec<Digest> = images.iter().map(|image| image.manifest).collect();
        let blobs = blocking::<_, ImageError>(move || {
            let mut of_images = BTreeSet::new();
            for manifest in &manifests {
                of_images.extend(describe(&store, &store.read(manifest)?, 0)?.blobs);
            }
            let parts = own.manifests.iter().skip(1);
            let parts = parts.filter(|part| !manifests.contains(part));
            let others = own.blobs.difference(&of_images);
            Ok(parts.chain(others).copied().collect())
        })
        .await?;
        Ok(IndexRecord {
            images: images.iter().map(|image| image.id).collect(),
            manifest: record.manifests.first().copied(),
            blobs,
        })
    }
}
