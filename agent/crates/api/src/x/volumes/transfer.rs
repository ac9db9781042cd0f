//! The manager's part in copying one volume between two nodes, in [`passes`].
//!
//! ```text
//! source ◄── next pass ── manager ◄── receipt ── destination
//!        ═══ archive ═══►         ═══ archive ═►
//! ```

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::io::{AsyncBufReadExt as _, Lines};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tracing::info;
use wharfie_api_types::x::host::{CopyPass, CopyReceipt};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::host::{CHUNK_QUEUE_LEN, Chunks};
use super::lease::CopyLease;
use super::passes;
use crate::error::EngineError;
use crate::{Context, proxy, response};

type BodySender = mpsc::Sender<io::Result<Bytes>>;

/// Two open requests. Dropping them cancels the copy.
pub(super) struct Transfer {
    volume: String,
    /// The names of the source and the destination.
    nodes: [String; 2],
    pass_tx: BodySender,
    chunks: Chunks,
    /// `None` after the last chunk.
    chunk_tx: Option<BodySender>,
    receipts: Lines<StreamReader<Chunks, Bytes>>,
}

impl Transfer {
    pub(super) async fn open(
        context: &Arc<Context>,
        volume: &str,
        from: &NodeId,
        to: &NodeId,
    ) -> Result<Self, EngineError> {
        let state = context.state();
        let path = |verb: &str| format!("/x/host/volumes/{volume}/{verb}");
        let (pass_tx, requests) = body_channel();
        let chunks = match proxy::volume_target(context, &state, from, volume)? {
            Some(target) => {
                chunks_of(proxy::post_stream(context, target, &path("send"), requests).await?)
            }
            None => passes::send(context, volume, requests).await?,
        };
        let (chunk_tx, data) = body_channel();
        let receipts = match proxy::volume_target(context, &state, to, volume)? {
            Some(target) => proxy::post_stream(context, target, &path("receive"), data).await?,
            None => passes::receive(context, volume, data).await?.0.into_body(),
        };
        let name = |id: &NodeId| {
            state
                .nodes
                .get(id)
                .map_or(id.as_str(), |node| node.name())
                .to_owned()
        };
        Ok(Self {
            volume: volume.to_owned(),
            nodes: [from, to].map(name),
            pass_tx,
            chunks,
            chunk_tx: Some(chunk_tx),
            receipts: StreamReader::new(chunks_of(receipts)).lines(),
        })
    }

    /// Copies what has changed while the volume is in use. Returns when it is on the destination's disk.
    pub(super) async fn precopy(&mut self) -> Result<(), EngineError> {
        self.run(CopyPass::Early).await
    }

    /// Copies the rest. Returns when the destination has the volume.
    pub(super) async fn finish(mut self, lease: &CopyLease) -> Result<(), EngineError> {
        self.chunks = lease.watch(self.chunks);
        self.run(CopyPass::Last).await
    }

    async fn run(&mut self, pass: CopyPass) -> Result<(), EngineError> {
        // If the source has gone, its stream has the reason.
        let _ = self.pass_tx.send(Ok(response::json_line(&pass))).await;
        let (volume, [from, to]) = (&self.volume, &self.nodes);
        let (start, mut bytes) = (Instant::now(), 0);
        let text = tokio::select! {
            Err(error) = forward(&mut self.chunks, &mut self.chunk_tx, &mut bytes) => {
                let error = ErrorChain(&error);
                format!("cannot read volume {volume} on node {from}, where it stays: {error}")
            }
            line = self.receipts.next_line() => {
                let Err(error) = check_receipt(line, pass) else {
                    info!(volume, ?pass, bytes, took = ?start.elapsed(), "copied a volume's changes");
                    return Ok(());
                };
                let error = ErrorChain(&error);
                format!("cannot copy volume {volume} to node {to}, so it stays on {from}: {error}")
            }
        };
        Err(EngineError::Unavailable(text))
    }
}

/// Forwards and counts bytes until the source ends or the destination has gone. Canceling it loses no chunk.
async fn forward(
    chunks: &mut Chunks,
    chunk_tx: &mut Option<BodySender>,
    bytes: &mut usize,
) -> io::Result<()> {
    if let Some(sender) = chunk_tx {
        while let Ok(permit) = sender.reserve().await
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk?;
            *bytes += chunk.len();
            permit.send(Ok(chunk));
        }
    }
    *chunk_tx = None;
    Ok(())
}

fn check_receipt(line: io::Result<Option<String>>, pass: CopyPass) -> io::Result<()> {
    match serde_json::from_str(&line?.ok_or(io::ErrorKind::UnexpectedEof)?)? {
        CopyReceipt::Stored(stored) if stored == pass => Ok(()),
        CopyReceipt::Stored(_) => Err(io::Error::other("the node has confirmed another pass")),
        CopyReceipt::Failed(reason) => Err(io::Error::other(reason)),
    }
}

fn body_channel() -> (BodySender, Body) {
    let (body_tx, body_rx) = mpsc::channel(CHUNK_QUEUE_LEN);
    (body_tx, Body::from_stream(ReceiverStream::new(body_rx)))
}

fn chunks_of(body: Body) -> Chunks {
    body.into_data_stream().boxed()
}
