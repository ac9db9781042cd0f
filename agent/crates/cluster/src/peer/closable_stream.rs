//! A TCP stream that can be closed from outside, however many layers wrap it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

/// Reads and writes until it is closed from outside; then every call fails.
pub(super) struct ClosableStream {
    stream: TcpStream,
    close_requested: Pin<Box<WaitForCancellationFutureOwned>>,
    _closed_guard: DropGuard,
}

/// Closes the stream from outside.
pub(super) struct CloseHandle {
    pub(super) close: CancellationToken,
    /// Cancelled when the stream is dropped.
    pub(super) closed: CancellationToken,
}

impl ClosableStream {
    pub(super) fn new(stream: TcpStream) -> (Self, CloseHandle) {
        let (close, closed) = (CancellationToken::new(), CancellationToken::new());
        let this = Self {
            stream,
            close_requested: Box::pin(close.clone().cancelled_owned()),
            _closed_guard: closed.clone().drop_guard(),
        };
        (this, CloseHandle { close, closed })
    }

    fn check_open(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.close_requested.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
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
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
