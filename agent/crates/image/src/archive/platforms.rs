//! Loads names that refer to multi-platform images.
//!
//! ```text
//! index ─┬─ images ───────► loaded like any other image, without a name
//!        └─ attestations ─► blobs
//! ```
//!
//! The index is kept unchanged, so that `push` gives it the same digest. An archive may lack part
//! of an index, such as platforms that were never pulled. In that case only the image for this host
//! is loaded.

use std::sync::Arc;

use wharfie_sys::tasks::blocking;

use super::{ArchiveFiles, ArchivedImage, SpooledFile, blob_name};
use crate::error::archive::ArchiveError;
use crate::manifest::{Document, IndexEntry, MAX_MANIFEST_BYTES, PLAIN_LAYER, digests};
use crate::metadata::{IndexRecord, LayerRecord};
use crate::store::ContentStore;
use crate::{Digest, Image, ImageError, Images, Progress, Reference};

/// An index with everything that it references.
pub(super) struct ArchivedIndex {
    pub(super) names: Vec<Reference>,
    body: Vec<u8>,
    images: Vec<ArchivedImage>,
    /// The manifests, configs and statements of attestations.
    attestations: Vec<Arc<SpooledFile>>,
}

impl ArchiveFiles {
    /// Reads a complete index. Returns `None` if it can only be loaded in part. Layers may be
    /// missing if the store has them.
    pub(super) fn whole_index(
        &self,
        body: &[u8],
        entries: &[IndexEntry],
        names: &[Reference],
        store: &ContentStore,
    ) -> Result<Option<ArchivedIndex>, ImageError> {
        let has_file = |digest: &Digest| self.file(&blob_name(digest)).is_ok();
        // Only a name can refer to several images. Entries of unknown types are omitted from
        // `entries`.
        if names.is_empty()
            || !digests(body, "manifests").is_ok_and(|all| all.len() == entries.len())
            || !entries.iter().all(|entry| has_file(&entry.content.digest))
        {
            return Ok(None);
        }
        let (mut images, mut attestations) = (Vec::new(), Vec::new());
        for entry in entries {
            let manifest = self.blob(&entry.content.digest, MAX_MANIFEST_BYTES)?;
            if entry.is_attestation() {
                let parts = [digests(&manifest, "config")?, digests(&manifest, "layers")?].concat();
                for part in std::iter::once(entry.content.digest).chain(parts) {
                    match self.verified_blob(&part) {
                        Ok(file) => attestations.push(file),
                        Err(ArchiveError::Missing { .. }) => return Ok(None),
                        Err(error) => return Err(error.into()),
                    }
                }
                continue;
            }
            let Document::Image(parsed) = Document::parse(&manifest, None)? else {
                return Ok(None);
            };
            // A push compresses plain layers, which would change the digests in the index.
            let is_whole = has_file(&parsed.config.digest)
                && parsed.layers.iter().all(|layer| {
                    let is_here = || store.blob_path(&layer.digest).exists();
                    layer.media_type != PLAIN_LAYER && (has_file(&layer.digest) || is_here())
                });
            if !is_whole {
                return Ok(None);
            }
            images.push(self.oci_image(parsed, manifest, Vec::new())?);
        }
        let index = ArchivedIndex {
            names: names.to_vec(),
            body: body.to_vec(),
            images,
            attestations,
        };
        Ok(Some(index).filter(|index| !index.images.is_empty()))
    }
}

impl Images {
    /// Loads an index and returns the image for this host.
    pub(super) async fn load_index(
        &self,
        index: ArchivedIndex,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        let (mut images, mut files) = (Vec::new(), index.attestations);
        let mut blobs: Vec<Digest> = files.iter().map(|file| file.digest).collect();
        for archived in index.images {
            let layers = archived.layers.clone();
            let image = self.load_image(archived, progress).await?;
            let records = self.layer_records(&image.config.diff_ids);
            for ((blob, file), diff_id) in layers.into_iter().zip(&image.config.diff_ids) {
                let has_blob = |record: &LayerRecord| {
                    let mut forms = std::iter::once(&record.blob).chain(&record.compressed);
                    forms.any(|form| form.digest == blob.digest)
                };
                // The store may have the layer with a different compression, but the index
                // references this blob.
                if !records.get(diff_id).is_some_and(has_blob) {
                    blobs.push(blob.digest);
                    files.extend(file);
                }
            }
            images.push(image);
        }
        let (store, body) = (self.store.clone(), index.body);
        let manifest = blocking::<_, ImageError>(move || {
            for file in files {
                store.keep(store.link(&file.path)?, &file.digest)?;
            }
            Ok(store.put(&body)?)
        })
        .await?;
        let record = IndexRecord {
            images: images.iter().map(|image| image.id).collect(),
            manifest: Some(manifest),
            blobs,
        };
        self.name_index(&images, record, index.names).await
    }

    /// Returns the layers in an archive of an image: their IDs or, for a multi-image index, the
    /// blobs that it references.
    pub async fn layers_to_send(&self, reference: &str) -> Result<Vec<Digest>, ImageError> {
        let view = self.view();
        let resolved = view.metadata.resolve(reference)?;
        let index = resolved
            .name
            .and_then(|name| view.metadata.indexes.get(&name)?.manifest);
        let Some(index) = index else {
            return Ok(self.image(&resolved.id)?.config.diff_ids.clone());
        };
        let store = self.store.clone();
        blocking(move || {
            let mut layers = Vec::new();
            if let Document::Index(entries) = Document::parse(&store.read(&index)?, None)? {
                for entry in entries.iter().filter(|entry| !entry.is_attestation()) {
                    layers.extend(digests(&store.read(&entry.content.digest)?, "layers")?);
                }
            }
            Ok(layers)
        })
        .await
    }
}
