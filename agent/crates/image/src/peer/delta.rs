//! Pulls a layer as a delta, and unpacks it while it arrives.
//!
//! ```text
//! provider ─► complete frames ─► spool ─┬─► decode ─► unpack ─► verify
//!                                       └─► the next node that needs the layer
//! ```

use std::sync::Arc;

use futures::StreamExt as _;
use tokio::time::timeout;
use tokio_util::io::{StreamReader, SyncIoBridge};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks::blocking;

use super::{
    BlobError, DeltaRequest, DownloadError, PeerPull, ProviderQueue, STALL_TIMEOUT, provider_error,
};
use crate::delta::Frame;
use crate::spool::SpoolWriter;
use crate::store::failed;
use crate::{Digest, ImageError, LayerState, PeerPullError, StoreError};

impl PeerPull<'_> {
    /// Tries a delta, and then the whole layer straight from a provider. Returns false if the blob is needed.
    pub(super) async fn try_deltas(
        &self,
        layer: Digest,
        bases: &[Digest],
    ) -> Result<bool, ImageError> {
        for (bases, may_relay) in [(bases.to_vec(), true), (Vec::new(), false)] {
            match self
                .pull_delta(DeltaRequest {
                    layer,
                    bases,
                    offset: 0,
                    may_relay,
                })
                .await
            {
                Err(ImageError::Store(
                    error @ (StoreError::Digest { .. } | StoreError::Layer { .. }),
                )) => {
                    tracing::warn!(%layer, error = %ErrorChain(&error), "cannot use a delta; pulling the whole layer");
                }
                Err(ImageError::PeerPull(error @ PeerPullError::Failed { .. })) => {
                    tracing::debug!(%layer, %error, "no node has sent a delta");
                    break;
                }
                pulled => return pulled.map(|()| true),
            }
        }
        Ok(false)
    }

    async fn pull_delta(&self, request: DeltaRequest) -> Result<(), ImageError> {
        let (images, layer, bases) = (self.images, request.layer, request.bases.clone());
        let writer = SpoolWriter::new(images.store.temporary()?);
        {
            let mut arriving = images.arriving.lock();
            arriving.retain(|_, spool| spool.strong_count() > 0);
            if request.may_relay {
                arriving.insert((self.id, layer), Arc::downgrade(&writer.spool));
            }
        }
        let delta = SyncIoBridge::new(StreamReader::new(writer.spool.clone().follow()));
        let (store, limits) = (images.store.clone(), images.limits);
        let unpacked = blocking(move || {
            Ok(store.unpack_delta(delta, &layer, |base| bases.contains(base), limits)?)
        });
        let ((), record) = tokio::try_join!(self.download_delta(request, writer), unpacked)?;
        images.pending_layers().insert(layer, record);
        self.progress.layer(&layer.short(), LayerState::Complete);
        Ok(())
    }

    async fn download_delta(
        &self,
        mut request: DeltaRequest,
        mut writer: SpoolWriter,
    ) -> Result<(), ImageError> {
        let manifests = self.sources.manifests;
        let mut queue = ProviderQueue::new(manifests.len(), &format!("layer {}", request.layer));
        loop {
            let provider = queue.next().await?;
            let size = manifests
                .get(provider)
                .and_then(|it| it.deltas.get(&request.layer));
            let Some(size) = size.filter(|size| **size <= self.images.limits.bytes) else {
                queue.reject("the node has only its blob");
                continue;
            };
            match self
                .receive_frames(provider, &mut request, *size, &mut writer)
                .await
            {
                Ok(()) => return Ok(()),
                Err(DownloadError::Store(error)) => return Err(error.into()),
                Err(DownloadError::Provider(error)) => {
                    request.may_relay &= error == BlobError::Busy;
                    queue.retry_later(provider, error);
                }
            }
        }
    }

    /// Receives frames until they cover `total` bytes of the archive, and advances the request past each.
    async fn receive_frames(
        &self,
        provider: usize,
        request: &mut DeltaRequest,
        total: u64,
        writer: &mut SpoolWriter,
    ) -> Result<(), DownloadError> {
        let broken = |error: std::io::Error| provider_error(&error.to_string());
        let mut chunks = self
            .sources
            .providers
            .open_delta(provider, request.clone())
            .await?;
        let mut received = Vec::new();
        while request.offset < total {
            let Some((frame, length)) = Frame::parse(&received).map_err(broken)? else {
                let chunk = timeout(STALL_TIMEOUT, chunks.next())
                    .await
                    .map_err(|_| provider_error("the node has stopped sending"))?;
                let chunk =
                    chunk.ok_or_else(|| provider_error("the connection was closed early"))?;
                received.extend_from_slice(&chunk.map_err(broken)?);
                continue;
            };
            let written = writer.append(&received[..length]);
            written
                .map_err(|error| failed("write to", &self.images.store.temporary_root(), error))?;
            received = received.split_off(length);
            request.offset += frame.size;
            self.progress.layer(
                &request.layer.short(),
                LayerState::Downloading {
                    current: request.offset,
                    total,
                },
            );
        }
        Ok(())
    }
}
