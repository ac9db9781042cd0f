//! A TCP stream that can be closed from outside, however many layers wrap it. If it carries a user's
//! streams, it also detects a dead peer while a write is blocked.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::socket;

/// Reads and writes until it is closed from outside; then every call fails.
pub(super) struct ClosableStream {
    stream: TcpStream,
    close_requested: Pin<Box<WaitForCancellationFutureOwned>>,
    carries_streams: Arc<AtomicBool>,
    /// Replaces the send timeout once the peer may stall.
    peer_checks: Option<Interval>,
    closed_tx: Option<oneshot::Sender<OwnedFd>>,
}

/// Closes the stream from outside.
pub(super) struct CloseHandle {
    pub(super) close: CancellationToken,
    /// Completes when the stream is dropped, with its socket if a stalled reader may still need it.
    pub(super) closed: oneshot::Receiver<OwnedFd>,
    /// Set this to let the peer stall from the next write on.
    pub(super) carries_streams: Arc<AtomicBool>,
}

impl ClosableStream {
    pub(super) fn new(stream: TcpStream) -> (Self, CloseHandle) {
        let close = CancellationToken::new();
        let (closed_tx, closed) = oneshot::channel();
        let carries_streams = Arc::new(AtomicBool::new(false));
        let this = Self {
            stream,
            close_requested: Box::pin(close.clone().cancelled_owned()),
            carries_streams: carries_streams.clone(),
            peer_checks: None,
            closed_tx: Some(closed_tx),
        };
        let handle = CloseHandle {
            close,
            closed,
            carries_streams,
        };
        (this, handle)
    }

    /// Fails if the peer is dead. A container waits for an attached client, so it must not wait
    /// until the kernel gives up.
    fn check_peer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(checks) = &mut self.peer_checks else {
            return Ok(());
        };
        while checks.poll_tick(context).is_ready() {
            if socket::is_peer_lost(&self.stream)? {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }

    fn check_open(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.close_requested.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl Drop for ClosableStream {
    fn drop(&mut self) {
        if self.peer_checks.is_some()
            && let Some(closed_tx) = self.closed_tx.take()
            && let Ok(socket) = self.stream.as_fd().try_clone_to_owned()
        {
            // Without a receiver, the connection was closed from outside.
            let _ = closed_tx.send(socket);
        }
    }
}

impl AsyncRead for ClosableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClosableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?;
        if self.peer_checks.is_none() && self.carries_streams.load(Ordering::Relaxed) {
            socket::allow_stalls(&self.stream);
            let mut checks = interval(socket::CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            self.peer_checks = Some(checks);
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if written.is_pending() {
            self.check_peer(context)?;
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
