//! Indexes: one name for several platforms' images and their attestations.
//!
//! ```text
//! index ─┬─ linux/amd64      manifest ─► config, layers
//!        ├─ linux/arm64      manifest ─► config, layers
//!        └─ unknown/unknown  attestation of the first ─► in-toto statements
//! ```
//!
//! An index references manifests by digest. When an index is created, its images therefore get the
//! manifests that registries will have, with compressed layers.
//!
//! Sources: OCI image specification, `image-index.md`; moby/buildkit,
//! `docs/attestations/attestation-storage.md`.

mod attestation;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use wharfie_sys::tasks::blocking;

use super::annotations::annotate;
use super::manifest::write::{Entry, OciIndex};
use super::manifest::{
    Descriptor, Document, Manifest, OCI_INDEX, PLAIN_LAYER, manifest_type, oci_manifest,
};
use super::metadata::IndexRecord;
use super::registry::Registry;
use super::{Digest, Image, ImageError, ImageId, Images, Platform, Reference};

/// A document about an image.
#[derive(Clone, Debug)]
pub struct Attestation {
    /// The kind of the predicate, a URL.
    pub predicate_type: &'static str,
    pub predicate: Value,
}

/// A locally created blob.
struct NewBlob {
    descriptor: Descriptor,
    content: Vec<u8>,
}

impl NewBlob {
    fn new(media_type: &str, content: Vec<u8>) -> Self {
        Self {
            descriptor: Descriptor {
                media_type: media_type.to_owned(),
                digest: Digest::of(&content),
                size: content.len() as u64,
            },
            content,
        }
    }
}

impl Images {
    /// Makes an index of images with their attestations, and gives it these names.
    pub async fn add_index(
        &self,
        images: Vec<(Arc<Image>, Vec<Attestation>)>,
        names: Vec<Reference>,
        annotations: &BTreeMap<String, String>,
    ) -> Result<Descriptor, ImageError> {
        let (descriptor, blobs) = self.store_index(&images, &names, annotations).await?;
        let images: Vec<Arc<Image>> = images.into_iter().map(|(image, _)| image).collect();
        let record = IndexRecord {
            images: images.iter().map(|image| image.id).collect(),
            manifest: Some(descriptor.digest),
            blobs,
        };
        self.name_index(&images, record, names).await?;
        Ok(descriptor)
    }

    /// Gives an index its names. Returns its image for this host.
    pub(super) async fn name_index(
        &self,
        images: &[Arc<Image>],
        record: IndexRecord,
        names: Vec<Reference>,
    ) -> Result<Arc<Image>, ImageError> {
        let host = Platform::host();
        let suits = |image: &&Arc<Image>| host.suitability(&image.config.platform);
        let own = images.iter().rev().max_by_key(suits);
        let Some(own) = own.map(|image| image.id) else {
            return Err(ImageError::Interrupted {
                reason: "an index needs an image".to_owned(),
            });
        };
        self.update(move |metadata| {
            let images = &metadata.images;
            if !record.images.iter().all(|id| images.contains_key(id)) {
                return Err(ImageError::Interrupted {
                    reason: "an image was removed".to_owned(),
                });
            }
            for name in names {
                metadata.set_index(name, own, record.clone());
            }
            Ok(())
        })
        .await?;
        self.image(&own)
    }

    /// Writes an index to the store. Returns the index and the blobs that it references in addition
    /// to the images.
    pub(super) async fn store_index(
        &self,
        images: &[(Arc<Image>, Vec<Attestation>)],
        names: &[Reference],
        annotations: &BTreeMap<String, String>,
    ) -> Result<(Descriptor, Vec<Digest>), ImageError> {
        let (mut entries, mut about, mut blobs) = (Vec::new(), Vec::new(), Vec::new());
        for (image, attestations) in images {
            let manifest = self.finish_manifest(image).await?;
            entries.push(Entry::new(manifest.clone()).with_platform(image.config.platform.short()));
            if !attestations.is_empty() {
                let parts =
                    attestation::blobs(names, &image.config.platform, &manifest, attestations);
                if let Some(manifest_of_parts) = parts.last() {
                    about.push(attestation::entry(&manifest, &manifest_of_parts.descriptor));
                }
                blobs.extend(parts);
            }
        }
        entries.append(&mut about);
        let mut index = OciIndex::new(&entries);
        index.annotations.clone_from(annotations);
        let index = NewBlob::new(OCI_INDEX, index.to_json());
        let descriptor = index.descriptor.clone();
        let digests = blobs.iter().map(|blob| blob.descriptor.digest).collect();
        let store = self.store.clone();
        blocking::<_, ImageError>(move || {
            for blob in blobs.iter().chain([&index]) {
                store.put(&blob.content)?;
            }
            Ok(())
        })
        .await?;
        Ok((descriptor, digests))
    }

    /// Gives an image the manifest that registries get, with compressed layers.
    async fn finish_manifest(&self, image: &Image) -> Result<Descriptor, ImageError> {
        let (body, has_changed) = self.registry_manifest(image, None).await?;
        let store = self.store.clone();
        let size = body.len() as u64;
        let media_type = manifest_type(&body);
        let digest = blocking::<_, ImageError>(move || Ok(store.put(&body)?)).await?;
        if has_changed {
            let id = image.id;
            self.update(move |metadata| {
                if let Some(image) = metadata.images.get_mut(&id) {
                    image.manifest = digest;
                }
                Ok(())
            })
            .await?;
        }
        Ok(Descriptor {
            media_type,
            digest,
            size,
        })
    }

    /// Returns an image's manifest for registries, and whether it differs from the stored one.
    ///
    /// The store has one blob per layer, so the stored manifest may reference a differently
    /// compressed version of it. That blob stays in the manifest only if the push `target` already
    /// has it.
    pub(super) async fn registry_manifest(
        &self,
        image: &Image,
        target: Option<&Registry>,
    ) -> Result<(Vec<u8>, bool), ImageError> {
        let (store, digest) = (self.store.clone(), image.manifest);
        let stored = blocking::<_, ImageError>(move || Ok(store.read(&digest)?)).await?;
        let mut layers = image_manifest(&stored, &image.id)?.layers;
        let mut has_changed = false;
        for (layer, diff_id) in layers.iter_mut().zip(&image.config.diff_ids) {
            if layer.media_type != PLAIN_LAYER && self.is_available(layer, target).await? {
                continue;
            }
            let own = self.registry_blob(diff_id).await?;
            *layer = own.ok_or_else(|| ImageError::Interrupted {
                reason: "a layer was removed".to_owned(),
            })?;
            has_changed = true;
        }
        if !has_changed {
            return Ok((stored, false));
        }
        let layers = layers.into_iter().map(Descriptor::into_oci_layer).collect();
        let manifest = oci_manifest(&image.config_json, layers).to_json();
        let stored: Value = serde_json::from_slice(&stored).unwrap_or_default();
        Ok((annotate(manifest, &stored["annotations"]), true))
    }

    /// Returns whether this node or the registry has a blob.
    async fn is_available(
        &self,
        blob: &Descriptor,
        registry: Option<&Registry>,
    ) -> Result<bool, ImageError> {
        match registry {
            _ if self.store.blob_path(&blob.digest).exists() => Ok(true),
            Some(registry) => Ok(registry.has_blob(blob.digest).await?),
            None => Ok(false),
        }
    }

    /// Returns the compressed blob that this node can send for a layer, or `None` if it does not
    /// have the layer.
    pub(super) async fn registry_blob(
        &self,
        diff_id: &Digest,
    ) -> Result<Option<Descriptor>, ImageError> {
        match self.blob_of(diff_id).filter(|_| self.has_layer(diff_id)) {
            Some(blob) if blob.media_type == PLAIN_LAYER => {
                Ok(Some(self.compressed(diff_id, &blob).await?))
            }
            blob => Ok(blob.map(Descriptor::into_oci_layer)),
        }
    }

    /// Returns the image that a name resolves to on a platform.
    pub fn resolve_for(
        &self,
        name: &str,
        platform: Option<&Platform>,
    ) -> Result<Arc<Image>, ImageError> {
        let view = self.view();
        let resolved = view.metadata.resolve(name)?;
        let index = resolved
            .name
            .and_then(|name| view.metadata.indexes.get(&name));
        let parts = index
            .map(|index| index.images.as_slice())
            .unwrap_or_default();
        let best = platform.and_then(|wanted| {
            let images = parts.iter().filter_map(|id| view.images.get(id));
            let suits = |image: &&Arc<Image>| wanted.suitability(&image.config.platform);
            images
                .filter(|image| suits(image).is_some())
                .max_by_key(suits)
        });
        match best {
            Some(image) => Ok(image.clone()),
            None => self.image(&resolved.id),
        }
    }

    /// Points a name back at this host's image after the same name was pulled for another platform,
    /// while keeping the other image under that name too.
    pub async fn add_variant(
        &self,
        name: &str,
        own: ImageId,
        other: ImageId,
    ) -> Result<(), ImageError> {
        let name: Reference = name.parse()?;
        let name = name
            .digest()
            .map_or_else(|| name.clone(), |digest| name.with_digest(*digest));
        self.update(move |metadata| {
            let known = metadata.indexes.remove(&name);
            let mut images = known.map_or_else(|| vec![own], |index| index.images);
            images.retain(|id| *id != other && metadata.images.contains_key(id));
            images.push(other);
            let index = IndexRecord {
                images,
                manifest: None,
                blobs: Vec::new(),
            };
            metadata.set_index(name, own, index);
            Ok(())
        })
        .await
    }
}

/// Parses the manifest of an image.
pub(super) fn image_manifest(body: &[u8], id: &ImageId) -> Result<Manifest, ImageError> {
    match Document::parse(body, None)? {
        Document::Image(manifest) => Ok(manifest),
        Document::Index(_) => Err(ImageError::NoSuchImage {
            reference: id.to_string(),
        }),
    }
}
