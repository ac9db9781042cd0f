//! Pulls an image from other nodes, and describes this node's images for them.
//!
//! ```text
//! id ──► config, whose digest is the id ──► digests of the unpacked layers ─┐
//! manifests, one from each provider ──► a blob of each layer ──► download ─► verify ─► unpack ─► verify
//! ```
//!
//! No node is trusted: every byte is tied to the image ID through digests, so any node may send it.
//! The image gets a digest reference only if a provider proves it. Each layer starts at a different
//! provider. If one fails, the download resumes at the next provider if it has the same blob, and
//! starts over if it has the layer with a different compression.
//!
//! A layer is first requested as a [`delta`]. Its blob is the last resort.
//!
//! This module does not know how a node is reached; see [`ImageProviders`].

mod delta;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{BoxFuture, try_join_all};
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};
use thiserror::Error;
use tokio::time::timeout;
use wharfie_sys::tasks::{blocking, spawn_blocking};

use super::config::ImageConfig;
use super::digest::Hashing;
use super::error::peer::PeerPullError;
use super::error::store::StoreError;
use super::manifest::{
    Descriptor, Document, MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, Manifest, ManifestError,
    oci_manifest,
};
use super::store::failed;
use super::{
    Digest, DigestProof, Image, ImageError, ImageId, Images, LayerState, Platform, Progress,
    Reference,
};

/// Stall timeout, shorter than for registries, which are farther away.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of attempts per blob and provider.
const MAX_ATTEMPTS: u32 = 2;
/// If all providers stay busy for this long, the caller looks for new ones: the nodes that were
/// served first.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a round in which all providers were busy.
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The content of a blob, in chunks.
pub type BlobStream = BoxStream<'static, io::Result<Bytes>>;

/// A way to read blobs of one image from the nodes that have it. Nodes are numbered from 0.
pub trait ImageProviders: Send + Sync {
    /// Reads a blob starting at byte `offset`. This is not an `async fn` because the compiler takes
    /// seconds to check one here.
    fn open_blob(
        &self,
        provider: usize,
        blob: Digest,
        offset: u64,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>>;

    /// Reads the frames of a layer's delta.
    fn open_delta(
        &self,
        provider: usize,
        request: DeltaRequest,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeltaRequest {
    pub layer: Digest,
    /// The receiver's layers that the delta may refer to.
    pub bases: Vec<Digest>,
    /// The first byte of the archive that is still missing.
    pub offset: u64,
    /// Whether it may come from a node that is still receiving it. The receiver then passes it on too.
    pub may_relay: bool,
}

/// The reason a provider did not send a blob.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BlobError {
    #[error("too many uploads are in progress")]
    Busy,
    #[error("{0}")]
    Failed(String),
}

/// The manifest of an image as one node has it. Layers may be compressed differently on each node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerManifest {
    manifest: Manifest,
    proof: DigestProof,
    /// The layers that the node can send as deltas, with the sizes of their archives in bytes.
    deltas: BTreeMap<Digest, u64>,
}

/// The JSON of a [`PeerManifest`]: an OCI manifest with more fields.
#[derive(Serialize, Deserialize)]
struct Wire {
    #[serde(flatten)]
    manifest: serde_json::Map<String, serde_json::Value>,
    #[serde(default)]
    proof: DigestProof,
    #[serde(default)]
    deltas: BTreeMap<Digest, u64>,
}

/// The nodes that have an image: their manifests and a way to read their blobs, both indexed by
/// provider number.
pub struct PeerSources<'a> {
    pub manifests: &'a [PeerManifest],
    pub providers: &'a dyn ImageProviders,
}

impl PeerManifest {
    pub const MAX_BYTES: usize = MAX_MANIFEST_BYTES as usize;

    /// Parses what [`Images::peer_manifest`] returned on another node.
    ///
    /// # Errors
    ///
    /// Returns [`PeerPullError`] if the input is not a manifest or belongs to another image.
    pub fn parse(text: &[u8], id: &ImageId) -> Result<Self, PeerPullError> {
        match Document::parse(text, None)? {
            Document::Image(manifest) if manifest.config.digest == *id => {
                let Wire { proof, deltas, .. } =
                    serde_json::from_slice(text).map_err(ManifestError::from)?;
                Ok(Self {
                    manifest,
                    proof,
                    deltas,
                })
            }
            Document::Image(_) | Document::Index(_) => Err(PeerPullError::OtherImage),
        }
    }
}

impl Images {
    /// Returns an image's manifest for other nodes, or `None` if the image is not on this node.
    pub async fn peer_manifest(&self, id: &ImageId) -> Option<Vec<u8>> {
        let manifest = serde_json::from_slice(&self.local_manifest(id)?.to_json()).ok()?;
        let proof = self.digest_proof(id).await;
        let (store, image) = (self.store.clone(), self.image(id).ok()?);
        let deltas = spawn_blocking(move || {
            let layers = image.config.diff_ids.iter();
            layers
                .filter_map(|layer| Some((*layer, store.read_split(layer).ok()?.size)))
                .collect()
        });
        serde_json::to_vec(&Wire {
            manifest,
            proof,
            deltas: deltas.await.ok()?,
        })
        .ok()
    }

    /// Returns whether this node has the image.
    pub fn contains(&self, id: &ImageId) -> bool {
        self.image(id).is_ok()
    }

    /// Returns the file for a blob that is part of an image on this node.
    pub async fn blob_path(&self, id: &ImageId, blob: &Digest) -> Option<PathBuf> {
        let _no_gc = self.gc_lock.read().await;
        let manifest = self.local_manifest(id)?;
        let mut blobs = manifest.layers.into_iter().chain([manifest.config]);
        let descriptor = blobs.find(|descriptor| descriptor.digest == *blob)?;
        let store = self.store.clone();
        let path = blocking::<_, ImageError>(move || Ok(store.layer_blob(&descriptor)?));
        let path = path.await;
        path.inspect_err(|error| tracing::warn!(%error, "cannot pack a layer for another node"))
            .ok()
    }

    /// Lists the blobs that the layers were unpacked from on this node. The image's original
    /// manifest may reference different blobs if it shares a layer with another image.
    pub(super) fn local_manifest(&self, id: &ImageId) -> Option<Manifest> {
        let image = self.image(id).ok()?;
        let view = self.view();
        let layers = (image.config.diff_ids.iter())
            .map(|layer| Some(view.metadata.layers.get(layer)?.blob.clone()))
            .collect::<Option<Vec<Descriptor>>>()?;
        Some(oci_manifest(&image.config_json, layers))
    }

    /// Pulls an image from other nodes, and gives it these names, except for digests that no provider proves.
    ///
    /// # Errors
    ///
    /// [`ImageError::PeerPull`] when no node could send some part; the layers that are complete stay for
    /// the next attempt. [`ImageError::Platform`] when the image does not run on this platform.
    pub async fn pull_from_peers(
        &self,
        id: &ImageId,
        names: Vec<Reference>,
        platform: &Platform,
        sources: PeerSources<'_>,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        // Several containers may need the same image concurrently; the first one pulls it.
        let lock = self.layer_lock(id);
        let _lock = lock.lock().await;
        if let Ok(image) = self.image(id) {
            return Ok(image);
        }
        let _no_gc = self.gc_lock.read().await;
        let pull = PeerPull {
            images: self,
            id: *id,
            sources,
            progress,
        };
        let config_json = pull.config(id).await?;
        let config = ImageConfig::parse(&config_json)?;
        if platform.suitability(&config.platform).is_none() {
            return Err(ImageError::Platform {
                reference: names.first().map_or_else(String::new, ToString::to_string),
                wanted: platform.clone(),
                offered: vec![config.platform],
            });
        }
        let bases = self.delta_bases(names.first(), &config.diff_ids);
        let layers = config.diff_ids.iter().enumerate();
        try_join_all(layers.map(|(index, diff_id)| pull.layer(index, diff_id, &bases))).await?;
        let blobs = (config.diff_ids.iter())
            .filter_map(|diff_id| self.blob_of(diff_id))
            .collect();
        let manifest = oci_manifest(&config_json, blobs).to_json();
        let names = pull.proven_names(id, names).await?;
        self.add_image(config_json, manifest, config.diff_ids, names)
            .await
    }
}

/// The pull of one image.
struct PeerPull<'a> {
    images: &'a Images,
    id: ImageId,
    sources: PeerSources<'a>,
    progress: &'a Progress,
}

/// A partially downloaded blob.
struct PartialBlob {
    digest: Digest,
    file: Hashing<NamedTempFile>,
}

/// An error while downloading a blob.
enum DownloadError {
    /// Another provider may succeed.
    Provider(BlobError),
    /// This node cannot store the blob.
    Store(StoreError),
}

impl From<BlobError> for DownloadError {
    fn from(error: BlobError) -> Self {
        Self::Provider(error)
    }
}

impl From<StoreError> for DownloadError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl PeerPull<'_> {
    fn manifest(&self, provider: usize) -> Option<&Manifest> {
        self.sources
            .manifests
            .get(provider)
            .map(|peer| &peer.manifest)
    }

    /// Keeps the tags, and the digest references whose proof a provider has sent. Stores those proofs.
    async fn proven_names(
        &self,
        id: &ImageId,
        names: Vec<Reference>,
    ) -> Result<Vec<Reference>, ImageError> {
        let mut proven = Vec::new();
        for name in names {
            if let Some(digest) = name.digest() {
                let mut peers = self.sources.manifests.iter();
                let Some(chain) = peers.find_map(|peer| peer.proof.chain(digest, id)) else {
                    continue;
                };
                self.images.put_documents(chain).await?;
            }
            proven.push(name);
        }
        Ok(proven)
    }

    async fn config(&self, id: &ImageId) -> Result<Vec<u8>, ImageError> {
        let mut queue = ProviderQueue::new(self.sources.manifests.len(), "config");
        loop {
            let provider = queue.next().await?;
            let blob = self.manifest(provider).map(|manifest| &manifest.config);
            let blob = blob.filter(|blob| blob.size <= MAX_CONFIG_BYTES && blob.digest == *id);
            let Some(blob) = blob else {
                queue.reject("the config is too large");
                continue;
            };
            match self.download(provider, blob, &mut None, |_| {}).await {
                Ok(file) => {
                    let content = std::fs::read(&file);
                    return content.map_err(|error| failed("read", &file, error).into());
                }
                Err(DownloadError::Provider(error)) => queue.retry_later(provider, error),
                Err(DownloadError::Store(error)) => return Err(error.into()),
            }
        }
    }

    async fn layer(
        &self,
        index: usize,
        diff_id: &Digest,
        bases: &[Digest],
    ) -> Result<(), ImageError> {
        let (images, short_id) = (self.images, diff_id.short());
        // Two images that share a layer may be pulled at the same time.
        let lock = images.layer_lock(diff_id);
        let _lock = lock.lock().await;
        if images.has_layer(diff_id) {
            self.progress.layer(&short_id, LayerState::AlreadyExists);
            return Ok(());
        }
        self.progress.layer(&short_id, LayerState::Waiting);
        let _permit = images.downloads.acquire().await;
        if Box::pin(self.try_deltas(*diff_id, bases)).await? {
            return Ok(());
        }
        let part = format!("layer {diff_id}");
        let mut queue = ProviderQueue::new(self.sources.manifests.len(), &part);
        let mut partial = None;
        loop {
            let provider = queue.next().await?;
            let manifest = self.manifest(provider);
            let Some(blob) = manifest.and_then(|manifest| manifest.layers.get(index)) else {
                queue.reject("the manifest does not reference it");
                continue;
            };
            let total = blob.size;
            let on_bytes = |current| {
                let state = LayerState::Downloading { current, total };
                self.progress.layer(&short_id, state);
            };
            let downloaded = self.download(provider, blob, &mut partial, on_bytes).await;
            let file = match downloaded {
                Ok(file) => file,
                Err(DownloadError::Provider(error)) => {
                    queue.retry_later(provider, error);
                    continue;
                }
                Err(DownloadError::Store(error)) => return Err(error.into()),
            };
            let unpacked =
                images.unpack_layer(file, blob.clone(), *diff_id, &short_id, self.progress);
            match unpacked.await {
                // The blob is intact, but the manifest has named a wrong one for this layer.
                Err(ImageError::Store(
                    error @ (StoreError::Digest { .. }
                    | StoreError::Size { .. }
                    | StoreError::Layer { .. }),
                )) => queue.reject(&error.to_string()),
                unpacked => return unpacked,
            }
        }
    }

    /// Downloads a blob and verifies it. Resumes `partial` if that is the same blob, and leaves in it
    /// what has arrived when the download fails.
    async fn download(
        &self,
        provider: usize,
        blob: &Descriptor,
        partial: &mut Option<PartialBlob>,
        on_bytes: impl Fn(u64),
    ) -> Result<TempPath, DownloadError> {
        let started = partial
            .take()
            .filter(|partial| partial.digest == blob.digest);
        let mut target = match started {
            Some(started) => started,
            None => PartialBlob {
                digest: blob.digest,
                file: Hashing::new(self.images.store.temporary()?),
            },
        };
        if let Err(error) = self.receive(provider, blob, &mut target, on_bytes).await {
            *partial = Some(target);
            return Err(error);
        }
        let (digest, _, file) = target.file.finish();
        if digest != blob.digest {
            return Err(provider_error("the content does not match its digest"));
        }
        Ok(file.into_temp_path())
    }

    async fn receive(
        &self,
        provider: usize,
        blob: &Descriptor,
        target: &mut PartialBlob,
        on_bytes: impl Fn(u64),
    ) -> Result<(), DownloadError> {
        let offset = target.file.length();
        let stream = (self.sources.providers).open_blob(provider, blob.digest, offset);
        let mut chunks = stream.await?;
        loop {
            let Ok(chunk) = timeout(STALL_TIMEOUT, chunks.next()).await else {
                return Err(provider_error("the node has stopped sending"));
            };
            let Some(chunk) = chunk else { break };
            let chunk = chunk.map_err(|error| provider_error(&error.to_string()))?;
            if target.file.length() + chunk.len() as u64 > blob.size {
                return Err(provider_error(
                    "the content exceeds the size in the manifest",
                ));
            }
            let path = self.images.store.blob_path(&blob.digest);
            let written = target.file.append(&chunk);
            written.map_err(|error| failed("write", &path, error))?;
            on_bytes(target.file.length());
        }
        if target.file.length() < blob.size {
            return Err(provider_error("the connection was closed early"));
        }
        Ok(())
    }
}

fn provider_error(reason: &str) -> DownloadError {
    DownloadError::Provider(BlobError::Failed(reason.to_owned()))
}

/// The providers to ask for one blob, in turn.
struct ProviderQueue {
    /// The config or layer being fetched, for error messages.
    part: String,
    /// Providers with the attempts that they have left.
    waiting: VecDeque<(usize, u32)>,
    /// Attempts left for the current provider, including this one.
    attempts: u32,
    /// Number of consecutive providers that were busy.
    busy: usize,
    waited: Duration,
    last_error: String,
}

impl ProviderQueue {
    /// Starts at a random provider, so that an image's parts come from several providers.
    fn new(providers: usize, part: &str) -> Self {
        let mut waiting: VecDeque<_> = (0..providers).map(|index| (index, MAX_ATTEMPTS)).collect();
        if providers > 0 {
            waiting.rotate_left(rand::random_range(0..providers));
        }
        Self {
            part: part.to_owned(),
            waiting,
            attempts: 0,
            busy: 0,
            waited: Duration::ZERO,
            last_error: "no node has it".to_owned(),
        }
    }

    async fn next(&mut self) -> Result<usize, PeerPullError> {
        let Some((provider, attempts)) = self.waiting.pop_front() else {
            return Err(PeerPullError::Failed {
                part: self.part.clone(),
                reason: self.last_error.clone(),
            });
        };
        if self.busy > self.waiting.len() {
            if self.waited >= BUSY_TIMEOUT {
                return Err(PeerPullError::Busy);
            }
            // Add jitter so that waiting nodes do not all retry at the same time.
            let pause = BUSY_RETRY_INTERVAL.mul_f64(rand::random_range(0.5..1.5));
            tokio::time::sleep(pause).await;
            self.waited += pause;
            self.busy = 0;
        }
        self.attempts = attempts;
        Ok(provider)
    }

    /// Requeues a provider unless it has used up its attempts. A busy response does not count as an
    /// attempt.
    fn retry_later(&mut self, provider: usize, error: BlobError) {
        match error {
            BlobError::Busy => {
                self.busy += 1;
                self.waiting.push_back((provider, self.attempts));
            }
            BlobError::Failed(reason) => {
                self.busy = 0;
                if self.attempts > 1 {
                    self.waiting.push_back((provider, self.attempts - 1));
                }
                self.last_error = reason;
            }
        }
    }

    /// Drops the provider that was asked last.
    fn reject(&mut self, reason: &str) {
        self.busy = 0;
        reason.clone_into(&mut self.last_error);
    }
}

#[cfg(test)]
mod tests;
