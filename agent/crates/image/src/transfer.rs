//! Chooses the bases of [deltas](crate::delta), and sends layers as deltas.
//!
//! The receiver offers its layers that may be earlier versions. Of those that the sender has too, it takes
//! the most similar one.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::{OwnedRwLockReadGuard, mpsc};
use wharfie_sys::tasks::{blocking, spawn_blocking};

use crate::delta::Encoder;
use crate::metadata::MetadataStore;
use crate::store::failed;
use crate::{BlobStream, Digest, Image, ImageError, ImageId, Images, Reference};

/// The number of layers that a receiver offers.
pub const MAX_DELTA_BASES: usize = 48;
/// The number of those whose files are compared with one layer's.
const MAX_COMPARED_BASES: usize = 8;
/// A base is at most this many times larger or smaller than the layer.
const MAX_SIZE_RATIO: u64 = 8;

/// A delta that is ready to be sent.
pub struct DeltaUpload {
    encoder: Encoder,
    no_gc: OwnedRwLockReadGuard<()>,
}

impl DeltaUpload {
    pub fn base(&self) -> Option<Digest> {
        self.encoder.base()
    }

    /// Returns the frames from byte `offset` of the archive on.
    pub fn into_stream(self, offset: u64) -> BlobStream {
        let (frame_tx, mut frame_rx) = mpsc::channel(1);
        // The thread ends with the layer, or when the stream is dropped.
        let _detached = spawn_blocking(move || {
            let _no_gc = self.no_gc;
            let mut send = |frame| {
                frame_tx
                    .blocking_send(Ok(Bytes::from(frame)))
                    .map_err(|_| io::ErrorKind::BrokenPipe.into())
            };
            if let Err(error) = self.encoder.run(offset, &mut send)
                && !frame_tx.is_closed()
            {
                // The receiver notices that the delta is incomplete.
                tracing::warn!(%error, "cannot read a layer for another node");
            }
        });
        futures::stream::poll_fn(move |context| frame_rx.poll_recv(context)).boxed()
    }
}

impl Images {
    /// Returns the layers to offer as bases for an image, the most promising first.
    pub fn delta_bases(&self, name: Option<&Reference>, layers: &[Digest]) -> Vec<Digest> {
        let rank = |image: &Arc<Image>| {
            let mut names = image.tags.iter().chain(&image.digests);
            let is_beside = name.is_some_and(|name| names.any(|known| known.is_beside(name)));
            let shared = image
                .config
                .diff_ids
                .iter()
                .filter(|layer| layers.contains(layer))
                .count();
            Reverse((is_beside, shared, image.updated))
        };
        let mut images = self.list();
        images.sort_by_cached_key(rank);
        let mut seen = BTreeSet::from_iter(layers);
        let all = images
            .iter()
            .flat_map(|image| image.config.diff_ids.iter().rev());
        all.filter(|layer| seen.insert(layer) && self.store.has_split(layer))
            .take(MAX_DELTA_BASES)
            .copied()
            .collect()
    }

    /// Prepares the delta of a layer. Returns `None` if the image lacks the layer, or only its blob can be sent.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError`] if the image is missing or unreadable.
    pub async fn open_delta(
        &self,
        image: &ImageId,
        layer: Digest,
        bases: &[Digest],
    ) -> Result<Option<DeltaUpload>, ImageError> {
        let no_gc = self.gc_lock.clone().read_owned().await;
        if !self.image(image)?.config.diff_ids.contains(&layer) || !self.store.has_split(&layer) {
            return Ok(None);
        }
        let (store, bases) = (
            self.store.clone(),
            plausible_bases(&self.view().metadata, &layer, bases),
        );
        blocking(move || {
            Ok(Some(DeltaUpload {
                encoder: store.encoder(&layer, &bases)?,
                no_gc,
            }))
        })
        .await
    }

    /// Returns the number of bytes that a layer takes on a slow link to a node that offers `bases`.
    ///
    /// # Errors
    ///
    /// As [`Self::open_delta`].
    pub async fn transfer_size(
        &self,
        image: &ImageId,
        layer: Digest,
        bases: &[Digest],
    ) -> Result<u64, ImageError> {
        let Some(DeltaUpload {
            encoder,
            no_gc: _no_gc,
        }) = self.open_delta(image, layer, bases).await?
        else {
            let blob = self
                .blob_of(&layer)
                .ok_or_else(|| ImageError::NoSuchImage {
                    reference: image.to_string(),
                })?;
            return Ok(blob.size);
        };
        let path = self.store.layer_path(&layer);
        blocking(move || {
            Ok(encoder
                .measure()
                .map_err(|error| failed("read", &path, error))?)
        })
        .await
    }

    /// Returns a delta that this node is still receiving, from its first frame on.
    pub fn relay_delta(&self, image: ImageId, layer: Digest) -> Option<BlobStream> {
        Some(
            self.arriving
                .lock()
                .get(&(image, layer))?
                .upgrade()?
                .follow(),
        )
    }
}

/// Returns the first offered bases that this store has, and whose size is near the layer's.
pub(crate) fn plausible_bases(
    metadata: &MetadataStore,
    layer: &Digest,
    offered: &[Digest],
) -> Vec<Digest> {
    let size = |layer| metadata.layers.get(layer).map(|record| record.size);
    let is_near = |(one, other): (u64, u64)| one.max(other) / MAX_SIZE_RATIO <= one.min(other);
    let near = offered
        .iter()
        .filter(|base| size(layer).zip(size(base)).is_some_and(is_near));
    near.take(MAX_COMPARED_BASES).copied().collect()
}

#[cfg(test)]
mod tests;
