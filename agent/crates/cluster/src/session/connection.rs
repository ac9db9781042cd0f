//! Sends and receives frames, over a stream or between two tasks in one process.
//!
//! ```text
//! urgent_tx ─┐                                ┌─► frame_rx
//!            ├─► [ split ] ═ stream ═ [ assemble ]
//! bulk_tx  ──┘                                └─► last_received_rx
//! ```
//!
//! A connection ends when the peer closes it, sends an invalid frame, or accepts no bytes for
//! [`WRITE_TIMEOUT`]. Dropping it closes the stream.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::debug;
use wharfie_sys::tasks;

use crate::session::framing::{
    ChunkHeader, FrameAssembler, FrameSplitter, HEADER_BYTES, Lane, MAX_CHUNK_BYTES,
};

/// Number of frames that may be queued. Urgent frames are small and rare.
const FRAME_QUEUE_LEN: usize = 16;
/// Timeout for writing one chunk. A stream that does not accept it in time is considered dead.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// One end of a connection.
#[derive(Debug)]
pub struct Connection<Out, In> {
    pub urgent_tx: mpsc::Sender<Out>,
    pub bulk_tx: mpsc::Sender<Out>,
    /// Incoming frames. The channel closes when the peer does.
    pub frame_rx: mpsc::Receiver<In>,
    /// The time of the last received chunk. `None` within a process, where both ends live and die together.
    pub last_received_rx: Option<watch::Receiver<Instant>>,
    _tasks: AbortOnDrop,
}

/// The tasks that read and write the stream.
#[derive(Debug, Default)]
struct AbortOnDrop(Vec<AbortHandle>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        for task in &self.0 {
            task.abort();
        }
    }
}

impl<Out, In> Connection<Out, In> {
    /// Returns the time of the last received chunk, or `None` for an in-process connection.
    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.last_received_rx.as_ref().map(|last| *last.borrow())
    }

    fn in_process(frame_tx: mpsc::Sender<Out>, frame_rx: mpsc::Receiver<In>) -> Self {
        Self {
            bulk_tx: frame_tx.clone(),
            urgent_tx: frame_tx,
            frame_rx,
            last_received_rx: None,
            _tasks: AbortOnDrop::default(),
        }
    }
}

/// Returns both ends of a connection within this process.
pub(crate) fn in_process<A, B>() -> (Connection<A, B>, Connection<B, A>) {
    let (first_tx, first_rx) = mpsc::channel(FRAME_QUEUE_LEN);
    let (second_tx, second_rx) = mpsc::channel(FRAME_QUEUE_LEN);
    (
        Connection::in_process(first_tx, second_rx),
        Connection::in_process(second_tx, first_rx),
    )
}

/// Returns this side's end of a connection over a stream.
pub fn over_stream<S, Out, In>(stream: S) -> Connection<Out, In>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
    Out: Serialize + Send + 'static,
    In: DeserializeOwned + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let (urgent_tx, urgent_rx) = mpsc::channel(FRAME_QUEUE_LEN);
    let (bulk_tx, bulk_rx) = mpsc::channel(1);
    let (frame_tx, frame_rx) = mpsc::channel(FRAME_QUEUE_LEN);
    let (last_received_tx, last_received_rx) = watch::channel(Instant::now());
    let writing = tasks::spawn(write_frames(writer, urgent_rx, bulk_rx));
    let reading = tasks::spawn(read_frames(reader, frame_tx, last_received_tx));
    Connection {
        urgent_tx,
        bulk_tx,
        frame_rx,
        last_received_rx: Some(last_received_rx),
        _tasks: AbortOnDrop(vec![writing.abort_handle(), reading.abort_handle()]),
    }
}

async fn write_frames<W: AsyncWrite + Unpin, Out: Serialize + Send + 'static>(
    mut writer: W,
    mut urgent_rx: mpsc::Receiver<Out>,
    mut bulk_rx: mpsc::Receiver<Out>,
) {
    let mut splitter = FrameSplitter::default();
    loop {
        let is_encoded = tokio::select! {
            biased;
            frame = urgent_rx.recv(), if splitter.is_free(Lane::Urgent) => match frame {
                Some(frame) => encode(&mut splitter, Lane::Urgent, frame).await,
                // Both senders belong to one connection, which has been dropped.
                None => return,
            },
            Some(frame) = bulk_rx.recv(), if splitter.is_free(Lane::Bulk) => {
                encode(&mut splitter, Lane::Bulk, frame).await
            }
            // With chunks left to send, only frames that are ready now are taken first.
            () = std::future::ready(()), if has_chunks(&splitter) => true,
        };
        if !is_encoded {
            return;
        }
        let Some(chunk) = splitter.next_chunk() else {
            continue;
        };
        let written = async {
            writer.write_all(&chunk).await?;
            writer.flush().await
        };
        if !matches!(
            tokio::time::timeout(WRITE_TIMEOUT, written).await,
            Ok(Ok(()))
        ) {
            return;
        }
    }
}

fn has_chunks(splitter: &FrameSplitter) -> bool {
    !splitter.is_free(Lane::Urgent) || !splitter.is_free(Lane::Bulk)
}

/// Encodes a frame as JSON, on a blocking thread if it needs several chunks. Returns `false` on
/// failure.
async fn encode<Out: Serialize + Send + 'static>(
    splitter: &mut FrameSplitter,
    lane: Lane,
    frame: Out,
) -> bool {
    let json = match encode_small(&frame) {
        Some(json) => json,
        None => match tasks::spawn_blocking(move || serde_json::to_vec(&frame)).await {
            Ok(Ok(json)) => json,
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot encode frame for node: closing its session");
                return false;
            }
            // The node is shutting down.
            Err(_) => return false,
        },
    };
    match splitter.push(lane, json) {
        Ok(()) => true,
        Err(error) => {
            tracing::error!(%error, "cannot send frame to node: closing its session");
            false
        }
    }
}

/// Encodes a frame inline, or returns `None` if it needs more than one chunk. Handing a small frame
/// to another thread would take longer than encoding it.
fn encode_small(frame: &impl Serialize) -> Option<Vec<u8>> {
    let mut chunk = std::io::Cursor::new([0; MAX_CHUNK_BYTES]);
    serde_json::to_writer(&mut chunk, frame).ok()?;
    Some(chunk.get_ref()[..chunk.position() as usize].to_vec())
}

async fn read_frames<R: AsyncRead + Unpin, In: DeserializeOwned + Send + 'static>(
    mut reader: R,
    frame_tx: mpsc::Sender<In>,
    last_received_tx: watch::Sender<Instant>,
) {
    let mut assembler = FrameAssembler::default();
    let mut bytes = Vec::new();
    loop {
        let mut header = [0; HEADER_BYTES];
        if reader.read_exact(&mut header).await.is_err() {
            return;
        }
        let header = match ChunkHeader::parse(header) {
            Ok(header) => header,
            Err(error) => return debug!(%error, "invalid chunk: closing session"),
        };
        bytes.resize(header.length, 0);
        if reader.read_exact(&mut bytes).await.is_err() {
            return;
        }
        last_received_tx.send_replace(Instant::now());
        let frame = match assembler.push(header, &bytes) {
            Ok(None) => continue,
            Ok(Some(frame)) => frame,
            Err(error) => return debug!(%error, "invalid chunk: closing session"),
        };
        let parsed = if frame.len() > MAX_CHUNK_BYTES {
            tasks::spawn_blocking(move || serde_json::from_slice(&frame)).await
        } else {
            Ok(serde_json::from_slice(&frame))
        };
        match parsed {
            Ok(Ok(frame)) => {
                if frame_tx.send(frame).await.is_err() {
                    return;
                }
            }
            Ok(Err(error)) => return debug!(%error, "unknown frame: closing session"),
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests;
