//! This host's end of a [`precopy`]: sends or receives the passes of a volume or a host directory.
//!
//! Each end lives as long as its request. If the connection breaks, everything received is deleted.

use std::io::{self, BufRead as _, BufReader};
use std::sync::Arc;

use futures::StreamExt as _;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::x::host::{CopyPass, CopyReceipt};
use wharfie_archive::{Root, precopy};
use wharfie_runtime::files::with_host_directory;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::tasks;

use super::ends::{Destination, Source};
use super::host::{CHUNK_QUEUE_LEN, Chunks};
use crate::docker::archive::ChannelWriter;
use crate::endpoint::body::Lines;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::upload::Upload;
use crate::{Context, typed};

/// Sends a pass for each [`CopyPass`] line in `requests`.
pub(super) async fn send(
    context: &Context,
    name: &str,
    requests: Body,
) -> Result<Chunks, EngineError> {
    let source = Source::of(context, name).await?;
    let (source, first) =
        tasks::blocking(move || source.open().map(|first| (source, first))).await?;
    let requests = SyncIoBridge::new(Upload::new(requests));
    let (chunk_tx, chunk_rx) = mpsc::channel(CHUNK_QUEUE_LEN);
    tasks::spawn(async move {
        let output = ChannelWriter(chunk_tx.clone());
        let sent = with_host_directory(descriptor_path(&first), move |root| {
            drop(first);
            send_passes(precopy::Sender::new(root)?, &source, requests, output)
        });
        if let Err(error) = sent.await.map_err(io::Error::other).flatten() {
            // Fails when the manager has disconnected.
            let _ = chunk_tx.send(Err(error)).await;
        }
    });
    Ok(ReceiverStream::new(chunk_rx).boxed())
}

fn send_passes(
    mut sender: precopy::Sender,
    source: &Source,
    requests: impl io::Read,
    mut output: ChannelWriter,
) -> io::Result<()> {
    for line in BufReader::new(requests).lines() {
        let pass = serde_json::from_str(&line?)?;
        // A restore may have replaced the directory since the previous pass.
        let directory = source.open().map_err(io::Error::other)?;
        let root = Root::of_host(&descriptor_path(&directory))?;
        match pass {
            CopyPass::Early => sender.pass(&root, &mut output)?,
            CopyPass::Last => return sender.finish(&root, output),
        }
    }
    Err(io::Error::other("the move was canceled"))
}

/// `POST /x/host/volumes/{name}/receive`
///
/// `overwrite` applies to a host directory. For a volume, the leader has decided that.
pub(in crate::x) async fn receive(
    context: &Context,
    name: &str,
    overwrite: bool,
    data: Body,
) -> ApiResult<Lines<CopyReceipt>> {
    let destination = Destination::of(context, name, overwrite).await?;
    let (input, runtime) = (SyncIoBridge::new(Upload::new(data)), Handle::current());
    let (receipts, response) = typed::lines();
    let receipts = Arc::new(receipts);
    let early_receipts = receipts.clone();
    let on_pass = move || {
        let sent = early_receipts.send(&CopyReceipt::Stored(CopyPass::Early));
        runtime.block_on(sent).map_err(io::Error::other)
    };
    tasks::spawn(async move {
        let stored = async {
            let (tree, pool) = destination.directories();
            let received = with_host_directory(tree, move |root| {
                precopy::receive(root, &pool, input, on_pass)
            });
            (received.await?).map_err(|error| EngineError::internal(&error))?;
            // A manager that has given up must not be overtaken by its data.
            tokio::select! {
                biased;
                () = receipts.closed() => Err(EngineError::Conflict("the move was canceled".to_owned())),
                replaced = destination.install() => Ok(replaced?),
            }
        };
        let receipt = match stored.await {
            Ok(()) => CopyReceipt::Stored(CopyPass::Last),
            Err(error) => CopyReceipt::Failed(ErrorChain(&error).to_string()),
        };
        // Fails when the manager has disconnected.
        let _ = receipts.send(&receipt).await;
    });
    Ok(response)
}
