//! Pulls an image from its registry into the store.
//!
//! ```text
//! manifest ─► (index ─► manifest of the platform) ─► config ─► layers ─► metadata
//!                                          each: download ─► verify ─► unpack ─► verify
//! ```
//!
//! Three layers are downloaded at a time, and unpacked while others are still downloading. A layer
//! that any image of this host has is not downloaded again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use tempfile::TempPath;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::blocking;

use super::config::{ConfigError, ImageConfig};
use super::manifest::{self, Descriptor, Document, IndexEntry, Manifest, ManifestError};
use super::registry::{DownloadEvent, FetchedManifest, Registry};
use super::{
    Digest, Image, ImageError, Images, LayerState, Platform, Progress, PullOptions, Reference,
    RemoteImage,
};
use crate::metadata::{ImageRecord, LayerRecord, LayerRecords};
use crate::variants;

/// The manifest and the config of an image, before its layers are pulled.
struct ResolvedImage {
    manifest: Manifest,
    manifest_json: Vec<u8>,
    /// The indexes that lead to the manifest.
    indexes: Vec<Vec<u8>>,
    config: ImageConfig,
    config_json: Vec<u8>,
    /// The index digest if the reference resolved to an index, otherwise the manifest digest.
    digest: Digest,
    /// That document's media type and size in bytes.
    document: (String, u64),
    /// All platforms in the index.
    platforms: Vec<Platform>,
    /// The platform under which the index lists this image, or else the one in its config.
    platform: Platform,
}

impl ResolvedImage {
    fn into_remote_image(self) -> RemoteImage {
        let sizes = self.manifest.layers.iter().map(|layer| layer.size);
        let id = Digest::of(&self.config_json);
        RemoteImage {
            variants: variants::collect(&self.platforms, [(&self.platform, id)]),
            layers: self.config.diff_ids.iter().copied().zip(sizes).collect(),
            id,
            digest: self.digest,
            document: Some(self.document),
            exposed_ports: self.config.defaults.exposed_ports,
            volumes: self.config.defaults.volumes,
            platforms: self.platforms,
        }
    }
}

/// Logs a mirror failure. A mirror may be down or lack the image, in which case the next one is
/// tried, and finally the registry.
fn log_mirror_failure(mirror: &Registry, reference: &Reference, error: &ImageError) {
    let (mirror, error) = (mirror.name(), ErrorChain(error).to_string());
    tracing::info!(image = %reference, mirror, error, "cannot use this mirror, trying the next one or the registry");
}

impl Images {
    /// Pulls without looking for the same pull in flight.
    pub(super) async fn pull_once(
        &self,
        reference: &Reference,
        options: &PullOptions,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        for mirror in self.mirrors(reference)? {
            match self.pull_from(&mirror, reference, options, progress).await {
                Err(error) => log_mirror_failure(&mirror, reference, &error),
                pulled => return pulled,
            }
        }
        let registry = self.registry(reference, options)?;
        self.pull_from(&registry, reference, options, progress)
            .await
    }

    async fn pull_from(
        &self,
        registry: &Registry,
        reference: &Reference,
        options: &PullOptions,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        let key = reference.manifest_key();
        progress.status(Some(&key), format!("Pulling from {}", reference.path()));
        // The garbage collector must not remove layers of an image that is not complete yet.
        let _no_gc = self.gc_lock.read().await;
        let resolved = self.resolve_in(registry, reference, options).await?;
        let id = Digest::of(&resolved.config_json);
        if options.expected.is_some_and(|expected| expected != id) {
            return Err(ImageError::TagMoved {
                reference: reference.to_string(),
            });
        }
        // An image with a corrupt config is in the metadata but unreadable, so it is added again.
        let is_readable = self.image(&id).is_ok();
        let layers = (resolved.manifest.layers.iter()).zip(&resolved.config.diff_ids);
        try_join_all(
            layers.map(|(blob, diff_id)| self.pull_layer(registry, blob, diff_id, progress)),
        )
        .await?;

        let names = match reference.digest() {
            None => vec![reference.clone(), reference.with_digest(resolved.digest)],
            Some(digest) => vec![reference.with_digest(*digest)],
        };
        let has_names = names
            .iter()
            .all(|name| self.view().metadata.names.get(name) == Some(&id));
        let status = if is_readable && has_names {
            self.mark_updated(id).await?;
            "Image is up to date"
        } else {
            self.put_documents(resolved.indexes).await?;
            let (config, manifest) = (resolved.config_json, resolved.manifest_json);
            self.add_image(config, manifest, resolved.config.diff_ids, names)
                .await?;
            "Downloaded newer image"
        };
        progress.status(None, format!("Digest: {}", resolved.digest));
        progress.status(None, format!("Status: {status} for {reference}"));
        self.image(&id)
    }

    /// Resolves a name in its registry, without pulling any layer.
    ///
    /// # Errors
    ///
    /// As [`Images::pull`].
    pub async fn resolve_remote(
        &self,
        reference: &Reference,
        options: &PullOptions,
    ) -> Result<RemoteImage, ImageError> {
        for mirror in self.mirrors(reference)? {
            match self.resolve_in(&mirror, reference, options).await {
                Err(error) => log_mirror_failure(&mirror, reference, &error),
                Ok(resolved) => return Ok(resolved.into_remote_image()),
            }
        }
        let registry = self.registry(reference, options)?;
        let resolved = self.resolve_in(&registry, reference, options).await?;
        Ok(resolved.into_remote_image())
    }

    /// Returns the mirrors to try before the registry itself.
    fn mirrors(&self, reference: &Reference) -> Result<Vec<Registry>, ImageError> {
        let hosts = &self.registry_hosts;
        let mirror = |url| {
            let client = self.client()?;
            Ok(Registry::mirror(
                client,
                hosts,
                url,
                reference,
                self.retry_backoff,
            )?)
        };
        hosts.mirrors(reference).iter().map(mirror).collect()
    }

    pub(super) fn registry(
        &self,
        reference: &Reference,
        options: &PullOptions,
    ) -> Result<Registry, ImageError> {
        let (client, credentials) = (self.client()?, options.credentials.clone());
        let registry = Registry::new(
            client,
            &self.registry_hosts,
            reference,
            credentials,
            self.retry_backoff,
        )?;
        Ok(registry)
    }

    /// Follows the reference to the manifest for the platform, and reads the config.
    async fn resolve_in(
        &self,
        registry: &Registry,
        reference: &Reference,
        options: &PullOptions,
    ) -> Result<ResolvedImage, ImageError> {
        let wanted = options.platform.clone().unwrap_or_else(Platform::host);
        let mut fetched = registry.manifest(&reference.manifest_key()).await?;
        let digest = fetched.digest;
        let media_type = fetched.content_type.clone().unwrap_or_default();
        let document = (media_type, fetched.body.len() as u64);
        let mut indexes = Vec::new();
        let (mut platforms, mut listed_as) = (Vec::new(), None);
        let manifest = loop {
            let FetchedManifest {
                body, content_type, ..
            } = &fetched;
            match Document::parse(body, content_type.as_deref())? {
                Document::Image(manifest) => break manifest,
                // Nested indexes are valid, but endless ones are an attack.
                Document::Index(_) if indexes.len() == 2 => {
                    return Err(ManifestError::Nested.into());
                }
                Document::Index(index) => {
                    indexes.push(body.clone());
                    let offered = index.iter().filter_map(|entry| entry.platform.clone());
                    // Attestations have the platform `unknown/unknown`.
                    platforms.extend(offered.filter(|platform| platform.os != "unknown"));
                    let selected = select(&index, &wanted, reference)?;
                    let entry = manifest::select(&index, &wanted);
                    listed_as = entry.and_then(|entry| entry.platform.clone()).or(listed_as);
                    fetched = registry.manifest(&selected.to_string()).await?;
                }
            }
        };
        let config_json = registry
            .small_blob(&manifest.config, manifest::MAX_CONFIG_BYTES)
            .await?;
        let config = ImageConfig::parse(&config_json)?;
        if config.diff_ids.len() != manifest.layers.len() {
            let (config, manifest) = (config.diff_ids.len(), manifest.layers.len());
            return Err(ConfigError::LayerCount { config, manifest }.into());
        }
        // As in Docker, without an explicit platform the image is accepted regardless of its
        // platform.
        if options.platform.is_some() && wanted.suitability(&config.platform).is_none() {
            return Err(ImageError::Platform {
                reference: reference.to_string(),
                wanted,
                offered: vec![config.platform],
            });
        }
        if platforms.is_empty() {
            platforms.push(config.platform.clone());
        }
        Ok(ResolvedImage {
            platform: listed_as.unwrap_or_else(|| config.platform.clone()),
            manifest,
            manifest_json: fetched.body,
            indexes,
            config,
            config_json,
            digest,
            document,
            platforms,
        })
    }

    pub(super) async fn pull_layer(
        &self,
        registry: &Registry,
        blob: &Descriptor,
        diff_id: &Digest,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        let id = blob.digest.short();
        if self.has_layer(diff_id) {
            progress.layer(&id, LayerState::AlreadyExists);
            return Ok(());
        }
        progress.layer(&id, LayerState::Waiting);
        // Two images that share a layer may be pulled at the same time.
        let lock = self.layer_lock(diff_id);
        let _lock = lock.lock().await;
        if self.has_layer(diff_id) {
            progress.layer(&id, LayerState::AlreadyExists);
            return Ok(());
        }
        let permit = self.downloads.acquire().await;
        let total = blob.size;
        let file = registry
            .download(blob, &self.store, |event| match event {
                DownloadEvent::Received(current) => {
                    progress.layer(&id, LayerState::Downloading { current, total })
                }
                DownloadEvent::RetryIn(after) => {
                    progress.layer(&id, LayerState::Retrying { after })
                }
            })
            .await?;
        drop(permit);
        progress.layer(&id, LayerState::Downloaded);
        self.unpack_layer(file, blob.clone(), *diff_id, &id, progress)
            .await
    }

    /// Unpacks a blob, and adds it to the store if its content is the layer `diff_id`.
    pub(super) async fn unpack_layer(
        &self,
        file: TempPath,
        blob: Descriptor,
        diff_id: Digest,
        id: &str,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        super::store::verify_size(&file, &blob)?;
        let permit = self.unpacks.acquire().await;
        progress.layer(
            id,
            LayerState::Extracting {
                current: 0,
                total: blob.size,
            },
        );
        let (store, limits) = (self.store.clone(), self.limits);
        let cancelled = CancelOnDrop::default();
        let cancel_flag = cancelled.0.clone();
        let digest = blob.digest;
        let (writer, layer_id, total) = (progress.clone(), id.to_owned(), blob.size);
        let unpacked = blocking::<_, ImageError>(move || {
            let opened = std::fs::File::open(&file)
                .map_err(|error| super::store::failed("read", &file, error))?;
            let reader = CountingReader {
                inner: opened,
                count: 0,
                on_read: |current| {
                    writer.layer(&layer_id, LayerState::Extracting { current, total });
                },
            };
            let unpacked = store.unpack(reader, &digest, Some(&diff_id), limits, &cancel_flag)?;
            store.keep_layer_blob(file, &digest)?;
            Ok(unpacked)
        })
        .await?;
        drop(permit);
        self.pending_layers()
            .insert(diff_id, LayerRecord::new(blob, unpacked));
        progress.layer(id, LayerState::Complete);
        Ok(())
    }

    /// Records that the image is still the current one for its name in the registry.
    async fn mark_updated(&self, id: Digest) -> Result<(), ImageError> {
        self.update(move |metadata| {
            if let Some(record) = metadata.images.get_mut(&id) {
                record.updated = now();
                (record.is_cached, record.second_copy) = (false, None);
            }
            Ok(())
        })
        .await
    }

    /// Adds an image whose layers are all unpacked to the metadata.
    pub(super) async fn add_image(
        &self,
        config_json: Vec<u8>,
        manifest_json: Vec<u8>,
        diff_ids: Vec<Digest>,
        names: Vec<Reference>,
    ) -> Result<Arc<Image>, ImageError> {
        let known = LayerRecords::new();
        self.add_image_with(config_json, manifest_json, diff_ids, known, names)
            .await
    }

    /// Like `add_image`, but `known` describes layers that the metadata may have lost in the
    /// meantime.
    pub(super) async fn add_image_with(
        &self,
        config_json: Vec<u8>,
        manifest_json: Vec<u8>,
        diff_ids: Vec<Digest>,
        known: LayerRecords,
        names: Vec<Reference>,
    ) -> Result<Arc<Image>, ImageError> {
        // The store must not get an image that it cannot read again.
        ImageConfig::parse(&config_json)?;
        let (store, layers) = (self.store.clone(), diff_ids.clone());
        let pending_layers = self.pending_layers().clone();
        let (id, manifest) = blocking::<_, ImageError>(move || {
            for (index, layer) in layers.iter().enumerate() {
                if let Some(record) = pending_layers.get(layer) {
                    store.inherit_ownership(&layers[..=index], &record.implied)?;
                }
            }
            Ok((store.put(&config_json)?, store.put(&manifest_json)?))
        })
        .await?;
        let record = ImageRecord {
            manifest,
            diff_ids,
            updated: now(),
            is_cached: false,
            second_copy: None,
            build: None,
        };
        self.update(move |metadata| {
            metadata.layers.extend(known);
            metadata.add(id, record, names);
            Ok(())
        })
        .await?;
        self.image(&id)
    }
}

pub(super) fn select(
    index: &[IndexEntry],
    wanted: &Platform,
    reference: &Reference,
) -> Result<Digest, ImageError> {
    let selected = manifest::select(index, wanted).map(|entry| entry.content.digest);
    selected.ok_or_else(|| ImageError::Platform {
        reference: reference.to_string(),
        wanted: wanted.clone(),
        offered: index
            .iter()
            .filter_map(|entry| entry.platform.clone())
            .filter(|platform| platform.os != "unknown")
            .collect(),
    })
}

/// Stops the unpacking thread when its pull is cancelled.
#[derive(Default)]
pub(super) struct CancelOnDrop(pub(super) Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Reports the number of bytes that were read so far.
struct CountingReader<R, F> {
    inner: R,
    count: u64,
    on_read: F,
}

impl<R: std::io::Read, F: FnMut(u64)> std::io::Read for CountingReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.count += read as u64;
        (self.on_read)(self.count);
        Ok(read)
    }
}

/// Returns the current time in seconds since the Unix epoch.
pub(super) fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}
