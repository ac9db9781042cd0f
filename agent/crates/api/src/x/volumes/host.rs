//! Reads and replaces volume data on this host, keeping the containers quiesced in the meantime.
//!
//! ```text
//! backup.before, pause ─► directory ─► archive ─► resume, backup.after
//! ```
//!
//! A pause is not a lock: an update, an `unpause` or the end of another backup can let a program
//! write again. `cp` and programs on the host can write even while the containers are stopped. The
//! archive then ends with an error.
//!
//! Each paused container and each pending `after` command is recorded in a file on disk. If this
//! process dies, the next one finishes the work ([`resume_paused`]).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::SyncIoBridge;
use tracing::warn;
use wharfie_api_types::x::host::ReadRequest;
use wharfie_archive::pack::{Appends, pack_while_in_use};
use wharfie_backup::format;
use wharfie_runtime::files::with_host_directory;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::hooks;
use super::quiet::Quiet;
use crate::docker::archive::ChannelWriter;
use crate::error::{EngineError, bad_request};
use crate::paused_for_copy::Pause;
use crate::upload::Upload;
use crate::{Context, paused_for_copy};

/// Number of chunks buffered for a slow client.
pub(super) const CHUNK_QUEUE_LEN: usize = 16;
/// Timeout for a post-backup command. A slower command continues without the client.
pub(super) const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// A stream of volume data.
pub(super) type Chunks = BoxStream<'static, std::io::Result<Bytes>>;

/// Reads volumes as tar entries, without the end-of-archive marker.
pub(super) async fn read(
    context: &Arc<Context>,
    name: &str,
    request: ReadRequest,
) -> Result<Chunks, EngineError> {
    let mut guards = vec![context.volumes.guard(name)];
    guards.extend(
        request
            .others
            .iter()
            .map(|other| context.volumes.guard(other)),
    );
    let mut sources = vec![(
        context.volumes.attach_for_reading(name).await?,
        request.root,
    )];
    for other in &request.others {
        let directory = context.volumes.attach_for_reading(other).await?;
        sources.push((directory, format::volume_root(other)));
    }
    let appends = if request.hooks.is_empty() {
        Appends::Refused
    } else {
        Appends::Allowed
    };
    // Run in a separate task, so that `after` still waits for `before` to finish if the client
    // disconnects.
    let begun = Quiet::begin(context.clone(), request.hooks);
    let quiet =
        tasks::spawn(async { begun.await?.pause(request.pause, Pause::Visible).await }).await;
    let mut quiet = quiet.map_err(|error| EngineError::internal(&error))??;
    let (chunk_tx, chunk_rx) = mpsc::channel::<io::Result<Bytes>>(CHUNK_QUEUE_LEN);
    let name = name.to_owned();
    tasks::spawn(async move {
        let mut error = pack(sources, appends, &chunk_tx).await.err();
        drop(guards);
        // A resumed container is the better explanation of a changed file.
        error = quiet.check_still_paused().err().or(error);
        if let Some(resumed) = quiet.end()
            && let Ok(Ok(Some(reason))) = timeout(RESUME_TIMEOUT, resumed).await
        {
            error.get_or_insert(io::Error::other(reason));
        }
        if let Some(error) = error {
            warn!(%error, volume = name, "cannot complete the archive of a volume");
            // Fails when the client has disconnected.
            let _ = chunk_tx.send(Err(error)).await;
        }
    });
    Ok(ReceiverStream::new(chunk_rx).boxed())
}

/// Packs directories under their names. Fails if one of them has changed before the last is complete.
async fn pack(
    sources: Vec<(PathBuf, String)>,
    appends: Appends,
    chunk_tx: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let mut journals = Vec::new();
    for (directory, root) in sources {
        let output = ChannelWriter(chunk_tx.clone());
        let packed = with_host_directory(directory.clone(), move |files| {
            pack_while_in_use(files, &root, appends, output)
        });
        journals.push((directory, packed.await.map_err(io::Error::other)??));
    }
    // The last one has just been verified.
    journals.pop();
    for (directory, journal) in journals {
        let verified = with_host_directory(directory, move |files| journal.verify(files));
        verified.await.map_err(io::Error::other)??;
    }
    Ok(())
}

/// Replaces a volume's data. The volume keeps its old data until the whole archive is on disk.
pub(super) async fn write(context: &Context, name: &str, data: Body) -> Result<(), EngineError> {
    let unused = context.volumes.unused(name).await?;
    let staged = context.volumes.stage().await?;
    let input = SyncIoBridge::new(Upload::new(data));
    // Move the directory to the thread and back, so that if the client disconnects it is deleted
    // only after the last write.
    let volume = name.to_owned();
    let unpacked = with_host_directory(staged.data(), move |root| {
        format::unpack_volume(root, &volume, input).map(|()| staged)
    });
    let staged = unpacked
        .await?
        .map_err(|error| bad_request(ErrorChain(&error).to_string()))?;
    staged.replace(unused, wall_time()).await?;
    Ok(())
}

/// Resumes the containers that were quiesced for a copy when the previous process died.
pub(crate) async fn resume_paused(context: &Arc<Context>) {
    paused_for_copy::resume_all(context).await;
    hooks::resume_all(context).await;
}
