//! The manager's part in copying one volume between two nodes, in [`passes`].
//!
//! ```text
//! source ◄── next pass ── manager ◄── receipt ── destination
//!        ═══ archive ═══►         ═══ archive ═►
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use scheduler::reconcile::{slot, volume_copies};
use tokio::io::{AsyncBufReadExt as _, Lines};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tracing::info;
use wharfie_api_types::x::host::{CopyPass, CopyReceipt};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::host::{CHUNK_QUEUE_LEN, Chunks};
use super::passes;
use super::users::STALL_TIMEOUT;
use crate::error::EngineError;
use crate::{Context, proxy, response};

/// The limit for passes while the containers run.
const MAX_EARLY_PASSES: usize = 8;
/// After a pass this short, another one would save less than it takes to start a container.
const SHORT_PASS: Duration = Duration::from_millis(200);

type BodySender = mpsc::Sender<io::Result<Bytes>>;

/// Copies the volumes while they are in use, until the passes no longer get much shorter.
pub(in crate::x) async fn precopy(
    context: &Arc<Context>,
    from: &BTreeMap<String, NodeId>,
    to: &NodeId,
    overwrite: bool,
) -> Result<Vec<Transfer>, EngineError> {
    let mut transfers = Vec::new();
    for (name, node) in from {
        transfers.push(Transfer::open(context, name, node, to, overwrite).await?);
    }
    let is_in_use = |name: &String| {
        let users = volume_copies::moving(&context.state(), name, to);
        users.iter().any(|task| slot::is_live(task))
    };
    let mut previous = Duration::MAX;
    for _ in 0..MAX_EARLY_PASSES {
        if !from.keys().any(is_in_use) {
            break;
        }
        let start = Instant::now();
        for transfer in &mut transfers {
            transfer.precopy().await?;
        }
        let took = start.elapsed();
        if took < SHORT_PASS || took > previous / 4 * 3 {
            break;
        }
        previous = took;
    }
    Ok(transfers)
}

/// Two open requests. Dropping them cancels the copy.
pub(in crate::x) struct Transfer {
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
    async fn open(
        context: &Arc<Context>,
        volume: &str,
        from: &NodeId,
        to: &NodeId,
        overwrite: bool,
    ) -> Result<Self, EngineError> {
        let state = context.state();
        let escaped = utf8_percent_encode(volume, NON_ALPHANUMERIC).to_string();
        let path = |verb: &str| format!("/x/host/volumes/{escaped}/{verb}");
        let receive = path(&format!("receive?overwrite={}", u8::from(overwrite)));
        let (pass_tx, requests) = body_channel();
        let chunks = match proxy::volume_target(context, &state, from, volume)? {
            Some(target) => {
                chunks_of(proxy::post_stream(context, target, &path("send"), requests).await?)
            }
            None => passes::send(context, volume, requests).await?,
        };
        let (chunk_tx, data) = body_channel();
        let receipts = match proxy::volume_target(context, &state, to, volume)? {
            Some(target) => proxy::post_stream(context, target, &receive, data).await?,
            None => passes::receive(context, volume, overwrite, data)
                .await?
                .0
                .into_body(),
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
    async fn precopy(&mut self) -> Result<(), EngineError> {
        self.run(CopyPass::Early).await
    }

    /// Copies the rest. Returns when the destination has the volume.
    pub(in crate::x) async fn finish(mut self) -> Result<(), EngineError> {
        self.run(CopyPass::Last).await
    }

    async fn run(&mut self, pass: CopyPass) -> Result<(), EngineError> {
        // If the source has gone, its stream has the reason.
        let _ = self.pass_tx.send(Ok(response::json_line(&pass))).await;
        let (volume, [from, to]) = (&self.volume, &self.nodes);
        let (start, mut bytes) = (Instant::now(), 0);
        // The source sends nothing between the early passes, and no container waits for those.
        let patience = (pass == CopyPass::Last).then_some(STALL_TIMEOUT);
        let text = tokio::select! {
            Err(error) = forward(&mut self.chunks, &mut self.chunk_tx, &mut bytes, patience) => {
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
    patience: Option<Duration>,
) -> io::Result<()> {
    if let Some(sender) = chunk_tx {
        loop {
            let next = async { Some((sender.reserve().await.ok()?, chunks.next().await?)) };
            let next = timeout(patience.unwrap_or(Duration::MAX), next).await;
            let Some((permit, chunk)) =
                next.map_err(|_| io::Error::other("the transfer stalled"))?
            else {
                break;
            };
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
