//! Pushes images to registries.
//!
//! ```text
//! image ─► layers that were never compressed: gzip, kept for the next push
//!       ─► layers and config that the repository lacks ─► manifest, under the name
//! ```
//!
//! A pulled image is pushed back with the same bytes, so its digest is preserved, unless the node
//! had one of its layers with a different compression and the repository lacks that layer.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt as _, TryStreamExt as _};
use tempfile::NamedTempFile;
use wharfie_sys::tasks::blocking;

use super::digest::Hashing;
use super::error::store::StoreError;
use super::index::image_manifest;
use super::manifest::{Descriptor, MAX_MANIFEST_BYTES, OCI_LAYER, manifest_type};
use super::metadata::IndexRecord;
use super::pull::CancelOnDrop;
use super::registry::{Registry, Upload};
use super::store::{ContentStore, failed};
use super::{
    Credentials, Digest, Image, ImageError, Images, LayerState, Platform, Progress, ProgressEvent,
    Reference,
};

/// Maximum number of concurrent uploads, like dockerd's `max-concurrent-uploads`.
pub(super) const MAX_CONCURRENT_UPLOADS: usize = 5;

/// The result of a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pushed {
    /// The manifest's digest.
    pub digest: Digest,
    /// The manifest's size in bytes.
    pub size: u64,
}

/// A blob being pushed to a registry.
pub(super) struct PushedBlob<'a> {
    blob: &'a Descriptor,
    /// The layer's ID, for progress reporting.
    id: Option<&'a str>,
    /// See [`Registry::upload`].
    mount_from: Option<String>,
}

impl<'a> PushedBlob<'a> {
    /// Describes a blob that no other repository has.
    pub(super) fn file(blob: &'a Descriptor) -> Self {
        Self {
            blob,
            id: None,
            mount_from: None,
        }
    }
}

impl Images {
    /// Pushes an image under one of its names: either everything that the name refers to, or only
    /// the image for `platform`.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::NoSuchImage`] or a registry error.
    pub async fn push(
        &self,
        reference: &Reference,
        platform: Option<&Platform>,
        credentials: Credentials,
        progress: &Progress,
    ) -> Result<Pushed, ImageError> {
        let image = self.resolve_for(&reference.to_string(), platform)?;
        let _no_gc = self.gc_lock.read().await;
        let repository = reference.repository();
        progress.status(
            None,
            format!("The push refers to repository [{repository}]"),
        );
        let registry = Registry::new(
            self.client()?,
            &self.registry_hosts,
            reference,
            credentials,
            self.retry_backoff,
        )?;
        let index = self.view().metadata.indexes.get(reference).cloned();
        let index = index.filter(|_| platform.is_none());
        let index = index.and_then(|index| Some((index.manifest?, index)));
        let body = match index {
            None => self.push_image(&registry, &image, progress).await?,
            Some((manifest, index)) => {
                self.push_parts(&registry, &index, progress).await?;
                self.store.read(&manifest)?
            }
        };
        let media_type = manifest_type(&body);
        registry
            .put_manifest(&reference.manifest_key(), &media_type, &body)
            .await?;
        let pushed = Pushed {
            digest: Digest::of(&body),
            size: body.len() as u64,
        };
        self.put_documents(vec![body]).await?;
        let (id, name) = (image.id, reference.with_digest(pushed.digest));
        self.update(move |metadata| {
            metadata.set_name(name, id);
            Ok(())
        })
        .await?;
        let tag = reference.manifest_key();
        let Pushed { digest, size } = pushed;
        progress.status(None, format!("{tag}: digest: {digest} size: {size}"));
        progress.publish(ProgressEvent::Pushed {
            tag,
            media_type,
            digest,
            size,
        });
        Ok(pushed)
    }

    /// Pushes the images and attestations that an index references by digest.
    async fn push_parts(
        &self,
        registry: &Registry,
        index: &IndexRecord,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        let mut manifests = Vec::new();
        for id in &index.images {
            let image = self.image(id)?;
            manifests.push(self.push_image(registry, &image, progress).await?);
        }
        for blob in &index.blobs {
            let path = self.store.blob_path(blob);
            let file = path.metadata();
            let size = file.map_err(|error| failed("read", &path, error))?.len();
            // A larger blob is a layer.
            if size <= MAX_MANIFEST_BYTES {
                let content = self.store.read(blob)?;
                if has_layers(&content) {
                    manifests.push(content);
                    continue;
                }
            }
            let blob = Descriptor {
                media_type: String::new(),
                digest: *blob,
                size,
            };
            self.push_blob(registry, PushedBlob::file(&blob), progress)
                .await?;
        }
        for manifest in &manifests {
            let key = Digest::of(manifest).to_string();
            let media_type = manifest_type(manifest);
            registry.put_manifest(&key, &media_type, manifest).await?;
        }
        self.put_documents(manifests).await
    }

    /// Pushes the layers and the config of an image. Returns its manifest.
    async fn push_image(
        &self,
        registry: &Registry,
        image: &Image,
        progress: &Progress,
    ) -> Result<Vec<u8>, ImageError> {
        let ids: Vec<String> = image.config.diff_ids.iter().map(Digest::short).collect();
        ids.iter()
            .for_each(|id| progress.layer(id, LayerState::Preparing));
        let (body, _) = self.registry_manifest(image, Some(registry)).await?;
        let manifest = image_manifest(&body, &image.id)?;
        let mut uploads = Vec::new();
        for ((layer, id), diff_id) in manifest.layers.iter().zip(&ids).zip(&image.config.diff_ids) {
            let layer = PushedBlob {
                blob: layer,
                id: Some(id.as_str()),
                mount_from: self.other_repository(registry, diff_id),
            };
            uploads.push(self.push_blob(registry, layer, progress));
        }
        let uploads = futures::stream::iter(uploads).buffer_unordered(MAX_CONCURRENT_UPLOADS);
        uploads.try_collect::<Vec<()>>().await?;
        self.push_blob(registry, PushedBlob::file(&manifest.config), progress)
            .await?;
        Ok(body)
    }

    pub(super) async fn push_blob(
        &self,
        registry: &Registry,
        pushed: PushedBlob<'_>,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        let PushedBlob {
            blob,
            id,
            mount_from,
        } = pushed;
        let report = |state| {
            if let Some(id) = id {
                progress.layer(id, state);
            }
        };
        if registry.has_blob(blob.digest).await? {
            report(LayerState::OnRegistry);
            return Ok(());
        }
        let total = blob.size;
        let sent = |current| report(LayerState::Pushing { current, total });
        let upload = registry
            .upload(
                blob,
                &self.store.blob_path(&blob.digest),
                mount_from.as_deref(),
                &sent,
            )
            .await?;
        report(match (upload, mount_from) {
            (Upload::Mounted, Some(repository)) => LayerState::Mounted { repository },
            _ => LayerState::Pushed,
        });
        Ok(())
    }

    /// Finds another repository in the registry that has the layer, as far as this node can tell
    /// from the names of images that contain it.
    fn other_repository(&self, registry: &Registry, diff_id: &Digest) -> Option<String> {
        let view = self.view();
        let mut names = view.metadata.names.iter();
        let found = names.find(|(name, id)| {
            let image = view.metadata.images.get(id);
            name.registry() == registry.name()
                && name.path() != registry.path()
                && image.is_some_and(|image| image.diff_ids.contains(diff_id))
        });
        found.map(|(name, _)| name.path().to_owned())
    }

    /// Returns the compressed form of a layer, which is created only once.
    pub(super) async fn compressed(
        &self,
        diff_id: &Digest,
        plain: &Descriptor,
    ) -> Result<Descriptor, ImageError> {
        let view = self.view();
        let known = view
            .metadata
            .layers
            .get(diff_id)
            .and_then(|layer| layer.compressed.clone());
        if let Some(known) = known.filter(|known| self.store.blob_path(&known.digest).exists()) {
            return Ok(known);
        }
        let (store, plain) = (self.store.clone(), plain.clone());
        let cancelled = CancelOnDrop::default();
        let cancel_flag = cancelled.0.clone();
        let compressed = blocking::<_, ImageError>(move || {
            let (digest, size, file) = gzip(&store, &plain, cancel_flag)?.finish();
            store.keep(file.into_temp_path(), &digest)?;
            let media_type = format!("{OCI_LAYER}+gzip");
            Ok(Descriptor {
                media_type,
                digest,
                size,
            })
        })
        .await?;
        let (diff_id, record) = (*diff_id, compressed.clone());
        self.update(move |metadata| {
            if let Some(layer) = metadata.layers.get_mut(&diff_id) {
                layer.compressed = Some(record);
            }
            Ok(())
        })
        .await?;
        Ok(compressed)
    }
}

/// The output of a compression, which fails once the push is interrupted.
struct Interruptible<W> {
    target: W,
    cancelled: Arc<AtomicBool>,
}

impl<W: Write> Write for Interruptible<W> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the push was interrupted"));
        }
        self.target.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.target.flush()
    }
}

fn gzip(
    store: &ContentStore,
    plain: &Descriptor,
    cancelled: Arc<AtomicBool>,
) -> Result<Hashing<NamedTempFile>, StoreError> {
    let file = Interruptible {
        target: Hashing::new(store.temporary()?),
        cancelled,
    };
    let encoder = GzEncoder::new(file, Compression::default());
    let source = store.blob_path(&plain.digest);
    let failed = |error| failed("compress", &source, error);
    let encoder = match File::open(&source) {
        Ok(mut archive) => {
            let mut encoder = encoder;
            io::copy(&mut archive, &mut encoder).map_err(failed)?;
            encoder
        }
        Err(_) => store.pack_layer(plain, encoder)?,
    };
    Ok(encoder.finish().map_err(failed)?.target)
}

/// Returns whether the body is a manifest. Statements are also JSON.
fn has_layers(body: &[u8]) -> bool {
    let value: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    value.is_some_and(|value| value.get("layers").is_some())
}
